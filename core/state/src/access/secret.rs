//! The table of secrets with their key, and its queries. `apply/secret.rs` changes it.

use crate::Job;
use crate::store::State;
use muster_model::access::owner::{Act, ObjectKind};
use muster_model::access::secret::{Secret, SecretId, SecretsKey};
use muster_model::change_tracking::{Single, Table};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::row_key::Key;
use std::collections::{BTreeMap, BTreeSet};

/// All secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Secrets {
    pub key: Single<SecretsKey>,
    pub all: Table<SecretId, Secret>,
}

impl Secrets {
    /// Keys of all rows.
    pub fn keys(&self) -> impl Iterator<Item = Key> {
        let key = (self.key.number > 0).then_some(Key::SecretsKey);
        key.into_iter().chain(self.all.keys().cloned().map(Key::Secret))
    }

    /// Adds the rows that may have changed since the last call.
    pub fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.key.collect_changed(keys, || Key::SecretsKey);
        self.all.collect_changed(keys, Key::Secret);
    }
}

impl State {
    /// All secrets. Their values are encrypted.
    #[must_use]
    pub fn secrets(&self) -> &BTreeMap<SecretId, Secret> {
        &self.secrets.all
    }

    /// The secrets that began open in an earlier release and await a decision, each with its owner. Empty while
    /// the cluster version cannot record that decision.
    #[must_use]
    pub fn undecided_secrets(&self) -> Vec<(&SecretId, String)> {
        if !self.rules().opened_secrets_are_recorded() {
            return Vec::new();
        }
        let all = self.secrets.all.keys();
        all.filter_map(|id| Some((id, self.ownership(&ObjectKind::Secret.of(&id.namespace, &id.name))?)))
            .filter(|(_, held)| !held.is_protected && !held.is_opened)
            .map(|(id, held)| (id, held.owner))
            .collect()
    }

    /// The key of all secrets. Its number is 0 if there is none.
    #[must_use]
    pub fn secrets_key(&self) -> &SecretsKey {
        &self.secrets.key
    }

    /// The secrets of a task. They are in the namespace that the queue had when the job was submitted, also
    /// after it has moved to another one. Their order is that of the names under which the task gets them.
    pub fn secrets_of(&self, queue: &str, task: &TaskCommon) -> impl Iterator<Item = SecretId> {
        let namespace =
            task.process.secrets_namespace.as_deref().unwrap_or_else(|| self.access().namespace_of(queue));
        let namespace = namespace.to_owned();
        task.process.secrets.keys().map(move |name| {
            let name = task.process.secret_sources.get(name).unwrap_or(name).clone();
            SecretId { namespace: namespace.clone(), name }
        })
    }

    /// Why a job does not get a secret now, and the next step. A job is outside the namespace of its secrets if
    /// its queue has moved during its submission, or in an earlier release.
    #[must_use]
    pub fn refusal_of_secret(&self, job: &Job, id: &SecretId) -> Option<(String, &'static str)> {
        let (SecretId { namespace, name }, now) = (id, self.namespace_of_job(job));
        if namespace != now {
            let why =
                format!("secret {name:?} is in namespace {namespace:?}, and the job has moved to {now:?}");
            return Some((why, "submit its job file again"));
        }
        let why = self.refusal_of_job(job, Act::Use, &ObjectKind::Secret.of(namespace, name))?;
        Some((why, "its owner can share it with `muster owner set --users`"))
    }

    /// The numbers of the unfinished jobs that use each secret.
    #[must_use]
    pub fn secret_users(&self) -> BTreeMap<SecretId, BTreeSet<u64>> {
        let mut users: BTreeMap<SecretId, BTreeSet<u64>> = BTreeMap::new();
        for job in self.jobs().filter(|job| !job.state().is_terminal()) {
            for id in job.spec.commons.iter().flat_map(|common| self.secrets_of(&job.spec.queue, common)) {
                users.entry(id).or_default().insert(job.id.0);
            }
        }
        users
    }
}
