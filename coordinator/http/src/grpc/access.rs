//! The gRPC adapter of `muster.api.v1.Access`: users, roles, tokens, logins, and the audit log.

use super::{accepts_stale, document, named, read, user_of};
use muster_api::access::audit::AUDIT_PAGE_MAX;
use muster_api::access::users::login::{BY_COMMAND, LoginState};
use muster_api::access::users::{can_i, grant};
use muster_api::service::{Service, request};
use muster_model::command;
use muster_node::audit::AuditFilter;
use muster_node::error::ApiError;
use muster_proto::api::access_server::{Access, AccessServer};
use muster_proto::api::{
    BeginLoginReply, BeginLoginRequest, CanIRequest, CreateUserTokenReply, CreateUserTokenRequest, Document,
    FinishLoginReply, FinishLoginRequest, ListAuditRequest, ListRequest, MutationReply, RemoveUserRequest,
    RevokeTokenRequest, RoleRequest, SetNamespaceRequest, VerifyAuditRequest,
};
use muster_security::access::call;
use muster_security::oidc::{Attempt, LoginError, Proof};
use std::time::Duration;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes. It contains only a few names.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The service.
pub struct AccessCalls(Service);

impl AccessCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> AccessServer<Self> {
        AccessServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }
}

/// The ID of a change and its user, who is that of the token.
fn of<T>(call: &Request<T>, request_id: String) -> Result<command::Request, ApiError> {
    request(request_id, named(String::new(), user_of(call)))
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

fn changed(indices: u64) -> Response<MutationReply> {
    Response::new(MutationReply { indices })
}

impl Access for AccessCalls {
    async fn can_i(&self, call: Request<CanIRequest>) -> Result<Response<Document>, Status> {
        let CanIRequest { verb, namespace } = call.into_inner();
        let current = call::current().ok_or_else(|| Status::internal("the call has no caller"))?;
        document(&can_i(&current.caller, &verb, namespace.as_deref())?)
    }

    async fn dashboard_link(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        let current = call::current().ok_or_else(|| Status::internal("the call has no caller"))?;
        document(&self.0.dashboard_link(&current.caller))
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

    async fn create_token(
        &self,
        call: Request<CreateUserTokenRequest>,
    ) -> Result<Response<CreateUserTokenReply>, Status> {
        let by = of(&call, call.get_ref().request_id.clone())?;
        let CreateUserTokenRequest { user, role, namespace, ttl_ms, .. } = call.into_inner();
        let token = self.0.create_user_token(by, &user, grant(&role, namespace.as_deref())?, ttl_ms).await?;
        Ok(Response::new(CreateUserTokenReply { token: token.text, id: token.id }))
    }

    async fn list_tokens(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.list_user_tokens(&user_of(&call))).await
    }

    async fn revoke_token(
        &self,
        call: Request<RevokeTokenRequest>,
    ) -> Result<Response<MutationReply>, Status> {
        let by = of(&call, call.get_ref().request_id.clone())?;
        Ok(changed(self.0.revoke_user_token(by, &call.into_inner().id).await?))
    }

    async fn list_users(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.list_users()).await
    }

    async fn remove_user(&self, call: Request<RemoveUserRequest>) -> Result<Response<MutationReply>, Status> {
        let by = of(&call, call.get_ref().request_id.clone())?;
        Ok(changed(self.0.remove_user(by, &call.into_inner().user).await?))
    }

    async fn grant_role(&self, call: Request<RoleRequest>) -> Result<Response<MutationReply>, Status> {
        let by = of(&call, call.get_ref().request_id.clone())?;
        let RoleRequest { user, role, namespace, .. } = call.into_inner();
        Ok(changed(self.0.grant_role(by, &user, grant(&role, namespace.as_deref())?).await?))
    }

    async fn revoke_role(&self, call: Request<RoleRequest>) -> Result<Response<MutationReply>, Status> {
        let by = of(&call, call.get_ref().request_id.clone())?;
        let RoleRequest { user, role, namespace, .. } = call.into_inner();
        Ok(changed(self.0.revoke_role(by, &user, grant(&role, namespace.as_deref())?).await?))
    }

    async fn set_namespace(
        &self,
        call: Request<SetNamespaceRequest>,
    ) -> Result<Response<MutationReply>, Status> {
        let by = of(&call, call.get_ref().request_id.clone())?;
        let SetNamespaceRequest { queue, namespace, .. } = call.into_inner();
        Ok(changed(self.0.set_namespace(by, &queue, &namespace).await?))
    }

    async fn list_audit(&self, call: Request<ListAuditRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let asked = call.into_inner();
        let is_of_reads = asked.reads;
        let filter = AuditFilter {
            after: asked.after,
            limit: if asked.limit == 0 { AUDIT_PAGE_MAX } else { asked.limit as usize },
            user: asked.user,
            object: asked.object,
            call: asked.call,
            denied: asked.denied,
            since_ms: asked.since_ms,
            until_ms: asked.until_ms,
        };
        if is_of_reads {
            return read(accepts_stale, self.0.audited_reads(filter)).await;
        }
        read(accepts_stale, self.0.audit(filter)).await
    }

    async fn verify_audit(&self, call: Request<VerifyAuditRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.verify_audit(&call.into_inner().heads).await?)
    }
}
