//! The parts of a worker that clients use too. None of them needs Linux.
//!
//! Code map: `environment` the variables of a submitter · `indexes` those of pip and uv ·
//! `log_tail` the last lines of a log · `line_kind` what each is · `last_error` the exceptions in them ·
//! `rank_output` whether one was handled · `attempt_errors` the cause of an attempt's end · `project` the parts
//! of a Python project · `schema` the schemas of a workdir · `score` the tasks of `muster score` · `tables` rows
//! in text files · `variables` their names · `peer_messages` errors that are about another rank ·
//! `workspace` the project of a folder · `registry` what the tag of an image means · `mask` hides
//! secrets in output.

pub mod attempt_errors;
#[cfg(test)]
mod attempt_errors_test;
pub mod environment;
pub mod indexes;
pub mod last_error;
#[cfg(test)]
mod last_error_test;
mod line_kind;
pub mod log_tail;
pub mod mask;
mod mask_forms;
pub mod peer_messages;
pub mod project;
pub mod rank_output;
pub mod registry;
pub mod schema;
pub mod score;
pub mod tables;
pub mod variables;
pub mod workspace;
