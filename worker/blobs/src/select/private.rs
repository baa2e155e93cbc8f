//! The entries that stay on this machine whatever git says: credentials, environments, and Muster's own data.

use super::git_dir;
use std::path::Path;

/// Name of Muster's data directory.
pub(super) const OWN_DATA: &str = ".muster";
/// Files that identify other data directories: of `muster dev`, a coordinator and a worker.
const OWN_FILES: [[&str; 2]; 3] =
    [["member/member.toml", "workers"], ["member.toml", "state"], ["worker.toml", "journal"]];
/// The folders in which common programs keep their credentials.
const CREDENTIAL_FOLDERS: &[&str] = &[".aws", ".azure", ".config/gcloud", ".gnupg", ".oci", ".ssh"];
/// The files in which common programs keep their credentials, and the client its tokens. Some lie in one of those
/// folders, which is sent if git tracks another file in it.
const CREDENTIAL_FILES: &[&str] = &[
    ".aws/credentials",
    ".boto",
    ".cargo/credentials",
    ".cargo/credentials.toml",
    ".databrickscfg",
    ".docker/config.json",
    ".dockercfg",
    ".dvc/config.local",
    ".git-credentials",
    ".huggingface/token",
    ".kaggle/access_token",
    ".kube/config",
    ".modal.toml",
    ".my.cnf",
    ".netrc",
    ".npmrc",
    ".passwd-s3fs",
    ".pgpass",
    ".pypirc",
    ".rclone.conf",
    ".s3cfg",
    ".secrets.toml",
    ".streamlit/secrets.toml",
    ".vault-token",
    "_netrc",
    "application_default_credentials.json",
    "containers/auth.json",
    "credentials.json",
    "credentials.tfrc.json",
    "gh/hosts.yml",
    "huggingface/stored_tokens",
    "huggingface/token",
    "kaggle.json",
    "kubeconfig",
    "muster/contexts.toml",
    "pypoetry/auth.toml",
    "rclone.conf",
];
/// The types of key that `ssh-keygen` writes to `id_TYPE`.
const SSH_KEY_TYPES: [&str; 4] = ["dsa", "ecdsa", "ed25519", "rsa"];
/// Extensions that a copy of such a key can have. Its public half has `pub`.
const SSH_KEY_ENDS: [&str; 6] = ["", "bak", "key", "old", "pem", "ppk"];
/// Parts of the name of a key of Google Cloud in JSON, without the separators between words.
const CLOUD_KEY_PARTS: [&str; 3] = ["clientsecret", "firebaseadminsdk", "serviceaccount"];
/// Entries that mark a folder with any name as an environment.
const ENVIRONMENT_MARKS: [&str; 2] = ["pyvenv.cfg", "conda-meta"];
/// Words in the name of a file of variables or keys that has no real values.
const EXAMPLE_WORDS: [&str; 6] = ["example", "examples", "sample", "template", "tmpl", "dist"];

/// Why an entry stays behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Private {
    /// Credentials, or an environment with a name that a folder of code could have. The user is told.
    Notable,
    /// What each project has and no task needs. Compiled files would change the hash of the code with each local run.
    Usual,
}

impl Private {
    /// `real` is an absolute path. `is_tracked`: git tracks the entry, or the user has chosen it in another way.
    pub fn of(real: &Path, is_dir: bool, is_tracked: bool) -> Option<Self> {
        let name = real.file_name()?.to_string_lossy();
        let has_credentials = !is_tracked && is_place_of_credentials(real, &name, is_dir);
        if has_credentials || has_variables(&name, is_tracked) || git_dir::is_private_part(real) {
            return Some(Self::Notable);
        }
        let has_usual_name = matches!(&*name, ".venv" | "venv" | ".direnv" | "__pycache__");
        // A package can be called `venv` too.
        if has_usual_name && !is_tracked && !real.join("__init__.py").exists() {
            return Some(Self::Usual);
        }
        (is_dir && is_environment(real)).then_some(Self::Notable)
    }
}

/// Whether a folder is a virtual environment, or one of conda.
#[must_use]
pub fn is_environment(dir: &Path) -> bool {
    ENVIRONMENT_MARKS.iter().any(|mark| dir.join(mark).exists())
}

/// Whether a daemon keeps its data in this folder, with the credentials of its cluster.
pub(super) fn is_data_directory(dir: &Path) -> bool {
    OWN_FILES.iter().any(|files| files.iter().all(|file| dir.join(file).exists()))
}

/// Whether a well-known program keeps credentials under this path, whose last part is `name`.
fn is_place_of_credentials(real: &Path, name: &str, is_dir: bool) -> bool {
    // This runs for each file, and texts compare much faster than paths.
    let is_among = |ends: &[&str]| ends.iter().any(|end| end.ends_with(name) && real.ends_with(end));
    is_among(CREDENTIAL_FOLDERS) || (!is_dir && (is_among(CREDENTIAL_FILES) || is_key(name)))
}

/// Whether this is a name of a private key that users extend, as in `id_rsa_work` and `prod-service-account.json`.
fn is_key(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let (stem, end) = name.rsplit_once('.').unwrap_or((name.as_str(), ""));
    if end != "json" && !stem.starts_with("id") {
        return false;
    }
    let words: Vec<&str> = stem.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    let is_key = if end == "json" {
        let joined = words.concat();
        CLOUD_KEY_PARTS.iter().any(|part| joined.contains(part))
    } else {
        SSH_KEY_ENDS.contains(&end) && matches!(words[..], ["id", kind, ..] if SSH_KEY_TYPES.contains(&kind))
    };
    is_key && !words.iter().any(|word| EXAMPLE_WORDS.contains(word))
}

/// Whether this is `.env` or a variant of it. Projects also commit plain settings as `NAME.env`.
fn has_variables(name: &str, is_tracked: bool) -> bool {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|c: char| !c.is_ascii_alphabetic());
    let is_dot_env =
        name.starts_with(".env") && matches!(words.clone().nth(1), Some("env" | "envs" | "envrc"));
    let is_variant =
        is_dot_env || (!is_tracked && Path::new(&name).extension().is_some_and(|end| end == "env"));
    is_variant && !words.any(|word| EXAMPLE_WORDS.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_of_programs_are_private_unless_git_tracks_them() {
        let is_private = |path: &str, is_tracked| Private::of(Path::new(path), false, is_tracked).is_some();
        for path in [
            "/p/.netrc",
            "/p/deploy/.ssh",
            "/p/.config/muster/contexts.toml",
            "/p/.cache/huggingface/token",
            "/p/id_rsa_work",
            "/p/id_ecdsa.bak",
            "/p/serviceAccountKey.json",
            "/p/client_secret_12.apps.googleusercontent.com.json",
        ] {
            assert_eq!([is_private(path, false), is_private(path, true)], [true, false], "{path}");
        }
        for path in [
            "/p/contexts.toml",
            "/p/my.ssh",
            "/p/config.json",
            "/p/token",
            "/p/id_rsa.pub",
            "/p/id_rsa.py",
            "/p/id_map",
            "/p/service_account.py",
            "/p/service-account.example.json",
        ] {
            assert!(!is_private(path, false), "{path}");
        }
        assert_eq!(Private::of(Path::new("/p/kubeconfig"), true, false), None);
    }

    #[test]
    fn env_variants_are_private_apart_from_examples() {
        for name in
            [".env", ".ENV", ".env.local", ".env-prod", ".env2", ".env~", ".envrc", ".envrc.local", ".envs"]
        {
            assert!(has_variables(name, true), "{name}");
        }
        for name in [".env.example", ".env.local.sample", "example.env", ".envoy.yaml", "env.py", "env"] {
            assert!(!has_variables(name, false), "{name}");
        }
        assert_eq!([false, true].map(|is_tracked| has_variables("prod.env", is_tracked)), [true, false]);
    }
}
