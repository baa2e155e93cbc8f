//! What the requests of a service share: the queue for its replicas, and the counts for reports.

use crate::endpoint::Endpoint;
use crate::recent::Ending;
use crate::refusal::Refusal;
use crate::replicas::{Outcome, Reach, Replicas};
use crate::window::Window;
use hyper::StatusCode;
use muster_documents::services::gateway::{
    GatewayServiceDoc, RevisionCountsDoc, ServiceLoadDoc, latency_limits_us,
};
use muster_documents::services::service::CapturedDoc;
use muster_metrics::Histogram;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};

/// Most requests that wait for one service.
const WAITING_MAX: usize = 10_000;
/// Buckets of the metric for the time until the head of an answer, in seconds.
const SECONDS: &[f64] = &[0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0, 300.0];

static LATENCY_LIMITS_US: LazyLock<Vec<u64>> = LazyLock::new(latency_limits_us);

/// The place in the queue: repeated calls (`false`) come first, then the order of arrival.
type Ticket = (bool, u64);

struct Waiter {
    since: Instant,
    tried: Vec<u64>,
    only: Option<u32>,
    grant: oneshot::Sender<Arc<Endpoint>>,
}

struct State {
    replicas: Replicas,
    unavailable: Option<String>,
    queue: BTreeMap<Ticket, Waiter>,
    tickets: u64,
    /// Number of requests that wait or have a replica, and its integral over time.
    open: u64,
    open_changed: Instant,
    open_ns: u128,
    has_had_request: bool,
    reported: Instant,
    queue_time: Duration,
    cold_start: Option<Duration>,
    /// The rollout, and whether it has a canary.
    rollout: (u32, bool),
    /// When `revisions` started empty.
    counting_since: Instant,
    revisions: Vec<RevisionCountsDoc>,
    window: Window,
}

impl State {
    fn change_open(&mut self, by: i64, now: Instant) {
        self.open_ns += u128::from(self.open) * now.duration_since(self.open_changed).as_nanos();
        self.open_changed = self.open_changed.max(now);
        self.open = self.open.saturating_add_signed(by);
    }

    fn has_replicas(&self) -> bool {
        self.replicas.has_other(&[], None)
    }

    fn longest_wait(&self, now: Instant) -> Option<Duration> {
        let first = self.queue.range((true, 0_u64)..).next().or_else(|| self.queue.first_key_value());
        first.map(|(_, waiter)| now.duration_since(waiter.since))
    }

    /// Gives replicas to the requests that wait.
    fn serve_queue(&mut self, now: Instant) {
        let mut from: Ticket = (false, 0);
        while let Some((&ticket, waiter)) = self.queue.range(from..).next() {
            from = (ticket.0, ticket.1 + 1);
            match self.replicas.take(&waiter.tried, waiter.only, now) {
                Some(endpoint) => {
                    let Some(waiter) = self.queue.remove(&ticket) else { return };
                    self.queue_time = self.queue_time.max(now.duration_since(waiter.since));
                    // The receiver lives as long as the waiter is in the queue.
                    let _ = waiter.grant.send(endpoint);
                }
                None if ticket.0 && waiter.only.is_none() => return,
                // A repeated call, or one for a revision, waits for certain replicas, and others may have room.
                None => {}
            }
        }
    }

    fn counts(&mut self, revision: u32) -> &mut RevisionCountsDoc {
        let known = self.revisions.iter().position(|counts| counts.revision == revision);
        let at = known.unwrap_or(self.revisions.len());
        if known.is_none() {
            self.revisions.push(RevisionCountsDoc { revision, ..RevisionCountsDoc::default() });
        }
        &mut self.revisions[at]
    }
}

/// The numbers of a service for `/metrics`.
pub(crate) struct Gauges {
    pub open: u64,
    pub waiting: u64,
    pub replicas: u64,
    pub open_breakers: u64,
}

pub(crate) struct Balancer {
    namespace: String,
    name: String,
    state: Mutex<State>,
    held: Arc<Notify>,
    has_shadow: AtomicBool,
    has_rollout: AtomicBool,
    pub captured: Mutex<CapturedDoc>,
    /// Number of captured requests that are neither stored nor lost yet.
    pub held_samples: AtomicU64,
    /// Number of answers by the first digit of their status, from 1.
    pub answers: [AtomicU64; 5],
    pub retries: AtomicU64,
    /// Number of calls that a replica has failed.
    pub errors: AtomicU64,
    pub seconds: Histogram,
}

impl Balancer {
    pub fn new(namespace: &str, name: &str, held: Arc<Notify>) -> Self {
        let now = Instant::now();
        let state = State {
            replicas: Replicas::default(),
            unavailable: None,
            queue: BTreeMap::new(),
            tickets: 0,
            open: 0,
            open_changed: now,
            open_ns: 0,
            has_had_request: false,
            reported: now,
            queue_time: Duration::ZERO,
            cold_start: None,
            rollout: (0, false),
            counting_since: now,
            revisions: Vec::new(),
            window: Window::new(now),
        };
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            state: Mutex::new(state),
            held,
            has_shadow: AtomicBool::new(false),
            has_rollout: AtomicBool::new(false),
            captured: Mutex::default(),
            held_samples: AtomicU64::new(0),
            answers: Default::default(),
            retries: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            seconds: Histogram::new(SECONDS),
        }
    }

    pub fn update(&self, doc: &GatewayServiceDoc, threads: usize) {
        let now = Instant::now();
        self.has_rollout.store(doc.rollout != 0, Ordering::Relaxed);
        self.has_shadow.store(doc.canary.as_ref().is_some_and(|canary| canary.shadow), Ordering::Relaxed);
        let mut state = self.state.lock();
        let had_replicas = state.has_replicas();
        state.replicas.update(doc, threads, now);
        let has_canary = doc.canary.is_some();
        if doc.rollout != state.rollout.0 || (has_canary && !state.rollout.1) {
            let ended = std::mem::take(&mut state.revisions);
            state.window.keep(&ended);
            state.counting_since = now;
        }
        state.rollout = (doc.rollout, has_canary);
        state.unavailable.clone_from(&doc.unavailable);
        if state.has_replicas() {
            if !had_replicas {
                state.cold_start = state.longest_wait(now).or(state.cold_start);
            }
            let State { queue, replicas, .. } = &mut *state;
            queue.retain(|_, waiter| !replicas.is_replaced(waiter.only));
            state.serve_queue(now);
        } else if state.unavailable.is_some() {
            state.queue.clear();
        }
    }

    /// The service has left the table.
    pub fn retire(&self) {
        let mut state = self.state.lock();
        state.replicas.remove_all(Instant::now());
        state.unavailable = Some("it was deleted".to_owned());
        state.queue.clear();
    }

    /// Does what depends on time. Returns whether any replica is left.
    pub fn tidy(&self, now: Instant) -> bool {
        let mut state = self.state.lock();
        state.replicas.tidy(now);
        // A breaker may allow a trial now.
        state.serve_queue(now);
        !state.replicas.is_empty()
    }

    pub fn has_replicas(&self) -> bool {
        self.has_other(&[], None)
    }

    /// Whether a replica that is not among these jobs could answer.
    pub fn has_other(&self, tried: &[u64], only: Option<u32>) -> bool {
        self.state.lock().replicas.has_other(tried, only)
    }

    pub fn reach(&self, now: Instant) -> Reach {
        self.state.lock().replicas.reach(now)
    }

    pub fn has_shadow(&self) -> bool {
        self.has_shadow.load(Ordering::Relaxed)
    }

    /// A replica for one call. Waits up to `hold` if none has room. `tried` are the jobs that have failed
    /// for this request, and `only` is the revision that it asks for.
    pub async fn lease(
        self: &Arc<Self>,
        tried: &[u64],
        only: Option<u32>,
        hold: Duration,
    ) -> Result<Lease, Refusal> {
        let now = Instant::now();
        let mut waiting = {
            let mut state = self.state.lock();
            state.has_had_request = true;
            if state.queue.is_empty()
                && let Some(endpoint) = state.replicas.take(tried, only, now)
            {
                state.change_open(1, now);
                return Ok(Lease::new(self, endpoint, now, false));
            }
            if state.replicas.is_replaced(only) {
                return Err(self.refusal(&state, only, hold));
            }
            if !state.has_replicas() {
                if state.unavailable.is_some() {
                    return Err(self.refusal(&state, only, hold));
                }
                if state.queue.is_empty() {
                    self.held.notify_one();
                }
            }
            if state.queue.len() >= WAITING_MAX {
                let message = format!("{WAITING_MAX} requests already wait for service `{}`", self.name);
                let hint = "try again later, or give the service more replicas";
                let refusal = Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "queue_full", message, hint);
                return Err(refusal.retry_after(1));
            }
            state.tickets += 1;
            let ticket = (tried.is_empty(), state.tickets);
            let (grant, granted) = oneshot::channel();
            state.queue.insert(ticket, Waiter { since: now, tried: tried.to_vec(), only, grant });
            state.change_open(1, now);
            state.serve_queue(now);
            Waiting { balancer: self, ticket, granted, has_lease: false }
        };
        let granted = tokio::time::timeout(hold, &mut waiting.granted).await;
        if let Ok(Ok(endpoint)) = granted {
            waiting.has_lease = true;
            return Ok(Lease::new(self, endpoint, Instant::now(), false));
        }
        drop(waiting);
        Err(self.refusal(&self.state.lock(), only, hold))
    }

    fn refusal(&self, state: &State, only: Option<u32>, hold: Duration) -> Refusal {
        let name = &self.name;
        if let Some(revision) = only.filter(|_| state.replicas.is_replaced(only)) {
            let message = format!("revision {revision} of service `{name}` does not serve");
            return Refusal::new(StatusCode::CONFLICT, "revision_gone", message, self.hint());
        }
        let (code, message) = match (&state.unavailable, state.has_replicas()) {
            (_, true) => {
                ("replicas_busy", format!("all replicas of service `{name}` were busy for {hold:?}"))
            }
            (Some(reason), _) => ("unavailable", format!("service `{name}` has no replica: {reason}")),
            (None, _) => {
                ("no_replica", format!("no replica of service `{name}` became ready within {hold:?}"))
            }
        };
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, code, message, self.hint()).retry_after(1)
    }

    pub fn hint(&self) -> String {
        format!("see `muster service show {}`", self.name)
    }

    /// The hint for a replica that has failed a call.
    pub fn logs_hint(&self) -> String {
        format!("{} and `muster service logs {}`", self.hint(), self.name)
    }

    /// A replica for the copy of a request, if this one is to be copied.
    pub fn shadow_lease(self: &Arc<Self>) -> Option<Lease> {
        let now = Instant::now();
        let endpoint = self.state.lock().replicas.take_shadow(now)?;
        Some(Lease::new(self, endpoint, now, true))
    }

    /// The load since the last call of this function.
    pub fn load(&self, now: Instant) -> ServiceLoadDoc {
        let mut state = self.state.lock();
        state.change_open(0, now);
        let period = now.duration_since(state.reported).as_nanos().max(1);
        let mean = u64::try_from(state.open_ns * 1_000 / period).unwrap_or(u64::MAX);
        let State { window, revisions, .. } = &mut *state;
        let recent = window.recent(revisions, now);
        let load = ServiceLoadDoc {
            recent,
            capture: Some(self.captured.lock().clone()).filter(|it| *it != CapturedDoc::default()),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            in_flight_milli: mean.max(u64::from(state.has_had_request || state.open > 0)),
            waiting: state.queue.len() as u32,
            queue_time_ms: state.queue_time.max(state.longest_wait(now).unwrap_or_default()).as_millis()
                as u64,
            cold_start_ms: state.cold_start.map(|took| took.as_millis() as u64),
            rollout: state.rollout.0,
            revisions: state.revisions.clone(),
            replicas: state.replicas.recent_calls(now),
        };
        state.open_ns = 0;
        state.has_had_request = false;
        state.queue_time = Duration::ZERO;
        state.reported = now;
        load
    }

    /// A request has got no replica.
    pub fn note_refusal(&self) {
        self.state.lock().window.keep(&[RevisionCountsDoc { requests: 1, errors: 1, ..Default::default() }]);
    }

    pub fn gauges(&self) -> Gauges {
        let state = self.state.lock();
        let (replicas, open_breakers) = state.replicas.count(Instant::now());
        Gauges { open: state.open, waiting: state.queue.len() as u64, replicas, open_breakers }
    }
}

/// A place in the queue, which is given up when the request is dropped.
struct Waiting<'a> {
    balancer: &'a Balancer,
    ticket: Ticket,
    granted: oneshot::Receiver<Arc<Endpoint>>,
    has_lease: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if self.has_lease {
            return;
        }
        let now = Instant::now();
        let mut state = self.balancer.state.lock();
        state.change_open(-1, now);
        if let Some(waiter) = state.queue.remove(&self.ticket) {
            state.queue_time = state.queue_time.max(now.duration_since(waiter.since));
        } else if let Ok(endpoint) = self.granted.try_recv() {
            state.replicas.give_back(&endpoint);
            state.serve_queue(now);
        }
    }
}

/// One call of a replica, until the end of its answer.
pub(crate) struct Lease {
    balancer: Arc<Balancer>,
    pub endpoint: Arc<Endpoint>,
    pub started: Instant,
    /// Whether it counts in the comparison of a canary with the stable revision.
    pub is_compared: bool,
    is_copy: bool,
    is_noted: bool,
    has_failed: bool,
    /// Whether the times until the first part of the body, and until its end, are still to be counted.
    times_first: bool,
    times_end: bool,
    /// How it would end now. `None` if that says nothing about the replica.
    ending: Option<Ending>,
}

impl Lease {
    fn new(balancer: &Arc<Balancer>, endpoint: Arc<Endpoint>, started: Instant, is_copy: bool) -> Self {
        Self {
            balancer: balancer.clone(),
            endpoint,
            started,
            is_compared: true,
            is_copy,
            is_noted: false,
            has_failed: false,
            times_first: false,
            times_end: false,
            ending: Some(Ending::Abandoned),
        }
    }

    /// Counts the call when the head of its answer is there or has failed. A later error changes the
    /// outcome.
    pub fn note(&mut self, outcome: Outcome) {
        if self.has_failed {
            return;
        }
        let now = Instant::now();
        self.has_failed = outcome != Outcome::Good;
        self.ending = Some(if self.has_failed { Ending::Failed } else { Ending::Answered });
        if self.has_failed {
            self.balancer.errors.fetch_add(1, Ordering::Relaxed);
        }
        let mut state = self.balancer.state.lock();
        state.replicas.note(&self.endpoint, outcome, now);
        if !self.is_noted && !self.has_failed {
            state.replicas.note_wait(now.duration_since(self.started));
        }
        if self.is_compared && self.started >= state.counting_since {
            let counts = state.counts(self.endpoint.doc.revision);
            counts.errors += u64::from(self.has_failed);
            if !self.is_noted {
                counts.requests += 1;
                count_time(&mut counts.latency, now.duration_since(self.started));
            }
        }
        self.is_noted = true;
    }

    /// The body of the answer begins. Only a rollout needs its times, so other calls read no clock for them.
    pub fn time_body(&mut self) {
        self.times_end = self.is_compared && self.balancer.has_rollout.load(Ordering::Relaxed);
        self.times_first = self.times_end;
    }

    /// A part of the body has arrived.
    pub fn note_part(&mut self) {
        if std::mem::take(&mut self.times_first) {
            let mut state = self.balancer.state.lock();
            if self.started >= state.counting_since {
                count_time(&mut state.counts(self.endpoint.doc.revision).first_token, self.started.elapsed());
            }
        }
    }

    /// The head of the answer, or its next part, has not come within `timeout`.
    pub fn note_timeout(&mut self) {
        self.note(Outcome::Bad);
        self.ending = Some(Ending::TimedOut);
        self.balancer.state.lock().replicas.note_silence(&self.endpoint, self.started, Instant::now());
    }

    /// The replica has blamed the client. That counts for a rollout, but not for the breaker.
    pub fn note_client_error(&self) {
        let mut state = self.balancer.state.lock();
        if !self.has_failed && self.is_compared && self.started >= state.counting_since {
            state.counts(self.endpoint.doc.revision).client_errors += 1;
        }
    }

    /// The call says nothing about the replica.
    pub fn forget(mut self) {
        self.ending = self.ending.filter(|_| self.is_noted);
        self.is_noted = true;
        drop(self);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut state = self.balancer.state.lock();
        // A client that gives up is no error. Its time counts, or a canary that hangs would look fast.
        if (!self.is_noted || self.times_end) && self.is_compared && self.started >= state.counting_since {
            let (counts, took) = (state.counts(self.endpoint.doc.revision), now.duration_since(self.started));
            if !self.is_noted {
                count_time(&mut counts.latency, took);
            }
            if !self.is_noted || self.times_first {
                count_time(&mut counts.first_token, took);
            }
            count_time(&mut counts.total, took);
        }
        if !self.is_noted {
            state.replicas.note_silence(&self.endpoint, self.started, now);
        }
        if let Some(ending) = self.ending {
            state.replicas.note_end(&self.endpoint, ending, self.started, now);
        }
        if !self.is_copy {
            state.change_open(-1, now);
        }
        state.replicas.give_back(&self.endpoint);
        state.serve_queue(now);
    }
}

fn count_time(times: &mut Vec<u64>, took: Duration) {
    let took_us = took.as_micros() as u64;
    let at = LATENCY_LIMITS_US.partition_point(|limit| *limit < took_us).min(LATENCY_LIMITS_US.len() - 1);
    if times.len() <= at {
        times.resize(at + 1, 0);
    }
    times[at] += 1;
}
