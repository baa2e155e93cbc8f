//! Records and announces what the leader has found about the progress of an attempt, and decides whether
//! another attempt follows a stall.

use crate::apply::Apply;
use crate::jobs::job::Job;
use crate::jobs::verdicts::TextUse;
use muster_model::automation::notify::JobEventKind;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::ids::Token;
use muster_model::jobs::attempt::{Attempt, AttemptState, StopReason};
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::training::evidence::{Evidence, Suspect};
use muster_model::training::slow_start::{Readiness, SlowStart};
use muster_model::training::stall::{Finding, STALLS_MAX, Stall, StallAction};
use muster_model::workers::fault_record::Proof;

impl Apply<'_> {
    /// A finding about an attempt that no longer runs changes nothing, and neither does a repeated one.
    pub(crate) fn judge_attempt(&mut self, token: Token, finding: &Finding) -> Reply {
        let is_of_start = matches!(finding, Finding::SlowStart(_) | Finding::Ready(_));
        let judged = if is_of_start { AttemptState::Starting } else { AttemptState::Running };
        let applies = self.state.live.get(&token).is_some_and(|attempt| attempt.state == judged);
        if !applies {
            return Reply::Changed { indices: 0 };
        }
        match finding {
            Finding::Stalled { since, suspects, stops } => self.on_stalled(token, *since, suspects, *stops),
            Finding::Paced(pace) => self.note_pace(token, *pace),
            Finding::Resumed => self.on_resumed(token),
            Finding::SlowStart(slow) => self.on_slow_start(token, slow.as_ref()),
            Finding::Ready(readiness) => self.on_ready(token, readiness),
            Finding::Straggler(suspect) => self.on_straggler(token, suspect.as_ref()),
        }
        self.count_attempt(token);
        Reply::Changed { indices: 1 }
    }

    fn on_stalled(&mut self, token: Token, since: Tick, suspects: &[Suspect], stops: bool) {
        let is_certain = has_suspended(suspects)
            || stops
            || self.state.live.get(&token).is_some_and(|it| self.has_stall_setting(it));
        let now = self.stamp;
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let (blamed, known) =
            (attempt.verdicts.culprit(), attempt.verdicts.stall.as_ref().map(|it| it.since));
        // Ticks stand still without a leader, and the clocks of workers do not.
        let earliest = attempt.started.unwrap_or(now).tick.plus(attempt.verdicts.stalled_ms);
        let since = known.unwrap_or_else(|| stamp_of(since.max(earliest), now));
        let suspects =
            suspects.iter().filter(|it| (it.rank as usize) < attempt.seats.len()).cloned().collect();
        attempt.verdicts.stall = Some(Stall { since, suspects });
        let (job, culprit) = (attempt.at.job, attempt.verdicts.culprit());
        if let Some(rank) = culprit.filter(|_| is_certain && culprit != blamed) {
            self.suspect_worker(token, rank, "has stalled");
        } else if known.is_none() {
            self.recorded.push(Happened::new(ClusterEventKind::JobStalled, job.to_string(), ""));
        }
        if stops {
            self.stop_attempt(token, StopReason::Stalled);
        }
        if stops || known.is_none() {
            self.announce_verdict(token, JobEventKind::Stalled);
        }
    }

    /// Records the verdict about a start, or its end.
    pub(crate) fn on_slow_start(&mut self, token: Token, slow: Option<&SlowStart>) {
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let known = std::mem::replace(&mut attempt.verdicts.slow_start, slow.cloned().map(Box::new));
        let at = attempt.at;
        match (known, slow) {
            (None, Some(_)) => {
                self.recorded.push(Happened::new(ClusterEventKind::JobStalled, at.job.to_string(), ""));
                self.announce_verdict(token, JobEventKind::Stalled);
            }
            (Some(_), None) => self.announce_progress(at, JobEventKind::Recovered, "continues its start"),
            _ => {}
        }
    }

    fn on_ready(&mut self, token: Token, readiness: &Readiness) {
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        attempt.verdicts.readiness = Some(Box::new(readiness.clone()));
    }

    fn on_resumed(&mut self, token: Token) {
        let has_setting = self.state.live.get(&token).is_some_and(|it| self.has_stall_setting(it));
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let Some(ms) = end_stall(attempt, has_setting, self.stamp.tick) else { return };
        let at = attempt.at;
        self.announce_progress(at, JobEventKind::Recovered, &format!("continues after {} s", ms / 1_000));
    }

    /// Without a setting, the success of an attempt ends its stall, as progress does.
    pub(crate) fn end_stall_by_success(&self, attempt: &mut Attempt, ended: Tick) {
        if attempt.verdicts.stall.is_some() && !self.has_stall_setting(attempt) {
            end_stall(attempt, false, ended);
        }
    }

    fn has_stall_setting(&self, attempt: &Attempt) -> bool {
        let job = self.state.job(attempt.at.job);
        job.and_then(|job| job.common(attempt.at.task).process.stall.as_deref())
            .is_some_and(|it| it.has_limit())
    }

    fn on_straggler(&mut self, token: Token, suspect: Option<&Suspect>) {
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let suspect = suspect.filter(|it| (it.rank as usize) < attempt.seats.len());
        let before = std::mem::replace(&mut attempt.verdicts.straggler, suspect.cloned()).map(|it| it.rank);
        if let Some(rank) = suspect.map(|it| it.rank).filter(|rank| Some(*rank) != before) {
            self.suspect_worker(token, rank, "is a straggler");
            self.announce_verdict(token, JobEventKind::Straggler);
        }
    }

    /// All users see the events of the cluster, so the event lacks the evidence, which may name code.
    fn suspect_worker(&mut self, token: Token, rank: u32, what: &str) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let worker = attempt.seats.get(rank as usize).and_then(|seat| self.state.worker(seat.worker));
        let detail = format!("rank {rank} of job {} {what}", attempt.at.job);
        self.recorded
            .extend(worker.map(|it| Happened::new(ClusterEventKind::WorkerSuspected, &it.spec.name, detail)));
        if let (Some(worker), at, 2..) = (worker.map(|it| it.id), attempt.at, attempt.seats.len()) {
            self.blame_worker(worker, at, Proof::Given);
        }
    }

    fn announce_verdict(&mut self, token: Token, kind: JobEventKind) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let Some(text) = self.state.verdict_text_for(TextUse::Stored, attempt, self.stamp) else {
            return;
        };
        let then = if attempt.stop.is_some() { "; the attempt is stopped" } else { "" };
        let at = attempt.at;
        self.announce_progress(at, kind, &format!("is {text}{then}"));
    }
}

fn has_suspended(suspects: &[Suspect]) -> bool {
    suspects.iter().any(|it| it.evidence == Evidence::Suspended)
}

/// Returns the length of the stall, ms. Without a setting or a suspended rank, it was a pause and counts as work.
fn end_stall(attempt: &mut Attempt, has_setting: bool, now: Tick) -> Option<u64> {
    let stall = attempt.verdicts.stall.take()?;
    let ms = now.since(stall.since.tick);
    if has_setting || has_suspended(&stall.suspects) {
        attempt.verdicts.stalled_ms = attempt.verdicts.stalled_ms.saturating_add(ms);
    } else if let Some(sheet) = &mut attempt.progress.timesheet {
        // A checkpoint at the end of the pause has entered it already.
        sheet.stalled_ms = sheet.stalled_ms.min(attempt.verdicts.stalled_ms);
    }
    Some(ms)
}

/// The time of an earlier tick.
pub(super) fn stamp_of(tick: Tick, now: Stamp) -> Stamp {
    Stamp { wall: Wall(now.wall.0.saturating_sub_unsigned(now.tick.since(tick))), tick: tick.min(now.tick) }
}

/// Whether the count of failures begins again with this stall: the task has no limit of its own, and has
/// advanced.
pub(crate) fn begins_count(job: &Job, attempt: &Attempt) -> bool {
    let stall = job.common(attempt.at.task).process.stall.as_deref();
    stall.is_some_and(|it| !it.has_stated_attempts) && attempt.progress.committed > attempt.progress.resumed
}

/// Whether another attempt follows a stall, which is the last of `charged` failures.
pub(crate) fn restarts(job: &Job, attempt: &Attempt, charged: u32) -> bool {
    let common = job.common(attempt.at.task);
    common.process.stall.as_deref().is_some_and(|stall| {
        let limit = if stall.has_stated_attempts { common.retry.attempts } else { STALLS_MAX };
        stall.action == StallAction::Restart && charged < limit
    })
}
