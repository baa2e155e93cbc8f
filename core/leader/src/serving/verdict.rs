//! The verdict on a new revision: `stop_if` and the default rule over the calls that gateways have counted.
//! Out of scope: the syntax (`job_file::stop_if`), and when a verdict is due (`rollout.rs`).
//!
//! A percentile of a few calls is mostly chance, and the leader looks at it every second. So the expression
//! must also be true for *lenient* figures: each is moved by three standard errors in favour of the canary.

use muster_documents::services::gateway::{RevisionCountsDoc, add_times, latency_limits_us};
use muster_documents::services::service::ServiceFiguresDoc;
use muster_expr::stop_if::{BASELINE, BODY_TIMES, METRICS, StopIf, is_of_answers, plain};
use muster_model::services::service::MIN_REQUESTS;
use std::collections::BTreeMap;

/// Number of standard errors by which lenient figures differ from the measured ones.
const MARGIN: f64 = 3.0;
/// The default rule needs this many bad calls. A replica gets few more once its breaker is open.
const BAD_CALLS_MIN: u64 = 5;
/// The rise that the default rule tolerates in the share of errors, and in that of all bad calls.
const RISE_MAX: (f64, f64) = (0.02, 0.2);
/// The same for both shares if the stable revision has too few calls for a margin.
const ROUGH_RISE_MAX: f64 = 0.3;

/// The metrics of the replicas of a revision, by names such as `metrics.score`. All are finite.
pub type Metrics = BTreeMap<String, f64>;

/// The calls of one revision at all gateways.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Counts {
    pub requests: u64,
    pub errors: u64,
    pub client_errors: u64,
    /// As [`RevisionCountsDoc::latency`].
    pub latency: Vec<u64>,
    pub first_token: Vec<u64>,
    pub total: Vec<u64>,
    pub metrics: Metrics,
}

impl Counts {
    pub(super) fn add(&mut self, more: &RevisionCountsDoc) {
        self.requests = self.requests.saturating_add(more.requests);
        self.errors = self.errors.saturating_add(more.errors.min(more.requests));
        self.client_errors = self.client_errors.saturating_add(more.client_errors.min(more.requests));
        add_times(&mut self.latency, &more.latency);
        add_times(&mut self.first_token, &more.first_token);
        add_times(&mut self.total, &more.total);
    }

    pub(super) fn doc(&self) -> ServiceFiguresDoc {
        let [error_rate, client_error_rate, p50_ms, p95_ms, p99_ms] =
            ["error_rate", "client_error_rate", "p50", "p95", "p99"]
                .map(|name| self.figure(name, 0.0).unwrap_or(0.0));
        let times = BODY_TIMES.into_iter().filter_map(|it| Some((it.to_owned(), self.figure(it, 0.0)?)));
        ServiceFiguresDoc {
            answers: times.chain(self.metrics.clone()).collect(),
            requests: self.requests,
            errors: self.errors,
            error_rate,
            client_error_rate,
            p50_ms,
            p95_ms,
            p99_ms,
        }
    }

    /// A figure of `stop_if`, moved by `z` standard errors. `None` without calls.
    fn figure(&self, name: &str, z: f64) -> Option<f64> {
        let times = match name.rsplit_once('_') {
            Some(("first_token", _)) => &self.first_token,
            Some(("total", _)) => &self.total,
            _ => &self.latency,
        };
        match name {
            _ if name.starts_with(METRICS) => self.metrics.get(name).copied(),
            "requests" => Some(self.requests as f64),
            "errors" => Some(self.errors as f64),
            "error_rate" => self.share(self.errors, z),
            "client_error_rate" => self.share(self.client_errors, z),
            _ if name.ends_with("p50") => Self::percentile(times, 0.5, z),
            _ if name.ends_with("p95") => Self::percentile(times, 0.95, z),
            _ => Self::percentile(times, 0.99, z),
        }
    }

    /// Number of calls with an error of either side.
    fn bad(&self) -> u64 {
        self.errors.saturating_add(self.client_errors).min(self.requests)
    }

    /// An end of the Wilson score interval for this many of the calls.
    fn share(&self, count: u64, z: f64) -> Option<f64> {
        let (calls, errors) = (self.requests as f64, count as f64);
        let margin = || z * (errors * (calls - errors) / calls + z * z / 4.0).sqrt();
        (self.requests > 0).then(|| ((errors + z * z / 2.0 + margin()) / (calls + z * z)).clamp(0.0, 1.0))
    }

    /// The time in ms of the call whose rank is `z` standard errors from that of the percentile.
    fn percentile(times: &[u64], share: f64, z: f64) -> Option<f64> {
        let calls: f64 = times.iter().map(|count| *count as f64).sum();
        let rank = calls * share + z * (calls * share * (1.0 - share)).sqrt();
        let rank = if z < 0.0 { rank.floor() } else { rank.ceil() }.min(calls).max(1.0);
        let mut below = 0.0;
        let bucket = times.iter().position(|count| {
            below += *count as f64;
            below >= rank
        })?;
        // A bucket counts the times from the limit of the one before up to its own.
        let bucket = if z < 0.0 { bucket.saturating_sub(1) } else { bucket };
        latency_limits_us().get(bucket).map(|limit| *limit as f64 / 1e3)
    }
}

/// What `stop_if` says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Finding {
    Good,
    /// With the measured values.
    Bad(String),
    /// The result depends on figures of the stable revision, which has too few calls.
    Unknown,
    /// The result depends on this figure, which has no value in spite of enough calls.
    Missing(String),
}

/// Evaluates `stop_if`. With `is_final` the canary's time is over, and error rates count as measured.
pub(super) fn judge(stop_if: &StopIf, counts: &[Counts; 2], min_requests: u64, is_final: bool) -> Finding {
    let [new, stable] = counts;
    let figure = |name: &str, z: f64| {
        let z = if is_final && name.ends_with("error_rate") { 0.0 } else { z };
        match name.strip_prefix(BASELINE) {
            Some(name) if name == "requests" || stable.requests >= min_requests => stable.figure(name, z),
            Some(_) => None,
            None => new.figure(name, -z),
        }
    };
    match [0.0, MARGIN].map(|z| stop_if.holds(&|name| figure(name, z))) {
        [Some(true), Some(true)] => {}
        [None, _] | [Some(true), None] => {
            let is_due = |name: &str| !name.starts_with(BASELINE) || stable.requests >= min_requests;
            let mut due = stop_if.names.iter().filter(|it| is_of_answers(it) && is_due(it));
            return due
                .find(|it| figure(it, 0.0).is_none())
                .cloned()
                .map_or(Finding::Unknown, Finding::Missing);
        }
        _ => return Finding::Good,
    }
    let text = |name: &String| match figure(name, 0.0) {
        None => format!("{name} is unknown"),
        Some(value) if plain(name).starts_with(METRICS) => format!("{name} = {}", value as f32),
        Some(value) if name.ends_with("error_rate") => format!("{name} = {}", (value * 1e4).round() / 1e4),
        Some(value) if name.ends_with('s') => format!("{name} = {value}"),
        Some(value) => format!("{name} = {value:.1} ms"),
    };
    let mut values: Vec<String> = stop_if.names.iter().map(text).collect();
    values.push(format!("{} of {} requests failed", new.errors, new.requests));
    Finding::Bad(values.join(", "))
}

/// Why a metric or a time of bodies has no value.
#[must_use]
pub fn why_missing(name: &str) -> String {
    let why = if plain(name).starts_with(METRICS) {
        "the replicas have not written it to $MUSTER_METRICS_FILE, or its last value is NaN or infinite"
    } else {
        "no answer has come that far at a gateway"
    };
    format!("`stop_if` has no value for {name}: {why}")
}

/// The default rule: the counts that show clearly more errors than the stable revision has. It leaves a kind
/// of errors to a `stop_if` that names it, and all of them to one without figures, such as `false`.
pub(super) fn clearly_worse(stop_if: Option<&StopIf>, counts: &[Counts; 2]) -> Option<String> {
    let [new, stable] = counts;
    let is_left = |names: &[&str]| {
        stop_if
            .is_some_and(|it| it.names.is_empty() || it.names.iter().any(|it| names.contains(&it.as_str())))
    };
    // A repair may turn one kind of errors into fewer of the other kind.
    if new.share(new.bad(), 0.0) <= stable.share(stable.bad(), 0.0) {
        return None;
    }
    let rises = |count: u64, before: u64, rise: f64| {
        let (z, rise) = if stable.requests >= MIN_REQUESTS { (MARGIN, rise) } else { (0.0, ROUGH_RISE_MAX) };
        let limit = stable.share(before, z).unwrap_or(0.0) + rise;
        count >= BAD_CALLS_MIN && new.share(count, -MARGIN).is_some_and(|share| share > limit)
    };
    let (kind, count, before) =
        if !is_left(&["errors", "error_rate"]) && rises(new.errors, stable.errors, RISE_MAX.0) {
            ("errors", new.errors, stable.errors)
        } else if !is_left(&["client_error_rate"])
        // Without a baseline, the clients may always have made these errors.
        && stable.requests > 0
        && rises(new.client_errors, stable.bad(), RISE_MAX.1)
        {
            ("client errors (4xx)", new.client_errors, stable.client_errors)
        } else {
            return None;
        };
    Some(format!(
        "it has clearly more {kind} than the stable revision: {count} of {} requests against {before} of {}",
        new.requests, stable.requests
    ))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use muster_documents::services::gateway::LATENCY_BUCKETS;

    /// Calls with these numbers of times in ms.
    pub fn calls(errors: u64, times: &[(u64, u64)]) -> Counts {
        let (limits, mut latency) = (latency_limits_us(), vec![0; LATENCY_BUCKETS]);
        for (count, ms) in times {
            latency[limits.partition_point(|limit| *limit < ms * 1_000)] += count;
        }
        Counts { requests: latency.iter().sum(), errors, latency, ..Counts::default() }
    }

    #[test]
    fn canary_verdict_stops_what_is_plainly_broken_and_ignores_chance() {
        let stop_if = StopIf::new("error_rate > 0.01 || p95 > 1.2 * baseline.p95").expect("valid");
        let (usual, none) = (calls(0, &[(180, 10)]), Counts::default());
        for (what, new, stable, is_final, expected) in [
            ("equal", calls(0, &[(20, 10)]), &usual, true, "good"),
            ("all fail", calls(20, &[(20, 10)]), &usual, false, "bad"),
            ("all fail, no baseline", calls(20, &[(20, 10)]), &none, false, "bad"),
            ("all slow", calls(0, &[(20, 15)]), &usual, false, "bad"),
            ("all slow, no baseline", calls(0, &[(20, 15)]), &none, true, "unknown"),
            ("3 of 20 slow", calls(0, &[(17, 10), (3, 900)]), &usual, true, "good"),
            ("300 of 2000 slow", calls(0, &[(1_700, 10), (300, 900)]), &usual, false, "bad"),
            ("one error early", calls(1, &[(20, 10)]), &usual, false, "good"),
            ("one error at the end", calls(1, &[(20, 10)]), &usual, true, "bad"),
        ] {
            let found = match judge(&stop_if, &[new, stable.clone()], 20, is_final) {
                Finding::Good => "good",
                Finding::Bad(_) => "bad",
                Finding::Unknown | Finding::Missing(_) => "unknown",
            };
            assert_eq!(found, expected, "{what}");
        }
    }

    #[test]
    fn default_rule_stops_a_clear_rise_of_errors_and_no_repair() {
        let counts = |(requests, errors, client_errors)| Counts {
            requests,
            errors,
            client_errors,
            ..Counts::default()
        };
        for (what, text, new, stable, expected) in [
            ("all fail", None, (20, 20, 0), (180, 0, 0), true),
            ("until the breaker opens", None, (5, 5, 0), (40, 0, 0), true),
            ("no baseline", None, (20, 20, 0), (0, 0, 0), true),
            ("one of ten fails", None, (500, 50, 0), (5_000, 5, 0), true),
            ("a few errors", None, (20, 4, 0), (5_000, 0, 0), false),
            ("no calls", None, (0, 0, 0), (0, 0, 0), false),
            ("as bad as before", None, (200, 104, 0), (2_000, 1_000, 0), false),
            ("a repair with 404", None, (200, 0, 120), (2_000, 2_000, 0), false),
            ("a repair of 422", None, (200, 30, 0), (2_000, 0, 2_000), false),
            ("all 422", Some("error_rate > 0.01"), (20, 0, 20), (180, 0, 2), true),
            ("404 without a baseline", None, (20, 0, 20), (0, 0, 0), false),
            ("a rule about times", Some("p95 > 200"), (20, 20, 0), (180, 0, 0), true),
            ("a limit of its own", Some("error_rate > 0.9"), (200, 100, 0), (180, 0, 0), false),
            ("switched off", Some("false"), (40, 20, 20), (180, 0, 0), false),
        ] {
            let stop_if = text.map(|text| StopIf::new(text).expect("valid"));
            let found = clearly_worse(stop_if.as_ref(), &[counts(new), counts(stable)]);
            assert_eq!(found.is_some(), expected, "{what}: {found:?}");
        }
    }

    #[test]
    fn canary_verdict_sees_slow_tokens_and_metrics() {
        let stop_if =
            StopIf::new("total_p95 > 200 || metrics.score < baseline.metrics.score").expect("valid");
        let of = |ms, score: Option<f64>| Counts {
            total: calls(0, &[(30, ms)]).latency,
            metrics: score.map(|it| ("metrics.score".to_owned(), it)).into_iter().collect(),
            ..calls(0, &[(30, 1)])
        };
        let found = |ms, score| judge(&stop_if, &[of(ms, score), of(5, Some(0.9))], 20, true);
        assert_eq!(found(5, Some(0.9)), Finding::Good);
        assert_eq!(found(5, None), Finding::Missing("metrics.score".to_owned()));
        assert!(matches!(found(300, None), Finding::Bad(_)));
        assert!(matches!(found(5, Some(0.4)), Finding::Bad(text) if text.contains("metrics.score = 0.4,")));
    }

    #[test]
    fn canary_verdict_has_the_measured_values() {
        let stop_if = StopIf::new("error_rate > 0.01 || errors > baseline.errors").expect("valid");
        let found = judge(&stop_if, &[calls(10, &[(30, 10)]), Counts::default()], 20, false);
        let text = "error_rate = 0.3333, errors = 10, baseline.errors is unknown, 10 of 30 requests failed";
        assert_eq!(found, Finding::Bad(text.to_owned()));
    }
}
