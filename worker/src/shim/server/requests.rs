//! Handles the agent's connection and its requests.

use rustix::event::epoll;

use super::attempts::started;
use super::isolating::blocked;
use super::{KEY_AGENT, KEY_LISTENER, KEY_NEWCOMER, LAUNCHES_PER_TURN, Server, say, watch};
use crate::shim::connection::Connection;
use crate::shim::engine::runtime_of;
use crate::shim::plan::Plan;
use crate::shim::protocol::{Event, Launch, NEWEST, OLDEST, Request, Running, Token, shared_version};
use crate::shim::socket::Found;
use muster_host::clock::boot_ms;
use muster_host::peer::trusted;

/// Time between two checks of the socket. A new agent and its shim wait for longer.
const SOCKET_CHECK_MS: u64 = 1_000;
/// Time until the next check if the socket cannot be restored, for example on a full disk.
const SOCKET_RETRY_MS: u64 = 60_000;

impl Server {
    pub(super) fn accept(&mut self) {
        while let Ok(stream) = self.socket.accept() {
            if !trusted(&stream) {
                continue;
            }
            let Ok(connection) = Connection::new(stream) else { continue };
            // The next connection replaces one that has not sent a `Hello`.
            self.newcomer = watch(&self.epoll, connection.fd(), KEY_NEWCOMER).ok().map(|()| connection);
        }
    }

    /// Makes the newest connection the agent once it has sent a `Hello`. An older agent that is
    /// stopped or hangs must not block it.
    pub(super) fn newcomer_ready(&mut self) {
        let Some(mut newcomer) = self.newcomer.take() else { return };
        if !newcomer.read(&mut self.buffer) {
            return;
        }
        match newcomer.frames.take::<Request>() {
            Ok(None) => self.newcomer = Some(newcomer),
            Ok(Some(Request::Hello { newest, oldest })) => {
                self.drop_agent();
                let (data, flags) = (epoll::EventData::new_u64(KEY_AGENT), epoll::EventFlags::IN);
                if epoll::modify(&self.epoll, newcomer.fd(), data, flags).is_ok() {
                    self.agent = Some(newcomer);
                    self.hello(newest, oldest);
                }
            }
            Ok(Some(Request::Enter { token })) => self.admit(newcomer, token, true),
            Ok(Some(Request::Members { token })) => self.admit(newcomer, token, false),
            Ok(Some(Request::Contain(launch))) => self.contain_step(newcomer, *launch),
            Ok(Some(_)) | Err(_) => {}
        }
    }

    pub(super) fn drop_agent(&mut self) {
        if let Some(agent) = self.agent.take() {
            let _ = epoll::delete(&self.epoll, agent.fd());
            self.idle_since = boot_ms();
            self.socket_check = 0;
        }
    }

    /// Restores a socket that another process has deleted: programs clean up directories for
    /// temporary files.
    pub(super) fn check_socket(&mut self, now: u64) {
        self.socket_check = now + SOCKET_CHECK_MS;
        let found = self.socket.found();
        self.is_abandoned = found == Found::NoDirectory;
        if found != Found::NoSocket {
            return;
        }
        let restored = self.socket.restore();
        match restored.and_then(|()| watch(&self.epoll, &self.socket, KEY_LISTENER)) {
            Ok(()) => say("another process deleted the socket; it is restored"),
            Err(error) => {
                say(&format!("cannot restore the socket, which another process deleted: {error}"));
                self.socket_check = now + SOCKET_RETRY_MS;
            }
        }
    }

    pub(super) fn agent_ready(&mut self) {
        let Some(agent) = &mut self.agent else { return };
        // If the socket has space again, the end of the turn uses it.
        if !agent.read(&mut self.buffer) {
            self.drop_agent();
        }
    }

    /// Handles requests up to the limit of a turn. Returns the number of launches among them.
    pub(super) fn take_requests(&mut self) -> usize {
        let mut launches = 0;
        while launches < LAUNCHES_PER_TURN {
            let Some(agent) = &mut self.agent else { break };
            match agent.frames.take::<Request>() {
                Ok(Some(request)) => {
                    if request.launched().is_some() {
                        launches += 1;
                    } else if !matches!(request, Request::Release { .. }) {
                        // The request may be about an attempt that is only prepared.
                        self.start_all();
                    }
                    self.request(request);
                }
                Ok(None) => break,
                Err(e) => {
                    say(&format!("invalid message from the agent: {e}"));
                    self.drop_agent();
                }
            }
        }
        self.start_all();
        launches
    }

    pub(super) fn request(&mut self, request: Request) {
        let now = boot_ms();
        match request {
            // These are only valid as the first frame of a connection.
            Request::Hello { .. } | Request::Enter { .. } | Request::Members { .. } | Request::Contain(_) => {
            }
            Request::Launch(launch) => self.launch(launch, now),
            Request::LaunchIsolated(mut launch, isolation) => {
                launch.isolation = Some(isolation);
                self.launch(launch, now);
            }
            Request::Renew { deadline_boot_ms, except } => self.renew(deadline_boot_ms, &except),
            Request::Stop { token, signal, grace_ms } => self.stop(token, signal, grace_ms, now),
            Request::Kill { token } => self.plan(token, |plan| plan.kill(now)),
            Request::Signal { token, signal } => self.ask(token, signal),
            Request::Deliver { token, signal } => self.deliver(token, signal),
            Request::Release { tokens } => self.exits.release(&tokens),
            Request::List => self.list(),
        }
    }

    pub(super) fn hello(&mut self, newest: u16, oldest: u16) {
        let Some(agent) = &mut self.agent else { return };
        if let Some(version) = shared_version(newest, oldest) {
            agent.greeted = true;
            agent.send(&Event::Welcome { version, pid: std::process::id(), backend: self.probed.clone() });
        } else {
            agent.send(&Event::Refused { newest: NEWEST, oldest: OLDEST });
            agent.flush();
            self.drop_agent();
        }
    }

    pub(super) fn launch(&mut self, launch: Box<Launch>, now: u64) {
        let token = launch.token;
        // A container takes long to prepare. The starts of a burst share one filter of connections.
        let is_alone = runtime_of(&launch.env).is_some();
        let mut prepared = self.starts.iter().map(|start| &start.launch);
        if is_alone || prepared.any(|other| other.token == token || blocked(other) != blocked(&launch)) {
            self.start_all();
        }
        if let Some(held) = self.by_token.get(&token).and_then(|slot| self.slots[*slot].as_ref()) {
            let again = started(held);
            return self.say(&again);
        }
        if let Some(exit) = self.exits.get(token).cloned() {
            return self.say(&Event::Exited(exit));
        }
        match self.prepare(launch, now) {
            Ok(start) => self.starts.push(start),
            Err(reason) => self.say(&Event::LaunchFailed { token, reason }),
        }
        if is_alone {
            self.start_all();
        }
    }

    pub(super) fn renew(&mut self, deadline: u64, except: &[Token]) {
        let except: std::collections::HashSet<Token> = except.iter().copied().collect();
        let mut moved = Vec::with_capacity(self.by_token.len());
        for (token, slot) in &self.by_token {
            if let (false, Some(attempt)) = (except.contains(token), &mut self.slots[*slot]) {
                attempt.plan.renewed(deadline);
                moved.push((*token, attempt.plan.deadline()));
            }
        }
        // Timers are not changed. If a timer is too early now, this is detected when it fires.
        self.watchdog.renew(moved.into_iter());
    }

    /// Changes the plan of an attempt and sets its timer to the new due time.
    pub(super) fn plan(&mut self, token: Token, change: impl FnOnce(&mut Plan)) {
        let Some(slot) = self.by_token.get(&token).copied() else { return };
        if let Some(attempt) = &mut self.slots[slot] {
            change(&mut attempt.plan);
            self.timers.insert((attempt.plan.due(), slot));
        }
    }

    pub(super) fn list(&mut self) {
        let running = self.by_token.values().filter_map(|slot| self.slots[*slot].as_ref()).map(|a| Running {
            token: a.token,
            pid: a.pid.unsigned_abs(),
            started_boot_ms: a.started_boot_ms,
            started_wall_ms: a.started_wall_ms,
            deadline_boot_ms: a.plan.deadline(),
            stopping: a.plan.stopped(),
        });
        let held = Event::Held { running: running.collect(), exited: self.exits.held().cloned().collect() };
        // Like any other report, the list is sent after the exit records are written.
        self.say(&held);
    }
}
