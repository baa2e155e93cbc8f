//! Extractors for handlers: the caller, the name in the path, the query, the body and the
//! idempotency key. Every rejection is a problem document.

use super::invalid::{self, Place};
use super::problem::Problem;
use super::query;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use muster_calls::operation::IDEMPOTENCY_KEY;
use muster_calls::operation::USER;
use muster_job_file::read_text;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_node::error::ApiError;
use muster_node::limits::CutOff;
use muster_security::access::call::{self, Call};
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// Maximum length of the values of these headers, in characters.
const HEADER_MAX: usize = 128;

/// The only name in a path.
pub struct Id(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Id {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        path.map(|Path(id)| Self(id)).map_err(|rejection| Problem::bad_request(rejection.body_text()))
    }
}

/// All names in a path, such as a job and its task.
pub struct Names<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Names<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<T>::from_request_parts(parts, state).await;
        path.map(|Path(names)| Self(names)).map_err(|rejection| Problem::bad_request(rejection.body_text()))
    }
}

/// The query. Unknown keys are rejected.
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        query::read(parts.uri.query().unwrap_or_default()).map(Self)
    }
}

/// The printable text of a header. `None` without the header.
fn printable(headers: &HeaderMap, name: &str) -> Result<Option<String>, Problem> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let text = unquoted(text).filter(|_| name == IDEMPOTENCY_KEY).unwrap_or_else(|| text.to_owned());
    if (1..=HEADER_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(Some(text));
    }
    Err(Problem::bad_request(format!(
        "{name} must have 1 to {HEADER_MAX} printable ASCII characters and no spaces"
    )))
}

/// The content of a string in quotes, in which a backslash comes before a quote or a backslash (RFC
/// 9651). Clients that follow the draft of the header `Idempotency-Key` send their keys in this form.
/// `None` for any other text, which is the key itself.
fn unquoted(text: &str) -> Option<String> {
    let inner = text.strip_prefix('"')?.strip_suffix('"').filter(|inner| !inner.is_empty())?;
    let (mut found, mut rest) = (String::new(), inner.chars());
    while let Some(next) = rest.next() {
        match next {
            '"' => return None,
            '\\' => found.push(rest.next().filter(|escaped| matches!(escaped, '"' | '\\'))?),
            other => found.push(other),
        }
    }
    Some(found)
}

/// The user, and the ID of the call from `Idempotency-Key`. The user is that of the token without
/// `Muster-User`, or if the token belongs to one person. The ID is empty without its header.
pub struct Mutation(pub muster_model::command::Request);

impl<S: Send + Sync> FromRequestParts<S> for Mutation {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let admitted = parts.extensions.get::<Arc<Call>>();
        let of_token = admitted.map_or_else(String::new, |admitted| admitted.caller.user.clone());
        let user = call::user(printable(&parts.headers, USER)?.unwrap_or_default(), of_token);
        let id = printable(&parts.headers, IDEMPOTENCY_KEY)?.unwrap_or_default();
        Ok(Self(muster_api::service::request(id, user)?))
    }
}

/// An optional body. The default value if it is missing.
pub struct Json<T>(pub T);

impl<T: DeserializeOwned + Default, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        read_json(request, state).await?.map_or_else(|| Ok(T::default()), |text| parse_json(&text)).map(Self)
    }
}

/// The text of a body in JSON. `None` if it is empty.
pub async fn read_json<S: Send + Sync>(request: Request, state: &S) -> Result<Option<String>, Problem> {
    let media = media_type(request.headers());
    let bytes = read_body(request, state).await?;
    if bytes.is_empty() {
        return Ok(None);
    }
    match media.as_deref() {
        Some("application/json") => {}
        other => return Err(unsupported(other, "application/json")),
    }
    let text = read_text(&bytes, "").map_err(|errors| {
        let reason = errors.first().message.replace("the file", "the body");
        Problem::bad_request(reason).hint("send the body as UTF-8")
    })?;
    Ok(Some(text.to_string()))
}

pub fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T, Problem> {
    // serde would also accept a list, with one element for each field.
    if !text.trim_start().starts_with('{') {
        let problem = Problem::bad_request("the body is not a JSON object");
        return Err(problem.hint("send an object in braces, or no body"));
    }
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let read = serde_path_to_error::deserialize(&mut deserializer);
    let value = read.map_err(|error| {
        let path = error.path().to_string();
        invalid::problem(Place::Body, &path, &error.into_inner().to_string(), None)
    })?;
    deserializer.end().map_err(|error| Problem::bad_request(format!("cannot read the body: {error}")))?;
    Ok(value)
}

/// Reads a body, up to the size limit of its route.
///
/// # Errors
/// 413 if it is larger, 400 if it is incomplete, 415 if it is compressed, 408 if it arrives too slowly, 429 if
/// the caller sends too much at once.
pub async fn read_body<S: Send + Sync>(request: Request, state: &S) -> Result<Bytes, Problem> {
    let coding = request.headers().get(CONTENT_ENCODING).map_or(&b"identity"[..], HeaderValue::as_bytes);
    if !coding.eq_ignore_ascii_case(b"identity") {
        let coding = String::from_utf8_lossy(coding);
        let detail = format!("a body with `Content-Encoding: {coding}` is not supported");
        let problem = Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", detail);
        return Err(problem.hint("send the body without compression"));
    }
    Bytes::from_request(request, state).await.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "TOO_LARGE",
            "the body is larger than this call accepts",
        ),
        _ => match CutOff::behind(&rejection) {
            Some(limited) => ApiError::from(limited.clone()).into(),
            None => Problem::bad_request(rejection.body_text()),
        },
    })
}

/// The content type in lower case, without its parameters.
#[must_use]
pub fn media_type(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    Some(value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase())
}

/// Parses the parameter `since`, in ms since 1970.
///
/// # Errors
/// The text is not a time with an offset.
pub fn since_ms(text: Option<&str>) -> Result<Option<i64>, Problem> {
    let Some(text) = text else { return Ok(None) };
    // An offset such as `+0100` loses its plus sign if the client does not encode it.
    let time = parse_rfc3339(text).or_else(|error| {
        let (time, offset) = text.rsplit_once(' ').ok_or_else(|| error.clone())?;
        parse_rfc3339(&format!("{time}+{offset}")).map_err(|_| error)
    });
    time.map(Some).map_err(|error| Problem::bad_request(format!("since: {error}")))
}

/// The problem document for an unsupported content type (415).
#[must_use]
pub fn unsupported(media: Option<&str>, wanted: &str) -> Problem {
    let detail = match media {
        Some(media) => format!("content type {media:?} is not supported; use {wanted}"),
        None => format!("the body has no content type; use {wanted}"),
    };
    Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderName;
    use serde::Deserialize;

    #[tokio::test]
    async fn optional_body_is_an_object() {
        #[derive(Debug, Default, Deserialize)]
        #[serde(default)]
        struct Asked {
            reason: Option<String>,
        }
        let read = async |body: &'static str| {
            let request = axum::http::Request::post("/").header(CONTENT_TYPE, "application/json");
            let request = request.body(axum::body::Body::from(body)).expect("a request");
            let read = Json::<Asked>::from_request(request, &()).await;
            read.map(|Json(asked)| asked.reason).map_err(|problem| problem.doc().status)
        };
        assert_eq!(read("").await, Ok(None));
        assert_eq!(read(" {\"reason\": \"r\"}").await, Ok(Some("r".to_owned())));
        for bad in ["[]", "[\"r\"]", "null", "true", "\"r\"", " ", "{\0}\0"] {
            assert_eq!(read(bad).await, Err(400), "{bad}");
        }
    }

    #[test]
    fn since_accepts_every_notation_of_an_offset() {
        let time = since_ms(Some("2026-12-18T10:00:00Z")).expect("a time");
        for text in ["2026-12-18T11:00:00+01:00", "2026-12-18T10:00:00+0000", "2026-12-18T11:00:00 0100"] {
            assert_eq!(since_ms(Some(text)).expect(text), time, "{text}");
        }
        assert_eq!(since_ms(Some("2026-12-18 10:00")).expect_err("no offset").doc().status, 400);
        assert_eq!(since_ms(None).expect("none"), None);
    }

    #[test]
    fn mutation_headers_have_printable_text() {
        let read = |value: &'static str| {
            let headers: HeaderMap =
                HeaderMap::from_iter([(HeaderName::from_static("muster-user"), value.parse().unwrap())]);
            printable(&headers, USER).map_err(|problem| problem.doc().status)
        };
        assert_eq!(read("ann"), Ok(Some("ann".to_owned())));
        assert_eq!([read(""), read("a b")], [Err(400), Err(400)]);
        assert!(matches!(printable(&HeaderMap::new(), USER), Ok(None)));
    }

    #[test]
    fn idempotency_key_may_be_in_quotes() {
        for (sent, key) in [
            ("nightly-1", Some("nightly-1")),
            (r#""nightly-1""#, Some("nightly-1")),
            (r#""a\"b\\""#, Some(r#"a"b\"#)),
            // No complete string in quotes: released clients can have such keys.
            (r#""a"#, Some(r#""a"#)),
            (r#""a"b""#, Some(r#""a"b""#)),
            ("\"\"", Some("\"\"")),
            (r#""a b""#, None),
        ] {
            let name = HeaderName::from_static("idempotency-key");
            let headers: HeaderMap = HeaderMap::from_iter([(name, sent.parse().unwrap())]);
            assert_eq!(printable(&headers, IDEMPOTENCY_KEY).ok().flatten().as_deref(), key, "{sent}");
        }
    }
}
