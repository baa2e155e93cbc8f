//! The workers in the scale-in benchmark: the real agents, and processes that work, save and end.

use super::{Cluster, Event, Up};
use crate::scale_in::machine::Process;
use muster_agent::{Action, Input as AgentInput, StartOrder};
use muster_model::ids::Token;
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome, TERM_TO_KILL_MS};
use muster_model::jobs::checkpoint::SaveAnswer;

impl Cluster {
    pub(super) fn step(&mut self, number: u64, input: AgentInput) {
        let Some(machine) = self.machines.get_mut(&number) else { return };
        let actions = machine.agent.step(self.now, input);
        let wake = machine.agent.next_wake().filter(|wake| *wake > machine.wakes_at);
        machine.wakes_at = wake.unwrap_or(machine.wakes_at);
        actions.into_iter().for_each(|action| self.act(number, action));
        if let Some(wake) = wake {
            self.at_time(wake, Event::Wake { machine: number });
        }
    }

    fn act(&mut self, number: u64, action: Action) {
        let Some(machine) = self.machines.get_mut(&number) else { return };
        let session = machine.session;
        match action {
            Action::Heartbeat { seq, held } => self.send_up(session, Up::Heartbeat { seq, held }),
            Action::Report(reports) => self.send_up(session, Up::Reports(reports)),
            Action::Launch { order, .. } => self.launch(number, &order),
            Action::Stop { token, grace_ms, .. } => self.stop(number, token, grace_ms),
            Action::Kill { token } => self.at(1, Event::Ends { machine: number, token, killed: true }),
            Action::Verdict { token, step, verdict, .. } => self.answered(number, token, step, &verdict),
            // The journal is for restarted agents, deadlines are for network failures, and the rest
            // is for faulty devices. None of that occurs here.
            Action::Journal(_)
            | Action::Forget { .. }
            | Action::Renew { .. }
            | Action::DeviceEvents(_)
            | Action::Notice(_)
            | Action::Signal { .. }
            | Action::Drain { .. }
            | Action::ResultsAnswer { .. }
            | Action::Probe { .. } => {}
        }
    }

    fn send_up(&mut self, session: Option<u64>, up: Up) {
        if let Some(session) = session {
            self.send(session, true, Event::Up { session, up });
        }
    }

    fn process(&mut self, machine: u64, token: Token) -> Option<&mut Process> {
        self.machines.get_mut(&machine)?.processes.get_mut(&token)
    }

    /// Starts a process. Work of the previous attempt that this one does not resume from is lost.
    fn launch(&mut self, number: u64, order: &StartOrder) {
        let step = order.launch.resume.as_ref().map_or(0, |resume| resume.step);
        if let Some((reached, milli)) = self.reached.remove(&order.at) {
            self.tally.lost_gpu_ms += reached.saturating_sub(step) * milli / 1_000;
        }
        let milli = order.devices.iter().map(|device| u64::from(device.milli)).sum();
        let process = Process { at: order.at, milli, step, since: None, committed: step, stops: false };
        if let Some(machine) = self.machines.get_mut(&number) {
            machine.processes.insert(order.token, process);
        }
        let delay = self.draw(20, 500);
        self.at(delay, Event::Starts { machine: number, token: order.token });
    }

    pub(super) fn starts(&mut self, number: u64, token: Token) {
        let (now, every) = (self.now, self.habits.every_ms);
        let Some(process) = self.process(number, token).filter(|p| !p.stops) else { return };
        process.since = Some(now);
        let first = self.draw(1_000, every);
        self.at(first, Event::SaveDue { machine: number, token });
        self.step(number, AgentInput::Started { token });
    }

    /// Saves. The process does not work until its step is in the log.
    pub(super) fn save(&mut self, number: u64, token: Token) {
        let (now, (least, below)) = (self.now, self.habits.save_ms);
        let took_ms = self.draw(least, below);
        let Some(process) = self.process(number, token).filter(|p| p.since.is_some()) else { return };
        process.step = process.work(now);
        process.since = None;
        let step = process.step;
        self.at(took_ms, Event::Stored { machine: number, token, step, took_ms });
    }

    fn answered(&mut self, number: u64, token: Token, step: u64, verdict: &SaveAnswer) {
        let (now, every) = (self.now, self.habits.every_ms);
        let Some(process) = self.process(number, token).filter(|p| p.since.is_none() && p.step == step)
        else {
            return;
        };
        match verdict {
            SaveAnswer::Waits => return,
            SaveAnswer::Committed { .. } => process.committed = step,
            SaveAnswer::Refused(_) => {}
        }
        if process.stops {
            self.at(5, Event::Ends { machine: number, token, killed: false });
        } else {
            process.since = Some(now);
            self.at(every, Event::SaveDue { machine: number, token });
        }
    }

    fn stop(&mut self, number: u64, token: Token, grace_ms: u64) {
        let (now, saves) = (self.now, self.habits.saves_at_stop);
        let Some(process) = self.process(number, token).filter(|p| !p.stops) else { return };
        process.stops = true;
        let at_risk = (process.work(now) - process.committed) * process.milli / 1_000;
        let is_saving = process.since.is_none() && process.step > process.committed;
        if at_risk == 0 || !saves {
            // The process stops working and ends.
            (process.step, process.since) = (process.work(now), None);
        }
        self.tally.evicted += 1;
        self.tally.at_risk_gpu_ms += at_risk;
        self.at(grace_ms + TERM_TO_KILL_MS, Event::Ends { machine: number, token, killed: true });
        if at_risk == 0 || !saves {
            self.at(5, Event::Ends { machine: number, token, killed: true });
        } else if !is_saving {
            self.save(number, token);
        }
    }

    pub(super) fn ends(&mut self, number: u64, token: Token, killed: bool) {
        let now = self.now;
        let Some(machine) = self.machines.get_mut(&number) else { return };
        let Some(mut process) = machine.processes.remove(&token) else { return };
        process.step = process.work(now);
        self.reached.insert(process.at, (process.step, process.milli));
        let outcome = if killed { Outcome::Signal(15) } else { Outcome::Exit(EXIT_SAVED) };
        self.step(
            number,
            AgentInput::Ended { token, outcome, artifacts: Vec::new(), ran_ms: 0, remnants: Vec::new() },
        );
    }
}
