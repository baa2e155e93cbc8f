//! The actions of each party, one function for each event. Each planted mistake is checked at the
//! place where it takes effect; without plants this is the protocol.

use crate::plants::Plant;
use crate::state::{End, Heartbeat, Leader, Ms, Owner, Pending, Renewed, Runs, Start, World};
use crate::{SHIM_TICK_MS, leader_lease, real, worker_lease};
use muster_model::workers::lease::{KILL_BEFORE_MS, LEASE_MS};

/// A world to change, with a planted mistake or without.
pub(crate) struct Step<'a> {
    pub w: &'a mut World,
    pub plant: Option<Plant>,
    /// Interval at which messages are sent and delayed.
    pub grid: Ms,
    /// Time from which no faults occur.
    pub heal: Ms,
    /// The lease of token 1.
    pub lease: Ms,
}

impl Step<'_> {
    fn planted(&self, plant: Plant) -> bool {
        self.plant == Some(plant)
    }

    fn worker_lease(&self) -> Ms {
        worker_lease(self.lease, u64::from(self.w.rates.1))
    }

    // --- Time ---

    /// Advances to the next instant at which anything is due: a point of the grid, or the end of a
    /// lease on either side.
    pub fn tick(&mut self) {
        let now = self.w.now;
        let grid = (now / self.grid + 1) * self.grid;
        let ends = [self.lease_end(), self.denial_end(), self.w.machine.task];
        self.w.now = ends.into_iter().flatten().filter(|end| *end > now).fold(grid, Ms::min);
        if self.shim_runs() && self.w.machine.task.is_some_and(|deadline| deadline <= self.w.now) {
            self.ended(End::Fenced);
        }
        if self.w.now.is_multiple_of(self.grid) {
            self.heartbeat();
        }
    }

    // --- Worker ---

    fn shim_runs(&self) -> bool {
        let stopped = match self.plant {
            Some(Plant::FencesInAgent) => self.w.machine.agent != Runs::Yes,
            Some(Plant::StopsWithShim) => self.w.machine.agent == Runs::Stopped,
            _ => false,
        };
        self.w.machine.paused.is_none() && !stopped
    }

    fn heartbeat(&mut self) {
        if self.w.log.owner == Owner::First && self.w.agent_runs() && self.w.machine.session != 0 {
            let holds = self.w.machine.task.is_some() || self.w.machine.end.is_some();
            self.w.heartbeat = Some(Heartbeat { sent: self.w.now, holds });
        }
    }

    /// The worker receives an acknowledgement. The deadline counts from the sending of the
    /// acknowledged heartbeat.
    pub fn renewed(&mut self) {
        let Some(Renewed { sent, term, deposed }) = self.w.renewed.take() else { return };
        let from = if self.planted(Plant::CountsFromAck) { self.w.now } else { sent };
        let (deadline, now) = (from + self.worker_lease(), self.w.now);
        if term < self.w.machine.session {
            return;
        }
        self.w.seen.deposed_renewal |= deposed;
        if let Some(task) = self.w.machine.task.as_mut().filter(|task| **task < deadline && now < deadline) {
            *task = deadline;
            self.w.machine.late = false;
            self.w.seen.settled |= now >= self.heal;
            self.w.seen.renewed_by_second |= term == 2;
        }
    }

    /// The worker receives an order. It refuses the order if the term is old, the token is in the
    /// journal, or the attempt would already have to be dead.
    pub fn order(&mut self) {
        let Some(Start { heartbeat, term }) = self.w.start.take() else { return };
        let from = if self.planted(Plant::CountsFromOrder) { self.w.now } else { heartbeat };
        let deadline = from + self.worker_lease();
        let open = self.w.now + real(KILL_BEFORE_MS, u64::from(self.w.rates.1)) < deadline;
        let machine = &mut self.w.machine;
        if term < machine.session || machine.journaled || machine.task.is_some() || !open {
            return;
        }
        machine.journaled = self.plant != Some(Plant::ForgetsJournal);
        machine.task = Some(deadline);
        machine.started += 1;
        self.w.seen.settled |= self.w.now >= self.heal;
    }

    /// The attempt has no processes left, and the journal records how it ended.
    pub fn ended(&mut self, end: End) {
        self.w.machine.task = None;
        self.w.machine.late = false;
        self.w.machine.end = Some(end);
    }

    /// Opens a session with the leader of the log's term: registration, and a heartbeat at once.
    /// Messages of earlier sessions no longer arrive.
    pub fn reconnect(&mut self) {
        self.register(self.w.machine.incarnation);
        self.w.renewed = None;
        if !self.planted(Plant::HeedsOldSession) {
            self.w.start = None;
        }
        self.w.machine.session = self.w.log.term;
        self.heartbeat();
    }

    // --- Faults of the machine ---

    pub fn kill_agent(&mut self) {
        self.w.machine.agent = Runs::Dead;
        self.w.machine.session = 0;
        self.w.heartbeat = None;
    }

    /// The agent is restarted, or resumed after a stop. The attempt belongs to the shim and is not
    /// affected.
    pub fn agent_again(&mut self) {
        self.w.machine.agent = Runs::Yes;
        self.shim_again();
    }

    /// The machine resumes. An attempt past its deadline dies one tick later.
    pub fn resume(&mut self) {
        let since = self.w.machine.paused.take();
        if self.planted(Plant::ClockStopsInPause)
            && let (Some(task), Some(since)) = (&mut self.w.machine.task, since)
        {
            *task += self.w.now - since;
        }
        self.shim_again();
    }

    fn shim_again(&mut self) {
        if self.shim_runs() && self.w.machine.task.is_some_and(|deadline| deadline <= self.w.now) {
            self.w.machine.task = Some(self.w.now + SHIM_TICK_MS);
            self.w.machine.late = true;
        }
    }

    /// The machine reboots with a new boot id: another incarnation, without the processes of the
    /// previous one. It reports the attempt of the old journal as ended.
    pub fn reboot(&mut self) {
        if self.w.machine.journaled && self.w.machine.task.is_some() {
            self.w.machine.end = Some(End::Fenced);
        }
        self.die();
        self.w.machine.agent = Runs::Yes;
        self.w.machine.incarnation += 1;
    }

    pub fn die(&mut self) {
        self.kill_agent();
        self.w.machine.agent = Runs::Gone;
        self.w.machine.task = None;
        self.w.machine.late = false;
    }

    // --- The leader ---

    /// The leader of the session has received the heartbeat, and a quorum has confirmed its
    /// leadership after the receipt. Two receipt times are tried: the time of sending, which gives
    /// the leader's shortest lease, and the current time.
    pub fn confirm(&mut self, received_late: bool) {
        let Some(Heartbeat { sent, holds }) = self.w.heartbeat.take() else { return };
        let term = self.w.machine.session;
        let leads = term == self.w.log.term;
        if !leads {
            if self.planted(Plant::RenewsAlone) {
                self.w.renewed = Some(Renewed { sent, term, deposed: true });
            }
            return;
        }
        // If another incarnation is registered, or the worker is lost, this stream ends. If a loss
        // is pending, the leader sends nothing that could outlive the next grant.
        let current = self.w.log.incarnation == self.w.machine.incarnation && !self.w.log.lost;
        let losing = matches!(self.w.log.pending, Some(Pending::Lose { .. } | Pending::Silence { .. }));
        if !current || (losing && !self.planted(Plant::RenewsLost)) {
            return;
        }
        let received = if received_late { self.w.now } else { sent };
        let former = self.w.log.former;
        let leader = &mut self.w.leader;
        leader.heard = Some(leader.heard.unwrap_or(0).max(received));
        leader.missing = leader.missing.or(Some(leader.former)).filter(|_| former && !holds);
        self.w.renewed = Some(Renewed { sent, term, deposed: false });
        if !holds && !former {
            self.w.start = Some(Start { heartbeat: sent, term });
        }
    }

    /// Whether the worker is lost before the lease of its attempt is over.
    fn outlives_worker(&self) -> bool {
        self.lease > LEASE_MS && !self.w.log.lost
    }

    /// When the leader declares the worker lost, or ends the attempt of a lost worker.
    pub fn lease_end(&self) -> Option<Ms> {
        let rate = u64::from(self.w.rates.0);
        let lease = if self.outlives_worker() { LEASE_MS } else { self.lease };
        let is_early = self.planted(Plant::GrantsEarly);
        let lease = if is_early { worker_lease(lease, rate) } else { leader_lease(lease, rate) };
        self.w.leader.heard.filter(|_| self.w.log.owner == Owner::First).map(|heard| heard + lease)
    }

    /// When the leader gives up an attempt of an older incarnation that the worker does not report.
    pub fn denial_end(&self) -> Option<Ms> {
        let since = self.w.leader.missing.filter(|_| self.w.log.owner == Owner::First);
        since.map(|since| since + leader_lease(self.lease, u64::from(self.w.rates.0)))
    }

    /// What the leader proposes now. `None` if nothing is due.
    pub fn due(&self) -> Option<Pending> {
        let past = |end: Option<Ms>| end.is_some_and(|end| end <= self.w.now);
        if self.w.log.pending.is_some() {
            None
        } else if past(self.lease_end()) {
            let incarnation = self.w.log.incarnation;
            let is_first = self.outlives_worker();
            Some(if is_first { Pending::Silence { incarnation } } else { Pending::Lose { incarnation } })
        } else {
            past(self.denial_end()).then_some(Pending::End)
        }
    }

    // --- The log ---

    /// The pending proposal is applied. The next grant follows at once, and the second worker
    /// starts at once.
    pub fn commit(&mut self) {
        let given_up = match self.w.log.pending.take() {
            Some(Pending::Silence { incarnation }) => {
                self.w.log.lost |= incarnation == self.w.log.incarnation;
                false
            }
            // A worker that has returned keeps an attempt with a longer lease.
            Some(Pending::Lose { incarnation }) => {
                incarnation == self.w.log.incarnation && (self.lease == LEASE_MS || self.w.log.lost)
            }
            Some(Pending::End) => true,
            None => false,
        };
        if given_up && self.w.log.owner == Owner::First {
            self.own(Owner::Second);
        }
    }

    /// A worker registers. An incarnation other than the last one knows nothing of earlier grants
    /// and is never ordered to start them.
    pub fn register(&mut self, incarnation: u8) {
        self.w.heartbeat = None;
        let was_lost = std::mem::take(&mut self.w.log.lost);
        if self.w.log.incarnation == incarnation {
            if was_lost {
                self.w.leader.heard = Some(self.w.now);
            }
            return;
        }
        self.w.leader.former = self.w.leader.heard.unwrap_or(self.w.now);
        self.w.log.incarnation = incarnation;
        self.w.log.former = true;
        if self.planted(Plant::EndsAtRegistration) && self.w.log.owner == Owner::First {
            self.own(Owner::Second);
        }
    }

    /// The leader of term 2 is elected and begins with an entry of its own. Proposals of the first
    /// leader are in the log before that entry, or never. All leases restart.
    pub fn elect(&mut self, inherit: bool) {
        if inherit {
            self.commit();
        }
        self.w.log.pending = None;
        self.w.log.term = 2;
        let heard = match self.plant {
            Some(Plant::HastyLeader) => Some(0),
            Some(Plant::NeverCounts) => None,
            _ => Some(self.w.now),
        };
        self.w.leader = Leader { heard, former: self.w.now, missing: None };
    }

    /// Worker 1 reports the end of token 1's attempt.
    pub fn report(&mut self) {
        match (self.w.log.owner, self.w.machine.end) {
            (Owner::First, Some(End::Well)) => self.accept(),
            (Owner::First, _) => self.own(Owner::Second),
            _ if self.planted(Plant::AcceptsOldToken) => self.w.log.accepted += 1,
            _ => self.w.seen.refused = true,
        }
    }

    /// The log accepts a result under the token that is currently granted.
    pub fn accept(&mut self) {
        self.w.log.accepted += 1;
        self.own(Owner::Done);
    }

    fn own(&mut self, owner: Owner) {
        self.w.log.owner = owner;
        self.w.log.pending = None;
        // Later heartbeats do not count: the worker must register again first.
        self.w.heartbeat = None;
        if owner == Owner::Done {
            (self.w.renewed, self.w.start, self.w.machine.task) = (None, None, None);
        }
    }
}
