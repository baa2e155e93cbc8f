//! Judges the saves of a gang as a whole. Each rank has its own worker and its own [`Grader`](crate::Grader), so the
//! ranks exchange small notes. Out of scope: the transport of notes, and the commit of a part.
//!
//! ```text
//! RankFacts + Request ──► pair ──► Decision: store a part, wait or decline      what becomes a checkpoint
//! RankReport of each rank ──► GangReports ──► holds_stop                        when a stop may send its signal
//! OwnWrites of each rank ──► PeerWrites ──► the open files of rank 0's scan     a folder that all ranks share
//! ```

mod ending;
mod facts;
mod identity;
mod named_steps;
mod notes;
mod own_writes;
mod proposals;
mod reports;
mod rotation;
mod shared_folder;
mod step;
#[cfg(test)]
mod step_test;

pub use facts::{FolderState, HeldSave, LogRules, Phase, RankFacts, RankHistory, StepFacts};
pub use identity::{SaveId, SaveOrder};
pub use notes::{Address, Participation, Proposal, UnpairedSave};
pub use own_writes::{FileVersion, OwnWrites, WriteState, WrittenFile};
pub use reports::{Activity, GangReports, OwnSaves, RankReport, StopTimes};
pub use rotation::{RotatedFiles, Rotation};
pub use shared_folder::PeerWrites;
pub use step::{Bond, Content, Decision, Mismatch, OtherRanks, Part, Refusal, Request, pair};
