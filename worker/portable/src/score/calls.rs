//! Sends rows to a service: several at once, at a limited rate, and again after a transient failure.

use super::earlier::Earlier;
use super::results::{Outcome, Results, path_hint};
use super::rows::Row;
use super::saves::Saves;
use super::{BYTES_MAX, Settings, say};
use bytes::Bytes;
use futures::stream::{FuturesOrdered, StreamExt};
use muster_model::services::access::AUTHORITY_VARIABLE;
use muster_model::values::backoff::Backoff;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Certificate, Client};
use std::cell::{Cell, OnceCell};
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Rows in memory for each call that may be open. Later rows go on while an earlier one is slow.
const WINDOW: usize = 4;
/// The first pause before a retry, which doubles, and the longest one.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Timers have a resolution of 1 ms, so calls may catch up on this much to reach a high rate.
const CATCH_UP: Duration = Duration::from_millis(10);
/// After this many failed calls in a row, the service or the settings are at fault, and not the rows.
const FAILURES_MAX: u32 = 100;
/// Retries before a revision counts as gone. The table of a gateway may be a moment behind.
const GONE_RETRIES: u32 = 3;
/// Time between two looks for a due checkpoint while no row ends.
const TICK: Duration = Duration::from_millis(250);

pub struct Caller {
    pub client: Client,
    settings: Settings,
    key: Option<String>,
    /// The revision that gateways have to use. `None` for a replica of the task's own.
    only: Option<u32>,
    open: Semaphore,
    /// The earliest time of the next call.
    next: Cell<Instant>,
    /// Why no more rows are sent: their answers would come from another revision.
    gone: OnceCell<String>,
}

struct Answer {
    status: u16,
    retry_after: Option<Duration>,
    body: Vec<u8>,
    revision: Option<u32>,
    tier: Option<String>,
    /// The gateway has refused, because the revision does not serve.
    is_gone: bool,
}

/// The error with its causes, which name what went wrong.
pub fn with_causes(error: reqwest::Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

impl Caller {
    pub fn new(settings: Settings, key: Option<String>, only: Option<u32>) -> io::Result<Self> {
        if settings.urls.is_empty() {
            return Err(io::Error::other("the service has no address"));
        }
        // reqwest requires a TLS provider even for plain HTTP.
        muster_crypto::install();
        let mut builder = Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(Duration::from_millis(settings.timeout_ms));
        if let Some(pem) = &settings.authority {
            builder = builder
                .tls_certs_only(Certificate::from_pem_bundle(pem.as_bytes()).map_err(io::Error::other)?);
        } else if settings.urls.iter().all(|url| url.starts_with("http://")) {
            // A container may have no certificates.
            builder = builder.tls_certs_only([]);
        } else if let Ok(pem) = std::env::var(AUTHORITY_VARIABLE) {
            builder = builder
                .tls_certs_merge(Certificate::from_pem_bundle(pem.as_bytes()).map_err(io::Error::other)?);
        }
        let client = builder.build().map_err(|error| io::Error::other(with_causes(error)))?;
        let open = Semaphore::new(settings.concurrency.max(1) as usize);
        Ok(Self { client, settings, key, only, open, next: Cell::new(Instant::now()), gone: OnceCell::new() })
    }

    /// Sends the numbered rows, and adds their results in the same order.
    pub async fn send_all(
        &self,
        rows: &mut dyn Iterator<Item = (u64, io::Result<Row>)>,
        results: &mut Results,
        saves: &mut Saves,
        mut earlier: Option<Earlier>,
    ) -> io::Result<()> {
        let window = self.open.available_permits() * WINDOW;
        let mut open = FuturesOrdered::new();
        let mut failures = 0;
        loop {
            while open.len() < window
                && let Some((number, row)) = rows.next()
            {
                let row = row?;
                let known = earlier.as_mut().map(|earlier| earlier.answer(number)).transpose()?.flatten();
                open.push_back(async move {
                    if let Some(known) = known {
                        return known;
                    }
                    let (outcome, body) = self.send(number, row).await;
                    let line = outcome.line(&body);
                    (outcome, line)
                });
            }
            if saves.is_due() {
                results.save(saves)?;
            }
            let Ok(next) = timeout(TICK, open.next()).await else { continue };
            let Some((outcome, line)) = next else { break };
            results.add(&outcome, &line)?;
            if self.gone.get().is_some() {
                continue;
            }
            // Once a row has passed, the settings are right, and any number of other rows may be invalid.
            let is_of_row = matches!(outcome.status, Some(400 | 404 | 413..=422 | 500));
            match outcome.failure() {
                None => failures = 0,
                Some(_) if results.has_answer() && is_of_row => failures = 0,
                Some(last) if failures + 1 == FAILURES_MAX => {
                    let job = std::env::var("MUSTER_JOB_ID").unwrap_or_default();
                    let again = format!("`muster rerun {job} --failed` continues with the first of them");
                    let hint = path_hint(&last).map_or(again, str::to_owned);
                    return Err(io::Error::other(format!(
                        "stopped after {FAILURES_MAX} failures in a row; {last}\nhint: {hint}"
                    )));
                }
                Some(_) => failures += 1,
            }
            // Rows that have failed since the last answer are not saved, so the next attempt sends them again.
            if failures == 0 {
                results.settle();
            }
        }
        let Some(why) = self.gone.get() else { return Ok(()) };
        if !results.has_answer() {
            return Err(io::Error::other(format!(
                "{why}\nhint: run `muster score` again; with --replicas N, rollouts do not affect it"
            )));
        }
        say(&format!("warning: {why}; its answers are kept, and the other rows count as failed"));
        Ok(())
    }

    /// Fails this row and all that were not sent yet.
    fn stop(&self, row: u64, why: &str) -> (Outcome, Vec<u8>) {
        let origin = &self.settings.origin;
        let why = format!("revision {} of service {:?} {why}", origin.revision, origin.service);
        (Outcome::failed(row, None, self.gone.get_or_init(|| why)), Vec::new())
    }

    /// The outcome of a row, and the body of a good answer.
    async fn send(&self, row: u64, body: Row) -> (Outcome, Vec<u8>) {
        let body = match body {
            Ok(body) => Bytes::from(body),
            Err(why) => {
                return (Outcome::failed(row, Some(400), &format!("not sent: {why}")), Vec::new());
            }
        };
        // It is kept during pauses, so an overloaded service gets fewer calls.
        let _permit = self.open.acquire().await;
        let mut retries = 0;
        let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
        loop {
            if let Some(why) = self.gone.get() {
                return (Outcome::failed(row, None, why), Vec::new());
            }
            if let Some(rate) = self.settings.rate {
                let at = self.next.get().max(Instant::now() - CATCH_UP);
                self.next.set(at + Duration::from_secs_f64(1.0 / rate));
                sleep_until(at).await;
            }
            let (status, error, wait) = match self.call(row + u64::from(retries), body.clone()).await {
                Ok(Answer { body, status, .. }) if body.len() > BYTES_MAX => {
                    (Some(status), "the answer is longer than 16 MiB".to_owned(), None)
                }
                Ok(Answer { status: status @ 200..=299, body, revision, tier, .. }) => {
                    if self.only.is_some() && tier.is_none() && revision != self.only {
                        return self.stop(row, "is not in the header `muster-revision` of an answer");
                    }
                    let revision = revision.filter(|_| tier.is_some());
                    return (Outcome { row, status: Some(status), error: None, tier, revision }, body);
                }
                Ok(Answer { is_gone: true, .. }) if retries >= self.settings.retries.min(GONE_RETRIES) => {
                    return self.stop(row, "no longer serves");
                }
                Ok(Answer { is_gone: true, .. }) => (None, String::new(), None),
                Ok(Answer { status, retry_after, body, .. }) => {
                    (Some(status), String::from_utf8_lossy(&body).into_owned(), retry_after)
                }
                Err(error) => (None, with_causes(error), None),
            };
            // The key of a job is as new as the job, so a gateway may not know it yet.
            let is_early = status == Some(401) && self.settings.uses_job_key;
            let is_transient = is_early || matches!(status, None | Some(408 | 429 | 500 | 502..=504));
            if !is_transient || retries >= self.settings.retries {
                return (Outcome::failed(row, status, &error), Vec::new());
            }
            sleep(wait.unwrap_or_default().clamp(backoff.next_pause(), PAUSE_MAX)).await;
            retries += 1;
        }
    }

    /// One call. Gateways take turns.
    async fn call(&self, turn: u64, body: Bytes) -> reqwest::Result<Answer> {
        let Settings { urls, path, .. } = &self.settings;
        let url = format!("{}{path}", urls[turn as usize % urls.len()].trim_end_matches('/'));
        let mut request = self.client.post(url).header(CONTENT_TYPE, "application/json").body(body);
        if let Some(key) = &self.key {
            request = request.bearer_auth(key.trim());
        }
        if let Some(revision) = self.only {
            request = request.header("muster-only-revision", revision);
        }
        let mut response = request.send().await?;
        let header = |name: &str| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        let revision = header("muster-revision").and_then(|text| text.parse().ok());
        let (tier, is_gone) =
            (header("muster-tier"), header("muster-error").as_deref() == Some("revision_gone"));
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        let mut body = Vec::new();
        while body.len() <= BYTES_MAX
            && let Some(chunk) = response.chunk().await?
        {
            body.extend_from_slice(&chunk);
        }
        Ok(Answer {
            status: response.status().as_u16(),
            retry_after: seconds.map(Duration::from_secs),
            body,
            revision,
            tier,
            is_gone,
        })
    }
}
