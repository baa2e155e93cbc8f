//! Limits for the calls of clients, so that leases and Raft are not affected by them.
//!
//! - `callers`: rate and number of the calls of each caller, and the memory of their job files
//! - `turns`: clients leave a thread for members and workers
//! - `threads`: their long work gets a bounded number of further threads
//! - `slow_request`, `unread_answer`: clients that send or read nothing
//!
//! Members and workers are not limited. Bounds of single messages belong to the services.

mod callers;
mod config;
mod slow_request;
mod threads;
mod turns;
mod unread_answer;

pub use config::{LimitsConfig, LimitsError};
pub use slow_request::CutOff;
pub use threads::{for_all_callers, for_this_caller, on_thread};

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use callers::{BURST, Callers};
use muster_proto::connections::Connections;
use muster_proto::tls::Connection;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use turns::Turns;

/// Time after which a call is repeated if only the caller's other calls matter.
const RETRY: Duration = Duration::from_secs(1);

/// The call whose request is what a person types. The pings of HTTP/2 find a client that has gone.
const INTERACTIVE: &str = "/muster.api.v1.Tasks/Enter";

/// A call that was refused or ended because of a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Limited {
    #[error("{who} makes more than {limit} calls in a second")]
    Rate { who: Arc<str>, limit: u32, retry: Duration },
    #[error("{who} has {limit} open calls, which is the maximum")]
    Calls { who: Arc<str>, limit: u32 },
    #[error("{who} sends too many large job files at the same time")]
    JobFiles { who: Arc<str> },
    #[error("this member has too many open connections of clients")]
    Connections,
    #[error("less than 1 KiB of the request arrived within a minute")]
    SlowRequest,
}

impl Limited {
    /// When the call can be repeated.
    #[must_use]
    pub fn retry(&self) -> Duration {
        match self {
            Self::Rate { retry, .. } => *retry,
            Self::Calls { .. } | Self::JobFiles { .. } | Self::Connections | Self::SlowRequest => RETRY,
        }
    }

    /// The limit, for metrics.
    fn name(&self) -> &'static str {
        match self {
            Self::Rate { .. } => "rate",
            Self::Calls { .. } => "calls",
            Self::JobFiles { .. } => "job_files",
            Self::Connections => "connections",
            Self::SlowRequest => "slow_request",
        }
    }
}

/// The name of answers that were not read, for metrics.
const UNREAD: &str = "unread_answer";
/// All names, so that each has a series before it is reached.
const NAMES: [&str; 6] = ["rate", "calls", "job_files", "connections", "slow_request", UNREAD];

/// The limits of a member. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct Limits(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    began: Instant,
    idle: Duration,
    /// See [`LimitsConfig::too_high`].
    too_high: Vec<String>,
    callers: Mutex<Callers>,
    /// How often each limit was reached.
    reached: Mutex<BTreeMap<&'static str, u64>>,
    turns: Turns,
    connections: Connections,
}

impl Limits {
    /// Creates the limits. Needs the runtime on which the calls are answered.
    #[must_use]
    pub fn new(config: &LimitsConfig, connections: Connections) -> Self {
        Self(Arc::new(Shared {
            began: Instant::now(),
            idle: config.idle(),
            too_high: config.too_high(),
            callers: Mutex::new(Callers::new(config.rate, config.calls)),
            reached: Mutex::new(NAMES.map(|name| (name, 0)).into()),
            turns: Turns::of_runtime(),
            connections,
        }))
    }

    /// The configured limits that are too high to protect the member.
    #[must_use]
    pub fn too_high(&self) -> &[String] {
        &self.0.too_high
    }

    #[cfg(test)]
    fn of_test() -> Self {
        let config = LimitsConfig::default();
        Self::new(&config, Connections::new(config.of_connections()))
    }

    fn now(&self) -> Duration {
        self.0.began.elapsed() + BURST
    }

    /// The open connections.
    #[must_use]
    pub fn connections(&self) -> &Connections {
        &self.0.connections
    }

    /// How often each limit was reached.
    #[must_use]
    pub fn reached(&self) -> BTreeMap<&'static str, u64> {
        let mut reached = self.0.reached.lock().clone();
        reached.insert("connections", self.0.connections.refused());
        reached
    }

    /// Counts a call that reached a limit, and logs it unless a line about this caller is recent.
    fn note(&self, who: &str, name: &'static str, what: &str) {
        *self.0.reached.lock().entry(name).or_default() += 1;
        let due = self.0.callers.lock().refused(who, self.now());
        if let Some(calls) = due {
            tracing::warn!(
                caller = who,
                calls,
                "a client reached a limit, others are not affected: {what}; change the client, or raise the \
                 limit in [limits]"
            );
        }
    }

    /// A call begins. It may have to wait for a moment.
    ///
    /// # Errors
    /// The caller has to repeat the call later.
    pub async fn enter(&self, who: &str) -> Result<Admission, Limited> {
        let entered = self.0.callers.lock().enter(who, self.now());
        match entered {
            Ok((name, wait)) => {
                // The call ends with this value, also if the client leaves while the call waits.
                let admission = Admission { limits: self.clone(), name };
                if !wait.is_zero() {
                    tokio::time::sleep(wait).await;
                }
                Ok(admission)
            }
            Err(limited) => {
                self.note(who, limited.name(), &limited.to_string());
                Err(limited)
            }
        }
    }

    /// A call was denied, so its answer takes no time. A flood of them is refused without an answer of its
    /// own.
    ///
    /// # Errors
    /// The caller has to wait.
    pub fn denied(&self, who: &str) -> Result<(), Limited> {
        let mut callers = self.0.callers.lock();
        let entered = callers.enter(who, self.now());
        if let Ok((name, _)) = &entered {
            callers.leave(name);
        }
        drop(callers);
        entered.map(drop).inspect_err(|limited| self.note(who, limited.name(), &limited.to_string()))
    }

    /// The memory for a job file that a caller sends.
    #[must_use]
    pub fn job_file(&self, who: &str) -> JobFile {
        let name = self.0.callers.lock().name(who, self.now());
        JobFile(Arc::new(Received { limits: self.clone(), name, bytes: AtomicUsize::new(0) }))
    }
}

/// An admitted call. It is open until this is dropped.
#[derive(Debug)]
pub struct Admission {
    limits: Limits,
    name: Arc<str>,
}

impl Admission {
    /// The request, which must now arrive in time.
    #[must_use]
    pub fn prompt(&self, request: Request) -> Request {
        let may_pause = request.uri().path() == INTERACTIVE;
        if may_pause { request } else { request.map(|body| slow_request::prompt(body, self)) }
    }

    /// Answers the call while other clients and machines get their turns.
    pub async fn in_turns<F: Future>(&self, answer: Pin<&mut F>) -> F::Output {
        threads::CALLER.scope(Some(self.name.clone()), self.limits.0.turns.take(answer)).await
    }

    /// Keeps the call open until the client has read the answer, but not if it stops reading.
    #[must_use]
    pub fn until_read(self, response: Response, connection: Option<Connection>) -> Response {
        response.map(|body| Body::new(unread_answer::Answer::new(body, self, connection)))
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.limits.0.callers.lock().leave(&self.name);
    }
}

/// A job file that is being received. Its memory is free again with the last clone.
#[derive(Debug, Clone)]
pub struct JobFile(Arc<Received>);

#[derive(Debug)]
struct Received {
    limits: Limits,
    name: Arc<str>,
    bytes: AtomicUsize,
}

impl JobFile {
    /// Adds received bytes.
    ///
    /// # Errors
    /// The caller, or all of them, send too many large job files at once.
    pub fn add(&self, bytes: usize) -> Result<(), Limited> {
        let Received { limits, name, bytes: received } = &*self.0;
        let from = received.load(Ordering::Relaxed);
        let grown = limits.0.callers.lock().receive(name, from, from + bytes);
        match grown {
            Ok(()) => received.store(from + bytes, Ordering::Relaxed),
            Err(limited) => {
                limits.note(name, limited.name(), &limited.to_string());
                return Err(limited);
            }
        }
        Ok(())
    }

    /// Counts the body of a request as it arrives.
    #[must_use]
    pub fn count(&self, request: Request) -> Request {
        let file = self.clone();
        request.map(|body| slow_request::counted(body, file))
    }
}

impl Drop for Received {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        let _ = self.limits.0.callers.lock().receive(&self.name, bytes, 0);
    }
}
