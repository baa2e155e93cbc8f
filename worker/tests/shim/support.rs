//! A worker's directory with a shim, and helpers that wait for events.

use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_host::clock::boot_ms;
use muster_host::task_paths::ROOT_VARIABLE;
use muster_isolation::cgroup::{Kind, Limits, probe};
use muster_worker::shim::client::{Exit, ShimClient, ShimConfig, ShimEvent};
use muster_worker::shim::protocol::{Launch, Token};
use tokio::sync::mpsc::UnboundedReceiver;

/// A lease that outlasts every case.
pub const LONG_MS: u64 = 600_000;
/// Maximum wait for any condition. If it is exceeded, the test fails.
const PATIENCE: Duration = Duration::from_secs(60);

pub fn exe() -> PathBuf {
    std::env::current_exe().unwrap()
}

/// An attempt that runs `argv` in `dir`, with a long lease.
pub fn launch(dir: &Path, token: Token, argv: &[&str]) -> Launch {
    let log = |name: &str| dir.join(format!("{token}.{name}")).to_str().unwrap().to_owned();
    let root = dir.join("attempts").join(token.to_string());
    let env = [
        ("PATH", "/usr/local/bin:/usr/bin:/bin".to_owned()),
        ("MUSTER_FENCING_TOKEN", token.to_string()),
        ("MUSTER_SCRATCH_DIR", root.join("scratch").to_str().unwrap().to_owned()),
        (ROOT_VARIABLE, root.to_str().unwrap().to_owned()),
    ];
    Launch {
        token,
        argv: argv.iter().map(|a| (*a).to_owned()).collect(),
        env: env.into_iter().collect(),
        cwd: dir.to_str().unwrap().to_owned(),
        stdout: log("stdout.log"),
        stderr: log("stderr.log"),
        log_cap: 1 << 20,
        limits: Limits::default(),
        deadline_boot_ms: boot_ms() + LONG_MS,
        isolation: None,
    }
}

/// A worker's directory and the shim that serves it.
pub struct Shims {
    pub dir: tempfile::TempDir,
    pub client: ShimClient,
    pub events: UnboundedReceiver<ShimEvent>,
    pub held: muster_worker::shim::client::Held,
    kind: Kind,
}

impl Shims {
    pub fn config(dir: &Path, kind: Kind) -> ShimConfig {
        ShimConfig {
            program: exe(),
            idle: Duration::from_secs(2),
            cgroup: Some(kind),
            ..ShimConfig::new(dir)
        }
    }

    pub async fn start(kind: Kind) -> Self {
        Self::at(tempfile::tempdir().unwrap(), kind).await
    }

    pub async fn at(dir: tempfile::TempDir, kind: Kind) -> Self {
        let config = Self::config(dir.path(), kind);
        Self::with(dir, kind, config).await
    }

    pub async fn with(dir: tempfile::TempDir, kind: Kind, config: ShimConfig) -> Self {
        let (client, held, events) = ShimClient::start(config).await.unwrap();
        Self { dir, client, events, held, kind }
    }

    /// Replaces this agent by a new one.
    pub async fn again(self) -> Self {
        let Self { dir, kind, client, events, .. } = self;
        drop((client, events));
        Self::at(dir, kind).await
    }

    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    pub fn launch(&self, token: Token, argv: &[&str]) {
        self.client.launch(vec![launch(self.dir.path(), token, argv)]);
    }

    /// The next event.
    pub async fn event(&mut self) -> ShimEvent {
        tokio::time::timeout(PATIENCE, self.events.recv())
            .await
            .expect("an event within a minute")
            .expect("the client lives")
    }

    /// Waits for the exit of `token` and skips other events.
    pub async fn exit(&mut self, token: Token) -> Exit {
        loop {
            match self.event().await {
                ShimEvent::Exited(exit) if exit.token == token => return exit,
                ShimEvent::LaunchFailed { token, reason } => panic!("{token}: {reason}"),
                ShimEvent::Vanished { token } => panic!("{token} vanished"),
                _ => {}
            }
        }
    }

    /// Runs one attempt to its end.
    pub async fn run(&mut self, one: Launch) -> Exit {
        let token = one.token;
        self.client.launch(vec![one]);
        self.exit(token).await
    }

    /// The process ID of the shim that serves this directory.
    pub fn shim_pid(&self) -> i32 {
        serving_pid(self.dir.path())
    }
}

/// The process ID of the shim that serves `dir`.
pub fn serving_pid(dir: &Path) -> i32 {
    let stream = muster_worker::shim::socket::connect(dir).unwrap();
    rustix::net::sockopt::socket_peercred(&stream).unwrap().pid.as_raw_nonzero().get()
}

/// Waits until `ready` returns a value.
pub async fn until<T>(what: &str, mut ready: impl FnMut() -> Option<T>) -> T {
    let end = tokio::time::Instant::now() + PATIENCE;
    loop {
        if let Some(value) = ready() {
            return value;
        }
        assert!(tokio::time::Instant::now() < end, "waited a minute for {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Waits for the process ID that a task writes to a file after it has started.
pub async fn pid_in(file: &str) -> i32 {
    until(file, || std::fs::read_to_string(file).ok()?.trim().parse().ok()).await
}

/// Whether the process exists and is not a zombie.
pub fn alive(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|s| !s.rsplit_once(')').is_some_and(|(_, r)| r.starts_with(" Z")))
}

pub fn signal(pid: i32, number: i32) {
    // SAFETY: kill has no preconditions.
    assert_eq!(unsafe { libc::kill(pid, number) }, 0, "signal {number} to {pid}");
}

/// Whether the lock of `file` is free.
pub fn lock_is_free(file: &str) -> bool {
    let file = std::fs::OpenOptions::new().create(true).append(true).open(file).unwrap();
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_ok()
}

/// The backends to test on this machine. Each uses its own directory in the machine's cgroups, if
/// it has one.
pub fn kinds() -> Vec<Kind> {
    let probed = probe();
    let mut kinds = vec![Kind::None];
    if probed.kind != Kind::None {
        kinds.push(probed.kind);
    }
    // On a machine with both versions, v2 can contain and kill groups even if v1 has the
    // controllers.
    if probed.kind == Kind::V1 && muster_isolation::cgroup::probe::v2_parent().is_ok() {
        kinds.push(Kind::V2);
    }
    kinds
}
