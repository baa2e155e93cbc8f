//! Why a task that deploys a service waits.

use super::Blocker;
use muster_model::ids::TaskNo;
use muster_model::services::service::{Health, Phase};
use muster_model::time::Tick;
use muster_model::values::duration::Millis;
use muster_state::{Job, State};

/// The state of the task's rollout, and the command that shows more.
pub(super) fn blockers(state: &State, job: &Job, no: TaskNo, now: Tick) -> (Vec<Blocker>, Option<String>) {
    let Some((id, rollout)) = state.rollout_of(job.id, no) else {
        let name = job.common(no).service().map(|service| service.name.as_str()).unwrap_or_default();
        return (vec![Blocker::new(format!("deploys service {name}"), 1)], None);
    };
    let new = || state.replicas(id).filter(|(_, replica)| replica.revision == rollout.to);
    let ready = new().filter(|(_, replica)| matches!(replica.health, Some(Health::Ready { .. }))).count();
    let unplaced = new().map(|(job, _)| job).find(|job| state.replica_attempt(*job).is_none());
    let mut parts = vec![format!("{ready} of {} new replicas are ready", new().count())];
    if let Some(canary) = rollout.plan.canary.as_ref().filter(|_| rollout.phase == Phase::Canary) {
        let left = Millis::from_secs(canary.for_ms.saturating_sub(now.since(rollout.since)).div_ceil(1_000));
        let kind = if canary.is_shadow { "shadow" } else { "canary" };
        parts.push(if left.get() == 0 {
            format!("the {kind} waits for requests")
        } else {
            format!("the {kind} has {left} left")
        });
    }
    parts.extend(unplaced.map(|replica| {
        let asking = state.job(replica).filter(|it| it.open_question(TaskNo(0), 0).is_some());
        let server = asking.and_then(|it| it.unavailable_server(TaskNo(0), 0));
        let awaited = server.map_or_else(|| "a worker".to_owned(), |server| format!("the server {server}"));
        format!("replica {replica} waits for {awaited}")
    }));
    let failed = state.revision(id, rollout.to).filter(|revision| revision.failures > 0);
    parts.extend(failed.and_then(|revision| revision.last_failure.as_ref()).map(|(_, cause)| cause.clone()));
    let reason = format!("waits for the rollout of service {}: {}", id.name, parts.join("; "));
    let more = unplaced
        .map_or_else(|| format!("muster service show {}", id.name), |job| format!("muster explain {job}"));
    (vec![Blocker::new(reason, 1)], Some(more))
}
