//! The verbs for schedules, triggers, approvals and notifications.

pub mod definition;
pub mod notify;
pub mod slo;
