//! Tests of copies and pauses with real processes that write a file without a rest.

use super::busy::{BusyCopier, BusyCopy, BusyFile, BusyFiles, BusyWriters, Urgency};
use super::gate::PauseGate;
use super::held::CopyDirectory;
use super::pause::{Pause, Pauser};
use super::scan::Node;
use super::writers::Writers;
use muster_host::attempt_processes::AttemptProcesses;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Writes one number at the beginning of a map and then at its end, again and again. It ends at a SIGCONT, and its
/// parent at a stop of the child, so that both would notice a pause by signals.
const WRITER: &str = r"
import mmap, os, signal, sys
pid = os.fork()
if pid:
    os.waitpid(pid, os.WUNTRACED)
    os.kill(pid, signal.SIGKILL)
    sys.exit(3)
signal.signal(signal.SIGCONT, lambda *_: os._exit(4))
parent = os.getppid()
with open(sys.argv[1], 'w+b') as file:
    file.truncate(1 << 20)
    data = mmap.mmap(file.fileno(), 0)
    print(os.getpid(), flush=True)
    count = 0
    while os.getppid() == parent:
        count += 1
        data[:8] = count.to_bytes(8, 'little')
        data[-8:] = count.to_bytes(8, 'little')
";
/// Opens its file for each step, in which it writes the same two numbers with a rest between them.
const SAMPLER: &str = r"
import itertools, os, sys, time
with open(sys.argv[1], 'wb') as file:
    file.truncate(1 << 20)
print(os.getpid(), flush=True)
for count in itertools.count(1):
    with open(sys.argv[1], 'r+b', buffering=0) as file:
        file.write(count.to_bytes(8, 'little'))
        time.sleep(0.02)
        file.seek(-8, os.SEEK_END)
        file.write(count.to_bytes(8, 'little'))
    time.sleep(0.001)
";
const PATIENCE: Duration = Duration::from_secs(30);

struct Writer {
    parent: Child,
    pid: i32,
}

impl Writer {
    fn start(file: &Path) -> Self {
        Self::of(WRITER, file)
    }

    fn of(script: &str, file: &Path) -> Self {
        let mut parent =
            Command::new("python3").args(["-c", script]).arg(file).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(parent.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let writer = Self { parent, pid: line.trim().parse().unwrap() };
        wait_until(|| count(file) > 0);
        writer
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.parent.kill().unwrap();
        self.parent.wait().unwrap();
    }
}

fn wait_until(mut is_so: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < end);
        std::thread::yield_now();
    }
}

fn count(file: &Path) -> u64 {
    u64::from_le_bytes(std::fs::read(file).unwrap()[..8].try_into().unwrap())
}

fn state(pid: i32) -> char {
    let status = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    status.rsplit_once(") ").unwrap().1.chars().next().unwrap()
}

fn pause(pid: i32, deadline: Instant) -> Pause {
    Pauser::default().begin(&AttemptProcesses::of(pid.unsigned_abs()), vec![pid], deadline).unwrap()
}

fn try_copy(
    copier: &mut BusyCopier,
    busy: BusyFile,
    writers: &BusyWriters,
    urgency: Urgency,
    now: Instant,
) -> Option<BusyCopy> {
    let top = busy.place.parent().unwrap().to_owned();
    let mut directory = CopyDirectory::new(&top);
    directory.prepare(&top);
    let files = BusyFiles::from([("map".to_owned(), busy)]);
    copier.copy(&files, writers, urgency, &mut directory, &|work| work(), now).ok()?.remove("map")
}

fn copy(copier: &mut BusyCopier, file: &Path, writers: &BusyWriters) -> BusyCopy {
    let busy = BusyFile { place: file.to_owned(), known: None, is_mapped: true, is_reopened: false };
    try_copy(copier, busy, writers, Urgency::Now, Instant::now()).unwrap()
}

fn reopened(file: &Path) -> BusyFile {
    BusyFile { place: file.to_owned(), known: None, is_mapped: false, is_reopened: true }
}

/// The writers of a program that no search has seen with the file open.
fn unseen(first: &Child) -> BusyWriters {
    BusyWriters { attempt: AttemptProcesses::of(first.id()), ..BusyWriters::default() }
}

/// By how much the number at the beginning of a copy is ahead of that at its end.
fn ahead(copied: &BusyCopy) -> u64 {
    let mut bytes = Vec::new();
    File::from(copied.held.as_ref().unwrap().open().unwrap()).read_to_end(&mut bytes).unwrap();
    let number = |part: &[u8]| u64::from_le_bytes(part.try_into().unwrap());
    number(&bytes[..8]).wrapping_sub(number(&bytes[bytes.len() - 8..]))
}

/// A copier whose program has run for long enough to be paused.
fn old_copier() -> BusyCopier {
    BusyCopier::new(PauseGate::since(Instant::now().checked_sub(Duration::from_secs(600)).unwrap()))
}

#[test]
fn reopened_file_is_copied_between_two_steps_of_a_writer_that_no_search_has_seen() {
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("map");
    let writer = Writer::of(SAMPLER, &file);
    let mut copier = old_copier();
    for _ in 0..5 {
        let mut copied = None;
        wait_until(|| {
            copied = try_copy(
                &mut copier,
                reopened(&file),
                &unseen(&writer.parent),
                Urgency::Later,
                Instant::now(),
            );
            copied.is_some()
        });
        assert_eq!(copied.map(|it| (it.is_doubtful, ahead(&it))), Some((false, 0)));
    }
}

#[test]
fn reopened_file_that_is_never_met_closed_is_stored_as_doubtful_after_30_s() {
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("map");
    let writer = Writer::start(&file);
    let mut copier = old_copier();
    let began = Instant::now();
    let doubts = [0, 29, 30].map(|seconds| {
        let now = began + Duration::from_secs(seconds);
        try_copy(&mut copier, reopened(&file), &unseen(&writer.parent), Urgency::Later, now)
            .map(|it| it.is_doubtful)
    });
    assert_eq!(doubts, [None, None, Some(true)]);
}

#[test]
fn file_is_not_closed_while_the_processes_of_its_attempt_are_hidden() {
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("model.bin");
    std::fs::write(&file, "half").unwrap();
    let node = Node::at(&file).unwrap();
    let mut writers = Writers::new(AttemptProcesses::default());
    assert!(!writers.search([("model.bin", &node)].into_iter()).is_over);
    assert!(writers.unknown.contains("model.bin"));
    writers.processes.on_start(std::process::id());
    writers.search([("model.bin", &node)].into_iter());
    assert!(writers.unknown.is_empty() && writers.open.is_empty());
}

#[test]
fn copy_of_a_map_is_of_one_instant_or_doubtful_and_its_writer_notices_nothing() {
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("map");
    let mut writer = Writer::start(&file);
    let mut copier = BusyCopier::new(PauseGate::default());
    // On a busy machine the writer rests by itself, so any of the three ways may make a copy.
    for _ in 0..5 {
        let copied =
            copy(&mut copier, &file, &BusyWriters { seen: [writer.pid].into(), ..unseen(&writer.parent) });
        assert!(copied.is_doubtful || ahead(&copied) <= 1, "{}", ahead(&copied));
    }
    let pause = pause(writer.pid, Instant::now() + PATIENCE);
    let before = count(&file);
    assert_eq!(state(writer.pid), 't');
    assert!(!copy(&mut copier, &file, &BusyWriters::default()).is_doubtful);
    pause.end();
    wait_until(|| count(&file) != before);
    assert_eq!(writer.parent.try_wait().unwrap(), None);
}

#[test]
fn pause_ends_at_its_deadline_without_its_owner() {
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("map");
    let writer = Writer::start(&file);
    let deadline = Instant::now() + Duration::from_secs(3);
    let pause = pause(writer.pid, deadline);
    let before = count(&file);
    let is_whole = pause.is_whole;
    std::mem::forget(pause);
    wait_until(|| count(&file) != before);
    assert!(is_whole && Instant::now() >= deadline);
}

#[test]
fn suspended_process_stays_suspended_after_a_pause() {
    let mut child = Command::new("sleep").arg("600").spawn().unwrap();
    let pid = i32::try_from(child.id()).unwrap();
    let first = pause(pid, Instant::now() + PATIENCE);
    // The suspension comes during the pause, and lasts through the next one.
    rustix::process::kill_process(rustix::process::Pid::from_child(&child), rustix::process::Signal::STOP)
        .unwrap();
    first.end();
    wait_until(|| state(pid) == 'T');
    pause(pid, Instant::now() + PATIENCE).end();
    assert_eq!(state(pid), 'T');
    child.kill().unwrap();
    child.wait().unwrap();
}
