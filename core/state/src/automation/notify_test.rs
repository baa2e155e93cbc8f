//! Tests of notifications, approvals, service levels and lineage runs in the state.

use crate::test_state::{TestState, at, whole};
use crate::{Entry, Phase};
use muster_job_file::{Format, NotifyFile, load};
use muster_model::access::grants::{AccessChange, Grant, Login, Role};
use muster_model::automation::mlflow::{
    MlflowServer, OpenRun, RunIds, RunPhase, RunRefusal, RunSent, Tracking,
};
use muster_model::automation::notify::{
    FailedTry, Message, NotifyChange, RETRY_FOR_MS, Subscriber, Subscription,
};
use muster_model::automation::open_lineage::LineageSinks;
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job::TaskOutcome;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};

fn submit(test: &mut TestState, text: &str) {
    let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
    let (request, spec) = (test.request(), SpecBytes::encode(&checked.spec));
    test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
}

fn change(test: &mut TestState, change: NotifyChange) -> Reply {
    let request = Some(test.request());
    test.apply(Command::ChangeNotify { request, change: Box::new(change) }).reply
}

fn answer(test: &mut TestState, task: u32, asked: Option<u64>, approves: bool) -> bool {
    let (job, task, comment) = (JobId(1), TaskNo(task), String::new());
    change(test, NotifyChange::Answer { job, task, asked, approves, comment }) == Reply::Done
}

fn rerun(test: &mut TestState) {
    let request = test.request();
    assert!(matches!(test.apply(Command::Rerun { request, target: whole(1) }).reply, Reply::Changed { .. }));
}

/// Moves the time on, and looks as the leader does.
fn pass(test: &mut TestState, ms: u64) {
    test.tick += ms;
    let now = Stamp { tick: Tick(test.tick), ..Stamp::default() };
    if test.state.needs_look(now) {
        change(test, NotifyChange::Look);
    }
    assert!(!test.state.needs_look(now));
}

/// Acknowledges all deliveries, and returns them as `KIND`, `KIND link` or `TASK OUTCOME`.
fn deliver(test: &mut TestState) -> Vec<String> {
    let waiting = test.state.notifications().waiting().clone();
    change(test, NotifyChange::Tried { delivered: waiting.keys().copied().collect(), failed: None });
    let text = |message: &Message| match message {
        Message::Event { event, has_link } => {
            format!("{}{}", event.kind.as_str(), if *has_link { " link" } else { "" })
        }
        Message::Lineage(event) => {
            let end = event
                .end
                .map_or("start".to_owned(), |end: TaskOutcome| format!("{end:?} {}", event.run.attempts));
            format!("{} {end}", event.task.as_ref().map_or("job", |task| &task.name))
        }
    };
    waiting.values().map(|delivery| text(&delivery.message)).collect()
}

fn subscribe(test: &mut TestState, of: Subscriber, program: &str, role: Role, namespace: &str) {
    let file = NotifyFile { program: Some(program.to_owned()), ..NotifyFile::default() };
    let grants = vec![Grant { role, namespace: Some(namespace.to_owned()) }];
    let new = Some(Subscription { grants, ..file.resolve("").expect("valid") });
    assert_eq!(change(test, NotifyChange::Subscribe { of, name: program.to_owned(), new }), Reply::Done);
}

#[test]
fn notify_queues_each_event_once_for_each_receiver_that_may_see_it() {
    let mut test = TestState::with_worker(0);
    subscribe(&mut test, Subscriber::User("ann".to_owned()), "p", Role::Submitter, "default");
    subscribe(&mut test, Subscriber::User("bob".to_owned()), "other", Role::Submitter, "default");
    subscribe(&mut test, Subscriber::Queue("default".to_owned()), "foreign", Role::Admin, "vision");
    submit(&mut test, "notify: [{program: p}]\ntasks: {a: {run: x}}");
    pass(&mut test, 3_600_001);
    pass(&mut test, 3_600_001);
    test.run(at(1, 0, 0), Outcome::Evicted);
    test.run(at(1, 0, 0), Outcome::Exit(3));
    assert_eq!(deliver(&mut test), ["waiting_long", "started", "evicted", "failed"]);
    assert!(test.state.notifications().lanes().is_empty());
}

#[test]
fn notify_gives_up_after_three_days_and_retries_on_request() {
    let mut test = TestState::with_worker(0);
    submit(&mut test, "notify: [{program: p}]\ntasks: {a: {run: x}}");
    test.run(at(1, 0, 0), Outcome::Exit(0));
    for (ms, failed) in [(RETRY_FOR_MS, 0), (1, 2)] {
        test.tick += ms;
        let tried = FailedTry { delivery: 1, error: "down".to_owned(), is_final: false };
        change(&mut test, NotifyChange::Tried { delivered: Vec::new(), failed: Some(tried) });
        assert_eq!(test.state.notifications().failed().len(), failed);
    }
    change(&mut test, NotifyChange::Retry { deliveries: vec![1, 2] });
    assert_eq!(deliver(&mut test), ["started", "succeeded"]);
}

#[test]
fn approval_is_not_bypassed_by_release_or_rerun() {
    let mut test = TestState::with_worker(0);
    submit(&mut test, "tasks: {gate: {approve: {}}, deploy: {run: x, needs: [gate], approve: {}}}");
    let request = test.request();
    test.apply(Command::Release { request, target: whole(1) });
    assert!(test.place(at(1, 0, 0), &[]).is_none() && !answer(&mut test, 1, None, true));
    let first = test.state.notifications().gates()[&(JobId(1), TaskNo(0))].asked;
    assert!(answer(&mut test, 0, Some(first), false));
    assert_eq!(test.job_state(1), "failed");

    rerun(&mut test);
    assert!(!answer(&mut test, 0, Some(first), true), "the link of the first request");
    assert!(answer(&mut test, 0, None, true) && !answer(&mut test, 0, None, false));
    assert!(test.place(at(1, 1, 0), &[]).is_none() && answer(&mut test, 1, None, true));
    test.run(at(1, 1, 0), Outcome::Evicted);
    test.run(at(1, 1, 0), Outcome::Exit(1));

    rerun(&mut test);
    assert!(test.place(at(1, 1, 0), &[]).is_none() && answer(&mut test, 1, None, true));
    test.run(at(1, 1, 0), Outcome::Exit(0));
    assert_eq!(test.job_state(1), "succeeded");
    assert!(test.state.notifications().gates().is_empty());
}

#[test]
fn approval_ends_only_when_a_rerun_changes_its_inputs() {
    let phase = |test: &TestState| test.state.job(JobId(1)).expect("the job").task(TaskNo(1)).phase;
    for (needs, expected) in [("[]", Phase::Open), ("[a]", Phase::Gated)] {
        let mut test = TestState::with_worker(0);
        submit(
            &mut test,
            &format!(
                "tasks: {{a: {{run: x}}, b: {{run: x, needs: {needs}, rule: all_done, approve: {{}}}}}}"
            ),
        );
        test.run(at(1, 0, 0), Outcome::Exit(1));
        assert!(answer(&mut test, 1, None, true));
        rerun(&mut test);
        test.run(at(1, 0, 0), Outcome::Exit(0));
        assert_eq!(phase(&test), expected, "{needs}");
    }
}

#[test]
fn approval_link_needs_the_role_of_the_gate() {
    let mut test = TestState::with_worker(0);
    subscribe(&mut test, Subscriber::Queue("default".to_owned()), "team", Role::Operator, "default");
    submit(&mut test, "notify: [{program: own}]\ntasks: {a: {approve: {by: operator, login: false}}}");
    assert_eq!(deliver(&mut test), ["approval", "approval link"]);
}

fn access(test: &mut TestState, change: AccessChange) {
    let request = test.request();
    let reply = test.apply(Command::ChangeAccess { request, change: Box::new(change) }).reply;
    assert!(matches!(reply, Reply::Changed { .. }), "{reply:?}");
}

fn operator_token(id: &str) -> AccessChange {
    let (user, grant) = ("eva".to_owned(), Grant::everywhere(Role::Operator));
    AccessChange::AddToken { id: id.to_owned(), user, grant, hash: [7; 32], ttl_ms: Some(100) }
}

/// Applies a change after all tokens have expired long ago, which removes them.
fn remove_expired_tokens(test: &mut TestState) {
    let (user, grant) = ("bob".to_owned(), Grant::everywhere(Role::Viewer));
    let change = AccessChange::AddToken { id: "late".to_owned(), user, grant, hash: [9; 32], ttl_ms: None };
    let command = Command::ChangeAccess { request: test.request(), change: Box::new(change) };
    test.index += 1;
    let stamp = Stamp { wall: Wall(40 * 24 * 3_600_000), tick: Tick(test.tick) };
    test.state.apply(Entry { index: test.index, stamp, command: &command });
    assert_eq!(test.state.access().tokens().len(), 1);
}

/// A subscription that the operator eva makes with the token `t1`.
fn of_eva(test: &TestState, program: &str) -> Subscription {
    let file = NotifyFile { program: Some(program.to_owned()), ..NotifyFile::default() };
    let author = Some(test.state.access().author("eva", Some("t1")));
    Subscription {
        grants: vec![Grant::everywhere(Role::Operator)],
        author,
        ..file.resolve("").expect("valid")
    }
}

fn subscribe_eva(test: &mut TestState) {
    let (of, new) = (Subscriber::Queue("default".to_owned()), Some(of_eva(test, "team")));
    assert_eq!(change(test, NotifyChange::Subscribe { of, name: "team".to_owned(), new }), Reply::Done);
}

/// What a new job with an approval and these subscriptions causes.
fn ask(test: &mut TestState, own: &[Subscription]) -> Vec<String> {
    let text = b"tasks: {a: {approve: {by: operator, login: false}}}";
    let mut spec = load(text, Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job").1.spec;
    spec.subscriptions = own.to_vec();
    let (request, spec) = (test.request(), SpecBytes::encode(&spec));
    test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
    deliver(test)
}

#[test]
fn subscription_has_the_rights_of_its_author_at_the_time_of_the_event() {
    let mut test = TestState::with_worker(0);
    access(&mut test, operator_token("t1"));
    subscribe_eva(&mut test);
    let own = [of_eva(&test, "own")];
    assert_eq!(ask(&mut test, &own), ["approval link"; 2]);
    let (user, grant) = (|| "eva".to_owned(), Grant::everywhere);
    access(&mut test, AccessChange::RevokeRole { user: user(), grant: grant(Role::Operator) });
    assert!(ask(&mut test, &own).is_empty());
    access(&mut test, AccessChange::GrantRole { user: user(), grant: grant(Role::Viewer) });
    assert_eq!(ask(&mut test, &own), ["approval"; 2]);
    access(&mut test, AccessChange::RevokeToken { id: "t1".to_owned() });
    assert!(ask(&mut test, &own).is_empty());
}

#[test]
fn subscription_outlasts_an_expired_token() {
    let mut test = TestState::with_worker(0);
    access(&mut test, operator_token("t1"));
    subscribe_eva(&mut test);
    remove_expired_tokens(&mut test);
    assert_eq!(ask(&mut test, &[]), ["approval link"]);
}

#[test]
fn subscription_of_a_login_ends_when_its_user_is_removed() {
    let mut test = TestState::with_worker(0);
    let login = Login { grants: [Grant::everywhere(Role::Operator)].into(), ..Login::default() };
    let (id, user) = ("t1".to_owned(), || "eva".to_owned());
    access(&mut test, AccessChange::AddLogin { id, user: user(), hash: [8; 32], ttl_ms: 100, login });
    subscribe_eva(&mut test);
    remove_expired_tokens(&mut test);
    assert_eq!(ask(&mut test, &[]), ["approval link"]);
    access(&mut test, AccessChange::RemoveUser { user: user() });
    assert!(ask(&mut test, &[]).is_empty());
}

#[test]
fn slo_announces_each_breach_once() {
    let mut test = TestState::with_worker(0);
    let job = "name: n\nnotify: [{program: p, events: slo}]\nslo: {success_rate: 50%}\ntasks: {a: {run: x}}";
    for (id, (code, events)) in (1..).zip([(1, 1), (1, 0), (0, 0), (0, 0), (1, 1)]) {
        submit(&mut test, job);
        test.run(at(id, 0, 0), Outcome::Exit(code));
        assert_eq!(deliver(&mut test).len(), events, "job {id}");
    }
}

#[test]
fn slo_counts_a_late_run_before_its_end() {
    let mut test = TestState::with_worker(0);
    let slo = "slo: {queue_wait: 1m, duration: 1h, freshness: {collection: models/m, within: 1d}}";
    submit(&mut test, &format!("notify: [{{program: p, events: slo}}]\n{slo}\ntasks: {{a: {{run: x}}}}"));
    pass(&mut test, 59_000);
    let token = test.place(at(1, 0, 0), &[]).expect("placed");
    pass(&mut test, 3_599_000);
    assert!(deliver(&mut test).is_empty());
    pass(&mut test, 2_000);
    assert_eq!(deliver(&mut test), ["slo"]);
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    pass(&mut test, 24 * 3_600_000);
    pass(&mut test, 7 * 24 * 3_600_000);
    assert_eq!(deliver(&mut test), ["slo"], "the collection has no version");
    let levels = test.state.notifications().levels().values().flat_map(|level| &level.objectives);
    let found: Vec<_> = levels.map(|one| (one.breaches, one.breached.is_some())).collect();
    assert_eq!(found, [(0, false), (1, false), (1, true)]);
}

#[test]
fn lineage_run_has_one_start_and_one_end() {
    let mut test = TestState::with_worker(0);
    change(&mut test, NotifyChange::SetLineage(LineageSinks { http: false, file: true }));
    submit(&mut test, "tasks: {a: {run: x, array: 0-1}, b: {run: x, needs: [a]}}");
    test.run(at(1, 0, 0), Outcome::Evicted);
    test.run(at(1, 0, 0), Outcome::Exit(0));
    test.run(at(1, 0, 1), Outcome::Exit(1));
    assert_eq!(deliver(&mut test), ["job start", "a start", "a Failed 3", "job Failed 3"]);
    rerun(&mut test);
    test.place(at(1, 0, 1), &[]).expect("placed");
    assert_eq!(deliver(&mut test), ["job start", "a start"]);
}

fn set_mlflow(test: &mut TestState, is_down: bool) {
    change(test, NotifyChange::SetMlflow(MlflowServer { url: "http://m".to_owned(), is_down }));
}

fn run_ids() -> RunIds {
    RunIds { experiment: "1".to_owned(), run: "r".to_owned(), ..RunIds::default() }
}

/// Confirms a revision of the first index, and returns its phase.
fn run_sent(test: &mut TestState, revision: u64) -> Option<RunPhase> {
    let ids = Some(run_ids());
    change(test, NotifyChange::RunsSent(vec![RunSent { at: at(1, 0, 0), revision, ids, refusal: None }]));
    test.state.notify.mlflow_run(at(1, 0, 0)).map(|(phase, _)| phase)
}

#[test]
fn mlflow_run_continues_after_an_eviction() {
    let mut test = TestState::with_worker(0);
    set_mlflow(&mut test, false);
    submit(&mut test, "tasks: {a: {run: x}, b: {run: x, env: {MLFLOW_TRACKING_URI: own}}}");
    test.run(at(1, 1, 0), Outcome::Exit(0));
    test.run(at(1, 0, 0), Outcome::Evicted);
    test.place(at(1, 0, 0), &[]).expect("placed");
    assert_eq!([2, 3].map(|n| run_sent(&mut test, n)), [RunPhase::Awaited, RunPhase::Open].map(Some));
    let values = Box::new(OpenRun { url: "http://m".to_owned(), ids: run_ids() });
    assert_eq!(test.state.notify.tracking(at(1, 0, 0)), Tracking::On(values));
    assert_eq!(test.state.notify.mlflow.len(), 1);
}

#[test]
fn mlflow_denial_is_final_for_its_run() {
    let mut test = TestState::with_worker(0);
    set_mlflow(&mut test, false);
    submit(&mut test, "tasks: {a: {run: x}}");
    test.run(at(1, 0, 0), Outcome::Evicted);
    let refusal = Some(RunRefusal { why: "403".to_owned(), is_denial: true });
    change(
        &mut test,
        NotifyChange::RunsSent(vec![RunSent { at: at(1, 0, 0), revision: 1, ids: None, refusal }]),
    );
    test.run(at(1, 0, 0), Outcome::Evicted);
    test.place(at(1, 0, 0), &[]).expect("placed");
    assert_eq!(test.state.notify.tracking(at(1, 0, 0)), Tracking::Off);
    assert_eq!(test.state.notify.mlflow_waiting(), 0);
}

#[test]
fn mlflow_outage_holds_no_attempt_and_loses_no_run() {
    let mut test = TestState::with_worker(0);
    set_mlflow(&mut test, false);
    submit(&mut test, "tasks: {a: {run: x, array: 0-1}}");
    test.place(at(1, 0, 1), &[]).expect("placed");
    set_mlflow(&mut test, true);
    assert_eq!(test.state.notify.tracking(at(1, 0, 1)), Tracking::Off);
    test.run(at(1, 0, 0), Outcome::Exit(0));
    test.tick += 2 * RETRY_FOR_MS;
    set_mlflow(&mut test, false);
    assert_eq!([2, 2].map(|n| run_sent(&mut test, n)), [RunPhase::Due, RunPhase::Closed].map(Some));
}
