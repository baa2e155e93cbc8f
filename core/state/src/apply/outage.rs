//! Keeps the times that operators were promised after an outage, in which the ticks stood still: the
//! deadlines of drains, and the starts and ends of reservations. This is the only command in which the wall
//! clock moves a timer. It only moves them earlier, and it shortens no grace period.

use super::{Answer, Apply};
use crate::store::State;
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::{STOP_SLACK_MS, TERM_TO_KILL_MS};
use muster_model::queues::reservation::Reservation;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::worker::{Worker, WorkerState};

/// Shorter differences between ticks and the wall clock are no outage, ms.
const NOTICED_MS: u64 = 2_000;

impl State {
    /// Whether `Command::CountOutage` could move a time.
    #[must_use]
    pub fn has_promised_times(&self) -> bool {
        !self.reservations.is_empty() || self.workers().any(|w| promised(w, self.tick()).is_some())
    }
}

impl Apply<'_> {
    pub(super) fn count_outage(&mut self) -> Answer {
        if !self.state.has_promised_times() {
            return Ok(Reply::Done);
        }
        let now = self.stamp;
        let drains = self.state.workers().filter_map(|worker| {
            let old = promised(worker, now.tick)?;
            let deadline = on_time(old, now).tick.max(self.stopped_at(worker.id));
            (deadline < old.tick).then_some((worker.id, deadline))
        });
        for (id, deadline) in drains.collect::<Vec<_>>() {
            let Some(worker) = self.state.workers.get_mut(&id) else { continue };
            if let Some(drain) = &mut worker.drain {
                drain.deadline = Some(deadline);
            }
            // The wall-clock time of the deadline counts from this stamp.
            worker.changed = now;
            self.events.push(Event::WorkerChanged { worker: id });
        }
        let reservations = self.state.reservations.iter().filter_map(|(name, old)| {
            let new =
                Reservation { start: on_time(old.start, now), end: on_time(old.end, now), ..old.clone() };
            (new != *old).then(|| (name.clone(), new))
        });
        for (name, new) in reservations.collect::<Vec<_>>() {
            self.state.reservations.insert(name, new);
        }
        self.forget_reservations();
        Ok(Reply::Done)
    }

    /// The earliest tick at which all attempts on the worker have had their whole grace period.
    fn stopped_at(&self, worker: WorkerId) -> Tick {
        let now = self.stamp.tick;
        let ends = self.state.tokens_of(worker).into_iter().filter_map(|token| {
            let attempt = self.state.attempt(token)?;
            if attempt.is_storing() {
                return Some(now.plus(STOP_SLACK_MS));
            }
            let grace_ms = self.state.job(attempt.at.job)?.common(attempt.at.task).stop.grace_ms;
            let asked = attempt.asked.map_or(now, |asked| asked.tick);
            Some(asked.plus(grace_ms).plus(TERM_TO_KILL_MS + STOP_SLACK_MS))
        });
        ends.max().unwrap_or(now)
    }
}

/// The deadline of an operator's drain, if it is still to come.
fn promised(worker: &Worker, now: Tick) -> Option<Stamp> {
    let drain = worker.drain.as_ref().filter(|drain| !drain.leaves && worker.state != WorkerState::Lost)?;
    let tick = drain.deadline.filter(|deadline| *deadline > now)?;
    let wall = Wall(worker.changed.wall.0.saturating_add_unsigned(tick.since(worker.changed.tick)));
    Some(Stamp { wall, tick })
}

/// The time with the tick at which the wall clock reaches it, if that is earlier. It is not before `now`.
fn on_time(time: Stamp, now: Stamp) -> Stamp {
    let tick = now.tick.plus(u64::try_from(time.wall.0.saturating_sub(now.wall.0)).unwrap_or(0));
    if time.tick.since(tick) >= NOTICED_MS { Stamp { tick, ..time } } else { time }
}
