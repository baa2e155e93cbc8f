//! Reads what the effective time of a group needs from disk: its ended attempts, and the silences of workers.

use crate::service::Service;
use muster_effective_time::groups::{GroupHistory, has_interruption};
use muster_effective_time::silences::PastSilences;
use muster_model::ids::{JobId, TaskNo};
use muster_model::training::group::TaskGroup;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_node::membership::record::fold_events;

impl Service {
    pub(super) async fn group_history(
        &self,
        id: JobId,
        groups: &[TaskGroup],
    ) -> Result<GroupHistory, ApiError> {
        let mut all = GroupHistory::new();
        if groups.is_empty() {
            return Ok(all);
        }
        let tasks: Vec<TaskNo> = groups.iter().flat_map(|group| &group.tasks).copied().collect();
        let history = self.history.clone();
        let read = on_thread(move || {
            // One look saves a scan for each task of a job that has no ended attempt.
            let mut has_ended = false;
            history.visit(id, None, None, &mut |_| {
                has_ended = true;
                false
            })?;
            for no in tasks.into_iter().filter(|_| has_ended) {
                history.visit(id, Some(no), None, &mut |ended| {
                    all.entry(ended.at).or_default().push(ended);
                    true
                })?;
            }
            Ok::<_, std::io::Error>(all)
        });
        Ok(read.await??)
    }

    /// The list of events is long, so it is only read if there is an interruption to explain or to price.
    pub(super) async fn past_silences(&self, history: &GroupHistory) -> Result<PastSilences, ApiError> {
        if !has_interruption(history) {
            return Ok(PastSilences::default());
        }
        fold_events(&self.forward, PastSilences::default(), PastSilences::learn).await
    }
}
