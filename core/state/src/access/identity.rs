//! The tables about the identity of machines, and their rows.

use crate::store::State;
use muster_model::access::identity::{Authority, IdentityKey, IdentityRow, JoinToken, Person, SharedSecret};
use muster_model::change_tracking::{Single, Table};
use muster_model::row_key::Key;
use muster_model::time::{Stamp, Wall};
use std::collections::BTreeMap;

/// The CA, the shared secret, join tokens, revoked workers and used identity tokens.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Identities {
    /// Without a certificate while the cluster has no CA.
    pub authority: Single<Authority>,
    /// How often the credentials of a worker were revoked, by its name.
    pub revoked: Table<String, u32>,
    /// Join tokens by ID.
    pub tokens: Table<String, JoinToken>,
    /// Without an ID until it is replaced for the first time. A restore keeps only the time.
    pub secret: Single<SharedSecret>,
    /// When each identity token expires that was used for a login, by its hash.
    pub proofs: Table<String, Wall>,
    pub is_first_token_revoked: Single<bool>,
    /// By the name of the user.
    pub persons: Table<String, Person>,
    /// `by_recovery` of the CA when a copy of the recovery key was last confirmed. A restore keeps it, and another
    /// key does not match it.
    pub key_copy: Single<Vec<u8>>,
}

impl Identities {
    /// Keys of all rows.
    pub fn keys(&self) -> impl Iterator<Item = IdentityKey> {
        let has_authority = !self.authority.certificate.is_empty();
        let authority = has_authority.then_some(IdentityKey::Authority).into_iter();
        let secret = self.row(&IdentityKey::Secret).map(|_| IdentityKey::Secret);
        let revoked = self.revoked.keys().cloned().map(IdentityKey::RevokedWorker);
        let tokens = self.tokens.keys().cloned().map(IdentityKey::JoinToken);
        let proofs = self.proofs.keys().cloned().map(IdentityKey::UsedProof);
        let first = self.is_first_token_revoked.then_some(IdentityKey::FirstTokenRevoked);
        let persons = self.persons.keys().cloned().map(IdentityKey::Person);
        let copy = self.row(&IdentityKey::KeyCopy).map(|_| IdentityKey::KeyCopy);
        authority
            .chain(revoked)
            .chain(tokens)
            .chain(secret)
            .chain(proofs)
            .chain(first)
            .chain(persons)
            .chain(copy)
    }

    /// Adds the rows that may have changed since the last call.
    pub fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.authority.collect_changed(keys, || Key::Identity(IdentityKey::Authority));
        self.revoked.collect_changed(keys, |name| Key::Identity(IdentityKey::RevokedWorker(name)));
        self.tokens.collect_changed(keys, |id| Key::Identity(IdentityKey::JoinToken(id)));
        self.secret.collect_changed(keys, || Key::Identity(IdentityKey::Secret));
        self.proofs.collect_changed(keys, |id| Key::Identity(IdentityKey::UsedProof(id)));
        self.is_first_token_revoked.collect_changed(keys, || Key::Identity(IdentityKey::FirstTokenRevoked));
        self.persons.collect_changed(keys, |user| Key::Identity(IdentityKey::Person(user)));
        self.key_copy.collect_changed(keys, || Key::Identity(IdentityKey::KeyCopy));
    }

    /// The value of a row. `None` if it does not exist.
    pub fn row(&self, key: &IdentityKey) -> Option<IdentityRow> {
        match key {
            IdentityKey::Authority => {
                let authority: &Authority = &self.authority;
                (!authority.certificate.is_empty()).then(|| IdentityRow::Authority(authority.clone()))
            }
            IdentityKey::RevokedWorker(name) => {
                self.revoked.get(name).copied().map(IdentityRow::RevokedWorker)
            }
            IdentityKey::JoinToken(id) => self.tokens.get(id).cloned().map(IdentityRow::JoinToken),
            IdentityKey::Secret => {
                let secret: &SharedSecret = &self.secret;
                (*secret != SharedSecret::default()).then(|| IdentityRow::Secret(secret.clone()))
            }
            IdentityKey::UsedProof(id) => self.proofs.get(id).copied().map(IdentityRow::UsedProof),
            IdentityKey::FirstTokenRevoked => {
                self.is_first_token_revoked.then_some(IdentityRow::FirstTokenRevoked)
            }
            IdentityKey::Person(user) => self.persons.get(user).cloned().map(IdentityRow::Person),
            IdentityKey::KeyCopy => {
                (!self.key_copy.is_empty()).then(|| IdentityRow::KeyCopy(self.key_copy.to_vec()))
            }
        }
    }

    /// Restores a row. `false` if key and value do not belong together.
    pub fn restore(&mut self, key: IdentityKey, row: IdentityRow) -> bool {
        match (key, row) {
            (IdentityKey::Authority, IdentityRow::Authority(authority)) => {
                *self.authority.edit() = authority;
            }
            (IdentityKey::RevokedWorker(name), IdentityRow::RevokedWorker(times)) => {
                self.revoked.insert(name, times);
            }
            (IdentityKey::JoinToken(id), IdentityRow::JoinToken(token)) => {
                self.tokens.insert(id, token);
            }
            (IdentityKey::Secret, IdentityRow::Secret(secret)) => *self.secret.edit() = secret,
            (IdentityKey::UsedProof(id), IdentityRow::UsedProof(expires)) => {
                self.proofs.insert(id, expires);
            }
            (IdentityKey::FirstTokenRevoked, IdentityRow::FirstTokenRevoked) => {
                *self.is_first_token_revoked.edit() = true;
            }
            (IdentityKey::Person(user), IdentityRow::Person(person)) => {
                self.persons.insert(user, person);
            }
            (IdentityKey::KeyCopy, IdentityRow::KeyCopy(by_recovery)) => *self.key_copy.edit() = by_recovery,
            _ => return false,
        }
        true
    }
}

impl State {
    /// Whether the token that members derive for the first user is accepted.
    #[must_use]
    pub fn has_first_token(&self) -> bool {
        !*self.identities.is_first_token_revoked
    }

    /// Whether an operator has confirmed a copy of the current recovery key.
    #[must_use]
    pub fn has_recovery_key_copy(&self) -> bool {
        self.authority().is_some_and(|known| known.by_recovery == *self.identities.key_copy)
    }

    /// The users who log in with an identity provider, by name.
    #[must_use]
    pub fn persons(&self) -> &BTreeMap<String, Person> {
        &self.identities.persons
    }

    /// The users who were removed and have not returned, with the time of the removal.
    #[must_use]
    pub fn removed_users(&self) -> &BTreeMap<String, Wall> {
        &self.sharing.removed
    }

    /// The users whose roles from this provider count, and whose last login was before this time.
    #[must_use]
    pub fn absent_users(&self, provider: &str, before: Wall) -> Vec<String> {
        let all = self.identities.persons.iter();
        let absent = all.filter(|(_, person)| person.provider == provider && person.last_login < before);
        absent.map(|(user, _)| user.clone()).collect()
    }

    /// The CA of the cluster. `None` if it has none.
    #[must_use]
    pub fn authority(&self) -> Option<&Authority> {
        let authority: &Authority = &self.identities.authority;
        (!authority.certificate.is_empty()).then_some(authority)
    }

    /// The secret that the members share. `None` if it was never replaced.
    #[must_use]
    pub fn shared_secret(&self) -> Option<&SharedSecret> {
        let secret: &SharedSecret = &self.identities.secret;
        (!secret.id.is_empty()).then_some(secret)
    }

    /// When the secret was last replaced, also in the cluster from whose backup this one was restored. Tick 0
    /// if it never was.
    #[must_use]
    pub fn secret_replaced(&self) -> Stamp {
        self.identities.secret.replaced
    }

    /// Join tokens by ID. Expired ones stay for a while.
    #[must_use]
    pub fn join_tokens(&self) -> &BTreeMap<String, JoinToken> {
        &self.identities.tokens
    }

    /// How often the credentials of the worker with this name were revoked. Its next ones have this
    /// number, and those with a lower one are not valid.
    #[must_use]
    pub fn revocations_of(&self, worker: &str) -> u32 {
        self.identities.revoked.get(worker).copied().unwrap_or_default()
    }
}
