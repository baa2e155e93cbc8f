//! Tests of pauses with real programs that are always in a call, or always start a thread.

use super::{Pause, Pauser};
use muster_host::attempt_processes::AttemptProcesses;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Repeats the call that its argument names until its input ends, and prints the first wrong result. A child is at the
/// other end, and checks the bytes.
const CALLS: &str = r"
import ctypes, os, select, signal, socket, sys, tempfile, threading
name, SIZE = sys.argv[1], 4 << 20
data = os.urandom(SIZE)
parts = [data[:5], b'', data[5:SIZE // 2], data[SIZE // 2:]]
source, copy = tempfile.TemporaryFile(), tempfile.TemporaryFile()
source.write(data), source.flush()
near, far = socket.socketpair()
far_end, near_end = os.pipe() if name.startswith('write') else (far.fileno(), near.fileno())
zero, libc, quiet = os.open('/dev/zero', os.O_RDONLY), ctypes.CDLL(None), select.epoll()
def fail(why):
    print(why, flush=True)
    os._exit(1)
def received(buffers):
    return near.recvmsg_into(buffers, 0, socket.MSG_WAITALL)[0] == SIZE and b''.join(buffers) == data
def write_with_handler():
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGWINCH])
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(near_end, rest):]
    return True
if name == 'write_with_handler':
    signal.signal(signal.SIGWINCH, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGWINCH])
call = {
    'write_with_handler': write_with_handler,
    'write': lambda: os.write(near_end, data) == SIZE,
    'writev': lambda: os.writev(near_end, parts) == SIZE,
    'send': lambda: near.send(data) == SIZE,
    'sendmsg': lambda: near.sendmsg(parts) == SIZE,
    'sendfile': lambda: os.sendfile(near_end, source.fileno(), 0, SIZE) == SIZE,
    'recv': lambda: near.recv(SIZE, socket.MSG_WAITALL) == data,
    'recvmsg': lambda: received([bytearray(len(part)) for part in parts]),
    'copy_file_range': lambda: os.copy_file_range(source.fileno(), copy.fileno(), SIZE, 0, 0) == SIZE,
    'read': lambda: len(os.read(zero, SIZE)) == SIZE,
    'getrandom': lambda: len(os.getrandom(SIZE)) == SIZE,
    'epoll_wait': lambda: libc.epoll_wait(quiet.fileno(), ctypes.create_string_buffer(16), 1, 1) == 0,
}[name]
if os.fork() == 0:
    os.close(near_end)
    stream = open(far_end, 'rb')
    try:
        while name.startswith('recv'):
            far.sendall(data)
    except OSError:
        os._exit(0)
    while len(got := stream.read(SIZE)) == SIZE:
        got == data or fail('other bytes have arrived')
    os._exit(0)
def repeat():
    while call():
        pass
    fail('the call has another result')
threading.Thread(target=repeat, daemon=True).start()
print('ready', flush=True)
select.select([0], [], [])
os._exit(0)
";
/// Writes to itself in calls that take long. After the end of its input, it complains unless their results add up to
/// the bytes that have arrived.
const LONG_WRITES: &str = r"
import os, select, threading
far, near = os.pipe()
data, written, arrived = bytes(1 << 30), 0, 0
def write():
    global written
    while not select.select([0], [], [], 0)[0]:
        written += os.write(near, data)
    os.close(near)
threading.Thread(target=write).start()
print('ready', flush=True)
while piece := os.read(far, 1 << 16):
    arrived += len(piece)
arrived == written or print(arrived, written)
";
/// Each thread starts the next one.
const THREADS: &str = r"
import _thread, os, select, time
def relay():
    _thread.start_new_thread(relay, ())
    time.sleep(0.002)
relay()
print('ready', flush=True)
select.select([0], [], [])
os._exit(0)
";
const PATIENCE: Duration = Duration::from_secs(30);
/// Without the repair, about each third pause cuts a call.
const PAUSES: usize = 25;
static ALONE: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

struct Program {
    child: Child,
    pauser: Pauser,
}

impl Program {
    fn start(script: &str, argument: &str) -> Self {
        let mut command = Command::new("python3");
        command.args(["-c", script, argument]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut line = String::new();
        BufReader::with_capacity(1, child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n");
        Self { pauser: Pauser::default(), child }
    }

    fn pause(&self) -> Pause {
        let attempt = AttemptProcesses::of(self.child.id());
        self.pauser.begin(&attempt, vec![self.child.id().cast_signed()], Instant::now() + PATIENCE).unwrap()
    }

    /// Waits until the program has used the processor again, or has ended.
    fn await_work(&self) {
        let times = || -> Vec<_> { self.threads("schedstat").collect() };
        let before = times();
        while times() == before && self.threads("stat").any(|stat| !stat.contains(") Z ")) {
            std::thread::yield_now();
        }
    }

    fn threads(&self, file: &str) -> impl Iterator<Item = String> {
        let threads =
            std::fs::read_dir(format!("/proc/{}/task", self.child.id())).into_iter().flatten().flatten();
        threads.filter_map(move |thread| std::fs::read_to_string(thread.path().join(file)).ok())
    }

    /// Ends the program. Returns its complaints.
    fn end(mut self) -> String {
        drop(self.child.stdin.take());
        let mut output = String::new();
        self.child.stdout.take().unwrap().read_to_string(&mut output).unwrap();
        // The tracer of this process may have reaped it.
        let _ = self.child.wait();
        output
    }
}

#[test]
fn pause_changes_the_result_of_no_call() {
    let _alone = ALONE.lock();
    let names = "write write_with_handler writev \
                 send sendmsg sendfile recv recvmsg copy_file_range read getrandom epoll_wait";
    let complaints = names.split(' ').map(|name| {
        let program = Program::start(CALLS, name);
        for number in 0..PAUSES {
            let pause = program.pause();
            // The program ignores it, as it does the end of a child. But a traced process gets each signal.
            if number % 2 == 1 {
                let _ = kill_process(Pid::from_child(&program.child), Signal::WINCH);
            }
            pause.end();
            program.await_work();
        }
        (name, program.end())
    });
    assert_eq!(complaints.filter(|(_, complaint)| !complaint.is_empty()).collect::<Vec<_>>(), []);
}

#[test]
fn whole_pause_stops_the_threads_that_start_meanwhile() {
    let program = Program::start(THREADS, "");
    for _ in 0..4 * PAUSES {
        let pause = program.pause();
        let moves = |stat: &String| [") R ", ") S "].iter().any(|state| stat.contains(state));
        // A thread that is ending runs nothing of its program, and has no memory any more.
        let has_memory = |stat: &String| stat.split(' ').nth(22) != Some("0");
        let moving: Vec<String> = program.threads("stat").filter(moves).filter(has_memory).collect();
        assert!(!pause.is_whole || moving.is_empty(), "{moving:?}");
        pause.end();
        program.await_work();
    }
    assert_eq!(program.end(), "");
}

#[test]
fn ending_agent_leaves_a_cut_call_with_its_true_count() {
    // The release concerns all tracers of the process.
    let _alone = ALONE.lock();
    let program = Program::start(LONG_WRITES, "");
    let is_traced = |status: String| !status.contains("TracerPid:\t0\n");
    let give_up = Instant::now() + PATIENCE;
    while !program.threads("status").any(is_traced) {
        assert!(Instant::now() < give_up, "no pause has cut the call");
        program.pause().end();
        program.await_work();
    }
    super::release_traced_threads();
    assert_eq!(program.end(), "");
}
