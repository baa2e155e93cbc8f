//! The data types of jobs, their tasks and their attempts.

pub mod after;
pub mod array_spec;
pub mod attempt;
pub mod batch;
pub mod cause_kind;
pub mod checkpoint;
pub mod container;
pub mod dag;
pub mod directory;
pub mod gang;
pub mod image_version;
pub mod job;
pub mod job_change;
pub mod job_spec;
pub mod left_save;
pub mod limits;
pub mod log_times;
pub mod placement;
pub mod process;
pub mod retry;
pub mod saving;
pub mod slurm;
pub mod spec_bytes;
pub mod usage;
pub mod warning;
pub mod when_facts;
