//! Tells without a call of podman whether its images have changed. Such a call costs a fifth of the start
//! of a container.
//!
//! Podman keeps the names of all images in one file, and writes a new value to its lock file with each
//! change. Containers change neither.
//!
//! Out of scope: docker, and podman with several stores of images. They are asked for each job.

use std::path::{Path, PathBuf};

use super::engine::{ANSWER_WITHIN, Engine};
use muster_model::jobs::container::Runtime;
use serde_json::Value;
use tokio::sync::OnceCell;

const FILES: [&str; 2] = ["images.lock", "images.json"];
/// A part of the name of each setting that adds a store.
const OTHER_STORE: &str = "imagestore";

/// A state of the images of podman. Each build, pull, tag and removal gives another one.
pub(super) type Stamp = blake3::Hash;

/// The list of the images of podman.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// The directory with [`FILES`]. `None` if they do not tell everything.
    dir: OnceCell<Option<PathBuf>>,
}

impl Catalog {
    /// The current state. `None` if only the engine knows it. The first call asks podman for its store.
    pub(super) async fn stamp(&self, engine: &Engine) -> Option<Stamp> {
        if engine.runtime != Runtime::Podman {
            return None;
        }
        let dir = self.dir.get_or_init(|| locate(engine)).await.clone()?;
        muster_proto::tasks::blocking(move || read(&dir)).await.ok()?
    }
}

async fn locate(engine: &Engine) -> Option<PathBuf> {
    let mut call = engine.command();
    call.args(["info", "--format={{json .Store}}"]);
    let answer = engine.ask(call, ANSWER_WITHIN).await.ok()?;
    let store: Value = serde_json::from_str(&answer).ok()?;
    let config = store["configFile"].as_str().and_then(|file| std::fs::read_to_string(file).ok());
    directory(&store, &config.unwrap_or_default())
}

/// The directory of the list, for this part of `podman info` and this `storage.conf`.
fn directory(store: &Value, config: &str) -> Option<PathBuf> {
    let has_more = store["graphOptions"].to_string().to_lowercase().contains(OTHER_STORE);
    // `podman info` does not show this setting.
    let is_moved = config.lines().any(|line| line.trim_start().to_lowercase().starts_with(OTHER_STORE));
    let (root, driver) = (store["graphRoot"].as_str()?, store["graphDriverName"].as_str()?);
    (!has_more && !is_moved).then(|| Path::new(root).join(format!("{driver}-images")))
}

fn read(dir: &Path) -> Option<Stamp> {
    let mut hasher = blake3::Hasher::new();
    for name in FILES {
        hasher.update(&std::fs::read(dir.join(name)).ok()?);
    }
    Some(hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn image_catalog_is_not_trusted_with_several_stores() {
        let store = |options: Value| json!({"graphRoot": "/s", "graphDriverName": "overlay", "graphOptions": options});
        let usual = "# imagestore = \"\"\nadditionalimagestores = [\n]\n";
        assert_eq!(directory(&store(json!({})), usual), Some(PathBuf::from("/s/overlay-images")));
        assert_eq!(directory(&store(json!({"overlay.imagestore": "/more"})), usual), None);
        assert_eq!(directory(&store(json!({})), "[storage]\n imagestore = \"/more\"\n"), None);
        assert_eq!(directory(&json!({}), ""), None);
    }
}
