//! Smaller responses for clients that poll: a document that the client already has is only
//! confirmed, and text is compressed.

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, HeaderMap, IF_NONE_MATCH, VARY,
};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, stream};
use muster_api::answer_size::AnswerSize;
use muster_node::limits::on_thread;
use std::io::{self, Write};

/// Size from which compression is useful, in bytes.
const COMPRESSED_FROM: usize = 1_024;

/// Marks a response whose body arrives in parts and ends soon. Followed output is not compressed,
/// because each line has to be sent at once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Finite;

/// Marks a response with measurements or ages. It is different each time, so it gets no entity tag.
#[derive(Debug, Clone, Copy)]
struct Live;

/// The response with measurements or ages.
pub(crate) fn live(response: impl IntoResponse) -> Response {
    let mut response = response.into_response();
    response.extensions_mut().insert(Live);
    response
}

/// The parts of a text, which are created on demand.
type TextParts = Box<dyn Iterator<Item = String> + Send>;

/// As [`live`], for a text that is too large to be in memory as a whole. `asked`: the request's headers.
pub(crate) async fn in_parts(asked: &HeaderMap, parts: TextParts) -> io::Result<Response> {
    let mut headers = HeaderMap::new();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if !accepts_gzip(asked) {
        return Ok(live((headers, Body::from_stream(stream::iter(parts.map(Ok::<_, io::Error>))))));
    }
    set_gzip(&mut headers);
    // The threads of the runtime also renew leases.
    let packed = on_thread(move || compressed_parts(parts)).await.map_err(io::Error::other)??;
    Ok(live((headers, Body::from(packed))))
}

/// Answers a read with 304 if the client has the document, and compresses text.
pub async fn reduce(request: Request, next: Next) -> Response {
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let headers = request.headers();
    let (has_gzip, known) = (accepts_gzip(headers), headers.get(IF_NONE_MATCH).cloned());
    let mut response = next.run(request).await;
    let is_text = is_text(response.headers());
    if is_read && (is_text || response.status() == StatusCode::NOT_MODIFIED) {
        // A cache must not give the text for people, or compressed text, to a program.
        response.headers_mut().append(VARY, HeaderValue::from_static("accept, accept-encoding"));
    }
    if !is_read || !is_text || response.headers().contains_key(CONTENT_ENCODING) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    if body.size_hint().exact().is_none() {
        if !has_gzip || parts.extensions.get::<Finite>().is_none() {
            return Response::from_parts(parts, body);
        }
        set_gzip(&mut parts.headers);
        return Response::from_parts(parts, compressed_stream(body));
    }
    // A whole body is in memory, so it can be read.
    let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    if parts.status == StatusCode::OK {
        parts.headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
    }
    let is_live = parts.extensions.get::<Live>().is_some();
    if parts.status == StatusCode::OK && !is_live && !parts.headers.contains_key(ETAG) {
        let hash = AnswerSize::of_body(&bytes).run(|| blake3::hash(&bytes));
        // The tag is weak: it is the same for compressed documents.
        let tag = format!("W/\"{}\"", &hash.to_hex()[..32]);
        let is_known = known.as_ref().is_some_and(|known| lists(known, &tag));
        if let Ok(tag) = HeaderValue::try_from(tag) {
            parts.headers.insert(ETAG, tag);
        }
        if is_known {
            parts.status = StatusCode::NOT_MODIFIED;
            parts.headers.remove(CONTENT_TYPE);
            return Response::from_parts(parts, Body::empty());
        }
    }
    if !has_gzip || bytes.len() < COMPRESSED_FROM {
        return Response::from_parts(parts, bytes.into());
    }
    let whole = bytes.clone();
    match on_thread(move || compressed(&whole)).await {
        Ok(Ok(packed)) => {
            set_gzip(&mut parts.headers);
            Response::from_parts(parts, packed.into())
        }
        _ => Response::from_parts(parts, bytes.into()),
    }
}

/// Whether the header `If-None-Match` of a request has this entity tag.
pub(crate) fn is_known(headers: &HeaderMap, tag: &str) -> bool {
    headers.get(IF_NONE_MATCH).is_some_and(|known| lists(known, tag))
}

/// Compares entity tags regardless of whether they are weak.
fn lists(known: &HeaderValue, tag: &str) -> bool {
    let plain = |tag: &str| tag.trim().trim_start_matches("W/").to_owned();
    let known = known.to_str().unwrap_or_default();
    known.trim() == "*" || known.split(',').any(|known| plain(known) == plain(tag))
}

fn set_gzip(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
}

/// Whether the body is JSON or other text.
fn is_text(headers: &HeaderMap) -> bool {
    let media = headers.get(CONTENT_TYPE).and_then(|media| media.to_str().ok()).unwrap_or_default();
    ["application/json", "application/problem+json", "application/openmetrics-text", "text/"]
        .iter()
        .any(|known| media.starts_with(known))
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT_ENCODING).and_then(|accepted| accepted.to_str().ok());
    accepted.unwrap_or_default().split(',').any(|coding| {
        let (name, weight) = coding.split_once(";q=").unwrap_or((coding, "1"));
        name.trim() == "gzip" && weight.trim().parse::<f32>().is_ok_and(|weight| weight > 0.0)
    })
}

fn compressed(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(bytes.len() / 8), Compression::fast());
    encoder.write_all(bytes)?;
    encoder.finish()
}

fn compressed_parts(parts: TextParts) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    for part in parts {
        encoder.write_all(part.as_bytes())?;
    }
    encoder.finish()
}

fn compressed_stream(body: Body) -> Body {
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let parts = stream::unfold(Some((body.into_data_stream(), encoder)), async |state| {
        let (mut body, mut encoder) = state?;
        while let Some(part) = body.next().await {
            // An error aborts the connection, so that clients do not mistake a part for the whole.
            let written = part.and_then(|part| encoder.write_all(&part).map_err(axum::Error::new));
            if let Err(error) = written {
                return Some((Err(error), None));
            }
            if !encoder.get_ref().is_empty() {
                let packed = Bytes::from(std::mem::take(encoder.get_mut()));
                return Some((Ok(packed), Some((body, encoder))));
            }
        }
        Some((encoder.finish().map(Bytes::from).map_err(axum::Error::new), None))
    });
    Body::from_stream(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::middleware::from_fn;
    use axum::routing::get;
    use flate2::read::GzDecoder;
    use std::io::Read;
    use tonic::codegen::Service;

    /// Status, headers and body of the response to a request with these headers.
    async fn read(path: &str, headers: &[(&str, &str)]) -> (StatusCode, HeaderMap, Vec<u8>) {
        let json = || async { ([(CONTENT_TYPE, "application/json")], "{}".repeat(5_000)) };
        let log = || async {
            let parts = stream::iter((0..100).map(|n| Ok::<_, io::Error>(format!("line {n}\n"))));
            let mut response = ([(CONTENT_TYPE, "text/plain")], Body::from_stream(parts)).into_response();
            response.extensions_mut().insert(Finite);
            response
        };
        let measured = || async { live(([(CONTENT_TYPE, "application/json")], "{}")) };
        let routes = Router::new().route("/json", get(json)).route("/log", get(log));
        let mut routes: Router = routes.route("/live", get(measured)).layer(from_fn(reduce));
        let mut request = axum::http::Request::builder().uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::empty()).expect("a request");
        let response = routes.call(request).await.expect("a response");
        let (parts, body) = response.into_parts();
        (parts.status, parts.headers, to_bytes(body, usize::MAX).await.expect("a body").to_vec())
    }

    fn unpacked(bytes: &[u8]) -> String {
        let mut text = String::new();
        GzDecoder::new(bytes).read_to_string(&mut text).expect("gzip");
        text
    }

    #[tokio::test]
    async fn response_is_compressed_only_on_request() {
        let (_, headers, plain) = read("/json", &[]).await;
        assert!(!headers.contains_key(CONTENT_ENCODING) && headers[VARY] == "accept, accept-encoding");
        let (_, headers, packed) = read("/json", &[("accept-encoding", "br, gzip;q=0.5")]).await;
        assert_eq!(headers[CONTENT_ENCODING], "gzip");
        assert!(packed.len() < plain.len() / 10 && unpacked(&packed).as_bytes() == plain);
        let (_, headers, _) = read("/json", &[("accept-encoding", "gzip;q=0, br")]).await;
        assert!(!headers.contains_key(CONTENT_ENCODING));

        let lines: String = (0..100).map(|n| format!("line {n}\n")).collect();
        assert_eq!(read("/log", &[]).await.2, lines.as_bytes());
        let (_, headers, packed) = read("/log", &[("accept-encoding", "gzip")]).await;
        assert_eq!((headers[CONTENT_ENCODING].as_bytes(), unpacked(&packed)), (&b"gzip"[..], lines));
    }

    #[tokio::test]
    async fn response_that_the_client_has_is_only_confirmed() {
        let (status, headers, _) = read("/json", &[]).await;
        let tag = headers[ETAG].to_str().expect("text").to_owned();
        assert_eq!(
            (status, &headers[CACHE_CONTROL]),
            (StatusCode::OK, &HeaderValue::from_static("no-cache"))
        );
        let asked = [("if-none-match", tag.as_str()), ("accept-encoding", "gzip")];
        let (status, headers, body) = read("/json", &asked).await;
        assert_eq!(
            (status, body.len(), headers[ETAG].to_str().expect("text")),
            (StatusCode::NOT_MODIFIED, 0, tag.as_str())
        );
        assert_eq!(headers[VARY], "accept, accept-encoding");
        assert_eq!(read("/json", &[("if-none-match", "\"other\"")]).await.0, StatusCode::OK);
        // Its tag would be another one at each call.
        assert!(!read("/live", &[]).await.1.contains_key(ETAG));
    }

    #[tokio::test]
    async fn text_in_parts_is_compressed_only_on_request() {
        for (coding, expected) in [("identity", b"a\nb\n".to_vec()), ("gzip", compressed(b"a\nb\n").unwrap())]
        {
            let mut asked = HeaderMap::new();
            asked.insert(ACCEPT_ENCODING, HeaderValue::from_static(coding));
            let parts = ["a\n", "b\n"].map(str::to_owned);
            let response = in_parts(&asked, Box::new(parts.into_iter())).await.unwrap();
            assert_eq!(response.headers().contains_key(CONTENT_ENCODING), coding == "gzip");
            assert_eq!(to_bytes(response.into_body(), usize::MAX).await.unwrap(), expected);
        }
    }
}
