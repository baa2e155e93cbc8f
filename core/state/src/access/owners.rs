//! The owners of objects. Most objects name their user themselves, so data of any release has owners. A row
//! here adds a protection, or another owner.

use crate::{Job, State};
use muster_model::access::grants::Role;
use muster_model::access::owner::{Act, Object, ObjectKind, Ownership, SharingKey, SharingRow, decide};
use muster_model::access::secret::SecretId;
use muster_model::artifacts::catalog::CollectionId;
use muster_model::automation::definition::DefinitionId;
use muster_model::automation::slo::SloId;
use muster_model::change_tracking::Table;
use muster_model::ids::JobId;
use muster_model::queues::namespaces::NamespaceSpec;
use muster_model::row_key::Key;
use muster_model::services::service::ServiceId;
use muster_model::time::Wall;
use std::collections::BTreeSet;

/// The rows of [`SharingKey`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Sharing {
    pub owners: Table<Object, Ownership>,
    pub removed: Table<String, Wall>,
    pub namespaces: Table<String, NamespaceSpec>,
}

fn key(inner: SharingKey) -> Key {
    Key::Sharing(Box::new(inner))
}

impl Sharing {
    pub fn keys(&self) -> impl Iterator<Item = Key> {
        let owners = self.owners.keys().cloned().map(SharingKey::Owner);
        let removed = self.removed.keys().cloned().map(SharingKey::RemovedUser);
        owners.chain(removed).chain(self.namespaces.keys().cloned().map(SharingKey::Namespace)).map(key)
    }

    pub fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.owners.collect_changed(keys, |object| key(SharingKey::Owner(object)));
        self.removed.collect_changed(keys, |user| key(SharingKey::RemovedUser(user)));
        self.namespaces.collect_changed(keys, |name| key(SharingKey::Namespace(name)));
    }

    pub fn row(&self, key: &SharingKey) -> Option<SharingRow> {
        match key {
            SharingKey::Owner(object) => self.owners.get(object).cloned().map(SharingRow::Owner),
            SharingKey::RemovedUser(user) => self.removed.get(user).copied().map(SharingRow::RemovedUser),
            SharingKey::Namespace(name) => self.namespaces.get(name).cloned().map(SharingRow::Namespace),
        }
    }
}

impl State {
    /// `None` if key and value do not belong together.
    pub(crate) fn restore_sharing(&mut self, key: SharingKey, row: SharingRow) -> Option<()> {
        match (key, row) {
            (SharingKey::Owner(object), SharingRow::Owner(held)) => {
                _ = self.sharing.owners.insert(object, held)
            }
            (SharingKey::RemovedUser(user), SharingRow::RemovedUser(at)) => {
                _ = self.sharing.removed.insert(user, at)
            }
            (SharingKey::Namespace(name), SharingRow::Namespace(spec)) => self.put_namespace(name, spec),
            _ => return None,
        }
        Some(())
    }

    /// The user that an object names itself. `None` if it does not exist.
    #[must_use]
    pub fn author_of(&self, object: &Object) -> Option<&str> {
        let Object { kind, namespace, name } = object.clone();
        Some(match kind {
            ObjectKind::Job => {
                let id = JobId(name.parse().ok()?);
                let archived = || self.archived.get(&id).map(|job| &job.user);
                let user = self.job(id).map(|job| &job.user).or_else(archived)?;
                (self.namespace_of_id(id)? == namespace && id.to_string() == name).then_some(user)?
            }
            ObjectKind::StoredJob => {
                &self.definitions.heads.get(&DefinitionId { namespace, name })?.owner.user
            }
            ObjectKind::Service => {
                let id = ServiceId { namespace, name };
                let stable = self.service(&id)?.stable.and_then(|number| self.revision(&id, number));
                &stable.or_else(|| self.revisions(&id).next_back().map(|(_, newest)| newest))?.user
            }
            ObjectKind::Route => &self.routing.routes.get(&ServiceId { namespace, name })?.user,
            ObjectKind::Key => &self.routing.client_keys.get(&ServiceId { namespace, name })?.user,
            ObjectKind::Secret => &self.secrets.all.get(&SecretId { namespace, name })?.by,
            ObjectKind::NotifySecret => "",
            ObjectKind::Collection => {
                &self.catalog.versions_of(&CollectionId { namespace, name }).next()?.1.user
            }
            ObjectKind::Alias => self.author_of(&collection_of(object)?)?,
            ObjectKind::Slo => {
                let stored = self.author_of(&ObjectKind::StoredJob.of(&namespace, &name));
                let level = self.notify.levels.get(&SloId::Job { namespace, name });
                level.and_then(|level| Some(level.run.as_ref()?.1.as_str())).or(stored)?
            }
            ObjectKind::Published | ObjectKind::Host | ObjectKind::Port => {
                &self.sharing.owners.get(object)?.owner
            }
        })
    }

    /// The owner and the protection of an object. `None` if it does not exist.
    #[must_use]
    pub fn ownership(&self, object: &Object) -> Option<Ownership> {
        let (author, rows) = (self.author_of(object)?, &self.sharing.owners);
        let row = rows.get(object).or_else(|| rows.get(&collection_of(object)?));
        Some(row.cloned().unwrap_or_else(|| Ownership::of(author)))
    }

    /// A job of this queue as an object.
    #[must_use]
    pub fn job_object(&self, id: JobId, queue: &str) -> Object {
        let namespace = self.namespace_of_id(id).unwrap_or_else(|| self.access.namespace_of(queue));
        ObjectKind::Job.of(namespace, &id.to_string())
    }

    /// Why a job may not act on an object now. The object may be newer than the job.
    #[must_use]
    pub fn refusal_of_job(&self, job: &Job, act: Act, object: &Object) -> Option<String> {
        let (held, role) = (self.ownership(object)?, job.spec.role.unwrap_or(Role::Submitter));
        let heir = self.sharing.owners.get(&self.job_object(job.id, &job.spec.queue));
        let may = |user: &str| decide(user, role, act, object.kind, &held);
        (!may(&job.user) && !heir.is_some_and(|heir| may(&heir.owner))).then(|| held.refusal(object))
    }

    /// The objects with a row whose names begin with `prefix`, in all namespaces.
    pub fn recorded<'a>(
        &'a self,
        kind: ObjectKind,
        prefix: &str,
    ) -> impl Iterator<Item = &'a Object> + use<'a> {
        let first = kind.of("", prefix);
        let rows = self.sharing.owners.range(first.clone()..).map(|(object, _)| object);
        rows.take_while(move |object| object.kind == kind && object.name.starts_with(&first.name))
    }

    /// The objects that are protected themselves.
    pub fn protected(&self) -> impl Iterator<Item = (&Object, &Ownership)> {
        self.sharing.owners.iter().filter(|(_, held)| held.is_protected)
    }

    /// The published names that a copy with this name would change: itself, and those above and below it.
    #[must_use]
    pub fn published_around(&self, name: &str) -> Vec<&Object> {
        let above = name.match_indices('/').map(|(at, _)| &name[..at]).chain([name]);
        let above = above.filter_map(|name| {
            self.recorded(ObjectKind::Published, name).next().filter(|it| it.name == name)
        });
        above.chain(self.recorded(ObjectKind::Published, &format!("{name}/"))).collect()
    }

    /// All objects, except ended jobs and replicas.
    #[must_use]
    pub fn objects(&self) -> BTreeSet<Object> {
        let rows = self.sharing.owners.keys().filter(|object| object.kind != ObjectKind::Job);
        let mut all: BTreeSet<Object> = rows.cloned().collect();
        let jobs = self.jobs().filter(|job| job.ended.is_none() && job.spec.replica.is_none());
        all.extend(jobs.map(|job| self.job_object(job.id, &job.spec.queue)));
        all.extend(self.definitions.heads.keys().map(|id| ObjectKind::StoredJob.of(&id.namespace, &id.name)));
        all.extend(self.services().map(|(id, _)| ObjectKind::Service.of(&id.namespace, &id.name)));
        all.extend(self.routing.routes.keys().map(|id| ObjectKind::Route.of(&id.namespace, &id.name)));
        all.extend(self.routing.client_keys.keys().map(|id| ObjectKind::Key.of(&id.namespace, &id.name)));
        all.extend(self.secrets.all.keys().map(|id| ObjectKind::Secret.of(&id.namespace, &id.name)));
        all.extend(
            self.catalog.collections.keys().map(|id| ObjectKind::Collection.of(&id.namespace, &id.name)),
        );
        all.extend(self.notify.levels.keys().filter_map(|id| match id {
            SloId::Job { namespace, name } => Some(ObjectKind::Slo.of(namespace, name)),
            SloId::Queue(_) => None,
        }));
        all
    }

    /// Whether a removed user owns a private secret, or is named by one. A new user of that name would get it.
    #[must_use]
    pub fn has_left_secrets(&self, user: &str) -> bool {
        let mut secrets = self.protected().filter(|(object, _)| object.kind == ObjectKind::Secret);
        self.sharing.removed.contains_key(user)
            && secrets.any(|(_, held)| held.owner == user || held.users.contains(user))
    }

    /// A warning if an object goes on for a user who was removed, and has not returned.
    #[must_use]
    pub fn orphaned(&self, object: &Object) -> Option<String> {
        let user = self.author_of(object).filter(|user| self.sharing.removed.contains_key(*user))?;
        Some(format!(
            "its owner {user:?} was removed; `muster user remove {user}` has --stop and --hand-over"
        ))
    }
}

/// The collection of an alias.
fn collection_of(alias: &Object) -> Option<Object> {
    let (name, _) = alias.name.split_once('@').filter(|_| alias.kind == ObjectKind::Alias)?;
    Some(ObjectKind::Collection.of(&alias.namespace, name))
}
