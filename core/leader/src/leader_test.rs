//! Tests of the leader with a real state. Its proposals are applied at once, and its instructions to workers
//! are recorded.

use crate::{Input, Leader, Output, SessionId, Signals};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{AttemptState, Outcome};
use muster_model::time::Tick;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::lease::{LEADER_LEASE_MS, LEASE_DEFAULT_MS, LEASE_MS, leader_lease_ms};
use muster_model::workers::worker::Incarnation;
use muster_scheduler::autoscale::Order;
use muster_state::test_state::{TestJob, TestState, at, worker_spec};

pub(crate) struct Rig {
    pub test: TestState,
    pub leader: Leader,
    pub now: u64,
    /// Instructions to workers, each with its session.
    pub told: Vec<(u64, Instruction)>,
    /// Sessions that the leader closed.
    closed: Vec<u64>,
    pub proposed: Vec<Command>,
    /// The last scaling targets.
    pub signals: Option<Signals>,
    /// Orders to providers: pool, generation and order.
    pub orders: Vec<(String, u64, Order)>,
    /// If set, leadership checks are collected here and get no answer.
    pub open_checks: Option<Vec<u64>>,
}

impl Rig {
    pub fn new() -> Self {
        let test = TestState::with_worker(0);
        let mut leader = Leader::new();
        leader.step(0, Input::Elected { term: 1, state: Box::new(test.state.full_delta()) });
        Self {
            test,
            leader,
            now: 0,
            told: Vec::new(),
            closed: Vec::new(),
            proposed: Vec::new(),
            signals: None,
            orders: Vec::new(),
            open_checks: None,
        }
    }

    pub fn apply(&mut self, command: Command) {
        let applied = self.test.apply(command);
        let delta = Box::new(self.test.state.delta(&applied.changes));
        self.step(Input::Delta(delta));
    }

    fn register(&mut self, incarnation: &str) {
        let incarnation = Incarnation(incarnation.to_owned());
        self.apply(Command::Register {
            spec: Box::new(worker_spec("w1", 8, 0)),
            incarnation,
            held: Vec::new(),
        });
    }

    fn open(&mut self, session: u64, incarnation: &str) {
        self.open_of(1, session, incarnation);
    }

    pub fn open_of(&mut self, worker: u64, session: u64, incarnation: &str) {
        let (session, worker) = (SessionId(session), WorkerId(worker));
        let incarnation = Incarnation(incarnation.to_owned());
        self.step(Input::SessionOpened { session, worker, incarnation, held: Vec::new() });
    }

    pub fn beat(&mut self, session: u64, held: &[u64]) {
        let held = held.iter().map(|t| Token(*t)).collect();
        self.step(Input::Heartbeat { session: SessionId(session), seq: self.now, held });
    }

    pub fn step(&mut self, input: Input) {
        self.leader.step(self.now, input);
        self.settle();
    }

    pub fn settle(&mut self) {
        let outputs = self.leader.step(self.now, Input::Tick);
        for output in outputs {
            match output {
                Output::Propose { id, commands } => {
                    for command in commands {
                        self.proposed.push(command.clone());
                        self.apply(command);
                    }
                    self.step(Input::Proposed { id, replies: Some(Vec::new()) });
                }
                Output::Instruct { session, instructions } => {
                    self.told.extend(instructions.into_iter().map(|i| (session.0, i)));
                }
                Output::Close { session } => self.closed.push(session.0),
                Output::Confirm { batch } => match &mut self.open_checks {
                    Some(open) => open.push(batch),
                    None => self.step(Input::Confirmed { batch, ok: true }),
                },
                Output::Signals(signals) => self.signals = Some(*signals),
                Output::Drive { pool, generation, order } => self.orders.push((pool, generation, order)),
            }
        }
    }

    /// Tokens of the start instructions that were sent on this session.
    fn started(&self, session: u64) -> Vec<u64> {
        let start = |(to, i): &(u64, Instruction)| match i {
            Instruction::Start(order) if *to == session => Some(order.token.0),
            _ => None,
        };
        self.told.iter().filter_map(start).collect()
    }

    /// Tokens of attempts that the leader itself reported as ended, because their lease expired.
    fn given_up(&self) -> Vec<u64> {
        let reports = self.proposed.iter().filter_map(|c| match c {
            Command::Reports { reports, .. } => Some(reports),
            _ => None,
        });
        let fenced = reports
            .flatten()
            .filter(|r| matches!(&r.kind, ReportKind::Ended { outcome, .. } if *outcome == Outcome::Fenced));
        fenced.map(|r| r.token.0).collect()
    }
}

#[test]
fn tick_advances_with_the_clock_while_the_log_is_idle() {
    let mut rig = Rig::new();
    for _ in 0..36_000 {
        rig.now += 100;
        rig.step(Input::Tick);
    }
    assert_eq!(rig.leader.tick(rig.now), Tick(3_600_000));
    let early = rig.proposed.iter().find(|c| matches!(c, Command::Retire { before } if *before > Tick(0)));
    assert_eq!(early, None);
}

/// Entries that were proposed before the term can have a later tick than the next ones. The tick of
/// the log then stops until the new entries have passed it.
#[test]
fn tick_continues_from_the_last_log_entry() {
    let mut rig = Rig::new();
    rig.test.tick = 5_000;
    rig.register("b");
    rig.now = 3_000;
    rig.step(Input::Tick);
    assert_eq!(rig.leader.tick(rig.now), Tick(8_000));

    rig.register("c");

    assert_eq!(rig.leader.tick(rig.now + 100), Tick(5_100));
}

#[test]
fn incarnation_change_ends_old_attempts_when_their_lease_expires() {
    let mut rig = Rig::new();
    rig.open(1, "a");
    rig.now = 1_000;
    rig.beat(1, &[]);
    rig.test.submit(&TestJob::new().task(&[]));
    let job = at(1, 0, 0);
    rig.leader.step(1_000, Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
    rig.beat(1, &[]);
    let token = rig.test.state.attempt_of(job).expect("placed").token.0;
    assert_eq!(rig.started(1), [token]);

    // A new incarnation registers before the worker reports the attempt.
    rig.now = 2_000;
    rig.register("b");
    rig.open(2, "b");
    while rig.now < 1_000 + leader_lease_ms(LEASE_DEFAULT_MS) {
        rig.beat(2, &[]);
        assert_eq!(rig.given_up(), [0_u64; 0], "at {}", rig.now);
        rig.now += 400;
    }
    rig.now = 1_001 + leader_lease_ms(LEASE_DEFAULT_MS);
    rig.beat(2, &[]);

    assert_eq!(rig.closed, [1]);
    assert_eq!(rig.given_up(), [token]);
    // The next attempt starts on the new incarnation.
    let next = rig.test.state.attempt_of(job).expect("placed again").token.0;
    assert_eq!(rig.started(2), [next]);
}

#[test]
fn registration_of_an_old_incarnation_closes_only_the_session() {
    let mut rig = Rig::new();
    rig.register("b");
    rig.open(2, "b");
    rig.test.submit(&TestJob::new().task(&[]));
    rig.leader.step(0, Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
    rig.beat(2, &[]);
    let token = rig.test.state.attempt_of(at(1, 0, 0)).expect("placed").token.0;
    rig.beat(2, &[token]);

    // A delayed registration of the old incarnation arrives, and its session opens.
    rig.register("a");
    rig.open(3, "a");
    rig.register("b");
    // A session of the old incarnation that opens even later does not replace the current session.
    rig.open(5, "b");
    rig.open(4, "a");
    for _ in 0..20 {
        rig.now += 2_000;
        rig.beat(5, &[token]);
    }

    assert_eq!(rig.closed, [2, 3, 4]);
    assert_eq!(rig.given_up(), [0_u64; 0]);
    assert_eq!(rig.test.state.attempt_of(at(1, 0, 0)).map(|a| a.token), Some(Token(token)));
    assert!(matches!(rig.told.last(), Some((5, Instruction::Renewed { .. }))));
}

/// Members forward all their sessions to a new leader, in any order. A half-open session can be the last one.
#[test]
fn instructions_use_the_session_of_the_last_heartbeat() {
    let mut rig = Rig::new();
    rig.open(2, "a");
    rig.open(1, "a");
    rig.beat(2, &[]);
    rig.test.submit(&TestJob::new().task(&[]));
    rig.leader.step(0, Input::Elected { term: 2, state: Box::new(rig.test.state.full_delta()) });
    rig.beat(2, &[]);
    let token = rig.test.state.attempt_of(at(1, 0, 0)).expect("placed").token.0;
    assert_eq!((rig.started(1), rig.started(2)), (vec![], vec![token]));

    rig.step(Input::SessionClosed { session: SessionId(1) });
    rig.now = 2_000;
    rig.beat(2, &[]);
    assert_eq!(rig.started(2), [token, token]);
    assert_eq!(rig.closed, [0_u64; 0]);
}

#[test]
fn lease_expiry_marks_a_silent_worker_as_lost() {
    let mut rig = Rig::new();
    rig.open(1, "a");
    rig.now = 700;
    rig.beat(1, &[]);
    let lost = |rig: &Rig| rig.proposed.iter().any(|c| matches!(c, Command::LoseWorker { .. }));
    while rig.now < 700 + LEADER_LEASE_MS {
        rig.settle();
        assert!(!lost(&rig), "at {}", rig.now);
        rig.now += 100;
    }
    rig.now = 701 + LEADER_LEASE_MS;
    rig.settle();
    assert!(lost(&rig));
}

#[test]
fn lease_starts_at_registration_before_the_first_heartbeat() {
    let mut rig = Rig::new();
    rig.now = LEADER_LEASE_MS + 1;
    rig.settle();
    let lost = |rig: &Rig| rig.proposed.iter().filter(|c| matches!(c, Command::LoseWorker { .. })).count();
    assert_eq!(lost(&rig), 1);

    for incarnation in ["a", "b"] {
        rig.now += 3_600_000;
        rig.register(incarnation);
        rig.now += LEADER_LEASE_MS;
        rig.settle();
        assert_eq!(lost(&rig), 1, "{incarnation}");
        rig.open(1, incarnation);
        rig.beat(1, &[]);
    }
}

/// If a heartbeat renewed a lease while the worker's loss is being committed, an attempt could run
/// for one lease longer than its grant. Found by the lease model (plant `renews-lost`).
#[test]
fn lease_is_not_renewed_while_the_worker_loss_is_pending() {
    let mut rig = Rig::new();
    rig.open(1, "a");
    rig.beat(1, &[]);
    // Only an attempt with the shortest lease ends with the loss of its worker.
    rig.test.submit(&TestJob::new().task(&[]).lease(LEASE_MS));
    rig.leader.step(0, Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
    rig.beat(1, &[]);
    let first = rig.test.state.attempt_of(at(1, 0, 0)).expect("placed").token.0;
    rig.told.clear();

    // The lease expires without a heartbeat. The loss is proposed, but not applied yet.
    rig.now = 1 + LEADER_LEASE_MS;
    let outputs = rig.leader.step(rig.now, Input::Tick);
    let proposed = |o: &Output| match o {
        Output::Propose { id, commands } if matches!(commands[..], [Command::LoseWorker { .. }]) => Some(*id),
        _ => None,
    };
    let id = outputs.iter().find_map(proposed).expect("given up");
    // The next heartbeat does not renew the lease, and granted attempts are not started.
    rig.beat(1, &[]);
    assert!(rig.told.is_empty(), "{:?}", rig.told);

    rig.apply(Command::LoseWorker { worker: WorkerId(1), incarnation: Incarnation("a".into()) });
    rig.step(Input::Proposed { id, replies: Some(Vec::new()) });
    rig.beat(1, &[]);

    assert_eq!(rig.closed, [1]);
    assert_eq!(rig.started(1), [0_u64; 0]);
    assert_ne!(rig.test.state.attempt_of(at(1, 0, 0)).map(|a| a.token.0), Some(first));
}

#[test]
fn worker_loss_with_unknown_outcome_is_proposed_again() {
    let mut rig = Rig::new();
    rig.open(1, "a");
    rig.beat(1, &[]);
    rig.now = 1 + LEADER_LEASE_MS;
    let outputs = rig.leader.step(rig.now, Input::Tick);
    let Some(Output::Propose { id, .. }) = outputs.first() else { panic!("{outputs:?}") };
    rig.leader.step(rig.now, Input::Proposed { id: *id, replies: None });
    rig.told.clear();
    rig.beat(1, &[]);
    assert!(rig.told.is_empty(), "{:?}", rig.told);

    rig.now += 1 + LEADER_LEASE_MS;
    rig.settle();

    assert!(rig.proposed.iter().any(|c| matches!(c, Command::LoseWorker { .. })));
}

/// A quorum's confirmation from an earlier term does not apply to the current term.
#[test]
fn quorum_confirmation_of_an_earlier_term_is_ignored() {
    let mut rig = Rig::new();
    rig.open(1, "a");
    rig.leader.step(0, Input::Heartbeat { session: SessionId(1), seq: 1, held: Vec::new() });
    let asked = rig.leader.step(0, Input::Tick);
    let Some(Output::Confirm { batch }) = asked.first() else { panic!("{asked:?}") };

    rig.leader.step(0, Input::Deposed);
    rig.leader.step(0, Input::Elected { term: 3, state: Box::new(rig.test.state.full_delta()) });
    rig.open(2, "a");
    rig.leader.step(0, Input::Heartbeat { session: SessionId(2), seq: 2, held: Vec::new() });
    rig.leader.step(0, Input::Tick);
    rig.leader.step(0, Input::Confirmed { batch: *batch, ok: true });
    let outputs = rig.leader.step(0, Input::Tick);

    assert!(!outputs.iter().any(|o| matches!(o, Output::Instruct { .. })), "{outputs:?}");
}

/// The log does not contain a rejected proposal. Its workers are not lost, and its reports are
/// proposed again.
#[test]
fn rejected_proposal_is_undone_and_its_reports_are_repeated() {
    let mut rig = Rig::new();
    rig.open(1, "a");
    rig.beat(1, &[]);
    rig.test.submit(&TestJob::new().task(&[]));
    rig.leader.step(0, Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
    rig.beat(1, &[]);
    let token = rig.test.state.attempt_of(at(1, 0, 0)).expect("placed").token;
    let report = Report { token, rank: 0, at: at(1, 0, 0), kind: ReportKind::Running };
    rig.leader.step(0, Input::Reports { session: SessionId(1), reports: vec![report.clone()] });
    let refuse = |rig: &mut Rig| {
        let outputs = rig.leader.step(rig.now, Input::Tick);
        let Some(Output::Propose { id, commands }) = outputs.first().cloned() else { panic!("{outputs:?}") };
        rig.leader.step(rig.now, Input::Refused { id });
        commands
    };
    assert!(
        matches!(&refuse(&mut rig)[..], [Command::Reports { reports, .. }] if *reports == [report.clone()])
    );
    rig.now = 1 + LEADER_LEASE_MS;
    let again = refuse(&mut rig);
    assert!(
        matches!(&again[..], [Command::LoseWorker { .. }, Command::Reports { reports, .. }] if *reports == [report])
    );
    rig.told.clear();

    rig.beat(1, &[token.0]);

    assert!(matches!(rig.told.first(), Some((1, Instruction::Renewed { .. }))), "{:?}", rig.told);
    assert!(!rig.proposed.iter().any(|command| matches!(command, Command::LoseWorker { .. })));
}

/// The loss of an old incarnation is pending. The state will reject it, because a new incarnation
/// has registered.
#[test]
fn lease_of_a_new_incarnation_is_renewed_while_the_old_loss_is_pending() {
    let mut rig = Rig::new();
    rig.register("a");
    rig.open(1, "a");
    rig.beat(1, &[]);
    rig.now = 1 + LEADER_LEASE_MS;
    let outputs = rig.leader.step(rig.now, Input::Tick);
    let Some(Output::Propose { id, commands }) = outputs.first().cloned() else { panic!("{outputs:?}") };
    assert!(matches!(commands[..], [Command::LoseWorker { .. }]), "{commands:?}");
    rig.leader.step(rig.now, Input::Proposed { id, replies: None });
    let renewed = |rig: &Rig, session: u64| {
        rig.told.iter().any(|(to, i)| *to == session && matches!(i, Instruction::Renewed { .. }))
    };
    rig.told.clear();

    rig.register("b");
    rig.open(2, "b");
    rig.beat(2, &[]);
    assert!(renewed(&rig, 2), "{:?}", rig.told);

    // If the old incarnation registers again, its pending loss can still be committed.
    rig.register("a");
    rig.open(3, "a");
    rig.beat(3, &[]);
    assert!(!renewed(&rig, 3), "{:?}", rig.told);
}

/// The report of the start is lost with an old leader, or the program ends before it is committed.
#[test]
fn storing_attempt_frees_its_resources_although_its_start_is_not_in_the_log() {
    let mut rig = Rig::new();
    rig.open(1, "a");
    rig.beat(1, &[]);
    let (request, spec) = (rig.test.request(), TestJob::new().task(&[]).bytes());
    rig.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
    let index = at(1, 0, 0);
    let attempt = rig.test.state.attempt_of(index).expect("placed");
    let (token, state) = (attempt.token, attempt.state);
    assert_eq!(state, AttemptState::Starting);
    let report = Report { token, rank: 0, at: index, kind: ReportKind::Storing };
    rig.step(Input::Reports { session: SessionId(1), reports: vec![report] });
    assert_eq!(rig.test.state.attempt(token).map(|attempt| attempt.state), Some(AttemptState::Storing));
    assert_eq!(rig.test.state.used(WorkerId(1)).cpu_milli, 0);
}
