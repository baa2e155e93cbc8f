//! Changes of users, roles, tokens and namespaces. The caller's right to make them was checked by the
//! member that received the call.

use crate::apply::{Answer, Apply};
use muster_model::access::grants::{
    AccessChange, EXPIRED_KEPT_MS, FIRST_USER, Grant, Login, Role, User, UserToken,
};
use muster_model::reply::{Rejection, Reply};
use muster_model::time::Wall;

/// Maximum number of tokens, because all of them are in memory.
const TOKENS_MAX: usize = 10_000;
/// Maximum number of logins of a user. The oldest one ends with a new one, so that no user can use up
/// the tokens of all others. Each job of a CI system has its own login.
const LOGINS_PER_USER_MAX: usize = 1_000;

impl Apply<'_> {
    /// `by` is the user who makes the change. The reply has the number of changed roles, tokens and
    /// queues.
    pub(crate) fn change_access(&mut self, change: &AccessChange, by: &str) -> Answer {
        let before = self.state.access.clone();
        let indices = match change {
            AccessChange::AddToken { id, user, grant, hash, ttl_ms } => {
                let ttl_ms = ttl_ms.map(|ms| i64::try_from(ms).unwrap_or(i64::MAX));
                let token = UserToken {
                    user: user.clone(),
                    grant: grant.clone(),
                    hash: *hash,
                    created: self.stamp,
                    by: by.to_owned(),
                    expires: ttl_ms.map(|ms| Wall(self.stamp.wall.0.saturating_add(ms))),
                };
                self.add_token(id, token)?
            }
            AccessChange::RevokeToken { id } => {
                if !self.remove_token(id) {
                    return Err(Rejection::NoUserToken(id.clone()));
                }
                1
            }
            AccessChange::GrantRole { user, grant } => self.grant_role(user, grant),
            AccessChange::RevokeRole { user, grant } => self.revoke_role(user, grant),
            AccessChange::RemoveUser { user } => self.remove_user(user)?,
            AccessChange::SetNamespace { queue, namespace } => self.set_namespace(queue, namespace)?,
            AccessChange::AddLogin { id, user, hash, ttl_ms, login } => {
                let ttl_ms = i64::try_from(*ttl_ms).unwrap_or(i64::MAX);
                let token = UserToken {
                    user: user.clone(),
                    // The login replaces it. Without the login, the token would allow almost nothing.
                    grant: Grant::everywhere(Role::Metrics),
                    hash: *hash,
                    created: self.stamp,
                    by: by.to_owned(),
                    expires: Some(Wall(self.stamp.wall.0.saturating_add(ttl_ms))),
                };
                self.add_login(id, token, login.clone())?
            }
        };
        // Without an admin, no user could correct the change.
        if before.has_lasting_admin(self.state.has_first_token())
            && !self.state.access.has_lasting_admin(self.state.has_first_token())
        {
            let user = match change {
                AccessChange::RevokeToken { id } => before.tokens.get(id).map(|token| token.user.clone()),
                AccessChange::RevokeRole { user, .. } | AccessChange::RemoveUser { user } => {
                    Some(user.clone())
                }
                _ => None,
            };
            self.state.access = before;
            return Err(Rejection::LastAdmin { user: user.unwrap_or_default() });
        }
        match change {
            AccessChange::RemoveUser { user } => {
                self.disown(user);
                self.abandon_workers(user);
                self.state.sharing.removed.insert(user.clone(), self.stamp.wall);
            }
            AccessChange::AddToken { user, .. }
            | AccessChange::AddLogin { user, .. }
            | AccessChange::GrantRole { user, .. } => {
                // The jobs of the removed user may have claimed further workers.
                if self.state.sharing.removed.contains_key(user) {
                    self.abandon_workers(user);
                }
                self.state.sharing.removed.remove(user);
            }
            _ => {}
        }
        Ok(Reply::Changed { indices })
    }

    fn add_token(&mut self, id: &str, token: UserToken) -> Result<u64, Rejection> {
        let (user, grant) = (token.user.clone(), token.grant.clone());
        self.insert_token(id, token)?;
        self.grant_role(&user, &grant);
        Ok(1)
    }

    /// Adds the token of a login. It never gives the user a role, because the provider may withdraw a group
    /// before the next login.
    fn add_login(&mut self, id: &str, token: UserToken, mut login: Login) -> Result<u64, Rejection> {
        let access = &self.state.access;
        // A session that opens another one has the parent of both.
        let root = login.parent.as_ref().and_then(|parent| access.logins.get(parent)?.parent.clone());
        login.parent = root.or(login.parent);
        let of_user = |id: &&String| access.tokens.get(*id).is_some_and(|known| known.user == token.user);
        let own: Vec<&String> = access.logins.keys().filter(of_user).collect();
        let created = |id: &&&String| access.tokens.get(**id).map(|known| known.created.wall);
        let oldest = own.iter().min_by_key(created).filter(|_| own.len() >= LOGINS_PER_USER_MAX);
        let oldest = oldest.map(|id| (*id).clone());
        self.insert_token(id, token)?;
        self.state.access.logins.insert(id.to_owned(), login);
        if let Some(oldest) = oldest {
            self.remove_token(&oldest);
        }
        Ok(1)
    }

    /// Adds a token, and removes those that expired long ago. Those of logins are not kept, because there
    /// may be thousands each day.
    fn insert_token(&mut self, id: &str, token: UserToken) -> Result<(), Rejection> {
        let access = &self.state.access;
        // The ID follows from that of the request, which was forgotten after its time.
        if access.tokens.contains_key(id) {
            return Err(Rejection::RequestIdReused { id: id.to_owned() });
        }
        let now = self.stamp.wall;
        let kept_from = Wall(now.0.saturating_sub(EXPIRED_KEPT_MS));
        let is_old = |(id, token): &(&String, &UserToken)| {
            token.has_expired(if access.logins.contains_key(*id) { now } else { kept_from })
        };
        let old: Vec<String> = access.tokens.iter().filter(is_old).map(|(id, _)| id.clone()).collect();
        for id in &old {
            if self.state.access.login(id).is_none() {
                self.outlast_token(id);
            }
            self.remove_token(id);
        }
        let tokens = &mut self.state.access.tokens;
        if tokens.len() >= TOKENS_MAX {
            return Err(Rejection::TooManyTokens { limit: TOKENS_MAX });
        }
        tokens.insert(id.to_owned(), token);
        Ok(())
    }

    /// Removes a token with the sessions that it opened. Returns whether it existed.
    pub(crate) fn remove_token(&mut self, id: &str) -> bool {
        let access = &mut self.state.access;
        let sessions = access.logins.iter().filter(|(_, login)| login.parent.as_deref() == Some(id));
        let sessions: Vec<String> = sessions.map(|(id, _)| id.clone()).collect();
        for id in &sessions {
            access.logins.remove(id);
            access.tokens.remove(id);
        }
        let id = id.to_owned();
        access.logins.remove(&id);
        access.tokens.remove(&id).is_some()
    }

    /// Gives a role to a user, unless another role includes it.
    fn grant_role(&mut self, user: &str, grant: &Grant) -> u64 {
        let mut grants = self.state.access.grants_of(user);
        if grants.iter().any(|held| held.covers(grant.role, grant.namespace.as_deref())) {
            return 0;
        }
        grants.insert(grant.clone());
        let since = self.state.access.users.get(user).map_or(self.stamp, |user| user.since);
        self.state.access.users.insert(user.to_owned(), User { grants, since });
        1
    }

    fn revoke_role(&mut self, user: &str, grant: &Grant) -> u64 {
        let mut grants = self.state.access.grants_of(user);
        if !grants.remove(grant) {
            return 0;
        }
        let since = self.state.access.users.get(user).map_or(self.stamp, |user| user.since);
        if grants.is_empty() && user != FIRST_USER {
            self.state.access.users.remove(&user.to_owned());
        } else {
            // Without a row, the first user is an admin.
            self.state.access.users.insert(user.to_owned(), User { grants, since });
        }
        1
    }

    fn remove_user(&mut self, user: &str) -> Result<u64, Rejection> {
        let grants = self.state.access.grants_of(user);
        let tokens = self.state.access.tokens.iter().filter(|(_, token)| token.user == user);
        let tokens: Vec<String> = tokens.map(|(id, _)| id.clone()).collect();
        if grants.is_empty() && tokens.is_empty() && !self.is_author(user) && !self.owns_worker(user) {
            return Err(Rejection::NoUser(user.to_owned()));
        }
        for id in &tokens {
            self.remove_token(id);
        }
        grants.iter().for_each(|grant| {
            self.revoke_role(user, grant);
        });
        Ok((grants.len() + tokens.len()) as u64)
    }

    fn set_namespace(&mut self, queue: &str, namespace: &str) -> Result<u64, Rejection> {
        if self.state.access.namespace_of(queue) == namespace {
            return Ok(0);
        }
        self.state.check_no_service(queue)?;
        if self.state.rules().secrets_hold_their_queue() {
            self.state.check_no_secrets(queue, namespace)?;
        }
        if self.state.rules().ended_jobs_keep_their_namespace() {
            self.state.leave_past_behind(queue, namespace);
        }
        self.state.move_queue(queue.to_owned(), namespace.to_owned());
        Ok(1)
    }
}
