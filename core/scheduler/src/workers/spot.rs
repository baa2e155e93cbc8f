//! Chooses between spot, on-demand and waiting for tasks with a deadline: applies the policy in
//! `spot` to the leader's observations of its pools.
//!
//! Every ten minutes the leader checks for each pool of spot workers whether one of them is ready,
//! busy or not. Only the leader stores these observations, so a new leader starts with typical
//! values.
//!
//! If workers have a price, a task only waits for spot pools that are cheaper. Without prices, spot
//! pools are assumed to be cheaper.
//!
//! Out of scope: moving running tasks.

use super::capacity_index::CapacityIndex;
use super::feasible::fits_empty;
use super::ranking::Ask;
use crate::plan::Cycle;
use crate::view::View;
use crate::workers::spot_pools::Outlook;
use crate::workers::spot_pools::Pool;
use muster_model::command::Placement;
use muster_model::compat::version::CURRENT;
use muster_model::cost::accounting::price::price_of;
use muster_model::ids::IndexRef;
use muster_model::jobs::job_spec::Deadline;
use muster_model::time::Tick;
use muster_model::workers::spot::{Choice, History, LOOK_MS, RESTART_MS, Runs, Standing, choose};
use muster_model::workers::worker::WorkerSpec;
use std::cmp::Reverse;

/// Maximum number of indices with a deadline in one cycle. Further ones wait for the next cycle.
pub(crate) const DEADLINES_MAX: usize = 4_096;

/// The constraint of a task with `spot: require`.
pub(crate) const SPOT: &str = "worker.spot";
/// The constraint of a task with `spot: avoid`.
pub(crate) const ON_DEMAND: &str = "!worker.spot";

/// The state of a waiting index for the policy, from its submission time and saved run time.
pub(crate) fn standing(deadline: &Deadline, submitted: Tick, worked_ms: u64, now: Tick) -> Standing {
    Standing {
        left_ms: submitted.plus(deadline.within_ms).since(now),
        // The task takes longer than expected, so the remaining time is unknown.
        work_ms: deadline.work_ms.saturating_sub(worked_ms).max(LOOK_MS.min(deadline.work_ms)),
        restart_ms: RESTART_MS,
        runs: Runs::Nothing,
    }
}

/// Whether the task would wait for a spot worker with typical availability. Used for explanations
/// and autoscaling.
pub(crate) fn would_wait(task: &Standing) -> bool {
    choose(&History::default(), false, task) == Choice::Wait
}

impl View {
    /// Samples the availability of spot workers. Called every [`LOOK_MS`].
    pub fn look_at_spot(&mut self) {
        let workers = self.workers.values().filter(|w| w.worker.spec.spot && Self::is_usable(w));
        let ready = workers.map(|w| w.worker.spec.pool.as_str()).collect();
        self.spot.look(&ready);
    }
}

impl Cycle {
    pub(crate) fn outlook(&mut self, view: &View, ask: &Ask) -> Outlook {
        if let Some(outlook) = self.outlooks.get(ask) {
            return outlook.clone();
        }
        let only = |text: &str| {
            let mut ask = ask.clone();
            ask.constraints.push(text.to_owned());
            ask
        };
        let mut could =
            |spec: &WorkerSpec| fits_empty(&ask.resources, spec) && self.facts.hold_of_kind(ask, spec);
        let price = |spec: &WorkerSpec| price_of(spec, &view.fleet, CURRENT.rules());
        let pools: Vec<&Pool> = view.spot.spot.values().filter(|pool| could(&pool.like)).collect();
        let others = view.spot.on_demand.values().filter(|spec| price(spec).is_some() && could(spec));
        let on_demand = others.filter_map(price).min();
        let spot = pools.iter().filter_map(|pool| price(&pool.like)).min();
        let is_dearer = spot.zip(on_demand).is_some_and(|(spot, on_demand)| spot >= on_demand);
        let histories = pools.iter().map(|pool| &pool.history).filter(|_| !is_dearer);
        let history = histories.min_by_key(|h| (h.age(false), Reverse(h.spells_milli(LOOK_MS * 1_000))));
        let outlook = Outlook { spot: only(SPOT), on_demand: only(ON_DEMAND), history: history.cloned() };
        self.outlooks.insert(ask.clone(), outlook.clone());
        outlook
    }

    /// The placement of an index with a deadline. `None` if it does not fit, or if it is better to
    /// wait for a spot worker.
    pub(crate) fn place_in_time(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        (outlook, deadline): (&Outlook, &Deadline),
        at: IndexRef,
    ) -> Option<Placement> {
        let worked = view.worked.get(&at).copied().unwrap_or(0);
        let task = standing(deadline, view.jobs.get(&at.job)?.submitted, worked, view.tick);
        let Outlook { spot, on_demand, history } = outlook;
        if let Some(history) = history {
            if choose(history, true, &task) == Choice::Spot
                && let Some(placement) = self.place(view, board, spot, at)
            {
                return Some(placement);
            }
            if choose(history, false, &task) == Choice::Wait {
                return None;
            }
        }
        // Without a free on-demand worker, a spot worker is the better choice than none.
        self.place(view, board, on_demand, at).or_else(|| self.place(view, board, spot, at))
    }
}
