//! Schedules, triggers and notifications.

pub mod definitions;
pub mod notifications;
