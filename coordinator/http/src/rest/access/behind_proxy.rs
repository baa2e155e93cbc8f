//! Proxies in front of a member. Addresses in responses get the path prefix that the proxy removed,
//! and streams are passed on at once.

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::{HeaderMap, HeaderName, LINK, LOCATION};
use axum::middleware::Next;
use axum::response::Response;

/// The request header in which a proxy states the path prefix, for example `/muster`.
const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
/// Maximum length of a prefix in bytes.
const PREFIX_MAX: usize = 256;
/// The response header that turns off the buffer of nginx.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The path prefix of the request, with a slash only at its beginning, which proxies may leave out. Empty
/// without a valid one.
pub fn prefix(headers: &HeaderMap) -> String {
    let prefix = headers.get(PREFIX).and_then(|prefix| prefix.to_str().ok()).unwrap_or_default();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte);
    // Two slashes at the beginning would name another host.
    let is_path = !prefix.starts_with("//") && prefix.len() <= PREFIX_MAX && prefix.bytes().all(is_plain);
    match prefix.trim_matches('/') {
        path if is_path && !path.is_empty() => format!("/{path}"),
        _ => String::new(),
    }
}

/// Prepares the response for a proxy.
pub async fn on_request(request: Request, next: Next) -> Response {
    let prefix = prefix(request.headers());
    let mut response = next.run(request).await;
    if response.body().size_hint().exact().is_none() {
        response.headers_mut().insert(BUFFERING, HeaderValue::from_static("no"));
    }
    if !prefix.is_empty() {
        let headers = response.headers_mut();
        for (name, before) in [(LOCATION, "/"), (LINK, "</")] {
            let value = headers.get(&name).and_then(|value| value.to_str().ok());
            let Some(path) = value.and_then(|value| value.strip_prefix(before)) else { continue };
            let begin = before.trim_end_matches('/');
            if let Ok(value) = HeaderValue::try_from(format!("{begin}{prefix}/{path}").into_bytes()) {
                headers.insert(name, value);
            }
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::body::Body;
    use axum::http::Request;
    use axum::middleware::from_fn;
    use axum::routing::get;
    use futures::stream;
    use std::convert::Infallible;
    use tonic::codegen::Service;

    #[tokio::test]
    async fn proxy_gets_addresses_with_its_prefix_and_unbuffered_streams() {
        let list =
            || async { ([(LINK, "</v1/jobs?before=4>; rel=\"next\""), (LOCATION, "/v1/jobs/7")], "[]") };
        let events = || async { Body::from_stream(stream::iter([Ok::<_, Infallible>("data: 1\n\n")])) };
        let mut routes: Router =
            Router::new().route("/list", get(list)).route("/events", get(events)).layer(from_fn(on_request));
        let mut call = async |path: &str, prefix: &str| {
            let request = Request::get(path).header(PREFIX, prefix).body(Body::empty()).unwrap();
            let response = routes.call(request).await.unwrap();
            [LINK, LOCATION, BUFFERING].map(|name| {
                let value = response.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
                value.unwrap_or_default()
            })
        };
        let link = "</muster/v1/jobs?before=4>; rel=\"next\"";
        for good in ["/muster/", "/muster", "muster"] {
            assert_eq!(call("/list", good).await, [link, "/muster/v1/jobs/7", ""], "{good}");
        }
        for bad in ["", "/", "//other.example", "/a b", "/<"] {
            assert_eq!(call("/list", bad).await[1], "/v1/jobs/7", "{bad}");
        }
        assert_eq!(call("/events", "").await[2], "no");
    }
}
