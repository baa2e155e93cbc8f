//! A webhook: each call is one signed POST request. The receiver checks signature and time, and
//! executes the request.
//!
//! Out of scope: retries (the caller makes them), redirects (requests go only to the configured
//! address) and cookies.

mod config;
mod sign;

pub use config::WebhookConfig;

use crate::protected::Protected;
use crate::wire::{self, ANSWER_MAX, Action, Order};
use crate::{Driver, DriverError, Group, HOOKS_READ_EVERY, process};
use futures::future::BoxFuture;
use reqwest::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use reqwest::{Client, Response, StatusCode, Url};
use sign::Secret;
use std::time::Duration;

/// Header with the signature; see [`sign`].
const SIGNATURE: &str = "Muster-Signature";
/// Header that stays the same when a call is repeated.
const IDEMPOTENCY_KEY: &str = "Idempotency-Key";

/// The driver.
#[derive(Debug)]
pub struct Webhook {
    pool: String,
    /// Scheme, host and port. The path and query of a webhook may contain secrets.
    place: String,
    url: Masked,
    secret: Secret,
    within: Duration,
    client: Client,
    protected: Protected,
}

/// A URL that is not printed.
struct Masked(Url);

impl std::fmt::Debug for Masked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}

impl Webhook {
    /// # Errors
    /// [`DriverError::Unusable`]: the address is invalid, the secret is missing or too short, or a
    /// file does not exist.
    pub fn open(config: &WebhookConfig, pool: &str) -> Result<Self, DriverError> {
        let unusable =
            |reason| DriverError::Unusable { what: format!("driver webhook of pool {pool}"), reason };
        let url = config.url().map_err(|error| unusable(error.to_string()))?;
        let secret = config.secret().map_err(|error| unusable(error.to_string()))?;
        let within = config.within().map_err(|error| unusable(error.to_string()))?;
        let authorities = config.authorities().map_err(|error| unusable(error.to_string()))?;
        muster_crypto::install();
        let mut builder = Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")))
            .timeout(within);
        if let Some(authorities) = authorities {
            builder = builder.tls_certs_only(authorities);
        }
        let client = builder.build().map_err(|error| unusable(chain(&error.without_url())))?;
        Ok(Self {
            pool: pool.to_owned(),
            place: config::place(&url),
            url: Masked(url),
            secret,
            within,
            client,
            protected: Protected::default(),
        })
    }

    fn what(&self, action: Action) -> String {
        format!("webhook {} of pool {}: {}", self.place, self.pool, action.as_str())
    }

    async fn call(&self, order: &Order<'_>) -> Result<Vec<u8>, DriverError> {
        let what = || self.what(order.action);
        wire::check(order)
            .map_err(|error| DriverError::Refused { what: what(), reason: error.to_string() })?;
        let body = order.json().map_err(|e| DriverError::Garbled { what: what(), reason: e.to_string() })?;
        let mut request = self
            .client
            .post(self.url.0.clone())
            .header(CONTENT_TYPE, "application/json")
            .header(SIGNATURE, self.secret.header(order.sent.as_second(), &body));
        if let Some(key) = key(order) {
            request = request.header(IDEMPOTENCY_KEY, key);
        }
        let answer = request.body(body).send().await.map_err(|error| self.failed(order.action, error))?;
        let status = answer.status();
        let head = Head::of(&answer);
        // Only the first line of an error answer is used, so the answer need not be complete.
        let (body, whole) = read(answer).await.map_err(|error| self.failed(order.action, error))?;
        if status.is_success() {
            return match whole {
                true => Ok(body),
                false => Err(DriverError::Garbled {
                    what: what(),
                    reason: format!("more than {ANSWER_MAX} bytes"),
                }),
            };
        }
        Err(refusal(what(), status, head, &body))
    }

    /// Converts an error. Removes the URL, which reqwest would print.
    fn failed(&self, action: Action, error: reqwest::Error) -> DriverError {
        let what = self.what(action);
        if error.is_timeout() {
            return DriverError::TimedOut { what, seconds: self.within.as_secs_f64().ceil() as u64 };
        }
        DriverError::Unavailable { what, reason: chain(&error.without_url()) }
    }
}

/// Idempotency key: a repeated call has the same one, so the receiver can detect it. `None` for
/// calls that must be repeated (`hold`) or can be repeated without harm.
fn key(order: &Order<'_>) -> Option<String> {
    let generation = order.generation?;
    let instance = order.instance.unwrap_or_default();
    Some(format!("{}/{generation}/{}/{instance}", order.pool, order.action.as_str()))
}

/// Headers of an answer that determine the next step.
struct Head {
    retry_after: Option<Duration>,
    redirects: bool,
}

impl Head {
    fn of(answer: &Response) -> Self {
        let seconds = answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Self {
            retry_after: seconds.map(Duration::from_secs),
            redirects: answer.status().is_redirection() && answer.headers().contains_key(LOCATION),
        }
    }
}

/// Reads at most [`ANSWER_MAX`] bytes. The flag is true if that was everything.
async fn read(mut answer: Response) -> Result<(Vec<u8>, bool), reqwest::Error> {
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await? {
        let room = ANSWER_MAX - body.len();
        body.extend_from_slice(&chunk[..chunk.len().min(room)]);
        if chunk.len() > room {
            return Ok((body, false));
        }
    }
    Ok((body, true))
}

fn refusal(what: String, status: StatusCode, head: Head, body: &[u8]) -> DriverError {
    let text = String::from_utf8_lossy(body);
    let first_line = text.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    let reason = match first_line {
        _ if head.redirects => format!("{status}: redirects are not followed"),
        "" => status.to_string(),
        first_line => format!("{status}: {}", process::line(first_line)),
    };
    match status {
        StatusCode::TOO_MANY_REQUESTS => DriverError::Throttled { what, after: head.retry_after },
        StatusCode::SERVICE_UNAVAILABLE if head.retry_after.is_some() => {
            DriverError::Throttled { what, after: head.retry_after }
        }
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => DriverError::Denied { what, reason },
        StatusCode::NOT_FOUND | StatusCode::GONE => DriverError::NoGroup { what },
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_EARLY => DriverError::Unavailable { what, reason },
        status if status.is_server_error() => DriverError::Unavailable { what, reason },
        _ => DriverError::Refused { what, reason },
    }
}

/// The error with its causes, because reqwest's own text is only "error sending request".
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    process::line(&text)
}

impl Driver for Webhook {
    fn kind(&self) -> &'static str {
        "webhook"
    }

    fn describe(&self) -> BoxFuture<'_, Result<Option<Group>, DriverError>> {
        Box::pin(async {
            let answer = self.call(&Order::new(&self.pool, Action::Describe)).await?;
            wire::group(&answer, &self.protected).map_err(|error| DriverError::Garbled {
                what: self.what(Action::Describe),
                reason: error.to_string(),
            })
        })
    }

    fn set_desired(&self, desired: u32, generation: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        self.order(Order::set_desired(&self.pool, desired, generation))
    }

    fn terminate<'a>(&'a self, instance: &'a str, generation: u64) -> BoxFuture<'a, Result<(), DriverError>> {
        self.order(Order::terminate(&self.pool, instance, generation))
    }

    fn hold<'a>(&'a self, instance: &'a str) -> BoxFuture<'a, Result<(), DriverError>> {
        self.order(Order::of(&self.pool, Action::Hold, instance))
    }

    fn release<'a>(&'a self, instance: &'a str) -> BoxFuture<'a, Result<(), DriverError>> {
        self.order(Order::of(&self.pool, Action::Release, instance))
    }

    fn calm_interval(&self) -> Duration {
        HOOKS_READ_EVERY
    }

    fn protects(&self) -> bool {
        true
    }

    fn protect<'a>(&'a self, instances: &'a [String], on: bool) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(async move {
            self.order(Order::protect(&self.pool, instances, on)).await?;
            self.protected.on_set(instances, on);
            Ok(())
        })
    }
}

impl Webhook {
    /// Sends an order. The body of the answer is ignored.
    fn order<'a>(&'a self, order: Order<'a>) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(async move { self.call(&order).await.map(drop) })
    }
}
