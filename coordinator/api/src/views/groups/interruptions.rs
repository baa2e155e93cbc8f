//! The interruptions of a group, and the index or worker that has caused each. Out of scope: the time and the
//! cost of one attempt (`views::effective`).

use super::{FINISHED, GroupAttempts};
use crate::jobs::silent_peer::RELATED_MS;
use crate::views::convert::time;
use crate::views::effective::rounded;
use crate::views::silences::PastSilence;
use muster_documents::{InterruptionDoc, TaskDoc};
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::{Cause, EXIT_SAVED, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::time::Tick;
use muster_model::training::first_failure::{FailureKind, RankFailure, failed_first};
use muster_state::{GroupEnd, History, missed_since};
use std::collections::{BTreeMap, BTreeSet};

/// The end of a program reaches the log, and stops its group, within this time, ms.
const REPORTED_MS: u64 = 60_000;
/// A program that has timed out during a silence can take this long after it to exit, ms.
const LATE_CRASH_MS: u64 = 5_000;

impl GroupAttempts<'_> {
    /// The last attempts that have only ended because the task `ends_with` had exited with success.
    pub(super) fn ends_after_success(&self) -> BTreeSet<Token> {
        let Some(GroupEnd::Done(no)) = self.job.group_end(self.group) else { return BTreeSet::new() };
        let last =
            || self.indices.iter().filter_map(|index| index.ended.iter().copied().max_by_key(|it| it.number));
        let done = last().filter(|it| it.at.task == no).map(|it| it.ended.tick).max();
        let others = last().filter(|it| it.at.task != no);
        others.filter(|it| done.is_some_and(|done| follows_success(it, done))).map(|it| it.token).collect()
    }

    /// Explains those ends of a task whose cause only its group can tell.
    pub fn explain_ends(&self, no: TaskNo, doc: &mut TaskDoc) {
        if self.group.tasks.binary_search(&no).is_err() {
            return;
        }
        let after_success = self.after_success.get_or_init(|| self.ends_after_success());
        for attempt in &mut doc.attempts {
            if attempt.state == "evicted" && after_success.contains(&Token(attempt.token)) {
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
    fn needed_attempts(&self) -> Vec<NeededAttempt> {
        let mut all = Vec::new();
        for index in self.indices.iter().filter(|it| self.job.common(it.at.task).restarts_group()) {
            all.extend(index.ended.iter().map(|it| NeededAttempt {
                at: it.at,
                number: it.number,
                workers: it.worker_names.clone(),
                placed: it.placed.tick,
                heard: it.verdicts.silent_since.unwrap_or(it.ended).tick,
            }));
            let Some(live) = self.state.attempt_of(index.at) else { continue };
            let workers = live.seats.iter().map(|seat| self.state.worker(seat.worker));
            all.push(NeededAttempt {
                at: live.at,
                number: live.number,
                workers: workers.map(|it| it.map_or_else(String::new, |it| it.spec.name.clone())).collect(),
                placed: live.placed.tick,
                heard: live.verdicts.silent_since.map_or(self.now, |since| since.tick),
            });
        }
        all
    }

    /// Lists the crashes during a silence that a needed attempt has survived as one interruption of that attempt.
    /// This follows the rule of `excuse_silence` in the state.
    pub(super) fn blame_silences(&self, all: &mut Vec<Interruption<'_>>) {
        for needed in self.needed_attempts() {
            let lifetime = needed.placed..=needed.heard;
            for (rank, worker) in (0_u32..).zip(&needed.workers) {
                for silence in
                    self.peers.silences.of(worker).iter().filter(|it| lifetime.contains(&it.lost.tick))
                {
                    let Some(mut merged) = take_victims(all, &needed, *silence) else { continue };
                    merged.doc = InterruptionDoc {
                        time: time(silence.since(needed.placed)),
                        task: Some(self.index_name(needed.at)),
                        attempt: needed.number,
                        cause: "lost(returned)".to_owned(),
                        rank: (needed.workers.len() > 1).then_some(rank),
                        worker: Some(worker.clone()),
                        ..merged.doc
                    };
                    all.push(merged);
                }
            }
        }
    }
}

/// Whether the success of the group at `done` explains the last end of an index. A success is recorded only when
/// its outputs are stored, so a crash that has stopped the group in vain counts however early it is.
fn follows_success(last: &History, done: Tick) -> bool {
    last.cause == Cause::Evicted(StopReason::Group)
        || (has_crashed(last) && (!last.retried || done <= last.ended.tick.plus(RELATED_MS)))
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
    /// Whether its next attempt has joined the running group.
    pub has_returned: bool,
}

/// A live or ended attempt that its group cannot do without.
struct NeededAttempt {
    at: IndexRef,
    number: u32,
    /// The names of its workers, by rank.
    workers: Vec<String>,
    placed: Tick,
    /// Its last sign of life.
    heard: Tick,
}

pub(super) fn has_crashed(ended: &History) -> bool {
    matches!(ended.cause, Cause::Exit(_) | Cause::Signal(_))
        && !matches!(ended.cause, Cause::Exit(0 | EXIT_SAVED))
}

/// Removes the crashes during a silence, and returns one of them with the cost of all.
fn take_victims<'a>(
    all: &mut Vec<Interruption<'a>>,
    needed: &NeededAttempt,
    silence: PastSilence,
) -> Option<Interruption<'a>> {
    let since = silence.since(needed.placed).tick;
    let is_victim = |it: &History| {
        has_crashed(it)
            && it.at != needed.at
            && needed.placed <= it.placed.tick
            && since <= it.ended.tick.plus(RELATED_MS)
            && it.ended.tick <= silence.returned
    };
    let mut victims: Vec<Interruption<'a>> =
        all.extract_if(.., |it| it.ended.is_some_and(is_victim)).collect();
    // `by_cause` adds the cost of a restart to the crash that has stopped the group, so that one stays.
    victims.sort_by_key(|it| it.ended.map(|ended| (it.is_replaced && ended.retried, ended.ended.tick)));
    victims.into_iter().reduce(|mut first, other| {
        add_cost(&mut first.doc, &other.doc);
        first
    })
}

fn add_cost(doc: &mut InterruptionDoc, other: &InterruptionDoc) {
    doc.seconds = doc.seconds.max(other.seconds);
    doc.usd = doc.usd.zip(other.usd).map(|(sum, usd)| rounded(sum + usd));
}

/// Adds the crashes that another index has caused to the interruption of that one. The history is written before
/// the group judges them, so this follows the rule of `excuse_victims` in the state.
pub(super) fn without_victims<'a>(mut all: Vec<Interruption<'a>>, starts: &[Tick]) -> Vec<Interruption<'a>> {
    let mut by_start: BTreeMap<usize, Vec<(usize, &'a History)>> = BTreeMap::new();
    for (place, interruption) in all.iter().enumerate() {
        if let Some(ended) = interruption
            .ended
            .filter(|it| !matches!(it.cause, Cause::Evicted(StopReason::Group) | Cause::Cancelled))
        {
            by_start
                .entry(starts.partition_point(|start| *start <= ended.placed.tick))
                .or_default()
                .push((place, ended));
        }
    }
    let mut victims: BTreeSet<usize> = BTreeSet::new();
    for mut ends in by_start.into_values() {
        let is_missed = |place: usize, it: &History| !all[place].is_replaced && it.cause.is_lost();
        let gone = |place: usize, it: &History| {
            if is_missed(place, it) {
                missed_since(it.verdicts.silent_since, it.placed.tick, it.ended.tick)
            } else {
                it.ended.tick
            }
        };
        ends.sort_by_key(|&(place, it)| gone(place, it));
        let stopping = ends.iter().find(|(place, it)| !all[*place].is_replaced || !it.retried);
        let Some(first) = stopping.map(|&(place, it)| gone(place, it)) else { continue };
        // A replacement can join before the loss of a needed index is known.
        let is_loss = stopping.is_some_and(|&(place, it)| is_missed(place, it));
        ends.retain(|(place, it)| {
            (is_loss || !all[*place].has_returned) && first <= it.ended.tick.plus(RELATED_MS)
        });
        if ends.is_empty() {
            continue;
        }
        let mut failures: Vec<RankFailure> = Vec::new();
        for (rank, (_, ended)) in (0_u32..).zip(&ends) {
            let own =
                ended.remnants.iter().filter_map(Remnant::failure).filter(|it| it.kind != FailureKind::Left);
            let earliest = own.min_by_key(|it| (it.kind == FailureKind::LostPeer, it.at()));
            failures.extend(earliest.map(|it| RankFailure { rank, ..it }));
        }
        let faulted = ends.iter().position(|(_, it)| !has_crashed(it));
        let (culprit, _) =
            ends.remove(faulted.unwrap_or_else(|| failed_first(&failures).unwrap_or(0) as usize));
        for (place, _) in ends.into_iter().filter(|(_, it)| has_crashed(it)) {
            let victim = all[place].doc.clone();
            add_cost(&mut all[culprit].doc, &victim);
            victims.insert(place);
        }
    }
    all.into_iter().enumerate().filter(|(place, _)| !victims.contains(place)).map(|(_, it)| it).collect()
}

/// Lists a restart of the whole group once, with the index that has caused it and the cost of all.
pub(super) fn by_cause(all: Vec<Interruption<'_>>) -> Vec<InterruptionDoc> {
    let (bystanders, mut causes): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|it| it.ended.is_some_and(|it| it.cause == Cause::Evicted(StopReason::Group)));
    let stopped = |ended: &History| ended.asked.unwrap_or(ended.ended).tick;
    let mut culprits: BTreeMap<Tick, Option<usize>> = BTreeMap::new();
    for bystander in bystanders {
        let Some(at) = bystander.ended.map(stopped) else { continue };
        let culprit = *culprits.entry(at).or_insert_with(|| {
            let possible = causes.iter().enumerate().filter_map(|(place, cause)| {
                let ended =
                    cause.ended.filter(|it| it.placed.tick <= at && at <= it.ended.tick.plus(REPORTED_MS))?;
                Some((cause.is_replaced && ended.retried, stopped(ended).0.abs_diff(at.0), place))
            });
            possible.min().map(|(_, _, place)| place)
        });
        // A cancel has no culprit, and is no interruption.
        if let Some(place) = culprit {
            add_cost(&mut causes[place].doc, &bystander.doc);
        }
    }
    causes.into_iter().map(|it| it.doc).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::silent_peer::tests::CrashedGroup;
    use crate::views::groups::GroupHistory;
    use crate::views::silences::PastSilences;
    use muster_model::cluster_event::{ClusterEvent, ClusterEventKind as Kind, Happened};
    use muster_model::ids::JobId;
    use muster_model::time::Stamp;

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
    fn group_interruption_names_the_silent_worker_after_its_return() {
        for (before_ms, expected) in
            [(3_000, ["t0", "lost(returned)", "w1"]), (30_000, ["t1", "exit(1)", "w2"])]
        {
            let CrashedGroup { test, ended } = CrashedGroup::new(2);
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
    fn group_success_explains_a_crash_unless_it_long_awaited_a_replacement() {
        for (attempts, before_ms, expected) in [(1, 30_000, true), (2, 1_000, true), (2, 30_000, false)] {
            let all = CrashedGroup::new(attempts).ended;
            assert_eq!(follows_success(&all[0], all[0].ended.tick.plus(before_ms)), expected);
        }
    }
}
