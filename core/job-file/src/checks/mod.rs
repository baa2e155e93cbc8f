//! Checks and warnings that concern several fields.

pub(crate) mod command;
pub(crate) mod credentials;
pub(crate) mod expansion;
pub(crate) mod graph;
pub(crate) mod ignored;
pub(crate) mod input_use;
pub(crate) mod mistakes;
pub(crate) mod names;
pub mod open_schema;
pub(crate) mod packages;
mod repeated;
pub(crate) mod replaced_env;
pub(crate) mod resume;
pub(crate) mod resume_use;
pub(crate) mod rule_use;
pub(crate) mod run_text;
pub(crate) mod shell_use;
pub(crate) mod unsupported;
pub(crate) mod when_trial;
