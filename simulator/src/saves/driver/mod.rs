//! Runs the worker's real [`Saver`](muster_saving::Saver) and grader for each rank of an attempt, in virtual time. It
//! models only their I/O: the disk (`process`, `watcher`, `captures`), the `store`, and the `log` around its real
//! rules. Out of scope: what a program does, when it is interrupted, and what has to be true then.

mod attempt;
mod captures;
mod debts;
mod durable;
mod log;
mod process;
mod store;
mod watcher;

pub use attempt::{Attempt, Plan, Rank};
pub use durable::{Durable, Resumed};
pub use process::Process;
pub use store::Store;
pub use watcher::ScanPace;
