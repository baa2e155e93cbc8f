//! Calls from pages of other origins (CORS). A browser asks first whether the page may call the
//! API, and that request has no token. `coordinator.cors_origins` lists the allowed origins. Out of
//! scope: TLS with client certificates, which browsers do not send with that first request.

use crate::rest::problem::Problem;
use axum::extract::{Request, State};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

const METHODS: &str = "GET, HEAD, POST, PUT";
/// Request headers that a page may send.
const SENT: &str = "authorization, accept, content-type, idempotency-key, if-none-match, last-event-id, \
    muster-accept-stale, muster-user, range";
/// Response headers that a page may read.
const READ: &str = "accept-ranges, allow, content-disposition, content-range, etag, link, location, \
    muster-log-after, muster-log-notes, muster-stale, retry-after";
/// How long a browser remembers the answer, in seconds. Chromium accepts at most this.
const REMEMBERED: &str = "7200";

/// Answers the first request of a browser, and marks responses to allowed origins.
pub(crate) async fn on_request(
    State(allowed): State<Arc<[String]>>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = answer(&allowed, request, next).await;
    if !allowed.is_empty() {
        // A cache must not give a page the answer to another origin, or to a program.
        response.headers_mut().append(VARY, HeaderValue::from_static("origin"));
    }
    response
}

async fn answer(allowed: &[String], request: Request, next: Next) -> Response {
    let Some(origin) = request.headers().get(ORIGIN).cloned() else { return next.run(request).await };
    let is_allowed =
        allowed.iter().any(|known| known == "*" || known.as_bytes().eq_ignore_ascii_case(origin.as_bytes()));
    let is_question =
        request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = match (is_question, is_allowed) {
        (true, true) => {
            let mut response = StatusCode::NO_CONTENT.into_response();
            for (name, value) in [
                (ACCESS_CONTROL_ALLOW_METHODS, METHODS),
                (ACCESS_CONTROL_ALLOW_HEADERS, SENT),
                (ACCESS_CONTROL_MAX_AGE, REMEMBERED),
            ] {
                response.headers_mut().insert(name, HeaderValue::from_static(value));
            }
            response
        }
        (true, false) => {
            let detail =
                format!("pages of {:?} may not call this API", String::from_utf8_lossy(origin.as_bytes()));
            Problem::new(StatusCode::FORBIDDEN, "ORIGIN_NOT_ALLOWED", detail)
                .hint("add the origin to `coordinator.cors_origins` of every member")
                .into_response()
        }
        (false, _) => next.run(request).await,
    };
    if is_allowed {
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(READ));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::body::Body;
    use axum::http::Request;
    use axum::middleware::from_fn_with_state;
    use axum::routing::get;
    use tonic::codegen::Service;

    #[tokio::test]
    async fn browser_may_call_the_api_from_allowed_origins() {
        let allowed: Arc<[String]> = Arc::new(["https://ui.example".to_owned()]);
        let mut routes: Router = Router::new()
            .route("/v1/jobs", get(|| async { "jobs" }))
            .layer(from_fn_with_state(allowed, on_request));
        let mut call = async |method: &str, origin: &str| {
            let request = Request::builder().method(method).uri("/v1/jobs").header(ORIGIN, origin);
            let request = request.header(ACCESS_CONTROL_REQUEST_METHOD, "GET").body(Body::empty()).unwrap();
            let response = routes.call(request).await.unwrap();
            let allowed = response.headers().get(ACCESS_CONTROL_ALLOW_ORIGIN);
            (response.status().as_u16(), allowed.map(|allowed| allowed.to_str().unwrap().to_owned()))
        };
        let (known, other) = ("https://ui.example", "https://other.example");
        assert_eq!(call("OPTIONS", known).await, (204, Some(known.to_owned())));
        assert_eq!(call("GET", known).await, (200, Some(known.to_owned())));
        assert_eq!(call("OPTIONS", other).await, (403, None));
        assert_eq!(call("GET", other).await, (200, None));
        let request = Request::get("/v1/jobs").body(Body::empty()).unwrap();
        assert_eq!(routes.call(request).await.unwrap().headers()[VARY], "origin");
    }
}
