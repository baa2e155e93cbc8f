//! The guard of the gRPC services for users.

use super::{Guard, address};
use crate::handler::Handler;
use axum::extract::Request;
use axum::http::header::AUTHORIZATION;
use axum::response::Response;
use muster_node::error::ApiError;
use muster_proto::caller::MEMBERS;
use muster_proto::externalscaler::external_scaler_server;
use muster_security::token_in;
use tonic::Status;
use tonic_health::pb::health_server;

/// Services that need no header: probes, and KEDA, which sends its token in another way.
const WITHOUT_HEADER: [&str; 2] = [health_server::SERVICE_NAME, external_scaler_server::SERVICE_NAME];

/// Guards a call if it is for a gRPC service. REST has its own layer, because its answers are problem
/// documents.
pub async fn on_grpc(guard: &Guard, request: Request, handler: Handler<'_>) -> Response {
    let Handler::ForUsers(service) = handler else { return handler.run(request).await };
    if WITHOUT_HEADER.contains(&service.name) {
        let answered = guard.serve_open(request, handler).await;
        return answered.unwrap_or_else(|limited| Status::from(ApiError::from(limited)).into_http());
    }
    let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let admitted = guard.admit(request.uri().path(), token_in(header), address(&request));
    match admitted {
        Ok(call) => {
            let members = guard.members(&call);
            let answered = guard.serve(call, request, handler).await;
            let mut answer =
                answered.unwrap_or_else(|limited| Status::from(ApiError::from(limited)).into_http());
            if let Some(members) = members {
                answer.headers_mut().insert(MEMBERS, members);
            }
            answer
        }
        Err(denied) => Status::from(denied).into_http(),
    }
}
