//! The causes of interruptions from before cluster version 5, whose rows have no verdicts. These rules are frozen
//! copies of those that judged them. They stay as long as such rows are read.

use super::GroupAttempts;
use super::interruptions::{Interruption, NeededAttempt, add_cost, has_crashed};
use crate::silences::PastSilence;
use muster_documents::{InterruptionDoc, time};
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::time::Tick;
use muster_model::training::first_failure::{first_among, first_failure_of};
use muster_model::training::group::RELATED_MS;
use muster_state::{GroupEnd, History, missed_since};
use std::collections::{BTreeMap, BTreeSet};

/// The end of a program reaches the log, and stops its group, within this time, ms.
const REPORTED_MS: u64 = 60_000;

pub(super) fn is_unjudged(ended: &History) -> bool {
    ended.verdicts.end.is_none()
}

impl GroupAttempts<'_> {
    /// Lists each cause once, with the cost of all that it has interrupted.
    pub(super) fn by_guessed_cause(&self, mut all: Vec<Interruption<'_>>) -> Vec<InterruptionDoc> {
        if all.is_empty() {
            return Vec::new();
        }
        let starts = self.starts();
        let attempts = self.indices.iter().flat_map(|index| &index.ended);
        let joined = attempts.filter(|it| starts.binary_search(&it.placed.tick).is_err());
        let returned: BTreeSet<(IndexRef, u32)> =
            joined.map(|it| (it.at, it.number.saturating_sub(1))).collect();
        self.blame_silences(&mut all);
        by_cause(without_victims(all, &starts, &returned))
    }

    /// The last attempts that have only ended because the task `ends_with` had exited with success.
    pub(super) fn guess_ends_after_success(&self) -> BTreeSet<Token> {
        let Some(GroupEnd::Done(no)) = self.job.group_end(self.group) else { return BTreeSet::new() };
        let last =
            || self.indices.iter().filter_map(|index| index.ended.iter().copied().max_by_key(|it| it.number));
        let done = last().filter(|it| it.at.task == no).map(|it| it.ended.tick).max();
        let others = last().filter(|it| it.at.task != no && is_unjudged(it));
        others.filter(|it| done.is_some_and(|done| follows_success(it, done))).map(|it| it.token).collect()
    }

    /// When the group has started as a whole, in order.
    fn starts(&self) -> Vec<Tick> {
        let mut all: Vec<&History> =
            self.indices.iter().flat_map(|index| index.ended.iter().copied()).collect();
        all.sort_by_key(|it| it.placed.tick);
        let mut starts = Vec::new();
        let mut until = Tick(0);
        for attempt in all {
            if until <= attempt.placed.tick {
                starts.push(attempt.placed.tick);
            }
            until = until.max(attempt.ended.tick);
        }
        starts
    }

    /// Lists the crashes during a silence that a needed attempt has survived as one interruption of that attempt.
    fn blame_silences(&self, all: &mut Vec<Interruption<'_>>) {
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

/// Adds the crashes that another index has caused to the interruption of that one. `returned` has the
/// attempts whose next one has joined the running group.
fn without_victims<'a>(
    mut all: Vec<Interruption<'a>>,
    starts: &[Tick],
    returned: &BTreeSet<(IndexRef, u32)>,
) -> Vec<Interruption<'a>> {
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
        ends.retain(|(_, it)| {
            (is_loss || !returned.contains(&(it.at, it.number))) && first <= it.ended.tick.plus(RELATED_MS)
        });
        if ends.is_empty() {
            continue;
        }
        let faulted = ends.iter().position(|(_, it)| !has_crashed(it));
        let first =
            faulted.or_else(|| first_among(ends.iter().map(|(_, it)| first_failure_of(&it.remnants))));
        let (culprit, _) = ends.remove(first.unwrap_or(0));
        for (place, _) in ends.into_iter().filter(|(_, it)| has_crashed(it)) {
            let victim = all[place].doc.clone();
            add_cost(&mut all[culprit].doc, &victim);
            victims.insert(place);
        }
    }
    all.into_iter().enumerate().filter(|(place, _)| !victims.contains(place)).map(|(_, it)| it).collect()
}

/// Lists a restart of the whole group once, with the index that has caused it and the cost of all.
fn by_cause(all: Vec<Interruption<'_>>) -> Vec<InterruptionDoc> {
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
    use muster_state::test_state::CrashedGroup;

    #[test]
    fn group_success_explains_a_crash_unless_it_long_awaited_a_replacement() {
        for (attempts, before_ms, expected) in [(1, 30_000, true), (2, 1_000, true), (2, 30_000, false)] {
            let all = CrashedGroup::new(attempts).ended;
            assert_eq!(follows_success(&all[0], all[0].ended.tick.plus(before_ms)), expected);
        }
    }
}
