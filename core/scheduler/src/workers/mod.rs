//! Which workers can run a task, and which of them is the best.

pub(crate) mod avoided;
mod avoiding;
mod broken_domains;
pub(crate) mod capacity_index;
#[cfg(test)]
mod capacity_index_test;
mod choice;
pub(crate) mod demand_profile;
pub(crate) mod facts;
pub(crate) mod feasible;
mod links;
mod out_of_service;
pub(crate) mod questions;
pub(crate) mod ranking;
mod scarcity;
mod score;
pub(crate) mod silence;
pub(crate) mod spot;
pub(crate) mod spot_pools;
#[cfg(test)]
mod spot_test;
pub(crate) mod suspicions;
#[cfg(test)]
mod suspicions_test;
pub(crate) mod warm;
pub(crate) mod worker_group;
