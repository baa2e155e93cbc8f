//! Changes of owners, protections and settings of namespaces, and what other commands mean for owners.

use crate::apply::{Answer, Apply};
use muster_model::access::owner::{Object, ObjectKind, Ownership, SharingChange};
use muster_model::access::secret::SecretChange;
use muster_model::artifacts::catalog::CatalogChange;
use muster_model::automation::definition::{DefinitionChange, DefinitionId, Owner};
use muster_model::automation::notify::{JobEventKind, NotifyChange, Subscriber};
use muster_model::automation::slo::SloId;
use muster_model::command::Command;
use muster_model::reply::{Rejection, Reply};
use muster_model::services::route::RoutingChange;
use muster_model::services::service::{ServiceChange, ServiceId};

/// Number of rows from which no new name is published, because all are in memory.
const ROWS_MAX: usize = 1_000_000;

/// The object that a command replaces or deletes, and the user of the command.
fn replaced_by(command: &Command) -> Option<(Object, &str)> {
    let (request, kind, namespace, name) = match command {
        Command::ChangeSecret { request, change } => match &**change {
            SecretChange::Set { id, .. } | SecretChange::Delete { id } => {
                (request, ObjectKind::Secret, &id.namespace, &id.name)
            }
            SecretChange::ReplaceKey { .. } => return None,
        },
        Command::ChangeDefinition { request, id, change }
            if matches!(**change, DefinitionChange::Put { .. } | DefinitionChange::Delete) =>
        {
            (request, ObjectKind::StoredJob, &id.namespace, &id.name)
        }
        Command::ChangeService { request, id, change } if matches!(**change, ServiceChange::Delete) => {
            (request.as_ref()?, ObjectKind::Service, &id.namespace, &id.name)
        }
        Command::ChangeCatalog { request, collection: id, change }
            if matches!(**change, CatalogChange::DeleteAll | CatalogChange::DeleteVersion { .. }) =>
        {
            (request, ObjectKind::Collection, &id.namespace, &id.name)
        }
        Command::ChangeRouting { request: Some(request), change } => match &**change {
            RoutingChange::PutRoute { id, .. } | RoutingChange::DeleteRoute { id } => {
                (request, ObjectKind::Route, &id.namespace, &id.name)
            }
            RoutingChange::RevokeKey { id } => (request, ObjectKind::Key, &id.namespace, &id.name),
            _ => return None,
        },
        Command::ChangeNotify { request: Some(request), change } => match &**change {
            NotifyChange::SetLevel { of: SloId::Job { namespace, name }, .. } => {
                (request, ObjectKind::Slo, namespace, name)
            }
            _ => return None,
        },
        _ => return None,
    };
    Some((kind.of(namespace, name), &request.user))
}

impl Apply<'_> {
    /// Applies a command. An unprotected object belongs to the user who replaces it, and its previous owner
    /// gets an event.
    pub(crate) fn command_with_owners(&mut self, command: &Command) -> Answer {
        let replaced = replaced_by(command);
        let before = replaced.as_ref().and_then(|(object, _)| self.state.ownership(object));
        let reply = self.command(command)?;
        let Some(((object, user), before)) = replaced.zip(before).filter(|_| !self.is_repeated) else {
            return Ok(reply);
        };
        let verb = match self.state.author_of(&object) {
            None => {
                self.forget_owner(&object);
                "deleted"
            }
            Some(author) if author == user && object.kind != ObjectKind::Collection => {
                if before.is_opened {
                    self.put_owner(&object, Ownership { owner: user.to_owned(), ..before.clone() });
                } else if !before.is_protected {
                    self.state.sharing.owners.remove(&object);
                }
                "replaced"
            }
            Some(_) => return Ok(reply),
        };
        if user != before.owner {
            self.tell_owner(&object, &before.owner, &format!("{user} {verb} {object} of {}", before.owner));
        }
        Ok(reply)
    }

    /// Removes the rows of a deleted object, so that a new one with its name does not get them.
    fn forget_owner(&mut self, object: &Object) {
        let aliases = self.state.recorded(ObjectKind::Alias, &format!("{}@", object.name)).cloned();
        let all = aliases.chain([object.clone(), Object { kind: ObjectKind::Slo, ..object.clone() }]);
        for gone in all.filter(|one| self.state.author_of(one).is_none()).collect::<Vec<_>>() {
            self.state.sharing.owners.remove(&gone);
        }
    }

    /// Records an event about an object, and sends it where its owner learns of failures.
    pub(crate) fn tell_owner(&mut self, object: &Object, owner: &str, text: &str) {
        let own =
            self.state.notify.of(Subscriber::User(owner.to_owned())).map(|one| one.subscription.clone());
        let mut own: Vec<_> = own.filter(|one| one.events.contains(&JobEventKind::Failed)).collect();
        own.iter_mut().for_each(|one| one.events = [JobEventKind::Replaced].into());
        self.announce_in(&object.namespace, JobEventKind::Replaced, text, own);
    }

    pub(crate) fn change_sharing(&mut self, change: &SharingChange, user: &str) -> Answer {
        match change {
            SharingChange::Protect { object, is_protected, users } => {
                let is_opened = !is_protected
                    && object.kind == ObjectKind::Secret
                    && self.state.rules().opened_secrets_are_recorded();
                let held = Ownership {
                    is_protected: *is_protected,
                    users: users.clone(),
                    is_opened,
                    ..self.held(object)?
                };
                self.put_owner(object, held);
            }
            SharingChange::HandOver { object, to } => {
                let held = Ownership { owner: to.user.clone(), ..self.held(object)? };
                self.replace_author(object, to);
                self.put_owner(object, held);
            }
            SharingChange::Claim(object) => self.claim(object, user)?,
            SharingChange::SetNamespace { name, spec } => {
                self.state.put_namespace(name.clone(), spec.clone())
            }
        }
        Ok(Reply::Changed { indices: 1 })
    }

    fn held(&self, object: &Object) -> Result<Ownership, Rejection> {
        self.state.ownership(object).ok_or_else(|| Rejection::NoObject(object.clone()))
    }

    fn put_owner(&mut self, object: &Object, held: Ownership) {
        let needs_row = match object.kind {
            ObjectKind::Collection | ObjectKind::Published => true,
            ObjectKind::Alias
            | ObjectKind::Service
            | ObjectKind::StoredJob
            | ObjectKind::Route
            | ObjectKind::Host
            | ObjectKind::Port => held.is_protected,
            _ => held.is_protected || held.is_opened || self.state.author_of(object) != Some(&held.owner),
        };
        let rows = &mut self.state.sharing.owners;
        _ = if needs_row { rows.insert(object.clone(), held) } else { rows.remove(object) };
    }

    /// Changes the user in the rows of the object. A job keeps its user, whose costs and limits it counts for.
    fn replace_author(&mut self, object: &Object, to: &Owner) -> Option<()> {
        let (state, Object { kind, namespace, name }) = (&mut *self.state, object.clone());
        let id = ServiceId { namespace, name };
        match kind {
            ObjectKind::StoredJob => {
                let head = state
                    .definitions
                    .heads
                    .get_mut(&DefinitionId { namespace: id.namespace, name: id.name })?;
                head.owner.clone_from(to);
                head.backfill.as_mut()?.0.clone_from(to);
            }
            ObjectKind::Service => {
                for number in state.revisions(&id).map(|(number, _)| number).collect::<Vec<_>>() {
                    state.services.revisions.get_mut(&(id.clone(), number))?.user.clone_from(&to.user);
                }
                for job in state.replicas(&id).map(|(job, _)| job.to_string()).collect::<Vec<_>>() {
                    state
                        .sharing
                        .owners
                        .insert(ObjectKind::Job.of(&id.namespace, &job), Ownership::of(&to.user));
                }
            }
            ObjectKind::Route => state.routing.routes.get_mut(&id)?.user.clone_from(&to.user),
            ObjectKind::Key => state.routing.client_keys.get_mut(&id)?.user.clone_from(&to.user),
            _ => {}
        }
        Some(())
    }

    fn claim(&mut self, object: &Object, user: &str) -> Result<(), Rejection> {
        let around = self.state.published_around(&object.name);
        if around.iter().any(|other| other.namespace != object.namespace) {
            return Err(Rejection::PublishedElsewhere(object.name.clone()));
        }
        if around.iter().any(|above| above.name.len() <= object.name.len()) {
            return Ok(());
        }
        if self.state.sharing.owners.len() >= ROWS_MAX {
            let why = format!("the cluster records the owners of {ROWS_MAX} objects, which is the maximum");
            return Err(Rejection::Unchangeable {
                why,
                hint: "publish below a folder that was published before".to_owned(),
            });
        }
        self.state.sharing.owners.insert(object.clone(), Ownership::of(user));
        Ok(())
    }
}
