//! Checks and warnings that concern several fields.

pub(crate) mod graph;
pub(crate) mod names;
pub(crate) mod rule_use;
pub(crate) mod run_text;
pub(crate) mod shell_use;
pub(crate) mod unsupported;
pub(crate) mod when_trial;
