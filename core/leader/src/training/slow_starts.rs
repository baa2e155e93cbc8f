//! Turns the vitals of ranks that are being prepared into verdicts. As with stalls, each judgement compares
//! the measurements with the log.

use super::stalls::{FRESH_MS, PROPOSE_AGAIN_MS, process_of};
use muster_model::command::Command;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{Attempt, AttemptState, RankState};
use muster_model::time::Tick;
use muster_model::training::slow_start::{SlowStart, StartVitals};
use muster_model::training::stall::{Finding, StallSpec};
use muster_scheduler::View;
use std::collections::BTreeMap;

/// The attempts that have such vitals.
#[derive(Debug, Default)]
pub(super) struct SlowStarts(BTreeMap<Token, WatchedStart>);

#[derive(Debug, Default)]
struct WatchedStart {
    /// The newest vitals by rank, and their arrival.
    ranks: BTreeMap<u32, (u64, StartVitals)>,
    /// No further verdict is proposed before this time.
    next: u64,
}

impl SlowStarts {
    pub fn on_vitals(&mut self, token: Token, rank: u32, now: u64, vitals: StartVitals) {
        self.0.entry(token).or_default().ranks.insert(rank, (now, vitals));
    }

    /// The verdicts that the log lacks.
    pub fn due(&mut self, view: &View, now: u64, tick: Tick) -> Vec<Command> {
        let mut commands = Vec::new();
        self.0.retain(|token, watched| {
            let attempt = view.live.get(token).map(|live| &live.attempt);
            let Some(attempt) = attempt.filter(|it| it.state == AttemptState::Starting) else { return false };
            watched.ranks.retain(|_, (at, _)| now.saturating_sub(*at) <= FRESH_MS);
            let spec = process_of(view, attempt).and_then(|process| process.stall.as_deref());
            if now >= watched.next
                && let Some(finding) = watched.judge(attempt, spec, tick)
            {
                watched.next = now + PROPOSE_AGAIN_MS;
                commands.push(Command::JudgeAttempt { token: *token, finding });
            }
            !watched.ranks.is_empty()
        });
        commands
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl WatchedStart {
    fn judge(&self, attempt: &Attempt, spec: Option<&StallSpec>, tick: Tick) -> Option<Finding> {
        let of_rank = |rank: u32| self.ranks.get(&rank)?.1.verdict(rank, spec, tick);
        let any = || self.ranks.keys().find_map(|rank| of_rank(*rank));
        let Some(known) = attempt.verdicts.slow_start.as_deref() else {
            return any().map(|found| Finding::SlowStart(Some(found)));
        };
        // Silence of the slow rank proves nothing.
        let has_started = attempt.ranks.get(known.rank as usize).is_some_and(|it| *it != RankState::Starting);
        if !has_started && !self.ranks.contains_key(&known.rank) {
            return None;
        }
        let found = of_rank(known.rank).or_else(any);
        let is_same = |it: &SlowStart| {
            it.rank == known.rank && it.step == known.step && it.is_overdue == known.is_overdue
        };
        (!found.as_ref().is_some_and(is_same)).then_some(Finding::SlowStart(found))
    }
}
