//! Replaces the secret of the cluster after a leak, while work runs: `muster cluster secure cluster-secret`,
//! and later `previous-secret`. `membership/shared_secret.rs` has the part of each member.

use super::secrets::{TRIES, is_outdated};
use super::secure::{of_proposal, unfinished};
use crate::service::Service;
use muster_model::access::identity::{IdentityChange, JoinToken, SharedSecret};
use muster_model::command::{Command, Request};
use muster_model::time::Tick;
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_proto::member::{PrepareSecretRequest, TokenUsesRequest};
use muster_raft::Member;
use muster_security::authority::Authority;
use muster_security::authority::vault::Key;
use muster_security::sealing::with_data_key;
use muster_security::{ClusterSecret, Gate};
use muster_state::State;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time limit for the answer of a member. It writes a file.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The cluster does not store these tokens, so it cannot list them one by one.
const METRICS_TOKENS: &str = "all earlier tokens of `muster token create --role metrics` without --user";

impl Service {
    /// Replaces the secret of the cluster, the recovery key and the key of the secrets of tasks. Tokens of
    /// the previous secret stay valid. After a failure, the same call continues.
    ///
    /// # Errors
    /// The previous secret is still valid, a member does not answer, or there is no leader.
    pub(crate) async fn replace_cluster_secret(
        &self,
        request: Request,
        recovery: &Key,
    ) -> Result<(), ApiError> {
        let (next, mut tries) = (ClusterSecret::generate(), 1);
        loop {
            self.forward.catch_up().await?;
            // The data key of this CA has encrypted this key of the secrets, so both are read at once.
            let known = self.forward.read(|state| {
                let has_previous = state.shared_secret().is_some_and(|secret| secret.has_previous);
                Some((state.authority()?.clone(), state.secrets_key().clone(), has_previous))
            });
            let Some((authority, secrets, has_previous)) = known else { return Ok(()) };
            if has_previous && recovery.unwrap(&authority.by_recovery).is_ok() {
                // An earlier call with this recovery key has replaced it.
                break;
            }
            if has_previous {
                let message = "the previous secret of the cluster is still valid; end it first with `muster \
                               cluster secure previous-secret`";
                return Err(ApiError::BadRequest(message.to_owned()));
            }
            self.hand_out(&next).await?;
            let changed = self
                .gate
                .secrets()
                .any(|secret| Authority::with_new_data_key(authority.clone(), recovery, secret, &next));
            let changed = changed.and_then(|(authority, [old, new])| {
                let secrets = with_data_key(&secrets, &old, &new)?;
                Ok(IdentityChange::ReplaceSecret { id: next.id(), authority: Box::new(authority), secrets })
            });
            let change = changed.map_err(|error| ApiError::Stopped(error.to_string()))?;
            // The encrypted keys differ in each call, so a repeated request would be another one.
            match self.forward.one(Command::ChangeIdentity { request: None, change }).await {
                Err(error) if is_outdated(&error) && tries < TRIES => tries += 1,
                done => {
                    done.map_err(of_proposal)?;
                    break;
                }
            }
        }
        // The other members follow within a second.
        self.forward.catch_up().await.map_err(unfinished)?;
        if let Some(named) = self.forward.read(|state| state.shared_secret().cloned()) {
            self.shared_secret.follow(&named, None);
        }
        // Who has the old secret and a backup knows the key of the secrets too.
        self.rotate_secrets_key(request).await.map(drop).map_err(unfinished)
    }

    /// Gives the next secret to all members. Each one then accepts its tokens.
    async fn hand_out(&self, next: &ClusterSecret) -> Result<(), ApiError> {
        self.shared_secret.prepare(next.clone()).map_err(|error| ApiError::Stopped(error.to_string()))?;
        let members = self.forward.node().status().borrow().members.clone();
        let others = members.iter().filter(|member| member.id != self.forward.member());
        let told = others.map(async |member| (member, self.tell(member, next).await));
        for (Member { id, address, .. }, told) in futures::future::join_all(told).await {
            if let Err(reason) = told {
                return Err(ApiError::BadRequest(format!(
                    "member {id} ({address}) did not store the next secret: {reason}; start it, or remove it \
                     with `muster cluster remove {id}`, and repeat the command"
                )));
            }
        }
        Ok(())
    }

    async fn tell(&self, member: &Member, next: &ClusterSecret) -> Result<(), String> {
        let mut peer = self.forward.peers().at(&member.address).map_err(|error| error.to_string())?;
        let asked = peer.prepare_secret(PrepareSecretRequest { secret: next.to_hex() });
        match tokio::time::timeout(ANSWER_WITHIN, asked).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("it does not answer".to_owned()),
        }
    }

    /// What stops working when the previous secret ends.
    pub(crate) async fn ends_with_previous_secret(&self, secret: &SharedSecret) -> Vec<String> {
        let uses = self.uses_and_renewals().await;
        let workers = self.forward.read(|state| workers_without_renewal(state, secret, &uses));
        let used = uses.into_iter().filter(|(owner, _)| !Gate::is_renewal(owner)).map(|(owner, at)| {
            let at = i64::try_from(at).unwrap_or(i64::MAX).saturating_mul(1_000);
            format!("{owner}, last used {}", rfc3339(at))
        });
        let joins = self.forward.read_now(|state, now| join_tokens_before(state, secret, now));
        used.chain(workers).chain(joins).chain([METRICS_TOKENS.to_owned()]).collect()
    }

    /// [`Gate::uses_and_renewals`] of all members that answer.
    pub(super) async fn uses_and_renewals(&self) -> BTreeMap<String, u64> {
        let mut uses = self.gate.uses_and_renewals();
        let members = self.forward.node().status().borrow().members.clone();
        let others = members.iter().filter(|member| member.id != self.forward.member());
        let asked = others.map(async |member| self.uses_on(member).await);
        for (owner, at) in futures::future::join_all(asked).await.into_iter().flatten() {
            let last = uses.entry(owner).or_insert(at);
            *last = at.max(*last);
        }
        uses
    }

    async fn uses_on(&self, member: &Member) -> BTreeMap<String, u64> {
        let Ok(mut peer) = self.forward.peers().at(&member.address) else { return BTreeMap::new() };
        match tokio::time::timeout(ANSWER_WITHIN, peer.token_uses(TokenUsesRequest {})).await {
            Ok(Ok(reply)) => {
                reply.into_inner().of_previous.into_iter().map(|used| (used.owner, used.at)).collect()
            }
            _ => BTreeMap::new(),
        }
    }
}

/// The workers from before the replacement that no member has seen with a new token. A stopped worker makes no
/// call, so it is not among the users of the previous secret.
fn workers_without_renewal(
    state: &State,
    secret: &SharedSecret,
    seen: &BTreeMap<String, u64>,
) -> Vec<String> {
    state
        .workers()
        .filter(|worker| worker.joined.tick <= secret.replaced.tick)
        .filter(|worker| !seen.contains_key(&Gate::renewal(&secret.id, &worker.spec.name)))
        .map(|worker| format!("worker {}, not seen with a new token", worker.spec.name))
        .collect()
}

/// The join tokens from before the replacement that could still be used.
fn join_tokens_before(state: &State, secret: &SharedSecret, now: Tick) -> Vec<String> {
    let is_usable = |(_, token): &(&String, &JoinToken)| {
        token.created.tick < secret.replaced.tick
            && now <= token.expires.tick
            && token.uses_left != Some(0)
            && !token.is_revoked
    };
    let name = |(id, token): (&String, &JoinToken)| {
        let pool = token.pool.as_ref().map(|pool| format!(" of pool {pool}"));
        format!("join token {id}{}", pool.unwrap_or_default())
    };
    state.join_tokens().iter().filter(is_usable).map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::identity::JoinRole;
    use muster_model::time::Stamp;
    use muster_state::Entry;

    #[test]
    fn join_tokens_that_end_with_the_previous_secret_are_listed() {
        let mut state = State::new();
        let mut index = 0;
        let mut create = |tick: u64, id: &str, pool: Option<&str>, valid_ms: u64| {
            let change = IdentityChange::CreateToken {
                id: id.to_owned(),
                role: JoinRole::Worker,
                pool: pool.map(str::to_owned),
                uses: pool.is_none().then_some(1),
                valid_ms,
            };
            index += 1;
            let stamp = Stamp { tick: Tick(tick), ..Stamp::default() };
            state.apply(Entry { index, stamp, command: &Command::ChangeIdentity { request: None, change } });
        };
        create(1_000, "j1", Some("spot"), 100_000);
        create(2_000, "j2", None, 100_000);
        create(3_000, "expired", None, 1_000);
        create(7_000, "later", None, 100_000);
        let replaced = Stamp { tick: Tick(6_000), ..Stamp::default() };
        let secret = SharedSecret { replaced, has_previous: true, ..SharedSecret::default() };
        let listed = join_tokens_before(&state, &secret, Tick(8_000));
        assert_eq!(listed, ["join token j1 of pool spot", "join token j2"]);
    }
}
