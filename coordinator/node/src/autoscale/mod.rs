//! Pools: configuration, prices and calls to providers.

mod group_report;
pub mod pool_config;
mod price;
pub mod provider_loop;
mod waiting_orders;
mod walltime;
