//! The gRPC adapters for users, roles, tokens, logins, the audit log and secrets.

use super::methods::{Grpc, by, by_token};
use muster_api::access::users::login::{BY_COMMAND, LoginState};
use muster_api::access::users::{can_i, grant};
use muster_api::access::{audit::AUDIT_PAGE_MAX, secrets::secret_id};
use muster_model::access::secret::SecretValue;
use muster_node::{audit::AuditFilter, error::ApiError};
use muster_proto::api::*;
use muster_security::access::call::caller;
use muster_security::oidc::{Attempt, LoginError, Proof};
use std::time::Duration;
use tonic::{Request, Response, Status};

impl access_server::Access for Grpc {
    methods! { |service| stale
        list_tokens(ListRequest as _) => service.list_user_tokens(&caller().user).await?,
        list_users(ListRequest as _) => service.list_users().await?,
        list_audit(ListAuditRequest as it) => {
            let ListAuditRequest { after, limit, user, object, call, denied, since_ms, until_ms, reads } = it;
            let limit = if limit == 0 { AUDIT_PAGE_MAX } else { limit as usize };
            let filter = AuditFilter { after, limit, user, object, call, denied, since_ms, until_ms };
            if reads { service.audited_reads(filter).await? } else { service.audit(filter).await? }
        },
    }

    methods! { |service|
        can_i(CanIRequest as it) => can_i(&caller(), &it.verb, it.namespace.as_deref())?,
        dashboard_link(ListRequest as _) => service.dashboard_link(&caller()),
        create_token(CreateUserTokenRequest as it) -> CreateUserTokenReply => {
            let (by, grant) = (by_token(it.request_id)?, grant(&it.role, it.namespace.as_deref())?);
            let token = service.create_user_token(by, &it.user, grant, it.ttl_ms).await?;
            CreateUserTokenReply { token: token.text, id: token.id }
        },
        revoke_token(RevokeTokenRequest as it) -> MutationReply =>
            service.revoke_user_token(by_token(it.request_id)?, &it.id).await?,
        remove_user(RemoveUserRequest as it) -> MutationReply =>
            service.remove_user(by_token(it.request_id)?, &it.user).await?,
        grant_role(RoleRequest as it) -> MutationReply =>
            service.grant_role(by_token(it.request_id)?, &it.user, grant(&it.role, it.namespace.as_deref())?)
                .await?,
        revoke_role(RoleRequest as it) -> MutationReply =>
            service.revoke_role(by_token(it.request_id)?, &it.user, grant(&it.role, it.namespace.as_deref())?)
                .await?,
        set_namespace(SetNamespaceRequest as it) -> MutationReply =>
            service.set_namespace(by_token(it.request_id)?, &it.queue, &it.namespace).await?,
        verify_audit(VerifyAuditRequest as it) => service.verify_audit(&it.heads).await?,
    }

    async fn begin_login(
        &self,
        call: Request<BeginLoginRequest>,
    ) -> Result<Response<BeginLoginReply>, Status> {
        let BeginLoginRequest { provider, secret } = call.into_inner();
        if secret.is_empty() {
            let (provider, login) = self.0.begin_device_login(&provider).await?;
            return Ok(Response::new(BeginLoginReply {
                provider,
                url: login.url,
                url_with_code: login.url_with_code,
                user_code: login.user_code,
                device_code: login.code,
                interval_ms: milliseconds(login.interval),
                valid_ms: milliseconds(login.valid),
                ..BeginLoginReply::default()
            }));
        }
        let attempt = attempt(&secret)?;
        let page = self.0.begin_login(&provider, &attempt).await?;
        Ok(Response::new(BeginLoginReply {
            provider: page.provider,
            url: page.url,
            state: attempt.state(),
            redirect_port: page.redirect_port.unwrap_or_default().into(),
            ..BeginLoginReply::default()
        }))
    }

    async fn finish_login(
        &self,
        call: Request<FinishLoginRequest>,
    ) -> Result<Response<FinishLoginReply>, Status> {
        let mut asked = call.into_inner();
        let (id, provider) = (std::mem::take(&mut asked.request_id), std::mem::take(&mut asked.provider));
        // Without a provider, the proof does not matter.
        self.0.providers.named(&provider).map_err(ApiError::from)?;
        let reply = match self.0.finish_login(id, &provider, &proof(asked)?, BY_COMMAND).await? {
            LoginState::Pending(slower) => {
                FinishLoginReply { slower_ms: milliseconds(slower), ..FinishLoginReply::default() }
            }
            LoginState::Done(user) => FinishLoginReply {
                token: user.token.text,
                id: user.token.id,
                user: user.user,
                roles: user.grants.iter().map(ToString::to_string).collect(),
                valid_ms: user.valid.0,
                slower_ms: 0,
            },
        };
        Ok(Response::new(reply))
    }
}

impl secrets_server::Secrets for Grpc {
    methods! { |service| stale
        list(ListSecretsRequest as it) => service.list_secrets(it.namespace.as_deref()).await?,
    }

    methods! { |service|
        set(SetSecretRequest as it) -> SetSecretReply => {
            let (by, id) = (by(it.request_id, it.user)?, secret_id(it.namespace, it.name)?);
            SetSecretReply { version: service.set_secret(by, id, SecretValue::new(it.value.into())).await? }
        },
        delete(DeleteSecretRequest as it) -> MutationReply =>
            service.delete_secret(by(it.request_id, it.user)?, secret_id(it.namespace, it.name)?, it.force)
                .await?,
        rotate_key(RotateSecretsKeyRequest as it) -> MutationReply =>
            service.rotate_secrets_key(by(it.request_id, it.user)?).await?,
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The secret of a login with a browser.
fn attempt(secret: &str) -> Result<Attempt, ApiError> {
    let message = "the secret of a login must have 64 hexadecimal digits";
    Attempt::of(secret).ok_or_else(|| ApiError::BadRequest(message.to_owned()))
}

/// What proves a login.
fn proof(asked: FinishLoginRequest) -> Result<Proof, ApiError> {
    let FinishLoginRequest { id_token, device_code, code, redirect_uri, secret, .. } = asked;
    if !id_token.is_empty() {
        return Ok(Proof::Token(id_token));
    }
    if !device_code.is_empty() {
        return Ok(Proof::Device(device_code));
    }
    if code.is_empty() {
        return Err(LoginError::NoProof.into());
    }
    Ok(Proof::Browser { code, redirect_uri, attempt: attempt(&secret)? })
}
