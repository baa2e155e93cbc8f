//! HTTP for notifications, and the signatures of Standard Webhooks. The client checks each address that it
//! connects to, so it uses no proxy and follows no redirect.

use super::address::{refusal, url_refusal};
use super::{SEND_WITHIN, SendError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Client;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use ring::hmac;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

/// Time limit for a connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// Resolves names only to allowed addresses. The client connects to exactly these, so a name server cannot
/// change its answer after the check.
struct Guarded {
    allows_loopback: bool,
}

impl Resolve for Guarded {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(allowed_addresses(name.as_str().to_owned(), self.allows_loopback))
    }
}

async fn allowed_addresses(
    name: String,
    allows_loopback: bool,
) -> Result<Addrs, Box<dyn Error + Send + Sync>> {
    let found: Vec<SocketAddr> = tokio::net::lookup_host((name, 0)).await?.collect();
    match found.iter().find_map(|address| refusal(address.ip(), allows_loopback)) {
        Some(why) => Err(format!("the host is {why}").into()),
        None => Ok(Box::new(found.into_iter())),
    }
}

/// A client for receivers.
#[derive(Debug)]
pub struct Webhooks {
    client: Client,
    allows_loopback: bool,
}

impl Webhooks {
    /// Creates a client without a network call.
    ///
    /// # Errors
    /// The certificates of this machine cannot be used.
    pub fn new(allows_loopback: bool) -> Result<Self, SendError> {
        // Fails if a provider is already installed. Any provider works.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = Client::builder()
            .no_proxy()
            .dns_resolver(Guarded { allows_loopback })
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_WITHIN)
            .timeout(SEND_WITHIN)
            .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")))
            .build();
        Ok(Self { client: client.map_err(failed)?, allows_loopback })
    }

    /// Posts a body. The body of the answer is not read, so that users cannot read other services with it.
    ///
    /// # Errors
    /// The address is not allowed, or the receiver does not answer with a success.
    pub async fn post(
        &self,
        url: &str,
        headers: Vec<(&'static str, String)>,
        body: String,
    ) -> Result<(), SendError> {
        if let Some(why) = url_refusal(url, self.allows_loopback) {
            return Err(SendError::lasting(why));
        }
        let mut request = self.client.post(url).body(body);
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let status = request.send().await.map_err(failed)?.status();
        let reason = format!("the receiver answered {status}");
        match status.as_u16() {
            200..300 => Ok(()),
            300..400 => Err(SendError::lasting(format!("{reason}, and redirects are not followed"))),
            // These concern the message, or say that the receiver is gone.
            400 | 410 | 413 | 415 | 422 => Err(SendError::lasting(reason)),
            _ => Err(SendError::passing(reason)),
        }
    }
}

fn failed(error: reqwest::Error) -> SendError {
    if error.is_timeout() {
        return SendError::passing("the receiver did not answer in time");
    }
    let error = error.without_url();
    let mut cause: &dyn Error = &error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    SendError::passing(format!("cannot reach the receiver: {cause}"))
}

/// The key as libraries for Standard Webhooks take it.
#[must_use]
pub fn secret_text(key: &[u8]) -> String {
    format!("whsec_{}", STANDARD.encode(key))
}

/// One signature for the header `webhook-signature`. `seconds` is the header `webhook-timestamp`.
#[must_use]
pub fn signature(key: &[u8], id: &str, seconds: i64, body: &str) -> String {
    let tag =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag.as_ref()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notify_signature_is_that_of_standard_webhooks() {
        let key = STANDARD.decode("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("Base64");
        let signed =
            signature(&key, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }
}
