//! HTTP for the calls to an identity provider, through the proxy from the environment. Out of scope: time
//! limits of whole calls, and the meaning of an answer (`provider`).

use super::error::words;
use reqwest::{Client, Method, RequestBuilder, Url};
use std::error::Error;
use std::time::Duration;

/// Time limit for a connection. An address that takes longer is unreachable.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Maximum size of an answer, bytes. The largest real ones, lists of keys or groups, have a hundredth of it.
const ANSWER_MAX: usize = 8 << 20;

/// A client that follows no redirects, so that no secret is sent to an address from an answer.
#[derive(Debug)]
pub struct WebClient(Client);

/// An answer with any status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebAnswer {
    pub status: u16,
    pub body: Vec<u8>,
}

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error("`{url}` is not an address: {reason}")]
    Address { url: String, reason: String },
    #[error("{}", causes(.0))]
    Connection(reqwest::Error),
    #[error("unexpected answer: more than {ANSWER_MAX} bytes")]
    TooLarge,
}

impl WebClient {
    /// Creates a client without a network call. Fails if the certificates of this machine cannot be used.
    pub fn new() -> Result<Self, WebError> {
        muster_crypto::install();
        let builder = Client::builder()
            .connect_timeout(CONNECT_WITHIN)
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")));
        builder.build().map(Self).map_err(WebError::Connection)
    }

    /// Reads a document, with a bearer token if the service needs one.
    pub async fn get(&self, url: &str, bearer: Option<&str>) -> Result<WebAnswer, WebError> {
        let request = self.request(Method::GET, url)?;
        let request = match bearer {
            Some(token) => request.bearer_auth(token),
            None => request,
        };
        send(request).await
    }

    /// Sends a form. `client`: name and password, if the service authenticates its clients with them.
    pub async fn post_form(
        &self,
        url: &str,
        form: String,
        client: Option<(&str, &str)>,
    ) -> Result<WebAnswer, WebError> {
        let request = self.request(Method::POST, url)?;
        let request = request.header("content-type", "application/x-www-form-urlencoded").body(form);
        let request = match client {
            Some((name, password)) => request.basic_auth(name, Some(password)),
            None => request,
        };
        send(request).await
    }

    fn request(&self, method: Method, url: &str) -> Result<RequestBuilder, WebError> {
        let parsed = Url::parse(url)
            .map_err(|error| WebError::Address { url: url.to_owned(), reason: error.to_string() })?;
        Ok(self.0.request(method, parsed).header("accept", "application/json"))
    }
}

async fn send(request: RequestBuilder) -> Result<WebAnswer, WebError> {
    let mut response = request.send().await.map_err(WebError::Connection)?;
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(WebError::Connection)? {
        if body.len() + piece.len() > ANSWER_MAX {
            return Err(WebError::TooLarge);
        }
        body.extend_from_slice(&piece);
    }
    Ok(WebAnswer { status: response.status().as_u16(), body })
}

/// The chain of causes. The outermost error only states that a request failed, so it stands only alone.
fn causes(error: &reqwest::Error) -> String {
    let first: &dyn Error = error.source().unwrap_or(error);
    let chain = std::iter::successors(Some(first), |&cause| cause.source());
    words(&chain.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}
