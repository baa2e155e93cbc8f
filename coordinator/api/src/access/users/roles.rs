//! Users and their roles.

use super::tokens::is_visible;
use super::{check_governs, checked_user, governed};
use crate::service::{Service, changed};
use crate::views::time;
use muster_documents::{GrantDoc, UserDoc, UsersDoc};
use muster_model::access::grants::{AccessChange, Grant};
use muster_model::command::{Command, Request};
use muster_model::reply::Rejection;
use muster_model::time::Wall;
use muster_node::error::ApiError;
use muster_state::State;
use muster_storage::util::clock::wall_ms;

impl Service {
    /// `muster user list`: the users with a role that the caller governs.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn list_users(&self) -> Result<UsersDoc, ApiError> {
        self.forward.catch_up().await?;
        Ok(UsersDoc { users: self.forward.read(|state| users(state, Wall(wall_ms()))) })
    }

    /// `muster role grant`. Returns 0 if the user had the role already.
    ///
    /// # Errors
    /// An argument is invalid, the caller does not govern the namespace, or there is no leader.
    pub async fn grant_role(&self, request: Request, user: &str, grant: Grant) -> Result<u64, ApiError> {
        check_governs(&request.user, grant.namespace.as_deref())?;
        self.check_name_is_free(user).await?;
        let change = AccessChange::GrantRole { user: checked_user(user)?, grant };
        self.change_access(request, change).await
    }

    /// `muster role revoke`. Returns 0 if the user did not have the role.
    ///
    /// # Errors
    /// As for [`Service::grant_role`], or the user is the last admin.
    pub async fn revoke_role(&self, request: Request, user: &str, grant: Grant) -> Result<u64, ApiError> {
        check_governs(&request.user, grant.namespace.as_deref())?;
        let change = AccessChange::RevokeRole { user: checked_user(user)?, grant };
        self.change_access(request, change).await
    }

    /// `muster user remove`. Returns the number of removed roles and tokens.
    ///
    /// # Errors
    /// The user does not exist or is the last admin, or there is no leader.
    pub async fn remove_user(&self, request: Request, user: &str) -> Result<u64, ApiError> {
        self.change_access(request, AccessChange::RemoveUser { user: checked_user(user)? }).await
    }

    /// Rejects the name of a removed user while it opens private secrets, because it may go to another person.
    pub(super) async fn check_name_is_free(&self, user: &str) -> Result<(), ApiError> {
        self.forward.catch_up().await?;
        if !self.forward.read(|state| state.has_left_secrets(user)) {
            return Ok(());
        }
        Err(ApiError::Rejected(Rejection::Unchangeable {
            why: format!("user {user:?} was removed, and that name still opens private secrets"),
            hint: "choose another name; or find them with `muster owner list`, and change them with \
                   `muster owner set`, by --to or --users"
                .to_owned(),
        }))
    }

    pub(super) async fn change_access(
        &self,
        request: Request,
        change: AccessChange,
    ) -> Result<u64, ApiError> {
        let change = Box::new(change);
        Ok(changed(&self.forward.one(Command::ChangeAccess { request, change }).await?))
    }
}

fn users(state: &State, now: Wall) -> Vec<UserDoc> {
    let access = state.access();
    let tokens = |name: &str| {
        let tokens = access.tokens().iter().filter(|(_, token)| token.user == name);
        let tokens = tokens.filter(|(id, token)| is_visible(access, id, token, "", now));
        tokens.filter(|(id, _)| !access.grants_of_token(id, now).is_empty()).count() as u64
    };
    let doc = |name: &str| UserDoc {
        name: name.to_owned(),
        roles: governed(access, name).into_iter().map(grant_doc).collect(),
        tokens: tokens(name),
        since: access.since(name).map(time),
    };
    access.users().into_keys().map(doc).filter(|user| !user.roles.is_empty()).collect()
}

/// The document of a role.
pub(super) fn grant_doc(grant: Grant) -> GrantDoc {
    GrantDoc { role: grant.role.as_str().to_owned(), namespace: grant.namespace }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::grants::Role;
    use muster_model::time::Stamp;
    use muster_state::Entry;

    #[test]
    fn user_list_has_roles_and_valid_tokens() {
        let mut state = State::new();
        let add = |id: &str, ttl_ms| AccessChange::AddToken {
            id: id.to_owned(),
            user: "bob".to_owned(),
            grant: Grant { role: Role::Viewer, namespace: Some("vision".to_owned()) },
            hash: [0; 32],
            ttl_ms,
        };
        for (index, change) in (1..).zip([add("a", None), add("b", Some(5))]) {
            let request = Request { id: index.to_string(), user: "ann".to_owned() };
            let command = Command::ChangeAccess { request, change: Box::new(change) };
            state.apply(Entry { index, stamp: Stamp::default(), command: &command });
        }
        let listed: Vec<(String, String, u64)> = users(&state, Wall(5))
            .into_iter()
            .map(|user| (user.name, user.roles[0].role.clone(), user.tokens))
            .collect();
        let expected = [("admin", "admin", 0), ("bob", "viewer", 1)];
        assert_eq!(listed, expected.map(|(name, role, tokens)| (name.to_owned(), role.to_owned(), tokens)));
    }
}
