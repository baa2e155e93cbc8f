//! Stalls and stragglers as text, which is the same in all views and notifications.

use crate::jobs::job::Job;
use crate::rows::History;
use crate::store::State;
use muster_documents::{TaskFaultDoc, TaskFaultKind};
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::placement::Seat;
use muster_model::time::{Stamp, Tick};
use muster_model::training::evidence::Suspect;
use muster_model::training::slow_start::SlowStart;
use muster_model::training::stall::{AttemptFacts, Stall};
use muster_model::values::figures::span_of_seconds;

/// Maximum number of suspects in a text, and of attempts in the notes of a task.
const NAMED_MAX: usize = 3;

/// Who gets a text with a duration.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TextUse {
    View,
    /// `apply` stores the text, so members of all releases must write the same.
    Stored,
}

impl TextUse {
    pub(crate) fn length(self, ms: u64) -> String {
        match self {
            Self::View => span_of_seconds((ms / 1_000) as f64),
            Self::Stored => stored_length(ms),
        }
    }
}

/// A duration in the texts that `apply` stores. Other words need a new cluster version.
fn stored_length(ms: u64) -> String {
    let seconds = ms / 1_000;
    if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds / 60) }
}

/// The length of a stall for a view, with the time in which the cluster had no leader.
fn stall_length(stall: &Stall, facts: &AttemptFacts, started: Option<Stamp>, now: Stamp) -> String {
    let ms = now.tick.since(stall.since.tick) + now.uncounted_ms_since(stall.since);
    let least = if may_have_begun_earlier(stall, facts, started) { "at least " } else { "" };
    format!("{least}{}", TextUse::View.length(ms))
}

/// A stall that is found after an outage can be longer than all ticks of its attempt. `apply` then records the
/// first of them as its beginning.
fn may_have_begun_earlier(stall: &Stall, facts: &AttemptFacts, started: Option<Stamp>) -> bool {
    let Some(started) = started else { return false };
    stall.since.tick <= started.tick.plus(facts.stalled_ms) && stall.since.uncounted_ms_since(started) > 0
}

impl State {
    /// The stall or the straggler of a live attempt.
    #[must_use]
    pub fn verdict_text(&self, attempt: &Attempt, now: Stamp) -> Option<String> {
        self.verdict_text_for(TextUse::View, attempt, now)
    }

    pub(crate) fn verdict_text_for(
        &self,
        text_use: TextUse,
        attempt: &Attempt,
        now: Stamp,
    ) -> Option<String> {
        if let Some(slow) = &attempt.verdicts.slow_start {
            return Some(self.slow_start_text(text_use, slow, &attempt.seats, now.tick));
        }
        if let Some(stall) = &attempt.verdicts.stall {
            let length = match text_use {
                TextUse::View => stall_length(stall, &attempt.verdicts, attempt.started, now),
                TextUse::Stored => text_use.length(now.tick.since(stall.since.tick)),
            };
            return Some(self.stall_text(stall, &attempt.seats, &length));
        }
        let slow = attempt.verdicts.straggler.as_ref()?;
        Some(format!("slowed down: {}", self.suspect_text(slow, &attempt.seats)))
    }

    /// The length of the stall of an ended attempt until it was asked to stop, and its suspects.
    #[must_use]
    pub fn past_stall_text(&self, stall: &Stall, ended: &History) -> String {
        let stopped = ended.asked.unwrap_or(ended.ended);
        self.stall_text(stall, &ended.seats, &stall_length(stall, &ended.verdicts, ended.started, stopped))
    }

    fn stall_text(&self, stall: &Stall, seats: &[Seat], length: &str) -> String {
        let named: Vec<_> =
            stall.suspects.iter().take(NAMED_MAX).map(|it| self.suspect_text(it, seats)).collect();
        let why = match stall.suspects.len() {
            0 if seats.len() > 1 => "no progress, and the evidence names no rank".to_owned(),
            0 => "no progress".to_owned(),
            1..=NAMED_MAX => named.join("; "),
            count => format!("{}; and {} more", named.join("; "), count - NAMED_MAX),
        };
        format!("stalled for {length}: {why}")
    }

    /// The faults of the live attempts of a task or one of its indices.
    #[must_use]
    pub fn live_faults(&self, job: &Job, no: TaskNo, index: Option<u32>, now: Stamp) -> Vec<TaskFaultDoc> {
        let live = self.live_of_task(job.id, no).filter(|it| index.is_none_or(|index| it.at.index == index));
        live.flat_map(|attempt| self.faults_of(job, attempt, now)).take(NAMED_MAX).collect()
    }

    /// The same as text, each with the next step.
    #[must_use]
    pub fn verdict_notes(&self, job: &Job, no: TaskNo, index: Option<u32>, now: Stamp) -> Vec<String> {
        let task = &job.spec.tasks[no.0 as usize].name;
        self.live_faults(job, no, index, now).iter().map(|fault| fault.note(job.id.0, task)).collect()
    }

    fn faults_of(&self, job: &Job, attempt: &Attempt, now: Stamp) -> Vec<TaskFaultDoc> {
        let mut found = Vec::new();
        if let Some(text) = self.verdict_text(attempt, now) {
            found.push(match (&attempt.verdicts.stall, attempt.stop) {
                (None, _) if attempt.verdicts.slow_start.is_some() => (TaskFaultKind::SlowStart, text),
                (None, _) => (TaskFaultKind::Straggler, text),
                (Some(_), None) => (TaskFaultKind::Stall, text),
                (Some(_), Some(_)) => {
                    let name = self.index_name(attempt.at).unwrap_or_else(|| "it".to_owned());
                    (TaskFaultKind::StallStopping, format!("{text}; {name} is being stopped"))
                }
            });
        }
        found.extend(self.risk_note(attempt).map(|text| (TaskFaultKind::WorkAtRisk, text)));
        found
            .extend(self.idle_note(TextUse::View, attempt, now.tick).map(|text| (TaskFaultKind::Idle, text)));
        let array = job.spec.task(attempt.at.task).and_then(|task| task.array());
        let index = array.and_then(|array| array.index(attempt.at.index));
        found.into_iter().map(|(kind, text)| TaskFaultDoc { kind, index, text }).collect()
    }

    fn slow_start_text(&self, text_use: TextUse, slow: &SlowStart, seats: &[Seat], now: Tick) -> String {
        let worker = seats.get(slow.rank as usize).and_then(|seat| self.worker(seat.worker));
        let worker = worker.map_or("its worker", |worker| worker.spec.name.as_str());
        let length = text_use.length(now.since(slow.since));
        let step = slow.step.replace(char::is_control, " ");
        if slow.is_overdue {
            format!(
                "stalled in its start: after {length}, which exceeds `stall.start`, {worker} is still {step}"
            )
        } else {
            format!("stalled for {length} in its start: {worker} makes almost no progress in {step}")
        }
    }

    fn suspect_text(&self, suspect: &Suspect, seats: &[Seat]) -> String {
        let worker = seats.get(suspect.rank as usize).and_then(|seat| self.worker(seat.worker));
        let place = worker.map_or_else(String::new, |worker| format!(" on {}", worker.spec.name));
        format!("rank {}{place} {}", suspect.rank, suspect.text()).replace(char::is_control, " ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::time::Wall;

    #[test]
    fn stall_length_includes_an_outage_or_is_a_lower_bound() {
        let at = |wall, tick| Stamp { wall: Wall(wall), tick: Tick(tick) };
        let length = |since, now| {
            let stall = Stall { since, suspects: Vec::new() };
            stall_length(&stall, &AttemptFacts::default(), Some(at(0, 0)), now)
        };
        assert_eq!(length(at(5_000, 5_000), at(15_000, 15_000)), "10 s");
        // The ticks have stood still for 30 s, after the verdict and before it.
        assert_eq!(length(at(5_000, 5_000), at(45_000, 15_000)), "40 s");
        assert_eq!(length(at(30_000, 0), at(45_000, 15_000)), "at least 15 s");
    }
}
