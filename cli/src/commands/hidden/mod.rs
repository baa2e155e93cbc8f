//! The verbs that a worker starts. Users do not call them.

pub mod batch_run;
pub mod container_init;
pub mod contract_run;
pub mod shim;
pub mod slurm_step;
