//! Decides about the saves of one rank of an attempt. It is pure: events and the time go in, actions come out, so the
//! simulator runs it too. Begin with [`Saver`]. Out of scope: the I/O (`muster_checkpoints`), whether a state of the
//! folder is a complete save (`muster_grading`), and which checkpoints are kept (`core`).
//!
//! | part | decides | file |
//! |---|---|---|
//! | phase | when a stop may send its signal, and when the attempt is over | `machine`, `grace`, `limits` |
//! | scans | when the folder is scanned, and which snapshots are taken | `scans`, `snapshots` |
//! | watch | which snapshot is committed next, under which step, and with which ranks | `watch`, `numbering` |
//! | requests | the same for `muster checkpoint commit` | `requests` |
//! | commits | one at a time: upload, retry, report, verdict | `commits`, `verdicts` |
//! | results | when they are captured, stored and reported, and what comes back | `results` |
//! | gang | what the ranks tell each other | `gang` |
//! | account | what the user hears | `account`, `risk` |

mod account;
mod commits;
mod failure;
mod gang;
mod grace;
mod guessed;
mod input;
mod limits;
mod machine;
#[cfg(test)]
mod machine_test;
mod numbering;
mod rank;
mod requests;
pub mod results;
mod risk;
mod scans;
mod snapshots;
#[cfg(test)]
mod test_rig;
mod turn;
mod verdicts;
mod watch;

pub use account::{Ending, Summary, UnsavedWork};
pub use commits::{Content, Upload, UploadOrder};
pub use failure::{Failure, FailureKind};
pub use gang::notes::{Note, Topic};
pub use guessed::GuessedSaves;
pub use input::{Action, Event, Exit, FolderLayout, GangLayout, Records, Setup};
pub use machine::Saver;
pub use numbering::NewestCommit;
pub use requests::{Committed, Request, RequestId};
pub use risk::{RiskCheck, RiskFinding};
pub use scans::{
    Demand, FolderView, Leftover, Moment, ScanCost, ScanOrder, ScanReport, SharedReports, SnapshotError, Use,
};
pub use snapshots::Snapshot;
pub use turn::Now;
