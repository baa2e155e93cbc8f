//! Whether the members of the selected cluster have the same settings.

use super::finding::Finding;
use crate::commands::cluster::status;
use muster_client::Client;
use muster_client::global::Global;
use muster_documents::faults::SAME_SETTINGS;
use std::time::Duration;

/// Time limit for the answer. Other checks report a cluster that does not answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// A warning with the keys that differ.
pub async fn check(global: &Global) -> Option<Finding> {
    let mut client = Client::new(global).ok()?;
    let (_, cluster) = tokio::time::timeout(ANSWER_WITHIN, status::ask(&mut client)).await.ok()?.ok()?;
    let found = cluster.different_settings;
    (!found.is_empty()).then(|| Finding::warning("settings", found.join("; "), SAME_SETTINGS))
}
