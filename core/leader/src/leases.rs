//! Leases: heartbeats renew them once a majority has confirmed the leadership. A worker whose lease
//! has expired is lost. Its attempts end when their own leases are over, which can be later.
//!
//! Architecture invariant: an attempt ends here only after its lease, counted from the last
//! heartbeat that any leader can have acknowledged. Nothing is renewed on the worker while that end
//! is on its way into the log.

use crate::drains;
use crate::io::SessionId;
use crate::proposals::{Pending, Proposals};
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::StopReason;
use muster_model::time::Tick;
use muster_model::workers::lease::{LEADER_LEASE_MS, leader_lease_ms};
use muster_model::workers::worker::{Incarnation, Worker, WorkerState};
use muster_scheduler::View;
use std::collections::BTreeMap;

/// Minimum time between two checks of all workers, ms: half a tick of the leader's thread.
const CHECK_EVERY_MS: u64 = 50;
/// In a large cluster, that time is 1 ms for this many workers.
const CHECKED_PER_MS: u64 = 100;
/// Time between two checks of the drains that only wait for uploads of local checkpoints, ms.
const SETTLE_EVERY_MS: u64 = 5_000;

/// A heartbeat of a worker.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    pub session: SessionId,
    pub seq: u64,
    /// When the leader received it.
    pub received: u64,
    /// The attempts that the worker has.
    pub held: Vec<Token>,
}

/// The leases that this leader has granted.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// Heartbeats that wait for the next leadership check.
    waiting: Vec<Heartbeat>,
    /// Number and heartbeats of the leadership check in progress.
    checking: Option<(u64, Vec<Heartbeat>)>,
    checks: u64,
    /// When each worker's last acknowledged heartbeat was received. After an election, see
    /// [`Leases::on_elected`].
    heard: BTreeMap<WorkerId, u64>,
    /// The same for each worker's previous incarnation. The leases of its attempts count from there.
    former: BTreeMap<WorkerId, u64>,
    /// When the loss of each worker, or the end of its attempts, was last proposed.
    asked: BTreeMap<WorkerId, u64>,
    /// Incarnations whose loss, or the end of whose attempts, is on its way into the log. Nothing
    /// on them is renewed or started, because it could outlive its grant. If the result of the
    /// proposal is unknown, they stay here until a later proposal is answered. Another incarnation
    /// of the same worker is not affected, because the log rejects its loss.
    losing: Pending<(WorkerId, Incarnation)>,
    next_check: u64,
    /// The earliest time for the next check of drains that wait for uploads.
    next_settle: u64,
    /// When the next lease can expire or the next attempt has to stop for a drain.
    due: u64,
}

impl Leases {
    /// The initial value for the next term. Keeps the last number, so that a late answer never
    /// matches a check of another term.
    pub fn next_term(&self) -> Self {
        Self { checks: self.checks, ..Self::default() }
    }

    /// This member was elected. The leases start again, because the previous leader may have received
    /// heartbeats that this one did not. `tick`: that of the log now.
    ///
    /// This does not apply to leases that no leader renews any more: those on lost workers and of replaced
    /// incarnations. They count from the entry of the log that says so. It is at least as old as this member
    /// has known it (`known`, ms), and as the log's tick has advanced, which is never faster than the time.
    pub fn on_elected(&mut self, view: &View, now: u64, tick: Tick, known: &BTreeMap<WorkerId, u64>) {
        (self.heard, self.former) = (BTreeMap::new(), BTreeMap::new());
        for (id, row) in &view.workers {
            let worker = &row.worker;
            let age_ms = worker.unrenewed_since().map_or(0, |since| {
                let known_ms = known.get(id).copied().unwrap_or_default();
                known_ms.max(tick.since(since.tick))
            });
            let end = now.saturating_sub(age_ms);
            self.heard.insert(*id, if worker.state == WorkerState::Lost { end } else { now });
            self.former.insert(*id, end);
        }
        self.due = 0;
    }

    /// This member still leads after it was suspended, or after it had no majority. No worker could renew its
    /// leases meanwhile, so they start again, except on lost workers.
    pub fn on_resumed(&mut self, view: &View, now: u64) {
        let there = view.workers.iter().filter(|(_, row)| row.worker.state != WorkerState::Lost);
        self.heard.extend(there.map(|(id, _)| (*id, now)));
    }

    /// A worker sent a heartbeat. It is answered after the next leadership check.
    pub fn on_heartbeat(&mut self, heartbeat: Heartbeat) {
        self.waiting.push(heartbeat);
    }

    /// Keeps only the newest waiting heartbeat of each session, which renews all that the others would.
    pub fn merge_heartbeats(&mut self) {
        if self.checking.is_none() {
            self.waiting.sort_unstable_by_key(|it| (it.session, std::cmp::Reverse(it.seq)));
            self.waiting.dedup_by_key(|it| it.session);
        }
    }

    /// Drops the waiting heartbeats, because this member does not lead.
    pub fn drop_heartbeats(&mut self) {
        self.waiting.clear();
    }

    /// Starts a leadership check for all waiting heartbeats, or because one `is_requested`. Returns its
    /// number. While a check is in progress, new heartbeats wait for the next one.
    pub fn start_check(&mut self, is_requested: bool) -> Option<u64> {
        if self.checking.is_some() || (self.waiting.is_empty() && !is_requested) {
            return None;
        }
        self.checks += 1;
        self.checking = Some((self.checks, std::mem::take(&mut self.waiting)));
        Some(self.checks)
    }

    /// A leadership check ended. Returns its heartbeats, or `None` if it is outdated.
    pub fn on_checked(&mut self, number: u64) -> Option<Vec<Heartbeat>> {
        self.checking.take_if(|(checking, _)| *checking == number).map(|(_, heartbeats)| heartbeats)
    }

    /// Renews the lease of a worker by a heartbeat that was received at this time.
    pub fn renew(&mut self, worker: WorkerId, received: u64) {
        let heard = self.heard.entry(worker).or_insert(received);
        *heard = (*heard).max(received);
    }

    /// Whether the loss of this incarnation, or the end of its attempts, is on its way into the
    /// log.
    pub fn is_losing(&self, worker: WorkerId, incarnation: &Incarnation) -> bool {
        self.losing.contains(&(worker, incarnation.clone()))
    }

    /// When the previous incarnation of the worker was last heard.
    pub fn former(&self, worker: WorkerId) -> Option<u64> {
        self.former.get(&worker).copied()
    }

    /// The worker's row changes from `old` to `new`.
    pub fn on_worker_changed(&mut self, id: WorkerId, old: Option<&Worker>, new: Option<&Worker>, now: u64) {
        if let Some(old) = old {
            let other = Some(&old.incarnation) != new.map(|w| &w.incarnation);
            let returned =
                old.state == WorkerState::Lost && new.is_some_and(|w| w.state != WorkerState::Lost);
            if other || new.is_none_or(|new| new.state != old.state) {
                self.asked.remove(&id);
            }
            if other {
                self.former.insert(id, self.heard.get(&id).copied().unwrap_or(now));
            }
            if other || returned {
                // The lease starts with the registration. Older heartbeats belong to the previous
                // incarnation, or are long ago.
                self.heard.insert(id, now);
            }
        }
        self.heard.entry(id).or_insert(now);
        // The lease or the drain of this worker may end before the next planned check.
        self.due = 0;
    }

    /// Workers whose lease has expired, attempts on lost workers whose lease has expired, and
    /// attempts that have to stop for a drain.
    ///
    /// All workers are checked at once, but only when something can be due. Heartbeats only extend leases, so
    /// this is about every eight seconds in a healthy cluster, even with ten thousand workers.
    pub fn expired(&mut self, view: &View, now: u64, tick: Tick) -> Vec<Command> {
        let mut commands = Vec::new();
        if now < self.due.max(self.next_check) {
            return commands;
        }
        self.next_check = now + CHECK_EVERY_MS.max(view.workers.len() as u64 / CHECKED_PER_MS);
        self.due = u64::MAX;
        let (mut evicted, mut noticed): (Vec<Token>, Vec<Token>) = (Vec::new(), Vec::new());
        for (id, row) in &view.workers {
            let worker = &row.worker;
            let heard = *self.heard.entry(*id).or_insert(now);
            let (command, next) = if worker.state == WorkerState::Lost {
                attempts_over(view, worker, heard, now)
            } else if now > heard + LEADER_LEASE_MS {
                let incarnation = worker.incarnation.clone();
                (Some(Command::LoseWorker { worker: *id, incarnation }), u64::MAX)
            } else {
                (None, heard + LEADER_LEASE_MS + 1)
            };
            self.due = self.due.min(next);
            if let Some(command) = command {
                // If the proposal is lost, it is repeated one lease later.
                let mut again = self.asked.get(id).map_or(0, |asked| asked + LEADER_LEASE_MS + 1);
                if now >= again {
                    commands.push(command);
                    self.asked.insert(*id, now);
                    again = now + LEADER_LEASE_MS + 1;
                }
                self.due = self.due.min(again);
            }
            if worker.state == WorkerState::Draining && view.tokens_of(*id).next().is_none() {
                if now >= self.next_settle {
                    commands.push(Command::Stop { tokens: Vec::new(), reason: StopReason::Drain });
                    self.next_settle = now + SETTLE_EVERY_MS;
                }
                self.due = self.due.min(self.next_settle);
            }
            let drained = drains::evict(view, worker, tick, &mut evicted);
            for wait in drained.into_iter().chain(drains::evict_replicas(view, worker, tick, &mut noticed)) {
                self.due = self.due.min(now + wait);
            }
        }
        if !noticed.is_empty() {
            commands.push(Command::Stop { tokens: noticed, reason: StopReason::Notice });
        }
        if !evicted.is_empty() {
            commands.push(Command::Stop { tokens: evicted, reason: StopReason::Drain });
        }
        commands
    }

    /// These commands were proposed.
    pub fn on_proposed(&mut self, view: &mut View, proposal: u64, commands: &[Command]) {
        for command in commands {
            let (Command::LoseWorker { worker, incarnation }
            | Command::EndLeases { worker, incarnation, .. }) = command
            else {
                continue;
            };
            // Nothing is placed on a worker that is about to be lost. Its next acknowledged
            // heartbeat connects it again.
            view.set_connected(*worker, false);
            self.losing.add((*worker, incarnation.clone()), proposal);
        }
    }

    /// A proposal was rejected and will not commit.
    pub fn on_rejected(&mut self, proposal: u64) {
        self.losing.on_rejected(proposal);
    }

    /// A proposal was applied.
    pub fn on_applied(&mut self, proposals: &Proposals) {
        self.losing.on_applied(proposals);
    }
}

/// The end of the attempts on a lost worker whose lease is over, and when the next one is over. The
/// worker was last heard at `heard`.
fn attempts_over(view: &View, worker: &Worker, heard: u64, now: u64) -> (Option<Command>, u64) {
    let (mut tokens, mut next) = (Vec::new(), u64::MAX);
    for token in view.tokens_of(worker.id) {
        let Some(attempt) = view.live.get(&token).map(|live| &live.attempt) else { continue };
        if !attempt.lives_on(worker.id) {
            continue;
        }
        let over = heard + leader_lease_ms(attempt.lease_ms) + 1;
        if now >= over {
            tokens.push(token);
        } else {
            next = next.min(over);
        }
    }
    let incarnation = worker.incarnation.clone();
    let command =
        (!tokens.is_empty()).then_some(Command::EndLeases { worker: worker.id, incarnation, tokens });
    (command, next)
}
