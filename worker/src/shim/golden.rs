//! Golden bytes of the shim's protocol and of its exit file. A shim outlives the agent that started
//! it, even across an upgrade.

use super::exits::{Exits, NAME};
use super::protocol::{
    Event, Exit, ExitStatus, Frames, Launch, LaunchFailure, Request, Running, write_frame,
};
use muster_golden::{Codec, Golden, variants};
use muster_isolation::cgroup::devices::Node;
use muster_isolation::cgroup::{Kind, Limits, Probed};
use muster_isolation::{Isolation, Room};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn open(family: &str) -> Golden {
    Golden::open(family)
}

/// Encodes a value with its length prefix.
fn frame<T: Serialize + DeserializeOwned>() -> Codec<T> {
    Codec {
        encode: |value| {
            let mut bytes = Vec::new();
            write_frame(&mut bytes, value).expect("a sample is short");
            bytes
        },
        decode: |bytes| {
            let mut frames = Frames::default();
            frames.push(bytes);
            frames.take().map_err(|error| error.to_string())?.ok_or_else(|| "the frame is cut off".to_owned())
        },
    }
}

fn launch() -> Launch {
    let limits = Limits {
        cpu_millis: 301,
        cpu_quota: true,
        memory_bytes: 302,
        pids: 303,
        denied: vec![Node { major: 195, minor: 254 }],
        cpus: vec![304, 305],
    };
    Launch {
        token: 306,
        argv: vec!["python".to_owned(), "train.py".to_owned()],
        env: [("LR", "0.1")].into_iter().collect(),
        cwd: "/work".to_owned(),
        stdout: "/log/1.stdout".to_owned(),
        stderr: "/log/1.stderr".to_owned(),
        log_cap: 307,
        limits,
        deadline_boot_ms: 308,
        isolation: None,
    }
}

fn isolation() -> Isolation {
    let room = Room {
        worker: "/w".to_owned(),
        attempt: "/w/attempts/306".to_owned(),
        tmp: "/w/attempts/306/room/tmp".to_owned(),
        accounts: "/w/attempts/306/room/passwd".to_owned(),
        visible: vec!["/opt/muster".to_owned()],
        writable: vec!["/data".to_owned()],
        devices: vec!["/dev/infiniband".to_owned()],
        is_offline: true,
        shared_memory: 321,
        place: None,
    };
    Isolation {
        umask: Some(0o002),
        uid: 322,
        gid: 323,
        groups: vec![323, 324],
        blocked: vec![[169, 254, 169, 254].into(), [0xfd00, 0, 0, 0, 0, 0, 0, 1].into()],
        room: Some(room),
    }
}

fn requests() -> Vec<(&'static str, Request)> {
    let samples = [
        Request::Hello { newest: 311, oldest: 312 },
        Request::Launch(Box::new(launch())),
        Request::Renew { deadline_boot_ms: 313, except: vec![314] },
        Request::Stop { token: 315, signal: 10, grace_ms: 316 },
        Request::Kill { token: 317 },
        Request::Signal { token: 318, signal: 12 },
        Request::Release { tokens: vec![319, 320] },
        Request::List,
        Request::LaunchIsolated(Box::new(launch()), Box::new(isolation())),
        Request::Deliver { token: 321, signal: 10 },
        Request::Enter { token: 322 },
        Request::Members { token: 323 },
        Request::Contain(Box::new(launch())),
    ];
    variants!(
        Request {
            Hello,
            Launch,
            Renew,
            Stop,
            Kill,
            Signal,
            Release,
            List,
            LaunchIsolated,
            Deliver,
            Enter,
            Members,
            Contain
        },
        samples
    )
}

fn exit(token: u64, status: ExitStatus) -> Exit {
    Exit {
        token,
        status,
        oom: true,
        fenced: false,
        stopped: true,
        started_boot_ms: 331,
        ended_boot_ms: 332,
        started_wall_ms: 333,
        ended_wall_ms: 334,
        max_rss_bytes: 335,
        cpu_usec: 336,
    }
}

fn failures() -> Vec<(&'static str, LaunchFailure)> {
    let text = str::to_owned;
    let samples = [
        LaunchFailure::NotFound { program: text("nope") },
        LaunchFailure::NotExecutable { program: text("data.csv") },
        LaunchFailure::NoInterpreter { program: text("run.sh") },
        LaunchFailure::Empty,
        LaunchFailure::TooLong { bytes: 341 },
        LaunchFailure::ZeroByte { what: text("an argument") },
        LaunchFailure::Directory { path: text("/gone"), error: text("ENOENT") },
        LaunchFailure::Cgroup { error: text("EACCES") },
        LaunchFailure::System { step: text("fork"), error: text("EAGAIN") },
        LaunchFailure::DeadlinePassed,
        LaunchFailure::Occupied,
    ];
    variants!(
        LaunchFailure {
            NotFound,
            NotExecutable,
            NoInterpreter,
            Empty,
            TooLong,
            ZeroByte,
            Directory,
            Cgroup,
            System,
            DeadlinePassed,
            Occupied
        } but NoShim,
        samples
    )
}

fn events() -> Vec<(&'static str, Event)> {
    let running = Running {
        token: 351,
        pid: 352,
        started_boot_ms: 353,
        started_wall_ms: 354,
        deadline_boot_ms: 355,
        stopping: true,
    };
    let backend =
        Probed { kind: Kind::V1, reason: "no v2".to_owned(), devices_open: Some("no program".to_owned()) };
    let mut samples = vec![
        Event::Welcome { version: 361, pid: 362, backend },
        Event::Refused { newest: 363, oldest: 364 },
        Event::Held { running: vec![running], exited: vec![exit(365, ExitStatus::Code(3))] },
        Event::Started { token: 366, pid: 367, boot_ms: 368, wall_ms: 369 },
        Event::Exited(exit(370, ExitStatus::Signal(9))),
        Event::Unkillable { token: 371 },
    ];
    samples.extend(failures().into_iter().map(|(_, reason)| Event::LaunchFailed { token: 372, reason }));
    variants!(Event { Welcome, Refused, Held, Started, LaunchFailed, Exited, Unkillable }, samples)
}

#[test]
fn shim_protocol_keeps_its_encoding() {
    let mut golden = open("shim_protocol");
    golden.coded_variants("request", &requests(), &frame());
    golden.coded_variants("event", &events(), &frame());
    golden
        .positional_variants("backend", &variants!(Kind { V2, V1, None }, [Kind::V2, Kind::V1, Kind::None]));
    let statuses = [ExitStatus::Code(1), ExitStatus::Signal(2)];
    golden.positional_variants("status", &variants!(ExitStatus { Code, Signal }, statuses));
    golden.finish();
}

#[test]
fn exit_file_keeps_its_encoding() {
    let mut golden = open("exits");
    let file = Codec::<Vec<Exit>> {
        encode: |held| {
            let dir = tempfile::tempdir().expect("dir");
            let mut exits = Exits::open(dir.path(), "boot-1").expect("opened");
            held.iter().for_each(|exit| exits.add(exit));
            exits.add(&exit(399, ExitStatus::Code(0)));
            exits.release(&[399]);
            exits.flush().expect("written");
            std::fs::read(dir.path().join(NAME)).expect("read")
        },
        decode: |bytes| {
            let dir = tempfile::tempdir().expect("dir");
            std::fs::write(dir.path().join(NAME), bytes).expect("written");
            let exits = Exits::open(dir.path(), "boot-1").map_err(|error| error.to_string())?;
            Ok(exits.held().cloned().collect())
        },
    };
    let held = vec![exit(381, ExitStatus::Code(4)), exit(382, ExitStatus::Signal(15))];
    golden.coded("exits", &held, &file);
    golden.finish();
}
