//! The workers that one index keeps away from although they suit its request, each with the reason. A rule
//! states its condition and its effect only here, in `of_task`. Placement, preemption, reservations, spares and
//! `explain` read the result, for tasks, gangs and groups alike.
//!
//! Out of scope: what a request needs (`workers/feasible`), and resources that others hold. Seats that a
//! gang keeps or a waiting task has reserved are such resources: the rest of their worker stays open.

mod claims;
mod known_view;
#[cfg(test)]
mod old_workers_test;
#[cfg(test)]
mod owners_test;

pub(crate) use claims::WorkerClaims;
pub(crate) use known_view::KnownView;

use crate::workers::facts::Facts;
use muster_model::compat::new_settings::may_meet_packs;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::reservation::Reservation;
use muster_model::time::Tick;
use muster_model::workers::worker::WorkerSpec;
use std::collections::BTreeMap;

/// What the rules can ask about the cluster. The leader answers from its view, and `explain` from the state.
pub(crate) trait KnownCluster {
    fn workers_where(&self, rule: &dyn Fn(&WorkerSpec) -> bool) -> Vec<WorkerId>;
    /// The reservations of operators.
    fn reservations(&self) -> Vec<&Reservation>;
    /// The workers that belong to another user than that of this job.
    fn of_other_users(&self) -> Vec<WorkerId>;
    /// The workers that cannot read packs, although the cluster writes them.
    fn without_packs(&self) -> Vec<WorkerId>;
    fn job_has_saved(&self) -> bool;
    /// The workers on which another replica has the fixed port of this job.
    fn with_port(&self) -> Vec<WorkerId>;
    /// The workers whose reboot the task would delay.
    fn refusing_for_reboot(&self, spec: &JobSpec, common: &TaskCommon) -> Vec<WorkerId>;
    /// The machines that leave such a task to a cheaper pool.
    fn spared(&self, facts: &mut Facts, common: &TaskCommon) -> Vec<WorkerId>;
    fn failed_at_once(&self, at: IndexRef) -> Vec<WorkerId>;
    fn failed_late(&self, at: IndexRef) -> Vec<WorkerId>;
}

/// Whether an index waits for another worker after a failure. A gang has its own rules (`gang/again`), and the
/// other workers of a group may never become free.
pub(crate) fn may_wait_for_another_worker(common: &TaskCommon) -> bool {
    common.gang.is_none() && common.group.is_none()
}

/// Why an index keeps away from a worker. If several reasons apply, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exclusion {
    /// The worker cannot separate users, and belongs to another one.
    OtherUser,
    /// The worker runs the last release, and files that the task needs may be in packs.
    ReadsNoPacks,
    /// Another replica has the fixed port of this one there.
    PortTaken,
    /// The task would delay the reboot of a repair.
    AwaitsReboot,
    /// The reservation of an operator does not admit the task now.
    Reserved,
    /// The machine leaves tasks without GPUs to a cheaper pool.
    Spared,
    /// The index has just failed there within seconds.
    FailedAtOnce,
    /// The index has failed there after a longer run.
    FailedLate,
}

/// What an exclusion means for the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It neither starts nor preempts there.
    Forbidden,
    /// It waits for another worker. The wait is its own choice, so no other task has to make room.
    Avoided,
    /// It starts there if no other worker has room.
    LastChoice,
}

impl Exclusion {
    pub fn effect(self) -> Effect {
        match self {
            Self::OtherUser | Self::ReadsNoPacks | Self::PortTaken | Self::AwaitsReboot | Self::Reserved => {
                Effect::Forbidden
            }
            Self::Spared | Self::FailedAtOnce => Effect::Avoided,
            Self::FailedLate => Effect::LastChoice,
        }
    }
}

/// The excluded workers of one index.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exclusions {
    reasons: BTreeMap<WorkerId, Exclusion>,
    avoids_any: bool,
}

impl Exclusions {
    /// The workers that all indices of a task exclude.
    pub fn of_task(
        cluster: &impl KnownCluster,
        facts: &mut Facts,
        spec: &JobSpec,
        common: &TaskCommon,
        now: Tick,
    ) -> Self {
        let mut excluded = Self::default();
        excluded.add(Exclusion::OtherUser, &cluster.of_other_users());
        let old = cluster.without_packs();
        if !old.is_empty() && (cluster.job_has_saved() || may_meet_packs(spec, common)) {
            excluded.add(Exclusion::ReadsNoPacks, &old);
        }
        excluded.add(Exclusion::PortTaken, &cluster.with_port());
        excluded.add(Exclusion::AwaitsReboot, &cluster.refusing_for_reboot(spec, common));
        let mut closed = cluster.reservations();
        closed.retain(|reservation| !reservation.admits_task(&spec.queue, common, now));
        if !closed.is_empty() {
            let is_closed = |worker: &WorkerSpec| closed.iter().any(|it| it.workers.contains(&worker.name));
            excluded.add(Exclusion::Reserved, &cluster.workers_where(&is_closed));
        }
        if common.gang.is_none() {
            excluded.add(Exclusion::Spared, &cluster.spared(facts, common));
        }
        excluded
    }

    /// Adds the workers on which this index has failed. That never forbids one, so reservations and spares do not
    /// ask. `waits`: it waits for a worker where it has not failed.
    pub fn add_failures(&mut self, cluster: &impl KnownCluster, at: IndexRef, waits: bool) {
        let at_once = if waits { Exclusion::FailedAtOnce } else { Exclusion::FailedLate };
        self.add(at_once, &cluster.failed_at_once(at));
        self.add(Exclusion::FailedLate, &cluster.failed_late(at));
    }

    pub fn add(&mut self, reason: Exclusion, workers: &[WorkerId]) {
        for worker in workers {
            let known = self.reasons.entry(*worker).or_insert(reason);
            *known = reason.min(*known);
            self.avoids_any |= reason.effect() == Effect::Avoided;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.reasons.is_empty()
    }

    pub fn reason(&self, worker: WorkerId) -> Option<Exclusion> {
        self.reasons.get(&worker).copied()
    }

    /// Whether this reason counts for any worker.
    pub fn has(&self, reason: Exclusion) -> bool {
        self.reasons.values().any(|known| *known == reason)
    }

    pub fn forbids(&self, worker: WorkerId) -> bool {
        self.reason(worker).is_some_and(|reason| reason.effect() == Effect::Forbidden)
    }

    /// Whether the index may start on the worker now, at least as its last choice.
    pub fn admits(&self, worker: WorkerId) -> bool {
        self.reason(worker).is_none_or(|reason| reason.effect() == Effect::LastChoice)
    }

    /// Whether the index may preempt or reserve if it finds no room.
    pub fn may_claim_room(&self) -> bool {
        !self.avoids_any
    }

    /// The workers with one of these effects.
    pub fn workers(&self, effects: &[Effect]) -> Vec<WorkerId> {
        let chosen = self.reasons.iter().filter(|(_, reason)| effects.contains(&reason.effect()));
        chosen.map(|(worker, _)| *worker).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusion_with_the_strongest_effect_counts() {
        let mut excluded = Exclusions::default();
        excluded.add(Exclusion::FailedLate, &[WorkerId(1), WorkerId(2)]);
        excluded.add(Exclusion::PortTaken, &[WorkerId(2)]);
        assert!(excluded.may_claim_room());
        excluded.add(Exclusion::Spared, &[WorkerId(2), WorkerId(3)]);

        let workers = [1, 2, 3, 4].map(WorkerId);
        assert_eq!(workers.map(|id| excluded.admits(id)), [true, false, false, true]);
        assert_eq!(workers.map(|id| excluded.forbids(id)), [false, true, false, false]);
        assert!(!excluded.may_claim_room());
    }
}
