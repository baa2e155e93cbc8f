//! GPUs on the leader: their health, processes of other users, and GPUs that an attempt holds without using
//! them.

mod foreign_processes;
#[cfg(test)]
mod foreign_processes_test;
mod health;
#[cfg(test)]
mod health_test;
mod idle;
#[cfg(test)]
mod idle_test;

pub(crate) use foreign_processes::ForeignProcesses;
pub(crate) use health::GpuHealth;
pub(crate) use idle::IdleGpus;
