//! Runs without a job: the leader's loops that announce and retry them, and what a pause has skipped.

use super::firings::{Ready, call_of, next_look, submit};
use super::owner_fault;
use crate::service::Service;
use muster_expr::calendar::Calendar;
use muster_job_file::{Format, JobFile, parse};
use muster_model::automation::definition::{
    CatchUp, Definition, DefinitionId, FiringState, FiringStep, Reason,
};
use muster_model::command::Command;
use muster_model::time::Wall;
use muster_model::values::backoff::Backoff;
use muster_node::limits::on_thread;
use muster_security::access::call;
use muster_state::State;
use std::collections::BTreeMap;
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

/// Submits the refused runs of strict jobs again, until the member stops.
pub(super) async fn retry_refused(service: &Service) {
    let mut tried: BTreeMap<(DefinitionId, u64), (Instant, Backoff)> = BTreeMap::new();
    while next_look(service).await {
        let refused: Vec<(DefinitionId, u64)> = service.forward.read(|state| {
            let all = state.definitions();
            let ids = all.heads().iter().filter(|(_, head)| head.refused > 0);
            ids.filter_map(|(id, _)| all.retryable(id).map(|number| (id.clone(), number))).collect()
        });
        tried.retain(|run, _| refused.binary_search(run).is_ok());
        for (id, number) in refused {
            let (last, backoff) =
                tried.entry((id.clone(), number)).or_insert_with(|| (Instant::now(), RETRY));
            if last.elapsed() < backoff.pause() {
                continue;
            }
            *last = Instant::now();
            backoff.double();
            let Some(ready) = service.forward.read(|state| Ready::of(state, &id, number)) else { continue };
            let is_strict =
                parsed(ready.version.file.clone()).await.is_some_and(|file| file.strict == Some(true));
            if is_strict && let Err(error) = Box::pin(submit(service, &id, ready)).await {
                tracing::debug!(%error, definition = id.name, "a run is still refused");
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
