//! The tokens, keys, roles and accounts that a cluster accepts at one log entry. Whatever a backup has beyond
//! them was withdrawn.
//!
//! Out of scope: the credentials of machines and of the first user. They follow from the secret of the cluster, so
//! none of them outlasts a restore.

use super::sharing::Sharing;
use muster_model::access::grants::{AccessChange, Grant, Role};
use muster_model::access::identity::{IdentityChange, Person, ProviderAccount};
use muster_model::access::owner::SharingChange;
use muster_model::access::secret::SecretChange;
use muster_model::command::Command;
use muster_model::services::route::RoutingChange;
use muster_model::services::service::ServiceChange;
use muster_state::State;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// It contains no secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct InForce {
    /// The IDs of tokens.
    pub tokens: BTreeSet<String>,
    /// The hashes of keys, because a new key can have the name of a revoked one.
    pub keys: BTreeSet<String>,
    pub removed_users: BTreeSet<String>,
    pub sharing: Sharing,
    /// Name and namespace of each role, by user.
    roles: BTreeMap<String, Vec<(String, Option<String>)>>,
    /// Issuer and subject of each account of an identity provider, by user.
    accounts: BTreeMap<String, Vec<(String, Option<String>)>>,
}

impl InForce {
    pub fn of(state: &State) -> Self {
        let roles = |grants: BTreeSet<Grant>| -> Vec<_> {
            grants.into_iter().map(|grant| (grant.role.as_str().to_owned(), grant.namespace)).collect()
        };
        let accounts = |person: &Person| -> Vec<_> {
            person.accounts.iter().map(|account| (account.issuer.clone(), account.subject.clone())).collect()
        };
        let users = state.access().users().into_iter();
        Self {
            tokens: state.access().tokens().keys().cloned().collect(),
            keys: state.routing().client_keys().values().map(|key| key.hash.clone()).collect(),
            removed_users: state.removed_users().keys().cloned().collect(),
            sharing: Sharing::of(state),
            roles: users.map(|(user, grants)| (user.to_owned(), roles(grants))).collect(),
            accounts: state.persons().iter().map(|(user, person)| (user.clone(), accounts(person))).collect(),
        }
    }

    /// The roles of a user. One that this program does not know allows nothing.
    pub fn grants_of(&self, user: &str) -> Vec<Grant> {
        let roles = self.roles.get(user).into_iter().flatten();
        roles
            .filter_map(|(role, namespace)| {
                Some(Grant { role: Role::named(role)?, namespace: namespace.clone() })
            })
            .collect()
    }

    /// Whether this account logs in as the user.
    pub fn has_account(&self, user: &str, account: &ProviderAccount) -> bool {
        let mut accounts = self.accounts.get(user).into_iter().flatten();
        accounts.any(|(issuer, subject)| *issuer == account.issuer && *subject == account.subject)
    }
}

/// Whether a command can take something from [`InForce`].
pub(crate) fn withdraws(command: &Command) -> bool {
    match command {
        Command::ChangeAccess { change, .. } => matches!(
            **change,
            AccessChange::RevokeToken { .. }
                | AccessChange::RevokeRole { .. }
                | AccessChange::RemoveUser { .. }
        ),
        Command::ChangeIdentity { change, .. } => {
            matches!(change, IdentityChange::RevokeFirstToken | IdentityChange::Link { replaces: true, .. })
        }
        Command::ChangeRouting { change, .. } => match &**change {
            RoutingChange::RevokeKey { .. } | RoutingChange::DeleteRoute { .. } => true,
            RoutingChange::PutRoute { spec, .. } => spec.needs_key != Some(false),
            _ => false,
        },
        Command::ChangeSharing { change, .. } => {
            matches!(
                **change,
                SharingChange::Protect { is_protected: true, .. } | SharingChange::HandOver { .. }
            )
        }
        Command::ChangeSecret { change, .. } => matches!(**change, SecretChange::Delete { .. }),
        Command::ChangeService { change, .. } => matches!(**change, ServiceChange::Delete),
        _ => false,
    }
}
