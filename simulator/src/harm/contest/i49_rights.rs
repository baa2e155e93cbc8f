//! I49: no queue stays below its quota with work that could start, while another holds workers that it may take back.
//! Nor does one stay below its share beside a gang that has grown beyond its own.
//!
//! It judges only a cluster in which nothing has changed for a long time, and tries all sets of stops. Where the order
//! of two rights would matter, it decides for the product.

use super::teams::{ContestTeams, Team};
use crate::harm::i42_evictions::described;
use crate::harm::workload::GPUS;
use crate::reference::Place;
use crate::world::World;
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::gang::Gang;
use muster_model::training::moves::MovePurpose;
use muster_state::State;
use std::collections::BTreeMap;

/// The time without a change after which a cluster is at rest, ms. A growth waits for a pause, for further workers
/// and for a save.
const REST_MS: u64 = 40_000;

/// A live attempt.
struct Holding<'a> {
    attempt: &'a Attempt,
    team: &'a str,
    /// On each worker.
    gpus: u32,
    /// Its gang, if that can shrink now.
    shrinkable: Option<&'a Gang>,
}

/// A waiting index, or the next step of a running gang.
struct Demand<'a> {
    at: IndexRef,
    team: &'a str,
    workers: u32,
    gpus: u32,
    growing: Option<&'a Attempt>,
}

/// How holders give way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Preemption,
    Shrinking,
}

/// A cluster at rest.
struct Standing<'a> {
    state: &'a State,
    teams: ContestTeams,
    holdings: Vec<Holding<'a>>,
    demands: Vec<Demand<'a>>,
}

pub(super) fn check(world: &mut World, m: usize) {
    let harm = &world.oracle.harm;
    let rests_since = harm.contest.changed.max(harm.calm.since).max(harm.calm.failed_at);
    // One look is enough, because nothing changes afterwards.
    if world
        .now
        .checked_sub(rests_since + REST_MS)
        .is_none_or(|late_ms| late_ms >= crate::harm::WATCH_EVERY_MS)
    {
        return;
    }
    let Some(standing) = Standing::of(world, m) else { return };
    let denied = standing.demands.iter().find_map(|demand| Some((demand.at, standing.denied_right(demand)?)));
    let live: Vec<String> =
        standing.holdings.iter().map(|it| format!("{} {}", it.team, described(it.attempt))).collect();
    let teams = standing.teams;
    world.oracle.seen.insert("RightsJudged".to_owned());
    if let Some((at, way)) = denied {
        world.violate(format!(
            "I49: {at:?} has lacked workers for {REST_MS} ms that it may take back by {way:?}; live: {live:?}; {teams:?}"
        ));
    }
}

impl<'a> Standing<'a> {
    /// `None` if a user or a server has a hand in what waits.
    fn of(world: &'a World, m: usize) -> Option<Self> {
        let state = &world.members[m].state;
        let harm = &world.oracle.harm;
        let is_open = |job: &JobId| state.job(*job).is_some_and(|it| !it.state().is_terminal());
        if harm.touched.iter().any(is_open)
            || !harm.unanswered.is_empty()
            || state.live().any(|it| it.started.is_none() || it.is_cut())
        {
            return None;
        }
        let mut standing = Self {
            state,
            teams: ContestTeams::of(world.options.seed),
            holdings: Vec::new(),
            demands: Vec::new(),
        };
        for job in state.jobs().filter(|job| is_open(&job.id)) {
            let spec = world.oracle.reference.spec(job.id)?;
            let task = &spec.tasks[0];
            let common = spec.common(task);
            let team = spec.queue.as_str();
            let gpus = common.resources.gpu_count();
            for at in (0..task.count()).map(|index| IndexRef::new(job.id, TaskNo(0), index)) {
                if world.oracle.reference.place(at) == Some(Place::Waiting) {
                    standing.demands.push(Demand { at, team, workers: common.ranks(), gpus, growing: None });
                }
                let Some(attempt) = state.attempt_of(at) else { continue };
                // Whether the program saves, and has ever started over, is the matter of I47.
                let mover = state.mover(attempt.token)?;
                let is_mobile = |purpose| {
                    attempt.progress.committed.is_some() && mover.obstacle(purpose, state.tick()).is_none()
                };
                let gang = common.gang.as_deref();
                standing.holdings.push(Holding {
                    attempt,
                    team,
                    gpus,
                    shrinkable: gang.filter(|_| is_mobile(MovePurpose::Shrink)),
                });
                let size = attempt.seats.len();
                let next =
                    gang.and_then(|gang| (size + 1..=gang.max as usize).find(|larger| gang.takes(*larger)));
                let has_failed = state.seating(at).is_some_and(|it| it.size_max.is_some());
                let is_quick = mover.start_ms() * 10 < REST_MS / 2;
                if let Some(next) = next.filter(|_| {
                    is_mobile(MovePurpose::Grow) && is_quick && !has_failed && spec.budget.is_none()
                }) {
                    standing.demands.push(Demand {
                        at,
                        team,
                        workers: (next - size) as u32,
                        gpus,
                        growing: Some(attempt),
                    });
                }
            }
        }
        Some(standing)
    }

    fn denied_right(&self, demand: &Demand<'_>) -> Option<Way> {
        // Another waiting task may have reserved the workers, if it is of this team or has a right of its own.
        let mut others = self.demands.iter().filter(|it| it.at.job != demand.at.job && it.growing.is_none());
        let is_owed = self.fits_own_quota(demand);
        if others.any(|it| it.team == demand.team || !is_owed || self.fits_own_quota(it)) {
            return None;
        }
        [Way::Preemption, Way::Shrinking].into_iter().find(|way| self.has_way(demand, *way, &mut Vec::new()))
    }

    fn fits_own_quota(&self, demand: &Demand<'_>) -> bool {
        let sizes: Vec<usize> = self.holdings.iter().map(|it| it.attempt.seats.len()).collect();
        self.teams
            .path(demand.team)
            .iter()
            .any(|team| self.use_of(team, &sizes) + demand.workers * demand.gpus <= team.quota)
    }

    /// Tries all sizes of the holdings after those in `sizes`. A preempted one has 0.
    fn has_way(&self, demand: &Demand<'_>, way: Way, sizes: &mut Vec<usize>) -> bool {
        let Some(holding) = self.holdings.get(sizes.len()) else {
            return self.is_rightful(demand, way, sizes) && self.has_room(demand, sizes);
        };
        let whole = holding.attempt.seats.len();
        let mut options = vec![whole];
        match way {
            _ if holding.team == demand.team => {}
            Way::Preemption => {
                options.extend(self.teams.get(holding.team).filter(|it| it.is_preemptible).map(|_| 0))
            }
            Way::Shrinking => options
                .extend((1..whole).filter(|size| holding.shrinkable.is_some_and(|gang| gang.takes(*size)))),
        }
        options.into_iter().any(|size| {
            sizes.push(size);
            let found = self.has_way(demand, way, sizes);
            sizes.pop();
            found
        })
    }

    /// The GPUs of the team and those below it, if the holdings have these sizes.
    fn use_of(&self, team: &Team, sizes: &[usize]) -> u32 {
        let own = self
            .holdings
            .iter()
            .zip(sizes)
            .filter(|(it, _)| self.teams.path(it.team).iter().any(|it| it.name == team.name));
        own.map(|(it, size)| it.gpus * *size as u32).sum()
    }

    /// Whether each holding that is smaller in `sizes` owes that to the demand.
    fn is_rightful(&self, demand: &Demand<'_>, way: Way, sizes: &[usize]) -> bool {
        let whole: Vec<usize> = self.holdings.iter().map(|it| it.attempt.seats.len()).collect();
        let asked = demand.workers * demand.gpus;
        let mut giving = (0..sizes.len()).filter(|at| sizes[*at] < whole[*at]).peekable();
        let is_within_limits = self
            .teams
            .path(demand.team)
            .iter()
            .all(|it| it.may_borrow || self.use_of(it, sizes) + asked <= it.quota);
        // Only a preemption is judged after the stops that it causes.
        let judged = if way == Way::Preemption { sizes } else { &whole };
        giving.peek().is_some()
            && is_within_limits
            && giving.all(|at| {
                let team = self.holdings[at].team;
                let own = self.teams.apart(demand.team, team);
                let other = self.teams.apart(team, demand.team);
                let is_owed = own.iter().any(|it| it.quota > 0)
                    && own.iter().all(|it| it.quota == 0 || self.use_of(it, judged) + asked <= it.quota);
                let keeps_quota = other.iter().all(|it| self.use_of(it, sizes) >= it.quota);
                let has_share =
                    way == Way::Shrinking && self.is_owed_by_share(demand, (&own, &whole), (&other, sizes));
                keeps_quota && (is_owed || has_share)
            })
    }

    /// Whether the demand's side is below its share before, and the other side has its own afterwards.
    fn is_owed_by_share(
        &self,
        demand: &Demand<'_>,
        (own, before): (&[&Team], &[usize]),
        (other, after): (&[&Team], &[usize]),
    ) -> bool {
        let (Some(own_side), Some(other_side)) = (own.last(), other.last()) else { return false };
        let asked = f64::from(demand.workers * demand.gpus);
        let is_step_within =
            own.first().is_some_and(|it| f64::from(self.use_of(it, before)) + asked <= self.share_of(it));
        f64::from(self.use_of(own_side, before)) + 0.01 < self.share_of(own_side)
            && f64::from(self.use_of(other_side, after)) >= self.share_of(other_side)
            && (demand.growing.is_none() || is_step_within)
    }

    /// In GPUs.
    fn share_of(&self, team: &Team) -> f64 {
        let with_work = self.holdings.iter().map(|it| it.team).chain(self.demands.iter().map(|it| it.team));
        let active: BTreeMap<&str, &Team> =
            with_work.flat_map(|it| self.teams.path(it)).map(|it| (it.name, it)).collect();
        let weights: u32 = active.values().filter(|it| it.parent == team.parent).map(|it| it.weight).sum();
        let whole = match team.parent.and_then(|name| self.teams.get(name)) {
            Some(parent) => self.share_of(parent),
            None => f64::from(GPUS) * self.state.workers().count() as f64,
        };
        whole * f64::from(team.weight) / f64::from(weights)
    }

    /// Whether enough workers have the GPUs if each holding keeps only its first seats.
    fn has_room(&self, demand: &Demand<'_>, sizes: &[usize]) -> bool {
        let model = |id: WorkerId| self.state.worker(id).map(|it| &it.spec.devices[0].model);
        let is_free = |id: WorkerId| {
            let there = self
                .holdings
                .iter()
                .zip(sizes)
                .filter(|(it, size)| it.attempt.seats[..**size].iter().any(|seat| seat.worker == id));
            there.map(|(it, _)| it.gpus).sum::<u32>() + demand.gpus <= GPUS
        };
        let is_gain = |id: WorkerId| {
            demand.growing.is_none_or(|gang| {
                gang.seat_on(id).is_none() && gang.seats.iter().any(|seat| model(seat.worker) == model(id))
            })
        };
        self.state.workers().filter(|it| is_free(it.id) && is_gain(it.id)).count() >= demand.workers as usize
    }
}
