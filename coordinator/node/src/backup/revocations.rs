//! Takes from a restored state what the old cluster has withdrawn since the backup. The record in the store only
//! takes rights away, so a forged one gives none.
//!
//! The first user always becomes an admin. Its token is a new one, and may be the only one that is left.

use super::credentials::{Credentials, TokenPolicy};
use super::sharing::Withdrawn;
use crate::credentials::{Found, Gap, InForce};
use muster_model::access::grants::{AccessChange, EXPIRED_KEPT_MS, FIRST_USER, Grant, Role, UserToken};
use muster_model::access::identity::{IdentityChange, ProviderAccount};
use muster_model::command::{Command, Request};
use muster_model::services::route::RoutingChange;
use muster_model::time::Wall;
use muster_state::State;

/// What a restore has withdrawn.
#[derive(Debug, Clone)]
pub struct Revocations {
    /// Up to when the store has all revocations, or why it may lack some.
    pub known_until: Result<Wall, Gap>,
    /// Whether all tokens and keys are revoked.
    pub are_all: bool,
    pub revoked: Credentials,
    /// The roles that users have lost.
    pub roles: Vec<(String, Grant)>,
    /// The users who have lost an account of an identity provider.
    pub unlinked: Vec<String>,
    pub objects: Withdrawn,
}

/// Decides what the state of a backup loses. Returns that, and the commands for the new cluster `cluster`.
pub(super) fn plan(
    state: &State,
    record: &Result<Found, Gap>,
    policy: TokenPolicy,
    cluster: &str,
    now: Wall,
) -> (Revocations, Vec<Command>) {
    let known_until = match record {
        Ok(Found { gap: None, written, .. }) => Ok(*written),
        Ok(Found { gap: Some(gap), .. }) | Err(gap) => Err(gap.clone()),
    };
    let are_all = match policy {
        TokenPolicy::FailClosed => known_until.is_err(),
        TokenPolicy::Keep => false,
        TokenPolicy::RevokeAll => true,
    };
    let of_backup = InForce::of(state);
    let later = record.as_ref().map_or(&of_backup, |found| &found.in_force);
    let written = record.as_ref().map_or(now, |found| found.written);

    // 1. The first user comes first, because the state rejects a change that leaves no admin.
    let admin = Grant::everywhere(Role::Admin);
    let was_admin = [&of_backup, later].iter().all(|it| is_covered(&admin, &it.grants_of(FIRST_USER)));
    let mut changes = vec![AccessChange::GrantRole { user: FIRST_USER.to_owned(), grant: admin }];

    // 2. Tokens and keys.
    let mut revoked = Credentials::default();
    for (id, token) in state.access().tokens() {
        let was_revoked = !later.tokens.contains(id) && !has_aged_out(token, written);
        let would_regain_role = token.user == FIRST_USER && !was_admin;
        if are_all || was_revoked || would_regain_role {
            changes.push(AccessChange::RevokeToken { id: id.clone() });
            if !state.access().has_expired(id, now) {
                revoked.tokens.push((id.clone(), token.user.clone()));
            }
        }
    }
    let keys = state.routing().client_keys().iter();
    revoked.keys = keys
        .filter(|(_, key)| are_all || !later.keys.contains(&key.hash))
        .map(|(id, _)| id.clone())
        .collect();

    // 3. Users, their roles and their accounts.
    let removed = later.removed_users.difference(&of_backup.removed_users).filter(|user| *user != FIRST_USER);
    changes.extend(removed.map(|user| AccessChange::RemoveUser { user: user.clone() }));
    let roles = lost_roles(state, later);
    changes.extend(roles.iter().flat_map(|(user, grant)| lowered(user, grant, later)));
    let accounts = remaining_accounts(state, later);

    // 4. Secrets, protected objects and open services.
    let objects = Withdrawn::find(state, &later.sharing, known_until.is_ok());

    let access = changes.into_iter().enumerate().map(|(number, change)| {
        let request = Request { id: format!("restore-{cluster}-{number}"), user: FIRST_USER.to_owned() };
        Command::ChangeAccess { request, change: Box::new(change) }
    });
    let keys = revoked.keys.iter().map(|id| Box::new(RoutingChange::RevokeKey { id: id.clone() }));
    let commands = access
        .chain(keys.map(|change| Command::ChangeRouting { request: None, change }))
        .chain(accounts.iter().flat_map(|(user, left)| relinked(user, left)))
        .chain(objects.commands(state, cluster))
        .collect();
    let unlinked = accounts.into_iter().map(|(user, _)| user).collect();
    (Revocations { known_until, are_all, revoked, roles, unlinked, objects }, commands)
}

fn is_covered(grant: &Grant, by: &[Grant]) -> bool {
    by.iter().any(|held| held.covers(grant.role, grant.namespace.as_deref()))
}

/// Whether the cluster has dropped an expired token by itself. Its stored jobs outlast that, unlike a revocation.
fn has_aged_out(token: &UserToken, at: Wall) -> bool {
    token.has_expired(Wall(at.0.saturating_sub(EXPIRED_KEPT_MS)))
}

fn lost_roles(state: &State, later: &InForce) -> Vec<(String, Grant)> {
    let mut lost = Vec::new();
    for (user, grants) in state.access().users().into_iter().filter(|(user, _)| *user != FIRST_USER) {
        let left = later.grants_of(user);
        lost.extend(
            grants
                .into_iter()
                .filter(|grant| !is_covered(grant, &left))
                .map(|grant| (user.to_owned(), grant)),
        );
    }
    lost
}

/// Replaces a lost role by the later ones that it includes.
fn lowered(user: &str, lost: &Grant, later: &InForce) -> Vec<AccessChange> {
    let lower =
        later.grants_of(user).into_iter().filter(|grant| is_covered(grant, std::slice::from_ref(lost)));
    std::iter::once(AccessChange::RevokeRole { user: user.to_owned(), grant: lost.clone() })
        .chain(lower.map(|grant| AccessChange::GrantRole { user: user.to_owned(), grant }))
        .collect()
}

/// The users who have lost an account, each with the accounts that remain.
fn remaining_accounts(state: &State, later: &InForce) -> Vec<(String, Vec<ProviderAccount>)> {
    let mut changed = Vec::new();
    for (user, person) in state.persons() {
        let left: Vec<_> = person.accounts.iter().filter(|it| later.has_account(user, it)).cloned().collect();
        if left.len() < person.accounts.len() {
            changed.push((user.clone(), left));
        }
    }
    changed
}

/// Leaves a user only these accounts. Without any, the next login would get the name, so one of no issuer keeps it.
fn relinked(user: &str, left: &[ProviderAccount]) -> Vec<Command> {
    let link = |account: &ProviderAccount, replaces| Command::ChangeIdentity {
        request: None,
        change: IdentityChange::Link { user: user.to_owned(), account: Box::new(account.clone()), replaces },
    };
    let mut commands = vec![link(left.first().unwrap_or(&ProviderAccount::default()), true)];
    commands.extend(left.iter().skip(1).map(|account| link(account, false)));
    commands
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::services::route::KeyLimits;
    use muster_model::services::service::ServiceId;
    use muster_model::time::Stamp;
    use muster_state::Entry;
    use std::collections::{BTreeMap, BTreeSet};

    fn access(change: AccessChange) -> Command {
        let request =
            Request { id: blake3::hash(format!("{change:?}").as_bytes()).to_string(), user: "root".into() };
        Command::ChangeAccess { request, change: Box::new(change) }
    }

    /// The ID of the token is the name of its user.
    fn token(user: &str, role: Role) -> Command {
        let grant = Grant::everywhere(role);
        access(AccessChange::AddToken {
            id: user.into(),
            user: user.into(),
            grant,
            hash: [0; 32],
            ttl_ms: None,
        })
    }

    fn routing(change: RoutingChange) -> Command {
        Command::ChangeRouting { request: None, change: Box::new(change) }
    }

    fn key_id(name: &str) -> ServiceId {
        ServiceId { namespace: "default".into(), name: name.into() }
    }

    fn key(name: &str, hash: &str) -> Command {
        routing(RoutingChange::CreateKey {
            id: key_id(name),
            hash: hash.into(),
            limits: KeyLimits::default(),
        })
    }

    fn link(subject: &str) -> Command {
        let account = Box::new(ProviderAccount { issuer: "id".into(), subject: Some(subject.into()) });
        let change = IdentityChange::Link { user: "pia".into(), account, replaces: true };
        Command::ChangeIdentity { request: None, change }
    }

    /// The state of the backup, after these further commands.
    fn state_after(commands: &[Command]) -> State {
        let tokens = ["admin", "ann", "bob", "eva", "tia"].map(|user| token(user, Role::Admin));
        let others = [key("shop", "1"), key("app", "2"), link("stolen")];
        let mut state = State::new();
        for (index, command) in (1..).zip(tokens.iter().chain(&others).chain(commands)) {
            state.apply(Entry { index, stamp: Stamp::default(), command });
        }
        state
    }

    fn restored(record: &Result<Found, Gap>, policy: TokenPolicy) -> State {
        state_after(&plan(&state_after(&[]), record, policy, "new", Wall(0)).1)
    }

    fn record(later: &[Command], gap: Option<Gap>) -> Found {
        Found { in_force: InForce::of(&state_after(later)), written: Wall(0), gap }
    }

    /// The tokens that allow something, and the keys.
    fn usable(state: &State) -> String {
        let tokens = state.access().tokens().keys();
        let tokens = tokens.filter(|id| !state.access().grants_of_token(id, Wall(0)).is_empty());
        let keys = state.routing().client_keys().keys().map(|id| &id.name);
        tokens.chain(keys).cloned().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn restore_keeps_each_kind_of_revocation_and_grants_nothing_new() {
        let admin = Grant::everywhere(Role::Admin);
        let viewer = Grant::everywhere(Role::Viewer);
        let later = [
            access(AccessChange::RevokeToken { id: "ann".into() }),
            access(AccessChange::RemoveUser { user: "bob".into() }),
            access(AccessChange::RevokeRole { user: "eva".into(), grant: admin.clone() }),
            access(AccessChange::GrantRole { user: "eva".into(), grant: viewer.clone() }),
            access(AccessChange::RevokeRole { user: FIRST_USER.into(), grant: admin.clone() }),
            routing(RoutingChange::RevokeKey { id: key_id("shop") }),
            link("new"),
        ];
        assert_eq!(
            later.each_ref().map(crate::credentials::withdraws),
            [true, true, true, false, true, true, true]
        );
        let later = [&later[..], &[key("shop", "3"), token("new", Role::Admin)]].concat();

        let state = restored(&Ok(record(&later, None)), TokenPolicy::FailClosed);

        assert_eq!(usable(&state), "tia app");
        let users = [(FIRST_USER, &admin), ("ann", &admin), ("eva", &viewer), ("tia", &admin)];
        let users = users.map(|(user, grant)| (user, BTreeSet::from([grant.clone()])));
        assert_eq!(state.access().users(), BTreeMap::from(users));
        assert!(state.removed_users().contains_key("bob"));
        assert_eq!(state.persons()["pia"].accounts, [ProviderAccount::default()]);
    }

    #[test]
    fn restore_that_may_miss_a_revocation_revokes_all_unless_it_keeps_tokens() {
        let later = [access(AccessChange::RevokeToken { id: "ann".into() })];
        let copy = Ok(record(&later, Some(Gap::Copy)));
        for (record, policy, left) in [
            (&Err(Gap::NoRecord), TokenPolicy::FailClosed, ""),
            (&Err(Gap::NoRecord), TokenPolicy::Keep, "admin ann bob eva tia app shop"),
            (&copy, TokenPolicy::FailClosed, ""),
            (&copy, TokenPolicy::Keep, "admin bob eva tia app shop"),
            (&Ok(record(&later, None)), TokenPolicy::RevokeAll, ""),
        ] {
            assert_eq!(usable(&restored(record, policy)), left, "{policy:?}");
        }
    }
}
