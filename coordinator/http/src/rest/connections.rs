//! The connections of clients: each knows its open calls, so that idle ones are closed. Beyond the limit for
//! clients, only members and workers are answered, and the programs that watch this member.

use super::access::certificate::is_probe;
use super::cluster::metrics;
use super::is_grpc;
use super::problem::Problem;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use hyper::body::{Frame, SizeHint};
use muster_api::handler::Handler;
use muster_api::requests::is_internal;
use muster_node::error::ApiError;
use muster_node::limits::{Limited, Limits};
use muster_proto::connections::{OpenCall, Seat};
use muster_proto::tls::Connection;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// A call that counts on its connection, unless that is known to be of a member or worker.
pub struct Seated {
    open: Option<OpenCall>,
    /// The seat of the connection, if the call can prove that it is of a member or worker.
    to_prove: Option<Arc<Seat>>,
}

impl Seated {
    /// A call begins. Only the answer of a service for machines can prove one: others, such as that to a CORS
    /// preflight, succeed without credentials on any path.
    #[must_use]
    pub fn of(request: &Request, handler: &Handler<'_>) -> Self {
        let seat = request.extensions().get::<Connection>().and_then(|connection| connection.seat.as_ref());
        let seat = seat.filter(|seat| !seat.is_machine());
        let to_prove = seat.filter(|_| matches!(handler, Handler::ForMachines(_))).cloned();
        Self { open: seat.map(Seat::call), to_prove }
    }

    /// The call has an answer. That of a client stays open until the end of the body.
    #[must_use]
    pub fn hold(self, response: Response) -> Response<Held> {
        let Self { open, to_prove } = self;
        let Some(seat) = to_prove else { return response.map(|body| Held { body, _open: open }) };
        let has_failed = response.headers().get("grpc-status").is_some_and(|status| status != "0");
        // The services check the credentials before they answer with a success.
        if response.status().is_success() && !has_failed {
            seat.prove_machine();
        }
        response.map(Held::from)
    }
}

/// The answer to a client whose connection is beyond the limit. `None` if the call may continue.
#[must_use]
pub fn refuse_surplus(limits: &Limits, request: &Request) -> Option<Response> {
    let connection = request.extensions().get::<Connection>()?;
    let path = request.uri().path();
    if !connection.seat.as_ref()?.is_surplus() || is_internal(path) {
        return None;
    }
    // Otherwise, a supervisor would restart the member, and operators could not see the reason.
    if is_probe(path) || path == metrics::PATH {
        return None;
    }
    limits.connections().refuse(connection.remote.map(|from| from.ip()));
    connection.end_soon();
    let error = ApiError::from(Limited::Connections);
    Some(if is_grpc(request.headers()) {
        tonic::Status::from(error).into_http()
    } else {
        Problem::from(error).into_response()
    })
}

/// The body of an answer, which may keep its connection in use.
pub struct Held {
    body: Body,
    _open: Option<OpenCall>,
}

impl From<Body> for Held {
    fn from(body: Body) -> Self {
        Self { body, _open: None }
    }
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
