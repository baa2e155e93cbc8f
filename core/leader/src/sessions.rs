//! Sessions of workers: the current one of each worker, and the instructions that are sent at the end of a
//! burst.

use crate::io::{Output, SessionId};
use muster_model::ids::{Token, WorkerId};
use muster_model::workers::instruction::Instruction;
use muster_model::workers::worker::Incarnation;
use muster_scheduler::View;
use std::collections::{BTreeMap, BTreeSet};

/// An open session of a worker.
#[derive(Debug, Clone)]
pub(crate) struct Session {
    pub worker: WorkerId,
    pub incarnation: Incarnation,
    /// The `seq` of the newest acknowledged heartbeat. The first deadline of a new attempt counts from its
    /// sending.
    pub acked: Option<u64>,
}

/// The open sessions and what waits to be sent through them.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    open: BTreeMap<SessionId, Session>,
    /// The session with the last heartbeat of each worker. An older session of the same worker may still be
    /// open.
    by_worker: BTreeMap<WorkerId, SessionId>,
    /// Sessions to close, because their workers have to register again.
    closing: BTreeSet<SessionId>,
    outbox: BTreeMap<SessionId, Vec<Instruction>>,
}

impl Sessions {
    /// The sessions after an election: they stay open, but instructions of the previous term are dropped.
    pub fn next_term(self) -> Self {
        Self { open: self.open, by_worker: self.by_worker, ..Self::default() }
    }

    /// A worker opened a session.
    pub fn on_opened(
        &mut self,
        view: &mut View,
        leads: bool,
        session: SessionId,
        worker: WorkerId,
        incarnation: Incarnation,
    ) {
        if leads && !is_current(view, worker, &incarnation) {
            // Another incarnation has registered since, so this session is outdated and must not replace its
            // session.
            self.closing.insert(session);
            return;
        }
        // A new leader may learn of two sessions of one worker in any order. The next heartbeat decides which
        // one is used.
        self.open.insert(session, Session { worker, incarnation, acked: None });
        self.switch_to(view, session, worker);
    }

    /// A session ended.
    pub fn on_closed(&mut self, view: &mut View, session: SessionId) {
        let Some(closed) = self.open.remove(&session) else { return };
        self.outbox.remove(&session);
        if self.by_worker.get(&closed.worker) == Some(&session) {
            self.by_worker.remove(&closed.worker);
            view.set_connected(closed.worker, false);
        }
    }

    /// The worker's row changed. A session of an incarnation that is no longer registered is closed, and
    /// nothing more is placed on the worker until it registers again.
    pub fn on_worker_changed(&mut self, view: &mut View, worker: WorkerId) {
        let open = self.by_worker.get(&worker).and_then(|id| Some((*id, self.open.get(id)?)));
        let (current, acked) = open
            .map_or((true, false), |(_, s)| (is_current(view, worker, &s.incarnation), s.acked.is_some()));
        if let Some((id, _)) = open.filter(|_| !current) {
            self.closing.insert(id);
        }
        view.set_connected(worker, current && acked);
    }

    /// Acknowledges a heartbeat. Returns whether it is the first one of its session.
    pub fn acknowledge(&mut self, session: SessionId, seq: u64) -> bool {
        let Some(session) = self.open.get_mut(&session) else { return false };
        let is_first = session.acked.is_none();
        session.acked = Some(session.acked.map_or(seq, |s| s.max(seq)));
        is_first
    }

    /// Instructions to the worker are sent through this session from now on.
    pub fn switch_to(&mut self, view: &mut View, session: SessionId, worker: WorkerId) {
        self.by_worker.insert(worker, session);
        let acked = self.open.get(&session).is_some_and(|s| s.acked.is_some());
        view.set_connected(worker, acked);
    }

    pub fn get(&self, session: SessionId) -> Option<&Session> {
        self.open.get(&session)
    }

    /// The session with the worker's last heartbeat.
    pub fn of_worker(&self, worker: WorkerId) -> Option<SessionId> {
        self.by_worker.get(&worker).copied()
    }

    /// Queues an instruction for the end of the burst.
    pub fn send(&mut self, session: SessionId, instruction: Instruction) {
        self.outbox.entry(session).or_default().push(instruction);
    }

    /// Queues an instruction for a worker. It is dropped if the worker has no session.
    pub fn send_to(&mut self, worker: WorkerId, instruction: Instruction) {
        if let Some(session) = self.of_worker(worker) {
            self.send(session, instruction);
        }
    }

    /// Tells a worker that the end of this attempt is in the log. Ends that follow each other share one
    /// message.
    pub fn send_settled(&mut self, session: SessionId, token: Token) {
        let outbox = self.outbox.entry(session).or_default();
        if let Some(Instruction::Settled { tokens }) = outbox.last_mut() {
            tokens.push(token);
        } else {
            outbox.push(Instruction::Settled { tokens: vec![token] });
        }
    }

    /// Closes a session at the end of the burst.
    pub fn close(&mut self, session: SessionId) {
        self.closing.insert(session);
    }

    /// The end of a burst: closes sessions and sends all queued instructions.
    pub fn flush(&mut self, view: &mut View, outputs: &mut Vec<Output>) {
        for session in std::mem::take(&mut self.closing) {
            self.on_closed(view, session);
            outputs.push(Output::Close { session });
        }
        let outbox = std::mem::take(&mut self.outbox);
        outputs.extend(
            outbox.into_iter().map(|(session, instructions)| Output::Instruct { session, instructions }),
        );
    }
}

/// Whether this incarnation of the worker is the registered one.
pub(crate) fn is_current(view: &View, worker: WorkerId, incarnation: &Incarnation) -> bool {
    view.workers.get(&worker).is_some_and(|w| w.worker.incarnation == *incarnation)
}
