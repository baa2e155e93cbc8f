//! Golden bytes of core types in the `bytes` fields of protobuf messages: a format byte, then
//! the tagged format.
//!
//! The core has golden bytes of the types themselves. These tests cover the container of each
//! field.

use crate::leader::telemetry::Looked;
use crate::leader::thread::Up;
use muster_format::Decode;
use muster_format::Encode;
use muster_golden::{Codec, Golden, variants};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::reply::Reply;
use muster_model::training::collectives::{Group, Trace};
use muster_model::training::evidence::{LastTraceback, Place, Probe, ProcessName, ProcessProbe};
use muster_model::training::vitals::{Rhythm, Vitals};
use muster_model::workers::device_event::{DeviceEvent, DeviceEventKind};
use muster_model::workers::instruction::Instruction;
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::telemetry::Telemetry;
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use muster_proto::convert::{pack, unpack};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn packed<T: Encode + Decode + Serialize + DeserializeOwned>() -> Codec<T> {
    Codec {
        encode: |value| pack(value).to_vec(),
        decode: |bytes| unpack(bytes).map_err(|error| error.to_string()),
    }
}

fn check<T: Encode + Decode + Serialize + DeserializeOwned>(golden: &mut Golden, field: &str, sample: &T) {
    golden.coded(&format!("{field}@3"), sample, &packed());
}

fn report() -> Report {
    let at = IndexRef::new(JobId(301), TaskNo(302), 303);
    Report { token: Token(304), rank: 305, at, kind: ReportKind::Running }
}

fn event() -> DeviceEvent {
    let kind = DeviceEventKind::Thermal;
    DeviceEvent {
        seq: 306,
        uuid: "GPU-1".to_owned(),
        kind,
        at: 307,
        detail: "hot".to_owned(),
        required: None,
        line: None,
    }
}

fn notice() -> Notice {
    let (source, kind) = (NoticeSource::File, NoticeKind::Withdrawn);
    Notice { source, kind, in_ms: Some(308), detail: "back".to_owned(), drill: true }
}

fn measured() -> Telemetry {
    Telemetry { at: 309, ..Telemetry::default() }
}

fn vitals() -> Vitals {
    let group = Group {
        name: "0".to_owned(),
        size: 346,
        entered: 348,
        completed: 347,
        open: Some("all_reduce".to_owned()),
        has_transfers: true,
    };
    let rhythm = |count| Some(Rhythm { count, age_ms: 331, longest_ms: 332 });
    Vitals {
        token: Token(333),
        ran_ms: 334,
        step: Some(335),
        step_us: Some(336),
        steps: rhythm(337),
        checkpoints: rhythm(338),
        output: rhythm(339),
        suspended_ms: Some(340),
        waits_permille: Some(341),
        probe: Some(Probe {
            place: Place::Outside,
            frame: "load (a.py:1)".to_owned(),
            traces: vec![Trace {
                process: 342,
                groups: vec![group],
                open: 343,
                peers: vec![344],
                first_transfer: Some(345),
            }],
            ..Probe::default()
        }),
        curve: Default::default(),
        start: None,
        pace: None,
    }
}

fn probe_of_processes() -> Probe {
    let name = ProcessName { global: Some(350), local: Some(351), pid: Some(352) };
    let process = ProcessProbe {
        name,
        place: Place::Apart,
        frame: "load (a.py:2)".to_owned(),
        still_ms: 353,
        is_suspended: true,
        is_exiting: true,
        lacks_dump: true,
    };
    Probe {
        processes: vec![process],
        traceback: Some(LastTraceback { age_ms: 354, process: Some(name), is_outermost: true }),
        suspended: Some(name),
        idle_ms: 355,
        is_incomplete: true,
        is_debugged: true,
        ..Probe::default()
    }
}

/// Messages of a worker's session that a member forwards.
fn ups() -> Vec<(&'static str, Up)> {
    let (computing, empty) = (vec!["GPU-1".to_owned()], vec!["GPU-2".to_owned()]);
    let samples = [
        Up::Opened {
            worker: WorkerId(311),
            incarnation: Incarnation("boot-1".to_owned()),
            held: vec![Token(312)],
        },
        Up::Heartbeat { seq: 313, held: vec![Token(314)] },
        Up::Reports(vec![report()]),
        Up::DeviceEvents(vec![event()]),
        Up::Notice(notice()),
        Up::Telemetry(WorkerId(315), Box::new(measured())),
        Up::Computing(WorkerId(316), Looked { computing, empty, ..Looked::default() }),
        Up::Closed,
    ];
    variants!(Up { Opened, Heartbeat, Reports, DeviceEvents, Notice, Telemetry, Computing, Closed } but Vitals, samples)
}

#[test]
fn golden_encoding_of_packed_fields() {
    let mut golden = super::open("message");
    check(&mut golden, "Commands.commands", &vec![Command::Settle, Command::Restored]);
    check(&mut golden, "CommandReplies.replies", &vec![Reply::Done, Reply::Changed { indices: 317 }]);
    check(&mut golden, "TelemetryReply.telemetry", &vec![(WorkerId(318), measured())]);
    check(&mut golden, "SicknessOrder.event", &event());
    check(
        &mut golden,
        "Register.tagged_spec",
        &WorkerSpec { name: "w1".to_owned(), ..WorkerSpec::default() },
    );
    check(&mut golden, "Reports.reports", &vec![report()]);
    check(&mut golden, "DeviceEvents.events", &vec![event()]);
    check(&mut golden, "NoticeMessage.notice", &notice());
    check(&mut golden, "Telemetry.telemetry", &measured());
    check(
        &mut golden,
        "Instructions.instructions",
        &vec![Instruction::NoticeHeard, Instruction::Kill { token: Token(319) }],
    );
    golden.coded_variants("SessionUp.message@3", &ups(), &packed());
    golden.variants("up", &ups());
    let entered = Telemetry { entered: vec![Token(349)], ..measured() };
    golden.bytes("Telemetry.entered@3", &pack(&entered));
    golden.bytes("up.Vitals@3", &pack(&Up::Vitals(WorkerId(330), vec![vitals()])));
    let probed = Vitals { probe: Some(probe_of_processes()), ..vitals() };
    golden.bytes("up.Vitals.processes@3", &pack(&Up::Vitals(WorkerId(330), vec![probed])));
    golden.finish();
}

#[test]
fn fuzz_message() {
    fn read<T: Encode + Decode + DeserializeOwned>(bytes: &[u8]) -> &'static str {
        if unpack::<T>(bytes).is_ok() { "+" } else { "-" }
    }
    muster_fuzz::Fuzz::new("message").golden("message").run(|bytes| {
        let of_members = [read::<Vec<Command>>(bytes), read::<Vec<Reply>>(bytes), read::<Up>(bytes)];
        let of_workers = [read::<WorkerSpec>(bytes), read::<Vec<Report>>(bytes), read::<Telemetry>(bytes)];
        of_members.concat() + &of_workers.concat() + read::<Notice>(bytes) + read::<Vec<DeviceEvent>>(bytes)
    });
}
