//! What a rank needs to know to restore a checkpoint, in its attempt or ahead of it.

use crate::ids::IndexRef;
use crate::workers::instruction::{ResumeOrder, StartOrder};

/// Selects the files of a checkpoint that one rank gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOrder {
    /// The index that resumes.
    pub at: IndexRef,
    pub rank: u32,
    /// The number of ranks that resume. 1 without a gang.
    pub ranks: u32,
    /// The task has `checkpoint.dir`.
    pub has_dir: bool,
    /// The task has `checkpoint.resume_all: false`.
    pub is_unmerged: bool,
    pub resume: ResumeOrder,
}

impl RestoreOrder {
    /// `None` if the attempt does not resume.
    #[must_use]
    pub fn of(order: &StartOrder) -> Option<Self> {
        let launch = &order.launch;
        let hosts = launch.gang.as_ref().map_or(1, |gang| gang.hosts.len());
        Some(Self {
            at: order.at,
            rank: order.rank,
            ranks: u32::try_from(hosts).unwrap_or(u32::MAX),
            has_dir: launch.checkpoint.dir.is_some(),
            is_unmerged: launch.checkpoint.is_unmerged,
            resume: launch.resume.clone()?,
        })
    }
}
