//! Settings that differ between a new cluster and an upgraded one. Both begin with the first cluster version,
//! so the leader decides when it has raised the version.

use crate::forward::Forward;
use muster_core::command::{Command, Request};
use muster_core::model::ids::JobId;
use muster_core::model::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_core::state::State;

/// Switches preemption on in a new cluster. In an upgraded one it stays off, because running work without
/// checkpoints would be lost. `started_ms` is the start of this member, in ms since 1970.
pub(super) async fn allow_preemption(forward: &Forward, started_ms: i64) {
    // Right after a start, the state may still lack the jobs that the log has.
    let seems_new = || forward.read(|state| is_new(state, started_ms));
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

/// Whether the cluster had no job before this member started, and no admin has decided on preemption.
fn is_new(state: &State, started_ms: i64) -> bool {
    let is_recent = state.job(JobId(1)).is_some_and(|first| first.submitted.wall.0 >= started_ms);
    let all = state.queue_settings().specs().get(ALL_QUEUES);
    (state.last_job() == JobId(0) || is_recent) && all.is_none_or(|all| all.preemption.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_core::job_file::{Format, SpecBytes, load};
    use muster_core::model::time::{Stamp, Wall};
    use muster_core::state::Entry;

    #[test]
    fn preemption_stays_off_in_a_cluster_with_earlier_jobs() {
        let mut state = State::new();
        assert!(is_new(&state, 2_000));
        let (_, job) = load(b"tasks: {a: {run: x}}", Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let command = Command::Submit {
            request: Request { id: "r1".to_owned(), user: "ann".to_owned() },
            spec: SpecBytes::encode(&job.spec),
            parts: 0,
            forecast_micro_usd: None,
        };
        let stamp = Stamp { wall: Wall(1_000), ..Stamp::default() };
        state.apply(Entry { index: 1, stamp, command: &command });
        assert_eq!((is_new(&state, 500), is_new(&state, 2_000)), (true, false));
    }
}
