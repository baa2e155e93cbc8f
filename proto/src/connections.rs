//! Bounds the open connections of a listener. Clients leave room for members and workers, and their idle
//! connections are closed. Out of scope: calls, which the coordinator limits.

use rustix::process::{Resource, getrlimit};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Time for the first call on a connection. Browsers open connections before they need them.
const FIRST_CALL_WITHIN: Duration = Duration::from_secs(30);
/// The same for a connection beyond the limit of clients, which only a machine may use.
const MACHINE_WITHIN: Duration = Duration::from_secs(5);
/// Minimum time between two log lines about the same address, and the number of remembered addresses.
const REPORT_EVERY: Duration = Duration::from_secs(60);
const REPORTED_MAX: usize = 1024;
/// Number of files that no connection may use, or a quarter of the limit if that is less. A database that
/// cannot open a file ends its member, and each of the two keeps up to 256 open.
const FILES_KEPT: usize = 1024;
/// Workers leave one of this many seats to members, which need new connections after an election.
const MEMBERS_SHARE: usize = 64;

/// Limits for the connections of clients. Only the open files limit those of members and workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Maximum number of open connections. An address other than loopback may have half of them.
    pub clients: usize,
    /// Number of further connections that may be those of members and workers. A machine is only known by its
    /// certificate or its first call, and many connect at once after the restart of a member.
    pub machines: usize,
    /// Time without a call after which a connection is closed.
    pub idle: Duration,
}

/// The open connections of a listener. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct Connections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limits: ConnectionLimits,
    /// Maximum number of connections of all kinds.
    all_max: usize,
    open: Mutex<Open>,
    /// Number of connections that were closed because there were too many.
    refused: AtomicU64,
}

#[derive(Debug, Default)]
struct Open {
    all: usize,
    /// Connections that no machine has used yet, in total and by address.
    clients: usize,
    by_address: HashMap<IpAddr, usize>,
    reported: HashMap<IpAddr, Instant>,
}

impl Open {
    fn remove(&mut self, from: IpAddr) {
        self.clients = self.clients.saturating_sub(1);
        if let Some(count) = self.by_address.get_mut(&from) {
            *count -= 1;
            if *count == 0 {
                self.by_address.remove(&from);
            }
        }
    }
}

impl Connections {
    #[must_use]
    pub fn new(limits: ConnectionLimits) -> Self {
        let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
        Self::with_files(limits, files.unwrap_or(usize::MAX))
    }

    fn with_files(limits: ConnectionLimits, files: usize) -> Self {
        let all_max = files - FILES_KEPT.min(files / 4);
        Self(Arc::new(Shared { limits, all_max, open: Mutex::default(), refused: AtomicU64::new(0) }))
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        self.0.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Number of open connections of all kinds.
    pub(crate) fn all(&self) -> usize {
        self.open().all
    }

    /// Whether the session of a worker may keep the seat that it has just taken. Otherwise the worker tries
    /// another member.
    pub(crate) fn admits_session(&self) -> bool {
        let ConnectionLimits { clients, machines, .. } = self.0.limits;
        let of_workers = |seats: usize| seats - seats / MEMBERS_SHARE;
        let open = self.open();
        open.all <= of_workers(self.0.all_max) && open.clients <= clients + of_workers(machines)
    }

    /// Number of open connections of clients.
    #[must_use]
    pub fn clients(&self) -> usize {
        self.open().clients
    }

    /// Number of connections that were closed because there were too many.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.0.refused.load(Ordering::Relaxed)
    }

    /// Counts a connection that was closed because only machines may use it.
    pub fn refuse(&self, from: Option<IpAddr>) {
        self.0.refused.fetch_add(1, Ordering::Relaxed);
        let Some(from) = from else { return };
        let mut open = self.open();
        if open.reported.get(&from).is_some_and(|at| at.elapsed() < REPORT_EVERY) {
            return;
        }
        if open.reported.len() >= REPORTED_MAX {
            open.reported.clear();
        }
        open.reported.insert(from, Instant::now());
        let (clients, of_address) = (open.clients, open.by_address.get(&from).copied().unwrap_or_default());
        let all = open.all;
        drop(open);
        if all >= self.0.all_max - self.0.all_max / MEMBERS_SHARE {
            tracing::warn!(%from, all, "too many open files; new connections are closed; raise LimitNOFILE");
            return;
        }
        tracing::warn!(
            %from, clients, of_address,
            "too many open connections; new ones of clients are closed, members and workers still connect; \
             close connections that are not needed, or raise limits.connections"
        );
    }

    /// A seat for a new connection. `None` if there are too many, and it must be closed.
    pub(crate) fn enter(&self, from: IpAddr) -> Option<Occupied> {
        let from = from.to_canonical();
        let ConnectionLimits { clients, machines, .. } = self.0.limits;
        // All processes of a machine have the same address on loopback.
        let part = |all: usize| if from.is_loopback() { all } else { all.div_ceil(2) };
        let mut open = self.open();
        let of_address = open.by_address.get(&from).copied().unwrap_or_default();
        if open.all >= self.0.all_max
            || open.clients >= clients + machines
            || of_address >= part(clients) + part(machines)
        {
            drop(open);
            self.refuse(Some(from));
            return None;
        }
        let is_surplus = open.clients >= clients || of_address >= part(clients);
        open.all += 1;
        open.clients += 1;
        *open.by_address.entry(from).or_default() += 1;
        drop(open);
        let used = Used { calls: 0, is_machine: false, has_called: false, since: Instant::now() };
        Some(Occupied(Arc::new(Seat { connections: self.clone(), from, is_surplus, used: Mutex::new(used) })))
    }
}

/// The seat of a connection, which its requests share.
#[derive(Debug)]
pub struct Seat {
    connections: Connections,
    from: IpAddr,
    is_surplus: bool,
    used: Mutex<Used>,
}

#[derive(Debug)]
struct Used {
    /// Number of open calls.
    calls: usize,
    is_machine: bool,
    has_called: bool,
    /// When the connection was opened, or its last call ended.
    since: Instant,
}

impl Seat {
    fn used(&self) -> MutexGuard<'_, Used> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the connection exceeds the limit for clients. Only members and workers may use it.
    #[must_use]
    pub fn is_surplus(&self) -> bool {
        self.is_surplus && !self.is_machine()
    }

    /// Whether a member or worker has proved that the connection is its own.
    #[must_use]
    pub fn is_machine(&self) -> bool {
        self.used().is_machine
    }

    /// The connection is that of a member or worker. It no longer counts as one of a client.
    pub fn prove_machine(&self) {
        let is_new = !std::mem::replace(&mut self.used().is_machine, true);
        if is_new {
            self.connections.open().remove(self.from);
        }
    }

    /// A call begins. The connection is in use until the result is dropped.
    #[must_use]
    pub fn call(self: &Arc<Self>) -> OpenCall {
        let mut used = self.used();
        used.calls += 1;
        used.has_called = true;
        drop(used);
        OpenCall(self.clone())
    }

    /// When the connection must be closed, unless a call begins. `None` if it must be closed now.
    pub(crate) fn closes_at(&self, now: Instant) -> Option<Instant> {
        let idle = self.connections.0.limits.idle;
        let used = self.used();
        let at = if used.is_machine || used.calls > 0 {
            now + idle
        } else if self.is_surplus {
            used.since + MACHINE_WITHIN
        } else if used.has_called {
            used.since + idle
        } else {
            used.since + FIRST_CALL_WITHIN
        };
        (at > now).then_some(at)
    }
}

/// An open call on a connection.
#[derive(Debug)]
pub struct OpenCall(Arc<Seat>);

impl Drop for OpenCall {
    fn drop(&mut self) {
        let mut used = self.0.used();
        used.calls -= 1;
        used.since = Instant::now();
    }
}

/// The seat of an open connection. It is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct Occupied(pub(crate) Arc<Seat>);

impl Drop for Occupied {
    fn drop(&mut self) {
        // A call that is still open may prove the machine later. The connection is removed only once.
        self.0.prove_machine();
        self.0.connections.open().all -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::from_secs(600);
    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn limited(clients: usize) -> Connections {
        Connections::new(ConnectionLimits { clients, machines: 2, idle: IDLE })
    }

    #[tokio::test]
    async fn connections_of_workers_leave_files_to_members_and_databases() {
        let limits = ConnectionLimits { clients: 8, machines: 2, idle: IDLE };
        let connections = Connections::with_files(limits, 256);
        let machine = || connections.enter(HERE).inspect(|seat| seat.0.prove_machine());
        let worker = || machine().filter(|_| connections.admits_session());
        let workers: Vec<Occupied> = (0..256).filter_map(|_| worker()).collect();
        let members: Vec<Occupied> = (0..256).filter_map(|_| machine()).collect();
        assert_eq!((workers.len(), members.len()), (189, 3));
        drop((workers, members));
        assert_eq!(connections.all(), 0);
    }

    #[tokio::test]
    async fn connections_of_clients_leave_room_for_machines() {
        let connections = limited(8);
        let clients: Vec<Occupied> = (0..8).filter_map(|_| connections.enter(HERE)).collect();
        assert!(clients.iter().all(|client| !client.0.is_surplus()));
        let first = connections.enter(HERE).expect("a seat for a machine");
        assert!(first.0.is_surplus(), "not for a client");
        first.0.prove_machine();
        first.0.prove_machine();
        assert!(!first.0.is_surplus());
        // Its seat is free for the next machine.
        let more: Vec<Occupied> = (0..4).filter_map(|_| connections.enter(HERE)).collect();
        assert_eq!((more.len(), connections.clients(), connections.refused()), (2, 10, 2));
        drop((clients, first, more));
        assert_eq!(connections.clients(), 0);
    }

    #[tokio::test]
    async fn connections_of_one_address_are_at_most_half() {
        let (connections, other) = (limited(8), IpAddr::from([10, 0, 0, 9]));
        let flood: Vec<Occupied> = (0..99).filter_map(|_| connections.enter(other)).collect();
        let clients = flood.iter().filter(|one| !one.0.is_surplus()).count();
        assert_eq!((clients, flood.len()), (4, 5), "the last one may be a worker behind the same address");
        let others = connections.enter(IpAddr::from([10, 0, 0, 8]));
        assert!(others.is_some_and(|one| !one.0.is_surplus()));
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_closed_when_no_call_comes() {
        let connections = limited(1);
        let client = connections.enter(HERE).expect("a seat");
        let surplus = connections.enter(HERE).expect("a seat for a machine");
        let began = Instant::now();
        assert_eq!(client.0.closes_at(began), Some(began + FIRST_CALL_WITHIN));
        assert_eq!(surplus.0.closes_at(began), Some(began + MACHINE_WITHIN));
        let call = client.0.call();
        let later = began + 2 * IDLE;
        assert_eq!(client.0.closes_at(later), Some(later + IDLE), "a call is open");
        tokio::time::advance(IDLE).await;
        drop(call);
        let ended = Instant::now();
        assert_eq!(client.0.closes_at(ended), Some(ended + IDLE));
        assert_eq!(client.0.closes_at(ended + IDLE), None);
        client.0.prove_machine();
        assert!(client.0.closes_at(ended + IDLE).is_some());
    }
}
