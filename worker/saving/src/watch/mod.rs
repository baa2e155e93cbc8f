//! Commits the saves that a program makes by itself: the whole folder of `checkpoint.dir`, or the newest save that
//! matches `checkpoint.watch`.
//!
//! ```text
//! committer ──► job ──► commit             a single rank, or each rank of a gang with `watch`
//!                └──► proposing ──► commit  rank 0 of a gang with `dir`
//!                         │ notes
//! follower ◄──────────────┘ ──► commit      its other ranks
//! leaving                                   the last part of any rank of a gang
//! ```

mod committer;
mod follower;
mod job;
mod leaving;
mod proposing;

use crate::commits::{Owner, Part, Source, Submission};
use crate::rank::Rank;
use crate::turn::Turn;
use committer::Committer;
use follower::Follower;

/// The time until a snapshot that the store has rejected is tried again, ms. An operator has to free space or renew
/// credentials first.
pub(crate) const RETRY_AFTER_MS: u64 = 60_000;
/// How long a failed rank waits for the others after its part is stored, ms.
const LINGER_MS: u64 = 5_000;
/// No commit of the watch takes longer, ms.
const TIMEOUT_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Clone)]
pub(crate) enum Watch {
    /// The rank has no folder, or has committed its last snapshot.
    Off,
    Commits(Box<Committer>),
    Follows(Box<Follower>),
}

impl Watch {
    pub fn of(rank: &Rank, turn: &Turn) -> Self {
        match rank.records.folder {
            None => Self::Off,
            Some(_) if rank.setup.rank > 0 && rank.has_dir() => {
                Self::Follows(Box::new(Follower::new(rank, turn)))
            }
            Some(_) => Self::Commits(Box::new(Committer::new(rank, turn))),
        }
    }

    pub fn advance(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<()> {
        let is_done = match self {
            Self::Off => return None,
            Self::Commits(committer) => committer.advance(rank, turn)?.is_break(),
            Self::Follows(follower) => follower.advance(rank, turn)?.is_break(),
        };
        if is_done {
            *self = Self::Off;
        }
        Some(())
    }

    pub fn is_done(&self) -> bool {
        matches!(self, Self::Off)
    }
}

/// Hands a part to the commits. `is_whole`: it stands for all ranks.
fn submit(rank: &mut Rank, part: Part, is_whole: bool, turn: &Turn) {
    let is_single = is_whole && rank.records.has_peers;
    rank.commits.submit(Submission::new(
        Owner::Watch,
        Source::Snapshot(part),
        is_single,
        TIMEOUT_MS,
        turn.now,
    ));
}
