//! The event loop of the shim. Each turn handles ready descriptors, reaps processes, runs due
//! timers, writes the exit records, and then informs the agent.

mod attempts;
mod contained;
mod guests;
mod isolating;
mod outliving;
mod requests;
mod signalling;
mod starts;
mod step_containers;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::event::{Timespec, epoll};
use rustix::fs::{Mode, OFlags};

use super::connection::Connection;
use super::exits::Exits;
use super::logs::Pumped;
use super::plan::Act;
use super::protocol::{Event, Token};
use super::socket::Socket;
use super::spawn::Spawner;
use super::start::{OnSigterm, Options, ShimError};
use super::watchdog::{Watchdog, arm};
use attempts::Attempt;
use muster_host::clock::{boot_ms, wall_ms};
use muster_isolation::cgroup::{Backend, Kind, Network, Probed};
use starts::{BURST_MIN, Start, Starters};

const KEY_LISTENER: u64 = 0;
const KEY_SIGNALS: u64 = 1;
const KEY_TIMER: u64 = 2;
const KEY_AGENT: u64 = 3;
const KEY_NEWCOMER: u64 = 4;
/// First key of the output streams. Each attempt has two keys.
const KEY_STREAMS: u64 = 16;
/// First key of the processes that handle the signal of a stop.
const KEY_RECEIVERS: u64 = 1 << 48;

/// Maximum number of launches in one turn. They delay timers and reports by about 10 ms. With more, the
/// agent would get ends in bursts that leave the shim without work in between.
const LAUNCHES_PER_TURN: usize = 16;
/// Slurm signals a job's processes one after another, the deepest first. A shell whose program has died of that
/// can exit with 0 before the shim has its own signal. An end therefore counts only after this time.
const SIGTERM_SPREAD_MS: u64 = 200;
const BUFFER_BYTES: usize = 64 << 10;
/// Time between two attempts to write output that a full disk has delayed.
const RETRY_MS: u64 = 1_000;

/// The complete state of a shim.
pub(super) struct Server {
    single: bool,
    idle_ms: u64,
    probed: Probed,
    backend: Box<dyn Backend>,
    network: Network,
    exits: Exits,
    spawner: Spawner,
    /// `None` if the shim has one attempt.
    starters: Option<Arc<Starters>>,
    /// Prepared attempts. There are none outside of `take_requests`.
    starts: Vec<Start>,
    watchdog: Watchdog,
    epoll: OwnedFd,
    timer: OwnedFd,
    armed: u64,
    signals: OwnedFd,
    socket: Socket,
    /// When to check the socket again. It is checked only without an agent.
    socket_check: u64,
    /// The directory was deleted, so no agent can connect any more.
    is_abandoned: bool,
    null: OwnedFd,
    agent: Option<Connection>,
    /// A new connection that has not sent a `Hello` yet.
    newcomer: Option<Connection>,
    slots: Vec<Option<Attempt>>,
    free: Vec<usize>,
    by_token: HashMap<Token, usize>,
    by_pid: HashMap<i32, usize>,
    /// (due time, slot) of the attempts. A slot may have several entries. If an entry is too early,
    /// the attempt's plan is asked again, and the entry is moved.
    timers: BTreeSet<(u64, usize)>,
    /// Streams over their rate limit, or with output that could not be written: (time, key).
    waiting: BTreeSet<(u64, u64)>,
    /// Keys of the streams that have ended in this turn and are empty.
    ended: Vec<u64>,
    /// When to look for OOM kills again.
    memory_check: u64,
    /// The last turn may have left complete requests in the agent's buffer.
    more: bool,
    /// The start of the time without an agent or an attempt.
    idle_since: u64,
    on_sigterm: OnSigterm,
    /// When the children that have ended are reaped. `None` if no end waits for that.
    reap_at: Option<u64>,
    ending: bool,
    used: bool,
    buffer: Vec<u8>,
}

impl Server {
    #[allow(clippy::too_many_arguments)]
    pub fn new(
        options: &Options,
        probed: Probed,
        backend: Box<dyn Backend>,
        exits: Exits,
        spawner: Spawner,
        watchdog: Watchdog,
        timer: OwnedFd,
        signals: OwnedFd,
        socket: Socket,
    ) -> Result<Self, ShimError> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)
            .map_err(io::Error::from)
            .map_err(ShimError::at("cannot create an epoll instance"))?;
        for (fd, key) in
            [(socket.as_fd(), KEY_LISTENER), (signals.as_fd(), KEY_SIGNALS), (timer.as_fd(), KEY_TIMER)]
        {
            watch(&epoll, fd, key).map_err(ShimError::at("cannot watch a descriptor"))?;
        }
        let null = rustix::fs::open("/dev/null", OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty());
        let is_resident = !options.single && probed.kind != Kind::None;
        let starters = is_resident.then(|| Starters::new(&spawner));
        Ok(Self {
            single: options.single,
            idle_ms: u64::try_from(options.idle.as_millis()).unwrap_or(u64::MAX),
            probed,
            backend,
            network: Network::new(&options.dir),
            used: options.single && exits.held().next().is_some(),
            exits,
            spawner,
            starters,
            starts: Vec::new(),
            watchdog,
            epoll,
            timer,
            armed: u64::MAX,
            signals,
            socket,
            socket_check: 0,
            is_abandoned: false,
            null: null.map_err(io::Error::from).map_err(ShimError::at("cannot open /dev/null"))?,
            agent: None,
            newcomer: None,
            slots: Vec::new(),
            free: Vec::new(),
            by_token: HashMap::new(),
            by_pid: HashMap::new(),
            timers: BTreeSet::new(),
            waiting: BTreeSet::new(),
            ended: Vec::new(),
            memory_check: u64::MAX,
            more: false,
            idle_since: boot_ms(),
            on_sigterm: options.on_sigterm,
            reap_at: None,
            ending: false,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    /// Serves until the shim has nothing left to do.
    pub fn serve(&mut self) -> Result<(), ShimError> {
        // The agent that has started this shim may end before it connects.
        self.arm(boot_ms());
        loop {
            // 1. Handle ready descriptors and requests.
            let mut reap = self.poll(!self.more)?;
            let launches = self.take_requests();
            self.more = launches == LAUNCHES_PER_TURN;
            if launches >= BURST_MIN {
                // Tasks that have ended meanwhile are reported with the starts, not after the next burst.
                reap |= self.poll(false)?;
                self.more = self.agent.as_ref().is_some_and(|agent| agent.frames.pending() > 0);
            }
            // 2. Reap ended processes. This closes most of the ended streams.
            self.reap_when_due(reap);
            while let Some(key) = self.ended.pop() {
                self.stream_ready(key);
            }
            // 3. Run due timers.
            let now = boot_ms();
            if self.memory_check <= now {
                self.end_out_of_memory(now);
            }
            self.run_timers(now);
            // 4. Write exit records, then send reports.
            self.report();
            // 5. Without an agent, ensure that the next one can connect.
            if self.agent.is_none() && self.socket_check <= now {
                self.check_socket(now);
            }
            // 6. Exit if finished, else set the timer.
            if self.finished(now) {
                self.network.remove();
                self.backend.remove();
                self.socket.remove();
                return Ok(());
            }
            self.arm(now);
        }
    }

    /// Reaps at once, unless a SIGTERM may be on its way that would explain the ends.
    fn reap_when_due(&mut self, has_child_ended: bool) {
        match self.on_sigterm {
            OnSigterm::StopTasks if has_child_ended => self.reap(),
            OnSigterm::StopTasks => {}
            OnSigterm::AwaitAgent => {
                let now = boot_ms();
                if has_child_ended {
                    self.reap_at.get_or_insert(now + SIGTERM_SPREAD_MS);
                }
                if self.reap_at.take_if(|at| *at <= now).is_some() {
                    self.reap();
                }
            }
        }
    }

    /// Handles the ready descriptors. Returns true if a child may have ended.
    fn poll(&mut self, waits: bool) -> Result<bool, ShimError> {
        let mut events = [MaybeUninit::<epoll::Event>::uninit(); 256];
        let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
        let wait = if waits { None } else { Some(&zero) };
        let ready = match epoll::wait(&self.epoll, &mut events, wait) {
            Ok((ready, _)) => &*ready,
            Err(rustix::io::Errno::INTR) => &[],
            Err(e) => return Err(ShimError::at("cannot wait for events")(e.into())),
        };
        let mut reap = false;
        for event in ready {
            let flags = event.flags;
            match event.data.u64() {
                KEY_LISTENER => self.accept(),
                KEY_SIGNALS => reap |= self.read_signals(),
                KEY_TIMER => drop(rustix::io::read(&self.timer, &mut [0u8; 8])),
                KEY_AGENT => self.agent_ready(),
                KEY_NEWCOMER => self.newcomer_ready(),
                key if key >= KEY_RECEIVERS => self.receiver_ended(key),
                key if flags == epoll::EventFlags::HUP => self.ended.push(key),
                key => self.stream_ready(key),
            }
        }
        Ok(reap)
    }

    fn say(&mut self, event: &Event) {
        if let Some(agent) = self.agent.as_mut().filter(|a| a.greeted) {
            agent.send(event);
        }
    }

    fn stream_ready(&mut self, key: u64) {
        let (slot, which) = (((key - KEY_STREAMS) / 2) as usize, ((key - KEY_STREAMS) % 2) as usize);
        let Some(Some(attempt)) = self.slots.get_mut(slot) else { return };
        if let Some(other) = &mut attempt.streams[1 - which] {
            other.interrupt();
        }
        let Some(stream) = &mut attempt.streams[which] else { return };
        let now = boot_ms();
        let pumped = stream.pump(&mut self.buffer, now);
        if stream.is_delayed() {
            self.waiting.insert((retry_at(now), key));
        }
        match pumped {
            Pumped::More | Pumped::Dry => {}
            // The log is kept, because the shim itself may add a line.
            Pumped::End => drop(epoll::delete(&self.epoll, stream.pipe())),
            Pumped::Wait(ms) => {
                let _ = epoll::delete(&self.epoll, stream.pipe());
                self.waiting.insert((now + ms, key));
            }
        }
    }

    /// Reads signals. Returns true if a child may have ended.
    fn read_signals(&mut self) -> bool {
        const RECORD: usize = size_of::<libc::signalfd_siginfo>();
        let mut child = false;
        let mut records = [0u8; RECORD * 8];
        while let Ok(n) = rustix::io::read(&self.signals, &mut records) {
            for record in records[..n].as_chunks::<RECORD>().0 {
                // The first field of a record is the signal number.
                match i32::from_ne_bytes([record[0], record[1], record[2], record[3]]) {
                    libc::SIGCHLD => child = true,
                    libc::SIGTERM => self.end_all(),
                    // The other signals are for terminals, and the shim has none.
                    _ => {}
                }
            }
            if n < records.len() {
                break;
            }
        }
        child
    }

    /// Stops all tasks when the machine shuts down or an operator stops the shim: SIGTERM, 2 s,
    /// SIGKILL. If the agent evicts them, they only count as stopped, because they may have the signal too.
    fn end_all(&mut self) {
        self.ending = true;
        let now = boot_ms();
        let grace_ms = match self.on_sigterm {
            OnSigterm::StopTasks => 0,
            OnSigterm::AwaitAgent => u64::MAX,
        };
        for token in self.by_token.keys().copied().collect::<Vec<_>>() {
            self.plan(token, |plan| plan.stop(now, grace_ms));
        }
    }

    fn run_timers(&mut self, now: u64) {
        while let Some((at, slot)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.pop_first();
            let Some(attempt) = &mut self.slots[slot] else { continue };
            let (token, is_first_kill) = (attempt.token, !attempt.plan.killed());
            let act = attempt.plan.act(now);
            self.timers.insert((attempt.plan.due(), slot));
            match act {
                Some(Act::Term) => self.terminate(slot),
                Some(Act::Kill | Act::Unkillable) => self.kill(slot, is_first_kill),
                None => {}
            }
            if act == Some(Act::Unkillable) {
                self.say(&Event::Unkillable { token });
            }
            self.settle(slot);
        }
        while let Some((at, key)) = self.waiting.first().copied()
            && at <= now
        {
            self.waiting.pop_first();
            let (slot, which) = (((key - KEY_STREAMS) / 2) as usize, ((key - KEY_STREAMS) % 2) as usize);
            if let Some(Some(Attempt { streams, .. })) = self.slots.get_mut(slot)
                && let Some(stream) = &mut streams[which]
            {
                let _ = watch(&self.epoll, stream.pipe(), key);
                if stream.is_delayed() {
                    stream.retry();
                }
                if stream.is_delayed() {
                    self.waiting.insert((retry_at(now), key));
                }
            }
        }
    }

    /// Writes the exit records, then sends the reports.
    fn report(&mut self) {
        if let Err(e) = self.exits.flush() {
            // The records stay queued and are written in a later turn. The agent is informed
            // anyway: a full disk must not make finished work look as if it were running. The
            // record is lost only if this shim dies before the disk has space again.
            say(&format!("cannot write exit records: {e}"));
        }
        let Some(agent) = &mut self.agent else { return };
        let was_blocked = agent.blocked;
        if !agent.flush() {
            return self.drop_agent();
        }
        if was_blocked != agent.blocked {
            let flags = if agent.blocked {
                epoll::EventFlags::IN | epoll::EventFlags::OUT
            } else {
                epoll::EventFlags::IN
            };
            let _ = epoll::modify(&self.epoll, agent.fd(), epoll::EventData::new_u64(KEY_AGENT), flags);
        }
    }

    fn finished(&self, now: u64) -> bool {
        let empty = self.by_token.is_empty();
        let released = self.exits.held().next().is_none();
        let done = self.ending || (self.single && self.used && released);
        let idle = self.agent.is_none()
            && (self.is_abandoned || now >= self.idle_since.saturating_add(self.idle_ms));
        empty && (done || idle)
    }

    fn arm(&mut self, now: u64) {
        let mut next = u64::MAX;
        if let Some((at, _)) = self.timers.first() {
            next = next.min(*at);
        }
        if let Some((at, _)) = self.waiting.first() {
            next = next.min(*at);
        }
        next = next.min(self.memory_check).min(self.reap_at.unwrap_or(u64::MAX));
        if self.agent.is_none() {
            next = next.min(self.socket_check);
        }
        if self.agent.is_none() && self.by_token.is_empty() {
            next = next.min(self.idle_since.saturating_add(self.idle_ms));
        }
        // A timer that is set too early costs one turn without work. Setting it for each task would
        // cost one system call each.
        if next < self.armed || self.armed <= now {
            self.armed = next;
            if next != u64::MAX {
                let _ = arm(&self.timer, next);
            }
        }
    }
}

/// When to write delayed output again. The times are rounded, so that a stream has few entries.
fn retry_at(now: u64) -> u64 {
    (now / RETRY_MS + 2) * RETRY_MS
}

fn watch(epoll: &OwnedFd, fd: impl AsFd, key: u64) -> io::Result<()> {
    Ok(epoll::add(epoll, fd, epoll::EventData::new_u64(key), epoll::EventFlags::IN)?)
}

/// Writes one line to `DIR/shim.log`, which is the shim's standard error.
fn say(text: &str) {
    use std::io::Write;
    let _ = writeln!(io::stderr(), "{} {text}", wall_ms());
}

fn chain(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}
