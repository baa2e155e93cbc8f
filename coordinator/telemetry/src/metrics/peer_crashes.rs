//! Crashes in groups that do not count for their workers yet. A program often crashes because a peer is gone,
//! which its group finds only later, and a counter cannot go back. Out of scope: that judgement (`muster_state`).

use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::attempt::Cause;
use muster_model::time::Tick;
use muster_model::workers::lease::LEADER_LEASE_MS;
use muster_state::State;
use muster_state::rows::PeerCrash;
use std::collections::BTreeMap;

/// Time between a crash and each look at its group, ms. The log knows a silent worker one lease after its last
/// heartbeat; the second lease is a margin.
pub(super) const DOUBT_MS: u64 = 2 * LEADER_LEASE_MS;

#[derive(Debug)]
struct OpenCrash {
    workers: Vec<WorkerId>,
    look_at: Tick,
}

/// The crashes that their groups may still excuse.
#[derive(Debug, Default)]
pub(super) struct PeerCrashes(BTreeMap<PeerCrash, OpenCrash>);

/// Whether a group can excuse this end of an attempt.
pub(super) fn may_be_excused(state: &State, at: IndexRef, cause: &Cause) -> bool {
    matches!(cause, Cause::Exit(_) | Cause::Signal(_))
        && cause.end_state() == "failed"
        && state.job(at.job).is_some_and(|job| job.spec.group_of(at.task).is_some())
}

/// Whether the group of the index stops, or will unless a silent worker returns. It judges after its last attempt.
fn awaits_judgement(state: &State, at: IndexRef) -> bool {
    let Some(job) = state.job(at.job) else { return false };
    let Some(group) = job.spec.group_of(at.task) else { return false };
    let mut needed = state.live_of_group(job, group).filter(|it| job.common(it.at.task).restarts_group());
    state.group_stop(job, group).is_some() || needed.any(|it| state.is_unreachable(it))
}

impl PeerCrashes {
    pub fn add(&mut self, crash: PeerCrash, workers: &[WorkerId]) {
        self.0.insert(crash, OpenCrash { workers: workers.to_vec(), look_at: crash.ended.plus(DOUBT_MS) });
    }

    pub fn excuse(&mut self, crashes: &[PeerCrash]) {
        for crash in crashes {
            self.0.remove(crash);
        }
    }

    /// Removes the crashes that can no longer be excused. Returns the workers of each.
    pub fn take_confirmed(&mut self, state: &State, now: Tick) -> Vec<WorkerId> {
        let mut workers: Vec<WorkerId> = Vec::new();
        self.0.retain(|crash, open| {
            if now < open.look_at {
                return true;
            }
            if awaits_judgement(state, crash.at) {
                open.look_at = now.plus(DOUBT_MS);
                return true;
            }
            workers.append(&mut open.workers);
            false
        });
        workers
    }
}
