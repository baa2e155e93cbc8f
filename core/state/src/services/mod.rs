//! The tables of services, and their queries.

mod access;
pub(crate) mod routing;

use crate::rows::Row;
use crate::store::State;
use muster_model::access::secret::SecretId;
use muster_model::change_tracking::Table;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::row_key::Key;
use muster_model::services::service::{Health, Replica, Revision, Rollout, Service, ServiceId};
use muster_model::services::service_rows::{ServiceKey, ServiceRow};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All services with their revisions and replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Services {
    pub heads: Table<ServiceId, Service>,
    pub revisions: Table<(ServiceId, u32), Revision>,
    /// The job of the replicas of each revision.
    pub templates: Table<(ServiceId, u32), Arc<JobSpec>>,
    pub replicas: Table<(ServiceId, JobId), Replica>,
}

impl State {
    /// All services, by namespace and name.
    pub fn services(&self) -> impl Iterator<Item = (&ServiceId, &Service)> {
        self.services.heads.iter()
    }

    #[must_use]
    pub fn service(&self, id: &ServiceId) -> Option<&Service> {
        self.services.heads.get(id)
    }

    #[must_use]
    pub fn revision(&self, id: &ServiceId, number: u32) -> Option<&Revision> {
        self.services.revisions.get(&(id.clone(), number))
    }

    /// The kept revisions of a service, oldest first.
    pub fn revisions<'a>(
        &'a self,
        id: &ServiceId,
    ) -> impl DoubleEndedIterator<Item = (u32, &'a Revision)> + use<'a> {
        let all = self.services.revisions.range((id.clone(), 0)..=(id.clone(), u32::MAX));
        all.map(|((_, number), revision)| (*number, revision))
    }

    /// The revision that was stable before the current one, to which a rollback returns.
    #[must_use]
    pub fn stable_before(&self, id: &ServiceId) -> Option<u32> {
        let stable = self.service(id)?.stable?;
        let found = self.revisions(id).rfind(|(number, it)| *number < stable && it.verdict.is_good());
        found.map(|(number, _)| number)
    }

    /// The rollout that a task waits for.
    #[must_use]
    pub fn rollout_of(&self, job: JobId, no: TaskNo) -> Option<(&ServiceId, &Rollout)> {
        self.job(job).filter(|job| job.common(no).deploy.is_some())?;
        let mut all = self.services().filter_map(|(id, service)| Some((id, service.rollout.as_ref()?)));
        all.find(|(_, rollout)| rollout.waiting == Some((job, no)))
    }

    /// The job from which the replicas of a revision are made.
    #[must_use]
    pub fn revision_job(&self, id: &ServiceId, number: u32) -> Option<&JobSpec> {
        self.services.templates.get(&(id.clone(), number)).map(|spec| &**spec)
    }

    /// The jobs of all kept revisions. The store has to keep their working directories and inputs.
    pub fn revision_jobs(&self) -> impl Iterator<Item = &JobSpec> {
        self.services.templates.values().map(|spec| &**spec)
    }

    /// The revisions whose replicas the leader may start at any time, each with its service and the job of a
    /// replica. A service uses what these jobs need, also while it has no replica.
    pub fn revisions_in_use(&self) -> impl Iterator<Item = (&ServiceId, &Revision, &JobSpec)> {
        self.services().flat_map(move |(id, service)| {
            let numbers = service.comparison().map_or([service.stable, None], |(_, both)| both);
            let found = move |number| Some((id, self.revision(id, number)?, self.revision_job(id, number)?));
            numbers.into_iter().flatten().filter_map(found)
        })
    }

    /// The names of the services that use each secret.
    #[must_use]
    pub fn secret_services(&self) -> BTreeMap<SecretId, BTreeSet<String>> {
        let mut users: BTreeMap<SecretId, BTreeSet<String>> = BTreeMap::new();
        for (service, _, job) in self.revisions_in_use() {
            for id in job.commons.iter().flat_map(|common| self.secrets_of(&job.queue, common)) {
                users.entry(id).or_default().insert(service.name.clone());
            }
        }
        users
    }

    /// The replicas of a service whose jobs have not ended, oldest first. The job of one that is being
    /// stopped is `cancelled`.
    pub fn replicas<'a>(
        &'a self,
        id: &ServiceId,
    ) -> impl DoubleEndedIterator<Item = (JobId, &'a Replica)> + use<'a> {
        let all = self.services.replicas.range((id.clone(), JobId(0))..=(id.clone(), JobId(u64::MAX)));
        all.map(|((_, job), replica)| (*job, replica))
    }

    /// The replica with this job. `None` if the job has ended, or is no replica.
    #[must_use]
    pub fn replica(&self, job: JobId) -> Option<&Replica> {
        let of = self.job(job)?.spec.replica.as_deref()?;
        self.services.replicas.get(&(of.service.clone(), job))
    }

    /// The live attempt of a replica.
    #[must_use]
    pub fn replica_attempt(&self, job: JobId) -> Option<&Attempt> {
        self.attempt_of(IndexRef::new(job, TaskNo(0), 0))
    }

    /// The replicas that can take requests: they are ready, reachable, and not asked to stop.
    #[must_use]
    pub fn endpoints(&self, id: &ServiceId) -> Vec<(JobId, &Replica, &Attempt)> {
        let ready = self.replicas(id).filter(|(_, it)| matches!(it.health, Some(Health::Ready { .. })));
        ready
            .filter_map(|(job, replica)| Some((job, replica, self.replica_attempt(job)?)))
            .filter(|(_, _, it)| !it.is_cut() && !it.is_storing() && !self.is_unreachable(it))
            .collect()
    }

    /// The attempts of replicas that fail their health check, but may still answer their open requests.
    #[must_use]
    pub fn unhealthy_replicas(&self, id: &ServiceId) -> Vec<&Attempt> {
        self.replicas(id)
            .filter(|(_, it)| matches!(it.health, Some(Health::Unhealthy { .. } | Health::Failed { .. })))
            .filter_map(|(job, _)| self.replica_attempt(job))
            .filter(|it| !it.is_cut() && !it.is_storing() && !self.is_unreachable(it))
            .collect()
    }

    /// How long the replica with this job may finish its requests, if it is surplus.
    #[must_use]
    pub fn finish_ms(&self, job: JobId) -> Option<u64> {
        let of = self.job(job)?.spec.replica.as_deref()?;
        self.services.replicas.get(&(of.service.clone(), job)).filter(|replica| replica.is_surplus)?;
        self.revision(&of.service, of.revision)?.spec.finish_ms()
    }

    /// The tokens of the surplus replicas that finish their requests.
    #[must_use]
    pub fn surplus_replicas(&self, id: &ServiceId) -> Vec<u64> {
        let surplus = self.replicas(id).filter(|(_, replica)| replica.is_surplus);
        surplus.filter_map(|(job, _)| Some(self.replica_attempt(job)?.token.0)).collect()
    }
}

impl Services {
    pub(crate) fn row(&self, key: &ServiceKey) -> Option<Row> {
        let row = match key.clone() {
            ServiceKey::Head(id) => ServiceRow::Head(self.heads.get(&id)?.clone()),
            ServiceKey::Revision(id, n) => {
                ServiceRow::Revision(Box::new(self.revisions.get(&(id, n))?.clone()))
            }
            ServiceKey::Template(id, n) => {
                return Some(Row::Spec(SpecBytes::encode(self.templates.get(&(id, n))?)));
            }
            ServiceKey::Replica(id, job) => ServiceRow::Replica(self.replicas.get(&(id, job))?.clone()),
        };
        Some(Row::Service(Box::new(row)))
    }

    /// Restores a row. `None` if it does not belong to this kind of key.
    pub(crate) fn restore(&mut self, key: ServiceKey, row: Row) -> Option<()> {
        match (key, row) {
            (ServiceKey::Template(id, n), Row::Spec(bytes)) => {
                self.templates.insert((id, n), Arc::new(bytes.decode().ok()?));
            }
            (key, Row::Service(row)) => match (key, *row) {
                (ServiceKey::Head(id), ServiceRow::Head(head)) => {
                    self.heads.insert(id, head);
                }
                (ServiceKey::Revision(id, n), ServiceRow::Revision(revision)) => {
                    self.revisions.insert((id, n), *revision);
                }
                (ServiceKey::Replica(id, job), ServiceRow::Replica(replica)) => {
                    self.replicas.insert((id, job), replica);
                }
                _ => return None,
            },
            _ => return None,
        }
        Some(())
    }

    pub fn keys(&self) -> Vec<Key> {
        let mut keys: Vec<ServiceKey> = self.heads.keys().cloned().map(ServiceKey::Head).collect();
        keys.extend(self.revisions.keys().cloned().map(|(id, n)| ServiceKey::Revision(id, n)));
        keys.extend(self.templates.keys().cloned().map(|(id, n)| ServiceKey::Template(id, n)));
        keys.extend(self.replicas.keys().cloned().map(|(id, job)| ServiceKey::Replica(id, job)));
        keys.into_iter().map(|key| Key::Service(Box::new(key))).collect()
    }

    pub(crate) fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.heads.collect_changed(keys, |id| Key::Service(Box::new(ServiceKey::Head(id))));
        self.revisions.collect_changed(keys, |(id, n)| Key::Service(Box::new(ServiceKey::Revision(id, n))));
        self.templates.collect_changed(keys, |(id, n)| Key::Service(Box::new(ServiceKey::Template(id, n))));
        self.replicas.collect_changed(keys, |(id, job)| Key::Service(Box::new(ServiceKey::Replica(id, job))));
    }
}
