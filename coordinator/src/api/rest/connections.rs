//! The connections of clients: each knows its open calls, so that idle ones are closed. Beyond the limit for
//! clients, only members and workers are answered, and the programs that watch this member.

use super::certificate::is_probe;
use super::problem::Problem;
use super::{is_grpc, metrics};
use crate::api::requests::{self, INTERNAL};
use crate::error::ApiError;
use crate::limits::{Limited, Limits};
use crate::metrics::Requests;
use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use hyper::body::{Frame, SizeHint};
use muster_proto::connections::OpenCall;
use muster_proto::tls::Connection;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Counts the calls on each connection, and answers clients only within the limit. Their answers are counted
/// in `answered`.
pub fn bounded(routes: Router, limits: Limits, answered: Requests) -> Router {
    routes.layer(middleware::from_fn_with_state((limits, answered), count))
}

async fn count(
    State((limits, answered)): State<(Limits, Requests)>,
    request: Request,
    next: Next,
) -> Response {
    let answer = move |request: Request| requests::count(answered, request, next);
    let seat = request.extensions().get::<Connection>().and_then(|connection| connection.seat.clone());
    let Some(seat) = seat.filter(|seat| !seat.is_machine()) else { return answer(request).await };
    let open = seat.call();
    if INTERNAL.iter().any(|service| request.uri().path().starts_with(service)) {
        let response = answer(request).await;
        let has_failed = response.headers().get("grpc-status").is_some_and(|status| status != "0");
        // The services check the credentials before they answer with a success.
        if response.status().is_success() && !has_failed {
            seat.prove_machine();
        }
        return response;
    }
    let path = request.uri().path();
    // Otherwise, a supervisor would restart the member, and operators could not see the reason.
    let is_watching = is_probe(path) || path == metrics::PATH;
    if seat.is_surplus() && !is_watching {
        if let Some(connection) = request.extensions().get::<Connection>() {
            limits.connections().refuse(connection.remote.map(|from| from.ip()));
            connection.end_soon();
        }
        let error = ApiError::from(Limited::Connections);
        return if is_grpc(request.headers()) {
            tonic::Status::from(error).into_http()
        } else {
            Problem::from(error).into_response()
        };
    }
    answer(request).await.map(|body| Body::new(Held { body, _open: open }))
}

/// The body of an answer, which keeps its connection in use.
struct Held {
    body: Body,
    _open: OpenCall,
}

impl HttpBody for Held {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
