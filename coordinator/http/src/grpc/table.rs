//! Serves the calls of the table to `muster`, on the connection of its other calls.

use super::methods::{accepts_stale, by};
use crate::rest::BODY_BYTES_MAX;
use crate::rest::table::{Entry, Received, TABLE};
use muster_api::service::Service;
use muster_node::{error::ApiError, stale};
use muster_proto::api::{CallRequest, Document};
use muster_proto::codec::SmallBuffers;
use std::convert::Infallible;
use std::task::{Context, Poll};
use tonic::codegen::BoxFuture;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};

#[derive(Clone)]
pub(super) struct Calls(pub Service);

impl NamedService for Calls {
    const NAME: &'static str = "muster.api.v1.Calls";
}

impl tonic::codegen::Service<axum::extract::Request> for Calls {
    type Response = axum::http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: axum::extract::Request) -> Self::Future {
        // The whole path, because the guard has chosen the rule by it.
        let name = request.uri().path().strip_prefix("/muster.api.v1.Calls/");
        let (entry, service) = (TABLE.0.iter().find(|entry| Some(entry.name) == name), self.0.clone());
        Box::pin(async move {
            let Some(entry) = entry else { return Ok(Status::unimplemented("no such call").into_http()) };
            let bytes = entry.operation.body_bytes.unwrap_or(BODY_BYTES_MAX);
            let mut grpc = Grpc::new(SmallBuffers::default()).max_decoding_message_size(bytes);
            Ok(grpc.unary(Method(service, entry), request).await)
        })
    }
}

struct Method(Service, &'static Entry);

impl UnaryService<CallRequest> for Method {
    type Response = Document;
    type Future = BoxFuture<Response<Document>, Status>;

    fn call(&mut self, call: Request<CallRequest>) -> Self::Future {
        let (service, entry) = (self.0.clone(), self.1);
        Box::pin(stale::allow(entry.route.starts_with("GET ") && accepts_stale(&call), async move {
            let CallRequest { request_id, user, names, query, body } = call.into_inner();
            let parts = Received { names: names.into_iter(), query, body: Some(body) };
            let begun = (entry.begin)(service, by(request_id, user)?, parts);
            let json = begun.map_err(|problem| ApiError::BadRequest(problem.doc().detail.clone()))?.await?;
            Ok(Response::new(Document { json }))
        }))
    }
}
