//! The connection to a process in a running task.

pub mod process;
pub mod pty;
pub mod tunnel;
