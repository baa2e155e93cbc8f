//! Members under faults and in operation.

pub mod backups;
pub mod compared_states;
pub mod crash;
pub mod dev;
pub mod disk;
pub mod doctor;
pub mod drills;
pub mod failover;
pub mod herd;
pub mod job_records;
pub mod majority;
pub mod operations;
pub mod panics;
mod removed_jobs;
pub mod size;
pub mod stored_backups;
pub mod systemd;
