//! The identity of machines: the CA of the cluster, join tokens, revoked workers, and the replacement of
//! the secret that members share. Also the identity tokens with which CI jobs have logged in.

use crate::apply::{Answer, Apply};
use muster_model::access::identity::{
    Authority, IdentityChange, JoinRole, JoinToken, JoinTokenFault, SharedSecret,
};
use muster_model::access::secret::{SecretFault, SecretsKey};
use muster_model::reply::{Rejection, Reply};
use muster_model::time::{Stamp, Wall};

/// Maximum number of join tokens. More indicate a script that loops.
pub const TOKENS_MAX: usize = 1_000;
/// The same for unlimited tokens. They last an hour, and a script may create one for each machine.
const UNLIMITED_MAX: usize = 20_000;
/// How long an expired token is still listed, ms: a week.
const LISTED_MS: u64 = 7 * 24 * 3_600_000;
/// Maximum number of used identity tokens that are remembered. Beyond it, the one that expires first is
/// forgotten.
const PROOFS_MAX: usize = 10_000;
/// Maximum difference between the clocks of two members, ms.
const CLOCKS_MS: i64 = 3_600_000;
/// Number of machines that a token remembers, so that they can repeat a request whose answer was
/// lost.
const MACHINES: usize = 16;

impl Apply<'_> {
    pub(crate) fn change_identity(&mut self, change: &IdentityChange, user: &str) -> Answer {
        match change {
            IdentityChange::CreateAuthority(authority) => self.create_authority(authority),
            IdentityChange::RequireCertificates(is_required) => {
                if self.state.authority().is_some_and(|known| known.is_required != *is_required) {
                    self.state.identities.authority.edit().is_required = *is_required;
                }
            }
            IdentityChange::CreateToken { id, role, pool, uses, valid_ms } => {
                let token = JoinToken {
                    pool: pool.clone(),
                    uses_left: *uses,
                    ..self.join_token(*role, *valid_ms, user)
                };
                self.add_join_token(id, token)?;
            }
            IdentityChange::ListToken { id, role, valid_ms, by } => {
                if !self.state.identities.tokens.contains_key(id) {
                    self.add_join_token(id, self.join_token(*role, *valid_ms, by))?;
                }
            }
            IdentityChange::RevokeToken { id } => {
                let token = self.state.identities.tokens.remove(id).ok_or(JoinTokenFault::Unknown)?;
                if token.is_unlimited() {
                    self.state.identities.tokens.insert(id.clone(), JoinToken { is_revoked: true, ..token });
                }
            }
            IdentityChange::RevokeWorker { name } => {
                *self.state.identities.revoked.entry(name.clone()).or_default() += 1;
            }
            IdentityChange::ReplaceRecoveryKey(sealed) => {
                if self.state.authority().is_some() {
                    self.state.identities.authority.edit().by_recovery.clone_from(sealed);
                }
            }
            IdentityChange::ReplaceDataKey { authority, secrets } => {
                self.replace_data_key(authority, secrets)?;
            }
            IdentityChange::ReplaceSecret { id, authority, secrets } => {
                // Members know two secrets at most.
                if self.state.identities.secret.has_previous {
                    return Err(SecretFault::Outdated.into());
                }
                self.replace_data_key(authority, secrets)?;
                // These ended with an earlier secret, and would look like those of the previous one.
                let earlier = self.state.identities.secret.replaced.tick;
                let tokens =
                    self.state.join_tokens().iter().filter(|(_, token)| token.created.tick < earlier);
                let ended: Vec<String> = tokens.map(|(id, _)| id.clone()).collect();
                for token in ended {
                    self.state.identities.tokens.remove(&token);
                }
                *self.state.identities.secret.edit() =
                    SharedSecret { id: id.clone(), replaced: self.stamp, has_previous: true };
            }
            IdentityChange::EndPreviousSecret => {
                if self.state.identities.secret.has_previous {
                    self.state.identities.secret.edit().has_previous = false;
                }
            }
            IdentityChange::UseProof { id, expires } => self.use_proof(id, *expires)?,
            IdentityChange::RevokeFirstToken => self.revoke_first_token()?,
            IdentityChange::RestoreFirstToken => self.restore_first_token(),
            IdentityChange::LogIn { user, provider, account, is_job } => {
                self.log_in(user, provider, account, *is_job)?;
            }
            IdentityChange::Link { user, account, replaces } => self.link_account(user, account, *replaces),
            IdentityChange::EndRoles { provider, before } => self.end_roles(provider, *before),
            IdentityChange::ConfirmKeyCopy { by_recovery } => self.confirm_key_copy(by_recovery)?,
            IdentityChange::ReplaceAuthority { known, next } => {
                if self.state.authority() != Some(&**known) {
                    return Err(SecretFault::Outdated.into());
                }
                *self.state.identities.authority.edit() = (**next).clone();
                // A join token names the CA that issues the certificates.
                let ended = self.state.join_tokens().keys().filter(|_| known.certificate != next.certificate);
                for id in ended.cloned().collect::<Vec<_>>() {
                    self.change_identity(&IdentityChange::RevokeToken { id }, user)?;
                }
            }
        }
        Ok(Reply::Done)
    }

    fn confirm_key_copy(&mut self, by_recovery: &[u8]) -> Result<(), Rejection> {
        if self.state.authority().is_none_or(|known| known.by_recovery != by_recovery) {
            return Err(SecretFault::Outdated.into());
        }
        *self.state.identities.key_copy.edit() = by_recovery.to_vec();
        Ok(())
    }

    /// A new token without limits.
    fn join_token(&self, role: JoinRole, valid_ms: u64, by: &str) -> JoinToken {
        JoinToken {
            role,
            pool: None,
            uses_left: None,
            used: 0,
            expires: self.later(valid_ms),
            created: self.stamp,
            by: by.to_owned(),
            last_machines: Vec::new(),
            is_revoked: false,
        }
    }

    fn add_join_token(&mut self, id: &str, token: JoinToken) -> Result<(), Rejection> {
        self.remove_old_tokens();
        let is_unlimited = token.is_unlimited();
        let limit = if is_unlimited { UNLIMITED_MAX } else { TOKENS_MAX };
        let alike = self.state.join_tokens().values().filter(|known| known.is_unlimited() == is_unlimited);
        if alike.count() >= limit {
            return Err(JoinTokenFault::TooMany { limit }.into());
        }
        self.state.identities.tokens.insert(id.to_owned(), token);
        Ok(())
    }

    /// Replaces the data key, and with it everything that it encrypts.
    fn replace_data_key(&mut self, authority: &Authority, secrets: &SecretsKey) -> Result<(), Rejection> {
        let known = self.state.authority();
        let is_same = known.is_some_and(|known| known.trusted().eq(authority.trusted()));
        if !is_same || secrets.number != self.state.secrets.key.number {
            return Err(SecretFault::Outdated.into());
        }
        let own = self.state.identities.authority.edit();
        *own = Authority { is_required: own.is_required, ..authority.clone() };
        self.keep_secrets_key(secrets);
        Ok(())
    }

    /// An identity token can be used once. It is remembered until it has expired on all members.
    fn use_proof(&mut self, id: &str, expires: Wall) -> Result<(), Rejection> {
        let ended = Wall(self.stamp.wall.0.saturating_sub(CLOCKS_MS));
        let proofs = &mut self.state.identities.proofs;
        let old: Vec<String> =
            proofs.iter().filter(|(_, end)| **end < ended).map(|(id, _)| id.clone()).collect();
        for id in old {
            proofs.remove(&id);
        }
        if proofs.contains_key(id) {
            return Err(JoinTokenFault::ProofUsed.into());
        }
        let first = proofs.iter().min_by_key(|(_, end)| **end).map(|(id, _)| id.clone());
        if let Some(first) = first.filter(|_| proofs.len() >= PROOFS_MAX) {
            proofs.remove(&first);
        }
        proofs.insert(id.to_owned(), expires);
        Ok(())
    }

    /// Members of a new cluster may propose their CA more than once.
    fn create_authority(&mut self, authority: &Authority) {
        if self.state.authority().is_none() {
            *self.state.identities.authority.edit() = authority.clone();
        }
    }

    /// The time in `ms` milliseconds.
    fn later(&self, ms: u64) -> Stamp {
        let wall = self.stamp.wall.0.saturating_add(i64::try_from(ms).unwrap_or(i64::MAX));
        Stamp { wall: Wall(wall), tick: self.stamp.tick.plus(ms) }
    }

    fn remove_old_tokens(&mut self) {
        let now = self.stamp.tick;
        // The clock of a member may be behind, so a revoked token keeps its row beyond its end.
        let kept =
            |token: &JoinToken| if token.is_unlimited() { CLOCKS_MS.unsigned_abs() } else { LISTED_MS };
        let old =
            self.state.join_tokens().iter().filter(|(_, token)| now.since(token.expires.tick) > kept(token));
        let old: Vec<String> = old.map(|(id, _)| id.clone()).collect();
        for id in old {
            self.state.identities.tokens.remove(&id);
        }
    }

    /// Removes the identities of the old cluster. The new one has its own secret, so none of them
    /// is valid.
    pub(crate) fn forget_identities(&mut self) {
        self.restore_first_token();
        let identities = &mut self.state.identities;
        if !identities.authority.certificate.is_empty() {
            *identities.authority.edit() = Authority::default();
        }
        if !identities.secret.id.is_empty() {
            // Tokens of users stay valid, so those from before a theft stay suspect.
            let replaced = identities.secret.replaced;
            *identities.secret.edit() = SharedSecret { replaced, ..SharedSecret::default() };
        }
        let names: Vec<String> = identities.revoked.keys().cloned().collect();
        for name in names {
            identities.revoked.remove(&name);
        }
        let ids: Vec<String> = identities.tokens.keys().cloned().collect();
        for id in ids {
            identities.tokens.remove(&id);
        }
    }

    /// Counts one use of a join token by `machine`. The same machine may repeat its request.
    pub(crate) fn use_join_token(
        &mut self,
        id: &str,
        machine: &str,
        role: JoinRole,
        pool: Option<&str>,
    ) -> Answer {
        let now = self.stamp.tick;
        let token = self.state.identities.tokens.get(id).filter(|token| !token.is_revoked);
        let token = token.ok_or(JoinTokenFault::Unknown)?;
        if now > token.expires.tick {
            return Err(JoinTokenFault::Expired.into());
        }
        let admits_all = token.role == JoinRole::Member && token.is_unlimited();
        if role != token.role && !admits_all {
            return Err(JoinTokenFault::OtherRole { of: token.role, asked: role }.into());
        }
        if let Some(of) = token.pool.as_ref().filter(|of| Some(of.as_str()) != pool) {
            let asked = pool.unwrap_or_default().to_owned();
            return Err(JoinTokenFault::OtherPool { of: of.clone(), asked }.into());
        }
        if token.last_machines.iter().any(|known| known == machine) {
            return Ok(Reply::Done);
        }
        if token.uses_left == Some(0) {
            return Err(JoinTokenFault::Used.into());
        }
        let mut token = token.clone();
        token.uses_left = token.uses_left.map(|left| left - 1);
        token.used = token.used.saturating_add(1);
        token.last_machines.push(machine.to_owned());
        if token.last_machines.len() > MACHINES {
            token.last_machines.remove(0);
        }
        self.state.identities.tokens.insert(id.to_owned(), token);
        Ok(Reply::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::TestState;
    use muster_model::command::Command;

    fn change(test: &mut TestState, change: IdentityChange) -> Reply {
        let request = Some(test.request());
        test.apply(Command::ChangeIdentity { request, change }).reply
    }

    fn create(test: &mut TestState, id: &str, pool: Option<&str>, uses: Option<u32>) {
        let (id, pool) = (id.to_owned(), pool.map(str::to_owned));
        let create = IdentityChange::CreateToken { id, role: JoinRole::Worker, pool, uses, valid_ms: 1_000 };
        assert_eq!(change(test, create), Reply::Done);
    }

    fn join(test: &mut TestState, id: &str, machine: &str, pool: &str) -> Result<(), JoinTokenFault> {
        let (id, machine, pool) = (id.to_owned(), machine.to_owned(), Some(pool.to_owned()));
        let command = Command::UseJoinToken { id, machine, role: JoinRole::Worker, pool };
        match test.apply(command).reply {
            Reply::Rejected(Rejection::BadJoinToken(fault)) => Err(fault),
            reply => {
                assert_eq!(reply, Reply::Done);
                Ok(())
            }
        }
    }

    #[test]
    fn join_token_admits_one_machine_which_may_repeat_its_request() {
        let mut test = TestState::new();
        create(&mut test, "a", None, Some(1));
        assert_eq!(join(&mut test, "a", "w1", "any"), Ok(()));
        assert_eq!(join(&mut test, "a", "w1", "any"), Ok(()), "the answer was lost");
        assert_eq!(join(&mut test, "a", "w2", "any"), Err(JoinTokenFault::Used));
        assert_eq!(test.state.join_tokens()["a"].used, 1);
    }

    #[test]
    fn join_token_of_a_pool_admits_its_workers_until_it_expires_or_is_revoked() {
        let mut test = TestState::new();
        create(&mut test, "a", Some("spot"), None);
        create(&mut test, "b", Some("spot"), None);
        for machine in ["w1", "w2", "w3"] {
            assert_eq!(join(&mut test, "a", machine, "spot"), Ok(()));
        }
        let other = JoinTokenFault::OtherPool { of: "spot".to_owned(), asked: "owned".to_owned() };
        assert_eq!(join(&mut test, "a", "w4", "owned"), Err(other));
        assert_eq!(change(&mut test, IdentityChange::RevokeToken { id: "b".to_owned() }), Reply::Done);
        assert_eq!(join(&mut test, "b", "w1", "spot"), Err(JoinTokenFault::Unknown));
        test.tick += 2_000;
        assert_eq!(join(&mut test, "a", "w5", "spot"), Err(JoinTokenFault::Expired));
        test.tick += LISTED_MS;
        create(&mut test, "c", None, Some(1));
        assert_eq!(test.state.join_tokens().keys().collect::<Vec<_>>(), ["c"]);
    }

    #[test]
    fn join_token_of_a_worker_admits_no_member() {
        let mut test = TestState::new();
        create(&mut test, "a", None, Some(1));
        let command = Command::UseJoinToken {
            id: "a".to_owned(),
            machine: "m".to_owned(),
            role: JoinRole::Member,
            pool: None,
        };
        let fault = JoinTokenFault::OtherRole { of: JoinRole::Worker, asked: JoinRole::Member };
        assert_eq!(test.apply(command).reply, Reply::Rejected(fault.into()));
    }

    #[test]
    fn stored_backup_key_copy_counts_for_its_key_also_after_a_restore() {
        let mut test = TestState::new();
        let create = |key: u8| {
            let authority =
                Authority { certificate: vec![1], by_recovery: vec![key], ..Authority::default() };
            IdentityChange::CreateAuthority(Box::new(authority))
        };
        let confirm = |key: u8| IdentityChange::ConfirmKeyCopy { by_recovery: vec![key] };
        change(&mut test, create(1));
        assert_eq!(change(&mut test, confirm(2)), Reply::Rejected(SecretFault::Outdated.into()));
        assert!(!test.state.has_recovery_key_copy());
        assert_eq!(change(&mut test, confirm(1)), Reply::Done);
        for (key, has_copy) in [(1, true), (2, false)] {
            test.apply(Command::Restored);
            change(&mut test, create(key));
            assert_eq!(test.state.has_recovery_key_copy(), has_copy);
        }
    }

    #[test]
    fn authority_is_created_once() {
        let mut test = TestState::new();
        let authority =
            |certificate: u8| Authority { certificate: vec![certificate], ..Authority::default() };
        for certificate in [1, 2] {
            let create = IdentityChange::CreateAuthority(Box::new(authority(certificate)));
            assert_eq!(change(&mut test, create), Reply::Done);
        }
        assert_eq!(test.state.authority(), Some(&authority(1)));
        assert_eq!(change(&mut test, IdentityChange::RequireCertificates(true)), Reply::Done);
        assert_eq!(change(&mut test, IdentityChange::ReplaceRecoveryKey(vec![3])), Reply::Done);
        let expected = Authority { by_recovery: vec![3], is_required: true, ..authority(1) };
        assert_eq!(test.state.authority(), Some(&expected));
    }

    #[test]
    fn data_key_is_replaced_with_the_keys_of_the_ca_and_of_the_secrets() {
        let mut test = TestState::new();
        let known = Authority { certificate: vec![1], is_required: true, ..Authority::default() };
        change(&mut test, IdentityChange::CreateAuthority(Box::new(known.clone())));
        let replace = |certificate: u8, number: u64| {
            let authority =
                Authority { certificate: vec![certificate], key: vec![7], ..Authority::default() };
            let secrets = SecretsKey { number, sealed: vec![8] };
            IdentityChange::ReplaceDataKey { authority: Box::new(authority), secrets }
        };
        for outdated in [replace(2, 0), replace(1, 1)] {
            assert_eq!(change(&mut test, outdated), Reply::Rejected(SecretFault::Outdated.into()));
        }
        assert_eq!(change(&mut test, replace(1, 0)), Reply::Done);
        assert_eq!(test.state.authority(), Some(&Authority { key: vec![7], ..known }));
        assert_eq!(change(&mut test, replace(1, 0)), Reply::Rejected(SecretFault::Outdated.into()));
    }

    #[test]
    fn shared_secret_is_replaced_after_the_previous_one_has_ended() {
        let mut test = TestState::new();
        let known = Authority { certificate: vec![1], ..Authority::default() };
        change(&mut test, IdentityChange::CreateAuthority(Box::new(known.clone())));
        let replace = |test: &mut TestState, id: &str| {
            let secrets = SecretsKey { number: test.state.secrets_key().number, sealed: vec![8] };
            let authority = Box::new(Authority { key: vec![7], ..known.clone() });
            change(test, IdentityChange::ReplaceSecret { id: id.to_owned(), authority, secrets })
        };
        let shown = |test: &TestState| {
            test.state.shared_secret().map(|secret| (secret.id.clone(), secret.has_previous))
        };
        assert_eq!(shown(&test), None);
        assert_eq!(replace(&mut test, "a"), Reply::Done);
        assert_eq!(replace(&mut test, "b"), Reply::Rejected(SecretFault::Outdated.into()));
        assert_eq!(shown(&test), Some(("a".to_owned(), true)));
        assert_eq!(test.state.authority().map(|authority| authority.key.clone()), Some(vec![7]));
        assert_eq!(change(&mut test, IdentityChange::EndPreviousSecret), Reply::Done);
        assert_eq!(shown(&test), Some(("a".to_owned(), false)));
        assert_eq!(replace(&mut test, "b"), Reply::Done);
    }

    #[test]
    fn identity_token_is_used_once_and_forgotten_after_its_end() {
        let mut test = TestState::new();
        let login = |test: &mut TestState, id: &str, expires: i64| {
            change(test, IdentityChange::UseProof { id: id.to_owned(), expires: Wall(expires) })
        };
        assert_eq!(login(&mut test, "a", 0), Reply::Done);
        assert_eq!(login(&mut test, "a", 0), Reply::Rejected(JoinTokenFault::ProofUsed.into()));
        // The clock of the test stands at 0.
        assert_eq!(login(&mut test, "old", -CLOCKS_MS - 1), Reply::Done);
        assert_eq!(login(&mut test, "b", 1), Reply::Done);
        assert_eq!(test.state.identities.proofs.keys().collect::<Vec<_>>(), ["a", "b"]);
    }

    #[test]
    fn revoked_worker_gets_credentials_with_a_new_number() {
        let mut test = TestState::new();
        let revoke = || IdentityChange::RevokeWorker { name: "w1".to_owned() };
        assert_eq!(test.state.revocations_of("w1"), 0);
        change(&mut test, revoke());
        change(&mut test, revoke());
        assert_eq!((test.state.revocations_of("w1"), test.state.revocations_of("w2")), (2, 0));
    }
}
