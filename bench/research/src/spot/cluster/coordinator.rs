//! The coordinator of the replays: the real leader and state, with a log that commits at once.

use super::Cluster;
use anyhow::{Result, ensure};
use muster_agent::Input as AgentInput;
use muster_job_file::{Format, load};
use muster_leader::{Input, Output, Signals};
use muster_model::command::{Command, ReportKind, Request};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::queues::queue::{QueueChange, QueueSetting};
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::fleet::Fleet;
use muster_state::{Changes, Entry};

/// Maximum number of answers in a row that the leader gets at one time. Further ones wait for its next step.
const ROUNDS_MAX: usize = 32;

impl Cluster {
    /// Sets up the queue and the pools, and submits the job.
    pub(super) fn configure(&mut self) -> Result<()> {
        let request = |id: &str| Request { id: id.to_owned(), user: "bench".to_owned() };
        self.inbox.push_back(Input::Elected { term: 1, state: Box::new(self.state.full_delta()) });

        let mut fleet = Fleet::default();
        for pool in &self.setup.pools {
            fleet.pools.insert(pool.name.clone(), pool.spec());
            fleet.savings.insert(pool.name.clone(), pool.savings);
        }
        self.inbox.push_back(Input::Fleet(Box::new(fleet)));
        self.run_leader();

        let settings = vec![QueueSetting::Moves(Some(true))];
        let change = Box::new(QueueChange::Set { queue: "default".to_owned(), settings });
        let replies = self.commit(&[Command::ChangeQueue { request: request("queue"), change }]);
        ensure!(replies == [Reply::Done], "the settings of the queue were rejected: {replies:?}");

        let (_, checked) = load(self.setup.job.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str])?;
        let spec = SpecBytes::encode(&checked.spec);
        let submit = Command::Submit { request: request("job"), spec, parts: 0, forecast_micro_usd: None };
        let replies = self.commit(&[submit]);
        ensure!(matches!(replies[..], [Reply::Submitted { .. }]), "the job was rejected: {replies:?}");
        Ok(())
    }

    /// Lets the leader react until nothing more follows at this time.
    pub(super) fn run_leader(&mut self) {
        let decisions = self.ledger.decisions;
        // The leases come first. The leader would take the jump of the clock for a silence of all workers.
        self.check_leadership();
        for _ in 0..ROUNDS_MAX {
            self.deliver();
            let outputs = self.leader.step(self.now, Input::Tick);
            self.perform(outputs);
            // An order to a provider waits for a check, which no heartbeat causes in an empty cluster.
            if self.inbox.is_empty() {
                self.check_leadership();
            }
            if self.inbox.is_empty() {
                break;
            }
        }
        // A decision about pools that was not due, or has waited for a plan, must not wait for a whole jump.
        self.has_news |= !self.inbox.is_empty() || self.ledger.decisions == decisions;
    }

    fn check_leadership(&mut self) {
        self.deliver();
        let outputs = self.leader.serve_leases();
        self.perform(outputs);
    }

    fn deliver(&mut self) {
        while let Some(input) = self.inbox.pop_front() {
            let outputs = self.leader.step(self.now, input);
            self.perform(outputs);
        }
    }

    fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Propose { id, commands } => {
                    let replies = Some(self.commit(&commands));
                    self.inbox.push_back(Input::Proposed { id, replies });
                }
                Output::Confirm { batch } => self.inbox.push_back(Input::Confirmed { batch, ok: true }),
                Output::Instruct { session, instructions } => {
                    let Some(number) = self.machine_of(session) else { continue };
                    for instruction in instructions {
                        self.tell_agent(number, AgentInput::Instruction(instruction));
                    }
                }
                Output::Close { session } => self.close(session),
                Output::Drive { pool, order, .. } => self.obey(&pool, order),
                Output::Signals(signals) => self.on_decision(&signals),
            }
        }
    }

    /// Applies one entry of the log.
    pub(super) fn commit(&mut self, commands: &[Command]) -> Vec<Reply> {
        self.index += 1;
        let stamp = Stamp { wall: Wall(self.now.cast_signed()), tick: Tick(self.now) };
        let mut replies = Vec::new();
        let mut changes = Changes::default();
        for command in commands {
            let applied = self.state.apply(Entry { index: self.index, stamp, command });
            self.has_news |= !is_routine(command);
            if matches!(command, Command::Move(_) | Command::ScaleIn { .. } | Command::Stop { .. }) {
                self.trace(format_args!("{command:?}: {:?}", applied.reply));
            }
            replies.push(applied.reply);
            changes.merge(applied.changes);
        }
        self.inbox.push_back(Input::Delta(Box::new(self.state.delta(&changes))));
        replies
    }

    fn on_decision(&mut self, signals: &Signals) {
        self.ledger.decisions += 1;
        if !self.setup.is_traced {
            return;
        }
        for pool in &signals.decision.pools {
            let remarks = std::iter::once(&pool.reason).chain(&pool.hold).chain(&pool.not_consolidated);
            let text = remarks.cloned().collect::<Vec<String>>().join("; ");
            if self.explanations.get(&pool.pool) != Some(&text) {
                self.trace(format_args!("{} wants {}: {text}", pool.pool, pool.desired));
                self.explanations.insert(pool.pool.clone(), text);
            }
        }
    }
}

/// Whether the command recurs while nothing changes for the pools.
fn is_routine(command: &Command) -> bool {
    match command {
        Command::Retire { .. } | Command::Settle | Command::JudgeAttempt { .. } => true,
        Command::Reports { reports, .. } => reports.iter().all(|it| matches!(it.kind, ReportKind::Saved(_))),
        _ => false,
    }
}
