//! The barrier at the start of a gang or a group. Programs wait for their peers for about a minute, and a build
//! or a download can take hours, so ready ranks wait until their whole unit is ready. They repeat this in their
//! vitals, with the length of their wait, so a new leader continues it.
//!
//! A ready rank has no time limit. The start of a slow peer has its own, and [`MISSING_MS`] bounds the wait for
//! a peer whose start has failed.

use super::group_starts::{attempts_of, has_started, joins_running};
use super::stalls::{FRESH_MS, PROPOSE_AGAIN_MS};
use crate::sessions::Sessions;
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState, StopReason};
use muster_model::jobs::gang::SMALL_MAX;
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::time::Tick;
use muster_model::training::group::{GroupId, PeerState};
use muster_model::training::slow_start::Readiness;
use muster_model::training::stall::Finding;
use muster_model::training::vitals::Vitals;
use muster_model::workers::instruction::Instruction;
use muster_scheduler::View;
use muster_state::Unit;
use std::collections::BTreeMap;

/// Minimum time between two looks at the barriers, ms.
const LOOK_EVERY_MS: u64 = 200;
/// How long a ready group waits for new attempts of its other indices, ms. They may never get a worker.
const MISSING_MS: u64 = 300_000;
/// A shorter wait does not enter the log, ms.
const RECORDED_AFTER_MS: u64 = 1_000;
/// A smaller checkpoint is downloaded within seconds.
const LARGE_BYTES: u64 = 1 << 28;

/// Whether the ranks of the attempt have to wait for their unit, because its preparations can differ much.
pub(crate) fn needs_barrier(view: &View, spec: &JobSpec, attempt: &Attempt) -> bool {
    match Unit::starting_with(spec, attempt.at, |_| joins_running(view, attempt)) {
        Unit::Index(at) | Unit::Replica(at) => {
            attempt.seats.len() > 1 && spec.task(at.task).is_some_and(|task| builds_or_fetches(spec, task))
        }
        Unit::Group(id) => is_uneven(view, spec, id),
    }
}

fn builds_or_fetches(spec: &JobSpec, task: &TaskSpec) -> bool {
    let common = spec.common(task);
    common.process.packages.is_some() || common.pinned_inputs().iter().any(|it| it.outside().is_some())
}

/// The tasks of a group have different files, so any download can delay one of them alone.
fn is_uneven(view: &View, spec: &JobSpec, id: GroupId) -> bool {
    let Some(group) = view.groups.get(&id) else { return false };
    let has_files = |task: &TaskSpec| {
        let common = spec.common(task);
        common.process.packages.is_some()
            || common.process.container.is_some()
            || !common.pinned_inputs().is_empty()
            || !task.inputs().is_empty()
    };
    let mut tasks = spec.groups[id.number as usize].tasks.iter().filter_map(|no| spec.task(*no));
    let mut newest = group.live.iter().filter_map(|token| view.live.get(token)?.kept.last());
    // The ranks of a large group get their peers in rounds.
    group.state.peers.len() > SMALL_MAX || tasks.any(has_files) || newest.any(|it| it.size() >= LARGE_BYTES)
}

/// What holds for the ready attempts of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BarrierState {
    Open,
    Closed,
    /// The group cannot begin, and has to free its workers.
    Overdue(GroupId),
}

/// A rank that waits at a barrier.
#[derive(Debug, Clone, Copy)]
struct ReadyRank {
    /// The arrival of its last vitals.
    heard_at: u64,
    since: Tick,
}

#[derive(Debug, Default)]
pub(crate) struct Barriers {
    waiting: BTreeMap<Token, BTreeMap<WorkerId, ReadyRank>>,
    next_look: u64,
    next_proposal: u64,
}

impl Barriers {
    pub fn on_vitals(&mut self, view: &View, now: u64, tick: Tick, worker: WorkerId, all: &[Vitals]) {
        for vitals in all.iter().filter(|it| view.live.contains_key(&it.token)) {
            let Some(start) = vitals.start.as_ref().filter(|start| start.is_ready) else { continue };
            // The wait is a step without progress, so its pause is its length.
            let rank = ReadyRank { heard_at: now, since: Tick(tick.0.saturating_sub(start.quiet_ms)) };
            self.waiting.entry(vitals.token).or_default().insert(worker, rank);
        }
    }

    /// Lets the ranks behind open barriers proceed. Returns the commands for the other barriers.
    pub fn due(&mut self, view: &View, sessions: &mut Sessions, now: u64, tick: Tick) -> Vec<Command> {
        if self.waiting.is_empty() || now < self.next_look {
            return Vec::new();
        }
        self.next_look = now + LOOK_EVERY_MS;
        self.waiting.retain(|token, ranks| {
            ranks.retain(|_, rank| now <= rank.heard_at + FRESH_MS);
            !ranks.is_empty() && view.live.get(token).is_some_and(|live| is_starting(&live.attempt))
        });
        let mut commands = Vec::new();
        for (unit, attempts) in self.waiting_by_unit(view) {
            let state = match unit {
                Unit::Index(_) | Unit::Replica(_) => BarrierState::Open,
                Unit::Group(id) => self.state_of_group(view, id, tick),
            };
            if let BarrierState::Overdue(id) = state {
                let tokens = attempts_of(view, id).map(|it| it.token).collect();
                commands.push(Command::Stop { tokens, reason: StopReason::Group });
                continue;
            }
            for attempt in attempts {
                if state == BarrierState::Open && self.is_ready(attempt) {
                    self.release(sessions, attempt.token);
                } else {
                    commands.extend(self.new_readiness(attempt, tick));
                }
            }
        }
        if commands.is_empty() || now < self.next_proposal {
            return Vec::new();
        }
        self.next_proposal = now + PROPOSE_AGAIN_MS;
        commands
    }

    /// The attempts with a ready rank. A replacement counts for its group, whose barrier is open if it runs.
    fn waiting_by_unit<'v>(&self, view: &'v View) -> BTreeMap<Unit, Vec<&'v Attempt>> {
        let mut units: BTreeMap<Unit, Vec<&'v Attempt>> = BTreeMap::new();
        for attempt in self.waiting.keys().filter_map(|token| view.live.get(token)).map(|it| &it.attempt) {
            let Some(job) = view.job(attempt.at.job) else { continue };
            units.entry(Unit::starting_with(&job.spec, attempt.at, |_| false)).or_default().push(attempt);
        }
        units
    }

    fn state_of_group(&self, view: &View, id: GroupId, tick: Tick) -> BarrierState {
        if view.groups.get(&id).is_none_or(|group| group.state.is_stopping) {
            return BarrierState::Closed;
        }
        let is_incomplete = lacks_index(view, id);
        if attempts_of(view, id).any(has_started)
            || (!is_incomplete && attempts_of(view, id).all(|it| self.is_ready(it)))
        {
            return BarrierState::Open;
        }
        let Some(deadline) = self.deadline(view, id).filter(|deadline| *deadline <= tick) else {
            return BarrierState::Closed;
        };
        // An attempt that was placed in time may finish its start, within its own `start_timeout`.
        let is_too_late = |attempt: &Attempt| attempt.placed.tick > deadline && !self.is_ready(attempt);
        if is_incomplete || attempts_of(view, id).any(is_too_late) {
            BarrierState::Overdue(id)
        } else {
            BarrierState::Closed
        }
    }

    /// Until when the indices of a group can get new attempts. The time runs once the oldest attempts are ready,
    /// so no later one resets it. `None` before that.
    fn deadline(&self, view: &View, id: GroupId) -> Option<Tick> {
        let placed = attempts_of(view, id).next()?.placed.tick;
        let mut since = placed;
        for attempt in attempts_of(view, id).take_while(|it| it.placed.tick == placed) {
            let ranks = self.waiting.get(&attempt.token).filter(|_| self.is_ready(attempt))?;
            since = ranks.values().map(|rank| rank.since).fold(since, Tick::max);
        }
        Some(since.plus(MISSING_MS))
    }

    /// The ranks that neither wait at the barrier nor have passed it.
    fn late_ranks<'a>(&'a self, attempt: &'a Attempt) -> impl Iterator<Item = u32> {
        let ready = self.waiting.get(&attempt.token);
        (0_u32..).zip(&attempt.seats).filter_map(move |(rank, seat)| {
            let waits = ready.is_some_and(|ranks| ranks.contains_key(&seat.worker));
            (!waits && !attempt.has_started(rank)).then_some(rank)
        })
    }

    fn is_ready(&self, attempt: &Attempt) -> bool {
        is_starting(attempt) && self.late_ranks(attempt).next().is_none()
    }

    /// A rank that misses the instruction reports again that it is ready.
    fn release(&mut self, sessions: &mut Sessions, token: Token) {
        for worker in self.waiting.remove(&token).into_iter().flat_map(BTreeMap::into_keys) {
            sessions.send_to(worker, Instruction::Proceed { token });
        }
    }

    /// The verdict, if more ranks are ready than the log knows. Fewer only mean that some are not heard.
    fn new_readiness(&self, attempt: &Attempt, tick: Tick) -> Option<Command> {
        let since = self.waiting.get(&attempt.token)?.values().map(|rank| rank.since).min()?;
        let ready_ranks = (attempt.seats.len() - self.late_ranks(attempt).count()) as u32;
        let known = attempt.verdicts.readiness.as_ref().map_or(0, |it| it.ready_ranks);
        (ready_ranks > known && tick.since(since) >= RECORDED_AFTER_MS).then(|| {
            let late_ranks = self.late_ranks(attempt).take(Readiness::NAMED_MAX).collect();
            let finding = Finding::Ready(Readiness { ready_ranks, late_ranks });
            Command::JudgeAttempt { token: attempt.token, finding }
        })
    }
}

fn is_starting(attempt: &Attempt) -> bool {
    attempt.state == AttemptState::Starting && !attempt.is_cut()
}

/// Whether the group cannot begin, because an index waits for its next attempt.
fn lacks_index(view: &View, id: GroupId) -> bool {
    let Some((group, job)) = view.groups.get(&id).zip(view.job(id.job)) else { return false };
    let has_peer = |state: PeerState| group.state.peers.iter().any(|peer| peer.state == state);
    let is_replaced = |attempt: &Attempt| job.spec.role_of(attempt.at.task).is_some_and(|it| it.is_replaced);
    // Replacements that outlive finished indices are no beginning, and a restart would repeat those.
    let is_remainder = has_peer(PeerState::Ended) && attempts_of(view, id).all(is_replaced);
    has_peer(PeerState::Restarting) && !is_remainder
}
