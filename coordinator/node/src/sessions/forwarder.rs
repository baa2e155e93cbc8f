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
use crate::forward::Forward;
use crate::leader::pace::gathering;
use crate::leader::thread::{Down, LeaderHandle, Line, ToSession, Up};
use crate::peers::Leadership;
use muster_model::ids::{Token, WorkerId};
use muster_model::workers::lease::RENEW_MS;
use muster_model::workers::telemetry::THINNING_MAX;
use muster_model::workers::worker::Incarnation;
use muster_proto::supervise;
use muster_proto::worker::{Instructions, MemberMessage, member_message};
use std::collections::HashMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Maximum number of session messages that are sent together.
const BATCH: usize = 4096;
/// Interval between attempts to open a line to the same leader. Another leader is tried at once.
const RETRY: Duration = Duration::from_millis(50);
/// Maximum age of a heartbeat that is repeated to the next leader. A live worker has sent a newer
/// one by then.
const BEAT_IS_FRESH: Duration = Duration::from_millis(2 * RENEW_MS);

/// A member gets all measurements of this many workers. More workers send fewer each, so that leases keep
/// their share of its time.
const FULLY_MEASURED_MAX: usize = 1_500;

/// The sending side for sessions. Cloning it is cheap.
#[derive(Clone)]
pub struct Uplink {
    inbox: mpsc::UnboundedSender<(u64, Message)>,
    next: Arc<AtomicU64>,
}

enum Message {
    Opened(Session),
    Up(Up),
    Closed,
}

/// A session as this member knows it.
struct Session {
    worker: WorkerId,
    incarnation: Incarnation,
    /// The attempts that the worker held in its last message.
    held: Vec<Token>,
    beat: Option<(u64, Instant)>,
    send: ToWorker,
    over: CancellationToken,
    /// The term of the last leader that had this session on a line.
    term: Option<u64>,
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
        supervise::spawn_vital(
            "session_forwarder",
            Carrier { forward, leader, leadership, messages, table: Table::default() }.run(),
        );
        Self { inbox, next: Arc::new(AtomicU64::new(1)) }
    }

    /// Forwards the session of a registered worker. Messages to the worker are sent to `send`.
    #[must_use]
    pub fn link(
        &self,
        worker: WorkerId,
        incarnation: Incarnation,
        held: Vec<Token>,
        send: ToWorker,
    ) -> Linked {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let over = CancellationToken::new();
        let session = Session { worker, incarnation, held, beat: None, send, over: over.clone(), term: None };
        let _ = self.inbox.send((number, Message::Opened(session)));
        Linked { inbox: self.inbox.clone(), number, over }
    }
}

struct Carrier {
    forward: Forward,
    leader: LeaderHandle,
    leadership: watch::Receiver<Leadership>,
    messages: mpsc::UnboundedReceiver<(u64, Message)>,
    table: Table,
}

impl Carrier {
    async fn run(mut self) {
        loop {
            // 1. Open a line to the leader. Messages that arrive meanwhile are stored if they have
            //    to be repeated.
            let known = self.leadership.borrow_and_update().clone();
            let route = tokio::select! {
                route = Route::open(&self.forward, &self.leader, &known) => route,
                () = self.table.absorb(&mut self.messages) => return,
                changed = self.leadership.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
            };
            // 2. Send all sessions, which are new to this leader.
            let Some(mut route) = route else { continue };
            route.up(self.table.everything(known.term));
            // 3. Forward in both directions until the line ends or the leader changes.
            if !self.carry(&known, &mut route).await {
                return;
            }
            self.table.term = None;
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
                    let ups = messages.drain(..).filter_map(|(number, up)| self.table.take(number, up));
                    route.up(ups.collect());
                    let wait = gathering(self.table.sessions.len());
                    is_gathering = count < BATCH && !wait.is_zero();
                    if is_gathering {
                        pause.as_mut().reset(tokio::time::Instant::now() + wait);
                    }
                }
                open = route.down(&mut downs) => {
                    self.table.deliver(downs.drain(..));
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

/// The sessions of this member.
#[derive(Default)]
struct Table {
    sessions: HashMap<u64, Session>,
    /// The term of the leader to which the line leads. `None` if there is no line.
    term: Option<u64>,
}

impl Table {
    /// Updates the table with a session message. Returns the message to forward.
    fn take(&mut self, number: u64, message: Message) -> Option<(u64, Up)> {
        let up = match message {
            Message::Opened(mut session) => {
                session.term = self.term;
                let up = session.opened();
                self.sessions.insert(number, session);
                up
            }
            Message::Closed => {
                self.sessions.remove(&number)?;
                Up::Closed
            }
            Message::Up(up) => {
                let session = self.sessions.get_mut(&number)?;
                if let Up::Heartbeat { seq, held } = &up {
                    session.beat = Some((*seq, Instant::now()));
                    session.held.clone_from(held);
                }
                up
            }
        };
        Some((number, up))
    }

    /// Stores session messages while there is no line. Ends when no sender is left.
    async fn absorb(&mut self, messages: &mut mpsc::UnboundedReceiver<(u64, Message)>) {
        while let Some((number, message)) = messages.recv().await {
            self.take(number, message);
        }
    }

    /// Returns every session and its last heartbeat, for a new line to the leader of `term`. A late
    /// heartbeat is harmless, because it only describes the time at which it was sent. A worker
    /// sends its complete status again only to a leader of a new term. If the line to the same
    /// leader broke, the messages on it are lost. Such sessions end, and their workers open new
    /// ones.
    fn everything(&mut self, term: u64) -> Vec<(u64, Up)> {
        self.term = Some(term);
        self.sessions.retain(|_, session| {
            let is_new = session.term.replace(term) != Some(term);
            if !is_new {
                session.over.cancel();
            }
            is_new
        });
        let mut ups = Vec::with_capacity(2 * self.sessions.len());
        for (number, session) in &self.sessions {
            ups.push((*number, session.opened()));
            if let Some((seq, _)) = session.beat.filter(|(_, at)| at.elapsed() < BEAT_IS_FRESH) {
                ups.push((*number, Up::Heartbeat { seq, held: session.held.clone() }));
            }
        }
        ups
    }

    fn deliver(&mut self, downs: impl Iterator<Item = ToSession>) {
        let thinning = thinning(self.sessions.len());
        for ToSession { session: number, down } in downs {
            let Some(session) = self.sessions.get(&number) else { continue };
            match down {
                // A session whose stream has ended reports its end itself.
                Some(instructions) => drop(session.send.send(Ok(instructed(instructions, thinning)))),
                None => {
                    session.over.cancel();
                    self.sessions.remove(&number);
                }
            }
        }
    }
}

impl Drop for Table {
    /// Ends all sessions when this member stops, even if their connections remain open.
    fn drop(&mut self) {
        self.sessions.values().for_each(|session| session.over.cancel());
    }
}

impl Session {
    fn opened(&self) -> Up {
        Up::Opened { worker: self.worker, incarnation: self.incarnation.clone(), held: self.held.clone() }
    }
}

/// Of how many measurements without news each worker sends one. 0 for all, which takes no space in a message.
fn thinning(sessions: usize) -> u32 {
    match sessions.div_ceil(FULLY_MEASURED_MAX) {
        ..=1 => 0,
        one_in => u32::try_from(one_in).unwrap_or(u32::MAX).min(THINNING_MAX),
    }
}

fn instructed(instructions: Down, thinning: u32) -> MemberMessage {
    MemberMessage { kind: Some(member_message::Kind::Instructions(Instructions { instructions, thinning })) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn session(send: ToWorker) -> Session {
        let over = CancellationToken::new();
        Session {
            worker: WorkerId(3),
            incarnation: Incarnation("a".to_owned()),
            held: Vec::new(),
            beat: None,
            send,
            over,
            term: None,
        }
    }

    fn opened(held: &[u64]) -> Up {
        let held = held.iter().copied().map(Token).collect();
        Up::Opened { worker: WorkerId(3), incarnation: Incarnation("a".to_owned()), held }
    }

    fn beat(seq: u64, held: &[u64]) -> Up {
        Up::Heartbeat { seq, held: held.iter().copied().map(Token).collect() }
    }

    #[test]
    fn next_leader_receives_every_session_and_its_last_heartbeat() {
        let (send, mut told) = mpsc::unbounded_channel();
        let mut table = Table::default();
        assert_eq!(table.take(7, Message::Opened(session(send))), Some((7, opened(&[]))));
        assert_eq!(table.everything(1), [(7, opened(&[]))]);
        table.take(7, Message::Up(beat(1, &[5])));
        table.take(7, Message::Up(beat(2, &[5, 6])));
        table.take(7, Message::Up(Up::Reports(Vec::new())));
        assert_eq!(table.everything(2), [(7, opened(&[5, 6])), (7, beat(2, &[5, 6]))]);

        table.deliver([ToSession { session: 7, down: Some(Bytes::from_static(b"x")) }].into_iter());
        let message = told.try_recv().expect("told").expect("no error");
        assert_eq!(message, instructed(Bytes::from_static(b"x"), 0));
        assert_eq!(table.take(7, Message::Closed), Some((7, Up::Closed)));
        assert_eq!(table.everything(3), []);
        assert_eq!(table.take(7, Message::Up(beat(3, &[]))), None);
    }

    #[test]
    fn thinning_grows_with_the_sessions_of_a_member() {
        assert_eq!([0, 1_500, 1_501, 4_500, 60_000].map(thinning), [0, 0, 2, 3, 4]);
    }

    #[test]
    fn sessions_end_if_the_line_to_the_same_leader_broke() {
        let mut table = Table::default();
        let (one, two) = (session(mpsc::unbounded_channel().0), session(mpsc::unbounded_channel().0));
        let (first, second) = (one.over.clone(), two.over.clone());
        table.everything(4);
        table.take(1, Message::Opened(one));
        table.term = None;
        table.take(2, Message::Opened(two));
        assert_eq!(table.everything(4), [(2, opened(&[]))]);
        assert!(first.is_cancelled() && !second.is_cancelled());
        assert_eq!(table.everything(5), [(2, opened(&[]))]);
    }

    #[test]
    fn session_ended_by_the_leader_sends_nothing_more() {
        let (send, _told) = mpsc::unbounded_channel();
        let mut table = Table::default();
        let session = session(send);
        let over = session.over.clone();
        table.take(7, Message::Opened(session));
        table.deliver([ToSession { session: 7, down: None }].into_iter());
        assert!(over.is_cancelled());
        assert_eq!(table.take(7, Message::Closed), None);
    }
}
