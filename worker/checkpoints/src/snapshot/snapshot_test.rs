//! Tests of copies and pauses with real processes that write a file without a rest.

use super::busy::{BusyCopier, BusyCopy, BusyFile, BusyFiles, Urgency};
use super::held::CopyDirectory;
use super::pause::Pause;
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
const PATIENCE: Duration = Duration::from_secs(30);

struct Writer {
    parent: Child,
    pid: i32,
}

impl Writer {
    fn start(file: &Path) -> Self {
        let mut parent =
            Command::new("python3").args(["-c", WRITER]).arg(file).stdout(Stdio::piped()).spawn().unwrap();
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

fn copy(copier: &mut BusyCopier, file: &Path, writers: Vec<i32>) -> BusyCopy {
    let top = file.parent().unwrap();
    let mut directory = CopyDirectory::new(top);
    directory.prepare(top);
    let busy = BusyFile { place: file.to_owned(), known: None, is_mapped: true };
    let files = BusyFiles::from([("map".to_owned(), busy)]);
    copier.copy(&files, writers, Urgency::Now, &mut directory, &|work| work()).unwrap().remove("map").unwrap()
}

#[test]
fn copy_of_a_map_is_of_one_instant_or_doubtful_and_its_writer_notices_nothing() {
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("map");
    let mut writer = Writer::start(&file);
    let mut copier = BusyCopier::new();
    // On a busy machine the writer rests by itself, so any of the three ways may make a copy.
    for _ in 0..5 {
        let copied = copy(&mut copier, &file, vec![writer.pid]);
        let mut bytes = Vec::new();
        File::from(copied.held.unwrap().open().unwrap()).read_to_end(&mut bytes).unwrap();
        let number = |part: &[u8]| u64::from_le_bytes(part.try_into().unwrap());
        let ahead = number(&bytes[..8]).wrapping_sub(number(&bytes[bytes.len() - 8..]));
        assert!(copied.is_doubtful || ahead <= 1, "{ahead}");
    }
    let pause = Pause::begin(vec![writer.pid], Instant::now() + PATIENCE).unwrap();
    let before = count(&file);
    assert_eq!(state(writer.pid), 't');
    assert!(!copy(&mut copier, &file, Vec::new()).is_doubtful);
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
    let pause = Pause::begin(vec![writer.pid], deadline).unwrap();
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
    let pause = Pause::begin(vec![pid], Instant::now() + PATIENCE).unwrap();
    // The suspension comes during the pause, and lasts through the next one.
    rustix::process::kill_process(rustix::process::Pid::from_child(&child), rustix::process::Signal::STOP)
        .unwrap();
    pause.end();
    wait_until(|| state(pid) == 'T');
    Pause::begin(vec![pid], Instant::now() + PATIENCE).unwrap().end();
    assert_eq!(state(pid), 'T');
    child.kill().unwrap();
    child.wait().unwrap();
}
