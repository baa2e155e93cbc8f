//! `/v1/autoscale`: the desired number of workers of each pool, for external autoscalers. Returns
//! it at once, at the next change (long poll), or as a stream of changes (SSE).

use crate::rest::accept::preferred;
use crate::rest::doc::Doc;
use crate::rest::extract::Query;
use crate::rest::jobs::wait;
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, IF_NONE_MATCH};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_documents::SignalsDoc;
use muster_node::error::ApiError;
use muster_security::access::call;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Maximum wait of one call. Proxies close connections that are silent for longer.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Interval between comments that keep a stream without changes open.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Pause of a stream while there is no leader.
const PAUSE: Duration = Duration::from_secs(1);
/// The header with the position at which an interrupted stream continues.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const EVENT_STREAM: &str = "text/event-stream";

/// Term and version of the signals.
type Version = (u64, u64);

/// How long to wait, and for what.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Asked {
    /// How long to wait for signals that differ from `after` (or `If-None-Match`), at most 60 s,
    /// for example `30s`.
    #[schemars(regex(pattern = "^([0-5]?[0-9]|60)s$"))]
    wait: Option<String>,
    /// The version that the caller has, as `TERM.VERSION`.
    #[schemars(regex(pattern = "^[0-9]{1,19}\\.[0-9]{1,19}$"))]
    after: Option<String>,
}

pub(crate) fn routes(api: Api) -> Api {
    let about = "Desired number of workers of each pool, with the reason.\nWithout `wait`, returns the \
        current signals. With `wait` and `after` (or `If-None-Match`), returns as soon as the signals differ \
        from that version, or the current ones after the wait. With `Accept: text/event-stream`, sends an \
        event `signals` for each change, with the version as its ID, and a comment every 15 s without a \
        change. Without a leader, the call fails with 503: keep the current size.";
    let tag = json!({ "type": "string", "examples": ["\"3.17\""] });
    api.get(
        "/v1/autoscale",
        get,
        Operation::new("scaling", "getSignals", about)
            .query::<Asked>()
            .header(
                "If-None-Match",
                "The ETag that the caller has. Returns 304 if the signals are still the same after the wait.",
                tag,
            )
            .answers::<SignalsDoc>("The signals")
            .text("The signals, or a stream of their changes", EVENT_STREAM)
            .answer_header("ETag", "\"TERM.VERSION\"")
            .refuses(&[304]),
    )
}

fn parse_version(text: &str) -> Option<Version> {
    // Nineteen digits always fit into a `u64`, and real versions have fewer.
    let number = |text: &str| {
        let plain = text.len() <= 19 && text.bytes().all(|byte| byte.is_ascii_digit());
        if plain { text.parse().ok() } else { None }
    };
    let (term, version) = text.split_once('.')?;
    Some((number(term)?, number(version)?))
}

/// The version in the entity tag of `If-None-Match`. A tag that is not a version matches nothing.
fn tagged(headers: &HeaderMap) -> Option<Version> {
    let tag = headers.get(IF_NONE_MATCH)?.to_str().ok()?;
    parse_version(tag.trim().strip_prefix("W/").unwrap_or(tag.trim()).trim_matches('"'))
}

async fn get(
    State(service): State<Service>,
    headers: HeaderMap,
    Query(asked): Query<Asked>,
) -> Result<Response, Problem> {
    let after = match asked.after.as_deref() {
        Some(text) => Some(parse_version(text).ok_or_else(|| {
            Problem::bad_request(format!(
                "after: {text:?} is not a version; write TERM.VERSION, for example 3.17"
            ))
        })?),
        None => None,
    };
    let wait = wait::parse(asked.wait.as_deref(), WAIT_MAX)?;
    if preferred(&headers, &["application/json", EVENT_STREAM]) == EVENT_STREAM {
        let last = headers.get(LAST_EVENT_ID).and_then(|id| parse_version(id.to_str().ok()?));
        return follow(service, last.or(after)).await;
    }
    let known = tagged(&headers);
    let signals = service.signals(after.or(known), wait).await?;
    let is = (signals.term, signals.version);
    let mut response = if known == Some(is) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        Doc(&*signals).into_response()
    };
    // The tag consists of digits, a dot and quotes, which are valid in a header.
    if let Ok(tag) = HeaderValue::try_from(format!("\"{}.{}\"", is.0, is.1)) {
        response.headers_mut().insert(ETAG, tag);
    }
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}

/// The stream of changes after `last`. An error at the start is returned as a problem document.
/// Later errors only pause the stream.
async fn follow(service: Service, last: Option<Version>) -> Result<Response, Problem> {
    let first = service.signals(None, Duration::ZERO).await?;
    let first = (last != Some((first.term, first.version))).then_some(first);
    let denied = service.guard.until_denied(call::current());
    let frames = stream::unfold((service, last, first), async |(service, last, first)| {
        let next = match first {
            Some(first) => Ok(first),
            None => service.signals(last, KEEP_ALIVE).await,
        };
        let (last, frame) = frame(last, next);
        if frame.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
        let frame = frame.unwrap_or_else(|| Bytes::from_static(b": no leader\n\n"));
        Some((Ok::<_, Infallible>(frame), (service, last, None)))
    });
    let mut response = Response::new(Body::from_stream(frames.take_until(denied)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Converts a result to a frame of the stream. Also returns the version that the reader has then.
/// There is no frame for an error.
fn frame(
    last: Option<Version>,
    answer: Result<Arc<SignalsDoc>, ApiError>,
) -> (Option<Version>, Option<Bytes>) {
    let Ok(signals) = answer else { return (last, None) };
    let is = (signals.term, signals.version);
    if last == Some(is) {
        return (last, Some(Bytes::from_static(b": keep-alive\n\n")));
    }
    // Plain data always serializes, and JSON without indentation has one line.
    let json = serde_json::to_string(&*signals).unwrap_or_default();
    let text = format!("id: {}.{}\nevent: signals\ndata: {json}\n\n", is.0, is.1);
    (Some(is), Some(text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signals(term: u64, version: u64) -> Arc<SignalsDoc> {
        Arc::new(SignalsDoc { term, version, ..SignalsDoc::default() })
    }

    #[test]
    fn signals_stream_sends_an_event_only_for_a_change() {
        let (last, first) = frame(None, Ok(signals(3, 1)));
        let text = String::from_utf8(first.expect("an event").to_vec()).expect("UTF-8");
        assert!(
            text.starts_with("id: 3.1\nevent: signals\ndata: {\"pools\":[]") && text.ends_with("}\n\n"),
            "{text}"
        );
        let (last, second) = frame(last, Ok(signals(3, 1)));
        assert_eq!(second.expect("a comment"), ": keep-alive\n\n");
        let (last, none) = frame(last, Err(ApiError::NoLeader("m".into())));
        assert_eq!((last, none), (Some((3, 1)), None));
        assert_eq!(frame(last, Ok(signals(4, 1))).0, Some((4, 1)));
    }

    #[test]
    fn signals_query_parses_versions() {
        assert_eq!(parse_version("3.17"), Some((3, 17)));
        assert_eq!(parse_version("3"), None);
        let mut headers = HeaderMap::new();
        headers.insert(IF_NONE_MATCH, HeaderValue::from_static("W/\"3.17\""));
        assert_eq!(tagged(&headers), Some((3, 17)));
    }
}
