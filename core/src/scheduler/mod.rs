//! The scheduler: a pure function from a view to a plan. It evaluates constraints; apply only
//! checks capacity, leases and states again.

mod avoided;
mod backfill;
#[cfg(test)]
mod backfill_test;
mod batch;
mod capacity_index;
#[cfg(test)]
mod capacity_index_test;
pub mod cost_forecast;
mod demand_profile;
mod explain;
mod feasible;
mod first_free;
mod first_turns;
#[cfg(test)]
mod first_turns_test;
pub mod forecast;
mod gang;
mod kept_reservations;
#[cfg(test)]
mod kept_reservations_test;
mod lanes;
mod links;
mod movable;
mod opened;
mod out_of_service;
mod plan;
#[cfg(test)]
mod plan_test;
mod preempt;
#[cfg(test)]
mod preempt_test;
mod quotas;
mod ranking;
mod replicas;
mod reservations;
#[cfg(test)]
mod reservations_test;
mod reserve;
#[cfg(test)]
mod reserve_test;
mod scarcity;
mod score;
mod silence;
mod slices;
mod spared;
mod spot;
#[cfg(test)]
mod spot_test;
mod turns;
#[cfg(test)]
mod turns_test;
mod unplaced;
mod victims;
mod view;
mod waiting;
mod worker_group;

pub use batch::{check_directory, resolve_batch};
pub use capacity_index::CapacityIndex;
pub use demand_profile::{Mix, Shape};
pub use explain::checkpoint::advice;
pub use explain::pool_order::{add_pool_state, awaited_pool};
pub use explain::reason::Reasons;
pub use explain::request::request_warnings;
pub use explain::reserved::task_reservations;
pub use explain::suggestion::nearest;
pub use explain::{Blocker, Explanation, explain, explain_to};
pub use feasible::{Shortfall, could_ever_fit, fits_empty};
pub(crate) use feasible::{fit, has_room};
pub use kept_reservations::KeptReservation;
pub use movable::Movable;
pub(crate) use plan::Facts;
pub use plan::{Plan, Policy, plan};
pub use preempt::Preemption;
pub use ranking::Ask;
pub use reservations::TaskReservation;
pub use silence::Silence;
pub use spared::Spared;
pub use view::{View, WorkerView};
pub use waiting::{Kept, ReservationSet, Waiting};
pub(crate) use worker_group::kind_key;
