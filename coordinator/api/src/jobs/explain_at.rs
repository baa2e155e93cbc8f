//! `muster explain ID --at TIME`: collects what this member keeps about a past time. The state is read in
//! short steps; the disk is read, and the answer computed, on threads for blocking work. Out of scope: the
//! explanation itself (`muster_scheduler::past`).

use crate::access::visible::sees_job;
use crate::service::Service;
use muster_documents::{ExplainDoc, TaskExplainDoc};
use muster_model::cluster_event::{ClusterEvent, ClusterEventKind};
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::job::JobState;
use muster_model::time::{Stamp, Wall};
use muster_model::values::duration::Millis;
use muster_model::values::rfc3339::{parse_rfc3339, rfc3339};
use muster_model::workers::lease::LEADER_LEASE_MS;
use muster_node::error::ApiError;
use muster_node::history::HistoryReader;
use muster_node::membership::record::fold_events;
use muster_scheduler::Silence;
use muster_scheduler::past::{KnownWorker, Moment, Owner, Span, Subject, explain_at};
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Semaphore;

/// Maximum number of ended attempts that one call reads.
const ROWS_MAX: u64 = 1_000_000;
/// The search for the attempts of a job counts as this many rows.
const ROWS_OF_JOB: u64 = 5;
/// Number of jobs that are read in one step, while log entries wait.
const STEP: usize = 500;

/// Calls that run at the same time. Others wait.
static TURNS: Semaphore = Semaphore::const_new(2);

impl Service {
    /// Explains why a job, a task or an index waited at a past time. `when` is an RFC 3339 time, or a
    /// duration before now.
    ///
    /// # Errors
    /// Those of [`Service::explain`], or the time is invalid, in the future, before the submission or too
    /// old.
    pub async fn explain_at(&self, id: &str, when: &str) -> Result<ExplainDoc, ApiError> {
        let time = past_time(when, wall_ms())?;
        let found = self.find(id).await?;
        let turn = TURNS.acquire().await.map_err(|error| ApiError::Stopped(error.to_string()))?;
        let job = self.forward.read(|state| found.job(state).map(Subject::of))?;
        if time < job.submitted {
            let (id, submitted) = (job.id, rfc3339(job.submitted.0));
            let message = format!("job {id} did not exist at {}", rfc3339(time.0));
            return Err(bad_time(message, format!("it was submitted at {submitted}; choose a later time")));
        }
        // The present comes first. Whatever changes afterwards is in the events and the ended attempts.
        let (own, workers) = (job.id, self.known_workers().await);
        let live = self.forward.read_stored(|state| {
            let wanted = state.live().filter(|live| live.at.job == own || live.placed.wall <= time);
            wanted.map(Span::of_live).collect::<Vec<_>>()
        });
        let live = live.await?;
        let add = |all: &mut Vec<ClusterEvent>, event: &ClusterEvent| all.push(event.clone());
        let mut events = fold_events(&self.forward, Vec::new(), add).await?;
        check_events(time, events.first())?;
        let (jobs, history) = (self.jobs_at(time, own).await?, self.history.clone());
        // The turn lasts until the work ends, even if the caller gives up.
        let (spans, turn) = blocking(move || (spans(&history, (own, &jobs), time, live), turn)).await?;
        let spans = spans?;
        let needed = self.forward.read(|state| needed_workers(state, &job, &spans, time));
        backdate_losses(&mut events, &needed, time);
        let (mut owners, mut hidden) = (BTreeMap::new(), BTreeSet::new());
        let holders: BTreeSet<JobId> = spans.iter().map(|span| span.at.job).collect();
        for holder in holders {
            let owner = match self.forward.read(|state| state.job(holder).map(Owner::of)) {
                Some(owner) => owner,
                None => self
                    .archived(holder)
                    .await?
                    .map(|past| Owner::of(past.job()))
                    .ok_or_else(|| deleted(time))?,
            };
            if !self.forward.read(|state| sees_job(state, holder)) {
                hidden.insert(holder);
            }
            owners.insert(holder, owner);
        }
        let moment = Moment { time, job, spans, owners, hidden, workers, events };
        let (id, target) = (id.to_owned(), found.target);
        let explain = move || {
            let mut doc = explain_at(&moment, &id, &target);
            note_lost_workers(&mut doc, &lost_workers(&moment.events, time));
            (doc, turn)
        };
        Ok(blocking(explain).await?.0)
    }

    async fn known_workers(&self) -> Vec<KnownWorker> {
        self.of_workers(WorkerId(0), usize::MAX, |state, _, worker| Some(KnownWorker::of(state, worker)))
            .await
    }

    /// The jobs other than `own` that may have had an attempt at this time.
    async fn jobs_at(&self, time: Wall, own: JobId) -> Result<Vec<JobId>, ApiError> {
        let mut search = Search::new(time, self.forward.read(State::last_job));
        while self.forward.read(|state| search.step(state)) {
            tokio::task::yield_now().await;
        }
        let mut jobs = search.jobs()?;
        jobs.retain(|job| *job != own);
        Ok(jobs)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    muster_proto::tasks::blocking(work).await.map_err(|error| ApiError::Stopped(error.to_string()))
}

/// A search for the jobs that ran at one time, from the newest to the oldest.
struct Search {
    time: Wall,
    /// Jobs with this ID or a higher one have been seen.
    seen: u64,
    found: Vec<JobId>,
    /// Ranges of the IDs of deleted jobs.
    deleted: Vec<std::ops::Range<u64>>,
    /// Whether a job that did not fail had ended before that time, and is still kept. Jobs are deleted in the
    /// order of their ends, and failed ones later, so all deleted ones had ended by then.
    keeps_older: bool,
}

impl Search {
    fn new(time: Wall, last: JobId) -> Self {
        Self { time, seen: last.0 + 1, found: Vec::new(), deleted: Vec::new(), keeps_older: false }
    }

    /// Looks at the next jobs. Returns whether there may be more.
    fn step(&mut self, state: &State) -> bool {
        for _ in 0..STEP {
            let before = JobId(self.seen);
            let in_memory = state.jobs_before(before).next();
            let archived = state.archived().range(..before).next_back();
            match (in_memory, archived) {
                (Some(job), archived) if archived.is_none_or(|(id, _)| *id < job.id) => {
                    let has_failed = job.first_failure.is_some() && !job.cancelled;
                    self.see(job.id, job.submitted, job.ended, (job.started.is_some(), has_failed));
                }
                (_, Some((id, job))) => {
                    let has_failed = job.state == JobState::Failed;
                    self.see(*id, job.submitted, Some(job.ended), (job.started.is_some(), has_failed));
                }
                _ => {
                    self.deleted.push(1..self.seen);
                    return false;
                }
            }
        }
        true
    }

    fn see(
        &mut self,
        id: JobId,
        submitted: Stamp,
        ended: Option<Stamp>,
        (has_run, has_failed): (bool, bool),
    ) {
        if id.0 + 1 < self.seen {
            self.deleted.push(id.0 + 1..self.seen);
        }
        self.seen = id.0;
        if ended.is_some_and(|ended| ended.wall <= self.time) {
            self.keeps_older |= !has_failed;
        } else if has_run && submitted.wall <= self.time {
            self.found.push(id);
        }
    }

    /// The jobs that were found, and the deleted ones unless they had all ended.
    fn jobs(mut self) -> Result<Vec<JobId>, ApiError> {
        if !self.keeps_older {
            if self.deleted.iter().map(|gap| gap.end - gap.start).sum::<u64>() > ROWS_MAX / ROWS_OF_JOB {
                return Err(deleted(self.time));
            }
            self.found.extend(self.deleted.into_iter().flatten().map(JobId));
        }
        Ok(self.found)
    }
}

/// All attempts of the job `own`, and those of the `others` that had resources at this time. Blocks during
/// disk reads.
fn spans(
    history: &HistoryReader,
    (own, others): (JobId, &[JobId]),
    time: Wall,
    live: Vec<Span>,
) -> Result<Vec<Span>, ApiError> {
    let mut all: BTreeMap<_, Span> = live.into_iter().map(|span| ((span.at, span.number), span)).collect();
    let mut rows = 0;
    for job in std::iter::once(own).chain(others.iter().copied()) {
        rows += ROWS_OF_JOB;
        history.visit(job, None, None, &mut |ended| {
            let span = Span::of_ended(ended);
            // An attempt that has ended in the meantime replaces its live copy.
            all.remove(&(span.at, span.number));
            if job == own || span.covers(time) {
                all.insert((span.at, span.number), span);
            }
            rows += 1;
            rows <= ROWS_MAX
        })?;
        if rows > ROWS_MAX {
            let message = format!("the jobs of {} have too many attempts to read", rfc3339(time.0));
            return Err(bad_time(message, "`muster show ID` has the timeline of one job"));
        }
    }
    Ok(all.into_values().collect())
}

/// The names of the workers that the groups of the job could not do without at this time.
fn needed_workers(state: &State, job: &Subject, spans: &[Span], time: Wall) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for span in spans.iter().filter(|span| span.at.job == job.id && span.covers(time)) {
        if job.spec.role_of(span.at.task).is_some_and(|role| !role.is_replaced) {
            let known = span.seats.iter().filter_map(|seat| state.worker(seat.worker));
            names.extend(known.map(|worker| worker.spec.name.clone()));
            names.extend(span.worker_names.iter().cloned());
        }
    }
    names
}

/// Moves the loss of a needed worker to `time` if its silence blocked replacements by then. The event comes
/// a whole lease after the last heartbeat.
fn backdate_losses(events: &mut [ClusterEvent], needed: &BTreeSet<String>, time: Wall) {
    for event in
        events.iter_mut().filter(|it| it.what.kind == ClusterEventKind::WorkerLost && it.at.wall > time)
    {
        let age_ms = LEADER_LEASE_MS.saturating_sub(event.at.wall.0.abs_diff(time.0));
        if Silence::after(age_ms) >= Silence::Late && needed.contains(&event.what.subject) {
            event.at.wall = time;
        }
    }
}

/// The names of the workers that the events have as lost at this time.
fn lost_workers(events: &[ClusterEvent], time: Wall) -> BTreeSet<&str> {
    let mut lost = BTreeSet::new();
    for event in events.iter().filter(|it| it.at.wall <= time) {
        let name = event.what.subject.as_str();
        match event.what.kind {
            ClusterEventKind::WorkerLost => {
                lost.insert(name);
            }
            ClusterEventKind::WorkerReturned
            | ClusterEventKind::WorkerReplaced
            | ClusterEventKind::WorkerJoined => {
                lost.remove(name);
            }
            _ => {}
        }
    }
    lost
}

/// Adds a note to the task of each listed attempt that had a lost worker.
fn note_lost_workers(doc: &mut ExplainDoc, lost: &BTreeSet<&str>) {
    for running in &doc.running {
        let mut workers = std::iter::once(&running.worker).chain(&running.workers);
        let Some(worker) = workers.find(|it| lost.contains(it.as_str())) else { continue };
        // The ID has the form `42.train[7]#2`.
        let Some((_, rest)) = running.attempt.split_once('.') else { continue };
        let name = rest.split(['[', '#']).next().unwrap_or(rest);
        let note = format!("{}: worker {worker} did not respond at that time", running.attempt);
        if let Some(task) = doc.tasks.iter_mut().find(|it| it.task == name) {
            task.notes.push(note);
        } else {
            doc.tasks.push(TaskExplainDoc {
                task: name.to_owned(),
                state: "running".into(),
                notes: vec![note],
                ..TaskExplainDoc::default()
            });
        }
    }
}

fn bad_time(message: String, hint: impl Into<String>) -> ApiError {
    ApiError::BadTime { message, hint: hint.into() }
}

fn deleted(time: Wall) -> ApiError {
    bad_time(
        format!("{} is too old: jobs of that time were deleted", rfc3339(time.0)),
        "choose a later time; `coordinator.keep_jobs` sets how long ended jobs are kept",
    )
}

/// Checks that the events reach back to this time. `first` is the oldest one.
fn check_events(time: Wall, first: Option<&ClusterEvent>) -> Result<(), ApiError> {
    let hint = match first {
        Some(first) if first.at.wall <= time => return Ok(()),
        Some(first) => format!("choose {} or a later time", rfc3339(first.at.wall.0)),
        None => "leave out the time, to explain the present".to_owned(),
    };
    Err(bad_time(format!("{} is too old: the cluster has no events of that time", rfc3339(time.0)), hint))
}

/// The time that `text` names, if it is not after `now_ms`.
fn past_time(text: &str, now_ms: i64) -> Result<Wall, ApiError> {
    // An offset such as `+01:00` loses its plus sign if a client does not encode it in a URL.
    let with_sign = text.rsplit_once(' ').map(|(time, offset)| format!("{time}+{offset}"));
    let stated = parse_rfc3339(text).ok().or_else(|| parse_rfc3339(&with_sign?).ok());
    let ago = || Millis::parse(text).ok().map(|ago| now_ms.saturating_sub_unsigned(ago.0));
    let Some(time) = stated.or_else(ago) else {
        let message = format!("`{text}` is neither a time nor a duration");
        return Err(bad_time(message, "write 2026-11-23T11:05:00Z, or 10m for ten minutes ago"));
    };
    if time > now_ms {
        let message = format!("{} is in the future; it is {} now", rfc3339(time), rfc3339(now_ms));
        return Err(bad_time(message, "choose an earlier time, or leave it out to explain the present"));
    }
    Ok(Wall(time))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::RunningDoc;
    use muster_model::cluster_event::Happened;

    fn stamp(time: i64) -> Stamp {
        Stamp { wall: Wall(time), ..Stamp::default() }
    }

    #[test]
    fn explain_at_takes_times_and_durations_that_are_not_in_the_future() {
        let now = 3_600_000;
        for text in ["10m", "600000ms", "1970-01-01T00:50:00Z", "1970-01-01T01:50:00 01:00"] {
            assert_eq!(past_time(text, now).ok(), Some(Wall(3_000_000)), "{text}");
        }
        for (text, part) in [("1970-01-01T01:00:01Z", "in the future"), ("soon", "neither"), ("", "neither")]
        {
            let error = past_time(text, now).expect_err(text);
            assert!(error.to_string().contains(part) && error.hint().is_some(), "{error}");
        }
    }

    #[test]
    fn explain_at_counts_a_needed_worker_as_silent_before_its_loss() {
        let needed = BTreeSet::from(["w1".to_owned()]);
        let cases =
            [("w1", 15_000, 15_000), ("w1", 12_000, 20_000), ("w1", 21_000, 20_000), ("w2", 15_000, 20_000)];
        for (worker, time, expected) in cases {
            let what = Happened::new(ClusterEventKind::WorkerLost, worker, "");
            let mut events = [ClusterEvent { number: 1, at: stamp(20_000), user: String::new(), what }];
            backdate_losses(&mut events, &needed, Wall(time));
            assert_eq!(events[0].at.wall, Wall(expected), "{worker} at {time}");
        }
    }

    #[test]
    fn explain_at_names_the_lost_worker_of_a_running_attempt() {
        let event = |number, time, kind| ClusterEvent {
            number,
            at: stamp(time),
            user: String::new(),
            what: Happened::new(kind, "h", ""),
        };
        let events =
            [event(1, 10, ClusterEventKind::WorkerLost), event(2, 20, ClusterEventKind::WorkerReturned)];
        let noted = vec![("head", "3.head#1: worker h did not respond at that time")];
        for (time, expected) in [(9, Vec::new()), (10, noted), (20, Vec::new())] {
            let head = RunningDoc {
                attempt: "3.head#1".to_owned(),
                worker: "h".to_owned(),
                ..RunningDoc::default()
            };
            let mut doc = ExplainDoc { running: vec![head], ..ExplainDoc::default() };
            note_lost_workers(&mut doc, &lost_workers(&events, Wall(time)));
            let found: Vec<_> = doc.tasks.iter().map(|it| (it.task.as_str(), it.notes[0].as_str())).collect();
            assert_eq!(found, expected, "at {time}");
        }
    }

    #[test]
    fn explain_at_refuses_a_time_before_the_oldest_event() {
        let what = Happened::new(ClusterEventKind::WorkerJoined, "w1", "");
        let first = ClusterEvent { number: 7, at: stamp(2_000), user: String::new(), what };
        assert!(check_events(Wall(2_000), Some(&first)).is_ok());
        let error = check_events(Wall(1_999), Some(&first)).expect_err("too old");
        assert_eq!(error.hint().as_deref(), Some("choose 1970-01-01T00:00:02.000Z or a later time"));
    }

    #[test]
    fn explain_at_reads_deleted_jobs_unless_an_older_job_is_kept() {
        // Jobs 4 and 3 are deleted. Job 5 ran from 10 to 50, and job 2 from 1 to 20.
        let jobs = |time, has_failed| {
            let mut search = Search::new(Wall(time), JobId(5));
            search.see(JobId(5), stamp(10), Some(stamp(50)), (true, false));
            search.see(JobId(2), stamp(1), Some(stamp(20)), (true, has_failed));
            search.jobs().expect("few jobs").iter().map(|job| job.0).collect::<Vec<_>>()
        };
        assert_eq!(jobs(15, false), [5, 2, 3, 4]);
        assert_eq!(jobs(30, false), [5]);
        assert_eq!(jobs(30, true), [5, 3, 4], "failed jobs are kept longer");
    }
}
