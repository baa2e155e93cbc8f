//! The loop in which the leader proposes the dates of schedules, and submits the runs that are ready. It
//! remembers nothing that matters: the state accepts each step once, from whichever member.

use super::missed::{announce, retry, retry_refused};
use super::owner_fault;
use crate::jobs::submit::{OfDefinition, Submission};
use crate::service::Service;
use futures::StreamExt;
use muster_expr::calendar::Calendar;
use muster_failpoint::{Point, pass};
use muster_job_file::check_without_event;
use muster_model::access::grants::Grant;
use muster_model::automation::definition::Owner;
use muster_model::automation::definition::{
    Definition, DefinitionFault, DefinitionId, DefinitionVersion, Firing, FiringStep, Reason,
};
use muster_model::automation::run_facts::RunFacts;
use muster_model::command::{Command, Request};
use muster_model::reply::Rejection;
use muster_model::time::Wall;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_node::error::ApiError;
use muster_raft::Role;
use muster_security::access::call::{self, Call, Identity};
use muster_security::access::{UNKNOWN, rule_of};
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;

/// Interval between looks at the definitions.
const LOOK: Duration = Duration::from_millis(200);
/// Pause after a submission has failed for a reason that passes, such as an outage of the store.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// Number of definitions whose runs are submitted at the same time.
const AT_ONCE: usize = 8;
/// Number of runs that a definition submits before the others have their turn.
const TURN: usize = 16;
/// A schedule that catches up gets no more dates while this many of its runs have not ended.
const OPEN_DATES: usize = 1_000;
/// Maximum length of the stored reason of a refusal, in characters.
const REASON_MAX: usize = 500;

/// The next date of each schedule, with the cursor and the expression that it follows from.
type NextDates = BTreeMap<DefinitionId, ((Wall, String, String), Option<Wall>)>;

/// Runs until the member stops.
pub async fn run(service: Service) {
    // Dates are recorded on time, however long a submission waits for the store.
    tokio::join!(propose_dates(&service), submit_runs(&service), announce(&service), retry_refused(&service));
}

/// Waits for the next look of a leader. Returns false when the member stops.
pub(crate) async fn next_look(service: &Service) -> bool {
    loop {
        tokio::time::sleep(LOOK).await;
        let role = service.forward.node().status().borrow().role;
        if matches!(role, Role::Leader | Role::Stopped) {
            return role == Role::Leader;
        }
    }
}

async fn propose_dates(service: &Service) {
    let mut known = NextDates::new();
    while next_look(service).await {
        pass(Point::SchedulesLook);
        let now = Wall(wall_ms());
        let mut steps: Vec<FiringStep> = service.forward.read(|state| {
            let ahead = state.definitions().heads().iter().filter(|(_, head)| head.needs_rewind(now));
            ahead.map(|(id, _)| FiringStep::Rewind { id: id.clone(), now }).collect()
        });
        for (id, head) in to_look_at(service, &mut known, now) {
            let Some(schedule) = &head.automation.schedule else { continue };
            let calendar = Calendar::of(Some(schedule)).ok();
            steps.extend(calendar.as_ref().and_then(|calendar| calendar.due(&id, &head, now)));
            let next = calendar.and_then(|calendar| calendar.after(head.cursor));
            known.insert(id, ((head.cursor, schedule.cron.clone(), schedule.timezone.clone()), next));
        }
        let commands: Vec<Command> = steps.into_iter().map(|step| Command::Fire(Box::new(step))).collect();
        if !commands.is_empty()
            && let Err(error) = service.forward.propose(commands).await
        {
            tracing::debug!(%error, "cannot propose the dates of schedules yet");
        }
    }
}

/// The active schedules whose next date has come or is not known.
fn to_look_at(service: &Service, known: &mut NextDates, now: Wall) -> Vec<(DefinitionId, Definition)> {
    service.forward.read(|state| {
        let all = state.definitions();
        known.retain(|id, _| all.heads().contains_key(id));
        let due = all.heads().iter().filter(|(id, head)| {
            let Some(schedule) = head.automation.schedule.as_ref().filter(|_| !head.paused) else {
                return false;
            };
            let waits = known.get(*id).is_some_and(|((cursor, cron, zone), next)| {
                (*cursor, cron, zone) == (head.cursor, &schedule.cron, &schedule.timezone)
                    && next.is_none_or(|next| next > now)
            });
            !waits && all.open(id).filter(|(_, reason, _)| *reason == Reason::Schedule).count() < OPEN_DATES
        });
        due.map(|(id, head)| (id.clone(), head.clone())).collect()
    })
}

async fn submit_runs(service: &Service) {
    let mut has_warned = false;
    while next_look(service).await {
        let ready: Vec<DefinitionId> = service.forward.read(|state| {
            let all = state.definitions();
            all.heads().keys().filter(|id| all.ready(id).next().is_some()).cloned().collect()
        });
        // A refusal must not follow from the outdated state of a new leader.
        if ready.is_empty() || service.forward.catch_up().await.is_err() {
            continue;
        }
        let turns: Vec<_> = ready.into_iter().map(|id| turn(service, id)).collect();
        let results: Vec<Result<(), ApiError>> =
            futures::stream::iter(turns).buffer_unordered(AT_ONCE).collect().await;
        let Some(error) = results.into_iter().find_map(Result::err) else {
            has_warned = false;
            continue;
        };
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%error, "cannot submit the runs of job definitions; they wait and are tried again");
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }
}

/// A run that is ready.
pub(super) struct Ready {
    pub number: u64,
    run: Firing,
    head: Definition,
    version: DefinitionVersion,
}

impl Ready {
    pub(super) fn of(state: &State, id: &DefinitionId, number: u64) -> Option<Self> {
        let all = state.definitions();
        let head = all.heads().get(id)?.clone();
        let (run, version) = (all.firing(id, number)?.clone(), all.version(id, head.version)?.clone());
        Some(Self { number, run, head, version })
    }
}

/// Submits runs of one definition in their order. An error means that the next one has to wait.
async fn turn(service: &Service, id: DefinitionId) -> Result<(), ApiError> {
    // The cause of a refusal may have gone since the last retry, and a newer run must not overtake the refused one.
    Box::pin(retry(service, &id, 1)).await;
    for _ in 0..TURN {
        let ready =
            service.forward.read(|state| Ready::of(state, &id, state.definitions().ready(&id).next()?));
        let Some(ready) = ready else { break };
        let number = ready.number;
        match submit(service, &id, ready).await {
            Ok(()) => {}
            Err(ApiError::Rejected(Rejection::Definition(DefinitionFault::Stale))) => break,
            Err(error) if is_final(&error) => {
                let reason = reason(&error);
                tracing::warn!(
                    namespace = id.namespace,
                    definition = id.name,
                    reason,
                    "a run was refused and has no job; `muster schedule show` lists it"
                );
                let step = FiringStep::Refuse { id: id.clone(), number, reason };
                service.forward.propose(vec![Command::Fire(Box::new(step))]).await?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Submits a run as a call of its owner, who has no other right than to submit in the namespace.
pub(super) async fn submit(service: &Service, id: &DefinitionId, ready: Ready) -> Result<(), ApiError> {
    let Ready { number, run, head, version } = ready;
    let of_backfill = head.backfill.as_ref().filter(|_| run.reason == Reason::Backfill);
    let owner = of_backfill.map_or(&head.owner, |(owner, _)| owner);
    if let Some(fault) = service.forward.read(|state| owner_fault(state, owner, &id.namespace)) {
        return Err(ApiError::BadRequest(fault));
    }
    if run.event.is_empty() {
        check_without_event(&version.file)?;
    }
    let schedule = head.automation.schedule.as_ref();
    let times = if schedule.is_some() || run.inherited.is_some() {
        Calendar::of(schedule)?.facts_of(&run)
    } else {
        RunFacts::at(run.time.0)
    };
    if head.automation.reads_previous {
        check_previous(service, id, &Calendar::of(schedule)?, &times)?;
    }
    let (trigger, definition) = (run.reason.as_str().to_owned(), format!("{}@{}", id.name, head.version));
    let from = format!("{trigger} of {definition}");
    let facts = RunFacts { trigger, event: run.event, definition, depth: run.depth, ..times };
    let of = OfDefinition {
        facts,
        is_now: false,
        namespace: id.namespace.clone(),
        firing: Some((id.clone(), number)),
    };
    let submission = Submission {
        request: Some(Request { id: String::new(), user: owner.user.clone() }),
        workdir: version.workdir,
        commit: version.commit,
        job: version.file.into_bytes(),
        ..Submission::default()
    };
    let call = service.forward.read(|state| call_of(state, owner, &id.namespace, from));
    call::within(call, service.submit_of(submission, Some(of))).await.map(drop)
}

/// The call with which the cluster submits for an owner.
pub(super) fn call_of(state: &State, owner: &Owner, namespace: &str, from: String) -> Arc<Call> {
    let grants =
        vec![Grant { role: super::role_of(state, owner, namespace), namespace: Some(namespace.to_owned()) }];
    let caller = Identity { user: owner.account.clone(), grants, is_shared: false, token: None };
    let (name, rule) = rule_of("Definitions/Submit").unwrap_or(("", &UNKNOWN));
    Arc::new(Call::new(name, rule, caller, from))
}

/// Refuses a run whose previous date has failed: its input would be the result of an earlier job.
fn check_previous(
    service: &Service,
    id: &DefinitionId,
    calendar: &Calendar,
    facts: &RunFacts,
) -> Result<(), DefinitionFault> {
    let previous = facts.previous_time.as_str();
    let is_alone = |ms: i64| calendar.with_days(&[Wall(ms)]).iter().all(|date| date.day.is_some());
    let whole_day = !previous.starts_with(facts.date()) && parse_rfc3339(previous).is_ok_and(is_alone);
    if !service.forward.read(|state| state.definitions().has_failed(id, previous, whole_day)) {
        return Ok(());
    }
    let date = previous.split('T').next().filter(|_| whole_day).unwrap_or(previous);
    Err(DefinitionFault::invalid(
        format!("it reads the result of {date}, whose last run did not succeed"),
        format!(
            "fix the first date that failed, then run `muster backfill {} --from DATE --reprocess all`",
            id.name
        ),
    ))
}

/// Whether the same submission would fail again.
fn is_final(error: &ApiError) -> bool {
    matches!(
        error.grpc(),
        Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::PermissionDenied
            | Code::OutOfRange
    )
}

/// An error with its next step, in one line.
pub(super) fn reason(error: &ApiError) -> String {
    let text = error.hint().map_or_else(|| error.to_string(), |hint| format!("{error}; {hint}"));
    text.chars().take(REASON_MAX).collect()
}
