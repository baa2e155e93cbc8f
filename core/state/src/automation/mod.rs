//! The state of schedules, triggers, approvals and notifications.

#[cfg(test)]
mod definition_test;
pub(crate) mod definitions;
mod mlflow;
pub(crate) mod notify;
#[cfg(test)]
mod notify_test;
mod retries;
