//! Golden samples of workers: their specification and their row.

use super::basic::stamp;
use super::notice::noticed;
use muster_golden::every_variant;
use muster_model::ids::{Token, WorkerId};
use muster_model::time::Tick;
use muster_model::workers::earlier_incarnations::{EarlierIncarnations, Replaced};
use muster_model::workers::fault_record::{Defect, Defects, FaultRecord, Incident, Response, Source};
use muster_model::workers::gpu_count::{GpuCount, GpuMaker, GpuTally};
use muster_model::workers::notice::NoticeSource;
use muster_model::workers::reboot_wait::RebootWait;
use muster_model::workers::repair::{
    FailedMachine, GpuMoment, RebootPermit, Remedy, Repair, RepairChange, RepairFault, RepairOffer,
    RepairOrder, RepairOrderId, RepairPhase, RepairRecord, RepairReport, RepairStep, RepairWork, WorkResult,
};
use muster_model::workers::tenancy::Tenancy;
use muster_model::workers::worker::{
    Device, Drain, Incarnation, Link, LinkClass, RemovedWorker, Worker, WorkerSpec, WorkerState,
};
use std::collections::BTreeMap;

pub fn incarnation() -> Incarnation {
    Incarnation("boot-1".to_owned())
}

fn device() -> Device {
    Device {
        uuid: "GPU-2".to_owned(),
        model: "A100".to_owned(),
        memory: 80_001,
        compute_capability: 90,
        numa: Some(1),
        links: vec![Link { peer: 2, class: LinkClass::Switch, lanes: 3 }],
        mig: Some("1g.10gb".to_owned()),
        simulated: true,
        absent: false,
        name: String::new(),
    }
}

pub fn spec() -> WorkerSpec {
    WorkerSpec {
        name: "w1".to_owned(),
        pool: "spot".to_owned(),
        labels: BTreeMap::from([("zone".to_owned(), "a".to_owned())]),
        spot: true,
        cpu_milli: 8_001,
        memory: 8_002,
        disk: 8_003,
        devices: vec![device()],
        isolation: "cgroup2".to_owned(),
        version: "0.1.0".to_owned(),
        host: "host-1".to_owned(),
        address: "10.0.0.1".to_owned(),
        driver: "570.1".to_owned(),
        cuda: (12, 4),
        notices: vec![NoticeSource::Gcp],
        notice_ms: Some(30_002),
        peer_port: None,
        gpu_counts: Vec::new(),
        repair: None,
    }
}

pub fn worker() -> Worker {
    Worker {
        id: WorkerId(14),
        spec: spec(),
        incarnation: incarnation(),
        former: Token(504),
        events_seen: 92,
        state: WorkerState::Draining,
        drain: Some(Drain { deadline: Some(Tick(651)), reason: "upgrade".to_owned(), leaves: true }),
        notice: Some(noticed()),
        joined: stamp(652),
        changed: stamp(653),
        earlier: EarlierIncarnations::default(),
        disk_full: false,
        shim_hangs: false,
        kept: Vec::new(),
        faults: FaultRecord::default(),
        burn_in: Default::default(),
        gpu_tallies: Vec::new(),
        repairs: None,
        foreign_memory: Default::default(),
        tenancy: None,
    }
}

pub fn defects() -> Defects {
    Defects { all: vec![Defect::new(Source::Check, "scratch", "full")], limit: 25 }
}

fn repair_fault() -> RepairFault {
    RepairFault { gpus: vec!["GPU-2".to_owned()], text: "XID 79".to_owned(), since: Tick(7_201) }
}

pub fn repair_change() -> RepairChange {
    RepairChange::Decide { revision: 7_202, step: RepairStep::Reboot { fault: repair_fault(), term: 7_203 } }
}

pub fn repair_order() -> RepairOrder {
    let id = RepairOrderId { work: RepairWork::Reboot, given: Tick(7_204) };
    RepairOrder { id, gpus: repair_fault().gpus, abandoned: vec![Token(7_205)] }
}

pub fn failed_machine() -> FailedMachine {
    let wait = RebootWait {
        since: stamp(727),
        last_token: Token(7_213),
        awaited: vec![Token(7_214)],
        is_reported: true,
        has_drained: false,
    };
    let repair = Repair {
        reboot_reason: Some("the reset failed".to_owned()),
        wait: Some(wait),
        reboot_retries: 3,
        has_returned: true,
        ..worker_in_repair().repair().expect("it has one").clone()
    };
    FailedMachine { instance: "i-7".to_owned(), repair }
}

fn worker_in_repair() -> Worker {
    let repair = Repair {
        phase: RepairPhase::Checking,
        started: stamp(726),
        entered: Tick(7_207),
        boot: "boot".to_owned(),
        fault: repair_fault(),
        detail: "it waits".to_owned(),
        tried: Some(Remedy::Reset),
        owns_drain: true,
        stays_out: true,
        result: Some(WorkResult::Done),
        healthy: vec!["GPU-3".to_owned()],
        relapse: Some("XID 48".to_owned()),
        reboot_reason: None,
        wait: None,
        reboot_retries: 0,
        has_returned: false,
    };
    let record = RepairRecord {
        revision: 7_208,
        current: Some(repair),
        last_reboot: Some(RebootPermit { boot: "earlier".to_owned(), term: 7_209, at: Tick(7_210) }),
        repaired: vec![GpuMoment { uuid: "GPU-4".to_owned(), at: Tick(7_211) }],
        excused: 2,
        drill: Some(GpuMoment { uuid: "GPU-5".to_owned(), at: Tick(7_212) }),
    };
    let spec = WorkerSpec {
        repair: Some(RepairOffer { limit: 25, has_tools: true, ..RepairOffer::default() }),
        ..spec()
    };
    Worker { spec, repairs: Some(Box::new(record)), ..worker() }
}

pub fn earlier() -> EarlierIncarnations {
    let of = |text: &str| Incarnation(text.to_owned());
    EarlierIncarnations {
        ended: vec![of("boot-2"), of("boot-3")],
        replaced: vec![Replaced {
            incarnation: of("boot-4"),
            after: Token(505),
            last: Token(506),
            at: stamp(654),
            renewed_until: Some(stamp(655)),
        }],
    }
}

#[test]
fn worker_encoding_is_stable() {
    let mut golden = super::open("worker");
    let classes = [
        LinkClass::Nvlink,
        LinkClass::Board,
        LinkClass::Switch,
        LinkClass::Switches,
        LinkClass::HostBridge,
        LinkClass::Node,
        LinkClass::System,
    ];
    let classes = every_variant(classes);
    golden.variants("link", &classes);
    let states = [WorkerState::Ready, WorkerState::Draining, WorkerState::Drained, WorkerState::Lost];
    golden.variants("state", &every_variant(states));
    golden.value("spec", &spec());
    golden.value("worker", &worker());
    let incident =
        Incident { command: Some(2_802), index: 3, ..Incident::of_machine(Source::Task, Tick(2_803)) };
    let faults =
        FaultRecord { defects: defects(), response: Some(Response::Overruled), incidents: vec![incident] };
    golden.value("worker_with_faults", &Worker { faults, ..worker() });
    let stopping = Defect { stops_tasks: true, ..Defect::new(Source::Check, "mount", "away") };
    let faults =
        FaultRecord { defects: Defects { all: vec![stopping], limit: 25 }, ..FaultRecord::default() };
    golden.value("worker_that_stops_tasks", &Worker { faults, ..worker() });
    let count = GpuCount {
        maker: GpuMaker::Amd,
        listed: 5,
        on_bus: 6,
        passed: 2,
        lacks_driver: true,
        is_unused: true,
    };
    let devices = vec![Device { name: "NVIDIA A100 80GB PCIe".to_owned(), ..device() }];
    let counted = WorkerSpec { devices, gpu_counts: vec![count], ..spec() };
    let gpu_tallies = vec![GpuTally { count, expected: 8, accepted_on_bus: 4 }];
    golden.value("worker_with_gpu_counts", &Worker { spec: counted, gpu_tallies, ..worker() });
    golden.value(
        "steps_off",
        &WorkerSpec {
            repair: Some(RepairOffer { is_reset_off: true, is_reboot_off: true, ..RepairOffer::default() }),
            ..spec()
        },
    );
    golden.value("worker_in_repair", &worker_in_repair());
    golden.value("worker_unclaimed", &Worker { tenancy: Some(Tenancy::Unclaimed), ..worker() });
    golden
        .value("worker_of_a_user", &Worker { tenancy: Some(Tenancy::OwnedBy("ann".to_owned())), ..worker() });
    let ended = RemovedWorker { at: stamp(7_301), by: String::new(), owner: Some("ann".to_owned()) };
    golden.value("removed_worker_of_a_user", &ended);
    let mut limited = worker_in_repair();
    limited.spec.repair = limited.spec.repair.map(|offer| RepairOffer { wait_ms: Some(7_215), ..offer });
    golden.value("worker_with_repair_wait", &limited);
    let step = RepairStep::AwaitTasks(vec![Token(7_216)]);
    let change = Box::new(RepairChange::Decide { revision: 7_217, step });
    golden.value("repair_awaits", &muster_model::command::Command::Repair { worker: WorkerId(14), change });
    let report = RepairReport { id: repair_order().id, result: WorkResult::Failed("in use".to_owned()) };
    let change = Box::new(RepairChange::Report(report));
    golden.value("repair_report", &muster_model::command::Command::Repair { worker: WorkerId(14), change });
    golden.finish();
}
