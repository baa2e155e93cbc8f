//! What exists only for an earlier release. Readers of stored data, and rules that replay an old log, stay
//! for ever. Code for a running peer names its release, and stays while [`version::OLDEST`] admits it.

mod causes;
pub mod gpus;
pub mod job;
pub mod order;
pub mod settings;
pub mod version;

pub use causes::kind_of_cause;

/// The constraint of a task with secrets and no container. It kept the task from workers of 0.1.0, holds
/// for all others, and is a part of stored cache keys.
pub const GIVES_SECRETS: &str = "!has(worker.labels.muster_without_secrets)";
