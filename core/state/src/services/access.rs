//! Who can call a service without a key of a user: the jobs that use it, and others if 0.6.0 has left it open.

use crate::jobs::job::Job;
use crate::store::State;
use muster_model::access::owner::{Act, ObjectKind};
use muster_model::services::service::ServiceId;

impl State {
    /// The services in the namespace of a job that its key opens. Empty if it has no key.
    #[must_use]
    pub fn scope_of_job_key(&self, job: &Job) -> Vec<String> {
        if job.ended.is_some() || !self.rules().services_are_closed() {
            return Vec::new();
        }
        let may_use = |name: &&str| {
            let service = ObjectKind::Service.of(self.access().namespace_of(&job.spec.queue), name);
            self.refusal_of_job(job, Act::Use, &service).is_none()
        };
        job.spec.called_services().filter(may_use).map(str::to_owned).collect()
    }

    /// Whether the stable revision answers without a key, although its file has no `auth: none`.
    #[must_use]
    pub fn is_open_by_old_default(&self, id: &ServiceId) -> bool {
        let stable = self.service(id).and_then(|service| self.revision(id, service.stable?));
        stable.is_some_and(|it| !it.spec.traffic.needs_key && !it.spec.is_stated_open)
    }

    /// Whether the stable revision needs a key, but is older than the closed ports of replicas.
    #[must_use]
    pub fn has_keys_but_open_ports(&self, id: &ServiceId) -> bool {
        let template = self.service(id).and_then(|service| self.revision_job(id, service.stable?));
        let replica = template.and_then(|job| job.replica.as_deref());
        self.needs_key(id) && replica.is_some_and(|of| !of.listening.is_closed)
    }
}
