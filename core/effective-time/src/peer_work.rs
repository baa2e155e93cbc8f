//! What the other attempts of a group mean for the time of one: whether they have kept its unsaved work, and how
//! long it has waited for them.

use crate::silences::PastSilences;
use muster_model::ids::Token;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::time::Tick;
use muster_model::training::timesheet::{Split, Stint};
use muster_state::History;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Debug, Default)]
pub(super) struct PeerWork {
    /// The attempts whose unsaved work was lost with that of their heirs, each with its last heir.
    lost: BTreeMap<Token, Token>,
    /// When an index was down, in order and without overlaps.
    outages: Vec<Range<Tick>>,
    /// From the start of each ended attempt with a checkpoint to its last one.
    saved: Vec<Range<Tick>>,
    /// When the last attempt ended. `None` outside of groups.
    pub last_end: Option<Tick>,
    /// Whether an attempt of the group is live.
    pub is_live: bool,
    /// Whether a task of the group needs another task.
    pub has_parents: bool,
    /// The ends of the attempts that show a restart of the whole group.
    pub restarts: BTreeSet<Tick>,
    /// Empty outside of groups.
    pub silences: PastSilences,
}

fn saved_span(attempt: &History) -> Option<Range<Tick>> {
    let sheet = attempt.timesheet.as_deref().filter(|sheet| sheet.saves > 0)?;
    attempt.started.map(|started| started.tick..started.tick.plus(sheet.saved_ms))
}

impl PeerWork {
    /// Follows the heirs as the ledger does.
    pub fn new<'a>(ended: impl Iterator<Item = &'a History>) -> Self {
        let mut passed: BTreeMap<Token, Vec<&History>> = BTreeMap::new();
        let mut work = Vec::new();
        let mut saved = Vec::new();
        let mut last_end: Option<Tick> = None;
        for attempt in ended {
            last_end = last_end.max(Some(attempt.ended.tick));
            saved.extend(saved_span(attempt));
            match attempt.verdicts.heir {
                Some(heir) => passed.entry(heir).or_default().push(attempt),
                None if attempt.cause.kind() != CauseKind::Success => work.push((attempt, attempt.token)),
                None => {}
            }
        }
        let mut lost = BTreeMap::new();
        while let Some((heir, last)) = work.pop() {
            lost.insert(heir.token, last);
            let span = saved_span(heir);
            let earlier = passed.remove(&heir.token).into_iter().flatten();
            let unsaved = earlier.filter(|it| span.as_ref().is_none_or(|span| span.end < it.ended.tick));
            work.extend(unsaved.map(|it| (it, last)));
        }
        Self { lost, saved, last_end, ..Self::default() }
    }

    /// Whether the work of an interrupted attempt counts up to its last step.
    pub fn keeps(&self, ended: &History) -> bool {
        ended.verdicts.heir.is_some() && !self.lost.contains_key(&ended.token)
    }

    /// The attempt whose end has lost the work that this one had passed on. `None` if there is no such loss.
    pub fn lost_by(&self, ended: &History) -> Option<Token> {
        self.lost.get(&ended.token).copied().filter(|last| *last != ended.token)
    }

    /// Whether the whole group has restarted after `placed`, and until `next`.
    pub fn has_restarted(&self, placed: Tick, next: Tick) -> bool {
        self.restarts.range(placed.plus(1)..).next().is_some_and(|restart| *restart <= next)
    }

    /// Until when the checkpoints of others have saved the work of an auxiliary attempt.
    pub fn saved_during(&self, stint: &Stint<'_>) -> Tick {
        self.saved.iter().filter(|it| it.start < stint.until).map(|it| it.end).max().unwrap_or(Tick(0))
    }

    pub fn set_outages(&mut self, mut all: Vec<Range<Tick>>) {
        all.sort_unstable_by_key(|outage| outage.start);
        for outage in all {
            match self.outages.last_mut().filter(|last| outage.start <= last.end) {
                Some(last) => last.end = last.end.max(outage.end),
                None => self.outages.push(outage),
            }
        }
    }

    /// How much of its effective time the attempt has waited for peers. Most such pauses are too short for a
    /// stall. This is the time that its steps do not explain, as far as a peer was down meanwhile.
    pub fn waited_ms(&self, stint: &Stint<'_>, split: &Split) -> u64 {
        let pace = stint.verdicts.pace.as_deref().filter(|pace| !pace.is_cyclic);
        let Some((pace, started)) = pace.zip(stint.started) else { return 0 };
        let first = started.plus(pace.begun_ms);
        let last = started.plus(pace.last_ms);
        let worked_ms = pace.last_step.saturating_sub(pace.from_step).saturating_mul(pace.step_us) / 1_000;
        let unexplained_ms = last.since(first).saturating_sub(worked_ms).saturating_sub(split.saving);
        let down_ms: u64 = self.outages.iter().map(|it| it.end.min(last).since(it.start.max(first))).sum();
        unexplained_ms.min(down_ms).saturating_sub(stint.verdicts.stalled_ms).min(split.effective)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::training::{pace::Pace, stall::AttemptFacts, timesheet::Timesheet};

    #[test]
    fn group_pause_counts_only_while_a_peer_is_down() {
        // 90 steps of one second in 100 s.
        let pace = Pace { last_step: 90, last_ms: 100_000, step_us: 1_000_000, ..Pace::default() };
        let stint = Stint {
            placed: Tick(0),
            started: Some(Tick(0)),
            until: Tick(100_000),
            is_whole: true,
            verdicts: &AttemptFacts { pace: Some(Box::new(pace)), ..AttemptFacts::default() },
            sheet: Timesheet::default(),
            silent_since: None,
            is_live: false,
        };
        for (down_ms, expected) in [(0, 0), (4_000, 4_000), (60_000, 10_000)] {
            let mut peers = PeerWork::default();
            peers.set_outages(vec![Tick(0)..Tick(down_ms), Tick(0)..Tick(down_ms / 2)]);
            assert_eq!(peers.waited_ms(&stint, &Split { effective: 100_000, ..Split::default() }), expected);
        }
    }
}
