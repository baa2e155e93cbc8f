//! The machines of workers, and the processes on them.

pub(crate) mod copies;
mod downloads;
pub(crate) mod folders;
pub(crate) mod habits;
pub(crate) mod hangs;
mod preemptions;
pub(crate) mod process;
mod requests;
pub(crate) mod saver;
mod shim;
mod uploads;
pub(crate) mod workers;
