//! Golden samples of services.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::command::{Command, Request};
use muster_model::ids::{JobId, TaskNo};
use muster_model::services::access::PortAccess;
use muster_model::services::capture_loss::{CaptureLoss, LostCaptures};
use muster_model::services::service::{
    Canary, Capture, Health, HealthCheck, Listening, Phase, Protocol, Replica, ReplicaOf, Revision,
    RevisionOutcome, Rollout, RolloutPlan, Scaling, ScheduledMinimum, Service, ServiceChange, ServiceId,
    ServiceSpec, Step, Strategy, Traffic,
};
use muster_model::services::service_rows::{ServiceFault, ServiceKey, ServiceRow};
use muster_model::time::Tick;

fn text(text: &str) -> String {
    text.to_owned()
}

pub fn id() -> ServiceId {
    ServiceId { namespace: text("vision"), name: text("digits") }
}

fn spec() -> ServiceSpec {
    let path = Some(text("/health"));
    let health = HealthCheck { path, every_ms: 3_101, start_ms: 3_102, timeout_ms: 3_103, failures: 3_104 };
    let scheduled =
        ScheduledMinimum { cron: text("0 8 * * *"), timezone: text("UTC"), for_ms: 3_105, min: 3_106 };
    let stop_if = Some(text("errors > 0"));
    let canary = Canary { weight: 3_107, for_ms: 3_108, min_requests: 3_109, is_shadow: true };
    ServiceSpec {
        name: text("digits"),
        paths: Vec::new(),
        listening: Listening {
            port: Some(3_110),
            protocol: Protocol::Grpc,
            health,
            drain_ms: 3_111,
            is_closed: false,
        },
        scaling: Scaling {
            min: 3_112,
            max: 3_113,
            in_flight_milli: Some(3_114),
            queue_time_ms: Some(3_115),
            gpu_percent: Some(3_116),
            schedule: vec![scheduled],
            down_after_ms: 3_117,
        },
        traffic: Traffic {
            timeout_ms: 3_118,
            hold_ms: 3_119,
            concurrency: 3_120,
            idempotent: true,
            body_bytes_max: 3_121,
            needs_key: false,
            hosts: vec![text("api.example.com")],
            gateway_port: Some(3_122),
        },
        rollout: RolloutPlan {
            canary: Some(canary),
            strategy: Strategy::BlueGreen,
            deadline_ms: 3_123,
            settle_ms: 3_124,
            watch_ms: 0,
            answer_figures: Vec::new(),
            stop_if,
        },
        preflight: false,
        capture: None,
        stalled_ms: 0,
        has_stated_drain: false,
        is_stated_open: false,
    }
}

pub fn replica_row() -> ServiceRow {
    let (health, first_ready) = (Some(Health::Draining), Some(stamp(3_130)));
    ServiceRow::Replica(Replica {
        revision: 3_132,
        created: stamp(3_133),
        health,
        first_ready,
        since: Tick(3_134),
        is_surplus: false,
    })
}

fn rows() -> [ServiceRow; 3] {
    let (plan, waiting) = (spec().rollout, Some((JobId(3_140), TaskNo(3_141))));
    let head = Service {
        generation: 3_142,
        stable: Some(3_143),
        rollout: Some(Rollout {
            number: 3_144,
            to: 3_145,
            plan,
            phase: Phase::Canary,
            since: Tick(3_146),
            waiting,
        }),
        rollouts: 3_147,
        wanted: 3_148,
        wanted_because: text("load"),
        range: Some((3_149, 3_150)),
        watch: None,
        lost_captures: None,
    };
    let revision = Revision {
        spec: spec(),
        job: JobId(3_151),
        task: TaskNo(3_152),
        user: text("ada"),
        created: stamp(3_153),
        verdict: RevisionOutcome::Promoted,
        has_served: true,
        failures: 3_155,
        last_failure: Some((stamp(3_156), text("oom"))),
        failed_replica: None,
        judged: None,
        is_passed_over: false,
        start_ms: Some(3_158),
    };
    [ServiceRow::Head(head), ServiceRow::Revision(Box::new(revision)), replica_row()]
}

pub fn command() -> Command {
    let request = Some(Request { id: text("r1"), user: text("ada") });
    Command::ChangeService { request, id: id(), change: Box::new(ServiceChange::Delete) }
}

#[test]
fn service_encoding_is_stable() {
    let mut golden = super::open("service");
    golden.variants("row", &every_variant(rows()));
    let all = [
        ServiceKey::Head(id()),
        ServiceKey::Revision(id(), 3_160),
        ServiceKey::Template(id(), 3_161),
        ServiceKey::Replica(id(), JobId(3_162)),
    ];
    golden.variants("key", &every_variant(all));
    let all = [
        ServiceChange::Steps { based_on: 3_163, steps: vec![Step::Promote] },
        ServiceChange::Scale { range: Some((3_164, 3_165)) },
        ServiceChange::PassCanary,
        ServiceChange::RollOut { revision: Some(3_166) },
        ServiceChange::RollBack { revision: Some(3_167), reason: text("slow") },
        ServiceChange::Delete,
        ServiceChange::LoseCaptures(CaptureLoss { id: 3_193, count: 3_194, why: text("down") }),
    ];
    golden.variants("change", &every_variant(all));
    let all = [
        Step::Want { replicas: 3_168, because: text("load") },
        Step::Start { revision: 3_169, count: 3_170 },
        Step::Stop { replica: JobId(3_171), failure: Some(text("oom")) },
        Step::Enter(Phase::Rolling),
        Step::Promote,
        Step::RollBack { reason: text("slow") },
        Step::Forgive { revision: 3_172 },
        Step::Judged { requests: 3_190 },
    ];
    golden.variants("step", &every_variant(all));
    let all = [
        Health::Starting { detail: text("refused") },
        Health::Ready { address: text("w1:8000"), doubt: None, access: None },
        Health::Unhealthy { detail: text("500"), is_refusing: false },
        Health::Draining,
        Health::Failed { detail: text("silent") },
    ];
    golden.variants("health", &every_variant(all));
    let all = [
        RevisionOutcome::RollingOut,
        RevisionOutcome::Promoted,
        RevisionOutcome::RolledBack { reason: text("slow") },
        RevisionOutcome::NotReached { reason: text("full") },
    ];
    golden.variants("verdict", &every_variant(all));
    let all = [Phase::Starting, Phase::Canary, Phase::Rolling];
    golden.variants("phase", &every_variant(all));
    let all = [Protocol::Http, Protocol::Grpc, Protocol::Tcp];
    golden.variants("protocol", &every_variant(all));
    let all = [Strategy::Rolling { surge: 3_173, unavailable: 3_174 }, Strategy::BlueGreen];
    golden.variants("strategy", &every_variant(all));
    let refused = ServiceFault::Refused { why: text("taken"), hint: text("choose") };
    let all = [ServiceFault::Unknown(id()), ServiceFault::Stale, refused];
    golden.variants("fault", &every_variant(all));
    golden.value("replica_of", &ReplicaOf { service: id(), revision: 3_175, listening: spec().listening });
    golden.value("capture", &Capture { per_million: 3_191, collection: text("traffic"), every_ms: 3_192 });
    let (first, last) = (stamp(3_195).wall, stamp(3_196).wall);
    let lost = LostCaptures { count: 3_197, first, last, why: text("down"), recent: vec![3_198] };
    golden.bytes("lost_captures", &muster_format::Writer::append(Vec::new(), &lost));
    let access = PortAccess { pass: text("0123456789abcdef"), metrics: Some(text("w1:8001")) };
    golden.bytes("port_access", &muster_format::Writer::append(Vec::new(), &access));
    let listening = Listening { is_closed: true, ..spec().listening };
    let stated = ServiceSpec { listening, is_stated_open: true, ..spec() };
    golden.bytes("stated_access", &muster_format::Writer::append(Vec::new(), &stated));
    // Tasks store it as JSON, so the names of its fields must stay too.
    golden.bytes("variable", &serde_json::to_vec(&spec()).expect("JSON"));
    golden.finish();
}
