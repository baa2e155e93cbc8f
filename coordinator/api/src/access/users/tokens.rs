//! Tokens of users: creation, list and revocation.

use super::roles::grant_doc;
use super::{check_governs, checked_user};
use crate::access::identities::join_tokens;
use crate::service::{Service, changed};
use crate::views::time;
use muster_documents::{GrantDoc, TokenDoc, TokensDoc};
use muster_model::access::grants::{AccessChange, FIRST_USER, Grant, Role, UserToken};
use muster_model::access::identity::IdentityChange;
use muster_model::command::{Command, Request};
use muster_model::reply::Rejection;
use muster_model::time::Wall;
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_proto::member::TokenUsesRequest;
use muster_raft::Member;
use muster_security::access::call;
use muster_security::access::user_token::NewToken;
use muster_state::Access;
use muster_storage::util::clock::wall_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time limit for the answer of a member about the uses of tokens.
const USES_WITHIN: Duration = Duration::from_millis(700);
/// Minimum and maximum lifetime of a token, ms: a second, and 10 years.
const TTL_MS: std::ops::RangeInclusive<u64> = 1_000..=10 * 365 * 24 * 3_600_000;

impl Service {
    /// `muster token create`: a token for `user` with this role. Without `ttl_ms`, it does not expire. The
    /// same request returns the same token.
    ///
    /// # Errors
    /// An argument is invalid, the caller does not govern the namespace, or there is no leader.
    pub async fn create_user_token(
        &self,
        request: Request,
        user: &str,
        grant: Grant,
        ttl_ms: Option<u64>,
    ) -> Result<NewToken, ApiError> {
        let user = checked_user(user)?;
        check_governs(&request.user, grant.namespace.as_deref())?;
        if let Some(ms) = ttl_ms.filter(|ms| !TTL_MS.contains(ms)) {
            let message = format!("a token cannot be valid for {} s; use 1 s to 10 years", ms / 1_000);
            return Err(ApiError::BadRequest(message));
        }
        self.check_name_is_free(&user).await?;
        if user != request.user && !call::has(Role::Admin, None) {
            self.forward.read(|state| check_governs_name(state.access(), &user))?;
        }
        let token = NewToken::create(&self.gate.secret(), &user, &format!("{}/{}", request.user, request.id));
        let (id, hash) = (token.id.clone(), token.hash);
        let change = Box::new(AccessChange::AddToken { id, user, grant, hash, ttl_ms });
        self.forward.one(Command::ChangeAccess { request, change }).await?;
        Ok(token)
    }

    /// `muster token list`. Users see their own tokens that allow no more than the one of the call, admins
    /// also those of their namespaces, and admins of the whole cluster also the join tokens.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn list_user_tokens(&self, user: &str) -> Result<TokensDoc, ApiError> {
        self.forward.catch_up().await?;
        let uses = self.token_uses().await;
        let now = Wall(wall_ms());
        Ok(self.forward.read_now(|state, tick| {
            let access = state.access();
            let tokens =
                access.tokens().iter().filter(|(id, token)| is_visible(access, id, token, user, now));
            let doc = |(id, token): (&String, &UserToken)| doc(access, id, token, uses.get(id), now);
            let is_admin = call::has(Role::Admin, None);
            TokensDoc {
                tokens: tokens.map(doc).collect(),
                join_tokens: if is_admin { join_tokens(state, tick) } else { Vec::new() },
            }
        }))
    }

    /// `muster token revoke`. All members with a leader reject the token within a second.
    ///
    /// # Errors
    /// The token does not exist or belongs to another user, it is that of the last admin, or there is no
    /// leader.
    pub async fn revoke_user_token(&self, request: Request, id: &str) -> Result<u64, ApiError> {
        // The derived token has the name of its user as its ID.
        if id == FIRST_USER && call::has(Role::Admin, None) {
            let change = IdentityChange::RevokeFirstToken;
            return self
                .forward
                .one(Command::ChangeIdentity { request: Some(request), change })
                .await
                .and(Ok(1));
        }
        self.forward.catch_up().await?;
        let now = Wall(wall_ms());
        let is_known = self.forward.read(|state| match state.access().tokens().get(id) {
            Some(token) => is_visible(state.access(), id, token, &request.user, now),
            // A repeated request gets the answer of the first one.
            None => state.answer_to(&request).is_some(),
        });
        if !is_known {
            return Err(Rejection::NoUserToken(id.to_owned()).into());
        }
        let change = Box::new(AccessChange::RevokeToken { id: id.to_owned() });
        Ok(changed(&self.forward.one(Command::ChangeAccess { request, change }).await?))
    }

    /// When any member last accepted each token. Members that do not answer are left out.
    async fn token_uses(&self) -> BTreeMap<String, Wall> {
        let members = self.forward.node().status().borrow().members.clone();
        let others = members.iter().filter(|member| member.id != self.forward.member());
        let asked = futures::future::join_all(others.map(|member| self.token_uses_of(member))).await;
        let mut uses = self.guard.uses().all();
        for (id, at) in asked.into_iter().flatten() {
            let last = uses.entry(id).or_insert(at);
            *last = at.max(*last);
        }
        uses
    }

    async fn token_uses_of(&self, member: &Member) -> Vec<(String, Wall)> {
        let Ok(mut peer) = self.forward.peers().at(&member.address) else { return Vec::new() };
        match tokio::time::timeout(USES_WITHIN, peer.token_uses(TokenUsesRequest {})).await {
            Ok(Ok(reply)) => {
                reply.into_inner().uses.into_iter().map(|used| (used.id, Wall(used.at_ms))).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Rejects a name with roles or tokens that the caller does not govern. Workers and Unix accounts belong to a
/// name in all namespaces, so a token for it would reach the files of another team.
fn check_governs_name(access: &Access, user: &str) -> Result<(), Rejection> {
    let mut grants = access.grants_of(user);
    for (id, token) in access.tokens().iter().filter(|(_, token)| token.user == user) {
        match access.login(id) {
            Some(login) => grants.extend(login.grants.iter().cloned()),
            None => _ = grants.insert(token.grant.clone()),
        }
    }
    if grants.iter().all(|grant| call::has(Role::Admin, grant.namespace.as_deref())) {
        return Ok(());
    }
    Err(Rejection::Unchangeable {
        why: format!("user {user:?} has roles or tokens outside the namespaces that you administer"),
        hint: "choose another name for another person; for the same one, ask an admin of the whole cluster"
            .to_owned(),
    })
}

/// What a token allows as long as its user has the role. A login has the roles of this moment, and none after
/// its end.
fn roles_of(access: &Access, id: &str, token: &UserToken, now: Wall) -> BTreeSet<Grant> {
    match access.login(id) {
        Some(_) => access.grants_of_token(id, now),
        None => BTreeSet::from([token.grant.clone()]),
    }
}

/// Whether the caller may list and revoke a token. The name of its user is not enough: an admin of a
/// namespace can have created a token for it before it got other roles.
pub(super) fn is_visible(access: &Access, id: &str, token: &UserToken, user: &str, now: Wall) -> bool {
    let roles = roles_of(access, id, token, now);
    let has = |grant: &Grant, role: Role| call::has(role, grant.namespace.as_deref());
    let is_own = token.user == user && roles.iter().all(|grant| has(grant, grant.role));
    // A login that has ended belongs to no namespace.
    let is_governed = !roles.is_empty() && roles.iter().all(|grant| has(grant, Role::Admin));
    is_own || is_governed || call::has(Role::Admin, None)
}

fn doc(access: &Access, id: &str, token: &UserToken, last_used: Option<&Wall>, now: Wall) -> TokenDoc {
    let allowed = access.grants_of_token(id, now);
    let state = if !allowed.is_empty() {
        "valid"
    } else if access.has_expired(id, now) {
        "expired"
    } else {
        "without_role"
    };
    let roles: Vec<GrantDoc> = roles_of(access, id, token, now).into_iter().map(grant_doc).collect();
    let first = roles.first().cloned().unwrap_or_default();
    TokenDoc {
        id: id.to_owned(),
        user: token.user.clone(),
        role: first.role,
        namespace: first.namespace,
        roles,
        login: access.login(id).map(|login| login.provider.clone()),
        state: state.to_owned(),
        created: time(token.created),
        created_by: token.by.clone(),
        expires: token.expires.map(|wall| rfc3339(wall.0)),
        last_used: last_used.map(|wall| rfc3339(wall.0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::grants::Login;
    use muster_model::time::Stamp;
    use muster_security::access::call::{Call, Identity, within};
    use muster_security::access::rule_of;
    use muster_state::{Entry, State};
    use std::sync::Arc;

    #[tokio::test]
    async fn login_is_revoked_by_its_user_and_by_admins_of_its_namespaces() {
        let vision = |role| Grant { role, namespace: Some("vision".to_owned()) };
        let login = Login { grants: BTreeSet::from([vision(Role::Submitter)]), ..Login::default() };
        let (id, user) = ("l1".to_owned(), "ann".to_owned());
        let change = Box::new(AccessChange::AddLogin { id, user, hash: [1; 32], ttl_ms: 100, login });
        let request = Request { id: "r".to_owned(), user: "ann".to_owned() };
        let command = Command::ChangeAccess { request, change };
        let mut state = State::new();
        state.apply(Entry { index: 1, stamp: Stamp::default(), command: &command });
        let access = state.access();
        let may = async |user: &str, grant: Grant, now: i64| {
            let (name, rule) = rule_of("Access/RevokeToken").expect("a call");
            let grants = vec![grant];
            let caller = Identity { user: user.to_owned(), grants, is_shared: false, token: None };
            let look = async { is_visible(access, "l1", &access.tokens()["l1"], user, Wall(now)) };
            within(Arc::new(Call::new(name, rule, caller, String::new())), look).await
        };
        assert!(may("ann", vision(Role::Submitter), 0).await, "`muster logout`");
        assert!(!may("ann", vision(Role::Viewer), 0).await, "a weaker token of the same user");
        assert!(!may("bob", Grant::everywhere(Role::Operator), 0).await);
        assert!(may("eva", vision(Role::Admin), 0).await);
        assert!(may("ann", vision(Role::Viewer), 100).await, "it has ended");
        assert!(!may("eva", vision(Role::Admin), 100).await);
        assert!(may("root", Grant::everywhere(Role::Admin), 100).await);
    }
}
