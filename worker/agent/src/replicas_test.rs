//! Tests of replicas: reports of their health, the drain before a stop, and preemption notices.

use crate::Agent;
use crate::input::{Action, Adopted, Input, Instruction, Journaled, LaunchOrder, StartOrder};
use muster_model::command::ReportKind;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::services::service::{Health, HealthCheck, Listening, Protocol};
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};

const TOKEN: Token = Token(1);

fn at() -> IndexRef {
    IndexRef::new(JobId(1), TaskNo(0), 0)
}

/// An agent that runs this rank of a replica with 30 s each for drain and grace.
fn running(rank: u32) -> Agent {
    let health = HealthCheck { path: None, every_ms: 1, start_ms: 1, timeout_ms: 1, failures: 1 };
    let listening =
        Listening { port: None, protocol: Protocol::Http, health, drain_ms: 30_000, is_closed: false };

    let launch =
        LaunchOrder { signal: 15, grace_ms: 30_000, listening: Some(listening), ..LaunchOrder::default() };
    let order = StartOrder {
        at: at(),
        number: 1,
        rank,
        token: TOKEN,
        term: 1,
        heartbeat: 1,
        devices: vec![],
        launch,
    };
    let mut agent = Agent::new(vec![], Token(0), 0);
    agent.step(0, Input::SessionOpened);
    agent.step(0, Input::Instruction(Instruction::Start(Box::new(order))));
    agent.step(0, Input::Started { token: TOKEN });
    agent
}

fn ready() -> Input {
    Input::Health {
        token: TOKEN,
        health: Health::Ready { address: "h:1".to_owned(), doubt: None, access: None },
    }
}

fn serving() -> Agent {
    let mut agent = running(0);
    agent.step(0, ready());
    agent
}

fn stop(within_ms: Option<u64>) -> Input {
    Input::Instruction(Instruction::Stop { token: TOKEN, signal: 15, grace_ms: 30_000, within_ms })
}

fn notice(kind: NoticeKind, in_ms: Option<u64>) -> Input {
    Input::Notice(Notice { source: NoticeSource::Aws, kind, in_ms, detail: String::new(), drill: false })
}

/// The drains, stops and healths that follow an input.
fn step(agent: &mut Agent, now: u64, input: Input) -> String {
    let mut words = Vec::new();
    for action in agent.step(now, input) {
        match action {
            Action::Drain { .. } => words.push("drain".to_owned()),
            Action::Stop { grace_ms, .. } => words.push(format!("stop {grace_ms}")),
            Action::Report(reports) => words.extend(reports.iter().filter_map(|report| match &report.kind {
                ReportKind::Health(health) => format!("{health:?}").split(' ').next().map(str::to_owned),
                _ => None,
            })),
            _ => {}
        }
    }
    words.join(", ")
}

#[test]
fn replica_health_is_repeated_with_heartbeats_and_in_new_sessions() {
    let mut agent = running(0);
    assert_eq!(step(&mut agent, 10, ready()), "Ready");
    assert_eq!(step(&mut agent, 20, ready()), "");
    assert_eq!(step(&mut agent, 2_000, Input::Tick), "Ready");
    assert_eq!(step(&mut agent, 2_100, Input::SessionOpened), "Ready");
}

#[test]
fn replica_drains_before_its_signal() {
    let mut agent = serving();
    assert_eq!(step(&mut agent, 100, stop(None)), "drain, Draining");
    assert_eq!(step(&mut agent, 200, stop(None)), "");
    assert_eq!(step(&mut agent, 300, ready()), "");
    assert_eq!(step(&mut agent, 1_100, Input::Drained { token: TOKEN }), "stop 30000");
    assert_eq!(step(&mut agent, 1_200, stop(None)), "");
}

#[test]
fn replica_drain_ends_in_time_for_a_later_deadline() {
    let mut agent = serving();
    agent.step(0, Input::SessionClosed);
    agent.step(0, stop(None));
    assert_eq!(agent.next_wake(), Some(30_000));
    agent.step(1_000, stop(Some(11_000)));
    assert_eq!(agent.next_wake(), Some(7_000));
    assert_eq!(step(&mut agent, 7_000, Input::Tick), "stop 2500");
    assert_eq!(agent.next_wake(), None);
}

#[test]
fn replica_that_is_surplus_drains_for_longer() {
    let mut agent = serving();
    agent.step(0, Input::SessionClosed);
    agent.step(0, Input::Instruction(Instruction::ExtendDrain { token: TOKEN, drain_ms: 300_000 }));
    agent.step(0, stop(None));
    assert_eq!(agent.next_wake(), Some(300_000));
    agent.step(1_000, stop(Some(11_000)));
    assert_eq!(agent.next_wake(), Some(7_000));
}

#[test]
fn replica_that_never_was_ready_has_no_drain() {
    assert_eq!(step(&mut running(0), 100, stop(None)), "stop 30000, Draining");
}

#[test]
fn replica_serves_on_under_a_preemption_notice() {
    for (mut agent, leaves, expected) in [(serving(), 15_000, "drain"), (running(1), 24_000, "stop 3500")] {
        agent.step(0, Input::SessionClosed);
        assert_eq!(step(&mut agent, 0, notice(NoticeKind::Preemption, Some(30_000))), "");
        assert_eq!(step(&mut agent, 5_000, notice(NoticeKind::Preemption, Some(25_000))), "");
        assert_eq!(agent.next_wake(), Some(leaves));
        assert_eq!(step(&mut agent, leaves, Input::Tick), expected);
    }
}

#[test]
fn replica_stays_after_a_withdrawn_notice() {
    let mut agent = serving();
    agent.step(0, notice(NoticeKind::Preemption, Some(30_000)));
    agent.step(1_000, notice(NoticeKind::Withdrawn, None));
    assert_eq!(step(&mut agent, 60_000, Input::Tick), "Ready");
}

#[test]
fn replica_of_an_earlier_agent_drains_too() {
    let entry = Journaled { at: at(), number: 1, rank: 0, token: TOKEN, result: None, remnants: Vec::new() };
    let mut agent = Agent::new(vec![entry], TOKEN, 1);
    agent.adopt(
        0,
        &Adopted {
            token: TOKEN,
            signal: 15,
            grace_ms: 30_000,
            extends_grace: false,
            gpus: 0,
            settle_ms: None,
        },
    );
    agent.adopt_replica(TOKEN, 30_000, true);
    agent.step(0, Input::Started { token: TOKEN });
    assert_eq!(step(&mut agent, 0, Input::SessionOpened), "");
    assert_eq!(step(&mut agent, 100, stop(None)), "drain, Draining");
}
