//! The timeline of a job: descriptions of its events, ordered by time.

use super::convert::{time, user_index};
use muster_documents::{
    AttemptDoc, AttemptStateWord, EventOutcome, LISTED_MAX, TaskDoc, TimelineDoc, step_remark,
};
use muster_model::cost::budget::{Scope, usd};
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job_change::UpdatedLimits;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::sort::Order;
use muster_model::training::lineage::{Quality, newest_save};
use muster_model::values::rfc3339::parse_rfc3339;
use muster_state::{Job, State};
use std::collections::BTreeSet;

/// Maximum number of listed checkpoints, in the order of the job's indices.
const CHECKPOINTS_MAX: usize = 1_000;
/// In place of the message of an outage that has lasted.
const UNAVAILABLE: &str = "could not start, because a server was unavailable";

/// A timeline to which the listed tasks are added.
#[derive(Default)]
pub(super) struct Timeline {
    events: Vec<TimelineDoc>,
    /// Events that follow those of attempts with the same time.
    later: Vec<TimelineDoc>,
    has_failures: bool,
    /// The group and the end of each listed attempt that failed.
    group_failures: BTreeSet<(u32, String)>,
}

impl Timeline {
    pub fn of_job(state: &State, job: &Job) -> Self {
        let run = job.spec.run.as_deref().map(|facts| facts.text()).unwrap_or_default();
        let mut submitted = format!("submitted by {}{run}", job.user);
        submitted.extend(job.spec.from_checkpoint.iter().map(|name| format!(", from checkpoint {name}")));
        let mut events = vec![entry(&time(job.submitted), "job_submitted", submitted)];
        // A requeue has the same time as the stops that it causes, and precedes them.
        events.extend(job.notes.iter().map(|note| entry(&time(note.at), &note.verb, note.text.clone())));
        let mut later = Vec::new();
        of_checkpoints(&mut later, state, job);
        of_budget(&mut later, state, job);
        of_idle(&mut later, state, job);
        if let Some(ended) = job.ended {
            later.push(entry(&time(ended), "job_ended", format!("job {}", job.state().as_str())));
        }
        let has_failures = job.counts().failed + job.retried + job.lost > 0;
        Self { events, later, has_failures, group_failures: BTreeSet::new() }
    }

    /// Needs all listed tasks, before the first is added.
    pub fn learn_failures(&mut self, spec: &JobSpec, tasks: &[(TaskNo, TaskDoc)]) {
        for (no, task) in tasks {
            let failed = task.attempts.iter().filter(|it| it.state == AttemptStateWord::Failed);
            self.group_failures
                .extend(failed.filter_map(|it| Some((spec.role_of(*no)?.number, it.ended.clone()?))));
        }
    }

    pub fn add_task(&mut self, state: &State, job: &Job, no: TaskNo, task: &TaskDoc) {
        for attempt in &task.attempts {
            let live = state.attempt(Token(attempt.token));
            let stop = live.and_then(|live| live.stop).or_else(|| guessed_stop(state, attempt));
            let is_later = |at| attempt.ended.as_ref().is_some_and(|ended| time(at) >= *ended);
            let had_limit = !UpdatedLimits::of(&job.notes, &task.name, is_later).time;
            let is_overdue = had_limit && is_overdue(attempt, job.common(no).timeout_ms);
            let stop = match stop {
                None | Some(StopReason::Cancel) if is_overdue => Some(StopReason::Timeout),
                None if self.is_stopped_by_peer(job, no, attempt) => Some(StopReason::Group),
                stop => stop,
            };
            let saved = Saved { kept: kept(state, job, no, attempt), file: watched_file(job, no) };
            of_attempt(&mut self.events, task, attempt, stop, &saved);
        }
    }

    /// Whether a failure in its group has asked an attempt to stop that succeeded nevertheless.
    fn is_stopped_by_peer(&self, job: &Job, no: TaskNo, attempt: &AttemptDoc) -> bool {
        let stop = job.spec.role_of(no).map(|role| role.number).zip(attempt.asked_to_stop.clone());
        attempt.cause.as_deref() == Some("exit(0)")
            && stop.is_some_and(|it| self.group_failures.contains(&it))
    }

    pub fn finish(self) -> Vec<TimelineDoc> {
        let mut all = self.events;
        all.extend(self.later);
        // RFC 3339 timestamps in UTC with a fixed number of digits can be sorted as text. Events with
        // the same time keep their order.
        all.order_by(|a, b| a.time.cmp(&b.time));
        let extra = all.len().saturating_sub(LISTED_MAX);
        if extra > 0 && self.has_failures {
            return TimelineDoc::most_important(&all, LISTED_MAX).into_iter().cloned().collect();
        }
        // Without failures, the newest events are listed.
        all.drain(..extra);
        all
    }
}

fn entry(time: &str, event: &str, text: String) -> TimelineDoc {
    TimelineDoc { time: time.to_owned(), event: event.to_owned(), text, ..TimelineDoc::default() }
}

fn attempt_name(task: &str, index: Option<u32>, number: u32) -> String {
    match index {
        Some(index) => format!("{task}[{index}]#{number}"),
        None => format!("{task}#{number}"),
    }
}

/// The kept checkpoints of the attempt's index.
fn kept<'a>(state: &'a State, job: &Job, no: TaskNo, attempt: &AttemptDoc) -> &'a [Checkpoint] {
    let array = job.spec.task(no).and_then(|task| task.array());
    let position = attempt.index.and_then(|index| array?.position(index));
    state.checkpoints(IndexRef::new(job.id, no, position.unwrap_or(0)))
}

/// The checkpoints of an attempt's index.
#[derive(Default)]
struct Saved<'a> {
    /// Those that still exist.
    kept: &'a [Checkpoint],
    /// The name of their only file, if the job file tells it.
    file: Option<&'a str>,
}

/// The pattern of `checkpoint.watch`, if only one name matches it.
fn watched_file(job: &Job, no: TaskNo) -> Option<&str> {
    let watch = job.common(no).checkpoint.as_ref()?.watch.as_deref()?;
    let name = watch.rsplit('/').next().unwrap_or_default();
    let is_name = !matches!(name, "" | ".") && !watch.contains(['*', '?', '[', '{', '$']);
    is_name.then_some(name)
}

/// Why an attempt was asked to stop that succeeded nevertheless. Its cause does not say it, but its
/// worker may still have the preemption notice.
fn guessed_stop(state: &State, attempt: &AttemptDoc) -> Option<StopReason> {
    let (worker, asked) = (state.worker_named(&attempt.worker)?, attempt.asked_to_stop.as_ref()?);
    let noticed = worker.notice.as_ref().filter(|noticed| worker.goes() && time(noticed.since) <= *asked);
    noticed.map(|_| StopReason::Notice)
}

/// Whether the attempt was asked to stop because its timeout was over. A cancel that comes later
/// replaces this reason in the state.
fn is_overdue(attempt: &AttemptDoc, timeout_ms: Option<u64>) -> bool {
    let at = |time: &Option<String>| parse_rfc3339(time.as_deref()?).ok();
    let (Some(started), Some(asked)) = (at(&attempt.started), at(&attempt.asked_to_stop)) else {
        return false;
    };
    timeout_ms.is_some_and(|timeout| u64::try_from(asked - started).is_ok_and(|ran| ran >= timeout))
}

/// `stop`: why the attempt was asked to stop, if its cause does not tell it.
fn of_attempt(
    all: &mut Vec<TimelineDoc>,
    task: &TaskDoc,
    attempt: &AttemptDoc,
    stop: Option<StopReason>,
    saved: &Saved<'_>,
) {
    let kept = saved.kept;
    let name = attempt_name(&task.name, attempt.index, attempt.number);
    let worker = &attempt.worker;
    if let Some(started) = &attempt.started {
        let place = match attempt.ranks.len() {
            0 | 1 => worker.clone(),
            ranks => format!("{ranks} workers"),
        };
        all.push(entry(started, "attempt_started", format!("{name} started on {place}")));
        if attempt.resumed_step.is_none() && attempt.flaws.iter().any(|it| it.kind == CauseKind::StartedOver)
        {
            all.push(entry(
                started,
                "attempt_started_over",
                format!("{name} started from scratch, without the saved work"),
            ));
        }
        if let Some(step) = attempt.resumed_step {
            let is_kept = kept.iter().any(|checkpoint| checkpoint.step == step);
            let since = if is_kept {
                ""
            } else if is_replaced(kept, step) {
                ", since replaced by newer ones"
            } else {
                "; this checkpoint was removed since"
            };
            let file = saved.file.map_or_else(String::new, |file| format!(" ({file})"));
            let source = source_text(attempt.resumed_step_source.as_deref());
            let doubtful = if attempt.resumed_doubt.is_some() { ", which is doubtful" } else { "" };
            let verb = attempt.resume_words();
            let text = format!("{name} {verb} checkpoint {step}{file}{source}{doubtful}{since}");
            all.push(entry(started, "attempt_resumed", text));
        }
    }
    if let Some(asked) = &attempt.asked_to_stop {
        let stop = stop.map(|stop| cause_of(stop).to_string());
        let is_told =
            attempt.state != AttemptStateWord::Cancelled && attempt.cause.as_deref() != Some("exit(0)");
        let cause = attempt.cause.clone().filter(|_| is_told).or(stop);
        let (event, why) = match cause.as_deref() {
            // The history does not tell whether it was only storing its outputs by then.
            Some("evicted(group)") if attempt.state == AttemptStateWord::Succeeded => {
                ("stop_asked", ", unless it had already exited: another index of its group had failed")
            }
            _ if attempt.cause_text.as_deref() == Some(muster_effective_time::groups::FINISHED) => {
                reason_of(Some("stopped(group ended)"))
            }
            other => reason_of(other),
        };
        // A gang stops as a whole, and the reason may be about any of its workers.
        let place = if attempt.ranks.len() > 1 { String::new() } else { format!(" on {worker}") };
        all.push(TimelineDoc {
            attempt: Some(name.clone()),
            outcome: (cause.as_deref() == Some("evicted(group)")).then_some(EventOutcome::ForPeer),
            ..entry(asked, event, format!("{name}{place} was asked to stop{why}"))
        });
    }
    if let (Some(ended), Some(step)) = (&attempt.ended, attempt.checkpoint_step)
        && !kept.iter().any(|checkpoint| checkpoint.saver().0 == attempt.token)
    {
        let since = if is_replaced(kept, step) {
            ", since replaced by newer checkpoints"
        } else {
            "; its checkpoints were removed since"
        };
        let source = source_text(attempt.checkpoint_step_source.as_deref());
        let text = format!("{name} had committed step {step}{source}{since}");
        all.push(entry(ended, "checkpoint_committed", text));
    }
    if let Some(ended) = &attempt.ended {
        // A success and a cancellation need no explanation.
        let why = attempt.cause_text.as_ref().filter(|_| {
            attempt.state != AttemptStateWord::Succeeded && attempt.state != AttemptStateWord::Cancelled
        });
        let why = why.map(|text| if is_outage_repeated(task, attempt) { UNAVAILABLE } else { text.as_str() });
        let why = why.map_or_else(String::new, |text| format!(": {text}"));
        let pruned = attempt.cause_text.as_ref().filter(|text| text.as_str() == super::attempts::PRUNED);
        let text = match (attempt.cause.as_deref(), &attempt.cause_text) {
            // Its task is cancelled if the group has failed, so `evicted` would contradict that.
            (Some("evicted(group)"), Some(text)) => format!("{name} {text}"),
            _ => format!("{name} {}{why}", pruned.map_or(attempt.state.as_str(), String::as_str)),
        };
        let end = entry(ended, "attempt_ended", text);
        all.push(TimelineDoc { attempt: Some(name), outcome: outcome(attempt), ..end });
    }
}

fn outcome(ended: &AttemptDoc) -> Option<EventOutcome> {
    match ended.state {
        _ if ended.cause.as_deref() == Some("evicted(group)") => Some(EventOutcome::ForPeer),
        AttemptStateWord::Succeeded => Some(EventOutcome::Success),
        AttemptStateWord::Failed => Some(EventOutcome::Failure),
        _ => None,
    }
}

/// Whether the next try of the index has met an outage too. Only the last one has the long message.
fn is_outage_repeated(task: &TaskDoc, attempt: &AttemptDoc) -> bool {
    let has_outage = |it: &AttemptDoc| it.cause_kind == Some(CauseKind::Outage);
    let is_next = |it: &AttemptDoc| it.index == attempt.index && it.number == attempt.number + 1;
    has_outage(attempt) && task.attempts.iter().any(|it| is_next(it) && has_outage(it))
}

/// What follows a step that is not the program's own.
fn source_text(source: Option<&str>) -> String {
    step_remark(source).map(|remark| format!(" ({remark})")).unwrap_or_default()
}

/// Whether a removed checkpoint was no longer needed, because there are newer ones.
fn is_replaced(kept: &[Checkpoint], step: u64) -> bool {
    newest_save(kept).is_some_and(|newest| newest.step > step)
}

/// The event of a stop, and its reason as text, from the cause of the attempt. The text is in the
/// past tense, because the reason may have ended since.
fn reason_of(cause: Option<&str>) -> (&'static str, &'static str) {
    match cause {
        Some("evicted(notice)") => ("notice", ": preemption notice"),
        Some("evicted(drain)") => ("drain", ": its worker was being drained"),
        Some("evicted(idle)" | "timeout(idle)") => ("idle", ": its GPUs were idle"),
        Some("evicted(budget)") => ("budget", ": its budget was spent"),
        Some("evicted(rerun)") => ("stop_asked", ": a rerun changed its inputs"),
        Some("evicted(move)") => ("stop_asked", ": it moves to other workers"),
        Some("evicted(preemption)") => ("stop_asked", ": the scheduler reassigned its resources"),
        Some("evicted(group)") => ("stop_asked", ": another index of its group was interrupted"),
        Some("stopped(group ended)") => ("stop_asked", ": its group had finished"),
        Some("stalled") => ("stop_asked", ": it made no progress"),
        Some("timeout") => ("stop_asked", ": its timeout was over"),
        _ => ("stop_asked", ""),
    }
}

/// The cause with which an attempt ends after this stop, unless it succeeds first.
fn cause_of(stop: StopReason) -> Cause {
    match stop {
        StopReason::Cancel => Cause::Cancelled,
        StopReason::Timeout => Cause::Timeout,
        StopReason::IdleTooLong => Cause::Idle,
        StopReason::Stalled => Cause::Stalled,
        StopReason::GroupEnd => Cause::GroupEnded,
        StopReason::Device(fault) => Cause::Device(fault),
        reason => Cause::Evicted(reason),
    }
}

/// Adds live attempts whose GPUs are idle.
fn of_idle(all: &mut Vec<TimelineDoc>, state: &State, job: &Job) {
    for attempt in state.live_of_job(job.id) {
        let Some(found) = state.ledger().idle(attempt.token) else { continue };
        let task = job.spec.task(attempt.at.task).map_or("", |task| &task.name);
        let name =
            attempt_name(task, user_index(&job.spec, attempt.at.task, attempt.at.index), attempt.number);
        all.push(entry(&time(found), "idle", format!("the GPUs of {name} are idle")));
    }
}

/// Adds the alerts of the job's own budget, not those of its queue.
fn of_budget(all: &mut Vec<TimelineDoc>, state: &State, job: &Job) {
    let Some(row) = state.ledger().budgets().get(&Scope::Job(job.id)) else { return };
    let (limit, on_exceed) = (usd(row.budget.micro_usd), row.budget.on_exceed.as_str());
    for (percent, at) in &row.alerts {
        let then = if *percent == 100 { format!(": {on_exceed}") } else { String::new() };
        all.push(entry(
            &time(*at),
            "budget",
            format!("{percent} % of the budget of {limit} USD is spent{then}"),
        ));
    }
}

/// Adds the checkpoints that are kept. Older ones are no longer in the state.
fn of_checkpoints(all: &mut Vec<TimelineDoc>, state: &State, job: &Job) {
    for (at, kept) in state.checkpoints_of(job.id, None).take(CHECKPOINTS_MAX) {
        let task = job.spec.task(at.task).map_or("", |task| &task.name);
        let name = attempt_name(task, user_index(&job.spec, at.task, at.index), kept.attempt);
        let source = source_text(super::checkpoints::source_name(kept.grade.step_source).as_deref());
        let text = match kept.quality() {
            Quality::Complete => format!("{name} committed step {}{source}", kept.step),
            Quality::Doubtful => format!("{name} stored a doubtful save as step {}{source}", kept.step),
            Quality::OnlyLogs => continue,
        };
        all.push(entry(&time(kept.committed), "checkpoint_committed", text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::RankDoc;
    use muster_model::time::Stamp;

    #[test]
    fn timeline_of_a_gang_does_not_blame_the_worker_of_rank_0_for_a_notice() {
        let task = TaskDoc { name: "train".into(), ..TaskDoc::default() };
        for (ranks, text) in [
            (0, "train#1 on w1 was asked to stop: preemption notice"),
            (2, "train#1 was asked to stop: preemption notice"),
        ] {
            let attempt = AttemptDoc {
                number: 1,
                worker: "w1".into(),
                ranks: vec![RankDoc::default(); ranks],
                asked_to_stop: Some("2026-01-01T00:00:00Z".into()),
                ..AttemptDoc::default()
            };
            let mut all = Vec::new();
            of_attempt(&mut all, &task, &attempt, Some(StopReason::Notice), &Saved::default());
            assert_eq!(all[0].text, text);
        }
    }

    #[test]
    fn timeline_names_removed_checkpoints_and_the_stop_of_a_successful_attempt() {
        let task = TaskDoc { name: "train".into(), ..TaskDoc::default() };
        let at = |second: u32| Some(format!("2026-01-01T00:00:0{second}Z"));
        let attempt = AttemptDoc {
            number: 2,
            worker: "w1".into(),
            state: "succeeded".into(),
            cause: Some("exit(0)".into()),
            started: at(1),
            asked_to_stop: at(2),
            ended: at(3),
            resumed_step: Some(2),
            resume_opened: true,
            checkpoint_step: Some(5),
            ..AttemptDoc::default()
        };
        let mut all = Vec::new();
        let saved = Saved { file: Some("model.npz"), ..Saved::default() };
        of_attempt(&mut all, &task, &attempt, Some(StopReason::Notice), &saved);
        let texts: Vec<&str> = all.iter().map(|event| event.text.as_str()).collect();
        assert_eq!(
            texts,
            [
                "train#2 started on w1",
                "train#2 resumed from checkpoint 2 (model.npz); this checkpoint was removed since",
                "train#2 on w1 was asked to stop: preemption notice",
                "train#2 had committed step 5; its checkpoints were removed since",
                "train#2 succeeded",
            ]
        );
        // Its index went on.
        let newest = Checkpoint {
            step: 9,
            token: Token(7),
            attempt: 3,
            parts: Vec::new(),
            committed: Stamp::default(),
            took_ms: 0,
            worked_ms: 0,
            origin: None,
            protection: Default::default(),
            ..Checkpoint::default()
        };
        all.clear();
        of_attempt(&mut all, &task, &attempt, None, &Saved { kept: &[newest], file: None });
        let texts: Vec<&str> = all.iter().map(|event| event.text.as_str()).collect();
        assert_eq!(texts[1], "train#2 resumed from checkpoint 2, since replaced by newer ones");
        assert_eq!(texts[3], "train#2 had committed step 5, since replaced by newer checkpoints");
    }

    #[test]
    fn timeline_keeps_the_timeout_of_an_attempt_that_is_cancelled_later() {
        let at = |second: u32| Some(format!("2026-01-01T00:00:{second:02}Z"));
        let attempt = AttemptDoc {
            number: 1,
            worker: "w1".into(),
            state: "cancelled".into(),
            cause: Some("cancelled".into()),
            started: at(1),
            asked_to_stop: at(11),
            ended: at(13),
            ..AttemptDoc::default()
        };
        assert!(is_overdue(&attempt, Some(10_000)));
        assert!(!is_overdue(&attempt, Some(10_001)) && !is_overdue(&attempt, None));
        let task = TaskDoc { name: "t".into(), ..TaskDoc::default() };
        let mut all = Vec::new();
        of_attempt(&mut all, &task, &attempt, Some(StopReason::Timeout), &Saved::default());
        assert_eq!(all[1].text, "t#1 on w1 was asked to stop: its timeout was over");
    }

    #[test]
    fn timeline_names_the_reason_of_a_stop_before_the_attempt_has_ended() {
        for (stop, event, why) in [
            (StopReason::Notice, "notice", ": preemption notice"),
            (StopReason::Drain, "drain", ": its worker was being drained"),
            (StopReason::IdleTooLong, "idle", ": its GPUs were idle"),
            (StopReason::Timeout, "stop_asked", ": its timeout was over"),
            (StopReason::Cancel, "stop_asked", ""),
        ] {
            assert_eq!(reason_of(Some(&cause_of(stop).to_string())), (event, why), "{stop:?}");
        }
    }

    #[test]
    fn timeline_explains_a_stop_during_the_success_of_a_group() {
        let attempt = AttemptDoc {
            state: "succeeded".into(),
            cause: Some("exit(0)".into()),
            asked_to_stop: Some("2026-01-01T00:00:00Z".into()),
            ..AttemptDoc::default()
        };
        let mut all = Vec::new();
        of_attempt(&mut all, &TaskDoc::default(), &attempt, Some(StopReason::Group), &Saved::default());
        assert!(all[0].text.ends_with("already exited: another index of its group had failed"));
    }
}
