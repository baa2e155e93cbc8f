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
/// Longest pause that a receiver can ask for, so that one wrong answer does not stop its deliveries, s.
const PAUSE_MAX_S: u64 = 3_600;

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
        muster_crypto::install();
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
            request = request.header(name, value.as_bytes());
        }
        let answer = request.send().await.map_err(failed)?;
        let status = answer.status();
        let asked = answer.headers().get(reqwest::header::RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = asked.and_then(|text| pause(text, jiff::Timestamp::now())).unwrap_or_default();
        let reason = format!("the receiver answered {status}");
        match status.as_u16() {
            200..300 => Ok(()),
            300..400 => Err(SendError::lasting(format!("{reason}, and redirects are not followed"))),
            // These concern the message, or say that the receiver is gone.
            400 | 410 | 413 | 415 | 422 => Err(SendError::lasting(reason)),
            _ => Err(SendError { retry_after, ..SendError::passing(reason) }),
        }
    }
}

/// The pause of a header `Retry-After`, which has seconds or a date.
fn pause(text: &str, now: jiff::Timestamp) -> Option<Duration> {
    let seconds = text.trim().parse::<u64>().ok().or_else(|| {
        let until = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
        u64::try_from(until.as_second() - now.as_second()).ok()
    })?;
    Some(Duration::from_secs(seconds.min(PAUSE_MAX_S)))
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

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let texts = ["30", "Thu, 01 Jan 1970 00:02:00 GMT", "99999999999", "-1", "soon"];
        let pauses = texts.map(|text| pause(text, jiff::Timestamp::UNIX_EPOCH).map(|it| it.as_secs()));
        assert_eq!(pauses, [Some(30), Some(120), Some(PAUSE_MAX_S), None, None]);
    }
}
