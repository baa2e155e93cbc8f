//! The tables of users, tokens and namespaces, and their queries. `apply/access.rs` changes them.

#[cfg(test)]
mod access_test;
pub(crate) mod audit;
#[cfg(test)]
mod audit_test;
pub(crate) mod identity;
mod namespaces;
#[cfg(test)]
mod namespaces_test;
pub(crate) mod owners;

pub(crate) mod secret;

use crate::store::State;
use muster_model::access::grants::{
    Author, DEFAULT_NAMESPACE, FIRST_USER, Grant, Login, Role, User, UserToken,
};
use muster_model::change_tracking::Table;
use muster_model::row_key::Key;
use muster_model::time::{Stamp, Wall};
use std::collections::{BTreeMap, BTreeSet};

/// Users, their tokens, and the namespaces of queues.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Access {
    pub(crate) users: Table<String, User>,
    pub(crate) tokens: Table<String, UserToken>,
    /// Without the queues of the default namespace.
    pub(crate) namespaces: Table<String, String>,
    /// The tokens of `tokens` that come from a login.
    pub(crate) logins: Table<String, Login>,
}

impl Access {
    /// The roles of a user.
    #[must_use]
    pub fn grants_of(&self, user: &str) -> BTreeSet<Grant> {
        match self.users.get(user) {
            Some(user) => user.grants.clone(),
            None if user == FIRST_USER => BTreeSet::from([Grant::everywhere(Role::Admin)]),
            None => BTreeSet::new(),
        }
    }

    /// All users with a role. The first user is among them while the cluster has not changed it.
    #[must_use]
    pub fn users(&self) -> BTreeMap<&str, BTreeSet<Grant>> {
        let names = self.users.keys().map(String::as_str).chain([FIRST_USER]);
        let with_grants = names.map(|name| (name, self.grants_of(name)));
        with_grants.filter(|(_, grants)| !grants.is_empty()).collect()
    }

    /// When the user got the first role. `None` for a first user whose roles are unchanged.
    #[must_use]
    pub fn since(&self, user: &str) -> Option<Stamp> {
        self.users.get(user).map(|user| user.since)
    }

    /// Tokens of users by their visible part. Expired ones are kept for a while.
    #[must_use]
    pub fn tokens(&self) -> &BTreeMap<String, UserToken> {
        &self.tokens
    }

    /// The login that a token comes from. `None` for tokens that were created for a user.
    #[must_use]
    pub fn login(&self, id: &str) -> Option<&Login> {
        self.logins.get(id)
    }

    /// Whether a token has expired, or the one that opened its session. True without such a token.
    #[must_use]
    pub fn has_expired(&self, id: &str, now: Wall) -> bool {
        let parent = self.logins.get(id).and_then(|login| login.parent.as_deref());
        self.tokens.get(id).is_none_or(|token| token.has_expired(now))
            || parent.is_some_and(|parent| self.has_expired(parent, now))
    }

    /// What a token allows. Empty if it does not exist, has expired, or its user has lost the role.
    #[must_use]
    pub fn grants_of_token(&self, id: &str, now: Wall) -> BTreeSet<Grant> {
        let Some(token) = self.tokens.get(id).filter(|token| !token.has_expired(now)) else {
            return BTreeSet::new();
        };
        match self.logins.get(id) {
            None => self.grant_of(token, now).cloned().into_iter().collect(),
            // No session opens another one, so the parent has no parent.
            Some(Login { parent: Some(parent), .. }) => self.grants_of_token(parent, now),
            Some(login) => login.grants.union(&self.grants_of(&token.user)).cloned().collect(),
        }
    }

    /// What a token without a login allows. `None` if its user has lost the role, or the token has
    /// expired.
    fn grant_of<'a>(&self, token: &'a UserToken, now: Wall) -> Option<&'a Grant> {
        let Grant { role, namespace } = &token.grant;
        let has_role = || self.grants_of(&token.user).iter().any(|g| g.covers(*role, namespace.as_deref()));
        (!token.has_expired(now) && has_role()).then_some(&token.grant)
    }

    /// The author of a call with this token. A browser session counts as the token that opened it.
    #[must_use]
    pub fn author(&self, account: &str, token: Option<&str>) -> Author {
        let token = token.map(|id| self.login(id).and_then(|login| login.parent.as_deref()).unwrap_or(id));
        let login = token.and_then(|id| self.login(id));
        Author {
            account: account.to_owned(),
            token: token.filter(|_| login.is_none()).map(str::to_owned),
            of_login: login.map(|login| login.grants.clone()).unwrap_or_default(),
        }
    }

    /// Whether the token of an author was revoked. One that has only expired was not.
    #[must_use]
    pub fn is_revoked(&self, token: Option<&str>) -> bool {
        token.is_some_and(|id| !self.tokens.contains_key(id))
    }

    /// The roles that an author has now.
    #[must_use]
    pub fn grants_of_author(&self, author: &Author) -> BTreeSet<Grant> {
        if self.is_revoked(author.token.as_deref()) {
            return BTreeSet::new();
        }
        author.of_login.union(&self.grants_of(&author.account)).cloned().collect()
    }

    /// The roles in a namespace that are among `then`, and that the author still has.
    pub(crate) fn grants_left(&self, author: &Author, then: &[Grant], namespace: &str) -> Vec<Grant> {
        let now = self.grants_of_author(author);
        let is_left = |role: &Role| {
            let covers = |grant: &Grant| grant.covers(*role, Some(namespace));
            then.iter().any(covers) && now.iter().any(covers)
        };
        let left = Role::ALL.into_iter().filter(is_left);
        left.map(|role| Grant { role, namespace: Some(namespace.to_owned()) }).collect()
    }

    /// The namespace of a queue and of its new jobs. For a job that exists, see [`State::namespace_of_job`].
    #[must_use]
    pub fn namespace_of(&self, queue: &str) -> &str {
        self.namespaces.get(queue).map_or(DEFAULT_NAMESPACE, String::as_str)
    }

    /// Queues that are not in the default namespace, with their namespaces.
    #[must_use]
    pub fn namespaces(&self) -> &BTreeMap<String, String> {
        &self.namespaces
    }

    /// Whether an admin of the whole cluster can always log in. The token of the first user and those
    /// without an expiry do not end by themselves.
    pub(crate) fn has_lasting_admin(&self, has_first_token: bool) -> bool {
        let is_admin = |grant: &Grant| grant.covers(Role::Admin, None);
        (has_first_token && self.grants_of(FIRST_USER).iter().any(is_admin))
            || self.tokens.values().any(|token| {
                token.expires.is_none() && self.grant_of(token, Wall::default()).is_some_and(is_admin)
            })
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let users = self.users.keys().cloned().map(Key::User);
        let tokens = self.tokens.keys().cloned().map(Key::UserToken);
        let logins = self.logins.keys().cloned().map(Key::Login);
        users.chain(tokens).chain(logins).chain(self.namespaces.keys().cloned().map(Key::Namespace))
    }

    pub(crate) fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.users.collect_changed(keys, Key::User);
        self.tokens.collect_changed(keys, Key::UserToken);
        self.logins.collect_changed(keys, Key::Login);
        self.namespaces.collect_changed(keys, Key::Namespace);
    }
}

impl State {
    /// Users, tokens and namespaces.
    #[must_use]
    pub fn access(&self) -> &Access {
        &self.access
    }
}
