//! The settings with which a task reuses results, and the files that it gets.

use super::blob::BlobId;
use crate::ids::JobId;
use muster_format::Stored;

/// Precedes the path of an output in a start order if it is stored without modification times, so that
/// equal content has an equal manifest. The path means the same with it.
pub const WITHOUT_TIMES: &str = ".//";

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct Reuse {
    /// Whether the task has `cache: true`.
    pub is_cached: bool,
    /// Whether such a task runs in any case, and its result replaces that in the cache.
    pub refreshes: bool,
    /// The paths of `code`. `None` if the task gets the whole workdir.
    pub code: Option<Vec<String>>,
    /// The digest of the files that the task gets, without their times. The member adds it.
    pub files: Option<BlobId>,
    /// The manifest of the paths of `code`. The member adds it too.
    pub tree: Option<BlobId>,
    /// The job from which the task takes its result, in a rerun.
    pub kept_from: Option<JobId>,
    /// The outputs of the task that cached tasks read.
    pub read: Vec<String>,
    /// `cache_needs: true`. Before cluster version 7, `needs` count only for the key of such a task.
    pub follows_needs: bool,
}

impl Reuse {
    pub fn set_refresh(&mut self, refreshes: bool) {
        self.refreshes = refreshes && self.is_cached;
    }

    /// Whether earlier results are looked up before the task becomes ready.
    #[must_use]
    pub fn looks_up(&self) -> bool {
        self.is_cached || self.kept_from.is_some()
    }
}

/// An axis of a matrix whose values come from a parameter. A rerun can change them.
#[derive(Clone, Debug, PartialEq, Eq, Stored)]
pub struct ParamAxis {
    pub task: String,
    pub axis: String,
    /// As in `params.rates`.
    pub param: String,
}
