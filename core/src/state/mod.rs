//! The replicated state after each log entry. `apply` is a match over the commands; each family of
//! commands has a file in `apply/`.

mod access;
#[cfg(test)]
mod access_test;
mod accounting;
mod admission;
mod after;
#[cfg(test)]
mod after_test;
mod apply;
pub mod archive;
#[cfg(test)]
mod archive_test;
mod audit;
#[cfg(test)]
mod audit_test;
#[cfg(test)]
mod breaker_test;
#[cfg(test)]
mod budget_test;
mod cache;
#[cfg(test)]
mod cache_test;
mod catalog;
#[cfg(test)]
mod catalog_test;
#[cfg(test)]
mod checkpoint_test;
mod cluster_events;
#[cfg(test)]
mod cluster_events_test;
pub mod cost_report;
#[cfg(test)]
mod definition_test;
mod definitions;
mod delta;
#[cfg(test)]
mod device_test;
#[cfg(test)]
mod doubt_test;
#[cfg(test)]
mod gang_test;
mod identity;
pub mod job;
#[cfg(test)]
mod job_change_test;
#[cfg(test)]
mod lease_test;
#[cfg(test)]
mod ledger_test;
#[cfg(test)]
mod member_test;
#[cfg(test)]
mod notice_test;
mod notify;
#[cfg(test)]
mod notify_test;
#[cfg(test)]
mod outage_test;
mod publish;
#[cfg(test)]
mod queue_test;
mod queues;
#[cfg(test)]
mod quota_test;
mod request_key;
#[cfg(test)]
mod rerun_test;
mod restore;
mod routing;
pub mod rows;
mod secret;
#[cfg(test)]
mod service_test;
mod services;
#[cfg(test)]
mod state_test;
mod store;
#[cfg(test)]
mod storing_test;
#[cfg(test)]
pub(crate) mod test_state;
mod unfinished;

pub use access::Access;
pub use after::index_state;
pub use apply::{Applied, Entry, command_key};
pub use audit::AUDIT_REMOVED_MAX;
pub use catalog::{Catalog, Readers};
pub use cluster_events::ended_attempts;
pub use definitions::Definitions;
pub use delta::{Delta, JobDelta, LiveDelta, ServiceDelta, TaskDelta, WhenDelta};
pub use job::{Job, Phase, TaskRun, indices};
pub use notify::Notifications;
pub use queues::Queues;
pub use restore::RestoreError;
pub use routing::Routing;
pub use rows::{Admission, Changes, History, Row};
pub use store::State;
