//! A preempted gang continues on the workers that are left, if they suffice. Its turn comes after the tasks that
//! outrank it and before all others, so it needs no record of the seats that the preemption has taken, and takes
//! none of them back after a failover.

use super::known::ShrinkingGang;
use crate::gang::kept::Purpose;
use crate::plan::{Cycle, Policy};
use crate::queues::turns::{Turn, Turns};
use crate::remembered::Preemptor;
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::feasible::can_take;
use muster_model::command::Placement;
use muster_model::ids::WorkerId;
use muster_model::queues::Claim;
use muster_model::time::Tick;
use muster_model::training::seating::KEEP_MS;

/// How long a gang keeps its workers beyond its grace period while it stores its last save, ms. An outage of the
/// store must not leave them idle.
const STORING_MAX_MS: u64 = 6 * KEEP_MS;

impl View {
    /// Begins a cycle: the preempted gangs that still have a claim on their workers.
    pub(crate) fn shrinking_gangs(&mut self, now: Tick) -> Vec<ShrinkingGang> {
        let seatings = &self.seatings.of;
        self.elastic.shrinking.retain(|at| seatings.get(at).is_some_and(|it| now < it.shrinks_until));
        let attempts = self.elastic.storing.iter().filter_map(|token| self.live.get(token));
        let storing =
            attempts.map(|live| ShrinkingGang { at: live.attempt.at, storing: Some(live.attempt.token) });
        let waiting = self.elastic.shrinking.iter().map(|at| ShrinkingGang { at: *at, storing: None });
        storing.chain(waiting).collect()
    }
}

impl Cycle {
    /// Serves the preempted gangs that come before the `next` turn, or all of them.
    pub(crate) fn shrink_gangs(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        turns: &mut Turns<'_>,
        next: Option<&Turn<'_>>,
        policy: &Policy,
        placements: &mut Vec<Placement>,
    ) {
        if self.shrinking.is_empty() {
            return;
        }
        let claim = next.map(|it| {
            Claim::new(&turns.tree, it.queue, it.opened.job.spec.priority, it.opened.asked.clone())
        });
        for gang in std::mem::take(&mut self.shrinking) {
            let at = gang.at;
            let Some(job) = view.jobs.get(&at.job).filter(|job| !job.held) else { continue };
            let queue = turns.tree.number(&job.spec.queue);
            if claim.as_ref().is_some_and(|claim| claim.outranks(&turns.tree, queue, job.spec.priority)) {
                self.shrinking.push(gang);
                continue;
            }
            let Some(workers) = self.workers_left(view, gang) else { continue };
            if gang.storing.is_some() {
                self.keep_on(view, board, &mut turns.tree, (at, Purpose::Ranks), &workers);
            } else if !self.first_turns.served.contains(&at) && placements.iter().all(|it| it.at != at) {
                self.serve_first(view, board, turns, [&Preemptor { at, workers }], policy, placements);
            }
        }
    }

    /// The workers of the gang that still have room for a rank. `None` if they are too few, or its time is over.
    fn workers_left(&mut self, view: &View, gang: ShrinkingGang) -> Option<Vec<WorkerId>> {
        let (_, common) = view.task_of(gang.at)?;
        let mut workers: Vec<WorkerId> = match gang.storing {
            Some(token) => {
                let attempt = &view.live.get(&token)?.attempt;
                let until = attempt.asked?.tick.plus(common.stop.grace_ms).plus(STORING_MAX_MS);
                if until <= self.now {
                    return None;
                }
                self.plan_again_at(until);
                attempt.seats.iter().map(|seat| seat.worker).collect()
            }
            None => view.seatings.of.get(&gang.at)?.workers.clone(),
        };
        workers.retain(|id| {
            let known = view.workers.get(id).filter(|it| view.may_keep(gang.at, it));
            known.is_some_and(|it| can_take(&common.resources, &it.worker.spec, self.used_now(view, *id)))
        });
        common.gang.as_ref()?.largest_size(workers.len()).map(|_| workers)
    }
}
