//! The planted bugs of a contest. They change what the leader sees or decides, so they need nothing of the
//! scheduler.

use super::teams::ContestTeams;
use crate::harm::workload::GPUS;
use crate::mutations::Plant;
use crate::reference::Place;
use crate::replicas::member::Origin;
use crate::world::World;
use muster_model::command::{Command, Placement};
use muster_model::cost::accounting::price::PRICE_LABEL;
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::StopReason;
use muster_model::jobs::placement::Seat;
use muster_model::training::moves::MoveStep;
use muster_state::{Delta, State};

impl World {
    /// Changes a decision before it enters the log.
    pub(crate) fn plant_in_contest(&self, mut command: Command) -> Command {
        let state = &self.members[self.most_applied()].state;
        match &mut command {
            Command::ApplyPlan { placements } if self.planted.is(Plant::PreemptorTakesAll) => {
                let preemptors = &self.oracle.harm.contest.preemptors;
                if let Some(first) = placements.first_mut().filter(|it| preemptors.contains(&it.at.job)) {
                    take_all_free_workers(state, &ContestTeams::of(self.options.seed), first);
                }
            }
            Command::Move(step) if self.planted.is(Plant::KeepsGrowth) => {
                if let MoveStep::Begin { moves, .. } = &mut **step {
                    moves.retain(|it| {
                        state.attempt(it.token).is_none_or(|attempt| attempt.seats.len() <= it.target.len())
                    });
                }
            }
            Command::Preempt { at, tokens }
                if self.planted.is(Plant::JudgesQuotaEarly) && self.needs_inner_stop(state, *at, tokens) =>
            {
                tokens.clear();
            }
            _ => {}
        }
        command
    }

    /// The leader sees one GPU model, and no prices.
    pub(crate) fn plant_in_machines(&self, delta: &mut Delta) {
        if !self.planted.is(Plant::MovesAnywhere) {
            return;
        }
        for worker in delta.workers.iter_mut().filter_map(|(_, worker)| worker.as_mut()) {
            worker.spec.labels.remove(PRICE_LABEL);
            worker.spec.devices.iter_mut().for_each(|gpu| "H100-80GB".clone_into(&mut gpu.model));
        }
    }

    /// While a task stops for its move, a waiting one of its queue counts on that quota, and preempts by its priority.
    pub(super) fn plant_preemptions_during_moves(&mut self, m: usize) {
        let Some(leader) = self.cluster.leader.filter(|_| self.planted.is(Plant::MoveFreesQuota)) else {
            return;
        };
        let state = &self.members[m].state;
        let teams = ContestTeams::of(self.options.seed);
        let preemption = state.live().filter(|it| it.stop == Some(StopReason::MakeRoom)).find_map(|mover| {
            let queue = &state.job(mover.at.job)?.spec.queue;
            let mut jobs =
                state.jobs().filter(|job| job.spec.queue == *queue && teams.limit(queue) < u32::MAX);
            jobs.find_map(|job| {
                let mut indices =
                    (0..job.spec.tasks[0].count()).map(|index| IndexRef::new(job.id, TaskNo(0), index));
                let at = indices.find(|at| self.oracle.reference.place(*at) == Some(Place::Waiting))?;
                let is_lower = |other: IndexRef| {
                    state
                        .job(other.job)
                        .is_some_and(|it| it.spec.queue != *queue && it.spec.priority < job.spec.priority)
                };
                let victim = state.live().find(|it| !it.is_cut() && is_lower(it.at))?;
                Some(Command::Preempt { at, tokens: vec![victim.token] })
            })
        });
        if let Some(command) = preemption {
            self.propose(leader, vec![command], Origin::NoCaller);
        }
    }

    /// Whether the index exceeds the quota of its parent now, and still preempts outside of that.
    fn needs_inner_stop(&self, state: &State, at: IndexRef, tokens: &[Token]) -> bool {
        let teams = ContestTeams::of(self.options.seed);
        let top_of = |at: IndexRef| Some((*teams.path(&state.job(at.job)?.spec.queue).last()?).clone());
        let (Some(top), Some(job)) = (top_of(at), state.job(at.job)) else { return false };
        let is_inner = |other: IndexRef| top_of(other).is_some_and(|it| it.name == top.name);
        let in_use: usize = state
            .live()
            .filter(|it| is_inner(it.at))
            .flat_map(|it| &it.seats)
            .map(|seat| seat.devices.len())
            .sum();
        let common = job.common(at.task);
        let is_outer = |token: &Token| state.attempt(*token).is_some_and(|it| !is_inner(it.at));
        top.quota > 0
            && in_use as u32 + common.resources.gpu_count() * common.ranks() > top.quota
            && tokens.iter().any(is_outer)
    }
}

/// Gives an elastic gang its largest size. Apply then refuses the later placements of the plan.
fn take_all_free_workers(state: &State, teams: &ContestTeams, placement: &mut Placement) {
    let Some(job) = state.job(placement.at.job) else { return };
    let common = job.common(placement.at.task);
    // Apply would refuse this placement too, and the leader would repeat it without an end.
    let is_limited = teams.limit(&job.spec.queue) < u32::MAX || job.spec.budget.is_some();
    let Some(gang) = common.gang.as_ref().filter(|_| !is_limited) else { return };
    let count = common.resources.gpu_count() as usize;
    let mut seats = placement.seats.clone();
    for worker in state.workers().filter(|it| placement.seats.iter().all(|seat| seat.worker != it.id)) {
        let used = state.used(worker.id);
        let free: Vec<u16> =
            (0..GPUS as u16).filter(|device| used.device(*device).milli == 0).take(count).collect();
        if free.len() == count {
            seats.push(Seat::whole(worker.id, &free));
        }
    }
    seats.truncate(gang.largest_size(seats.len()).unwrap_or(placement.seats.len()));
    seats.sort_by_key(|seat| seat.worker);
    placement.seats = seats;
}
