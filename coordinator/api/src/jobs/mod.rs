//! The use cases for jobs, their tasks and their attempts.

pub(crate) mod archived;
mod batch_change;
pub(crate) mod checkpoints;
mod code;
pub(crate) mod divergence;
pub(crate) mod enter;
pub mod estimates;
pub mod explain;
mod explain_at;
mod failed_resume;
mod from_step;
pub(crate) mod ignored;
pub mod job_change;
mod kept_files;
pub mod logs;
pub mod name_conflict;
mod placing;
mod plan;
pub mod rerun;
pub(crate) mod resume_news;
mod signal;
pub(crate) mod silent_peer;
pub mod submit;
pub(crate) mod turn;
pub(crate) mod unmet;
pub mod usage;
pub mod workdir;
