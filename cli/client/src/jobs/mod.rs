//! What verbs share for jobs, their tasks and their attempts.

pub mod batch;
pub mod cause;
pub mod download;
pub mod errors;
pub mod failed;
pub mod flaws;
pub(crate) mod interpreter;
pub mod job_name;
pub mod job_page;
mod missing_file;
pub mod mutate;
pub mod outcome;
mod outer_project;
pub mod own_paths;
pub mod packages;
mod remedy;
pub mod results;
pub mod sent_code;
pub mod ship;
pub mod stdin;
pub mod store_wait;
pub mod submit;
pub mod summary;
mod upload;
pub mod waiting;
pub mod watch;
