//! What elastic gangs reserve of their budgets. A submission reserves for the least size, and the further workers
//! follow from the live attempts, so a gang that shrinks or ends frees them by itself.

use crate::{Job, State};
use muster_model::cost::accounting::price::cost_of_time;
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::placement::Seat;
use muster_model::time::Tick;
use muster_model::training::mobility::Mover;

/// What the gangs of a job that are above their `min` cost until their time limits, in millionths of a USD.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ElasticCost {
    pub least: u64,
    pub further: u64,
}

impl State {
    pub(crate) fn elastic_cost(&self, job: &Job, now: Tick) -> ElasticCost {
        let mut cost = ElasticCost::default();
        if job.spec.commons.iter().all(|it| it.gang.is_none()) {
            return cost;
        }
        for attempt in self.live_of_job(job.id).filter(|it| self.is_above_least_size(it)) {
            let Some(mover) = self.mover(attempt.token) else { continue };
            let (least, further) = attempt.seats.split_at(mover.common.ranks() as usize);
            let left_ms = mover.left_ms(now);
            cost.least = cost.least.saturating_add(self.cost_of_seats(&mover, least, left_ms));
            cost.further = cost.further.saturating_add(self.cost_of_seats(&mover, further, left_ms));
        }
        cost
    }

    pub(crate) fn is_above_least_size(&self, attempt: &Attempt) -> bool {
        let least = self.job(attempt.at.job).map(|job| job.common(attempt.at.task).ranks() as usize);
        !attempt.is_storing() && least.is_some_and(|least| attempt.seats.len() > least)
    }

    /// Whether all budgets of the gang have room for what it costs more on `target`.
    pub(crate) fn affords_growth(&self, mover: &Mover<'_>, target: &[Seat], now: Tick) -> bool {
        let present = self.cost_of_seats(mover, &mover.attempt.seats, mover.left_ms(now));
        let added = self.cost_of_seats(mover, target, mover.next_limit_ms(now)).saturating_sub(present);
        let job = self.job(mover.attempt.at.job);
        added == 0 || job.is_some_and(|job| self.budgets_of(job).all(|(_, row)| row.admits(added)))
    }

    /// As for a submission, a task without a time limit and a worker without a price have no forecast.
    fn cost_of_seats(&self, mover: &Mover<'_>, seats: &[Seat], ms: Option<u64>) -> u64 {
        let cpu_milli = mover.common.resources.cpu_milli;
        let price: u64 = seats.chunks(1).filter_map(|seat| self.price_of_seats(seat, cpu_milli)).sum();
        cost_of_time(price, ms.unwrap_or(0))
    }
}
