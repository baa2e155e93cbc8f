//! Drains with a deadline: when the attempts on a draining worker have to stop. The same for replicas under a
//! preemption notice, which serve on until they are replaced or their time is over.

use crate::attempts::{is_open, lives_on};
use crate::training::last_saves::extends_grace;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{STOP_SLACK_MS, TERM_TO_KILL_MS};
use muster_model::services::replica_stop::serves_on_ms;
use muster_model::time::Tick;
use muster_model::workers::reboot_wait::saves_on_signal;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_scheduler::View;

/// Adds the attempts that have to stop now to `evicted`. Returns the time until the next one has to, ms, and
/// `None` if there is none.
pub(crate) fn evict(view: &View, worker: &Worker, tick: Tick, evicted: &mut Vec<Token>) -> Option<u64> {
    let deadline = worker.drain.as_ref().and_then(|d| d.deadline)?;
    if worker.state != WorkerState::Draining {
        return None;
    }
    let mut next = None::<u64>;
    // An attempt that was stopped before may still store its last checkpoint.
    let stores = |token: Token| view.live.get(&token).is_some_and(|live| live.attempt.is_storing());
    let open = |token: &Token| (is_open(view, *token) || stores(*token)) && lives_on(view, *token, worker.id);
    for token in view.tokens_of(worker.id).filter(open) {
        // The attempt has ended by the deadline.
        let begin = replica_stops_at(view, token, worker.changed.tick, Some(deadline))
            .unwrap_or_else(|| deadline.0.saturating_sub(stop_takes(view, token)));
        let wait = begin.saturating_sub(tick.0);
        if wait == 0 {
            // It stays due, because the proposal may be lost.
            evicted.push(token);
        }
        next = Some(next.map_or(wait, |next| next.min(wait)));
    }
    next
}

/// As [`evict`], for the replicas on a worker with a preemption notice.
pub(crate) fn evict_replicas(
    view: &View,
    worker: &Worker,
    tick: Tick,
    evicted: &mut Vec<Token>,
) -> Option<u64> {
    let noticed = worker.notice.as_ref().filter(|_| worker.goes() && worker.state != WorkerState::Lost)?;
    let mut next = None::<u64>;
    for token in view.tokens_of(worker.id).filter(|it| is_open(view, *it) && lives_on(view, *it, worker.id)) {
        let Some(begin) = replica_stops_at(view, token, noticed.since.tick, noticed.deadline) else {
            continue;
        };
        let wait = begin.saturating_sub(tick.0);
        if wait == 0 {
            evicted.push(token);
        }
        next = Some(next.map_or(wait, |next| next.min(wait)));
    }
    next
}

/// When a running replica has to stop, if its deadline is known `since` then. `None` for other attempts.
fn replica_stops_at(view: &View, token: Token, since: Tick, deadline: Option<Tick>) -> Option<u64> {
    let drain_ms = view.replica_of(token)?.listening.drain_ms;
    let attempt = &view.live.get(&token).filter(|live| !live.attempt.is_storing())?.attempt;
    let spec = &view.job(attempt.at.job)?.spec;
    let grace_ms = spec.common(spec.task(attempt.at.task)?).stop.grace_ms;
    Some(since.plus(serves_on_ms(drain_ms, grace_ms, deadline.map(|deadline| deadline.since(since)))).0)
}

/// Maximum time from the instruction to stop until the attempt has ended, ms.
pub(crate) fn stop_takes(view: &View, token: Token) -> u64 {
    if view.live.get(&token).is_some_and(|live| live.attempt.is_storing()) {
        return STOP_SLACK_MS;
    }
    let grace_ms = view.live.get(&token).and_then(|live| {
        let spec = &view.job(live.attempt.at.job)?.spec;
        let common = spec.common(spec.task(live.attempt.at.task)?);
        // Only a task that is known to save on the signal gives up run time for a long save.
        let needs_longest = extends_grace(view, spec, common) && saves_on_signal(common, false);
        Some(if needs_longest { common.longest_grace_ms() } else { common.stop.grace_ms })
    });
    grace_ms.map_or(0, |ms| ms.saturating_add(TERM_TO_KILL_MS + STOP_SLACK_MS))
}
