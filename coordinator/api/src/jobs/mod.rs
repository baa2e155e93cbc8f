//! The use cases for jobs, their tasks and their attempts.

pub(crate) mod archived;
mod code;
pub(crate) mod enter;
pub mod estimates;
pub mod explain;
mod explain_at;
mod failed_resume;
pub mod job_change;
pub mod logs;
pub mod name_conflict;
mod placing;
mod plan;
pub mod rerun;
pub mod submit;
pub(crate) mod unmet;
pub mod usage;
pub mod workdir;
