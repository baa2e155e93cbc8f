//! Credentials for a registry, from a secret of the task's namespace. They are in memory while an image is
//! pulled, and no task sees them.

use std::path::{Path, PathBuf};

use super::engine::Engine;
use crate::secrets;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_model::access::secret::SecretValue;
use muster_model::jobs::container::Runtime;
use serde_json::json;
use tokio::process::Command;

/// The name that docker gives to the registry without a name.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";
const FILE: &str = "config.json";

/// Credentials that an engine can use. Dropping them removes their file.
#[derive(Debug)]
pub struct Login {
    /// The directory of the attempt, which has the link to the file.
    root: PathBuf,
    dir: PathBuf,
}

impl Login {
    /// Creates the file for the registry of `image`. `root`: the directory of the attempt, which has no
    /// other secret yet. `value`: `USER:PASSWORD`, or the file that `podman login` or `docker login` writes.
    ///
    /// # Errors
    /// The value is neither, or the machine has no file system in memory.
    pub fn create(root: &Path, value: &SecretValue, image: &str) -> Result<Self, String> {
        let text = std::str::from_utf8(value.bytes()).unwrap_or_default().trim();
        let config = match text.split_once(':') {
            _ if text.starts_with('{') => only_auths(text)?,
            Some((user, password)) if !user.is_empty() && !password.is_empty() => {
                let auth = json!({"auth": STANDARD.encode(text)});
                let registry = registry(image);
                let mut auths = serde_json::Map::new();
                if registry == "docker.io" {
                    auths.insert(DOCKER_HUB.to_owned(), auth.clone());
                }
                auths.insert(registry.to_owned(), auth);
                json!({"auths": auths}).to_string()
            }
            _ => return Err("write it as USER:PASSWORD, or use the file of `podman login`".to_owned()),
        };
        let files = [(FILE.to_owned(), SecretValue::new(config.into_bytes()))];
        let dir = secrets::place(root, &files, None).map_err(|why| why.detail)?;
        Ok(Self { root: root.to_owned(), dir })
    }

    /// Adds the credentials to a call that begins with the options of the engine.
    pub fn add(&self, engine: &Engine, call: &mut Command) {
        match engine.runtime {
            Runtime::Podman => call.env("REGISTRY_AUTH_FILE", self.dir.join(FILE)),
            Runtime::Docker => call.env("DOCKER_CONFIG", &self.dir),
            Runtime::Apptainer => {
                call.env("APPTAINER_AUTH_FILE", self.dir.join(FILE)).env("DOCKER_CONFIG", &self.dir)
            }
        };
    }

    /// `USER:PASSWORD` in base64 for the registry of `image`. `None` if the login is for other registries.
    pub(super) fn basic(&self, image: &str) -> Option<String> {
        let file: serde_json::Value =
            serde_json::from_slice(&std::fs::read(self.dir.join(FILE)).ok()?).ok()?;
        let name = registry(image);
        let hub = (name == "docker.io").then_some(DOCKER_HUB);
        let entry = [Some(name), hub].into_iter().flatten().find_map(|key| file["auths"].get(key))?;
        entry["auth"].as_str().map(str::to_owned)
    }
}

impl Drop for Login {
    fn drop(&mut self) {
        if let Err(error) = secrets::remove(&self.root) {
            tracing::error!(%error, "cannot remove the credentials for a registry");
        }
    }
}

/// The passwords in the file of an engine. Its other keys can name credential helpers, which would run with the
/// rights of the worker.
fn only_auths(file: &str) -> Result<String, String> {
    let file: serde_json::Value = serde_json::from_str(file).unwrap_or_default();
    let auths = file.get("auths").filter(|auths| auths.is_object());
    let auths = auths.ok_or("it is not JSON with `auths`; a secret cannot name credential helpers")?;
    Ok(json!({"auths": auths}).to_string())
}

/// The registry of an image. A first part without a dot or a port is the name of a user.
pub(super) fn registry(image: &str) -> &str {
    match image.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        _ => "docker.io",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_of_an_image_is_its_first_part() {
        for (image, expected) in [
            ("python:3.12", "docker.io"),
            ("team/train", "docker.io"),
            ("ghcr.io/team/train:1", "ghcr.io"),
            ("localhost/x", "localhost"),
            ("registry:5000/x", "registry:5000"),
        ] {
            assert_eq!(registry(image), expected);
        }
    }

    #[test]
    fn login_is_a_file_in_memory_for_one_registry() {
        let top = tempfile::tempdir().unwrap();
        let create = |value: &str, image: &str| {
            Login::create(top.path(), &SecretValue::new(value.as_bytes().to_vec()), image)
        };
        let login = create("ann:pa:ss\n", "ghcr.io/team/x").unwrap();
        let file = login.dir.join(FILE);
        let auth = STANDARD.encode("ann:pa:ss");
        let expected = format!("{{\"auths\":{{\"ghcr.io\":{{\"auth\":\"{auth}\"}}}}}}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), expected);
        assert_eq!([login.basic("ghcr.io/y"), login.basic("python")], [Some(auth), None]);
        drop(login);
        assert!(!file.exists());
        let hub = create("ann:x", "python").unwrap();
        assert!(std::fs::read_to_string(hub.dir.join(FILE)).unwrap().contains(DOCKER_HUB));
        drop(hub);
        let config = create("{\"auths\":{}}", "python").unwrap();
        assert_eq!(std::fs::read_to_string(config.dir.join(FILE)).unwrap(), "{\"auths\":{}}");
        drop(config);
        let error = create("canary", "python").unwrap_err();
        assert!(error.starts_with("write it as USER:PASSWORD") && !error.contains("canary"));
    }

    #[test]
    fn login_cannot_name_credential_helpers() {
        let file = r#"{"auths":{"r":{"auth":"x"}},"credHelpers":{"r":"machine"},"credsStore":"machine"}"#;
        assert_eq!(only_auths(file).unwrap(), r#"{"auths":{"r":{"auth":"x"}}}"#);
        assert!(only_auths(r#"{"credHelpers":{"r":"machine"}}"#).is_err());
    }
}
