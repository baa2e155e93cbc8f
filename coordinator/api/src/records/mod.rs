//! The records of jobs in the store. `writer` is the leader's loop, `details` adds what the state does not
//! have, `rows` adds the job itself, and `report` and `sacct` read them.

mod details;
mod report;
mod rows;
mod sacct;
mod writer;

pub(crate) use writer::late_records;
pub use writer::run;
