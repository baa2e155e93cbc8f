//! The commands that change workers, their devices and their pools.

mod breaker;
mod burn_in;
mod defects;
mod device;
mod doubt;
mod fabric;
mod failed_machines;
pub(super) mod failure_evidence;
mod fleet;
mod foreign_memory;
mod idle;
mod incidents;
mod inventory;
mod missing_gpus;
mod notice;
mod order_pauses;
mod pool;
mod reboot_wait;
mod removed_worker;
mod repair;
mod repair_news;
mod tenancy;
mod without_leader;
mod worker;
pub(super) mod worker_disk;
mod worker_loss;
mod worker_shim;
