//! Which accounts of identity providers belong to a user, and how long their roles count without a login.

use super::checked_user;
use crate::service::Service;
use muster_calls::cluster::AccountLink;
use muster_model::access::identity::{IdentityChange, JoinTokenFault, ProviderAccount};
use muster_model::command::{Command, Request};
use muster_model::reply::Rejection;
use muster_model::time::Wall;
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use muster_security::oidc::{LoginError, Proof, ProviderConfig};
use muster_storage::util::clock::wall_ms;
use std::time::Duration;

/// Interval between two looks for roles that have ended. They last at least a minute.
const EVERY: Duration = Duration::from_secs(10);
/// Maximum length of the claim `sub` in OpenID Connect.
const SUBJECT_MAX: usize = 255;

impl Service {
    /// Records a login, or refuses it if the name belongs to another account.
    pub(super) async fn bind_account(
        &self,
        user: &str,
        config: &ProviderConfig,
        subject: String,
        proof: &Proof,
    ) -> Result<(), ApiError> {
        let is_job = matches!(proof, Proof::Token(_)) && config.user_claim != "email";
        let account =
            Box::new(ProviderAccount { issuer: config.issuer.clone(), subject: Some(subject.clone()) });
        let change =
            IdentityChange::LogIn { user: user.to_owned(), provider: config.name.clone(), account, is_job };
        match self.forward.one(Command::ChangeIdentity { request: None, change }).await {
            Err(ApiError::Rejected(Rejection::BadJoinToken(JoinTokenFault::OtherAccount))) => {
                let provider = config.name.clone();
                tracing::warn!(
                    user,
                    provider,
                    subject,
                    "login refused: another account has this name; see `muster user link`"
                );
                let subject = (!is_job).then_some(subject);
                Err(self.refused(user, LoginError::OtherAccount { user: user.to_owned(), provider, subject }))
            }
            done => done.map(drop),
        }
    }

    /// `muster user link`.
    ///
    /// # Errors
    /// The name, the provider or the subject is invalid, or there is no leader.
    pub async fn link_account(
        &self,
        request: Request,
        user: &str,
        link: AccountLink,
    ) -> Result<(), ApiError> {
        let is_valid = match (&link.subject, link.any_subject == Some(true)) {
            (Some(subject), false) => (1..=SUBJECT_MAX).contains(&subject.len()),
            (subject, is_any) => is_any && subject.is_none(),
        };
        if !is_valid {
            return Err(ApiError::BadRequest(format!(
                "give a `subject` of 1 to {SUBJECT_MAX} bytes, or `any_subject`"
            )));
        }
        let provider = self.providers.named(link.provider.as_deref().unwrap_or_default());
        let issuer =
            provider.map_err(|error| ApiError::BadRequest(error.to_string()))?.config().issuer.clone();
        let account = Box::new(ProviderAccount { issuer, subject: link.subject });
        let change =
            IdentityChange::Link { user: checked_user(user)?, account, replaces: link.replace == Some(true) };
        self.forward.one(Command::ChangeIdentity { request: Some(request), change }).await.map(drop)
    }
}

/// Ends the roles of a provider after its `role_life`, whenever this member leads.
pub async fn end_roles(forward: Forward, config: ProviderConfig) {
    loop {
        tokio::time::sleep(EVERY).await;
        let before = Wall(wall_ms().saturating_sub_unsigned(config.role_life.0));
        let users = forward.read(|state| state.absent_users(&config.name, before));
        if users.is_empty() || forward.led_term().is_none() {
            continue;
        }
        let change = IdentityChange::EndRoles { provider: config.name.clone(), before };
        // After a failure, the next look repeats it.
        if forward.one(Command::ChangeIdentity { request: None, change }).await.is_ok() {
            tracing::info!(?users, provider = config.name, "no login within role_life; roles have ended");
        }
    }
}
