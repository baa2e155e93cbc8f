//! Join tokens whose uses are counted, and the revocation of workers.

use crate::service::Service;
use muster_documents::JoinTokenDoc;
use muster_model::access::identity::{IdentityChange, JoinRole, JoinToken};
use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::command::{Command, Request};
use muster_model::time::Tick;
use muster_model::values::name::is_name;
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use muster_node::membership::record::add_event_of;
use muster_proto::api::CreateJoinTokenReply;
use muster_security::{Gate, ID_LETTER, JoinClaims, expiry_of_join_token};
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::time::Duration;

/// Limits of the lifetime of a join token.
const VALID_MIN: Duration = Duration::from_secs(60);
const VALID_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Length of the ID of a join token after its first letter.
const ID_DIGITS: usize = 10;

/// A wanted join token.
#[derive(Debug, Clone)]
pub struct NewJoinToken {
    pub role: JoinRole,
    /// Only workers of this pool can use it.
    pub pool: Option<String>,
    /// `None`: as often as wanted, which needs a pool.
    pub uses: Option<u32>,
    pub valid: Duration,
}

fn bad(message: impl Into<String>) -> ApiError {
    ApiError::BadRequest(message.into())
}

impl NewJoinToken {
    /// Rejects settings that make no sense together.
    fn check(&self) -> Result<(), ApiError> {
        match &self.pool {
            Some(_) if self.role == JoinRole::Member => return Err(bad("members have no pool")),
            Some(name) if !is_name(name) => return Err(bad(format!("invalid pool name {name:?}"))),
            None if self.uses.is_none() => {
                return Err(bad("a join token without a pool needs a number of uses"));
            }
            _ => {}
        }
        if self.uses == Some(0) {
            return Err(bad("a join token needs at least one use"));
        }
        if !(VALID_MIN..=VALID_MAX).contains(&self.valid) {
            return Err(bad("a join token must be valid for 1 minute to 366 days"));
        }
        Ok(())
    }
}

/// The ID of the token that this request creates. A repeated request has the same one.
fn id_for(request: &Request) -> String {
    let hash = blake3::hash(format!("{}/{}", request.user, request.id).as_bytes()).to_hex();
    std::iter::once(ID_LETTER).chain(hash.chars().take(ID_DIGITS)).collect()
}

impl Service {
    /// Creates a join token.
    ///
    /// # Errors
    /// The settings are invalid, or there is no leader.
    pub async fn create_join_token(
        &self,
        request: Request,
        wanted: NewJoinToken,
    ) -> Result<CreateJoinTokenReply, ApiError> {
        wanted.check()?;
        let authority = self.authority_hash().await;
        let NewJoinToken { role, pool, uses, valid } = wanted;
        let (id, valid_ms) = (id_for(&request), u64::try_from(valid.as_millis()).unwrap_or(u64::MAX));
        let change = IdentityChange::CreateToken { id: id.clone(), role, pool, uses, valid_ms };
        self.forward.one(Command::ChangeIdentity { request: Some(request), change }).await?;
        let claims = JoinClaims {
            replaces: None,
            authority,
            id: Some(id.clone()),
            listed: None,
            only_workers: role == JoinRole::Worker,
        };
        let now = u64::try_from(wall_ms() / 1_000).unwrap_or_default();
        let members = self.forward.node().status().borrow().members.clone();
        Ok(CreateJoinTokenReply {
            id,
            token: self.gate.secret().join_token_with(&self.cluster_id, &claims, now + valid.as_secs()),
            members: members.into_iter().map(|member| member.address).collect(),
        })
    }

    /// Revokes a join token. Machines that have joined with it stay.
    ///
    /// # Errors
    /// There is no such token, or there is no leader.
    pub async fn revoke_join_token(&self, request: Request, id: &str) -> Result<(), ApiError> {
        let change = IdentityChange::RevokeToken { id: id.to_owned() };
        self.forward.one(Command::ChangeIdentity { request: Some(request), change }).await?;
        Ok(())
    }

    /// Revokes the token and the certificate of a worker. Members end its session within seconds.
    ///
    /// # Errors
    /// There is no such worker, or there is no leader.
    pub async fn revoke_worker(&self, request: Request, worker: &str) -> Result<(), ApiError> {
        let id = self.worker(worker).await?;
        let name = self.forward.read(|state| state.worker(id).map(|worker| worker.spec.name.clone()));
        let name = name.ok_or_else(|| ApiError::NoWorker(worker.to_owned()))?;
        let change = IdentityChange::RevokeWorker { name: name.clone() };
        let of_event = Request { id: format!("{}:event", request.id), user: request.user.clone() };
        self.forward.one(Command::ChangeIdentity { request: Some(request), change }).await?;
        add_event_of(&self.forward, of_event, Happened::new(Kind::WorkerRevoked, name, ""));
        Ok(())
    }
}

/// The claims of a verified token. If the state lists it, its use must be counted, which rejects a revoked one.
pub(crate) fn counted(forward: &Forward, claims: JoinClaims) -> JoinClaims {
    let listed =
        claims.listed.clone().filter(|id| forward.read(|state| state.join_tokens().contains_key(id)));
    JoinClaims { id: claims.id.clone().or(listed), ..claims }
}

/// Adds a token with [`JoinClaims::listed`] to the state.
pub(crate) async fn list(
    forward: &Forward,
    claims: &JoinClaims,
    seconds: u64,
    by: String,
) -> Result<(), ApiError> {
    let Some(id) = claims.listed.clone() else { return Ok(()) };
    let role = if claims.only_workers { JoinRole::Worker } else { JoinRole::Member };
    let change = IdentityChange::ListToken { id, role, valid_ms: seconds.saturating_mul(1_000), by };
    forward.one(Command::ChangeIdentity { request: None, change }).await.map(drop)
}

/// Lists the token that a start or a restore has written, as soon as the cluster can store it.
pub async fn list_written(forward: Forward, gate: Gate, token: String) {
    let (claims, end) = (JoinClaims::of(&token), expiry_of_join_token(&token).unwrap_or_default());
    loop {
        let now = u64::try_from(wall_ms() / 1_000).unwrap_or_default();
        if gate.secret().verify_join(&token, now).is_err() {
            return;
        }
        let (seconds, by) = (end.saturating_sub(now), format!("member {}", forward.member()));
        if list(&forward, &claims, seconds, by).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// The join tokens in the output of `muster token list`.
pub(crate) fn join_tokens(state: &State, now: Tick) -> Vec<JoinTokenDoc> {
    let ended =
        state.shared_secret().filter(|secret| !secret.has_previous).map(|secret| secret.replaced.tick);
    let kept = state.join_tokens().iter().filter(|(_, token)| !token.is_revoked);
    kept.map(|(id, token)| document(id, token, now, ended)).collect()
}

/// `ended`: tokens from before this time follow from a secret that is no longer valid.
fn document(id: &str, token: &JoinToken, now: Tick, ended: Option<Tick>) -> JoinTokenDoc {
    let state = if now > token.expires.tick {
        "expired"
    } else if token.uses_left == Some(0) {
        "used"
    } else if ended.is_some_and(|ended| token.created.tick < ended) {
        "rotated"
    } else {
        "valid"
    };
    JoinTokenDoc {
        id: id.to_owned(),
        role: token.role.as_str().to_owned(),
        pool: token.pool.clone(),
        state: state.to_owned(),
        uses: token.used,
        uses_left: token.uses_left,
        created: rfc3339(token.created.wall.0),
        expires: rfc3339(token.expires.wall.0),
        by: token.by.clone(),
    }
}

impl NewJoinToken {
    /// # Errors
    /// The role is unknown.
    pub fn of(role: &str, pool: Option<String>, uses: Option<u32>, valid_ms: u64) -> Result<Self, ApiError> {
        let unknown = || ApiError::BadRequest(format!("no machine joins as {role:?}; use member or worker"));
        Ok(Self {
            role: JoinRole::named(role).ok_or_else(unknown)?,
            pool,
            uses,
            valid: Duration::from_millis(valid_ms),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(role: JoinRole, pool: Option<&str>, uses: Option<u32>, seconds: u64) -> NewJoinToken {
        let (pool, valid) = (pool.map(str::to_owned), Duration::from_secs(seconds));
        NewJoinToken { role, pool, uses, valid }
    }

    #[test]
    fn join_token_settings_must_fit_together() {
        let hour = 3_600;
        for (token, is_valid) in [
            (wanted(JoinRole::Worker, None, Some(1), hour), true),
            (wanted(JoinRole::Member, None, Some(1), hour), true),
            (wanted(JoinRole::Worker, Some("spot"), None, 90 * 24 * hour), true),
            (wanted(JoinRole::Worker, None, None, hour), false),
            (wanted(JoinRole::Member, Some("spot"), Some(1), hour), false),
            (wanted(JoinRole::Worker, Some("a b"), None, hour), false),
            (wanted(JoinRole::Worker, Some(""), Some(5), hour), false),
            (wanted(JoinRole::Worker, None, Some(0), hour), false),
            (wanted(JoinRole::Worker, None, Some(1), 1), false),
            (wanted(JoinRole::Worker, None, Some(1), 400 * 24 * hour), false),
        ] {
            assert_eq!(token.check().is_ok(), is_valid, "{token:?}");
        }
    }

    #[test]
    fn join_token_of_a_repeated_request_has_the_same_id() {
        let request = |id: &str, user: &str| Request { id: id.to_owned(), user: user.to_owned() };
        assert_eq!(id_for(&request("r", "ann")), id_for(&request("r", "ann")));
        assert_ne!(id_for(&request("r", "ann")), id_for(&request("r", "bob")));
        assert!(id_for(&request("r", "ann")).starts_with(ID_LETTER));
    }

    #[test]
    fn join_token_of_an_ended_secret_is_listed_as_rotated() {
        let at = |tick| muster_model::time::Stamp { tick: Tick(tick), ..Default::default() };
        let token = JoinToken {
            role: JoinRole::Worker,
            pool: None,
            uses_left: None,
            used: 0,
            expires: at(100),
            created: at(5),
            by: String::new(),
            last_machines: Vec::new(),
            is_revoked: false,
        };
        let states =
            [None, Some(Tick(4)), Some(Tick(6))].map(|ended| document("j1", &token, Tick(9), ended).state);
        assert_eq!(states, ["valid", "valid", "rotated"]);
    }
}
