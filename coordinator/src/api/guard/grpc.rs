//! The guard of the gRPC services for users.

use super::{Guard, address};
use crate::error::ApiError;
use crate::security::token_in;
use axum::extract::{MatchedPath, Request};
use axum::http::header::AUTHORIZATION;
use axum::middleware::Next;
use axum::response::Response;
use muster_proto::caller::MEMBERS;
use muster_proto::externalscaler::external_scaler_server;
use tonic::Status;
use tonic_health::pb::health_server;

/// Services that need no header: probes, and KEDA, which sends its token in another way.
const WITHOUT_HEADER: [&str; 2] = [health_server::SERVICE_NAME, external_scaler_server::SERVICE_NAME];

/// Guards a call if it is for a gRPC service. REST has its own layer, because its answers are problem
/// documents.
pub async fn on_grpc(guard: Guard, request: Request, next: Next) -> Response {
    // tonic adds each service as `/package.Service/{*rest}`.
    let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let service = route.and_then(|route| route.strip_suffix("/{*rest}")).map(|path| path.trim_matches('/'));
    if service.is_none() {
        return next.run(request).await;
    }
    if service.is_some_and(|service| WITHOUT_HEADER.contains(&service)) {
        let answered = guard.serve_open(request, next).await;
        return answered.unwrap_or_else(|limited| Status::from(ApiError::from(limited)).into_http());
    }
    let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let admitted = guard.admit(request.uri().path(), token_in(header), address(&request));
    match admitted {
        Ok(call) => {
            let members = guard.members(&call);
            let answered = guard.serve(call, request, next).await;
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
