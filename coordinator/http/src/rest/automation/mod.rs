//! The routes for schedules, triggers, approvals and notifications.

pub(super) mod approvals;
pub(super) mod definitions;
