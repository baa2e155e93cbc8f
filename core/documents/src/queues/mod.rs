//! The documents about queues, quotas and reservations.

pub(crate) mod queue;
pub(crate) mod reservation;
