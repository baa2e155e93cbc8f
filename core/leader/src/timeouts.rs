//! Timeouts of attempts. The time runs from the report in the log that the attempt runs.

use crate::attempts::is_open;
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::Token;
use muster_model::jobs::attempt::{Attempt, Outcome, StopReason};
use muster_model::time::Tick;
use muster_scheduler::View;
use std::collections::BTreeSet;

/// An attempt that still runs this long after the proposal to stop it is proposed again, ms.
const STOP_AGAIN_MS: u64 = 2_000;

/// Running attempts with a timeout, ordered by its end.
#[derive(Debug, Default)]
pub(crate) struct Timeouts(BTreeSet<(Tick, Token)>);

impl Timeouts {
    /// An attempt changed, and the view knows the change: it may have started.
    pub fn on_changed(&mut self, view: &View, token: Token) {
        self.0.extend(timeout_of(view, token).map(|due| (due, token)));
    }

    /// An attempt ended. The view must still know it.
    pub fn on_ended(&mut self, view: &View, token: Token) {
        if let Some(due) = timeout_of(view, token) {
            self.0.remove(&(due, token));
        }
    }

    /// A worker reports the end of an attempt that ran for longer than its timeout, because the
    /// worker had no leader. The stop precedes the report in the log, so that the timeout becomes
    /// the cause.
    pub fn on_end_reported(&mut self, view: &View, report: &Report) {
        let ReportKind::Ended { outcome, ran_ms, .. } = &report.kind else { return };
        let Some(attempt) = view.live.get(&report.token).map(|live| &live.attempt) else { return };
        // The time of a gang counts from the start of its last rank.
        let is_over = attempt.seats.len() == 1
            && *outcome != Outcome::Exit(0)
            && timeout_ms(view, attempt).is_some_and(|timeout| *ran_ms >= timeout);
        if is_over {
            self.0.insert((Tick(0), report.token));
        }
    }

    /// Stops the attempts whose timeout is over.
    pub fn expired(&mut self, view: &View, tick: Tick) -> Option<Command> {
        let mut tokens = Vec::new();
        while self.0.first().is_some_and(|(due, _)| *due <= tick) {
            tokens.extend(self.0.pop_first().map(|(_, token)| token));
        }
        // An attempt whose processes have ended has met its timeout, however long its results take to store.
        let runs = |token: &Token| !view.live.get(token).is_some_and(|live| live.attempt.is_storing());
        // The entry for the limit before an update stays until it is due.
        let is_extended = |token: &Token| {
            view.live.get(token).is_some_and(|live| live.attempt.has_new_limit)
                && timeout_of(view, *token).is_none_or(|due| due > tick)
        };
        tokens.retain(|token| is_open(view, *token) && runs(token) && !is_extended(token));
        // The proposal may be lost.
        self.0.extend(tokens.iter().map(|token| (tick.plus(STOP_AGAIN_MS), *token)));
        (!tokens.is_empty()).then_some(Command::Stop { tokens, reason: StopReason::Timeout })
    }
}

pub(crate) fn timeout_of(view: &View, token: Token) -> Option<Tick> {
    let attempt = &view.live.get(&token)?.attempt;
    Some(attempt.started?.tick.plus(timeout_ms(view, attempt)?))
}

/// The time limit of an attempt, ms. A task with a total limit always has one.
pub(crate) fn timeout_ms(view: &View, attempt: &Attempt) -> Option<u64> {
    let spec = &view.job(attempt.at.job)?.spec;
    // A further component ends with the script, which may still save or requeue the job at its own limit.
    if spec.is_heterogeneous() && attempt.at.task.0 > 0 {
        return None;
    }
    let common = spec.common(&spec.tasks[attempt.at.task.0 as usize]);
    let left_ms = common.total_timeout_ms.and_then(|_| view.live.get(&attempt.token)?.left_ms);
    let has_moved = attempt.verdicts.moves.is_some();
    let own_ms = if has_moved { view.mover(attempt.token)?.limit_ms() } else { common.timeout_ms };
    own_ms.into_iter().chain(left_ms).min()
}
