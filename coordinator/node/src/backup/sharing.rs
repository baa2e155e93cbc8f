//! Takes from a restored state the access to secrets, protected objects and services that the old cluster has
//! withdrawn since the backup. It deletes nothing, and gives no user a right that the backup lacks.

use crate::credentials::{Protection, Sharing, open_objects, secrets};
use muster_model::access::grants::{FIRST_USER, Role};
use muster_model::access::owner::{Act, Object, ObjectKind, Ownership, SharingChange, decide};
use muster_model::command::{Command, Request};
use muster_model::services::route::{RouteSpec, RoutingChange};
use muster_model::services::service::{ServiceChange, ServiceId};
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// The access to objects that a restore withdraws, and what it leaves to the operator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Withdrawn {
    /// The objects that fewer users may use, each with those who remain besides its owner.
    pub limited: BTreeMap<Object, BTreeSet<String>>,
    /// The secrets that were deleted since. They are limited to their owners.
    pub deleted: Vec<Object>,
    /// Open in the backup, and closed or deleted since. A service is stopped, and a route needs a key.
    pub closed: Vec<Object>,
    /// The protected objects that return to an earlier owner, each with the later one.
    pub later_owners: Vec<(Object, String)>,
    /// If the revocations are unknown: the secrets that stay shared, and the services and routes that stay open.
    pub unverified: Vec<Object>,
}

impl Withdrawn {
    /// Compares the state of a backup with a later record. `is_last`: whether the cluster has written no newer one.
    pub(super) fn find(state: &State, later: &Sharing, is_last: bool) -> Self {
        let mut found = Self::default();
        for (object, protection) in later.protected() {
            let Some(held) = state.ownership(&object) else { continue };
            if held.owner != protection.owner {
                found.later_owners.push((object.clone(), protection.owner.clone()));
            }
            let users = remaining_users(state, &object, &held, protection);
            if !held.is_protected
                || held.users.iter().any(|user| *user != held.owner && !users.contains(user))
            {
                found.limited.insert(object, users);
            }
        }
        found.deleted = secrets(state).filter(|secret| !later.has_secret(secret)).collect();
        let (open, closed): (Vec<_>, Vec<_>) =
            open_objects(state).into_iter().partition(|it| later.is_open(it));
        found.closed = closed;
        if !is_last {
            found.unverified =
                secrets(state).filter(|secret| found.stays_shared(state, secret)).chain(open).collect();
        }
        found
    }

    fn stays_shared(&self, state: &State, secret: &Object) -> bool {
        if let Some(users) = self.limited.get(secret) {
            return !users.is_empty();
        }
        let is_shared =
            state.ownership(secret).is_some_and(|held| !held.is_protected || !held.users.is_empty());
        is_shared && !self.deleted.contains(secret)
    }

    /// The commands for the new cluster `cluster`.
    pub(super) fn commands(&self, state: &State, cluster: &str) -> Vec<Command> {
        let limited = self.limited.iter().map(|(object, users)| (object, users.clone()));
        let deleted = self.deleted.iter().map(|secret| (secret, BTreeSet::new()));
        let protected =
            limited.chain(deleted).enumerate().map(|(number, (object, users))| Command::ChangeSharing {
                request: Request {
                    id: format!("restore-{cluster}-protect-{number}"),
                    user: FIRST_USER.to_owned(),
                },
                change: Box::new(SharingChange::Protect {
                    object: object.clone(),
                    is_protected: true,
                    users,
                }),
            });
        let closed = self.closed.iter().enumerate();
        let closed = closed
            .flat_map(|(number, object)| close(state, object, format!("restore-{cluster}-close-{number}")));
        protected.chain(closed).collect()
    }
}

/// The users, other than the owner in the backup, who had access then and still have it.
fn remaining_users(state: &State, object: &Object, held: &Ownership, later: &Protection) -> BTreeSet<String> {
    let act = if object.kind == ObjectKind::Secret { Act::Use } else { Act::Change };
    let had_access = |user: &str| {
        // An operator needs no entry, and one would outlast the role.
        let role = match Role::highest(&state.access().grants_of(user), &object.namespace) {
            Some(role) if role.includes(Role::Submitter) => Role::Submitter,
            _ => Role::Contributor,
        };
        decide(user, role, act, object.kind, held)
    };
    let users = later.users.iter().chain([&later.owner]);
    users.filter(|user| **user != held.owner && had_access(user.as_str())).cloned().collect()
}

/// Makes a route need a key, or stops a service, because no command changes its revisions.
fn close(state: &State, object: &Object, request_id: String) -> Vec<Command> {
    let id = ServiceId { namespace: object.namespace.clone(), name: object.name.clone() };
    if let (ObjectKind::Route, Some(route)) = (object.kind, state.routing().routes().get(&id)) {
        // The user of the request becomes the owner.
        let request = Some(Request { id: request_id, user: route.user.clone() });
        let spec = RouteSpec { needs_key: Some(true), ..route.spec.clone() };
        return vec![Command::ChangeRouting {
            request,
            change: Box::new(RoutingChange::PutRoute { id, spec }),
        }];
    }
    let mut changes = Vec::new();
    // A promotion would start the service again.
    if state.service(&id).is_some_and(|service| service.rollout.is_some()) {
        let reason = "the service was closed or deleted after the backup".to_owned();
        changes.push(ServiceChange::RollBack { revision: None, reason });
    }
    changes.push(ServiceChange::Scale { range: Some((0, 0)) });
    let command = |change| Command::ChangeService { request: None, id: id.clone(), change: Box::new(change) };
    changes.into_iter().map(command).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::secret::{Sealed, SecretChange, SecretId, SecretsKey};
    use muster_model::time::Stamp;
    use muster_state::Entry;

    fn request(change: &impl std::fmt::Debug) -> Request {
        Request { id: blake3::hash(format!("{change:?}").as_bytes()).to_string(), user: "ann".into() }
    }

    fn secret(name: &str) -> Object {
        ObjectKind::Secret.of("default", name)
    }

    fn id(name: &str) -> SecretId {
        SecretId { namespace: "default".into(), name: name.into() }
    }

    fn change_secret(change: SecretChange) -> Command {
        Command::ChangeSecret { request: request(&change), change: Box::new(change) }
    }

    fn share(name: &str, users: &[&str]) -> Command {
        let users = users.iter().map(|user| (*user).to_owned()).collect();
        let change = SharingChange::Protect { object: secret(name), is_protected: true, users };
        Command::ChangeSharing { request: request(&change), change: Box::new(change) }
    }

    /// The state of the backup, after these further commands. Only `TOK` is protected.
    fn state_after(commands: &[Command]) -> State {
        let set = ["DEL", "OPEN", "PW", "TOK"].map(|name| {
            change_secret(SecretChange::Set {
                id: id(name),
                version: 1,
                sealed: Sealed { key: 1, data_key: vec![1], value: vec![1] },
                new_key: (name == "DEL").then(|| SecretsKey { number: 1, sealed: vec![1] }),
                digest: [0; 32],
                is_private: false,
            })
        });
        let shared = [share("TOK", &["amy", "bob"])];
        let mut state = State::new();
        for (index, command) in (1..).zip(set.iter().chain(&shared).chain(commands)) {
            state.apply(Entry { index, stamp: Stamp::default(), command });
        }
        state
    }

    #[test]
    fn restore_keeps_withdrawn_sharing_and_shares_nothing_new() {
        let later = [
            share("TOK", &["bob", "eva"]),
            share("PW", &[]),
            change_secret(SecretChange::Delete { id: id("DEL") }),
        ];
        assert!(later.iter().all(crate::credentials::withdraws));
        let backup = state_after(&[]);

        let found = Withdrawn::find(&backup, &Sharing::of(&state_after(&later)), true);

        let state = state_after(&found.commands(&backup, "new"));
        let users = ["DEL", "OPEN", "PW", "TOK"].map(|name| {
            let held = state.ownership(&secret(name)).expect("restored");
            if held.is_protected { Vec::from_iter(held.users).join(",") } else { "all".to_owned() }
        });
        assert_eq!(users, ["", "all", "", "bob"]);
        assert_eq!((found.deleted, found.unverified), (vec![secret("DEL")], Vec::new()));
    }

    #[test]
    fn restore_that_may_miss_a_revocation_names_the_shared_secrets() {
        let backup = state_after(&[share("PW", &[])]);

        let found = Withdrawn::find(&backup, &Sharing::of(&backup), false);

        let unverified = ["DEL", "OPEN", "TOK"].map(secret).to_vec();
        assert_eq!(found, Withdrawn { unverified, ..Withdrawn::default() });
    }
}
