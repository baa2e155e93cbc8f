//! The data types of workers, their devices and their pools.

pub mod breaker;
pub mod burn_in;
pub mod device_event;
pub mod device_record;
pub mod earlier_incarnations;
pub mod fault_record;
pub mod fleet;
pub mod gpu_count;
pub mod gpu_model;
pub mod gpu_spec;
pub mod health;
pub mod idle;
pub mod instruction;
pub mod lease;
pub mod network;
pub mod notice;
pub mod offer;
pub mod packed_hosts;
pub mod pool;
pub mod repair;
pub mod resources;
pub mod spot;
pub mod task_paths;
pub mod telemetry;
pub mod used_resources;
pub mod worker;
