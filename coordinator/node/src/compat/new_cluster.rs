//! Settings that differ between a new cluster and an upgraded one. Both begin with the first cluster version,
//! so the leader decides when it has raised the version.

use crate::forward::Forward;
use muster_model::command::{Command, Request};
use muster_model::ids::JobId;
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_state::State;

/// What a member knows at its start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start {
    /// In ms since 1970.
    pub at_ms: i64,
    /// Whether a program of the first cluster version has created the cluster.
    pub is_upgraded: bool,
}

/// Switches preemption on in a new cluster. In an upgraded one it stays off, because running work without
/// checkpoints would be lost.
pub(crate) async fn allow_preemption(forward: &Forward, start: Start) {
    // Right after a start, the state may still lack the jobs that the log has.
    let seems_new = || forward.read(|state| is_new(state, start));
    if !seems_new() || forward.catch_up().await.is_err() || !seems_new() {
        return;
    }
    let request = Request { id: "preemption-of-a-new-cluster".to_owned(), user: String::new() };
    let settings = vec![QueueSetting::Preemption(Some(true))];
    let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
    if let Err(error) = forward.propose_here(vec![Command::ChangeQueue { request, change }]).await {
        tracing::warn!(%error, "preemption may be off; run `muster queue set --all --preemption on`");
    }
}

/// Whether the cluster is not an upgraded one, had no job before this member started, and no admin has
/// decided on preemption.
fn is_new(state: &State, start: Start) -> bool {
    if start.is_upgraded {
        return false;
    }
    let is_recent = state.job(JobId(1)).is_some_and(|first| first.submitted.wall.0 >= start.at_ms);
    let all = state.queue_settings().specs().get(ALL_QUEUES);
    (state.last_job() == JobId(0) || is_recent) && all.is_none_or(|all| all.preemption.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::{Stamp, Wall};
    use muster_state::Entry;

    fn at(at_ms: i64) -> Start {
        Start { at_ms, is_upgraded: false }
    }

    #[test]
    fn preemption_stays_off_in_an_upgraded_cluster_without_jobs() {
        assert!(!is_new(&State::new(), Start { is_upgraded: true, ..at(2_000) }));
    }

    #[test]
    fn preemption_stays_off_in_a_cluster_with_earlier_jobs() {
        let mut state = State::new();
        assert!(is_new(&state, at(2_000)));
        let (_, job) = load(b"tasks: {a: {run: x}}", Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let command = Command::Submit {
            request: Request { id: "r1".to_owned(), user: "ann".to_owned() },
            spec: SpecBytes::encode(&job.spec),
            parts: 0,
            forecast_micro_usd: None,
        };
        let stamp = Stamp { wall: Wall(1_000), ..Stamp::default() };
        state.apply(Entry { index: 1, stamp, command: &command });
        assert_eq!((is_new(&state, at(500)), is_new(&state, at(2_000))), (true, false));
    }
}
