//! The options of `sbatch` and `srun`, and their conversion to a job.

mod batch;
mod binding;
pub(crate) mod certain;
mod commands;
pub mod components;
pub(crate) mod directives;
pub(crate) mod foreign;
pub(crate) mod options;
mod pyxis;
pub mod srun;
mod start;
pub mod step_parts;
pub mod tools;
pub(crate) mod usage;
pub(crate) mod values;
#[cfg(test)]
mod variables_test;
