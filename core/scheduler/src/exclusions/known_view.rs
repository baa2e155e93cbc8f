//! The leader's answers to the rules that exclude workers.

use super::KnownCluster;
use crate::view::View;
use crate::workers::facts::Facts;
use muster_model::ids::{IndexRef, JobId, WorkerId};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::reservation::Reservation;
use muster_model::training::seating::Seating;
use muster_model::workers::worker::WorkerSpec;

pub(crate) struct KnownView<'a> {
    view: &'a View,
    job: JobId,
    /// It includes the placements of the cycle, which the view lacks.
    with_port: &'a [WorkerId],
    has_reservations: bool,
}

impl<'a> KnownView<'a> {
    /// For the workers on which a unit can start now.
    pub fn new(view: &'a View, job: JobId) -> Self {
        Self { view, job, with_port: &[], has_reservations: true }
    }

    /// For a caller that checks the reservations of operators itself, because it compares times or uses the
    /// capacity index, which lacks reserved workers.
    pub fn of_suitable(view: &'a View, job: JobId) -> Self {
        Self { has_reservations: false, ..Self::new(view, job) }
    }

    pub fn with_port_on(self, with_port: &'a [WorkerId]) -> Self {
        Self { with_port, ..self }
    }
}

impl KnownCluster for KnownView<'_> {
    fn workers_where(&self, rule: &dyn Fn(&WorkerSpec) -> bool) -> Vec<WorkerId> {
        self.view.workers.iter().filter(|(_, it)| rule(&it.worker.spec)).map(|(id, _)| *id).collect()
    }

    fn reservations(&self) -> Vec<&Reservation> {
        self.view.reservations.values().take_while(|_| self.has_reservations).map(AsRef::as_ref).collect()
    }

    fn of_other_users(&self) -> Vec<WorkerId> {
        let is_other = |owner: &str| self.view.job(self.job).is_none_or(|job| job.user != owner);
        self.view.owners.iter().filter(|(_, owner)| is_other(owner)).map(|(id, _)| *id).collect()
    }

    fn without_packs(&self) -> Vec<WorkerId> {
        let has_packs = self.view.version.rules().small_files_are_packed();
        self.view.old_workers.iter().copied().filter(|_| has_packs).collect()
    }

    fn job_has_saved(&self) -> bool {
        self.view.saved_jobs.contains(&self.job)
    }

    fn with_port(&self) -> Vec<WorkerId> {
        self.with_port.to_vec()
    }

    fn refusing_for_reboot(&self, spec: &JobSpec, common: &TaskCommon) -> Vec<WorkerId> {
        let awaiting = self.view.awaiting_reboot.iter();
        awaiting.filter(|(_, admission)| !admission.admits(spec, common)).map(|(id, _)| *id).collect()
    }

    fn spared(&self, facts: &mut Facts, common: &TaskCommon) -> Vec<WorkerId> {
        self.view.spared_for(facts, common)
    }

    fn failed_at_once(&self, at: IndexRef) -> Vec<WorkerId> {
        self.view.avoided.of(at).to_vec()
    }

    fn failed_late(&self, at: IndexRef) -> Vec<WorkerId> {
        let culprit = self.view.seatings.of.get(&at).and_then(Seating::suspect);
        self.view.failed_late.of(at).iter().copied().chain(culprit).collect()
    }
}
