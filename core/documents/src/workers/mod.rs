//! The documents about workers, their devices and their pools.

pub mod certificate;
pub(crate) mod device;
pub(crate) mod filter;
pub(crate) mod gpu_history;
pub(crate) mod pool;
pub(crate) mod repair;
pub(crate) mod row;
pub(crate) mod sample;
pub(crate) mod signal;
pub(crate) mod state;
pub(crate) mod suspect;
pub(crate) mod topology;
pub(crate) mod twins;
pub(crate) mod worker;
