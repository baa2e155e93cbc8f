//! Clients: each repeats a call through any member, with the same request id, until it is answered.

use crate::event::Event;
use crate::options::{MEMBERS, Options};
use crate::replicas::member::Origin;
use crate::rng::Rng;
use crate::world::World;
use muster_model::command::{Command, Request, Target};
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::job::JobState;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::notice::NoticeSource;
use muster_model::workers::worker::{Worker, WorkerState};

/// Time without an answer after which a client calls again, ms.
const PATIENCE_MS: u64 = 3_000;
/// Interval at which held jobs are released after the heal, ms.
const RELEASE_EVERY_MS: u64 = 15_000;

/// One call of a client, with all its tries.
#[derive(Debug, Clone)]
pub struct Op {
    pub command: Command,
    pub tries: u32,
    /// Times of the first try and of the first answer.
    pub invoked: u64,
    pub answered: u64,
    pub reply: Option<Reply>,
    /// The call reuses a request id with another payload and must be rejected.
    pub reuses: bool,
}

/// All calls of a run.
pub struct Clients {
    pub rng: Rng,
    pub ops: Vec<Op>,
    open: usize,
}

impl Clients {
    pub(crate) fn new(options: &Options) -> Self {
        Self { rng: Rng::new(options.seed, "clients"), ops: Vec::new(), open: 0 }
    }

    pub(crate) fn all_answered(&self) -> bool {
        self.open == 0
    }

    /// A request id that was not used before.
    pub(crate) fn request(&self) -> Request {
        Request { id: format!("r{}", self.ops.len()), user: "sim".to_owned() }
    }
}

impl World {
    /// Whether a client made this call.
    pub(crate) fn was_asked(&self, request: &Request, command: &Command) -> bool {
        let number = request.id.strip_prefix('r').and_then(|n| n.parse::<usize>().ok());
        number.and_then(|n| self.clients.ops.get(n)).is_some_and(|op| op.command == *command)
    }

    /// Plans a call in `delay` ms.
    pub(crate) fn plan_op(&mut self, delay: u64, command: Command, reuses: bool) {
        let op = self.add_op(delay, command, reuses);
        self.at(delay, Event::Ask { op });
    }

    fn add_op(&mut self, delay: u64, command: Command, reuses: bool) -> usize {
        let op = self.clients.ops.len();
        let invoked = self.now + delay;
        self.clients.ops.push(Op { command, tries: 0, invoked, answered: 0, reply: None, reuses });
        self.clients.open += 1;
        op
    }

    pub(crate) fn ask(&mut self, op: usize) {
        if self.clients.ops[op].reply.is_some() {
            return;
        }
        self.clients.ops[op].tries += 1;
        let tries = self.clients.ops[op].tries;
        let via = self.clients.rng.index(MEMBERS);
        if tries == 1 {
            self.curators.pin(&self.members[via].state, &mut self.clients.ops[op].command);
        }
        let delay = self.network.delay();
        self.at(delay, Event::Call { op, via });
        if self.clients.rng.chance(self.network.duplicate_permille) {
            let delay = self.network.delay() * 20;
            self.at(delay, Event::Call { op, via: (via + 1) % MEMBERS });
        }
        self.at(PATIENCE_MS, Event::Impatient { op, tries });
    }

    pub(crate) fn call(&mut self, op: usize, via: usize) {
        if let Some(leader) = self.leader_for(via) {
            let command = self.clients.ops[op].command.clone();
            if self.lacks_space(leader, &command) {
                return;
            }
            self.plant_answer(leader, op, via);
            let mut entry = self.accounts.entry(&[op], vec![command], &self.oracle.audited.rows);
            entry.extend(if self.options.mixed {
                self.missing_team_settings(op)
            } else {
                self.queue_admins.change()
            });
            entry.extend(self.reservers.change(&self.members[leader].state));
            entry.extend(self.curators.change(&self.members[leader].state));
            entry.extend(self.secret_admins.change(&self.members[leader].state));
            entry.extend(self.payers.change(&self.members[leader].state, self.oracle.spending.batch));
            self.propose(leader, entry, Origin::Client { op, via });
        }
    }

    /// Sends several calls in one. Calls without an answer are repeated one by one.
    pub(crate) fn ask_all(&mut self, ops: Vec<usize>) {
        for op in &ops {
            self.clients.ops[*op].tries += 1;
            self.at(PATIENCE_MS, Event::Impatient { op: *op, tries: 1 });
        }
        let (via, delay) = (self.clients.rng.index(MEMBERS), self.network.delay());
        self.at(delay, Event::CallAll { ops, via });
    }

    pub(crate) fn call_all(&mut self, ops: &[usize], via: usize) {
        let Some(leader) = self.leader_for(via) else { return };
        let sent = self.plant_in_list(leader, ops, via);
        if sent == 0 {
            return;
        }
        let commands = ops[..sent].iter().map(|op| self.clients.ops[*op].command.clone()).collect();
        let entry = self.accounts.entry(&ops[..sent], commands, &self.oracle.audited.rows);
        self.propose(leader, entry, Origin::Clients { ops: ops[..sent].to_vec(), via });
    }

    /// Plans one call that cancels this job and other recent ones, some of which have ended.
    pub(crate) fn plan_cancel_list(&mut self, delay: u64, job: JobId) {
        let recent = self.oracle.acknowledged.range(..job).rev().take(2).map(|(job, _)| *job);
        let jobs: Vec<JobId> = recent.chain([job]).collect();
        let first = self.clients.ops.len();
        for job in jobs {
            let target = Target { job, task: None, index: None };
            let command = Command::Cancel { request: self.clients.request(), target };
            self.add_op(delay, command, false);
        }
        self.at(delay, Event::AskAll { ops: (first..self.clients.ops.len()).collect() });
    }

    pub(crate) fn reply_to_client(&mut self, op: usize, m: usize, via: usize, reply: Option<Reply>) {
        let Some(reply) = reply else { return };
        let lost = self.network.rng.chance(self.network.loss_permille * 5);
        if self.members[via].up && !self.network.is_cut(m, via) && !lost {
            let delay = self.network.delay();
            self.at(delay, Event::Answer { op, reply });
        }
    }

    pub(crate) fn impatient(&mut self, op: usize, tries: u32) {
        if self.clients.ops[op].reply.is_none() && self.clients.ops[op].tries == tries {
            self.ask(op);
        }
    }

    pub(crate) fn answer(&mut self, op: usize, reply: Reply) {
        let call = &mut self.clients.ops[op];
        if let Some(first) = &call.reply {
            let refused = matches!(first, Reply::Rejected(_)) || matches!(reply, Reply::Rejected(_));
            if *first != reply && !refused {
                let what = format!("I1: request {op} got the answer {first:?} and then {reply:?}");
                self.violate(what);
            }
            return;
        }
        if matches!(reply, Reply::Rejected(Rejection::MissingParts { .. })) {
            // The call overtook its parts, or they are not committed yet. The client calls again
            // after its timeout.
            return;
        }
        call.reply = Some(reply.clone());
        call.answered = self.now;
        self.clients.open -= 1;
        if call.reuses && !matches!(reply, Reply::Rejected(Rejection::RequestIdReused { .. })) {
            self.violate(format!("I1: a request ID was accepted for a second payload: {reply:?}"));
        }
        let call = &self.clients.ops[op];
        match (&call.command, &reply) {
            (
                Command::Submit { request, .. } | Command::SubmitHeld { request, .. },
                Reply::Submitted { job, .. },
            ) => {
                let (job, request) = (*job, request.id.clone());
                let is_held = matches!(call.command, Command::SubmitHeld { .. });
                self.oracle.acknowledged.insert(job, request.clone());
                if is_held {
                    let (delay, target) =
                        (self.clients.rng.range(1, 20_000), Target { job, task: None, index: None });
                    let request = self.clients.request();
                    self.plan_op(delay, Command::Release { request, target }, false);
                }
                if !self.healed {
                    self.plan_mutations(job);
                    self.plan_looks(&request, 400);
                }
            }
            (
                Command::Cancel { target, .. } | Command::CancelAndDiscard { target, .. },
                Reply::Changed { .. },
            ) => {
                let target = target.clone();
                self.look_after(&target);
                self.plan_rerun(target.job);
            }
            (
                Command::Hold { target, .. }
                | Command::Release { target, .. }
                | Command::Rerun { target, .. },
                _,
            ) => {
                let target = target.clone();
                self.look_after(&target);
            }
            _ => {}
        }
    }

    /// Simulates an operator after the heal: releases held jobs, undrains workers, returns devices
    /// and withdraws notices.
    pub(crate) fn release_held(&mut self) {
        self.at(RELEASE_EVERY_MS, Event::ReleaseHeld);
        let state = &self.members[self.most_applied()].state;
        let held: Vec<JobId> = state
            .jobs()
            .filter(|j| !j.state().is_terminal())
            .filter(|j| j.state() == JobState::Held || j.counts().held > 0)
            .map(|j| j.id)
            .collect();
        let drained: Vec<WorkerId> = state
            .workers()
            .filter(|w| w.drain.as_ref().is_some_and(|drain| !drain.leaves))
            .map(|w| w.id)
            .collect();
        // Only notices of operators: machines withdraw their own.
        let by_operators = |w: &&Worker| {
            w.notice.as_ref().is_some_and(|noticed| noticed.notice.source == NoticeSource::Operator)
        };
        let noticed: Vec<WorkerId> = state.workers().filter(by_operators).map(|w| w.id).collect();
        // A device event may arrive after the device was repaired and returned.
        let out: Vec<String> = state.devices().keys().filter(|d| state.is_quarantined(d)).cloned().collect();
        // Operators confirm that machines are off which never return.
        let is_off = |w: &&Worker| {
            let machine = self.machines.iter().find(|machine| machine.spec.name == w.spec.name);
            machine.is_some_and(|machine| machine.gone)
        };
        let lost =
            state.workers().filter(|w| w.state == WorkerState::Lost && !state.tokens_of(w.id).is_empty());
        let off: Vec<WorkerId> = lost.filter(is_off).map(|w| w.id).collect();
        for worker in off {
            let request = self.clients.request();
            self.plan_op(1, Command::ForgetLost { request, worker }, false);
        }
        self.restart_agents_without_gpus();
        for uuid in out {
            let request = self.clients.request();
            let reason = "it is well".to_owned();
            self.plan_op(1, Command::ReturnDevice { request, uuid, reason }, false);
        }
        for job in held {
            let target = Target { job, task: None, index: None };
            let request = self.clients.request();
            self.plan_op(1, Command::Release { request, target }, false);
        }
        for worker in noticed {
            self.plan_stays(1, worker);
        }
        for worker in drained {
            let request = self.clients.request();
            self.plan_op(1, Command::Undrain { request, worker }, false);
        }
    }
}
