//! What the cluster needs of an attempt that writes or stores its last save: by when its seats were promised to
//! others, and whether its next attempt has a place. Out of scope: the reservations of waiting tasks. Their start is
//! an estimate, which is not worth a save.

use crate::exclusions::{Exclusions, KnownView};
use crate::view::View;
use crate::workers::facts::Facts;
use crate::workers::feasible::{can_take, fits_empty};
use crate::workers::ranking::Ask;
use muster_model::jobs::attempt::{Attempt, STOP_SLACK_MS, TERM_TO_KILL_MS};
use muster_model::queues::reservation::Reservation;
use muster_model::time::Tick;
use muster_model::training::last_save::GraceLimit;
use muster_model::training::seating::LENT_GRACE_MS;

/// Where the next attempt of an index could run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoomForNext {
    Free,
    /// Other tasks use the workers that suit it.
    Taken,
    Missing,
}

impl View {
    /// The latest end of the grace period of a stopping attempt, if a queue or a promise limits it. `timeout`: the
    /// end of its time limit.
    #[must_use]
    pub fn grace_limit(&self, attempt: &Attempt, timeout: Option<Tick>) -> Option<(Tick, GraceLimit)> {
        let (job, _) = self.task_of(attempt.at)?;
        let queue = job.spec.queue.as_str();
        let asked = attempt.asked?.tick;
        let mut limits = Vec::new();
        if let Some((timeout, ms)) = timeout.zip(self.specs.time_limits(queue).max_grace_ms) {
            limits.push((timeout.plus(ms), GraceLimit::MaxGrace));
        }
        if self.seatings.of.values().any(|seating| seating.has_lent_to(attempt)) {
            limits.push((asked.plus(LENT_GRACE_MS), GraceLimit::Spare));
        }
        for reservation in self.reservations.values() {
            let is_for_others = reservation.queue.as_deref() != Some(queue);
            if is_for_others && asked < reservation.start.tick && self.has_seat_in(attempt, reservation) {
                let end = reservation.start.tick.0.saturating_sub(TERM_TO_KILL_MS + STOP_SLACK_MS);
                limits.push((Tick(end), GraceLimit::Reservation));
            }
        }
        limits.into_iter().min_by_key(|(end, _)| *end)
    }

    fn has_seat_in(&self, attempt: &Attempt, reservation: &Reservation) -> bool {
        let mut workers = attempt.seats.iter().filter_map(|seat| self.workers.get(&seat.worker));
        workers.any(|it| reservation.workers.contains(&it.worker.spec.name))
    }

    /// Whether enough workers could take the attempt that follows this one. Quotas and the topology of a gang do
    /// not count.
    #[must_use]
    pub fn room_for_next(&self, attempt: &Attempt) -> RoomForNext {
        let Some((job, common)) = self.task_of(attempt.at).filter(|(job, _)| !job.held) else {
            return RoomForNext::Missing;
        };
        let needed = common.gang.as_ref().map_or(1, |gang| gang.min as usize);
        let mut facts = Facts::default();
        let known = KnownView::new(self, attempt.at.job);
        let excluded = Exclusions::of_task(&known, &mut facts, &job.spec, common, self.tick);
        let ask = Ask::of(common);
        let (mut suitable, mut free) = (0, 0);
        for (id, it) in &self.workers {
            let spec = &it.worker.spec;
            if !Self::is_usable(it)
                || excluded.forbids(*id)
                || !fits_empty(&common.resources, spec)
                || !facts.hold(&ask, *id, spec)
            {
                continue;
            }
            suitable += 1;
            // The ranks of a gang that have ended give their seats back with the attempt.
            let is_own = attempt.seat_on(*id).is_some();
            free += usize::from(is_own || can_take(&common.resources, spec, &it.used));
            if free >= needed {
                return RoomForNext::Free;
            }
        }
        if suitable >= needed { RoomForNext::Taken } else { RoomForNext::Missing }
    }
}
