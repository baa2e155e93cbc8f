//! The record that replaces the deleted output of a job. Empty output is not stored, so without it, a reader
//! could not tell deleted output from none.

use crate::store::{Store, StoreError};
use muster_model::values::duration::Millis;
use muster_model::values::rfc3339::rfc3339;
use muster_storage::util::clock::wall_ms;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What deletes old objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pruner {
    Setting,
    Command,
}

/// When and why the output of a job was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrunedLogs {
    /// The wall clock, ms since 1970.
    pub deleted_ms: i64,
    /// The setting or the command, with its age.
    by: String,
}

impl PrunedLogs {
    pub fn now(pruner: Pruner, age: Duration) -> Self {
        let age = Millis(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let by = match pruner {
            Pruner::Setting => format!("the setting `store.keep = \"{age}\"`"),
            Pruner::Command => format!("`muster store prune --older-than {age}`"),
        };
        Self { deleted_ms: wall_ms(), by }
    }

    /// A failure is only logged, because a full store must not end the deletion.
    pub async fn write(&self, store: &Store, job: u64) {
        let json = serde_json::to_vec(self).unwrap_or_default();
        if let Err(error) = store.put_at(&key(job), json.into()).await {
            tracing::warn!(job, %error, "cannot record that the output of a job was deleted");
        }
    }

    /// `None` if no output of the job was deleted.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn read(store: &Store, job: u64) -> Result<Option<Self>, StoreError> {
        let json = store.read_from(&key(job), 0).await?;
        Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    /// The message for a reader of the output.
    pub fn note(&self, job: u64) -> String {
        let date: String = rfc3339(self.deleted_ms).chars().take_while(|c| *c != 'T').collect();
        format!("the output of job {job} was deleted on {date} by {}", self.by)
    }
}

/// Outside the folder of the job, so that later runs neither visit nor delete it.
fn key(job: u64) -> String {
    format!("logs/pruned/{job}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruned_logs_name_the_setting_or_the_command() {
        let age = Duration::from_secs(90 * 24 * 3_600);
        let note = |pruner| PrunedLogs { deleted_ms: 0, ..PrunedLogs::now(pruner, age) }.note(7);
        let start = "the output of job 7 was deleted on 1970-01-01 by";
        assert_eq!(note(Pruner::Setting), format!("{start} the setting `store.keep = \"90d\"`"));
        assert_eq!(note(Pruner::Command), format!("{start} `muster store prune --older-than 90d`"));
    }
}
