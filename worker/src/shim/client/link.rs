//! The connection to one shim. It starts a missing shim, reconnects after a failure, and ensures
//! that every attempt ends with an event.
//!
//! An attempt that was launched before the shim's list and is missing in the list no longer exists,
//! because a new shim kills leftovers before it answers. The list after each reconnect is therefore
//! authoritative, and requests lost in a broken connection need no record except the tokens.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::handle::{Held, ShimError, ShimEvent, kill_leftovers};
use super::health::Health;
use super::pulse::{Beat, Pulse, TICK};
use super::scope;
use crate::shim::protocol::{ANY, Event, Frames, NEWEST, OLDEST, Request, Token, write_frame};
use crate::shim::{READY, socket};
use muster_isolation::cgroup::Probed;
use muster_model::values::backoff::Backoff;
use muster_proto::supervise;

/// First and last delay between attempts to get a shim back. The delay is short because the shim is
/// local. It grows so that retries do not burden a machine that is short of processes.
const RETRY_FIRST: Duration = Duration::from_millis(10);
const RETRY_LAST: Duration = Duration::from_secs(2);
/// Once the delay exceeds this value, waiting launches are refused, because the coordinator may
/// find a better worker for them.
const REFUSE_AFTER: Duration = Duration::from_millis(100);
/// How long a shim has to answer a new connection. After that, it hangs.
const ANSWER_WITHIN: Duration = Duration::from_secs(8);
/// Number of retries if a shim is exiting.
const ENDING_TRIES: u32 = 5;

/// The shim to connect to, and how to start it.
#[derive(Clone, Debug)]
pub(super) struct LinkConfig {
    pub dir: PathBuf,
    pub program: PathBuf,
    pub args: Vec<OsString>,
    /// The only attempt of a shim without cgroups.
    pub single: Option<Token>,
    pub worker_dir: PathBuf,
    pub health: Health,
    /// The systemd that gives the shim a scope of its own.
    pub scopes: Option<scope::Manager>,
}

/// The sending end of the connection.
#[derive(Debug)]
pub(super) struct Link {
    requests: UnboundedSender<Request>,
}

impl Link {
    /// Connects, and spawns a task that follows the connection.
    pub async fn open(
        config: LinkConfig,
        events: UnboundedSender<ShimEvent>,
    ) -> Result<(Self, Held, Probed), ShimError> {
        let (requests, receiver) = unbounded_channel();
        let (wire, held, backend) = connect_patiently(&config).await?;
        let mut known = Known { single: config.single, ..Known::default() };
        known.alive.extend(held.running.iter().map(|r| r.token));
        known.alive.extend(held.exited.iter().map(|e| e.token));
        supervise::spawn_vital("shim_link", follow(config, events, receiver, known, Some(wire)));
        Ok((Self { requests }, held, backend))
    }

    /// Spawns a task that connects. Requests wait until it is connected.
    pub fn open_later(config: LinkConfig, events: UnboundedSender<ShimEvent>) -> Self {
        let (requests, receiver) = unbounded_channel();
        let known = Known { single: config.single, ..Known::default() };
        supervise::spawn_vital("shim_link", follow(config, events, receiver, known, None));
        Self { requests }
    }

    pub fn send(&self, requests: impl IntoIterator<Item = Request>) {
        for request in requests {
            // A link whose task has ended belongs to a released attempt.
            let _ = self.requests.send(request);
        }
    }

    pub fn closed(&self) -> bool {
        self.requests.is_closed()
    }
}

/// Requests that are not settled.
#[derive(Default)]
struct Known {
    /// Tokens that were launched or found, and are not released.
    alive: HashSet<Token>,
    /// Stop and kill requests for these tokens, which a new connection repeats.
    stops: HashMap<Token, Request>,
    /// The only attempt of the shim, and whether the shim does not answer.
    single: Option<Token>,
    hangs: bool,
}

impl Known {
    fn asked(&mut self, request: &Request) {
        match request {
            Request::Launch(launch) | Request::LaunchIsolated(launch, _) => {
                self.alive.insert(launch.token);
            }
            Request::Stop { token, .. } | Request::Kill { token } if self.alive.contains(token) => {
                self.stops.insert(*token, request.clone());
            }
            Request::Release { tokens } => tokens.iter().for_each(|t| self.forget(*t)),
            _ => {}
        }
    }

    fn forget(&mut self, token: Token) {
        self.alive.remove(&token);
        self.stops.remove(&token);
    }

    /// Reports whether the shim hangs, if this has changed.
    fn set_hangs(&mut self, hangs: bool, events: &UnboundedSender<ShimEvent>) {
        if std::mem::replace(&mut self.hangs, hangs) != hangs {
            let _ = events.send(ShimEvent::Hangs { single: self.single, hangs });
        }
    }
}

struct Wire {
    stream: UnixStream,
    frames: Frames,
    out: Vec<u8>,
}

/// Reasons why a connection ended.
enum Ended {
    /// The connection was lost and must be opened again.
    Lost,
    /// All senders are closed, so there are no more requests.
    Done,
}

async fn follow(
    config: LinkConfig,
    events: UnboundedSender<ShimEvent>,
    mut requests: UnboundedReceiver<Request>,
    mut known: Known,
    mut wire: Option<Wire>,
) {
    loop {
        let mut now = match wire.take() {
            Some(wire) => wire,
            None => match reconnect(&config, &events, &mut requests, &mut known).await {
                Some(wire) => wire,
                None => return,
            },
        };
        match exchange(&mut now, &events, &mut requests, &mut known).await {
            Ended::Lost => {
                if config.single.is_none() || !known.alive.is_empty() {
                    config.health.shim_ended();
                }
                tracing::warn!(dir = %config.dir.display(), "the connection to the shim was lost");
            }
            Ended::Done => break,
        }
        // A shim for a single attempt exits when the attempt is released.
        if config.single.is_some() && known.alive.is_empty() && requests.is_empty() {
            break;
        }
    }
    known.set_hangs(false, &events);
    if config.single.is_some() && known.alive.is_empty() {
        let _ = tokio::fs::remove_dir_all(&config.dir).await;
    }
}

/// Connects to a shim again, and settles the differences between the known tokens and the held
/// attempts.
async fn reconnect(
    config: &LinkConfig,
    events: &UnboundedSender<ShimEvent>,
    requests: &mut UnboundedReceiver<Request>,
    known: &mut Known,
) -> Option<Wire> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LAST);
    let mut missing = None;
    let (mut wire, held) = loop {
        match connect_or_report(config, events, known).await {
            Ok((wire, held, _)) => break (wire, held),
            Err(error) => {
                tracing::error!(dir = %config.dir.display(), error = &error as &dyn std::error::Error,
                    "the shim is not available; retrying");
                missing.get_or_insert_with(|| config.health.shim_missing());
                // Without a receiver for events, or without senders and waiting requests, a
                // connection has no use.
                if events.is_closed() || requests.is_closed() && requests.is_empty() {
                    return None;
                }
                if backoff.pause() > REFUSE_AFTER {
                    refuse_launches(&error, events, requests, known);
                    if config.single.is_some() && known.alive.is_empty() {
                        return None;
                    }
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        }
    };
    let running: HashSet<Token> = held.running.iter().map(|r| r.token).collect();
    let exited: HashSet<Token> = held.exited.iter().map(|e| e.token).collect();
    for token in known
        .alive
        .iter()
        .copied()
        .filter(|t| !running.contains(t) && !exited.contains(t))
        .collect::<Vec<_>>()
    {
        if config.single.is_some() {
            kill_leftovers(&config.worker_dir, token);
        }
        known.forget(token);
        let _ = events.send(ShimEvent::Vanished { token });
    }
    // A shim for a single attempt ends with it.
    if held.is_new && config.single.is_none() {
        let _ = events.send(ShimEvent::ShimEnded);
    }
    // A `Started` event may have been lost with the connection. The receiver knows the token and
    // ignores a duplicate.
    for r in held.running {
        known.alive.insert(r.token);
        let _ = events.send(ShimEvent::Started {
            token: r.token,
            pid: r.pid,
            boot_ms: r.started_boot_ms,
            wall_ms: r.started_wall_ms,
        });
    }
    let mut release = Vec::new();
    for exit in held.exited {
        if known.alive.contains(&exit.token) {
            let _ = events.send(ShimEvent::Exited(exit));
        } else {
            release.push(exit.token);
        }
    }
    let again = known.stops.values().cloned().chain([Request::Release { tokens: release }]);
    for request in again {
        let _ = write_frame(&mut wire.out, &request);
    }
    Some(wire)
}

/// Connects, however long that takes. Without the list of the shim, nothing is known about the
/// attempts, so the worker waits for it.
async fn connect_patiently(config: &LinkConfig) -> Result<(Wire, Held, Probed), ShimError> {
    let connecting = connect(config);
    tokio::pin!(connecting);
    loop {
        match tokio::time::timeout(ANSWER_WITHIN, &mut connecting).await {
            Ok(connected) => return connected,
            Err(_) => tracing::error!(
                dir = %config.dir.display(),
                "the running shim does not answer; look for a disk that hangs, or kill the shim"
            ),
        }
    }
}

/// Connects, and reports a shim that does not answer.
async fn connect_or_report(
    config: &LinkConfig,
    events: &UnboundedSender<ShimEvent>,
    known: &mut Known,
) -> Result<(Wire, Held, Probed), ShimError> {
    let connecting = connect(config);
    tokio::pin!(connecting);
    let connected = match tokio::time::timeout(ANSWER_WITHIN, &mut connecting).await {
        Ok(connected) => connected,
        Err(_) => {
            known.set_hangs(true, events);
            connecting.await
        }
    };
    known.set_hangs(false, events);
    connected
}

/// Refuses waiting launches, because nothing can be started without a shim. Attempts of a lost shim
/// are not reported as ended here: only a new shim knows that they are dead.
fn refuse_launches(
    error: &ShimError,
    events: &UnboundedSender<ShimEvent>,
    requests: &mut UnboundedReceiver<Request>,
    known: &mut Known,
) {
    use crate::shim::protocol::LaunchFailure;
    while let Ok(request) = requests.try_recv() {
        match request.launched() {
            Some(token) => {
                let reason = LaunchFailure::NoShim { error: error.to_string() };
                let _ = events.send(ShimEvent::LaunchFailed { token, reason });
            }
            None => known.asked(&request),
        }
    }
}

/// Transfers requests and events until one side ends. All queued requests are sent in one write.
async fn exchange(
    wire: &mut Wire,
    events: &UnboundedSender<ShimEvent>,
    requests: &mut UnboundedReceiver<Request>,
    known: &mut Known,
) -> Ended {
    let (mut reader, mut writer) = wire.stream.split();
    let mut batch = Vec::new();
    let mut incoming = vec![0u8; 64 << 10];
    let mut open = true;
    let mut pulse = Pulse::default();
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + TICK, TICK);
    // After a pause of this process, the ticks that it has missed do not count.
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        if !deliver(&mut wire.frames, events, known) {
            return Ended::Lost;
        }
        let takes_requests = open && wire.out.len() < (1 << 20);
        tokio::select! {
            count = requests.recv_many(&mut batch, 1024), if takes_requests => {
                if count == 0 {
                    open = false;
                    if wire.out.is_empty() {
                        return Ended::Done;
                    }
                }
                for request in batch.drain(..) {
                    known.asked(&request);
                    if let Err(error) = write_frame(&mut wire.out, &request) {
                        refuse_oversized(&request, &error, events, known);
                    }
                }
            }
            written = writer.write(&wire.out), if !wire.out.is_empty() => match written {
                Ok(0) | Err(_) => return Ended::Lost,
                Ok(n) => {
                    wire.out.drain(..n);
                    if !open && wire.out.is_empty() {
                        return Ended::Done;
                    }
                }
            },
            read = reader.read(&mut incoming) => match read {
                Ok(0) | Err(_) => return Ended::Lost,
                Ok(n) => {
                    wire.frames.push(&incoming[..n]);
                    pulse.heard();
                    known.set_hangs(false, events);
                }
            },
            _ = ticks.tick() => match pulse.tick() {
                Beat::Quiet => {}
                // The answer is ignored.
                Beat::Ask => {
                    let _ = write_frame(&mut wire.out, &Request::List);
                }
                Beat::Hangs => known.set_hangs(true, events),
            },
        }
    }
}

/// Reports a launch that does not fit a frame with the same error as one that exceeds the kernel's
/// limit.
fn refuse_oversized(
    request: &Request,
    error: &crate::shim::protocol::FrameError,
    events: &UnboundedSender<ShimEvent>,
    known: &mut Known,
) {
    use crate::shim::protocol::LaunchFailure;
    tracing::error!(%error, "a request to the shim was dropped");
    if let Some(token) = request.launched() {
        known.forget(token);
        let bytes = crate::shim::protocol::FRAME_MAX as u64;
        let _ = events.send(ShimEvent::LaunchFailed { token, reason: LaunchFailure::TooLong { bytes } });
    }
}

/// Forwards the events in the buffer. Returns false if they cannot be decoded.
fn deliver(frames: &mut Frames, events: &UnboundedSender<ShimEvent>, known: &mut Known) -> bool {
    loop {
        let event = match frames.take::<Event>() {
            Ok(Some(event)) => event,
            Ok(None) => return true,
            Err(error) => {
                tracing::error!(%error, "the shim sent an unexpected message");
                return false;
            }
        };
        let event = match event {
            Event::Started { token, pid, boot_ms, wall_ms } => {
                ShimEvent::Started { token, pid, boot_ms, wall_ms }
            }
            Event::LaunchFailed { token, reason } => {
                known.forget(token);
                ShimEvent::LaunchFailed { token, reason }
            }
            Event::Exited(exit) => {
                known.stops.remove(&exit.token);
                ShimEvent::Exited(exit)
            }
            Event::Unkillable { token } => ShimEvent::Unkillable { token },
            Event::Welcome { .. } | Event::Refused { .. } | Event::Held { .. } => continue,
        };
        let _ = events.send(event);
    }
}

/// Connects to the shim. A shim that is exiting accepts a connection and closes it, so this
/// function retries, which starts a new shim.
async fn connect(config: &LinkConfig) -> Result<(Wire, Held, Probed), ShimError> {
    let (mut tries, mut before) = (0, Before::default());
    loop {
        match connect_once(config, &mut before).await {
            Err(ShimError::Socket { .. } | ShimError::Ended(_)) if tries < ENDING_TRIES => {
                tries += 1;
                tokio::time::sleep(RETRY_FIRST).await;
            }
            other => return other,
        }
    }
}

/// What [`connect`] knows from its earlier tries.
#[derive(Default)]
struct Before {
    /// It has started a shim.
    has_started: bool,
    /// It has replaced a shim that ran no attempts, so none of them is lost.
    was_idle: bool,
}

/// Connects once. Starts the shim if there is none, sends `Hello`, and asks for the held attempts.
async fn connect_once(config: &LinkConfig, before: &mut Before) -> Result<(Wire, Held, Probed), ShimError> {
    let socket_error = |source| ShimError::Socket { dir: config.dir.clone(), source };
    let stream = match socket::connect(&config.dir) {
        Ok(stream) => stream,
        Err(_) => {
            start(config).await?;
            before.has_started = true;
            socket::connect(&config.dir).map_err(socket_error)?
        }
    };
    stream.set_nonblocking(true).map_err(socket_error)?;
    let mut wire = Wire {
        stream: UnixStream::from_std(stream).map_err(socket_error)?,
        frames: Frames::default(),
        out: Vec::new(),
    };
    write_frame(&mut wire.out, &Request::Hello { newest: NEWEST, oldest: ANY })?;
    write_frame(&mut wire.out, &Request::List)?;
    wire.stream.write_all(&wire.out).await.map_err(socket_error)?;
    wire.out.clear();
    let (version, backend) = match next(&mut wire).await.map_err(socket_error)?? {
        Event::Welcome { version, backend, .. } => (version, backend),
        Event::Refused { newest, oldest } => return Err(ShimError::Version { newest, oldest }),
        _ => return Err(ShimError::Order),
    };
    match next(&mut wire).await.map_err(socket_error)?? {
        Event::Held { running, exited } => {
            let is_idle = running.is_empty() && exited.is_empty();
            let is_replaceable = is_idle && config.single.is_none() && !before.has_started;
            if is_replaceable && config.scopes.is_some() && scope::ends_in_own_unit(&wire.stream) {
                before.was_idle = true;
                return Err(ShimError::Ended("it was in the unit of the worker".to_owned()));
            }
            // The shim of one attempt only gets its release after the end, which each version reads.
            if version < OLDEST && (!running.is_empty() || config.single.is_none()) {
                // The next shim reads the exit records of this one.
                if running.is_empty() && !before.has_started && scope::ends(&wire.stream) {
                    before.was_idle = true;
                    return Err(ShimError::Ended("it was of an earlier version".to_owned()));
                }
                return Err(ShimError::TooOld { dir: config.dir.clone() });
            }
            let is_new = before.has_started && !before.was_idle;
            // A new shim has read the records of the one before.
            let without_shim = exited.iter().filter(|_| is_new).map(|exit| exit.token).collect();
            let held = Held { running, exited, is_new, lost: Vec::new(), without_shim };
            Ok((wire, held, backend))
        }
        _ => Err(ShimError::Order),
    }
}

async fn next(wire: &mut Wire) -> io::Result<Result<Event, ShimError>> {
    let mut buffer = vec![0u8; 64 << 10];
    loop {
        match wire.frames.take::<Event>() {
            Ok(Some(event)) => return Ok(Ok(event)),
            Err(error) => return Ok(Err(error.into())),
            Ok(None) => {}
        }
        match wire.stream.read(&mut buffer).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => wire.frames.push(&buffer[..n]),
        }
    }
}

/// Executes a shim, moves it into a scope, and waits until it listens. The shim creates its own session
/// and closes inherited descriptors. It survives the end of this process.
async fn start(config: &LinkConfig) -> Result<(), ShimError> {
    let failed = |source| ShimError::Start { program: config.program.clone(), source };
    tokio::fs::create_dir_all(&config.dir).await.map_err(failed)?;
    let mut child = Command::new(&config.program)
        .args(&config.args)
        .env_clear()
        .envs(muster_host::credentials::other_variables())
        .stdin(if config.scopes.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    if let (Some(manager), Some(pid)) = (&config.scopes, child.id())
        && let Err(error) = scope::enter(manager, pid, &config.dir).await
    {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "the tasks have no systemd scope of their own; they run in the unit of the worker, which may not \
             start again while they run; check `systemctl status dbus`"
        );
    }
    // The shim waits for the end of its standard input.
    drop(child.stdin.take());
    let (mut output, mut complaint) = (Vec::new(), Vec::new());
    // Both streams end when the shim is ready, because it closes them, or when it exits.
    let (mut out, mut err) = (child.stdout.take(), child.stderr.take());
    let read = async {
        if let Some(out) = &mut out {
            out.read_to_end(&mut output).await?;
        }
        if let Some(err) = &mut err {
            err.read_to_end(&mut complaint).await?;
        }
        Ok(())
    };
    read.await.map_err(failed)?;
    // Reaps the shim when it exits, however late.
    tokio::spawn(async move { child.wait().await });
    if output == READY.as_bytes() {
        return Ok(());
    }
    // The shim of another agent may have locked the directory first.
    if socket::connect(&config.dir).is_ok() {
        return Ok(());
    }
    Err(ShimError::Ended(String::from_utf8_lossy(&complaint).trim().to_owned()))
}
