//! REST: the use cases of [`muster_api::service`] over HTTP, on the same port as gRPC, and their OpenAPI
//! document.
//!
//! `table` serves the calls of `muster_calls`. Streams, files and pages have their own files.
//! [`openapi`]
//! combines them, `problem` contains all errors, and `extract` contains the extractors.
//!
//! Architecture invariant: every call except `/healthz` and `/readyz` needs a token whose roles allow
//! it, and a client certificate if the operator has set a CA. A browser sends its token in a cookie, and
//! gets it with a login. The call of a webhook has a signature instead of a token.

mod accept;
mod access;
mod artifacts;
mod as_text;
mod automation;
mod client_schema;
mod cluster;
mod connections;
mod cost;
mod doc;
mod extract;
mod hints;
mod invalid;
mod jobs;
pub mod openapi;

mod page;
mod problem;
mod query;
mod routing;
pub(crate) mod table;
mod undeclared;
mod workers;

pub use access::certificate::refuse_without_certificate;
use access::{behind_proxy, browsers, cookies, login, session};
use artifacts::{outputs, publish, transfer};
use automation::{approvals, definitions};
use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, MatchedPath, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use cluster::{events, health, metrics};
pub use connections::{Held, Seated, refuse_surplus};
use jobs::{changes, indices, logs, rerun, usage, workdirs};
use muster_api::guard::{Denied, Guard, address, caller};
use muster_api::handler::Handler;
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_node::error::ApiError;
use muster_node::stale;
use muster_security::{TokenError, token_in};
use openapi::Api;
pub use problem::Problem;
use serde_json::{Map, Value};
use std::sync::Arc;
pub use workers::machines::Machines;
use workers::{autoscale, devices};

// The dashboard has the same sessions, and treats proxies and compression in the same way.
pub use access::behind_proxy::{on_request as for_proxy, prefix};
pub use access::cookies::{check_origin, is_secure};
pub use access::login::is_local;
pub use access::session::{cookie as session_cookie, csrf, no_cookie as no_session_cookie, of as session_of};
pub use artifacts::transfer::reduce;
pub use extract::read_body;

/// Default size limit of a body in bytes. Most bodies have only a few fields.
pub(crate) const BODY_BYTES_MAX: usize = 64 << 10;

/// The routes of all calls.
fn api() -> Api {
    let api = [
        health::routes,
        jobs::routes,
        indices::routes,
        changes::routes,
        definitions::routes,
        table::routes,
        rerun::routes,
        logs::routes,
        outputs::routes,
        publish::routes,
        artifacts::routes,
        routing::routes,
        workdirs::routes,
        workers::routes,
        devices::routes,
        autoscale::routes,
        cost::routes,
        usage::routes,
        cluster::routes,
        events::routes,
        approvals::routes,
        login::routes,
        session::routes,
        metrics::routes,
    ]
    .into_iter()
    .fold(Api::default(), |api, routes| routes(api));
    let about = "This document.";
    let openapi = Operation::new("cluster", "getOpenApi", about).answers::<Map<String, Value>>("OpenAPI 3.1");
    api.get("/openapi.json", openapi_json, openapi)
}

/// The OpenAPI document, generated once.
#[derive(Clone)]
struct Document(Arc<Value>);

/// The REST routes, and the answer for unknown paths.
pub fn router(service: Service) -> Router {
    let (private, public, document) = api().finish();
    let guard = service.guard.clone();
    let private = private
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(axum::Extension(Document(document.into())))
        .layer(middleware::from_fn(as_text::on_request))
        .layer(middleware::from_fn(accept_stale))
        .layer(middleware::from_fn(transfer::reduce))
        .route_layer(middleware::from_fn_with_state(guard.clone(), admit));
    let public = public
        .method_not_allowed_fallback(method_not_allowed)
        .route_layer(middleware::from_fn_with_state(guard.clone(), limit));
    let nothing = move |request: Request| async move { not_found(&guard, &request) };
    private
        .merge(public)
        .fallback(nothing)
        .layer(middleware::from_fn(behind_proxy::on_request))
        .layer(middleware::from_fn_with_state(service.cors_origins.clone(), browsers::on_request))
        .with_state(service)
}

async fn openapi_json(
    axum::Extension(Document(document)): axum::Extension<Document>,
    headers: HeaderMap,
) -> Response {
    let prefix = behind_proxy::prefix(&headers);
    let text = if prefix.is_empty() {
        document.to_string()
    } else {
        let mut document = Value::clone(&document);
        document["servers"][0]["url"] = prefix.into();
        document.to_string()
    };
    let mut response = Response::new(Body::from(text));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The token in the headers of a request.
fn token(headers: &HeaderMap) -> Result<&str, TokenError> {
    token_in(headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()))
}

/// The token in the headers of a request, or in the cookie of a session.
pub fn credential(request: &Request) -> Result<&str, TokenError> {
    session::of(request).map_or_else(|| token(request.headers()), Ok)
}

/// Admits a call if the roles of its user allow it.
async fn admit(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let is_metrics = path == metrics::PATH;
    // axum answers HEAD wherever there is a GET.
    let method = if request.method() == Method::HEAD { "GET" } else { request.method().as_str() };
    let session = session::of(&request);
    let admitted = guard.admit(&format!("{method} {path}"), credential(&request), address(&request));
    let checked = session.filter(|_| method != "GET").map(|session| cookies::check(&request, session));
    match admitted {
        Ok(call) => match checked.transpose() {
            Ok(_) => {
                let answered = guard.serve(call, request, Handler::Route(next)).await;
                answered.unwrap_or_else(|limited| Problem::from(ApiError::from(limited)).into_response())
            }
            Err(problem) => {
                guard.note_denied(&call, &call.caller.user, "CSRF");
                problem.into_response()
            }
        },
        Err(denied @ Denied::Token(_)) if session.is_some() => {
            Problem::from(denied).hint("log in again: GET /v1/login").into_response()
        }
        Err(denied) if is_metrics => Problem::from(denied).hint(metrics::TOKEN_HINT).into_response(),
        Err(denied) => Problem::from(denied).into_response(),
    }
}

/// Answers a call that needs no token.
pub async fn limit(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    // This answer takes no time, and a supervisor restarts a member that does not give it.
    if request.uri().path() == health::PATHS[0] {
        return next.run(request).await;
    }
    let answered = guard.serve_open(request, Handler::Route(next)).await;
    answered.unwrap_or_else(|limited| Problem::from(ApiError::from(limited)).into_response())
}

/// Lets a read be answered without a leader if its caller accepts that, and marks the response.
async fn accept_stale(request: Request, next: Next) -> Response {
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let is_accepted = is_read && request.headers().get(stale::ACCEPT_STALE).is_some_and(|v| v == "true");
    let answer = async {
        let mut response = next.run(request).await;
        if let Some(mark) = stale::current() {
            let as_of = mark.as_of().and_then(|time| HeaderValue::try_from(time).ok());
            let as_of = as_of.unwrap_or(HeaderValue::from_static("unknown"));
            response.headers_mut().insert(stale::STALE, as_of);
        }
        response
    };
    stale::allow(is_accepted, answer).await
}

/// The response to a method that the path does not have. axum adds the header `Allow`, which is all
/// that `OPTIONS` asks for.
async fn method_not_allowed(method: Method, uri: Uri) -> Response {
    if method == Method::OPTIONS {
        return StatusCode::NO_CONTENT.into_response();
    }
    let path = uri.path();
    let detail = format!("{path} does not support {method}");
    let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", detail);
    let is_job = path.strip_prefix("/v1/jobs/").is_some_and(|id| !id.is_empty() && !id.contains('/'));
    if method == Method::DELETE && is_job {
        return problem.hint(format!("to cancel it: POST {path}/cancel")).into_response();
    }
    problem.into_response()
}

fn is_grpc(headers: &HeaderMap) -> bool {
    extract::media_type(headers).is_some_and(|media| media.starts_with("application/grpc"))
}

/// The response for an unknown path. A gRPC path may belong to a service of another version. For
/// other paths, only users learn that the path does not exist.
fn not_found(guard: &Guard, request: &Request) -> Response {
    let uri = request.uri();
    if is_grpc(request.headers()) {
        let status = tonic::Status::unimplemented(format!("no service at {}", uri.path()));
        return status.into_http();
    }
    let admitted = guard.admit("", credential(request), address(request));
    let admitted = admitted.map_err(Problem::from).and_then(|call| {
        // The answer takes no time, as if the call were denied.
        guard.limits().denied(&caller(&call)).map_err(|limited| ApiError::from(limited).into())
    });
    if let Err(problem) = admitted {
        return problem.into_response();
    }
    let path = uri.path();
    let hint = match path.trim_end_matches('/') {
        shorter if shorter.is_empty() || shorter == path => "/openapi.json describes every call".to_owned(),
        shorter => format!("write {shorter}, without a slash at the end"),
    };
    Problem::new(StatusCode::NOT_FOUND, "PATH_NOT_FOUND", format!("no such path: {path}"))
        .hint(hint)
        .into_response()
}

/// The document, for `muster schema openapi` and `/openapi.json`.
#[must_use]
pub fn document() -> Value {
    crate::rest::api().finish().2
}
