//! A real state and leader with an on-demand and a spot pool, in steps of a second. Workers send heartbeats, and
//! start what is placed on them. All else that they do is a step of the scenario.

use crate::provider::{GPUS, Group, METAL, SPOT, machine};
use muster_leader::{Input, Leader, Output, SessionId};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::{Attempt, Outcome};
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_model::reply::Reply;
use muster_model::workers::fleet::{Fleet, PoolSavings, PoolSpec, PoolTiming};
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use muster_scheduler::autoscale::{Decision, PoolDecision};
use muster_state::State;
use muster_state::test_state::{TestJob, TestState, at, stored};
use std::collections::BTreeMap;

/// The prices of a machine, in millionths of a USD per hour.
const CHEAP: u64 = 10_000_000;
const DEAR: u64 = 20_000_000;
/// The longest wait for a state, s.
const WAIT_MAX_S: u64 = 600;

/// A gang that needs two whole machines, and saves on request.
pub fn gang() -> TestJob {
    TestJob::new().task(&[]).gpus(GPUS).workers(2, 2).saves_on_signal()
}

pub struct Cluster {
    test: TestState,
    leader: Leader,
    term: u64,
    pub now: u64,
    fleet: Fleet,
    pub groups: BTreeMap<&'static str, Group>,
    /// The last scaling decision.
    decision: Decision,
    /// `None` while a majority answers the leader.
    partition: Option<Partition>,
    /// The time without a majority, in which the tick of the log stands still, ms.
    stood_ms: u64,
    saves: u8,
}

struct Partition {
    since: u64,
    /// The proposals that wait for a majority, with their IDs.
    proposals: Vec<(u64, Vec<Command>)>,
}

impl Cluster {
    /// A cluster without machines, whose queues allow moves. The on-demand pool is the cheaper one.
    pub fn new() -> Self {
        let mut cluster = Self {
            test: TestState::new(),
            leader: Leader::new(),
            term: 0,
            now: 0,
            fleet: Fleet::default(),
            groups: BTreeMap::new(),
            decision: Decision::default(),
            partition: None,
            stood_ms: 0,
            saves: 0,
        };
        cluster.add_pool(METAL, CHEAP);
        cluster.add_pool(SPOT, DEAR);
        cluster.elect();
        let settings = vec![QueueSetting::Moves(Some(true)), QueueSetting::MinRun(Some(0))];
        let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
        let request = cluster.test.request();
        cluster.apply(Command::ChangeQueue { request, change });
        cluster
    }

    fn add_pool(&mut self, name: &'static str, price: u64) {
        let spec = PoolSpec {
            max: 6,
            spot: name == SPOT,
            driven: true,
            micro_usd_per_hour: Some(price),
            template: Some(Box::new(machine(name, "template"))),
            timing: PoolTiming { scale_in_cooldown_ms: 30_000, ..PoolTiming::default() },
            ..PoolSpec::default()
        };
        let savings = PoolSavings { consolidate_after_ms: Some(60_000), ..PoolSavings::default() };
        self.fleet.pools.insert(name.to_owned(), spec);
        self.fleet.savings.insert(name.to_owned(), savings);
        self.groups.insert(name, Group::default());
    }

    /// The configuration of a pool. The leader reads all changes together, in the next second.
    pub fn pool(&mut self, name: &str) -> &mut PoolSpec {
        self.fleet.pools.get_mut(name).expect("one of the two pools")
    }

    pub fn make_spot_cheaper(&mut self) {
        self.pool(METAL).micro_usd_per_hour = Some(DEAR);
        self.pool(SPOT).micro_usd_per_hour = Some(CHEAP);
    }

    pub fn submit(&mut self, job: &TestJob) {
        let request = self.test.request();
        let reply =
            self.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None });
        assert!(matches!(reply, Reply::Submitted { .. }), "{reply:?}");
    }

    /// Another member becomes the leader, and all workers connect to it. Returns the former leader, which does not
    /// learn that.
    pub fn elect(&mut self) -> Leader {
        let former = std::mem::take(&mut self.leader);
        // The first entry of the term, from whose tick the leader continues.
        self.apply(Command::CompareStates);
        self.term += 1;
        self.step(Input::Elected { term: self.term, state: Box::new(self.state().full_delta()) });
        self.running_workers().into_iter().for_each(|worker| self.connect(worker));
        former
    }

    /// No other member answers the leader any more. Its workers and the provider still reach it.
    pub fn lose_majority(&mut self) {
        self.partition = Some(Partition { since: self.now, proposals: Vec::new() });
        self.step(Input::MajorityLost);
    }

    /// The members answer again before an election, so the waiting proposals are committed.
    pub fn regain_majority(&mut self) {
        let Partition { since, proposals } = self.partition.take().expect("the majority is lost");
        let away_ms = self.now - since;
        self.stood_ms += away_ms;
        self.leader.step(self.now, Input::MajorityReturned { away_ms });
        for (id, commands) in proposals {
            self.commit(id, commands);
        }
    }

    /// Each rank of job 1 stores the next checkpoint.
    pub fn save(&mut self) {
        self.saves += 1;
        self.report(&attempt_of(self).clone(), &ReportKind::Saved(stored(self.saves.into(), self.saves)));
    }

    /// Each rank of job 1 ends on the signal of its stop.
    pub fn end_ranks(&mut self) {
        let (artifacts, remnants) = (Vec::new(), Vec::new());
        let kind = ReportKind::Ended { outcome: Outcome::Evicted, artifacts, ran_ms: 0, remnants };
        self.report(&attempt_of(self).clone(), &kind);
    }

    /// The worker of this machine reports a notice of its provider.
    pub fn notify(&mut self, machine: &str, kind: NoticeKind) {
        let session = SessionId(self.state().worker_named(machine).expect("it has joined").id.0);
        let notice =
            Notice { source: NoticeSource::Aws, kind, in_ms: None, detail: String::new(), drill: false };
        self.step(Input::Notice { session, notice });
    }

    pub fn wait(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.pass_second());
    }

    #[track_caller]
    pub fn wait_until(&mut self, is_reached: impl Fn(&Self) -> bool) {
        let end = self.now + WAIT_MAX_S * 1_000;
        while !is_reached(self) {
            assert!(self.now < end, "not reached within {WAIT_MAX_S} s: {:#?}", self.decision);
            self.pass_second();
        }
    }

    pub fn state(&self) -> &State {
        &self.test.state
    }

    /// The live attempt of job 1.
    pub fn attempt(&self) -> Option<&Attempt> {
        self.state().attempt_of(at(1, 0, 0))
    }

    pub fn is_running(&self) -> bool {
        self.attempt().is_some_and(Attempt::is_undisturbed)
    }

    pub fn is_moving(&self) -> bool {
        self.attempt().is_some_and(|attempt| attempt.current_move().is_some())
    }

    /// The machines of job 1, sorted by name.
    pub fn machines(&self) -> Vec<&str> {
        let workers = attempt_of(self).seats.iter().filter_map(|seat| self.state().worker(seat.worker));
        let mut names: Vec<&str> = workers.map(|worker| worker.spec.name.as_str()).collect();
        names.sort_unstable();
        names
    }

    pub fn decision(&self, pool: &str) -> &PoolDecision {
        self.decision.pools.iter().find(|it| it.pool == pool).expect("the leader has decided")
    }

    pub fn apply(&mut self, command: Command) -> Reply {
        self.test.tick = self.partition.as_ref().map_or(self.now, |it| it.since) - self.stood_ms;
        let applied = self.test.apply(command);
        self.leader.step(self.now, Input::Delta(Box::new(self.state().delta(&applied.changes))));
        applied.reply
    }

    fn pass_second(&mut self) {
        self.now += 1_000;
        self.leader.step(self.now, Input::Fleet(Box::new(self.fleet.clone())));
        for pool in [METAL, SPOT] {
            let group = self.groups.get_mut(pool).expect("each pool has a group");
            let joining = group.finish_boots(self.now, pool);
            self.leader.step(self.now, Input::Group { pool: pool.to_owned(), report: group.report() });
            joining.into_iter().for_each(|spec| self.join(spec));
        }
        for worker in self.running_workers() {
            let held = self.state().tokens_of(worker).to_vec();
            self.leader
                .step(self.now, Input::Heartbeat { session: SessionId(worker.0), seq: self.now, held });
        }
        self.settle();
        let placed: Vec<Attempt> = self.state().live().filter(|it| it.started.is_none()).cloned().collect();
        placed.iter().for_each(|attempt| self.report(attempt, &ReportKind::Running));
    }

    fn running_workers(&self) -> Vec<WorkerId> {
        let running =
            self.state().workers().filter(|it| self.groups[it.spec.pool.as_str()].has(&it.spec.name));
        running.map(|worker| worker.id).collect()
    }

    fn join(&mut self, spec: WorkerSpec) {
        let reply =
            self.apply(Command::Register { spec: Box::new(spec), incarnation: boot(), held: Vec::new() });
        let Reply::Registered { worker } = reply else { panic!("{reply:?}") };
        self.connect(worker);
    }

    /// A session has the number of its worker.
    fn connect(&mut self, worker: WorkerId) {
        let session = SessionId(worker.0);
        self.leader
            .step(self.now, Input::SessionOpened { session, worker, incarnation: boot(), held: Vec::new() });
    }

    fn report(&mut self, attempt: &Attempt, kind: &ReportKind) {
        for (rank, seat) in (0..).zip(&attempt.seats) {
            let reports = vec![Report { token: attempt.token, rank, at: attempt.at, kind: kind.clone() }];
            self.step(Input::Reports { session: SessionId(seat.worker.0), reports });
        }
    }

    fn step(&mut self, input: Input) {
        self.leader.step(self.now, input);
        self.settle();
    }

    /// Executes the outputs of the leader until it has no more.
    fn settle(&mut self) {
        loop {
            let outputs = self.leader.step(self.now, Input::Tick);
            if outputs.is_empty() {
                return;
            }
            outputs.into_iter().for_each(|output| self.execute(output));
        }
    }

    fn execute(&mut self, output: Output) {
        match output {
            Output::Propose { id, commands } => match &mut self.partition {
                Some(partition) => partition.proposals.push((id, commands)),
                None => self.commit(id, commands),
            },
            Output::Confirm { batch } => {
                self.leader.step(self.now, Input::Confirmed { batch, ok: self.partition.is_none() });
            }
            Output::Signals(signals) => self.decision = signals.decision,
            Output::Drive { pool, order, .. } => {
                let group = self.groups.get_mut(pool.as_str()).expect("each pool has a group");
                group.execute(self.now, &pool, &order);
            }
            Output::Instruct { .. } | Output::Close { .. } => {}
        }
    }

    fn commit(&mut self, id: u64, commands: Vec<Command>) {
        let replies = commands.into_iter().map(|command| self.apply(command)).collect();
        self.leader.step(self.now, Input::Proposed { id, replies: Some(replies) });
    }
}

fn attempt_of(cluster: &Cluster) -> &Attempt {
    cluster.attempt().expect("job 1 has a live attempt")
}

/// No machine reboots.
fn boot() -> Incarnation {
    Incarnation("first".to_owned())
}
