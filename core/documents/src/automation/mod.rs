//! The documents about schedules, triggers, approvals and notifications.

pub(crate) mod definition;
pub(crate) mod notify;
pub(crate) mod slo;
