//! The interruptions of a group, by the verdicts that the state has stored. Out of scope: the time and the cost
//! of one attempt (`index`), and rows without verdicts (`stored`).

use super::{FINISHED, GroupAttempts};
use crate::index::rounded;
use crate::silences::PastSilence;
use muster_documents::{AttemptStateWord, InterruptionDoc, TaskDoc, time};
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::{Cause, EXIT_SAVED, StopReason};
use muster_model::time::Tick;
use muster_model::training::verdict::{GroupBlame, GroupCause};
use muster_state::History;
use std::collections::{BTreeMap, BTreeSet};

/// A program that has timed out during a silence can take this long after it to exit, ms.
const LATE_CRASH_MS: u64 = 5_000;

impl GroupAttempts<'_> {
    /// The stored verdicts on the group, in no particular order.
    fn verdicts(&self) -> Vec<StoredVerdict<'_>> {
        let mut all = Vec::new();
        for index in &self.indices {
            let ended = index.ended.iter().map(|it| (it.token, &it.verdicts));
            let live = self.state.attempt_of(index.at).map(|it| (it.token, &it.verdicts));
            for (holder, verdicts) in ended.chain(live) {
                all.extend(verdicts.of_group().iter().map(|verdict| StoredVerdict { holder, verdict }));
            }
        }
        all
    }

    /// The attempts that have only ended because the task `ends_with` had exited with success.
    pub(super) fn ends_after_success(&self) -> BTreeSet<Token> {
        let mut all = self.guess_ends_after_success();
        for stored in self.verdicts().iter().filter(|it| it.verdict.cause == GroupCause::Success) {
            all.extend(stored.verdict.excused.iter().copied());
        }
        all
    }

    /// Explains those ends of a task whose cause only its group can tell.
    pub fn explain_ends(&self, no: TaskNo, doc: &mut TaskDoc) {
        if self.group.tasks.binary_search(&no).is_err() {
            return;
        }
        let after_success = self.after_success.get_or_init(|| self.ends_after_success());
        for attempt in &mut doc.attempts {
            if attempt.state == AttemptStateWord::Evicted && after_success.contains(&Token(attempt.token)) {
                attempt.cause_text = Some(FINISHED.to_owned());
            }
        }
        doc.notes.extend(self.late_crash_note(no, after_success));
    }

    /// The note for a crash just after a silence of a needed worker. The state excuses only those during it.
    fn late_crash_note(&self, no: TaskNo, after_success: &BTreeSet<Token>) -> Option<String> {
        let own = self.indices_of(no).iter().flat_map(|it| it.ended.iter().copied());
        let crashes: Vec<&History> =
            own.filter(|it| has_crashed(it) && !after_success.contains(&it.token)).collect();
        if crashes.is_empty() {
            return None;
        }
        for needed in self.needed_attempts().iter().rev() {
            let lifetime = needed.placed..=needed.heard;
            for worker in &needed.workers {
                for silence in
                    self.peers.silences.of(worker).iter().filter(|it| lifetime.contains(&it.lost.tick))
                {
                    let late = crashes.iter().find(|it| it.at != needed.at && follows_silence(it, *silence));
                    let Some(crash) = late else { continue };
                    return Some(format!(
                        "{}#{} probably crashed because worker {worker} of {} had stopped responding; the crash \
                         came just after the worker returned, so it counts as a failure; allow more attempts \
                         with `retry`",
                        self.index_name(crash.at),
                        crash.number,
                        self.index_name(needed.at)
                    ));
                }
            }
        }
        None
    }

    /// Adds the work of replaced attempts to the interruptions of the heirs that have lost it.
    pub(super) fn add_passed_losses(&self, all: &mut [Interruption<'_>]) {
        let places: BTreeMap<Token, usize> =
            all.iter().enumerate().filter_map(|(place, it)| Some((it.ended?.token, place))).collect();
        let mut lost_ms: BTreeMap<usize, BTreeMap<IndexRef, u64>> = BTreeMap::new();
        for index in &self.indices {
            for loss in index.passed_losses(self.state, self.job, &self.peers, self.now) {
                // A cancelled heir has no interruption.
                let Some(&place) = places.get(&loss.heir) else { continue };
                let doc = &mut all[place].doc;
                doc.usd = doc.usd.zip(loss.usd).map(|(sum, usd)| rounded(sum + usd));
                *lost_ms.entry(place).or_default().entry(index.at).or_default() += loss.ms;
            }
        }
        for (place, mut by_index) in lost_ms {
            let Some(heir) = all[place].ended else { continue };
            let Some(index) = self.indices.iter().find(|it| it.at == heir.at) else { continue };
            let by_number = index.lost_ms(self.state, self.job, &self.peers, self.now);
            let own_ms = by_number.get(&heir.number).copied().unwrap_or(0);
            *by_index.entry(heir.at).or_default() += own_ms;
            // Indices work at the same time, so only the longest loss counts. The heir's own is there already.
            let longest_ms = by_index.into_values().max().unwrap_or(own_ms);
            let doc = &mut all[place].doc;
            doc.seconds = rounded(doc.seconds + (longest_ms - own_ms) as f64 / 1e3);
        }
    }

    /// The attempts of the indices outside `replace`.
    pub(super) fn needed_attempts(&self) -> Vec<NeededAttempt> {
        let mut all = Vec::new();
        for index in self.indices.iter().filter(|it| self.job.common(it.at.task).restarts_group()) {
            all.extend(index.ended.iter().map(|it| NeededAttempt {
                at: it.at,
                number: it.number,
                token: it.token,
                workers: it.worker_names.clone(),
                placed: it.placed.tick,
                heard: it.verdicts.silent_since.unwrap_or(it.ended).tick,
            }));
            let Some(live) = self.state.attempt_of(index.at) else { continue };
            let workers = live.seats.iter().map(|seat| self.state.worker(seat.worker));
            all.push(NeededAttempt {
                at: live.at,
                number: live.number,
                token: live.token,
                workers: workers.map(|it| it.map_or_else(String::new, |it| it.spec.name.clone())).collect(),
                placed: live.placed.tick,
                heard: live.verdicts.silent_since.map_or(self.now, |since| since.tick),
            });
        }
        all
    }

    /// Lists each cause once, with the cost of the attempts that its verdict excuses.
    pub(super) fn by_verdict(&self, all: Vec<Interruption<'_>>) -> Vec<InterruptionDoc> {
        let mut docs = Vec::new();
        let mut ended: BTreeMap<Token, InterruptionDoc> = BTreeMap::new();
        let mut bystanders = BTreeSet::new();
        for interruption in all {
            let Some(row) = interruption.ended else {
                docs.push(interruption.doc);
                continue;
            };
            bystanders.extend((row.cause == Cause::Evicted(StopReason::Group)).then_some(row.token));
            ended.insert(row.token, interruption.doc);
        }
        let verdicts = self.verdicts();
        for stored in &verdicts {
            if let GroupCause::Attempt(culprit) = stored.verdict.cause
                && let Some(cost) = take_excused(&mut ended, stored.verdict)
                && let Some(doc) = ended.get_mut(&culprit)
            {
                add_cost(doc, &cost);
            }
        }
        // A silence can excuse the cause of a restart, so it comes second.
        let needed = self.needed_attempts();
        for stored in &verdicts {
            if let GroupCause::Silence { rank, since } = stored.verdict.cause
                && let Some(silent) = needed.iter().find(|it| it.token == stored.holder)
                && let Some(cost) = take_excused(&mut ended, stored.verdict)
            {
                docs.push(InterruptionDoc {
                    time: time(since),
                    task: Some(self.index_name(silent.at)),
                    attempt: silent.number,
                    cause: "lost(returned)".to_owned(),
                    rank: (silent.workers.len() > 1).then_some(rank),
                    worker: silent.workers.get(rank as usize).cloned(),
                    ..cost
                });
            }
        }
        // The group of the remaining ones still stops, or was cancelled, which is no interruption.
        docs.extend(ended.into_iter().filter(|(token, _)| !bystanders.contains(token)).map(|(_, doc)| doc));
        docs
    }
}

/// A verdict, and the attempt with which it is kept.
struct StoredVerdict<'a> {
    holder: Token,
    verdict: &'a GroupBlame,
}

/// Removes the interruptions that a verdict excuses, and returns one of them with the cost of all.
fn take_excused(all: &mut BTreeMap<Token, InterruptionDoc>, verdict: &GroupBlame) -> Option<InterruptionDoc> {
    verdict.excused.iter().filter_map(|token| all.remove(token)).reduce(|mut first, other| {
        add_cost(&mut first, &other);
        first
    })
}

/// Whether the attempt has run during the silence, and has ended just after it.
fn follows_silence(attempt: &History, silence: PastSilence) -> bool {
    attempt.placed.tick < silence.returned
        && (silence.returned.plus(1)..=silence.returned.plus(LATE_CRASH_MS)).contains(&attempt.ended.tick)
}

/// The interruption of one index.
pub(super) struct Interruption<'a> {
    pub doc: InterruptionDoc,
    /// `None` while the attempt is live.
    pub ended: Option<&'a History>,
    pub is_replaced: bool,
}

/// A live or ended attempt that its group cannot do without.
pub(super) struct NeededAttempt {
    pub at: IndexRef,
    pub number: u32,
    pub token: Token,
    /// The names of its workers, by rank.
    pub workers: Vec<String>,
    pub placed: Tick,
    /// Its last sign of life.
    pub heard: Tick,
}

pub(super) fn has_crashed(ended: &History) -> bool {
    matches!(ended.cause, Cause::Exit(_) | Cause::Signal(_))
        && !matches!(ended.cause, Cause::Exit(0 | EXIT_SAVED))
}

pub(super) fn add_cost(doc: &mut InterruptionDoc, other: &InterruptionDoc) {
    doc.seconds = doc.seconds.max(other.seconds);
    doc.lacks_outage |= other.lacks_outage;
    doc.usd = doc.usd.zip(other.usd).map(|(sum, usd)| rounded(sum + usd));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::GroupHistory;
    use crate::silences::PastSilences;
    use muster_model::cluster_event::{ClusterEvent, ClusterEventKind as Kind, Happened};
    use muster_model::ids::JobId;
    use muster_model::time::Stamp;
    use muster_state::test_state::CrashedGroup;

    fn silence_of_head(lost: Tick, returned: Tick) -> PastSilences {
        let mut silences = PastSilences::default();
        for (kind, tick) in [(Kind::WorkerLost, lost), (Kind::WorkerReturned, returned)] {
            let at = Stamp { tick, ..Stamp::default() };
            let what = Happened::new(kind, "w1", "");
            silences.learn(&ClusterEvent { number: 0, at, user: String::new(), what });
        }
        silences
    }

    #[test]
    fn group_interruption_without_a_verdict_names_the_silent_worker() {
        for (before_ms, expected) in
            [(3_000, ["t0", "lost(returned)", "w1"]), (30_000, ["t1", "exit(1)", "w2"])]
        {
            let CrashedGroup { test, mut ended } = CrashedGroup::new(2);
            ended[0].verdicts.end = None;
            let lost = Tick(test.tick + before_ms);
            let now = lost.plus(5_000);
            let silences = silence_of_head(lost, now);
            let history = GroupHistory::from([(ended[0].at, ended)]);
            let job = test.state.job(JobId(1)).expect("a job");
            let group = GroupAttempts::new(&test.state, job, &job.spec.groups[0], &history, &silences, now);
            let all = group.effective_time().expect("attempts").interruptions;
            let found: Vec<_> = all
                .iter()
                .map(|it| [it.task.as_deref(), Some(it.cause.as_str()), it.worker.as_deref()])
                .collect();
            assert_eq!(found, [expected.map(Some)]);
        }
    }

    #[test]
    fn group_crash_just_after_a_silence_has_a_note() {
        for (after_ms, expected) in [(0, None), (3_000, Some(true)), (6_000, None)] {
            let CrashedGroup { test, ended } = CrashedGroup::new(2);
            let now = ended[0].ended.tick;
            let silences = silence_of_head(Tick(now.0 - 20_000), Tick(now.0 - after_ms));
            let history = GroupHistory::from([(ended[0].at, ended)]);
            let job = test.state.job(JobId(1)).expect("a job");
            let group = GroupAttempts::new(&test.state, job, &job.spec.groups[0], &history, &silences, now);
            let note = group.late_crash_note(TaskNo(1), &BTreeSet::new());
            assert_eq!(note.map(|it| it.contains("because worker w1 of t0")), expected);
        }
    }

    #[test]
    fn group_interruption_names_the_silent_worker_by_its_verdict() {
        for (before_ms, expected) in
            [(3_000, ["t0", "lost(returned)", "w1"]), (30_000, ["t1", "exit(1)", "w2"])]
        {
            let CrashedGroup { mut test, ended } = CrashedGroup::new(2);
            test.tick += before_ms;
            test.lose("a");
            let held: Vec<u64> = test.state.live().map(|attempt| attempt.token.0).collect();
            test.register("w1", 0, "a", &held);
            let history = GroupHistory::from([(ended[0].at, ended)]);
            let job = test.state.job(JobId(1)).expect("a job");
            let silences = PastSilences::default();
            let group = GroupAttempts::new(
                &test.state,
                job,
                &job.spec.groups[0],
                &history,
                &silences,
                Tick(test.tick),
            );
            let all = group.effective_time().expect("attempts").interruptions;
            let found: Vec<_> = all
                .iter()
                .map(|it| [it.task.as_deref(), Some(it.cause.as_str()), it.worker.as_deref()])
                .collect();
            assert_eq!(found, [expected.map(Some)]);
        }
    }
}
