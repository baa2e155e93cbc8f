//! The calls to an engine with which a worker tells its own images from others, and removes them.
//!
//! Out of scope: which image is removed, and when (`pulled`).

use std::time::Duration;

use super::engine::{ANSWER_WITHIN, Engine, EngineError};
use muster_model::jobs::container::Runtime;

/// Timeout of a removal. A large image has many files.
const REMOVE_WITHIN: Duration = Duration::from_secs(120);

/// The IDs of all images of an engine, one in each line. `None` if it does not tell.
pub(super) async fn list(engine: &Engine) -> Option<String> {
    let mut call = engine.command();
    call.args(["images", "--all", "--quiet", "--no-trunc"]);
    let listed = engine.ask(call, ANSWER_WITHIN).await;
    listed.inspect_err(|error| tracing::warn!(%error, "cannot list images; the pulled one will stay")).ok()
}

/// Whether the answer of [`list`] has this ID.
pub(super) fn is_listed(listed: &str, id: &str) -> bool {
    let id = id.trim_start_matches("sha256:");
    listed.lines().any(|line| line.trim().trim_start_matches("sha256:") == id)
}

/// The size of an image in bytes, with the layers that it shares. 0 if the engine does not tell.
pub(super) async fn size(engine: &Engine, id: &str) -> u64 {
    let mut call = engine.command();
    call.args(["image", "inspect", "--format={{.Size}}", id]);
    let answer = engine.ask(call, ANSWER_WITHIN).await;
    answer.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// Removes an image, unless it is gone. Without force, an engine refuses if the image has a container or
/// several tags.
pub(super) async fn remove(engine: &Engine, id: &str) -> Result<(), String> {
    if engine.runtime == Runtime::Apptainer {
        return match std::fs::remove_file(id) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.to_string()),
            _ => Ok(()),
        };
    }
    let mut call = engine.command();
    // Parents without a name may have been on the machine before.
    call.args(["rmi", "--no-prune", id]);
    match engine.ask(call, REMOVE_WITHIN).await {
        Ok(_) => Ok(()),
        Err(EngineError::Refused(text)) if is_missing(&text) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// Whether an engine has refused because it does not have the image.
pub(super) fn is_missing(text: &str) -> bool {
    let text = text.to_lowercase();
    ["image not known", "no such image", "no such object", "unable to find a name"]
        .iter()
        .any(|part| text.contains(part))
}
