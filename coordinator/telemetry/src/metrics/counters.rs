//! Counters that the leader updates as events happen. Values that a scrape can read from the state
//! are not counted here.

use super::attempts::Attempts;
use super::peer_crashes::{PeerCrashes, may_be_excused};
use super::queue_waits::QueueWaits;
use muster_metrics::{Histogram, LONG, SHORT};
use muster_model::cluster_event::{ClusterEvent, ClusterEventKind};
use muster_model::event::Event;
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_state::State;
use muster_state::rows::PeerCrash;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The counters of one member. Cloning them is cheap.
#[derive(Debug, Clone, Default)]
pub struct Counters(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    commit: Histogram,
    cycle: Histogram,
    submit_to_start: Histogram,
    fenced: AtomicU64,
    attempts: Attempts,
    peer_crashes: Mutex<PeerCrashes>,
    workers_lost: AtomicU64,
    waits: Mutex<QueueWaits>,
}

impl Default for Inner {
    fn default() -> Self {
        Self {
            commit: Histogram::new(SHORT),
            cycle: Histogram::new(SHORT),
            submit_to_start: Histogram::new(LONG),
            fenced: AtomicU64::new(0),
            attempts: Attempts::default(),
            peer_crashes: Mutex::default(),
            workers_lost: AtomicU64::new(0),
            waits: Mutex::default(),
        }
    }
}

impl Counters {
    /// Records the time between the proposal of an entry and its application.
    pub fn committed(&self, took: Duration) {
        self.0.commit.observe(took);
    }

    /// Records the duration of a scheduler cycle that planned placements.
    pub fn planned(&self, took: Duration) {
        self.0.cycle.observe(took);
    }

    /// Counts the results of one command while this member leads. `now` is the tick of the entry.
    pub fn applied(&self, state: &State, now: Tick, reply: &Reply, events: &[Event]) {
        if let Reply::Reported { fenced, .. } = reply {
            self.0.fenced.fetch_add(u64::from(*fenced), Ordering::Relaxed);
        }
        for event in events {
            match event {
                // Only the first attempt counts, because an index that was evicted or failed has
                // also waited for other reasons.
                Event::AttemptRunning { at, number: 1, .. } => {
                    if let Some(job) = state.job(at.job) {
                        let waited = now.since(job.submitted.tick);
                        self.0.submit_to_start.observe(Duration::from_millis(waited));
                    }
                }
                Event::AttemptEnded { at, cause, workers, .. } if may_be_excused(state, *at, cause) => {
                    self.0.attempts.ended(cause, &[]);
                    self.0.peer_crashes.lock().add(PeerCrash { at: *at, ended: state.tick() }, workers);
                }
                Event::AttemptEnded { cause, workers, .. } => self.0.attempts.ended(cause, workers),
                _ => {}
            }
        }
    }

    /// Forgets the crashes that their groups have `excused`, and counts those for their workers that no group can
    /// excuse any more. Follows each [`Self::applied`], and precedes a scrape.
    pub fn settle_crashes(&self, state: &State, now: Tick, excused: &[PeerCrash]) {
        let mut crashes = self.0.peer_crashes.lock();
        crashes.excuse(excused);
        self.0.attempts.add_failures(&crashes.take_confirmed(state, now));
    }

    /// Counts events of the cluster while this member leads.
    pub fn happened(&self, events: &[ClusterEvent]) {
        let lost = events.iter().filter(|event| event.what.kind == ClusterEventKind::WorkerLost).count();
        self.0.workers_lost.fetch_add(lost as u64, Ordering::Relaxed);
    }

    /// Time from a proposal to its commit.
    #[must_use]
    pub fn commit(&self) -> &Histogram {
        &self.0.commit
    }

    /// Duration of scheduler cycles that placed something.
    #[must_use]
    pub fn cycle(&self) -> &Histogram {
        &self.0.cycle
    }

    /// Time from the submission of a job to the first attempt of each of its indices.
    #[must_use]
    pub fn submit_to_start(&self) -> &Histogram {
        &self.0.submit_to_start
    }

    /// Number of reports with an outdated fencing token.
    #[must_use]
    pub fn fenced(&self) -> u64 {
        self.0.fenced.load(Ordering::Relaxed)
    }

    /// How attempts ended.
    #[must_use]
    pub fn attempts(&self) -> &Attempts {
        &self.0.attempts
    }

    /// How often a worker was lost.
    #[must_use]
    pub fn workers_lost(&self) -> u64 {
        self.0.workers_lost.load(Ordering::Relaxed)
    }

    /// The longest wait of a ready task in ms, by queue. Queues without one are left out.
    #[must_use]
    pub fn queue_waits(&self, state: &State, now: Tick) -> BTreeMap<String, u64> {
        self.0.waits.lock().look(state, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::peer_crashes::DOUBT_MS;
    use muster_model::cluster_event::Happened;
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
    use muster_model::jobs::attempt::Cause;
    use muster_model::time::Stamp;
    use muster_state::test_state::{TestJob, TestState, at};

    #[test]
    fn group_crash_counts_for_its_worker_unless_it_is_excused() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]).array(2, None).group(&[0], None, &[0]));
        let state = &test.state;
        let now = state.tick();
        let workers = [WorkerId(1), WorkerId(2)];
        let events = [0_u32, 1].map(|index| Event::AttemptEnded {
            at: at(1, 0, index),
            number: 1,
            token: Token(1),
            workers: vec![workers[index as usize]],
            cause: Cause::Exit(1),
            retried: true,
        });
        let counters = Counters::default();
        counters.applied(state, now, &Reply::Done, &events);
        counters.settle_crashes(state, now, &[]);
        counters.settle_crashes(state, now.plus(DOUBT_MS), &[PeerCrash { at: at(1, 0, 0), ended: now }]);
        let failures = counters.attempts().failures(workers.iter());
        assert_eq!(failures, BTreeMap::from([(WorkerId(1), 0), (WorkerId(2), 1)]));
        assert_eq!(counters.attempts().count("failed", "exit"), 2);
    }

    #[test]
    fn counters_have_ended_attempts_fenced_reports_and_lost_workers() {
        let counters = Counters::default();
        let ended = Event::AttemptEnded {
            at: IndexRef::new(JobId(1), TaskNo(0), 0),
            number: 1,
            token: Token(1),
            workers: vec![WorkerId(7)],
            cause: Cause::Oom,
            retried: true,
        };
        let reply = Reply::Reported { settled: Vec::new(), fenced: 2 };
        counters.applied(&State::new(), Tick(0), &reply, &[ended]);
        assert_eq!((counters.fenced(), counters.attempts().count("failed", "oom")), (2, 1));

        let event = |kind| ClusterEvent {
            number: 1,
            at: Stamp::default(),
            user: String::new(),
            what: Happened::new(kind, "w1", ""),
        };
        counters.happened(&[event(ClusterEventKind::WorkerLost), event(ClusterEventKind::WorkerReturned)]);
        assert_eq!(counters.workers_lost(), 1);
    }
}
