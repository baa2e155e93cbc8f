//! One handle for all shims of a worker: a resident shim, or one shim for each attempt if there are
//! no cgroups.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use thiserror::Error;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::health::Health;
use super::link::{Link, LinkConfig};
use super::scope;
use crate::shim::protocol::{Exit, FrameError, Launch, LaunchFailure, Request, Running, Token};
use crate::shim::{boot_id, exits, open_files};
use muster_host::task_paths::ROOT_VARIABLE;
use muster_isolation::cgroup::{self, Kind, Probed};
use muster_model::compat::version::LAST_RELEASE;

/// Directory of the single-attempt shims, below the worker's directory.
const SINGLES: &str = "shims";

/// How to find or start the shim.
#[derive(Clone, Debug)]
pub struct ShimConfig {
    /// The worker's directory.
    pub dir: PathBuf,
    /// The program to execute.
    pub program: PathBuf,
    /// The first arguments. `--dir` and the others follow.
    pub args: Vec<std::ffi::OsString>,
    /// A shim exits after this long without an agent and without an attempt.
    pub idle: Duration,
    /// The cgroup backend to use instead of the probed one.
    pub cgroup: Option<Kind>,
    /// Records which shims are missing.
    pub health: Health,
    /// The systemd that gives each shim a scope of its own. `None` if the worker is not its service.
    pub scopes: Option<scope::Manager>,
}

impl ShimConfig {
    /// Uses this program's own `shim` command for the worker's directory `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            program: "/proc/self/exe".into(),
            args: vec!["shim".into()],
            idle: Duration::from_secs(60),
            cgroup: None,
            health: Health::default(),
            scopes: scope::manager(),
        }
    }
}

/// Reasons why the shim cannot be used.
#[derive(Debug, Error)]
pub enum ShimError {
    /// The shim could not be executed.
    #[error("cannot start the shim {program}")]
    Start {
        /// The program.
        program: PathBuf,
        /// The error of the kernel.
        source: io::Error,
    },
    /// The shim exited before it listened. Contains its error output.
    #[error("the shim did not start: {0}")]
    Ended(String),
    /// The socket failed.
    #[error("cannot communicate with the shim of {dir}")]
    Socket {
        /// The directory that the shim serves.
        dir: PathBuf,
        /// The error of the kernel.
        source: io::Error,
    },
    /// The shim and this worker have no common protocol version.
    #[error(
        "the running shim supports only protocols {oldest} to {newest}, which this worker does not support; \
         stop its tasks or use the older binary"
    )]
    Version {
        /// The newest version that the shim supports.
        newest: u16,
        /// The oldest version that the shim supports.
        oldest: u16,
    },
    /// The shim is older than the last release, and cannot be replaced because of its tasks.
    #[error(
        "the shim of {dir} is older than {LAST_RELEASE} and still has tasks, which this program cannot take over"
    )]
    TooOld {
        /// The directory that the shim serves.
        dir: PathBuf,
    },
    /// A frame of the shim cannot be decoded.
    #[error("the shim sent an unexpected message")]
    Frame(#[from] FrameError),
    /// The shim sent a frame that was not expected at this point.
    #[error("the shim answered in the wrong order")]
    Order,
}

impl ShimError {
    /// The next step for the user. Empty if there is none.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::TooOld { .. } => {
                "keep the previous program running, or start it again at once, because tasks without an agent \
                 end with their leases; then run `muster worker drain NAME`, and upgrade the worker when it \
                 has no tasks; if the members refuse the previous program already, start this one when the \
                 leases have ended the tasks"
            }
            _ => "",
        }
    }
}

/// The attempts that the shim holds when the agent connects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Running attempts.
    pub running: Vec<Running>,
    /// Attempts that have ended and are not released.
    pub exited: Vec<Exit>,
    /// No shim was running. An earlier one may have run attempts that are not listed here.
    pub is_new: bool,
    /// Attempts whose own shim ended without an exit record.
    pub lost: Vec<Token>,
    /// Attempts in `exited` whose shim has ended too, after it had recorded their ends.
    pub without_shim: Vec<Token>,
}

impl Held {
    /// Whether an attempt that is not listed may have been started by a shim that has ended.
    #[must_use]
    pub fn may_have_run(&self, token: Token) -> bool {
        self.is_new || self.lost.contains(&token)
    }
}

/// An event of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShimEvent {
    /// The program is executing.
    Started {
        /// The attempt.
        token: Token,
        /// Process ID, which is also the ID of the session and the process group.
        pid: u32,
        /// Boot time, milliseconds.
        boot_ms: u64,
        /// Wall time, milliseconds.
        wall_ms: u64,
    },
    /// No process was started.
    LaunchFailed {
        /// The attempt.
        token: Token,
        /// The reason.
        reason: LaunchFailure,
    },
    /// The attempt has ended, and none of its processes is running. The event can be repeated after
    /// a reconnect until the attempt is released.
    Exited(Exit),
    /// No shim knows the attempt any more, and none of its processes is running.
    Vanished {
        /// The attempt.
        token: Token,
    },
    /// Processes of the attempt have survived SIGKILL so far.
    Unkillable {
        /// The attempt.
        token: Token,
    },
    /// The resident shim has ended, and another one was started. Its attempts have vanished before.
    ShimEnded,
    /// A shim does not answer, or does so again.
    Hangs {
        /// The only attempt of the shim. `None` for the resident one.
        single: Option<Token>,
        /// Whether it does not answer.
        hangs: bool,
    },
}

/// The handle to the shims. Cheap to clone. Apart from `start`, no method waits.
#[derive(Clone, Debug)]
pub struct ShimClient {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    config: ShimConfig,
    probed: Probed,
    events: UnboundedSender<ShimEvent>,
    links: Mutex<Links>,
}

#[derive(Debug)]
enum Links {
    Resident(Link),
    Single(HashMap<Token, Link>),
}

impl ShimClient {
    /// Finds or starts the shim and asks for its held attempts. Running attempts are followed from
    /// here on.
    ///
    /// # Errors
    /// There is no shim and none can be started, or it uses another protocol version. A refused shim and
    /// its tasks are left as they are.
    pub async fn start(config: ShimConfig) -> Result<(Self, Held, UnboundedReceiver<ShimEvent>), ShimError> {
        let probed = match config.cgroup {
            Some(kind) => Probed::new(kind, "set by configuration".into()),
            None if config.scopes.is_some() => cgroup::probe::probe_for_scope(),
            None => cgroup::probe(),
        };
        let (events, receiver) = unbounded_channel();
        let (links, held, probed) = if probed.kind == Kind::None {
            let (links, held) = adopt_singles(&config, &events).await?;
            (Links::Single(links), held, probed)
        } else {
            let link = LinkConfig::resident(&config, probed.kind);
            // A resident shim that is already running keeps its own backend.
            let (link, held, backend) = Link::open(link, events.clone()).await?;
            (Links::Resident(link), held, Probed { reason: probed.reason, ..backend })
        };
        let inner = Inner { config, probed, events, links: Mutex::new(links) };
        Ok((Self { inner: Arc::new(inner) }, held, receiver))
    }

    /// The cgroup backend of this machine, and the reason for its choice.
    #[must_use]
    pub fn backend(&self) -> &Probed {
        &self.inner.probed
    }

    /// Whether the shims run.
    #[must_use]
    pub fn health(&self) -> &Health {
        &self.inner.config.health
    }

    /// Starts attempts. The response for each token is `Started`, `LaunchFailed` or `Vanished`.
    pub fn launch(&self, launches: Vec<Launch>) {
        match &mut *self.links() {
            Links::Resident(link) => link.send(launches.into_iter().map(Request::launch)),
            Links::Single(links) => {
                links.retain(|_, link| !link.closed());
                for launch in launches {
                    let link = links.entry(launch.token).or_insert_with(|| {
                        Link::open_later(
                            LinkConfig::single(&self.inner.config, launch.token),
                            self.inner.events.clone(),
                        )
                    });
                    link.send([Request::launch(launch)]);
                }
            }
        }
    }

    /// Sets the deadline of all held attempts, except the listed ones. A deadline never becomes
    /// earlier.
    pub fn renew(&self, deadline_boot_ms: u64, except: Vec<Token>) {
        match &*self.links() {
            Links::Resident(link) => link.send([Request::Renew { deadline_boot_ms, except }]),
            Links::Single(links) => {
                for (_, link) in links.iter().filter(|(token, _)| !except.contains(token)) {
                    link.send([Request::Renew { deadline_boot_ms, except: Vec::new() }]);
                }
            }
        }
    }

    /// Sends a signal to all processes, then SIGTERM after the grace period, then SIGKILL 2 s later.
    pub fn stop(&self, token: Token, signal: i32, grace_ms: u64) {
        self.to(token, Request::Stop { token, signal, grace_ms });
    }

    /// Sends SIGKILL to the whole group immediately.
    pub fn kill(&self, token: Token) {
        self.to(token, Request::Kill { token });
    }

    /// Sends a signal to the processes that handle it.
    pub fn signal(&self, token: Token, signal: i32) {
        self.to(token, Request::Signal { token, signal });
    }

    /// Sends a user's signal to the processes that handle it, or to all if there is none.
    pub fn deliver(&self, token: Token, signal: i32) {
        self.to(token, Request::Deliver { token, signal });
    }

    /// Drops exit records. Call it after the coordinator has acknowledged them.
    pub fn release(&self, tokens: Vec<Token>) {
        match &mut *self.links() {
            Links::Resident(link) => link.send([Request::Release { tokens }]),
            Links::Single(links) => {
                for token in tokens {
                    if let Some(link) = links.remove(&token) {
                        link.send([Request::Release { tokens: vec![token] }]);
                    }
                }
            }
        }
    }

    /// The directory of the shim that runs an attempt.
    #[must_use]
    pub fn dir_of(&self, token: Token) -> PathBuf {
        match &*self.links() {
            Links::Resident(_) => self.inner.config.dir.clone(),
            Links::Single(_) => self.inner.config.dir.join(SINGLES).join(token.to_string()),
        }
    }

    fn to(&self, token: Token, request: Request) {
        match &*self.links() {
            Links::Resident(link) => link.send([request]),
            Links::Single(links) => {
                if let Some(link) = links.get(&token) {
                    link.send([request]);
                }
            }
        }
    }

    fn links(&self) -> std::sync::MutexGuard<'_, Links> {
        self.inner.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LinkConfig {
    fn resident(config: &ShimConfig, kind: Kind) -> Self {
        Self::new(config, config.dir.clone(), kind, None)
    }

    fn single(config: &ShimConfig, token: Token) -> Self {
        Self::new(config, config.dir.join(SINGLES).join(token.to_string()), Kind::None, Some(token))
    }

    fn new(config: &ShimConfig, dir: PathBuf, kind: Kind, single: Option<Token>) -> Self {
        let mut args = config.args.clone();
        let name = match kind {
            Kind::V2 => "v2",
            Kind::V1 => "v1",
            Kind::None => "none",
        };
        args.extend(["--dir".into(), dir.clone().into_os_string(), "--cgroup".into(), name.into()]);
        args.extend(["--idle-ms".into(), config.idle.as_millis().to_string().into()]);
        if single.is_some() {
            args.push("--single".into());
        }
        if let Some(soft) = open_files::original() {
            args.extend(["--open-files".into(), soft.to_string().into()]);
        }
        if config.scopes.is_some() {
            args.push("--await-scope".into());
        }
        Self {
            dir,
            program: config.program.clone(),
            args,
            single,
            worker_dir: config.dir.clone(),
            health: config.health.clone(),
            scopes: config.scopes.clone(),
        }
    }
}

/// Finds the single-attempt shims that an earlier agent started. Connects to the live ones. For the
/// dead ones, reads their exit records and kills their remaining processes.
async fn adopt_singles(
    config: &ShimConfig,
    events: &UnboundedSender<ShimEvent>,
) -> Result<(HashMap<Token, Link>, Held), ShimError> {
    let (mut links, mut held) = (HashMap::new(), Held::default());
    let boot = boot_id().unwrap_or_default();
    for token in tokens_in(&config.dir.join(SINGLES)) {
        let link = LinkConfig::single(config, token);
        if let Some((link, one)) = open_single(&link, events).await? {
            // A shim that holds nothing was released while it ended, or this connection has started
            // it.
            if !one.running.is_empty() || !one.exited.is_empty() {
                held.running.extend(one.running);
                held.exited.extend(one.exited);
                held.without_shim.extend(one.without_shim);
                links.insert(token, link);
            } else if one.is_new {
                held.lost.push(token);
            }
            continue;
        }
        kill_leftovers(&config.dir, token);
        let exited = exits::read_dir(&link.dir, &boot);
        if exited.is_empty() {
            held.lost.push(token);
            let _ = std::fs::remove_dir_all(&link.dir);
        } else {
            // Starts a shim only to release the record. The shim exits afterwards.
            links.insert(token, Link::open_later(link, events.clone()));
            held.without_shim.extend(exited.iter().map(|exit| exit.token));
            held.exited.extend(exited);
        }
    }
    Ok((links, held))
}

/// Connects to the shim of one attempt. `None` if it is dead.
async fn open_single(
    link: &LinkConfig,
    events: &UnboundedSender<ShimEvent>,
) -> Result<Option<(Link, Held)>, ShimError> {
    if crate::shim::socket::connect(&link.dir).is_err() {
        return Ok(None);
    }
    match Link::open(link.clone(), events.clone()).await {
        Ok((link, held, _)) => Ok(Some((link, held))),
        Err(error @ ShimError::TooOld { .. }) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Kills the processes that a dead shim without cgroups left running. They have the attempt's token
/// and directory in their environment.
pub(super) fn kill_leftovers(worker_dir: &Path, token: Token) {
    let root = super::launch::Dirs::at(worker_dir).of(token).root;
    let needles = [format!("MUSTER_FENCING_TOKEN={token}"), format!("{ROOT_VARIABLE}={}", root.display())];
    let killed = cgroup::none::kill_by_environment(&needles);
    if killed > 0 {
        tracing::warn!(token, killed, "killed processes that a crashed shim left behind");
    }
}

/// The directories that the shims of a worker may serve.
pub(super) fn shim_dirs(worker_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let singles = worker_dir.join(SINGLES);
    let of_attempts = tokens_in(&singles).into_iter().map(move |token| singles.join(token.to_string()));
    std::iter::once(worker_dir.to_owned()).chain(of_attempts)
}

fn tokens_in(dir: &Path) -> Vec<Token> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|e| e.file_name().to_str()?.parse().ok()).collect()
}
