//! Golden samples of notifications and approvals.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::access::grants::{Author, Grant, Role};
use muster_model::automation::approval::Gate;
use muster_model::automation::mlflow::{
    ChildRun, FIRST, MlflowRun, MlflowServer, RunIds, RunMode, RunPhase, RunRefusal, RunSent,
};
use muster_model::automation::notify::{
    Delivery, FailedTry, JobEvent, JobEventKind, Message, NotifyChange, NotifyHead, NotifyKey, NotifyRow,
    Receiver, Subscribed, Subscriber, Subscription,
};
use muster_model::automation::open_lineage::{Dataset, LineageEvent, LineageRun, LineageSinks, LineageTask};
use muster_model::automation::slo::{Level, Measure, Objective, Part, Pending, SloId, Tracked};
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::job::TaskOutcome;
use muster_model::jobs::job_spec::TriggerRule;
use muster_model::time::{Tick, Wall};

fn text(text: &str) -> String {
    text.to_owned()
}

pub fn command() -> Command {
    Command::ChangeNotify { request: None, change: Box::new(NotifyChange::Look) }
}

fn subscription() -> Subscription {
    Subscription {
        receiver: Receiver::Email(text("ada@example.org")),
        events: JobEventKind::usual().chain([JobEventKind::Submitted]).collect(),
        waiting_long_ms: 1_501,
        grants: vec![Grant::everywhere(Role::Operator)],
        author: Some(Author {
            account: text("ada"),
            token: Some(text("t1")),
            of_login: [Grant::everywhere(Role::Admin)].into(),
        }),
    }
}

fn event() -> JobEvent {
    JobEvent {
        number: 1_502,
        at: stamp(1_503),
        kind: JobEventKind::Failed,
        queue: text("night"),
        job: Some(JobId(1_505)),
        name: text("digits"),
        user: text("ada"),
        task: Some((TaskNo(2), text("fit"))),
        exit_code: Some(3),
        text: text("it failed"),
        namespace: None,
    }
}

fn objectives() -> Vec<Objective> {
    let freshness = Measure::Freshness { collection: text("models/digits"), within_ms: 1_534 };
    let measures = [Measure::QueueWait(1_535), Measure::Duration(1_536), Measure::SuccessRate, freshness];
    measures.map(|measure| Objective { measure, target: 9_950, window_ms: 1_537 }).into()
}

fn level() -> Level {
    let parts = vec![Part { begin: Tick(1_538), runs: 9, missed: 2 }];
    let tracked = |objective| Tracked {
        objective,
        since: Tick(1_539),
        parts: parts.clone(),
        breached: Some(stamp(1_540)),
        breaches: 3,
    };
    let run = Some((JobId(1_542), text("ada"), vec![subscription()]));
    Level { queue: text("night"), run, objectives: objectives().into_iter().map(tracked).collect() }
}

fn run() -> LineageRun {
    LineageRun {
        number: 1_543,
        began: Wall(1_544),
        attempts: 3,
        interruptions: 2,
        gpu_time: 1_545,
        spent_before: 1_546,
    }
}

fn messages() -> Vec<(String, Message)> {
    let input = Dataset {
        bucket: Some(text("s3://data")),
        name: text("raw"),
        version: Some(text("3")),
        bytes: Some(1_547),
        columns: vec![(text("id"), Some(text("integer")))],
    };
    let task = LineageTask {
        name: text("fit"),
        parent: run(),
        rule: TriggerRule::AllDone,
        upstream: vec![text("fetch")],
        downstream: vec![text("report")],
        inputs: vec![input],
        outputs: vec![Dataset::default()],
        reused: 1,
    };
    let lineage = LineageEvent {
        at: Wall(1_548),
        end: Some(TaskOutcome::Failed),
        run: run(),
        job: JobId(1_549),
        name: text("digits"),
        queue: text("night"),
        namespace: text("vision"),
        user: text("ada"),
        task: Some(task),
        labels: vec![(text("team"), text("a"))],
        params: vec![(text("rate"), text("0.1"))],
        nominal: Some(text("2026-12-01T00:00:00Z")),
        workdir: None,
        error: Some(text("exited with code 3")),
        micro_usd: Some(1_550),
    };
    let samples =
        [Message::Event { event: Box::new(event()), has_link: false }, Message::Lineage(lineage.into())];
    every_variant(samples)
}

/// Their `Debug` hides the variant with the address.
fn receivers() -> Vec<(&'static str, Receiver)> {
    let samples = [
        Receiver::Webhook(text("https://h.example/a")),
        Receiver::Slack(text("https://h.example/b")),
        Receiver::Email(text("ada@example.org")),
        Receiver::Program(text("kafka")),
        Receiver::LineageHttp,
        Receiver::LineageFile,
    ];
    muster_golden::variants!(Receiver { Webhook, Slack, Email, Program, LineageHttp, LineageFile }, samples)
}

fn changes() -> Vec<(String, NotifyChange)> {
    let failed = Some(FailedTry { delivery: 1_506, error: text("refused"), is_final: true });
    every_variant([
        NotifyChange::Subscribe {
            of: Subscriber::User(text("ada")),
            name: text("mine"),
            new: Some(subscription()),
        },
        NotifyChange::Tried { delivered: vec![1_507], failed },
        NotifyChange::Retry { deliveries: vec![1_508] },
        NotifyChange::Look,
        NotifyChange::Answer {
            job: JobId(1_509),
            task: TaskNo(2),
            asked: Some(1_510),
            approves: true,
            comment: text("fine"),
        },
        NotifyChange::SetLineage(LineageSinks { http: true, file: false }),
        NotifyChange::SetLevel { of: SloId::Queue(text("night")), objectives: objectives() },
        NotifyChange::SetMlflow(server()),
        NotifyChange::RunsSent(vec![RunSent { at: FIRST, revision: 3, ids: Some(run_ids()), refusal: None }]),
    ])
}

fn server() -> MlflowServer {
    MlflowServer { url: text("http://mlflow:5000"), is_down: true }
}

fn run_ids() -> RunIds {
    RunIds { experiment: text("7"), run: text("ab12"), ..RunIds::default() }
}

fn keys() -> Vec<(String, NotifyKey)> {
    every_variant([
        NotifyKey::Head,
        NotifyKey::Subscription(Subscriber::Queue(text("night")), text("team")),
        NotifyKey::Waiting(1_511),
        NotifyKey::Failed(1_512),
        NotifyKey::Due(JobId(1_513)),
        NotifyKey::Gate(JobId(1_514), TaskNo(2)),
        NotifyKey::Run(JobId(1_530), Some(TaskNo(2))),
        NotifyKey::Level(SloId::Job { namespace: text("vision"), name: text("digits") }),
        NotifyKey::Pending(JobId(1_531)),
        NotifyKey::MlflowServer,
        NotifyKey::Mlflow(RunPhase::Due, FIRST),
    ])
}

fn rows() -> Vec<(String, NotifyRow)> {
    let delivery = Delivery {
        receiver: Receiver::Program(text("kafka")),
        message: Message::Event { event: Box::new(event()), has_link: true },
        queued: stamp(1_515),
        tries: 4,
        error: text("refused"),
    };
    every_variant([
        NotifyRow::Head(NotifyHead {
            last_event: 1_517,
            last_delivery: 1_518,
            delivered: 1_519,
            failed: 1_520,
            lineage: LineageSinks { http: false, file: true },
            last_run: 1_533,
            is_paused: false,
        }),
        NotifyRow::Subscription(Subscribed {
            subscription: subscription(),
            by: text("ada"),
            since: stamp(1_521),
        }),
        NotifyRow::Delivery(delivery),
        NotifyRow::Due(Tick(1_523)),
        NotifyRow::Gate(Gate { asked: 1_524, since: stamp(1_525), is_approved: true }),
        NotifyRow::Run(run()),
        NotifyRow::Level(level()),
        NotifyRow::Pending(vec![Pending {
            of: SloId::Queue(text("night")),
            measure: Measure::SuccessRate,
            until: Some(Tick(1_532)),
        }]),
        NotifyRow::MlflowServer(server()),
        NotifyRow::Mlflow(MlflowRun {
            ids: Some(run_ids()),
            revision: 3,
            began: stamp(1_540).wall,
            changed: stamp(1_541).wall,
            end: Some(TaskOutcome::Failed),
            micro_usd_per_hour: 1_542,
            micro_usd: 1_543,
            gpu_ms: 1_544,
            ..MlflowRun::default()
        }),
    ])
}

#[test]
fn notify_encoding_is_stable() {
    let mut golden = super::open("notify");
    golden.value("event_with_namespace", &JobEvent { namespace: Some(text("vision")), ..event() });
    golden.variants("receiver", &receivers());
    golden.variants("change", &changes());
    golden.variants("key", &keys());
    golden.variants("row", &rows());
    golden.variants("message", &messages());
    for (name, mode) in [("mlflow_attempt", RunMode::Attempt), ("mlflow_none", RunMode::Off)] {
        golden.bytes(name, &muster_format::Writer::append(Vec::new(), &mode));
    }
    let child = Some(ChildRun { token: 1_545, run: text("cd34") });
    let refused = MlflowRun {
        ids: Some(RunIds { experiment_name: Some(text("vision/a")), child, ..run_ids() }),
        refusal: Some(RunRefusal { why: text("403"), is_denial: true }),
        was_late: true,
        ..MlflowRun::default()
    };
    golden.value("mlflow_refused", &NotifyRow::Mlflow(refused));
    golden.finish();
}
