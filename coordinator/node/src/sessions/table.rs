//! The sessions of this member: what the next leader has to learn of them, and how long each has waited for a
//! renewal. Out of scope: the line to the leader, and timers.

use super::forwarder::Admitted;
use super::registry::ToWorker;
use crate::leader::thread::{Down, ToSession, Up};
use muster_model::ids::{Token, WorkerId};
use muster_model::workers::instruction::Instruction;
use muster_model::workers::lease::{FAILOVER_P99_MS, LEASE_MS, RENEW_MS};
use muster_model::workers::telemetry::THINNING_MAX;
use muster_model::workers::worker::Incarnation;
use muster_proto::convert::unpack;
use muster_proto::worker::{Instructions, LeaderLives, MemberMessage, MoveSession, member_message};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

/// A renewal is late after this time since the last one.
const LATE: Duration = Duration::from_millis(RENEW_MS + 750);
/// A worker hears that the leader lives after this time without a sign of it. It would leave 2 s later.
const OVERDUE: Duration = Duration::from_millis(FAILOVER_P99_MS);
/// A worker without a heartbeat for this time waits for nothing.
const GONE: Duration = Duration::from_millis(LEASE_MS);
/// The members are overloaded if a tenth of the renewals are late, and at least this many.
const LATE_SESSIONS_MIN: usize = 50;
/// An overload counts for this time, so that the measurements do not bring it back at once.
const OVERLOAD_LASTS: Duration = Duration::from_secs(5);
/// Maximum age of a heartbeat that is repeated to the next leader. A live worker has sent a newer
/// one by then.
const BEAT_IS_FRESH: Duration = Duration::from_millis(2 * RENEW_MS);

/// A member gets all measurements of this many workers. More workers send fewer each, so that leases keep
/// their share of its time.
const FULLY_MEASURED_MAX: usize = 1_500;

pub(super) enum Message {
    Opened(Session),
    Up(Up),
    Closed,
}

/// A session as this member knows it.
pub(super) struct Session {
    worker: WorkerId,
    incarnation: Incarnation,
    /// The attempts that the worker held in its last message.
    held: Vec<Token>,
    beat: Option<(u64, Instant)>,
    send: ToWorker,
    pub over: CancellationToken,
    /// The term of the last leader that had this session on a line.
    term: Option<u64>,
    /// The last heartbeat that a leader has answered.
    answered: Option<u64>,
    /// When that was, or when the session opened.
    renewed: Instant,
    /// When the worker got the last sign of a live leader.
    assured: Instant,
    /// The turn of its registration, until the first renewal.
    turn: Option<OwnedSemaphorePermit>,
}

/// Sessions that are to move to another member.
pub(super) struct Moves {
    /// Its address.
    pub to: String,
    pub left: usize,
}

/// The sessions of this member.
#[derive(Default)]
pub(super) struct Table {
    sessions: HashMap<u64, Session>,
    /// The term of the leader to which the line leads. `None` if there is no line.
    pub term: Option<u64>,
    pub moves: Option<Moves>,
    /// What the workers are asked for. Registrations read it without the lock of the table.
    pub thinning: Arc<AtomicU32>,
    /// When too many renewals were late, if that is recent.
    overloaded: Option<Instant>,
}

impl Table {
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Number of sessions. `None` without a line to the leader, and during an overload.
    pub fn served_sessions(&self) -> Option<usize> {
        (self.term.is_some() && self.overloaded.is_none()).then_some(self.count())
    }

    /// Judges the load. Returns the number of workers that need a sign of the leader.
    pub fn look(&mut self, now: Instant) -> usize {
        let mut late = 0;
        let mut overdue = 0;
        let in_time = now.checked_sub(LATE).unwrap_or(now);
        for session in self.sessions.values_mut().filter(|session| session.renewed < in_time) {
            if session.is_gone(now) {
                session.turn = None;
            } else {
                late += 1;
                overdue += usize::from(session.is_overdue(now));
            }
        }
        self.overloaded.take_if(|at| *at + OVERLOAD_LASTS <= now);
        if late >= LATE_SESSIONS_MIN.max(self.count() / 10) {
            self.overloaded = Some(now);
            self.moves = None;
        }
        let one_in = if self.overloaded.is_some() { THINNING_MAX } else { thinning(self.count()) };
        self.thinning.store(one_in, Ordering::Relaxed);
        overdue
    }

    /// A majority has just confirmed the leader.
    pub fn on_leader_lives(&mut self, now: Instant) {
        for session in self.sessions.values_mut().filter(|session| session.is_overdue(now)) {
            session.assured = now;
            session.tell(member_message::Kind::LeaderLives(LeaderLives {}));
        }
    }

    /// Updates the table with a session message. Returns the message to forward.
    pub fn take(&mut self, number: u64, message: Message) -> Option<(u64, Up)> {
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

    /// Returns every session and its last heartbeat, for a new line to the leader of `term`. A late
    /// heartbeat is harmless, because it only describes the time at which it was sent. A worker
    /// sends its complete status again only to a leader of a new term. If the line to the same
    /// leader broke, the messages on it are lost. Such sessions end, and their workers open new
    /// ones.
    pub fn everything(&mut self, term: u64) -> Vec<(u64, Up)> {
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

    pub fn deliver(&mut self, downs: impl Iterator<Item = ToSession>) {
        let thinning = self.thinning.load(Ordering::Relaxed);
        for ToSession { session: number, down } in downs {
            let Some(session) = self.sessions.get_mut(&number) else { continue };
            let Some(instructions) = down else {
                session.over.cancel();
                self.sessions.remove(&number);
                continue;
            };
            let renewal = session.renewal_in(&instructions);
            session.tell(instructed(instructions, thinning));
            let Some(seq) = renewal else { continue };
            session.on_renewed(seq, Instant::now());
            // Right after a renewal, the leases have the most time left.
            if let Some(moves) = self.moves.as_mut().filter(|moves| moves.left > 0) {
                moves.left -= 1;
                session.tell(member_message::Kind::MoveSession(MoveSession { member: moves.to.clone() }));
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
    pub fn new(Admitted { worker, incarnation, held, turn }: Admitted, send: ToWorker) -> Self {
        let now = Instant::now();
        Self {
            worker,
            incarnation,
            held,
            beat: None,
            send,
            over: CancellationToken::new(),
            term: None,
            answered: None,
            renewed: now,
            assured: now,
            turn,
        }
    }

    /// A session whose stream has ended reports its end itself.
    fn tell(&self, message: member_message::Kind) {
        let _ = self.send.send(Ok(MemberMessage { kind: Some(message) }));
    }

    fn is_gone(&self, now: Instant) -> bool {
        self.beat.map_or(self.renewed, |(_, at)| at) + GONE <= now
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.assured + OVERDUE <= now && !self.is_gone(now)
    }

    /// The newest heartbeat that the instructions answer. They are decoded only while one waits.
    fn renewal_in(&self, instructions: &Down) -> Option<u64> {
        if self.beat.map(|(seq, _)| seq) == self.answered {
            return None;
        }
        // Those of a newer leader may be unreadable. The worker then gets a needless `LeaderLives`.
        let instructions: Vec<Instruction> = unpack(instructions).ok()?;
        instructions.iter().rev().find_map(|instruction| match instruction {
            Instruction::Renewed { seq, .. } => Some(*seq),
            _ => None,
        })
    }

    fn on_renewed(&mut self, seq: u64, now: Instant) {
        self.answered = Some(seq);
        self.renewed = now;
        self.assured = now;
        drop(self.turn.take());
    }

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

fn instructed(instructions: Down, thinning: u32) -> member_message::Kind {
    member_message::Kind::Instructions(Instructions { instructions, thinning })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use member_message::Kind;
    use muster_proto::convert::pack;
    use tokio::sync::{Semaphore, mpsc};

    fn session(send: ToWorker) -> Session {
        let incarnation = Incarnation("a".to_owned());
        Session::new(Admitted { worker: WorkerId(3), incarnation, held: Vec::new(), turn: None }, send)
    }

    fn renew(table: &mut Table, session: u64, seq: u64) {
        table.take(session, Message::Up(beat(seq, &[])));
        let renewal = Vec::from([Instruction::Renewed { seq, term: 1 }]);
        table.deliver(std::iter::once(ToSession { session, down: Some(pack(&renewal)) }));
    }

    fn opened(held: &[u64]) -> Up {
        let held = held.iter().copied().map(Token).collect();
        Up::Opened { worker: WorkerId(3), incarnation: Incarnation("a".to_owned()), held }
    }

    fn beat(seq: u64, held: &[u64]) -> Up {
        Up::Heartbeat { seq, held: held.iter().copied().map(Token).collect() }
    }

    #[test]
    fn overload_keeps_the_workers_and_thins_their_measurements() {
        let (send, told) = mpsc::unbounded_channel();
        let mut table = Table::default();
        table.everything(1);
        for number in 0..60 {
            table.take(number, Message::Opened(session(send.clone())));
        }
        assert_eq!(table.served_sessions(), Some(60));
        let now = Instant::now() + OVERDUE;
        assert_eq!(table.look(now), 60);
        assert_eq!((table.served_sessions(), table.thinning.load(Ordering::Relaxed)), (None, THINNING_MAX));
        table.on_leader_lives(now);
        assert_eq!((told.len(), table.look(now)), (60, 0));
        // Silent workers are no overload.
        assert_eq!(table.look(now + GONE), 0);
        assert_eq!((table.served_sessions(), table.thinning.load(Ordering::Relaxed)), (Some(60), 0));
    }

    #[test]
    fn registration_keeps_its_turn_until_the_first_renewal() {
        let turns = Arc::new(Semaphore::new(1));
        let turn = turns.clone().try_acquire_owned().ok();
        let mut table = Table::default();
        table.take(7, Message::Opened(Session { turn, ..session(mpsc::unbounded_channel().0) }));
        assert_eq!(turns.available_permits(), 0);
        renew(&mut table, 7, 1);
        assert_eq!(turns.available_permits(), 1);
    }

    #[test]
    fn session_move_follows_a_renewal() {
        let (send, mut told) = mpsc::unbounded_channel();
        let mut table = Table::default();
        table.take(7, Message::Opened(session(send)));
        table.moves = Some(Moves { to: "b:1".to_owned(), left: 1 });
        renew(&mut table, 7, 1);
        renew(&mut table, 7, 2);
        let kinds: Vec<Kind> = std::iter::from_fn(|| told.try_recv().ok()?.ok()?.kind).collect();
        assert!(matches!(kinds[..], [Kind::Instructions(_), Kind::MoveSession(_), Kind::Instructions(_)]));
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
        assert_eq!(message.kind, Some(instructed(Bytes::from_static(b"x"), 0)));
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
