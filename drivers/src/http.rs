//! HTTP for the cloud drivers: a client with limits, one token, and one interpretation of status
//! codes.
//!
//! Out of scope: the requests themselves (`gcp_mig`, `azure_vmss`) and retries, which the caller
//! makes, except one retry with a new token after a rejected one. Redirects are not followed: the
//! clouds' APIs have none, and a token must not be sent to an address from an answer.

use crate::DriverError;
use crate::token::{Secret, TokenSource, Tokens};
use reqwest::{Client, Method, RequestBuilder, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::error::Error;
use std::time::Duration;

/// Time limit for a connection. An address that takes longer is unreachable.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Time limit for one call with its answer. Both clouds answer a change when they accept it, not
/// when it is complete. A page of 500 instances takes two seconds.
pub(crate) const CALL_WITHIN: Duration = Duration::from_secs(20);
/// Maximum size of an answer, bytes. A page of 500 instances has 0.5 MB from Google and 2 MB from
/// Azure, with instance views.
const ANSWER_MAX: usize = 8 << 20;
/// Maximum number of pages in a listing. With 500 instances each, this is far beyond any group, so
/// a longer listing is a fault of the server.
pub(crate) const PAGES_MAX: usize = 100;
/// Maximum number of instances in one call that deletes them. Google accepts 1,000.
pub(crate) const BATCH_MAX: usize = 500;
/// Maximum length of a provider's message in an error, characters.
const WORDS_MAX: usize = 300;

/// Kind of server that a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// A server on the internet, through the proxy from the environment, if there is one.
    Internet,
    /// The machine's own metadata server, never through a proxy.
    Metadata,
}

/// An HTTP client with limits.
#[derive(Debug)]
pub(crate) struct Http(Client);

/// An answer with any status.
#[derive(Debug)]
pub(crate) struct Answer {
    pub status: u16,
    /// `Retry-After` in seconds. Dates are ignored, because both clouds send seconds.
    pub after: Option<Duration>,
    pub body: Vec<u8>,
}

impl Http {
    /// Creates a client without a network call.
    pub fn new(what: &str, way: Way) -> Result<Self, DriverError> {
        muster_crypto::install();
        let builder = Client::builder()
            .connect_timeout(CONNECT_WITHIN)
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")));
        let builder = if way == Way::Metadata { builder.no_proxy() } else { builder };
        let client = builder.build().map_err(|error| unavailable(what, &error))?;
        Ok(Self(client))
    }

    pub fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.0.request(method, url)
    }

    /// Sends the request and reads the whole answer, with any status.
    ///
    /// # Errors
    /// The server is unreachable, does not answer within [`CALL_WITHIN`], or sends too much.
    pub async fn send(&self, what: &str, request: RequestBuilder) -> Result<Answer, DriverError> {
        let answer = async {
            let mut response = request.send().await.map_err(|error| unavailable(what, &error))?;
            let status = response.status().as_u16();
            let after = response.headers().get("retry-after").and_then(|after| after.to_str().ok());
            let after = after.and_then(|after| after.trim().parse().ok());
            let after = after.map(Duration::from_secs);
            let mut body = Vec::new();
            while let Some(piece) = response.chunk().await.map_err(|error| unavailable(what, &error))? {
                if body.len() + piece.len() > ANSWER_MAX {
                    let reason = format!("more than {ANSWER_MAX} bytes");
                    return Err(DriverError::Garbled { what: what.to_owned(), reason });
                }
                body.extend_from_slice(&piece);
            }
            Ok(Answer { status, after, body })
        };
        let late = |_| DriverError::TimedOut { what: what.to_owned(), seconds: CALL_WITHIN.as_secs() };
        tokio::time::timeout(CALL_WITHIN, answer).await.map_err(late)?
    }
}

impl Answer {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// # Errors
    /// The answer is not valid JSON of this type.
    pub fn read<T: DeserializeOwned>(&self, what: &str) -> Result<T, DriverError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| DriverError::Garbled { what: what.to_owned(), reason: error.to_string() })
    }

    /// The error, which both clouds send as `{"error": {…}}`. Null if the answer is different.
    pub fn error(&self) -> Value {
        let body = serde_json::from_slice::<Value>(&self.body).unwrap_or_default();
        body.get("error").cloned().unwrap_or_default()
    }

    /// Converts a status that is no success, with the provider's message `words`.
    pub fn refusal(&self, what: &str, words: &str) -> DriverError {
        let (what, reason) = (what.to_owned(), format!("{} {words}", self.status).trim_end().to_owned());
        match self.status {
            429 => DriverError::Throttled { what, after: self.after },
            503 if self.after.is_some() => DriverError::Throttled { what, after: self.after },
            401 | 403 => DriverError::Denied { what, reason },
            404 => DriverError::NoGroup { what },
            408 | 500.. => DriverError::Unavailable { what, reason },
            400..500 => DriverError::Refused { what, reason },
            _ => DriverError::Garbled { what, reason },
        }
    }
}

/// The API of a cloud, with its tokens.
#[derive(Debug)]
pub(crate) struct Cloud {
    http: Http,
    tokens: Tokens,
}

/// One request.
#[derive(Debug, Clone)]
pub(crate) struct Call<'a> {
    /// Name of the call and the group, for errors.
    pub what: &'a str,
    pub method: Method,
    pub url: Url,
    pub if_match: Option<&'a str>,
    pub body: Option<Value>,
}

impl Cloud {
    pub fn new(what: &str, source: Box<dyn TokenSource>) -> Result<Self, DriverError> {
        Ok(Self { http: Http::new(what, Way::Internet)?, tokens: Tokens::new(source) })
    }

    /// Sends a request. If the token is rejected, retries once with a new one, because tokens can
    /// be revoked early.
    ///
    /// # Errors
    /// There is no token or no answer. The caller must check the status.
    pub async fn ask(&self, call: &Call<'_>) -> Result<(Answer, Words), DriverError> {
        let token = self.tokens.bearer(call.what).await?;
        let answer = self.send(call, &token).await?;
        if answer.status != 401 {
            return Ok((answer, Words(token)));
        }
        self.tokens.forget(&token).await;
        let token = self.tokens.bearer(call.what).await?;
        Ok((self.send(call, &token).await?, Words(token)))
    }

    async fn send(&self, call: &Call<'_>, token: &Secret) -> Result<Answer, DriverError> {
        let mut request =
            self.http.request(call.method.clone(), call.url.clone()).bearer_auth(token.expose());
        if let Some(tag) = call.if_match {
            request = request.header("if-match", tag);
        }
        request = match &call.body {
            Some(body) => request.header("content-type", "application/json").body(body.to_string()),
            // Google rejects a POST without a length.
            None if call.method == Method::POST => request.header("content-length", "0"),
            None => request,
        };
        self.http.send(call.what, request).await
    }
}

/// Cleans messages of a provider for use in errors. An answer may quote the request and thus the
/// token.
#[derive(Debug)]
pub(crate) struct Words(std::sync::Arc<Secret>);

impl Words {
    pub fn of(&self, text: &str) -> String {
        tame(text, &[&self.0])
    }
}

/// Removes secrets and control characters from `text` and limits its length.
pub(crate) fn tame(text: &str, secrets: &[&Secret]) -> String {
    let hidden = secrets.iter().filter(|secret| !secret.expose().is_empty());
    let text = hidden.fold(text.to_owned(), |text, secret| text.replace(secret.expose(), "(hidden)"));
    let mut chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut tamed: String = chars.by_ref().take(WORDS_MAX).collect();
    if chars.next().is_some() {
        tamed.push('…');
    }
    tamed
}

/// The error for a failed connection. The address is omitted, because the name of the group already
/// implies it.
fn unavailable(what: &str, error: &reqwest::Error) -> DriverError {
    let mut reason = String::new();
    let mut cause: Option<&dyn Error> = Some(error);
    while let Some(error) = cause {
        // The outermost error only states that a request to an address failed.
        if error.source().is_none() || !error.is::<reqwest::Error>() {
            reason.push_str(if reason.is_empty() { "" } else { ": " });
            reason.push_str(&error.to_string());
        }
        cause = error.source();
    }
    DriverError::Unavailable { what: what.to_owned(), reason: tame(&reason, &[]) }
}

/// The URL of `endpoint`, or of `default` if it is empty, with `segments` appended to its path.
///
/// # Errors
/// The endpoint is not a valid URL.
pub(crate) fn address(
    what: &str,
    endpoint: &str,
    default: &str,
    segments: &[&str],
) -> Result<Url, DriverError> {
    let endpoint = if endpoint.is_empty() { default } else { endpoint };
    let bad = |reason: &str| DriverError::Unusable {
        what: what.to_owned(),
        reason: format!("endpoint `{endpoint}` is not an http or https address{reason}"),
    };
    let mut url = Url::parse(endpoint).map_err(|error| bad(&format!(": {error}")))?;
    if !matches!(url.scheme(), "http" | "https") || !url.username().is_empty() || url.password().is_some() {
        return Err(bad(""));
    }
    url.path_segments_mut().map_err(|()| bad(""))?.pop_if_empty().extend(segments);
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, after: Option<u64>) -> Answer {
        Answer { status, after: after.map(Duration::from_secs), body: Vec::new() }
    }

    #[test]
    fn http_status_maps_to_driver_error() {
        let what = || "describe of g".to_owned();
        let seven = Some(Duration::from_secs(7));
        let reason = |text: &str| text.to_owned();
        let table = [
            (429, None, DriverError::Throttled { what: what(), after: None }),
            (429, Some(7), DriverError::Throttled { what: what(), after: seven }),
            (503, Some(7), DriverError::Throttled { what: what(), after: seven }),
            (503, None, DriverError::Unavailable { what: what(), reason: reason("503 no") }),
            (500, Some(7), DriverError::Unavailable { what: what(), reason: reason("500 no") }),
            (408, None, DriverError::Unavailable { what: what(), reason: reason("408 no") }),
            (401, None, DriverError::Denied { what: what(), reason: reason("401 no") }),
            (403, None, DriverError::Denied { what: what(), reason: reason("403 no") }),
            (404, None, DriverError::NoGroup { what: what() }),
            (400, None, DriverError::Refused { what: what(), reason: reason("400 no") }),
            (409, None, DriverError::Refused { what: what(), reason: reason("409 no") }),
            (412, None, DriverError::Refused { what: what(), reason: reason("412 no") }),
            (302, None, DriverError::Garbled { what: what(), reason: reason("302 no") }),
        ];
        for (status, after, expected) in table {
            assert_eq!(answer(status, after).refusal("describe of g", "no"), expected);
        }
    }

    #[test]
    fn provider_message_is_cleaned_and_shortened() {
        let secret = Secret::new("ya29.abc");
        assert_eq!(tame("bad token ya29.abc\r\nsorry", &[&secret]), "bad token (hidden)  sorry");
        assert_eq!(tame(&"x".repeat(WORDS_MAX), &[&secret]), "x".repeat(WORDS_MAX));
        assert_eq!(tame(&"x".repeat(WORDS_MAX + 1), &[]), format!("{}…", "x".repeat(WORDS_MAX)));
        assert_eq!(tame("as it is", &[&Secret::new("")]), "as it is");
    }

    #[test]
    fn endpoint_url_encodes_path_segments() {
        let url = |endpoint| address("g", endpoint, "https://cloud.example", &["a b", "c/d"]);
        assert_eq!(url("").map(|url| url.to_string()), Ok("https://cloud.example/a%20b/c%2Fd".into()));
        assert_eq!(
            url("http://[::1]:7/x/").map(|url| url.to_string()),
            Ok("http://[::1]:7/x/a%20b/c%2Fd".into())
        );
        for bad in ["cloud.example", "ftp://cloud.example", "http://me:secret@cloud.example", "data:x"] {
            assert!(matches!(url(bad), Err(DriverError::Unusable { .. })), "{bad}");
        }
    }
}
