//! Forwards the worker sessions of this member to the leader. All sessions share one line, either
//! within this process or over the relay.
//!
//! A session survives a change of the leader. When the next leader is known, a new line to it opens
//! for every session that is still connected here. A failover therefore causes no new connection,
//! registration or log entry for the workers of the other members. Messages on the old line are
//! lost. The last heartbeat is sent again from here, workers repeat their reports until the log
//! contains them, and everything else results from comparing the state with what a worker holds.
//!
//! Other modules determine the leader ([`crate::leader::election`]) and the messages to workers
//! ([`crate::leader::thread`]).

use super::registry::ToWorker;
use super::relay::Relay;
use super::table::{Message, Session, Table};
use super::upkeep::Upkeep;
use crate::forward::Forward;
use crate::leader::pace::gathering;
use crate::leader::thread::{LeaderHandle, Line, ToSession, Up};
use crate::peers::Leadership;
use muster_model::ids::{Token, WorkerId};
use muster_model::workers::worker::Incarnation;
use muster_proto::supervise;
use parking_lot::Mutex;
use std::future::pending;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Maximum number of session messages that are sent together.
const BATCH: usize = 4096;
/// Interval between attempts to open a line to the same leader. Another leader is tried at once.
const RETRY: Duration = Duration::from_millis(50);

/// The sending side for sessions. Cloning it is cheap.
#[derive(Clone)]
pub struct Uplink {
    inbox: mpsc::UnboundedSender<(u64, Message)>,
    next: Arc<AtomicU64>,
    table: Weak<Mutex<Table>>,
    thinning: Arc<AtomicU32>,
}

/// A worker whose registration is in the state.
pub struct Admitted {
    pub worker: WorkerId,
    pub incarnation: Incarnation,
    pub held: Vec<Token>,
    /// See [`super::registration::Registrar::turn`].
    pub turn: Option<OwnedSemaphorePermit>,
}

/// A session that is forwarded to the leader until this value is dropped.
pub struct Linked {
    inbox: mpsc::UnboundedSender<(u64, Message)>,
    number: u64,
    /// Cancelled when a leader ended the session. The worker must register again.
    pub over: CancellationToken,
}

impl Linked {
    /// Forwards a message of the worker.
    pub fn up(&self, up: Up) {
        let _ = self.inbox.send((self.number, Message::Up(up)));
    }
}

impl Drop for Linked {
    fn drop(&mut self) {
        let _ = self.inbox.send((self.number, Message::Closed));
    }
}

impl Uplink {
    /// Starts the task that forwards sessions. It ends with the last clone and the last session.
    #[must_use]
    pub fn start(forward: Forward, leader: LeaderHandle) -> Self {
        let (inbox, messages) = mpsc::unbounded_channel();
        let leadership = forward.leadership();
        let table = Table::default();
        let thinning = table.thinning.clone();
        let table = Arc::new(Mutex::new(table));
        let upkeep = Upkeep { forward: forward.clone(), table: Arc::downgrade(&table) };
        supervise::spawn_vital("session_keeping", upkeep.clone().keep_sessions());
        supervise::spawn_vital("session_spreading", upkeep.clone().spread_sessions());
        supervise::spawn_vital(
            "session_forwarder",
            Carrier { forward, leader, leadership, messages, table }.run(),
        );
        Self { inbox, next: Arc::new(AtomicU64::new(1)), table: upkeep.table, thinning }
    }

    /// Of how many measurements without news each worker sends one; 0 for all.
    #[must_use]
    pub fn thinning(&self) -> u32 {
        self.thinning.load(Ordering::Relaxed)
    }

    /// Number of sessions. `None` without a line to the leader, and while renewals are late.
    #[must_use]
    pub fn served_sessions(&self) -> Option<usize> {
        self.table.upgrade()?.lock().served_sessions()
    }

    /// Forwards the session of a registered worker. Messages to the worker are sent to `send`.
    #[must_use]
    pub fn link(&self, admitted: Admitted, send: ToWorker) -> Linked {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let session = Session::new(admitted, send);
        let over = session.over.clone();
        let _ = self.inbox.send((number, Message::Opened(session)));
        Linked { inbox: self.inbox.clone(), number, over }
    }
}

struct Carrier {
    forward: Forward,
    leader: LeaderHandle,
    leadership: watch::Receiver<Leadership>,
    messages: mpsc::UnboundedReceiver<(u64, Message)>,
    table: Arc<Mutex<Table>>,
}

impl Carrier {
    async fn run(mut self) {
        loop {
            // 1. Open a line to the leader. Messages that arrive meanwhile are stored if they have
            //    to be repeated.
            let known = self.leadership.borrow_and_update().clone();
            let route = tokio::select! {
                route = Route::open(&self.forward, &self.leader, &known) => route,
                () = absorb(&self.table, &mut self.messages) => return,
                changed = self.leadership.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
            };
            // 2. Send all sessions, which are new to this leader.
            let Some(mut route) = route else { continue };
            let everything = self.table.lock().everything(known.term);
            route.up(everything);
            // 3. Forward in both directions until the line ends or the leader changes.
            if !self.carry(&known, &mut route).await {
                return;
            }
            self.table.lock().term = None;
        }
    }

    /// Forwards messages until the line ends or the leader changes. False if no sender of session
    /// messages is left.
    async fn carry(&mut self, known: &Leadership, route: &mut Route) -> bool {
        let (mut messages, mut downs) = (Vec::new(), Vec::new());
        let (mut pause, mut is_gathering) = (std::pin::pin!(tokio::time::sleep(Duration::ZERO)), false);
        loop {
            tokio::select! {
                () = &mut pause, if is_gathering => is_gathering = false,
                count = self.messages.recv_many(&mut messages, BATCH), if !is_gathering => {
                    if count == 0 {
                        return false;
                    }
                    let ups = messages.drain(..).filter_map(|(id, up)| self.table.lock().take(id, up));
                    route.up(ups.collect());
                    let wait = gathering(self.table.lock().count());
                    is_gathering = count < BATCH && !wait.is_zero();
                    if is_gathering {
                        pause.as_mut().reset(tokio::time::Instant::now() + wait);
                    }
                }
                open = route.down(&mut downs) => {
                    self.table.lock().deliver(downs.drain(..));
                    if !open {
                        return true;
                    }
                }
                changed = self.leadership.changed() => {
                    let now = self.leadership.borrow_and_update();
                    if changed.is_err() {
                        return false;
                    }
                    if now.term != known.term || now.leader != known.leader {
                        return true;
                    }
                }
            }
        }
    }
}

/// The line to the leader.
enum Route {
    Here { line: Line, downs: mpsc::UnboundedReceiver<ToSession> },
    There(Relay),
}

impl Route {
    /// Opens a line. Waits while no leader is known, or while this member is not ready to lead.
    /// `None` if the leader did not accept the line.
    async fn open(forward: &Forward, leader: &LeaderHandle, known: &Leadership) -> Option<Self> {
        let Some((id, address)) = &known.leader else { return pending().await };
        if *id == forward.member() {
            if !known.is_ready {
                return pending().await;
            }
            let Some((line, downs)) = leader.line().await else {
                tokio::time::sleep(RETRY).await;
                return None;
            };
            return Some(Self::Here { line, downs });
        }
        match Relay::open(forward, address).await {
            Ok(relay) => Some(Self::There(relay)),
            Err(status) => {
                tracing::debug!(
                    leader = address,
                    reason = status.message(),
                    "the leader does not accept worker sessions yet"
                );
                tokio::time::sleep(RETRY).await;
                None
            }
        }
    }

    fn up(&self, ups: Vec<(u64, Up)>) {
        match self {
            Self::Here { line, .. } => line.up(ups),
            Self::There(relay) => relay.up(ups),
        }
    }

    /// Receives messages to sessions. False if the line ended.
    async fn down(&mut self, into: &mut Vec<ToSession>) -> bool {
        match self {
            Self::Here { downs, .. } => downs.recv_many(into, BATCH).await > 0,
            Self::There(relay) => relay.down(into).await,
        }
    }
}

/// Stores session messages while there is no line. Ends when no sender is left.
async fn absorb(table: &Mutex<Table>, messages: &mut mpsc::UnboundedReceiver<(u64, Message)>) {
    while let Some((number, message)) = messages.recv().await {
        table.lock().take(number, message);
    }
}
