//! Delays the end of the processes that a successful program has left, while a thread watches whether they write an
//! output. The event loop must not wait for a disk. Out of scope: containers, whose first process watches itself.

use std::path::Path;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::attempts::Attempt;
use crate::shim::background::{self, WATCH};
use crate::shim::plan::REST_TERM_MS;
use crate::shim::protocol::ExitStatus;
use muster_blobs::WatchedOutputs;
use muster_host::task_paths::{ROOT_VARIABLE, on_worker_of};

/// After this time, the disk of the outputs counts as hanging, ms.
const ANSWER_WITHIN_MS: u64 = 60_000;
/// The flaw of an attempt whose watch has no answer.
const UNKNOWN: &str = "its outputs could not be watched";

/// ```text
/// Unseen ─► Ending ── 0.3 s ─► Watched ─► Judged
///    └─────────┴── no watch, or only helpers ────┘
/// ```
#[derive(Default)]
pub(super) enum Outliving {
    #[default]
    Unseen,
    /// Most processes end by themselves, shortly after the program.
    Ending {
        since: u64,
    },
    Watched {
        since: u64,
        pids: Arc<Mutex<Vec<i32>>>,
        answer: Receiver<Option<String>>,
    },
    Judged,
}

impl Attempt {
    /// Continues the watch after the end of the program. Returns whether the attempt has to stay as it is.
    pub(super) fn watch_outliving(&mut self, now: u64, is_empty: bool) -> bool {
        let next = match &self.outliving {
            Outliving::Judged => return false,
            Outliving::Unseen | Outliving::Ending { .. } if is_empty => return false,
            Outliving::Unseen if self.watched_outputs().is_none() => Outliving::Judged,
            Outliving::Unseen => Outliving::Ending { since: now },
            Outliving::Ending { since } if now < since + REST_TERM_MS => return true,
            Outliving::Ending { .. } => self.begin_watch(now),
            Outliving::Watched { since, pids, answer } => {
                *pids.lock() = self.programs();
                self.background = match answer.try_recv() {
                    Ok(writer) => writer,
                    Err(TryRecvError::Empty) if now < since + ANSWER_WITHIN_MS => return true,
                    Err(_) => Some(UNKNOWN.to_owned()),
                };
                Outliving::Judged
            }
        };
        let is_over = matches!(next, Outliving::Judged);
        if is_over && !matches!(self.outliving, Outliving::Unseen) {
            // They have had their time to end by themselves.
            self.plan.end_rest(now.saturating_sub(REST_TERM_MS));
        }
        self.outliving = next;
        !is_over
    }

    /// `None` if the attempt gets no watch.
    fn watched_outputs(&self) -> Option<WatchedOutputs> {
        let has_succeeded =
            self.ended.as_ref().is_some_and(|it| it.status == ExitStatus::Code(0) && !it.stopped);
        let launch = self.launch.as_ref().filter(|_| has_succeeded && !self.is_contained)?;
        let on_worker = |path: &str| on_worker_of(Path::new(path), &launch.env);
        let paths = launch.env.get(background::VARIABLE)?.lines();
        Some(WatchedOutputs {
            paths: paths.map(|path| on_worker(path).display().to_string()).collect(),
            root: launch.env.get(ROOT_VARIABLE)?.into(),
            out: on_worker(launch.env.get("MUSTER_OUTPUT_DIR")?),
            start: on_worker(&launch.cwd),
        })
    }

    fn begin_watch(&self, now: u64) -> Outliving {
        let left = self.programs();
        let Some(outputs) = self.watched_outputs().filter(|_| !background::are_helpers(&left)) else {
            return Outliving::Judged;
        };
        let pids = Arc::new(Mutex::new(left));
        let listed: Weak<Mutex<Vec<i32>>> = Arc::downgrade(&pids);
        let (sender, answer) = channel();
        let watch = move || {
            let current = || listed.upgrade().map(|pids| pids.lock().clone()).unwrap_or_default();
            // The shim may have given up waiting.
            let _ = sender.send(background::find_writer(&outputs, WATCH, current));
        };
        // Unsupervised: if the thread does not start or panics, its sender is dropped, which the shim notices.
        let _ = std::thread::Builder::new().name("outliving".into()).spawn(watch);
        Outliving::Watched { since: now, pids, answer }
    }
}
