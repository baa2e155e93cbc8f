//! The way of one request through the tiers of a route.

use super::meter::{self, Call, Outcome};
use super::openai;
use crate::body::{Body, Request, Response};
use crate::headers::has_type;
use crate::proxy;
use crate::refusal::Refusal;
use crate::table::{Service, Table};
use bytes::Bytes;
use hyper::body::Body as _;
use hyper::header::{CONTENT_LENGTH, EXPECT, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode};
use muster_documents::services::route::RouteEntry;
use muster_model::services::route::{CLASSIFIER, Classifier, Confidence, Tier, UsageOf};
use muster_model::services::service::{Protocol, Traffic};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The wait for a tier without replicas if a later one can answer. It only has to start a replica.
const WAKE: Duration = Duration::from_millis(10);
/// Longest answer whose confidence is read, bytes.
const JUDGED_BYTES_MAX: u64 = 8 << 20;

/// A request to a route, with its whole body.
pub(super) struct Way<'a> {
    pub table: &'a Table,
    pub route: &'a RouteEntry,
    pub ledger: &'a Arc<Mutex<super::ledger::Ledger>>,
    pub key: &'a str,
    pub head: Parts,
    pub body: Bytes,
}

/// Why a request skips the tier.
fn skip(tier: &Tier, headers: &HeaderMap, bytes: usize) -> Option<String> {
    let has =
        |name: &str, value: &str| headers.get_all(name).iter().any(|given| value == "*" || given == value);
    if let Some((name, _)) = tier.skip_headers.iter().find(|(name, value)| has(name, value)) {
        return Some(format!("skipped because of the header {name}"));
    }
    let limit = tier.skip_over_bytes.filter(|limit| bytes as u64 > *limit)?;
    Some(format!("skipped because the body has more than {limit} bytes"))
}

/// The same service, whose requests wait for another time.
fn with_hold(service: &Service, hold: Duration) -> Service {
    Service {
        namespace: service.namespace.clone(),
        name: service.name.clone(),
        protocol: service.protocol,
        traffic: Traffic { hold_ms: hold.as_millis() as u64, ..service.traffic.clone() },
        paths: service.paths.clone(),
        preflight: service.preflight,
        sampler: service.sampler.clone(),
        balancer: service.balancer.clone(),
    }
}

fn label(response: &mut Response, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        response.headers_mut().insert(name, value);
    }
}

impl Way<'_> {
    /// The answer for the client with its call.
    pub async fn go(&self) -> Result<(Call, Response), Refusal> {
        let tiers = &self.route.spec.tiers;
        let first = match &self.route.spec.classifier {
            Some(classifier) => self.classify(classifier).await.unwrap_or(0),
            None => 0,
        };
        let skipped = |(at, tier): (usize, &Tier)| {
            let by_classifier = (at < first).then(|| "skipped by the classifier".to_owned());
            by_classifier.or_else(|| skip(tier, &self.head.headers, self.body.len()))
        };
        let mut reasons: Vec<Option<String>> = tiers.iter().enumerate().map(skipped).collect();
        // An answer with low confidence is better than none.
        let mut unsure: Option<(Call, Response)> = None;
        let (mut waited, mut has_failure) = (Duration::ZERO, false);
        for (at, tier) in tiers.iter().enumerate() {
            if reasons[at].is_some() {
                continue;
            }
            let is_ready =
                |tier: &Tier| self.service(&tier.service).is_ok_and(|it| it.balancer.has_replicas());
            let mut later = tiers.iter().zip(&reasons).skip(at + 1);
            let has_other =
                tier.next_on_error && later.any(|(tier, skipped)| skipped.is_none() && is_ready(tier));
            let (was_ready, begun) = (is_ready(tier), Instant::now());
            let hold = |own: Duration| match tier.hold_ms.map(Duration::from_millis) {
                set if was_ready => set.unwrap_or(own),
                None if has_other => WAKE,
                // The holds of all tiers run from the same start.
                set => set.unwrap_or(own).saturating_sub(waited).max(WAKE),
            };
            let hold = self.service(&tier.service).map_or(WAKE, |service| hold(service.hold()));
            let may_pass_on = at + 1 < tiers.len() && tier.next_on_error;
            reasons[at] = Some(match self.ask(tier, hold).await {
                Ok((call, response)) if call.outcome == Outcome::Escalated => {
                    unsure = Some((call, response));
                    continue;
                }
                Ok((call, response)) => {
                    let status = meter::status(&response);
                    let is_only_hope = !may_pass_on && !has_failure && unsure.is_none();
                    if (status < 500 && status != 429) || is_only_hope {
                        return Ok((call, response));
                    }
                    format!("answered with status {status}")
                }
                Err(refusal) if refusal.status.is_client_error() && !may_pass_on && unsure.is_none() => {
                    return Err(refusal);
                }
                Err(refusal) => refusal.message,
            });
            has_failure = true;
            if !was_ready {
                waited += begun.elapsed();
            }
            if !may_pass_on {
                break;
            }
        }
        unsure.ok_or_else(|| self.all_down(&reasons))
    }

    fn all_down(&self, reasons: &[Option<String>]) -> Refusal {
        let RouteEntry { name, spec, .. } = self.route;
        let line = |(tier, reason): (&Tier, &Option<String>)| {
            format!("{}: {}", tier.name, reason.as_deref().unwrap_or("not asked because of `error: false`"))
        };
        let lines: Vec<String> = spec.tiers.iter().zip(reasons).map(line).collect();
        let message = format!("no tier of route {name} can answer; {}", lines.join("; "));
        let hint = format!("`muster route show {name}` shows the services of the tiers");
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "all_tiers_down", message, hint).retry_after(1)
    }

    fn service(&self, name: &str) -> Result<&Service, Refusal> {
        let problem = match self.table.service(&self.route.namespace, name) {
            Some(service) if service.protocol != Protocol::Tcp => return Ok(service),
            Some(_) => "has the protocol tcp",
            None => "does not exist",
        };
        Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "", format!("service {name} {problem}"), ""))
    }

    fn call(&self, tier: &str) -> Call {
        let (namespace, target) = (self.route.namespace.clone(), self.route.name.clone());
        Call::new(self.ledger, UsageOf { namespace, target, key: self.key.to_owned(), tier: tier.to_owned() })
    }

    fn request(&self, body: Bytes) -> Request {
        let mut head = self.head.clone();
        head.headers.remove(TRANSFER_ENCODING);
        head.headers.remove(EXPECT);
        if head.headers.contains_key(CONTENT_LENGTH) {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
        }
        Request::from_parts(head, Body::full(body))
    }

    /// The position of the tier that the classifier names. `None` if it fails.
    async fn classify(&self, classifier: &Classifier) -> Option<usize> {
        let mut call = self.call(CLASSIFIER);
        call.price.request = classifier.price;
        let mut request = self.request(self.body.clone());
        let path = HeaderValue::from_bytes(self.head.uri.path_and_query()?.as_str().as_bytes()).ok()?;
        request.headers_mut().insert("muster-path", path);
        request.headers_mut().remove(UPGRADE);
        request.extensions_mut().remove::<hyper::upgrade::OnUpgrade>();
        *request.method_mut() = Method::POST;
        *request.uri_mut() = classifier.path.parse().ok()?;
        let (service, time) =
            (self.service(&classifier.service).ok()?, Duration::from_millis(classifier.timeout_ms));
        let answer = async {
            let response = Box::pin(proxy::send(service, &mut request)).await.ok()?;
            let response = Some(response).filter(|response| response.status().is_success())?;
            response.into_body().read_all(64 << 10, time).await.ok()
        };
        let name = openai::named_tier(&tokio::time::timeout(time, answer).await.ok()??);
        let at = self.route.spec.tiers.iter().position(|tier| tier.name == name)?;
        call.outcome = Outcome::Answered;
        Some(at)
    }

    /// Calls a tier. The outcome of the call is `Escalated` if the answer has too little confidence.
    async fn ask(&self, tier: &Tier, hold: Duration) -> Result<(Call, Response), Refusal> {
        let (mut call, path) = (self.call(&tier.name), self.head.uri.path());
        let service = self.service(&tier.service)?;
        call.price = tier.price;
        call.baseline = self.route.spec.tiers.last().map(|last| last.price).unwrap_or_default();
        call.on_request(&self.head.method, path);
        let (body, adds_usage) = openai::for_tier(path, &self.body, tier);
        (call.hides_usage, call.request_bytes) = (adds_usage, self.body.len() as u64);
        let shorter = (hold != service.hold()).then(|| with_hold(service, hold));
        let mut response =
            Box::pin(proxy::send(shorter.as_ref().unwrap_or(service), &mut self.request(body))).await?;
        label(&mut response, "muster-tier", &tier.name);
        if let Some(rule) =
            tier.confidence.as_ref().filter(|_| (200..300).contains(&meter::status(&response)))
        {
            judge(rule, &mut call, &mut response, service.timeout()).await?;
        }
        Ok((call, response))
    }
}

/// Compares the confidence of an answer with the rule. One that has none is accepted.
async fn judge(
    rule: &Confidence,
    call: &mut Call,
    response: &mut Response,
    idle: Duration,
) -> Result<(), Refusal> {
    let headers = response.headers();
    let is_events = has_type(headers, "text/event-stream");
    let is_stream =
        is_events || has_type(headers, "application/grpc") || has_type(headers, "application/x-ndjson");
    let number = |name: &String| -> Option<f64> { headers.get(name)?.to_str().ok()?.trim().parse().ok() };
    let mut confidence = rule.header.as_ref().and_then(number);
    let is_low = |confidence: Option<f64>| confidence.is_some_and(|it| it < rule.below_micro as f64 / 1e6);
    let needs_body = rule.header.is_none() || is_low(confidence);
    if needs_body && !is_stream && response.body().size_hint().lower() <= JUDGED_BYTES_MAX {
        let body = std::mem::take(response.body_mut()).read_all(JUDGED_BYTES_MAX, idle).await;
        let body = body.map_err(|error| {
            Refusal::new(StatusCode::BAD_GATEWAY, "", format!("its answer is unusable: {error}"), "")
        })?;
        call.on_json(&body);
        if rule.header.is_none() {
            confidence = openai::confidence(rule, &body);
        }
        *response.body_mut() = Body::full(body);
    }
    // No other tier has a stored answer.
    if is_low(confidence) && !(openai::is_of_logprobs(rule) && call.retrieved().is_some()) {
        (call.outcome, call.events) = (Outcome::Escalated, is_events.then_some(0));
    }
    label(
        response,
        "muster-confidence",
        &confidence.map_or_else(|| "unknown".to_owned(), |it| it.to_string()),
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tier_is_skipped_by_a_header_or_by_size() {
        let skip_headers = [("x-quality", "high"), ("x-any", "*")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        let tier = Tier { skip_headers: skip_headers.into(), skip_over_bytes: Some(10), ..Tier::default() };
        for (name, value, bytes, is_skipped) in [
            ("x-quality", "high", 0, true),
            ("x-quality", "low", 10, false),
            ("x-quality", "low", 11, true),
            ("x-any", "1", 0, true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(value));
            assert_eq!(skip(&tier, &headers, bytes).is_some(), is_skipped, "{name}: {value}, {bytes}");
        }
    }
}
