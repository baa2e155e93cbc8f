//! Autoscaling on the leader: collects what is known of each pool, lets `muster_scheduler::autoscale` decide, proposes
//! the decision and gives the providers their orders.

mod cycle;
#[cfg(test)]
mod cycle_test;
mod desired_capacity;
mod halted;
#[cfg(test)]
mod halted_test;
#[cfg(test)]
mod machine_test;
mod pool_events;
mod provider_orders;
mod providers;
mod resize;
mod savings;
#[cfg(test)]
mod savings_test;
mod scaling;
mod terminations;
mod unlisted;

pub(crate) use cycle::Cycle;
pub(crate) use scaling::Scaling;
