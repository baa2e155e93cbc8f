//! Which attempts need a successor, which workers prepare for it, and when that ends. Out of scope: the choice of
//! the workers (`foresight`).

use super::foresight::{LeavingUnit, foresee};
use super::known::{Successor, SuccessorPhase};
use crate::view::{View, WorkerView};
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, StopReason};
use muster_model::time::Tick;
use muster_model::workers::worker::WorkerState;
use muster_state::LiveDelta;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The shortest and the longest time between two reviews, ms.
const PAUSE_MIN_MS: u64 = 100;
const PAUSE_MAX_MS: u64 = 5_000;
/// The pause is 1 ms for this many checked workers, which keeps reviews near 5 % of the leader's time.
const LOOKS_PER_MS: u64 = 25;
/// Maximum number of leaving attempts in a review. If more leave at once, few of them find room.
const LEAVING_MAX: usize = 2_048;
/// The preparation begins this long before the deadline of a drain, ms. Many tasks end before a later one.
const DRAIN_AHEAD_MS: u64 = 600_000;
/// How long workers stay prepared for an index that waits, ms. This is longer than the default backoffs of the first
/// retries. An index that still waits has lost its room.
const WAIT_MS: u64 = 60_000;
/// The time in which a proposed placement reaches the view, ms.
const PLACEMENT_MS: u64 = 2_000;

impl View {
    /// Updates [`View::successors`], if that is due.
    pub fn review_successors(&mut self, now: Tick) {
        if now < self.successors.next_review {
            return;
        }
        // 1. The next workers of the attempts that leave theirs, and of those that move.
        let workers = &self.workers;
        self.successors
            .watched
            .retain(|id| workers.get(id).is_some_and(|it| it.silent || !it.worker.takes_work()));
        if self.successors.asked.len() > workers.len() {
            self.successors.asked.retain(|id| workers.contains_key(id));
        }
        let is_quiet = self.successors.watched.is_empty() && self.evicting.is_empty();
        let units =
            if is_quiet || self.awaits_connections(now) { Vec::new() } else { self.leaving_units(now) };
        let foresight = foresee(self, &units, now);
        let mut next = foresight.workers;
        for current in self.moves.values() {
            next.insert(current.token, current.target.iter().map(|seat| seat.worker).collect());
        }
        // 2. Spares wait for the start: the ranks download first, and decide on the version of the image.
        for token in self.seatings.with_spares.values() {
            if self.live.get(token).is_some_and(|live| live.attempt.started.is_some()) {
                next.entry(*token).or_default();
            }
        }
        // 3. Earlier preparations last until the next attempt has started.
        let earlier = std::mem::take(&mut self.successors.of).into_iter();
        let mut all: BTreeMap<IndexRef, Successor> =
            earlier.filter_map(|(at, it)| Some((at, self.continued_successor(it, now)?))).collect();
        for (token, workers) in next {
            let Some(live) = self.live.get(&token).filter(|live| self.may_continue(&live.attempt)) else {
                continue;
            };
            let preparing = self.preparing_among(live, &workers);
            let successor =
                Successor { last: Arc::clone(live), phase: SuccessorPhase::Live, workers, preparing };
            all.insert(live.attempt.at, successor);
        }
        let seats: usize = all.values().map(|it| it.workers.len() + it.preparing.len()).sum();
        let looks = (foresight.looks + seats + self.successors.watched.len()) as u64;
        self.successors.next_review = now.plus((looks / LOOKS_PER_MS).clamp(PAUSE_MIN_MS, PAUSE_MAX_MS));
        self.successors.replace(all);
    }

    /// The expected workers of an index by rank, without those that have become doubtful since.
    pub(crate) fn prepared_workers(&self, at: IndexRef) -> impl Iterator<Item = WorkerId> {
        let is_sound =
            move |id: &WorkerId| self.workers.get(id).is_some_and(|it| !it.used.late && !it.used.suspect);
        self.successors.workers_of(at).iter().copied().filter(is_sound)
    }

    /// Whether workers still look for this new leader. With all of them, it chooses as the last one did.
    fn awaits_connections(&self, now: Tick) -> bool {
        self.seatings.connecting_until.is_some_and(|until| now < until)
            && self.workers.values().any(|it| !it.connected && it.worker.takes_work())
    }

    /// What will start again, in the order in which it chooses: first what has its next workers, then as in the queue.
    fn leaving_units(&self, now: Tick) -> Vec<LeavingUnit> {
        let mut groups = BTreeSet::new();
        let mut units = Vec::new();
        for live in self.leaving_attempts(now).iter().filter_map(|token| self.live.get(token)) {
            let at = live.attempt.at;
            let Some((job, common)) = self.task_of(at) else { continue };
            let group = self.group_id(at.job, at.task).filter(|_| common.restarts_group());
            if group.is_some_and(|id| !groups.insert(id)) {
                continue;
            }
            let attempts: Vec<Arc<LiveDelta>> = match group.and_then(|id| self.groups.get(&id)) {
                Some(known) => known.live.iter().filter_map(|token| self.live.get(token).cloned()).collect(),
                None => vec![Arc::clone(live)],
            };
            if attempts.iter().any(|live| self.has_files(live)) {
                units.push(LeavingUnit { at, class: job.class(at.job, at.task), group, attempts });
            }
        }
        // A replaced member is part of its group, if that restarts too.
        units.retain(|it| {
            it.group.is_some() || self.group_id(it.at.job, it.at.task).is_none_or(|id| !groups.contains(&id))
        });
        units.sort_by_cached_key(|it| (self.successors.workers_of(it.at).is_empty(), it.class, it.at));
        units
    }

    /// The attempts that lose a worker, and that have no target.
    fn leaving_attempts(&self, now: Tick) -> BTreeSet<Token> {
        let mut tokens: BTreeSet<Token> =
            self.evicting.values().flatten().copied().take(LEAVING_MAX).collect();
        for id in self.successors.watched.iter().filter(|id| is_leaving(&self.workers[*id], now)) {
            if tokens.len() >= LEAVING_MAX {
                break;
            }
            for attempt in self.tokens_of(*id).filter_map(|token| Some(&self.live.get(&token)?.attempt)) {
                if !tokens.contains(&attempt.token) && (attempt.is_cut() || attempt.lives_on(*id)) {
                    tokens.insert(attempt.token);
                }
            }
        }
        tokens.retain(|token| {
            let attempt = self.live.get(token).map(|live| &live.attempt);
            attempt.is_some_and(|it| self.may_continue(it) && !self.moves.contains_key(&it.at))
        });
        tokens
    }

    /// Whether another attempt would follow an interruption at once. A replica is replaced by another job.
    fn may_continue(&self, attempt: &Attempt) -> bool {
        let is_final = |reason: StopReason| {
            matches!(
                reason,
                StopReason::Cancel | StopReason::GroupEnd | StopReason::Hold | StopReason::Budget
            )
        };
        !attempt.stop.is_some_and(is_final)
            && self.jobs.get(&attempt.at.job).is_some_and(|job| {
                !job.held
                    && job.spec.replica.is_none()
                    && job.spec.batch.as_deref().is_none_or(|batch| !batch.no_requeue)
            })
    }

    /// Whether a new worker would have to download or build anything.
    fn has_files(&self, live: &LiveDelta) -> bool {
        let Some((job, common)) = self.task_of(live.attempt.at) else { return false };
        common.reuse.tree.or(job.spec.workdir).is_some()
            || common.process.container.is_some()
            || common.process.packages.is_some()
            || !(live.inputs.is_empty() && live.kept.is_empty() && common.pinned_inputs().is_empty())
    }

    /// The spares, and those of the next `workers` that lack something.
    fn preparing_among(&self, live: &LiveDelta, workers: &[WorkerId]) -> BTreeMap<WorkerId, Option<u32>> {
        if !self.has_files(live) {
            return BTreeMap::new();
        }
        let mut equipped: BTreeSet<WorkerId> = BTreeSet::new();
        if !workers.is_empty() && !self.ranks_lack_shards(live, workers.len()) {
            equipped.extend(live.attempt.seats.iter().map(|seat| seat.worker));
        }
        let mut all: BTreeMap<WorkerId, Option<u32>> =
            self.spares_of(live.attempt.at).iter().map(|id| (*id, None)).collect();
        all.extend(workers.iter().copied().zip((0..).map(Some)).filter(|(id, _)| !equipped.contains(id)));
        let user = self.jobs.get(&live.attempt.at.job).map_or("", |job| job.user.as_str());
        all.retain(|id, _| self.workers.get(id).is_none_or(|it| it.worker.may_hold_files_of(user)));
        all
    }

    /// Whether the workers that stay should fetch the shards of the other ranks. Unless a worker is lost, a newer save
    /// is likely, and the downloads would only slow it. Ranks that have not started are getting them already.
    fn ranks_lack_shards(&self, live: &LiveDelta, ranks: usize) -> bool {
        let seats = &live.attempt.seats;
        let spec = self.task_of(live.attempt.at).and_then(|(_, common)| common.checkpoint.as_deref());
        let gets_all = ranks != seats.len() || spec.is_none_or(|spec| !spec.is_unmerged);
        let mut workers = seats.iter().filter_map(|seat| self.workers.get(&seat.worker));
        gets_all
            && live.attempt.started.is_some()
            && !live.kept.is_empty()
            && workers.any(|it| it.worker.state == WorkerState::Lost)
    }

    /// What is left of a successor if no live attempt asks for it again.
    fn continued_successor(&self, mut successor: Successor, now: Tick) -> Option<Successor> {
        let at = successor.last.attempt.at;
        self.jobs.get(&at.job).filter(|job| !job.held)?;
        match successor.phase {
            SuccessorPhase::Live => match self.live.get(&successor.last.attempt.token) {
                // The member for which its group restarts has ended first.
                Some(live) if live.attempt.stop == Some(StopReason::Group) => {}
                Some(_) => return None,
                None => successor.phase = SuccessorPhase::Waiting { since: now, unlisted: None },
            },
            SuccessorPhase::Waiting { since, unlisted } => {
                let group = self.group_id(at.job, at.task).and_then(|id| self.groups.get(&id));
                let awaits_peers = group.is_some_and(|group| group.state.is_stopping);
                let since = if awaits_peers { now } else { since };
                let unlisted =
                    if awaits_peers || self.is_pending(at) { None } else { unlisted.or(Some(now)) };
                if now.since(since) > WAIT_MS || unlisted.is_some_and(|from| now.since(from) > PLACEMENT_MS) {
                    return None;
                }
                successor.phase = SuccessorPhase::Waiting { since, unlisted };
            }
            SuccessorPhase::Placed(token) => {
                let attempt = &self.live.get(&token).filter(|live| live.attempt.started.is_none())?.attempt;
                let mut used: BTreeSet<WorkerId> = attempt.seats.iter().map(|seat| seat.worker).collect();
                used.extend(self.spares_of(at));
                successor.preparing.retain(|id, _| used.contains(id));
            }
        }
        Some(successor)
    }
}

/// Whether the attempts on the worker will probably have to continue elsewhere. A silent worker counts already,
/// because the shortest lease ends with its loss.
fn is_leaving(known: &WorkerView, now: Tick) -> bool {
    let deadline = known.worker.drain.as_ref().and_then(|drain| drain.deadline);
    known.silent
        || known.worker.state == WorkerState::Lost
        || known.worker.goes()
        || deadline.is_some_and(|deadline| deadline <= now.plus(DRAIN_AHEAD_MS))
}
