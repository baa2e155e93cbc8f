//! Counts the calls of users, REST and gRPC alike, for `/metrics`. Out of scope: the calls of members
//! and workers, which are connections that stay open, and too many to count.

use axum::extract::{MatchedPath, Request};
use axum::http::Method;
use axum::http::uri::PathAndQuery;
use axum::response::Response;
use muster_telemetry::metrics::Requests;
use std::borrow::Cow;
use std::time::Instant;
use tonic::Code;

/// All calls that do not exist. Their names come from clients, so they get no series of their own.
const OTHER: &str = "(other)";
/// The services of members and workers.
const INTERNAL: [&str; 3] = ["/muster.member.v1.", "/muster.raft.v1.", "/muster.worker.v1."];
/// Methods with a series of their own, because a client can send any word.
const METHODS: [Method; 7] =
    [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS];

/// Whether this is the path of a call of a member or worker.
pub fn is_internal(path: &str) -> bool {
    INTERNAL.iter().any(|service| path.starts_with(service))
}

/// A call whose answer will be counted.
pub struct Counted {
    call: Call,
    begun: Instant,
}

impl Counted {
    /// A call begins. `None` for that of a member or worker. `is_grpc`: whether its path names a service.
    #[must_use]
    pub fn begin(request: &Request, is_grpc: bool) -> Option<Self> {
        if is_internal(request.uri().path()) {
            return None;
        }
        Some(Self { call: Call::of(request, is_grpc).unwrap_or(Call::Unknown), begun: Instant::now() })
    }

    /// Counts the answer.
    pub fn end(self, requests: &Requests, response: &Response) {
        let status = response.status();
        let (name, code) = match &self.call {
            Call::Rest(name) => (name.as_str(), Cow::Borrowed(status.as_str())),
            Call::Grpc(path) => {
                let (name, code) = (grpc_name(path.path()), grpc_code(response));
                // Before these answers, no service has recognised the name.
                let is_certain = !matches!(code, Code::Unimplemented | Code::Unauthenticated);
                let name = if is_certain || requests.is_known(name) { name } else { OTHER };
                (name, if code == Code::Ok { Cow::Borrowed("Ok") } else { Cow::Owned(format!("{code:?}")) })
            }
            Call::Unknown => (OTHER, Cow::Borrowed(status.as_str())),
        };
        requests.record(name, &code, self.begun.elapsed());
    }
}

/// What a call is named after.
enum Call {
    /// Method and path, as in `GET /v1/jobs/{id}`.
    Rest(String),
    /// The path of a method, which may not exist.
    Grpc(PathAndQuery),
    Unknown,
}

impl Call {
    fn of(request: &Request, is_grpc: bool) -> Option<Self> {
        if is_grpc {
            return request.uri().path_and_query().cloned().map(Self::Grpc);
        }
        let path = request.extensions().get::<MatchedPath>()?.as_str();
        METHODS.contains(request.method()).then(|| Self::Rest(format!("{} {path}", request.method())))
    }
}

/// The method of the service, as in `Submit`. gRPC defines services with methods of the same names, so theirs
/// have the service too, as in `grpc.health.v1.Health/Watch`.
fn grpc_name(path: &str) -> &str {
    let name = path.trim_start_matches('/');
    if name.starts_with("grpc.") { name } else { name.rsplit('/').next().unwrap_or_default() }
}

/// The status of a gRPC call. A stream that fails later has it after its last message, so it counts as
/// answered.
fn grpc_code(response: &Response) -> Code {
    let status = response.headers().get("grpc-status").map(|value| Code::from_bytes(value.as_bytes()));
    status.unwrap_or(Code::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::body::Body;
    use axum::http::{Request, StatusCode};
    use axum::middleware::{Next, from_fn};
    use axum::routing::{get, post};
    use tonic::Status;
    use tonic::codegen::Service;

    async fn count(requests: Requests, request: Request<Body>, next: Next) -> Response {
        let counted = Counted::begin(&request, request.method() == Method::POST);
        let response = next.run(request).await;
        if let Some(counted) = counted {
            counted.end(&requests, &response);
        }
        response
    }

    #[tokio::test]
    async fn requests_are_named_by_their_route() {
        let requests = Requests::default();
        let grpc = |request: Request<Body>| async move {
            match request.uri().path() {
                "/a.Api/Submit" | "/grpc.a.Health/Submit" => Response::new(Body::empty()),
                "/a.Api/Cancel" => Status::not_found("no job").into_http(),
                _ => Status::unimplemented("no such call").into_http(),
            }
        };
        let routes = Router::new()
            .route("/v1/jobs/{id}", get(|| async { StatusCode::NOT_FOUND }))
            .route("/a.Api/{*rest}", post(grpc))
            .route("/grpc.a.Health/{*rest}", post(grpc))
            .fallback(|| async { StatusCode::NOT_FOUND });
        let counter = requests.clone();
        let counted = move |request: Request<Body>, next: Next| count(counter.clone(), request, next);
        let mut routes: Router = routes.layer(from_fn(counted));
        let paths = [
            "/v1/jobs/7",
            "/v1/jobs/8",
            "/v1/none",
            "/a.Api/Submit",
            "/a.Api/Cancel",
            "/a.Api/Random",
            "/grpc.a.Health/Submit",
            "/muster.raft.v1.Raft/Vote",
        ];
        for path in paths {
            let request = if path.starts_with("/v1") { Request::get(path) } else { Request::post(path) };
            let _ = routes.call(request.body(Body::empty()).unwrap()).await.unwrap();
        }
        let answered = requests.answered();
        let names: Vec<(&str, String)> = answered
            .iter()
            .flat_map(|(call, seen)| {
                seen.codes.iter().map(move |(code, count)| (call.as_str(), format!("{code} {count}")))
            })
            .collect();
        let expected = [
            ("(other)", "404 1"),
            ("(other)", "Unimplemented 1"),
            ("Cancel", "NotFound 1"),
            ("GET /v1/jobs/{id}", "404 2"),
            ("Submit", "Ok 1"),
            ("grpc.a.Health/Submit", "Ok 1"),
        ];
        assert_eq!(names, expected.map(|(call, code)| (call, code.to_owned())));
    }
}
