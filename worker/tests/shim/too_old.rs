//! Shims that are older than the last release: one with tasks is refused and left alone, and one without is
//! replaced.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};

use crate::support::{Shims, exe, launch, serving_pid, until};
use muster_isolation::cgroup::{Kind, Probed};
use muster_worker::shim::client::{ShimClient, ShimError, ShimEvent, check_shims};
use muster_worker::shim::lock::Lock;
use muster_worker::shim::protocol::{Event, Frames, OLDEST, Request, Running, write_frame};
use muster_worker::shim::socket::{self, Socket};

const TOKEN: u64 = 7;

/// `--version`: each shim of this program is too old for a check that asks its program.
pub fn print_version() -> ExitCode {
    let _ = writeln!(std::io::stdout(), "muster 0.5.0");
    ExitCode::SUCCESS
}

/// `old-shim DIR [PID]`: answers with an older protocol, and lists the process as its task.
pub fn old_shim(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let dir = PathBuf::from(args.next().unwrap());
    let task: Option<u32> = args.next().map(|pid| pid.to_str().unwrap().parse().unwrap());
    let socket = Socket::listen(Lock::take(&dir).unwrap()).unwrap();
    rustix::io::ioctl_fionbio(&socket, false).unwrap();
    loop {
        answer(socket.accept().unwrap(), task);
    }
}

fn answer(mut agent: UnixStream, task: Option<u32>) {
    let running = task.map(|pid| Running {
        token: TOKEN,
        pid,
        started_boot_ms: 1,
        started_wall_ms: 1,
        deadline_boot_ms: u64::MAX,
        stopping: false,
    });
    let mut frames = Frames::default();
    let mut buffer = [0; 256];
    while let Ok(count @ 1..) = agent.read(&mut buffer) {
        frames.push(&buffer[..count]);
        let mut out = Vec::new();
        while let Some(request) = frames.take::<Request>().unwrap() {
            let event = match request {
                Request::Hello { oldest, .. } if oldest < OLDEST => Event::Welcome {
                    version: OLDEST - 1,
                    pid: std::process::id(),
                    backend: Probed::new(Kind::None, String::new()),
                },
                Request::List => {
                    Event::Held { running: running.clone().into_iter().collect(), exited: vec![] }
                }
                other => panic!("an old shim must not get {other:?}"),
            };
            write_frame(&mut out, &event).unwrap();
        }
        agent.write_all(&out).unwrap();
    }
}

/// A process that is killed at the end of its case.
struct Process(Child);

impl Process {
    fn is_running(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn start_old_shim(dir: &Path, task: Option<&Process>) -> Process {
    std::fs::create_dir_all(dir).unwrap();
    let mut command = Command::new(exe());
    command.arg("old-shim").arg(dir).args(task.map(|task| task.0.id().to_string()));
    let shim = Process(command.spawn().unwrap());
    until("the old shim to listen", || socket::connect(dir).ok()).await;
    shim
}

fn shim_dir(worker_dir: &Path, kind: Kind) -> PathBuf {
    if kind == Kind::None { worker_dir.join(format!("shims/{TOKEN}")) } else { worker_dir.to_owned() }
}

pub async fn an_old_shim_with_a_task_is_refused_and_keeps_it(kind: Kind) {
    let top = tempfile::tempdir().unwrap();
    // With this environment, the search for what a dead shim has left would find the task.
    let env = launch(top.path(), TOKEN, &[]).env;
    let task = Command::new("cat").envs(env.iter()).stdin(Stdio::piped()).spawn();
    let mut task = Process(task.unwrap());
    let dir = shim_dir(top.path(), kind);
    let mut shim = start_old_shim(&dir, Some(&task)).await;

    let refused = ShimClient::start(Shims::config(top.path(), kind)).await.unwrap_err();

    assert!(matches!(&refused, ShimError::TooOld { dir: named } if *named == dir), "{refused}");
    assert!(shim.is_running() && task.is_running());
}

pub async fn an_old_shim_without_tasks_is_replaced(kind: Kind) {
    if kind == Kind::None {
        // Each attempt gets a new shim.
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut old = start_old_shim(dir.path(), None).await;

    let mut shims = Shims::at(dir, kind).await;

    assert!(!shims.held.is_new, "no attempt is lost");
    until("the old shim to end", || old.0.try_wait().unwrap()).await;
    shims.launch(TOKEN, &["true"]);
    shims.exit(TOKEN).await;
    assert_ne!(serving_pid(shims.dir.path()).unsigned_abs(), old.0.id());
}

pub async fn the_check_finds_an_old_shim_with_a_task_and_leaves_its_agent_connected(kind: Kind) {
    let mut shims = Shims::start(kind).await;
    let top = shims.dir.path().to_owned();
    assert_eq!(check_shims(&top.join("missing")).unwrap(), None);
    assert_eq!(check_shims(&top).unwrap(), None);
    shims.launch(TOKEN, &["sleep", "600"]);
    assert!(matches!(shims.event().await, ShimEvent::Started { .. }));

    let refused = check_shims(&top).unwrap_err();

    assert!(matches!(&refused, ShimError::TooOld { dir } if *dir == shim_dir(&top, kind)), "{refused}");
    shims.client.kill(TOKEN);
    // A new connection would repeat `Started`.
    assert!(matches!(shims.event().await, ShimEvent::Exited(_)));
}
