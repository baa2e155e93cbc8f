//! Capacity that is kept for waiting tasks and for reservations.

pub(crate) mod backfill;
#[cfg(test)]
mod backfill_test;
mod evictions;
pub(crate) mod first_free;
mod in_cycle;
pub(crate) mod kept_reservations;
#[cfg(test)]
mod kept_reservations_test;
pub(crate) mod reservations;
#[cfg(test)]
mod reservations_test;
pub(crate) mod reserve;
#[cfg(test)]
mod reserve_test;
mod search;
