//! Sends one request to a metadata service over plain HTTP, without a proxy or redirects, and with
//! limits on time and size.

use jiff::Timestamp;
use reqwest::header::{HeaderMap, HeaderValue, InvalidHeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Client, Method};
use serde::de::DeserializeOwned;
use std::error::Error;
use std::fmt;
use std::time::Duration;

/// Maximum size of an answer in bytes.
pub const ANSWER_MAX: usize = 64 << 10;
/// Timeout for the connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a request, from the connection to the last byte of the answer.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of a metadata service: `http://HOST[:PORT][/PATH]`, without a trailing slash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint(String);

/// Reasons why a text is not an endpoint.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    #[error("{0:?} does not begin with http://")]
    Scheme(String),
    #[error("{0:?} is not a valid address: {1}")]
    Url(String, url::ParseError),
    #[error("{0:?} must contain only a host, a port and a path")]
    More(String),
}

impl Endpoint {
    /// Parses an endpoint.
    ///
    /// # Errors
    /// The text is not `http://HOST[:PORT][/PATH]`.
    pub fn parse(text: &str) -> Result<Self, EndpointError> {
        let url = url::Url::parse(text).map_err(|error| EndpointError::Url(text.to_owned(), error))?;
        if url.scheme() != "http" {
            return Err(EndpointError::Scheme(text.to_owned()));
        }
        if url.query().is_some()
            || url.fragment().is_some()
            || !url.username().is_empty()
            || url.password().is_some()
        {
            return Err(EndpointError::More(text.to_owned()));
        }
        Ok(Self(url.as_str().trim_end_matches('/').to_owned()))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A request.
#[derive(Debug, Clone, Copy)]
pub struct Ask<'a> {
    pub method: &'a Method,
    /// The path with its query.
    pub path: &'a str,
    pub headers: &'a [(&'static str, &'a str)],
    pub body: &'a str,
    pub within: Duration,
}

impl<'a> Ask<'a> {
    /// A GET request.
    pub fn get(path: &'a str, headers: &'a [(&'static str, &'a str)], within: Duration) -> Self {
        Self { method: &Method::GET, path, headers, body: "", within }
    }
}

/// The response, with any status.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Answer {
    /// The text of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The body as text, without surrounding white space. `None` if it is not UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(&self.body).ok().map(str::trim)
    }

    /// The server's clock, or this machine's clock if the response has no date. Times in a response
    /// refer to the server's clock.
    pub fn date(&self) -> Timestamp {
        let date = self.header("date").and_then(parse_date);
        date.unwrap_or_else(Timestamp::now)
    }
}

/// Parses a JSON object. Rejects arrays, which serde would accept for a struct: an empty array must
/// not count as an answer without announcements.
///
/// # Errors
/// The body is not an object, or not the expected one.
pub fn object<T: DeserializeOwned>(body: &[u8]) -> Result<T, serde_json::Error> {
    let object: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(body)?;
    serde_json::from_value(object.into())
}

/// Parses a date such as `Mon, 19 Sep 2016 18:29:47 GMT`.
pub fn parse_date(text: &str) -> Option<Timestamp> {
    jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()
}

/// Reasons why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    #[error("cannot connect to {0}: {cause}", cause = root_cause(.1))]
    Connect(Endpoint, reqwest::Error),
    #[error("no answer within {0:?}")]
    Time(Duration),
    #[error("the answer is larger than {ANSWER_MAX} bytes")]
    Large,
    #[error("invalid header: {0}")]
    Header(#[from] InvalidHeaderValue),
    #[error("the request failed: {cause}", cause = root_cause(.0))]
    Failed(reqwest::Error),
}

/// The innermost cause. The errors around it only state that a request to this address failed.
fn root_cause(error: &reqwest::Error) -> &dyn Error {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

/// Creates the client for one request, so that no connection stays open between two requests. A
/// proxy must not be used: a metadata service answers for the machine that sends the request, and
/// the proxy would see the session token.
fn client() -> reqwest::Result<Client> {
    // reqwest requires a TLS provider even for plain HTTP.
    muster_crypto::install();
    Client::builder()
        .no_proxy()
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        // Without this option, each client reads the system's certificates.
        .tls_certs_only([])
        .build()
}

/// Sends one request.
///
/// # Errors
/// The connection fails, or the answer is late, too large or not HTTP.
pub async fn ask(to: &Endpoint, ask: Ask<'_>) -> Result<Answer, AskError> {
    let failed = |error: reqwest::Error| {
        if error.is_connect() {
            AskError::Connect(to.clone(), error)
        } else if error.is_timeout() {
            AskError::Time(ask.within)
        } else {
            AskError::Failed(error)
        }
    };
    let mut request = client()
        .map_err(failed)?
        .request(ask.method.clone(), format!("{to}{}", ask.path))
        .timeout(ask.within)
        .header("connection", "close")
        .body(ask.body.to_owned());
    for (name, value) in ask.headers {
        let mut value = HeaderValue::from_str(value)?;
        value.set_sensitive(true);
        request = request.header(*name, value);
    }
    let mut response = request.send().await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(failed)? {
        if body.len() + piece.len() > ANSWER_MAX {
            return Err(AskError::Large);
        }
        body.extend_from_slice(&piece);
    }
    Ok(Answer { status: response.status().as_u16(), headers: response.headers().clone(), body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_is_plain_http_with_host_port_and_path() {
        let at = |text| Endpoint::parse(text).map(|endpoint| endpoint.to_string());
        assert_eq!(at("http://169.254.169.254").unwrap(), "http://169.254.169.254");
        assert_eq!(at("http://[fd00:ec2::254]:8080/a/").unwrap(), "http://[fd00:ec2::254]:8080/a");
        for bad in ["https://h", "h:80", "", "file:///x", "http://", "http://u:p@h/", "http://h/?a=1"] {
            assert!(at(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn http_date_headers_are_parsed() {
        let at = parse_date("Mon, 19 Sep 2016 18:29:47 GMT").unwrap();
        assert_eq!(at.to_string(), "2016-09-19T18:29:47Z");
        for bad in ["", "yesterday", "2016-09-19", "Mon, 99 Sep 2016 18:29:47 GMT"] {
            assert_eq!(parse_date(bad), None, "{bad}");
        }
    }
}
