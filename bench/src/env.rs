//! What each benchmark gets besides its own options.

use crate::client::Target;
use crate::options::Options;
use std::path::PathBuf;

/// Environment of a verb.
pub struct Env<'a> {
    pub options: &'a Options,
    /// An existing cluster to measure.
    pub target: Option<Target>,
    /// Directory of temporary clusters.
    pub dir: PathBuf,
}
