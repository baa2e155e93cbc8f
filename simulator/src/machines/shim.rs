//! Processes and the shim, their parent process. The shim's deadline timers work whether the agent
//! runs, is stopped or is dead: SIGTERM one second before the deadline, SIGKILL half a second
//! before it, by the machine's own clock.

use crate::cloud::savings;
use crate::event::{Event, Notice};
use crate::machines::habits::{Habit, SavingProgram, outcome_of};
use crate::machines::process::{Fate, Process};
use crate::machines::saver::outputs_ms;
use crate::rng::mix;
use crate::users::servers::{ENDLESS_MS, Server};
use crate::world::World;
use crate::{invariants, oracle};
use muster_agent::StartOrder;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::workers::lease::{KILL_BEFORE_MS, TERM_BEFORE_MS};

impl World {
    /// The shim starts a process, or records why it cannot.
    pub(crate) fn launch(&mut self, w: usize, local: u64, order: &StartOrder, deadline: u64) {
        if order.launch.question.is_some() {
            return self.ask_server(w, order);
        }
        let token = order.token;
        let fate = Fate::of(&self.options, order.at, order.number, order.rank);
        let server = order.launch.listening.clone().map(|listening| Server::of(&listening));
        let fate = server.map_or(fate.clone(), |server| server.fate(fate, self.healed));
        let fate = self.fate_in_group(order, self.fate_in_team(order, fate));
        let devices = self.machines[w].shares(&order.devices);
        let is_late = local + KILL_BEFORE_MS >= deadline;
        if !is_late {
            invariants::i7_resume::on_order(self, w, order);
        }
        let refused = if is_late {
            Some(Outcome::Launch(CauseKind::Launch.because("the lease deadline had passed")))
        } else if devices.is_none() {
            Some(Outcome::Launch(CauseKind::Launch.because("this worker has no such device")))
        } else if let Some(bad) = self.unusable(order) {
            Some(bad)
        } else if let Some(outage) = self.server_outage(w, order) {
            Some(outage)
        } else {
            Some(fate.outcome.clone()).filter(|o| matches!(o, Outcome::Launch(_)))
        };
        let devices = devices.unwrap_or_default();
        if let Some(outcome) = refused {
            self.oracle.outcomes.entry(token).or_default().insert(w, outcome.clone());
            self.machines[w].exits.insert(token, (outcome, 0));
            self.notice(w, token, Notice::Ended, 1);
            return;
        }
        self.open_barrier(order.at.job);
        invariants::i9_gangs::on_start(self, w, token, order.at);
        invariants::i3_one_process::on_start(self, w, token, order.at);
        invariants::i4_devices::on_start(self, w, token, &devices);
        invariants::i5_parents::on_start(self, w, token, order.at);
        let habit = Habit::of_order(&self.options, order).filter(|_| server.is_none());
        let own_habit = habit.clone().filter(|_| fate.run_ms < ENDLESS_MS);
        let program = own_habit.and_then(|habit| SavingProgram::of(&self.options, order, habit));
        let process = Process {
            at: order.at,
            rank: order.rank,
            devices,
            deadline,
            lease_ms: order.launch.lease_ms(),
            started: self.now,
            obeys: fate.obeys,
            fenced: false,
            stopping: false,
            outcome: outcome_of(fate.outcome, program.as_ref()),
            lingers_ms: fate.lingers_ms,
            ended: None,
            program,
            server,
        };
        self.oracle.started.insert(token, self.now);
        self.oracle.running.entry(order.at).or_default().insert((w, token));
        self.machines[w].processes.insert(token, process);
        let boot = self.machines[w].boot;
        let run_ms = fate.run_ms.max(savings::run_min_ms(&self.options, order, self.now));
        if !self.will_hang(w, order, run_ms) {
            self.at(run_ms, Event::ProcessEnds { worker: w, boot, token, killed: false });
        }
        let fence = self.machines[w].when(deadline - TERM_BEFORE_MS);
        self.at_time(fence, Event::Fence { worker: w, boot, token });
        self.notice(w, token, Notice::Started, 1);
        if let Some(habit) = habit {
            self.add_saver(w, order, &habit);
        }
        self.plan_save(w, token);
    }

    /// The deadline timer of one process. It checks the current deadline.
    pub(crate) fn fence(&mut self, w: usize, boot: u32, token: Token) {
        let deaf = self.plant_is_deaf();
        let machine = &mut self.machines[w];
        if machine.boot != boot || deaf {
            return;
        }
        let local = machine.local(self.now);
        let Some(process) = machine.processes.get_mut(&token) else { return };
        let (term, kill) = (process.deadline - TERM_BEFORE_MS, process.deadline - KILL_BEFORE_MS);
        let next = if local < term {
            term
        } else if local < kill {
            process.fenced = true;
            if process.obeys {
                self.at(3, Event::ProcessEnds { worker: w, boot, token, killed: true });
            }
            kill
        } else {
            process.fenced = true;
            self.process_ends(w, boot, token, true);
            return;
        };
        let at = self.machines[w].when(next);
        self.at_time(at, Event::Fence { worker: w, boot, token });
    }

    /// Stops a process: a signal, a grace period, SIGTERM, two seconds, SIGKILL.
    pub(crate) fn stop_process(&mut self, w: usize, token: Token, grace_ms: u64) {
        let machine = &mut self.machines[w];
        let boot = machine.boot;
        let Some(process) = machine.processes.get_mut(&token) else { return };
        if std::mem::replace(&mut process.stopping, true) {
            return;
        }
        let delay = if process.obeys { mix(token.0) % (grace_ms / 2 + 1) } else { grace_ms + 2_000 };
        self.at(delay, Event::ProcessEnds { worker: w, boot, token, killed: true });
        self.save_before_end(w, token);
    }

    /// A process ends by itself or is killed.
    pub(crate) fn process_ends(&mut self, w: usize, boot: u32, token: Token, killed: bool) {
        let machine = &self.machines[w];
        if machine.boot != boot {
            return;
        }
        let Some(process) = machine.processes.get(&token).filter(|p| p.ended.is_none()) else { return };
        let outcome = match (killed, process.fenced) {
            (true, true) => Outcome::Fenced,
            (true, false) if process.stopping && process.obeys && self.exits_at_stop(process.at) => {
                Outcome::Exit(EXIT_SAVED)
            }
            (true, false) => Outcome::Signal(if process.stopping && process.obeys { 15 } else { 9 }),
            (false, _) => process.outcome.clone(),
        };
        self.stats.fenced += u64::from(outcome == Outcome::Fenced);
        let (ran, lingers) = (self.now - process.started, process.lingers_ms);
        let lingers = self.plant_lingers(lingers);
        self.oracle.outcomes.entry(token).or_default().insert(w, outcome.clone());
        if self.plant_reports_early() {
            self.machines[w].exits.insert(token, (outcome.clone(), ran));
            self.notice(w, token, Notice::Ended, 1);
        }
        if let Some(process) = self.machines[w].processes.get_mut(&token) {
            process.ended = Some((outcome, ran));
        }
        if lingers == 0 {
            self.gone(w, boot, token);
        } else {
            self.at(lingers, Event::Gone { worker: w, boot, token });
        }
    }

    /// The cgroup is empty: the shim writes the exit record and then reports the end.
    pub(crate) fn gone(&mut self, w: usize, boot: u32, token: Token) {
        if self.machines[w].boot != boot {
            return;
        }
        let Some(exit) = self.machines[w].processes.get_mut(&token).and_then(|p| p.ended.take()) else {
            return;
        };
        self.machines[w].exits.insert(token, exit);
        self.remove_process(w, token);
        self.store_remains(w, token, outputs_ms(token));
    }

    pub(crate) fn remove_process(&mut self, w: usize, token: Token) {
        if let Some(process) = self.machines[w].processes.remove(&token) {
            oracle::forget_process(&mut self.oracle, process.at, w, token);
        }
    }
}
