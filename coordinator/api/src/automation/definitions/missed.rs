//! Runs without a job: the leader's loops that announce and retry them, and what a pause has skipped.

use super::firings::{Ready, call_of, next_look, submit};
use super::owner_fault;
use crate::service::Service;
use muster_expr::calendar::Calendar;
use muster_job_file::{Format, JobFile, parse};
use muster_model::automation::definition::{
    CatchUp, Definition, DefinitionFault, DefinitionId, FiringState, FiringStep, Reason,
};
use muster_model::command::Command;
use muster_model::reply::Rejection;
use muster_model::time::Wall;
use muster_model::values::backoff::Backoff;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_security::access::call;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The pause before the first retry of a refused run. It doubles, because a try may add a log entry.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// Maximum number of skipped events that a resume names.
const NAMED_MAX: usize = 5;

async fn parsed(json: String) -> Option<JobFile> {
    on_thread(move || parse(json.as_bytes(), Format::Json, "job").ok()).await.ok()?
}

/// Proposes the events of refused and skipped runs, until the member stops.
pub(super) async fn announce(service: &Service) {
    while next_look(service).await {
        let due: Vec<(DefinitionId, Definition)> = service.forward.read(|state| {
            let due = state.definitions().heads().iter().filter(|(_, head)| !head.unannounced.is_empty());
            due.map(|(id, head)| (id.clone(), head.clone())).collect()
        });
        for (id, head) in due {
            let step = announcement(service, id, &head).await;
            if service.forward.propose(vec![Command::Fire(Box::new(step))]).await.is_err() {
                break;
            }
        }
    }
}

/// The receivers in the job file have the rights of its owner, as in a run.
async fn announcement(service: &Service, id: DefinitionId, head: &Definition) -> FiringStep {
    let (json, has_rights, as_owner) = service.forward.read(|state| {
        let json = state.definitions().version(&id, head.version).map(|version| version.file.clone());
        let has_rights = owner_fault(state, &head.owner, &id.namespace).is_none();
        (json.unwrap_or_default(), has_rights, call_of(state, &head.owner, &id.namespace, String::new()))
    });
    let (queue, notify) = parsed(json).await.map(|file| (file.queue, file.notify)).unwrap_or_default();
    let mut subscriptions: Vec<_> = notify.iter().filter_map(|one| one.resolve("").ok()).collect();
    call::within(as_owner, async {
        subscriptions.retain_mut(|one| has_rights && service.admit_subscription(one).is_ok());
    })
    .await;
    FiringStep::Announce { id, queue: queue.unwrap_or_else(|| "default".to_owned()), subscriptions }
}

/// Submits refused runs again, until the member stops.
pub(super) async fn retry_refused(service: &Service) {
    let mut pauses: BTreeMap<DefinitionId, (RetryCause, Instant, Backoff)> = BTreeMap::new();
    while next_look(service).await {
        let refused: BTreeMap<DefinitionId, RetryCause> = service.forward.read(|state| {
            let all = state.definitions();
            let heads = all.heads().iter().filter(|(_, head)| head.refused > 0 && !head.paused);
            let cause = |id, head: &Definition| RetryCause {
                refused: head.refused,
                version: head.version,
                open: all.open_counts(id).0,
            };
            heads.map(|(id, head)| (id.clone(), cause(id, head))).collect()
        });
        pauses.retain(|id, (cause, ..)| refused.get(id) == Some(&*cause));
        for (id, cause) in refused {
            let (_, last, backoff) =
                pauses.entry(id.clone()).or_insert_with(|| (cause, Instant::now(), RETRY));
            if last.elapsed() >= backoff.pause() {
                Box::pin(retry(service, &id, usize::MAX)).await;
                *last = Instant::now();
                backoff.double();
            }
        }
    }
}

/// The facts about a definition whose change begins its retries again with the shortest pause.
#[derive(PartialEq, Eq)]
struct RetryCause {
    refused: u64,
    version: u32,
    /// Number of runs that wait or run. A refused date may have to follow one of them.
    open: usize,
}

/// Submits the refused runs of a definition, oldest first, until `failures_max` of them are refused again. Two with
/// the same reason also end it, because that reason applies to all.
pub(super) async fn retry(service: &Service, id: &DefinitionId, failures_max: usize) {
    let mut tried = 0;
    let mut reasons = BTreeSet::new();
    while reasons.len() < failures_max {
        let ready = service.forward.read(|state| {
            state.definitions().heads().get(id).filter(|head| head.refused > 0)?;
            Ready::of(state, id, state.retryable_runs(id).into_iter().find(|number| *number > tried)?)
        });
        let Some(ready) = ready else { return };
        tried = ready.number;
        match Box::pin(submit(service, id, ready)).await {
            Ok(()) | Err(ApiError::Rejected(Rejection::Definition(DefinitionFault::Stale))) => {}
            Err(error) => {
                tracing::debug!(%error, definition = id.name, "a run is still refused");
                if !reasons.insert(error.to_string()) {
                    return;
                }
            }
        }
    }
}

/// What a paused definition has skipped if it resumes now, with the commands that run it.
pub(super) fn skipped_in_pause(state: &State, id: &DefinitionId, now: Wall) -> Vec<String> {
    let all = state.definitions();
    let Some(head) = all.heads().get(id).filter(|head| head.paused) else { return Vec::new() };
    let schedule = head.automation.schedule.as_ref();
    let Ok(calendar) = Calendar::of(schedule) else { return Vec::new() };
    let (name, mut found) = (&id.name, Vec::new());
    if schedule.is_some_and(|it| it.catch_up != CatchUp::All)
        && let Some(first) = calendar.after(head.cursor).filter(|first| *first <= now)
    {
        let [from, to] =
            [first, calendar.before(Wall(now.0 + 1)).unwrap_or(first)].map(|it| calendar.text(it));
        found.push(format!(
            "the pause skipped dates; to run them: muster backfill {name} --from {from} --to {to}"
        ));
    }
    let runs = all.firings(id).rev().map(|(_, run)| run);
    let mut skipped = runs
        .filter(|run| !matches!(run.reason, Reason::Manual | Reason::Backfill))
        .take_while(|run| run.reason != Reason::Schedule && matches!(run.state, FiringState::Skipped(_)));
    found.extend(skipped.by_ref().take(NAMED_MAX).map(|run| {
        let (kind, event, time) = (run.reason.as_str(), &run.event, calendar.facts_of(run).time);
        format!("{kind} {event} was skipped; to run its date: muster submit @{name} --date {time}")
    }));
    if skipped.next().is_some() {
        found.push(format!("`muster schedule show {name}` lists more skipped events"));
    }
    found
}
