//! The user that owns a worker if it cannot separate users. Its tasks can read all of its files, also those
//! that earlier tasks have left, so it serves one user for the life of its data directory.

use super::worker::{Worker, WorkerSpec};
use muster_format::Stored;

/// The reason that a worker registers with a level of isolation that an operator has chosen.
pub const AS_CONFIGURED: &str = "as configured";
/// Follows the name of an owner who was removed. The name of a user has no space.
const REMOVED: &str = " (removed)";

/// The owner of the workers that a removed user leaves behind. No user can have that name.
#[must_use]
pub fn removed_owner(user: &str) -> String {
    format!("{user}{REMOVED}")
}

/// The state of a worker that serves one user: unclaimed → owned → owned by a [`removed_owner`].
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum Tenancy {
    /// The user of its first task gets it.
    Unclaimed,
    OwnedBy(String),
}

/// Whether a worker with this level and reason runs all tasks as one account, and no operator has chosen that.
#[must_use]
pub fn lacks_isolation(level: &str, reason: &str) -> bool {
    level == "none" && !reason.is_empty() && reason != AS_CONFIGURED
}

impl WorkerSpec {
    /// See [`lacks_isolation`].
    #[must_use]
    pub fn lacks_isolation(&self) -> bool {
        let (level, reason) = self.task_isolation();
        lacks_isolation(level, reason)
    }
}

impl Worker {
    /// The only user whose tasks it runs.
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        match &self.tenancy {
            Some(Tenancy::OwnedBy(user)) => Some(user),
            Some(Tenancy::Unclaimed) | None => None,
        }
    }

    #[must_use]
    pub fn is_unclaimed(&self) -> bool {
        self.tenancy == Some(Tenancy::Unclaimed)
    }

    /// Whether it serves no user, because it has the files of a removed user.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.owner().is_some_and(|owner| owner.ends_with(REMOVED))
    }

    /// Whether it belongs to another user than this one.
    #[must_use]
    pub fn refuses_user(&self, user: &str) -> bool {
        self.owner().is_some_and(|owner| owner != user)
    }

    /// Whether it may get files of this user without running a task, which would not claim it.
    #[must_use]
    pub fn may_hold_files_of(&self, user: &str) -> bool {
        !self.is_unclaimed() && !self.refuses_user(user)
    }

    /// Whether it serves all users only because it did so before cluster version 7.
    #[must_use]
    pub fn is_shared_since_upgrade(&self) -> bool {
        self.tenancy.is_none() && self.spec.lacks_isolation()
    }
}
