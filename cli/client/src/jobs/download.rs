//! The last step of each verb that downloads files.

use crate::output;
pub use muster_blobs::Destination;

/// Keeps a complete download out of later jobs and of `git status`. The verb has succeeded even if that fails.
pub fn mark(destination: Destination) {
    if let Err(error) = destination.mark() {
        output::talk(&format!("warning: cannot tell git to ignore the download: {error}"));
    }
}
