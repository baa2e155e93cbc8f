//! Why an attempt or a group was interrupted. The state stores this once, and views only read it. Out of scope:
//! the order of failures (`first_failure`), and stalls that last (`stall`).

use crate::ids::Token;
use crate::jobs::attempt::StopReason;
use crate::time::Stamp;
use muster_format::Stored;

/// The verdict on the end of an attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct EndVerdict {
    /// `None` if the evidence does not decide, or no single rank has caused the end. While the attempt is live,
    /// the rank because of which it stops.
    pub culprit: Option<Culprit>,
    /// A group is judged after the history has its other attempts. So its verdicts are kept with the attempt
    /// that ended last, and that on a silence with the silent one.
    pub of_group: Vec<GroupBlame>,
    /// The eviction that a cancel has replaced. It is the cause again if a rerun ends that cancel.
    pub before_cancel: Option<StopReason>,
    /// A user has given up what the attempt had not stored yet.
    pub is_discarded: bool,
}

impl super::stall::AttemptFacts {
    /// See [`EndVerdict::is_discarded`].
    #[must_use]
    pub fn is_discarded(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.is_discarded)
    }
}

/// Where an interruption began.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct Culprit {
    /// The seat of this rank has the worker.
    pub rank: u32,
    /// The UUID of the GPU with the fault.
    pub gpu: Option<String>,
}

impl Culprit {
    #[must_use]
    pub fn of_rank(rank: u32) -> Self {
        Self { rank, gpu: None }
    }
}

/// Why attempts of a group have ended.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct GroupBlame {
    pub cause: GroupCause,
    /// The attempts that have crashed or were stopped only because of it.
    pub excused: Vec<Token>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum GroupCause {
    /// The end of this attempt. Its own verdict has the rank and the GPU.
    Attempt(Token),
    /// The worker of this rank was silent, and has returned.
    Silence { rank: u32, since: Stamp },
    /// The task `ends_with` has succeeded.
    Success,
}
