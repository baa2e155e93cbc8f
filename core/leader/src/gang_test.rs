//! Tests of the leader's instructions to the workers of a gang.

use crate::leader_test::Rig;
use crate::{Input, SessionId};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::Token;
use muster_model::jobs::attempt::{Cause, Outcome, StopReason};
use muster_model::workers::instruction::Instruction;
use muster_model::workers::lease::{LEASE_DEFAULT_MS, leader_lease_ms};
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, at, stored, worker_spec};

/// Workers 1 and 2 with sessions 1 and 2, and the token of a gang that is placed on both.
fn gang() -> (Rig, u64) {
    gang_with(1_000)
}

/// A gang of which each rank asks for this many thousandths of a CPU.
fn gang_with(cpu_milli: u64) -> (Rig, u64) {
    let mut rig = Rig::new();
    let incarnation = Incarnation("a".to_owned());
    rig.apply(Command::Register { spec: Box::new(worker_spec("w2", 8, 0)), incarnation, held: Vec::new() });
    let job = rig.test.submit(&TestJob::new().task(&[]).cpus(cpu_milli).workers(2, 2));
    rig.leader.step(0, Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
    rig.open_of(1, 1, "a");
    rig.open_of(2, 2, "a");
    rig.beat(1, &[]);
    assert_eq!(rig.test.state.attempt_of(at(job, 0, 0)), None, "one worker is not enough");
    rig.beat(2, &[]);
    let token = rig.test.state.attempt_of(at(job, 0, 0)).expect("placed").token.0;
    (rig, token)
}

#[test]
fn gang_hosts_without_gpus_have_a_slot_for_each_whole_cpu() {
    for (cpu_milli, slots) in [(500, 1), (1_000, 1), (2_500, 2), (4_000, 4)] {
        let (rig, _) = gang_with(cpu_milli);
        let order = rig.told.iter().find_map(|(_, instruction)| match instruction {
            Instruction::Start(order) => order.launch.gang.clone(),
            _ => None,
        });
        let found: Vec<u32> = order.expect("a gang").hosts.iter().map(|host| host.slots).collect();
        assert_eq!(found, [slots, slots], "{cpu_milli}");
    }
}

fn report(rig: &mut Rig, session: u64, token: u64, kind: ReportKind) {
    let rank = session as u32 - 1;
    let report = Report { token: Token(token), rank, at: at(1, 0, 0), kind };
    rig.step(Input::Reports { session: SessionId(session), reports: vec![report] });
}

fn ended(outcome: Outcome) -> ReportKind {
    ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 1, remnants: Vec::new() }
}

/// Takes the new instructions about attempts, as text, each with its session.
fn told(rig: &mut Rig) -> Vec<(u64, String)> {
    let all = std::mem::take(&mut rig.told).into_iter().filter_map(|(session, instruction)| {
        let text = match instruction {
            Instruction::Start(order) => {
                let gang = order.launch.gang.expect("a gang");
                format!("start rank {} of {} on {}", order.rank, gang.hosts.len(), gang.port > 0)
            }
            Instruction::Stop { signal, grace_ms, .. } | Instruction::StopNow { signal, grace_ms, .. } => {
                format!("stop {signal} {grace_ms}")
            }
            Instruction::Checkpoint { .. } | Instruction::NoticeHeard | Instruction::Notice(_) => {
                "other".to_owned()
            }
            Instruction::Kill { .. } => "kill".to_owned(),
            Instruction::Settled { .. } => "settled".to_owned(),
            Instruction::Renewed { .. }
            | Instruction::Heard { .. }
            | Instruction::EventsSettled { .. }
            | Instruction::Probe { .. }
            | Instruction::Signal { .. }
            | Instruction::PrepareAll { .. }
            | Instruction::Repair(_)
            | Instruction::Peers { .. }
            | Instruction::Proceed { .. }
            | Instruction::AcceptCopies
            | Instruction::SignalPart { .. }
            | Instruction::TimeLimit { .. }
            | Instruction::SaveStacks { .. }
            | Instruction::StoreResults { .. }
            | Instruction::ExtendDrain { .. }
            | Instruction::LimitStoring { .. }
            | Instruction::AwaitSave { .. }
            | Instruction::LimitGrace { .. }
            | Instruction::GiveUpSave { .. }
            | Instruction::DiscardResults { .. }
            | Instruction::ResultsAnswer { .. }
            | Instruction::Drill(_) => return None,
        };
        Some((session, text))
    });
    all.collect()
}

fn lines(expected: &[(u64, &str)]) -> Vec<(u64, String)> {
    expected.iter().map(|(session, text)| (*session, (*text).to_owned())).collect()
}

#[test]
fn gang_starts_one_rank_on_each_worker_and_stops_all_after_a_failure() {
    let (mut rig, token) = gang();
    assert_eq!(told(&mut rig), lines(&[(1, "start rank 0 of 2 on true"), (2, "start rank 1 of 2 on true")]));
    report(&mut rig, 1, token, ReportKind::Running);
    report(&mut rig, 2, token, ReportKind::Running);
    assert_eq!(told(&mut rig), [], "what runs is not told again");

    report(&mut rig, 2, token, ended(Outcome::Exit(4)));
    assert_eq!(told(&mut rig), lines(&[(1, "stop 15 3000"), (2, "settled")]));
    rig.beat(2, &[]);
    assert_eq!(told(&mut rig), [], "its rank is over");
    rig.beat(2, &[token]);
    assert_eq!(told(&mut rig), lines(&[(2, "kill")]), "a rank that is over is not held any more");

    report(&mut rig, 1, token, ended(Outcome::Signal(15)));
    assert_eq!(told(&mut rig), lines(&[(1, "settled")]));
    let job = rig.test.state.job(muster_model::ids::JobId(1)).expect("there");
    assert_eq!(job.first_failure, Some(Cause::Exit(4)));
}

#[test]
fn gang_with_a_lost_worker_is_granted_again_only_after_all_ranks_ended() {
    let (mut rig, token) = gang();
    report(&mut rig, 1, token, ReportKind::Running);
    report(&mut rig, 2, token, ReportKind::Running);
    told(&mut rig);
    let mut stops = 0;
    while rig.now < leader_lease_ms(LEASE_DEFAULT_MS) + 5_000 {
        rig.now += 500;
        rig.beat(2, &[token]);
        let new: Vec<_> = told(&mut rig).into_iter().filter(|(session, _)| *session == 2).collect();
        assert!(new.iter().all(|(_, text)| text == "stop 15 3000"), "{new:?} at {}", rig.now);
        stops += new.len();
        assert_eq!(rig.test.state.attempt_of(at(1, 0, 0)).map(|a| a.token.0), Some(token), "at {}", rig.now);
    }
    assert!(stops > 0);
    report(&mut rig, 2, token, ended(Outcome::Signal(15)));
    assert_eq!(rig.test.state.attempt_of(at(1, 0, 0)), None, "it waits for a second worker");
    rig.apply(Command::Register {
        spec: Box::new(worker_spec("w1", 8, 0)),
        incarnation: Incarnation("a".to_owned()),
        held: Vec::new(),
    });
    rig.open_of(1, 3, "a");
    rig.beat(3, &[]);
    rig.beat(2, &[]);
    let again = rig.test.state.attempt_of(at(1, 0, 0)).expect("placed again");
    assert!(again.token.0 > token);
}

#[test]
fn stop_of_a_gang_waits_for_saves_only_while_all_ranks_can_have_a_part() {
    for has_part in [true, false] {
        let mut rig = Rig::new();
        for name in ["w1", "w2"] {
            let spec = worker_spec(name, 8, 0);
            let incarnation = Incarnation("a".to_owned());
            rig.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        }
        let job = rig.test.submit(&TestJob::new().task(&[]).workers(2, 2).watch());
        let token = rig.test.gang(at(job, 0, 0), &[1, 2]).expect("placed");
        rig.leader.step(0, Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
        for session in [1, 2] {
            rig.open_of(session, session, "a");
            rig.beat(session, &[token]);
            report(&mut rig, session, token, ReportKind::Running);
        }
        // Whether each stop of the first rank may wait.
        let waits = |rig: &mut Rig| -> Vec<bool> {
            let told = std::mem::take(&mut rig.told).into_iter().filter(|(session, _)| *session == 1);
            let waits = told.filter_map(|(_, instruction)| match instruction {
                Instruction::Stop { .. } => Some(true),
                Instruction::StopNow { .. } => Some(false),
                _ => None,
            });
            waits.collect()
        };
        rig.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Hold });
        assert_eq!(waits(&mut rig), [true]);
        if has_part {
            report(&mut rig, 2, token, ReportKind::Saved(stored(10, 2)));
        }
        report(&mut rig, 2, token, ended(Outcome::Signal(15)));
        waits(&mut rig);
        rig.beat(1, &[token]);
        assert_eq!(waits(&mut rig), [has_part]);
    }
}
