//! The state of jobs, their tasks and their attempts.

mod admission;
pub(crate) mod after;
#[cfg(test)]
mod after_test;
pub mod archive;
#[cfg(test)]
mod archive_test;
pub mod archived_job;
#[cfg(test)]
mod checkpoint_test;
#[cfg(test)]
mod gang_test;
mod inputs;
pub mod job;
#[cfg(test)]
mod job_change_test;
mod own_share;
pub mod past_job;
#[cfg(test)]
mod rerun_test;
mod search_variables;
pub(crate) mod server_questions;
pub(crate) mod server_waits;
#[cfg(test)]
mod storing_test;
mod task_paths;
pub(crate) mod unfinished;
pub(crate) mod unit;
pub(crate) mod verdicts;
