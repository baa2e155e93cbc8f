//! Join tokens, the revocation of workers, and the steps of `muster cluster secure`.

use super::{named, user_of};
use muster_api::access::identities::NewJoinToken;
use muster_api::access::secure::Step;
use muster_api::service::{Service, request};
use muster_model::access::identity::JoinRole;
use muster_model::command;
use muster_node::error::ApiError;
use muster_proto::api::{
    CreateJoinTokenReply, CreateJoinTokenRequest, MutationReply, RevokeRequest, SecureRequest,
};
use std::time::Duration;
use tonic::{Request, Response, Status};

pub async fn create_join_token(
    service: &Service,
    call: Request<CreateJoinTokenRequest>,
) -> Result<Response<CreateJoinTokenReply>, Status> {
    let caller = user_of(&call);
    let CreateJoinTokenRequest { request_id, user, role, pool, uses, valid_ms } = call.into_inner();
    let role = JoinRole::named(&role)
        .ok_or_else(|| ApiError::BadRequest(format!("no machine joins as {role:?}; use member or worker")))?;
    let wanted = NewJoinToken { role, pool, uses, valid: Duration::from_millis(valid_ms) };
    let request = request(request_id, named(user, caller))?;
    Ok(Response::new(service.create_join_token(request, wanted).await?))
}

/// The request ID with the user, and the target.
fn revocation(call: Request<RevokeRequest>) -> Result<(command::Request, String), ApiError> {
    let caller = user_of(&call);
    let RevokeRequest { request_id, target, user } = call.into_inner();
    Ok((request(request_id, named(user, caller))?, target))
}

pub async fn revoke_join_token(
    service: &Service,
    call: Request<RevokeRequest>,
) -> Result<Response<MutationReply>, Status> {
    let (request, id) = revocation(call)?;
    service.revoke_join_token(request, &id).await?;
    Ok(Response::new(MutationReply::default()))
}

pub async fn revoke_worker(
    service: &Service,
    call: Request<RevokeRequest>,
) -> Result<Response<MutationReply>, Status> {
    let (request, worker) = revocation(call)?;
    service.revoke_worker(request, &worker).await?;
    Ok(Response::new(MutationReply::default()))
}

pub async fn secure(
    service: &Service,
    call: Request<SecureRequest>,
) -> Result<Response<MutationReply>, Status> {
    let caller = user_of(&call);
    let SecureRequest { request_id, user, step, recovery_key } = call.into_inner();
    let step = Step::named(&step)?;
    service.secure(request(request_id, named(user, caller))?, step, &recovery_key).await?;
    Ok(Response::new(MutationReply::default()))
}
