//! The part of the record that says who may use secrets and protected objects, and what answers without a key.

use muster_model::access::owner::{Object, ObjectKind, Ownership};
use muster_model::services::service::{Service, ServiceId};
use muster_state::State;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Its keys are from [`key`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Sharing {
    /// All secrets, so that a missing one was deleted.
    secrets: BTreeSet<String>,
    protected: BTreeMap<String, Protection>,
    /// The services and routes that need no key.
    open: BTreeSet<String>,
}

/// The users that an object is limited to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Protection {
    pub owner: String,
    pub users: BTreeSet<String>,
}

impl Sharing {
    pub fn of(state: &State) -> Self {
        let protection =
            |held: &Ownership| Protection { owner: held.owner.clone(), users: held.users.clone() };
        Self {
            secrets: secrets(state).map(|secret| key(&secret)).collect(),
            protected: state.protected().map(|(object, held)| (key(object), protection(held))).collect(),
            open: open_objects(state).iter().map(key).collect(),
        }
    }

    /// The protected objects. A kind that this program does not know is in no backup that it can read.
    pub fn protected(&self) -> impl Iterator<Item = (Object, &Protection)> {
        self.protected.iter().filter_map(|(key, protection)| {
            let (namespace, object) = key.split_once(' ')?;
            Some((Object::parse(namespace, object)?, protection))
        })
    }

    pub fn has_secret(&self, secret: &Object) -> bool {
        self.secrets.contains(&key(secret))
    }

    pub fn is_open(&self, object: &Object) -> bool {
        self.open.contains(&key(object))
    }
}

/// The name of a namespace has no space.
fn key(object: &Object) -> String {
    format!("{} {object}", object.namespace)
}

pub(crate) fn secrets(state: &State) -> impl Iterator<Item = Object> {
    state.secrets().keys().map(|id| ObjectKind::Secret.of(&id.namespace, &id.name))
}

/// The services that need no key, and the routes that need none whatever their services need.
pub(crate) fn open_objects(state: &State) -> BTreeSet<Object> {
    let services = state.services().filter(|(id, service)| has_open_revision(state, id, service));
    let routes = state.routing().routes().iter().filter(|(_, route)| route.spec.needs_key == Some(false));
    services
        .map(|(id, _)| ObjectKind::Service.of(&id.namespace, &id.name))
        .chain(routes.map(|(id, _)| ObjectKind::Route.of(&id.namespace, &id.name)))
        .collect()
}

/// Whether the stable revision needs no key, or the one that is being rolled out.
fn has_open_revision(state: &State, id: &ServiceId, service: &Service) -> bool {
    let numbers = service.stable.into_iter().chain(service.rollout.as_ref().map(|rollout| rollout.to));
    numbers.filter_map(|number| state.revision(id, number)).any(|revision| !revision.spec.traffic.needs_key)
}
