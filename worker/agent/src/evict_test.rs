//! Tests of evictions: which attempts are asked to save, how long their grace period is, and what
//! the coordinator is told.

use crate::Agent;
use crate::evict::REPORT_MS;
use crate::input::{Action, Adopted, Input, Instruction, Journaled, LaunchOrder, StartOrder};
use muster_model::command::ReportKind;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Outcome, TERM_TO_KILL_MS};
use muster_model::jobs::checkpoint::{Part, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::jobs::placement::WHOLE;
use muster_model::workers::instruction::DeviceOrder;
use muster_model::workers::lease::RENEW_MS;
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};

const SAVE: i32 = 10;

fn notice(kind: NoticeKind, in_ms: Option<u64>) -> Notice {
    Notice { source: NoticeSource::Aws, kind, in_ms, detail: "spot".to_owned(), drill: false }
}

fn going(in_ms: u64) -> Input {
    Input::Notice(notice(NoticeKind::Preemption, Some(in_ms)))
}

fn start(token: u64, gpus: u16, watched: bool) -> Input {
    let checkpoint =
        CheckpointSpec { watch: watched.then(|| "checkpoint-*".into()), ..CheckpointSpec::default() };
    Input::Instruction(Instruction::Start(Box::new(StartOrder {
        at: IndexRef::new(JobId(1), TaskNo(0), u32::try_from(token).expect("small")),
        number: 1,
        rank: 0,
        token: Token(token),
        term: 1,
        heartbeat: 1,
        devices: (0..gpus).map(|n| DeviceOrder { uuid: n.to_string(), milli: WHOLE, memory: 0 }).collect(),
        launch: LaunchOrder {
            signal: SAVE,
            grace_ms: 60_000,
            cpu_milli: 1_000,
            checkpoint,
            ..LaunchOrder::default()
        },
    })))
}

/// An agent with a session since 1000 ms that runs tokens 1, 2 … with these numbers of GPUs.
fn running(gpus: &[u16]) -> Agent {
    let mut agent = Agent::new(vec![], Token(0), 0);
    agent.step(1_000, Input::SessionOpened);
    for (token, gpus) in (1..).zip(gpus) {
        agent.step(1_000, start(token, *gpus, false));
        agent.step(1_000, Input::Started { token: Token(token) });
    }
    agent
}

fn saved(token: u64, took_ms: u64) -> Input {
    let saved = Saved {
        step: 1,
        part: Part::default(),
        single: false,
        took_ms,
        mark: Default::default(),
        grade: Default::default(),
        scores: None,
        results: Default::default(),
    };
    Input::Saved { token: Token(token), saved }
}

/// (token, signal, grace period, deadline) of the stops.
fn stops(actions: &[Action]) -> Vec<(u64, i32, u64, Option<u64>)> {
    let stop = |action: &Action| match action {
        Action::Stop { token, signal, grace_ms, deadline, .. } => {
            Some((token.0, *signal, *grace_ms, *deadline))
        }
        _ => None,
    };
    actions.iter().filter_map(stop).collect()
}

/// Kind and remaining time of the notices that are sent.
fn sent_notices(actions: &[Action]) -> Vec<(NoticeKind, Option<u64>)> {
    let notice = |action: &Action| match action {
        Action::Notice(notice) => Some((notice.kind, notice.in_ms)),
        _ => None,
    };
    actions.iter().filter_map(notice).collect()
}

fn outcomes(actions: &[Action]) -> Vec<Outcome> {
    let reports = actions.iter().filter_map(|action| match action {
        Action::Report(reports) => Some(reports),
        _ => None,
    });
    let ended = reports.flatten().filter_map(|report| match &report.kind {
        ReportKind::Ended { outcome, .. } => Some(outcome.clone()),
        _ => None,
    });
    ended.collect()
}

#[test]
fn preemption_notice_is_reported_and_evicts_at_once() {
    let mut agent = running(&[1]);
    let actions = agent.step(10_000, going(30_000));
    assert!(matches!(actions[0], Action::Notice(_)), "the coordinator hears it first: {actions:?}");
    assert_eq!(sent_notices(&actions), [(NoticeKind::Preemption, Some(30_000))]);
    let room = 30_000 - TERM_TO_KILL_MS - REPORT_MS;
    assert_eq!(stops(&actions), [(1, SAVE, room, Some(40_000))]);
    // A slightly earlier deadline is the same notice. A much earlier one is a new notice.
    assert_eq!(agent.step(10_500, going(29_000)), []);
    let actions = agent.step(11_000, going(5_000));
    assert_eq!(sent_notices(&actions), [(NoticeKind::Preemption, Some(5_000))]);
    assert_eq!(stops(&actions), [(1, SAVE, 2_500, Some(16_000))]);
    // A later deadline is ignored.
    assert_eq!(agent.step(11_100, going(60_000)), []);
}

#[test]
fn eviction_saves_most_unsaved_work_first() {
    let mut agent = running(&[0, 2, 1, 8]);
    for (token, took) in [(1, 1_000), (2, 4_000), (3, 4_000), (4, 20_000)] {
        agent.step(2_000, saved(token, took));
    }
    agent.step(3_500, saved(2, 4_000));
    let actions = agent.step(4_000, going(12_500));
    // 10 s are left for saving. The save of the attempt with 8 GPUs does not fit. The others are
    // ordered by GPU time since the last save.
    let by_token: Vec<(u64, i32)> = stops(&actions).iter().map(|s| (s.0, s.1)).collect();
    assert_eq!(by_token, [(4, 15), (3, SAVE), (2, SAVE), (1, SAVE)]);
    let ended: Vec<u64> = stops(&actions).iter().filter(|s| s.1 == 15).map(|s| s.2).collect();
    assert_eq!(ended, [0], "ended at once");

    let mut agent = running(&[2, 1]);
    agent.step(2_000, saved(1, 6_000));
    agent.step(2_000, saved(2, 6_000));
    let actions = agent.step(4_000, going(12_500));
    let signals: Vec<(u64, i32)> = stops(&actions).iter().map(|s| (s.0, s.1)).collect();
    assert_eq!(signals, [(1, SAVE), (2, 15)], "two saves of 6 s do not fit 10 s together");
}

#[test]
fn grace_period_depends_on_the_notice_deadline() {
    let mut agent = running(&[1]);
    let actions = agent.step(4_000, Input::Notice(notice(NoticeKind::Preemption, None)));
    assert_eq!(stops(&actions), [(1, SAVE, 60_000, None)]);
    let mut agent = running(&[1]);
    assert_eq!(stops(&agent.step(4_000, going(3_000))), [(1, SAVE, 500, Some(7_000))]);
    let mut agent = running(&[1]);
    assert_eq!(stops(&agent.step(4_000, going(0))), [(1, 15, 0, Some(4_000))]);
}

#[test]
fn grace_period_is_shorter_for_watched_checkpoints() {
    let mut agent = Agent::new(vec![], Token(0), 0);
    agent.step(1_000, Input::SessionOpened);
    agent.step(1_000, start(1, 1, true));
    agent.step(1_000, Input::Started { token: Token(1) });
    agent.step(2_000, saved(1, 4_000));
    assert_eq!(stops(&agent.step(4_000, going(12_500))), [(1, SAVE, 6_000, Some(16_500))]);
}

#[test]
fn stop_waits_for_a_watched_save_if_the_grace_period_stays_complete() {
    let mut agent = Agent::new(vec![], Token(0), 0);
    agent.step(1_000, Input::SessionOpened);
    agent.step(1_000, start(1, 1, true));
    agent.step(1_000, Input::Started { token: Token(1) });
    let wait = |mut agent: Agent, input| match &agent.step(4_000, input)[..] {
        [.., Action::Stop { grace_ms, wait_ms, .. }] => (*grace_ms, *wait_ms),
        other => panic!("{other:?}"),
    };
    let (token, signal, grace_ms) = (Token(1), SAVE, 60_000);
    let stop = |within_ms| Input::Instruction(Instruction::Stop { token, signal, grace_ms, within_ms });
    for (input, expected) in [
        (going(122_500), (60_000, Some(60_000))),
        (going(32_500), (30_000, Some(0))),
        (going(3_600_000), (60_000, Some(300_000))),
        (stop(Some(72_500)), (60_000, Some(10_000))),
        // Without a deadline, at most `settle`.
        (stop(None), (60_000, Some(5_000))),
        (
            Input::Instruction(Instruction::StopNow { token, signal, grace_ms, within_ms: None }),
            (60_000, None),
        ),
    ] {
        assert_eq!(wait(agent.clone(), input), expected);
    }
    // The last save took 20 s to store, and the next one may take as long.
    let mut measured = agent.clone();
    measured.step(3_000, saved(1, 20_000));
    assert_eq!(wait(measured, going(122_500)), (60_000, Some(40_000)));
    // Nothing can be committed without a session.
    agent.step(3_000, Input::SessionClosed);
    assert_eq!(wait(agent, going(122_500)), (60_000, None));
}

#[test]
fn withdrawn_notice_does_not_shorten_the_wait_for_a_watched_save() {
    let mut agent = Agent::new(vec![], Token(0), 0);
    agent.step(1_000, Input::SessionOpened);
    agent.step(1_000, start(1, 1, true));
    agent.step(1_000, Input::Started { token: Token(1) });
    let (token, signal, grace_ms) = (Token(1), SAVE, 60_000);
    let stop = |within_ms| Input::Instruction(Instruction::Stop { token, signal, grace_ms, within_ms });
    // The notice is that of another worker of the gang.
    assert_eq!(stops(&agent.step(2_000, stop(Some(182_500)))).len(), 1);
    assert_eq!(stops(&agent.step(4_000, stop(None))), [], "it is withdrawn");
    assert_eq!(stops(&agent.step(6_000, stop(Some(100_000)))).len(), 1, "the next one comes sooner");
}

#[test]
fn stop_waits_for_a_watched_save_of_an_adopted_attempt() {
    let at = IndexRef::new(JobId(1), TaskNo(0), 1);
    let journaled = Journaled { at, number: 1, rank: 0, token: Token(1), result: None, remnants: Vec::new() };
    let mut agent = Agent::new(vec![journaled], Token(1), 1);
    let adopted = Adopted {
        token: Token(1),
        signal: 0,
        grace_ms: 60_000,
        extends_grace: false,
        gpus: 1,
        settle_ms: Some(5_000),
    };
    agent.adopt(1_000, &adopted);
    agent.step(1_000, Input::Started { token: Token(1) });
    agent.step(1_000, Input::SessionOpened);
    let order =
        Instruction::Stop { token: Token(1), signal: SAVE, grace_ms: 60_000, within_ms: Some(72_500) };
    let waits = |actions: Vec<Action>| {
        actions.into_iter().find_map(|action| match action {
            Action::Stop { wait_ms, .. } => Some(wait_ms),
            _ => None,
        })
    };
    assert_eq!(waits(agent.clone().step(4_000, Input::Instruction(order))), Some(Some(10_000)));
    // The machine's own notice stops it too.
    assert_eq!(waits(agent.step(4_000, going(72_500))), Some(Some(10_000)));
}

#[test]
fn stop_without_a_wait_replaces_one_that_waits_for_a_save() {
    let mut agent = Agent::new(vec![], Token(0), 0);
    agent.step(1_000, Input::SessionOpened);
    agent.step(1_000, start(1, 1, true));
    agent.step(1_000, Input::Started { token: Token(1) });
    let (token, signal, grace_ms, within_ms) = (Token(1), SAVE, 60_000, None);
    let stop = || Input::Instruction(Instruction::Stop { token, signal, grace_ms, within_ms });
    assert_eq!(stops(&agent.step(2_000, stop())).len(), 1);
    assert_eq!(stops(&agent.step(4_000, stop())), [], "it is repeated");
    let now = Instruction::StopNow { token, signal, grace_ms, within_ms };
    assert_eq!(stops(&agent.step(4_100, Input::Instruction(now))), [(1, SAVE, 60_000, None)]);
}

#[test]
fn preemption_notice_is_repeated_until_acknowledged() {
    let mut agent = running(&[]);
    agent.step(1_500, going(60_000));
    assert_eq!(agent.step(1_600, Input::Instruction(Instruction::NoticeHeard)), []);
    assert_eq!(
        sent_notices(&agent.step(1_000 + RENEW_MS, Input::Tick)),
        [(NoticeKind::Preemption, Some(58_500))],
        "an answer that comes too soon may be one to something older"
    );
    agent.step(1_500 + RENEW_MS, Input::Instruction(Instruction::NoticeHeard));
    assert_eq!(sent_notices(&agent.step(1_000 + 2 * RENEW_MS, Input::Tick)), []);
    // Another session may belong to another leader.
    agent.step(6_000, Input::SessionClosed);
    assert_eq!(
        sent_notices(&agent.step(7_000, Input::SessionOpened)),
        [(NoticeKind::Preemption, Some(54_500))]
    );
}

#[test]
fn eviction_starts_without_a_session() {
    let mut agent = running(&[1]);
    agent.step(2_000, Input::SessionClosed);
    let actions = agent.step(3_000, going(30_000));
    assert_eq!((sent_notices(&actions).len(), stops(&actions).len()), (0, 1));
    assert_eq!(
        sent_notices(&agent.step(4_000, Input::SessionOpened)),
        [(NoticeKind::Preemption, Some(29_000))]
    );
}

#[test]
fn preempted_worker_refuses_starts_and_reports_evicted() {
    let mut agent = running(&[1]);
    agent.step(2_000, going(30_000));
    let actions = agent.step(2_100, start(7, 1, false));
    assert_eq!(outcomes(&actions), [Outcome::Evicted]);
    assert!(!actions.iter().any(|a| matches!(a, Action::Launch { .. })), "{actions:?}");
    let ended = |code| Input::Ended {
        token: Token(1),
        outcome: Outcome::Exit(code),
        artifacts: vec![],
        ran_ms: 1,
        remnants: Vec::new(),
    };
    assert_eq!(outcomes(&agent.clone().step(2_200, ended(0))), [Outcome::Exit(0)]);
    assert_eq!(outcomes(&agent.step(2_200, ended(1))), [Outcome::Evicted]);
}

#[test]
fn sigterm_to_agent_and_tasks_together_is_an_eviction() {
    let mut agent = running(&[1]);
    // The processes of the task have ended before the agent learns of the signal.
    agent.step(2_000, Input::Storing { token: Token(1) });
    let ended = |signal| Input::Ended {
        token: Token(1),
        outcome: Outcome::Signal(signal),
        artifacts: vec![],
        ran_ms: 1,
        remnants: Vec::new(),
    };
    assert_eq!(outcomes(&agent.clone().step(2_100, ended(15))), [Outcome::Signal(15)]);
    agent.step(2_100, Input::Notice(notice(NoticeKind::Preemption, None)));
    assert_eq!(outcomes(&agent.clone().step(2_200, ended(11))), [Outcome::Signal(11)]);
    assert_eq!(outcomes(&agent.step(2_200, ended(15))), [Outcome::Evicted]);
}

#[test]
fn withdrawn_notice_is_reported_and_allows_starts() {
    let mut agent = running(&[]);
    agent.step(2_000, going(30_000));
    let actions = agent.step(2_500, Input::Notice(notice(NoticeKind::Withdrawn, None)));
    assert_eq!(sent_notices(&actions), [(NoticeKind::Withdrawn, None)]);
    let actions = agent.step(2_600, start(7, 1, false));
    assert!(actions.iter().any(|a| matches!(a, Action::Launch { .. })), "{actions:?}");
    // An operator's withdrawal that does not name the notice ends it only after its acknowledgement.
    let mut agent = running(&[]);
    agent.step(1_000, going(30_000));
    let withdrawn = || Input::Instruction(Instruction::Notice(notice(NoticeKind::Withdrawn, None)));
    agent.step(2_000, withdrawn());
    assert_eq!(sent_notices(&agent.step(3_000, Input::Tick)), [(NoticeKind::Preemption, Some(28_000))]);
    agent.step(3_100, Input::Instruction(Instruction::NoticeHeard));
    agent.step(3_200, withdrawn());
    let actions = agent.step(3_300, start(7, 1, false));
    assert!(actions.iter().any(|a| matches!(a, Action::Launch { .. })), "{actions:?}");
}

#[test]
fn withdrawal_ends_the_unacknowledged_notice_that_it_names() {
    let mut agent = running(&[]);
    agent.step(1_000, going(30_000));
    agent.step(1_500, Input::Instruction(Instruction::Notice(notice(NoticeKind::Withdrawn, Some(29_600)))));
    let actions = agent.step(1_600, start(7, 1, false));
    assert!(actions.iter().any(|a| matches!(a, Action::Launch { .. })), "{actions:?}");
    assert_eq!(sent_notices(&agent.step(3_000, Input::Tick)), []);
}

#[test]
fn advice_notice_stops_nothing() {
    let mut agent = running(&[1]);
    let actions = agent.step(2_000, Input::Notice(notice(NoticeKind::Advice, None)));
    assert_eq!((sent_notices(&actions), stops(&actions)), (vec![(NoticeKind::Advice, None)], vec![]));
    assert_eq!(stops(&agent.step(3_000, going(30_000))).len(), 1, "and then it goes");
}

#[test]
fn operator_notice_evicts_and_is_not_reported_back() {
    let mut agent = running(&[1]);
    let told = Instruction::Notice(notice(NoticeKind::Preemption, Some(12_500)));
    let actions = agent.step(2_000, Input::Instruction(told));
    assert_eq!((sent_notices(&actions), stops(&actions)), (vec![], vec![(1, SAVE, 10_000, Some(14_500))]));
    // The leader's own order for the same notice, and its repetitions, change nothing.
    let order = |agent: &mut Agent, now, within_ms| {
        let token = Token(1);
        let stop = Instruction::Stop { token, signal: SAVE, grace_ms: 60_000, within_ms };
        stops(&agent.step(now, Input::Instruction(stop)))
    };
    assert_eq!(order(&mut agent, 2_050, Some(12_450)), []);
    assert_eq!(order(&mut agent, 4_050, Some(10_450)), []);
    assert_eq!(order(&mut agent, 4_100, Some(5_000)), [(1, SAVE, 2_500, Some(9_100))], "sooner does");
    assert_eq!(
        order(&mut agent, 20_000, Some(0)),
        [(1, 15, 0, Some(20_000))],
        "and so does one that should be over"
    );
}

#[test]
fn stop_order_cuts_grace_to_the_remaining_time() {
    let mut agent = running(&[1, 1]);
    let stop = |token| {
        let token = Token(token);
        Input::Instruction(Instruction::Stop {
            token,
            signal: SAVE,
            grace_ms: 60_000,
            within_ms: Some(30_000),
        })
    };
    assert_eq!(stops(&agent.step(2_000, stop(1))), [(1, SAVE, 27_500, Some(32_000))]);
    agent.step(2_000, saved(2, 40_000));
    assert_eq!(stops(&agent.step(2_000, stop(2))), [(2, 15, 0, Some(32_000))], "its save takes longer");
}

#[test]
fn withdrawn_notice_removes_the_deadline_of_an_attempt_that_stores_its_results() {
    let mut agent = running(&[1]);
    let order = |within_ms| {
        Input::Instruction(Instruction::Stop { token: Token(1), signal: SAVE, grace_ms: 60_000, within_ms })
    };
    let operator = |kind, in_ms| {
        let notice = Notice { source: NoticeSource::Operator, ..notice(kind, in_ms) };
        Input::Instruction(Instruction::Notice(notice))
    };
    assert_eq!(stops(&agent.step(2_000, operator(NoticeKind::Preemption, Some(15_000)))).len(), 1);
    agent.step(3_000, Input::Storing { token: Token(1) });
    // Nothing runs any more, so only the deadline matters.
    let deadlines = |actions: &[Action]| stops(actions).iter().map(|stop| stop.3).collect::<Vec<_>>();
    assert_eq!(deadlines(&agent.step(3_500, order(Some(13_500)))), [Some(17_000)]);
    assert_eq!(deadlines(&agent.step(4_000, operator(NoticeKind::Withdrawn, None))), [None]);
    // Another worker of the gang still has a notice, which is then withdrawn too.
    assert_eq!(deadlines(&agent.step(5_000, order(Some(10_000)))), [Some(15_000)]);
    assert_eq!(deadlines(&agent.step(6_000, order(None))), [None]);
    // The notice of the machine itself.
    agent.step(7_000, going(20_000));
    assert_eq!(deadlines(&agent.step(7_500, order(None))), [Some(27_000)]);
    assert_eq!(deadlines(&agent.step(8_000, Input::Notice(notice(NoticeKind::Withdrawn, None)))), [None]);
}

/// An agent that runs a watched task whose grace period of 60 s a save extends.
fn extending() -> Agent {
    let mut agent = Agent::new(vec![], Token(0), 0);
    agent.step(1_000, Input::SessionOpened);
    let mut order = start(1, 1, true);
    if let Input::Instruction(Instruction::Start(order)) = &mut order {
        order.launch.extends_grace = true;
    }
    agent.step(1_000, order);
    agent.step(1_000, Input::Started { token: Token(1) });
    agent
}

fn ordered_stop(grace_ms: u64, within_ms: Option<u64>) -> Input {
    Input::Instruction(Instruction::Stop { token: Token(1), signal: SAVE, grace_ms, within_ms })
}

/// Until when the stops among the actions let a save go on.
fn saves_until(actions: &[Action]) -> Vec<Option<u64>> {
    let until = |action: &Action| match action {
        Action::Stop { save_until, .. } => Some(*save_until),
        _ => None,
    };
    actions.iter().filter_map(until).collect()
}

#[test]
fn save_may_go_on_until_the_deadline_leaves_the_time_to_store_it() {
    let mut agent = extending();
    agent.step(2_000, saved(1, 20_000));
    for (input, expected) in [
        (going(122_500), Some(104_000)),
        (ordered_stop(60_000, None), Some(u64::MAX)),
        // Another rank has failed.
        (ordered_stop(3_000, None), None),
    ] {
        assert_eq!(saves_until(&agent.clone().step(4_000, input)), [expected]);
    }
}

#[test]
fn deadline_that_only_shortens_the_extension_is_passed_on_once() {
    let mut agent = extending();
    agent.step(2_000, ordered_stop(60_000, None));
    assert_eq!(saves_until(&agent.step(4_000, ordered_stop(60_000, Some(202_500)))), [Some(204_000)]);
    assert_eq!(saves_until(&agent.step(6_000, ordered_stop(60_000, Some(200_500)))), []);
}

#[test]
fn repeated_stop_does_not_end_a_commit_that_has_fitted() {
    let mut agent = running(&[1]);
    agent.step(2_000, saved(1, 20_000));
    assert_eq!(
        stops(&agent.step(4_000, ordered_stop(60_000, Some(32_500)))),
        [(1, SAVE, 30_000, Some(36_500))]
    );
    assert_eq!(stops(&agent.step(20_000, ordered_stop(60_000, Some(16_500)))), []);
}
