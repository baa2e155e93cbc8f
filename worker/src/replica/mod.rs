//! Replicas of services on this machine: their `ports`, which may be `closed` to all but gateways and the
//! relay for `metrics`, the `checks` of their health, and the wait for their connections.
//! `muster_agent` decides what follows from the results.

mod checks;
mod closed;
mod metrics;
mod ports;
mod sockets;

pub use closed::{ClosedPorts, PortLock};
pub use metrics::MetricsRelay;
pub use ports::Ports;

use muster_agent::HealthWatch;
use muster_host::attempt_processes::AttemptProcesses;
use muster_host::clock::boot_ms;
use muster_model::services::replica_stop::DRAIN_MIN_MS;
use muster_model::services::service::{Health, Listening};
use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use sockets::{Holder, Task};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// The file in the directory of an attempt that tells the next agent that the replica was ready.
pub(crate) const READY_FILE: &str = "ready";
/// When the sockets of a replica that does not listen are first read, and how often after that, ms.
const LOOK_MS: (u64, u64) = (1_000, 3_000);
/// A replica has failed if another process has held its port for this long, ms. A single look may
/// miss a process of the replica that is starting or ending.
const FOREIGN_MS: u64 = 1_000;
/// A check is overdue after this time and twice that of the check before, ms.
const OVERDUE_MS: u64 = 300;
/// Longest time between two looks for the first process, ms.
const ALIVE_EVERY_MS: u64 = 250;
/// Time between two counts of the connections in a drain.
const COUNT_EVERY: Duration = Duration::from_millis(100);

/// A running replica.
#[derive(Debug, Clone)]
pub struct Replica {
    pub listening: Listening,
    pub port: u16,
    /// Where the worker connects, as `host:port`.
    pub address: String,
    /// Its first process, and the start of that (boot time, ms).
    pub pid: u32,
    pub started: u64,
    pub processes: AttemptProcesses,
    /// The directory of the attempt.
    pub root: PathBuf,
}

/// What the checks of a replica know about its port.
#[derive(Debug, Default)]
struct Known {
    /// The replica holds the port.
    is_own: bool,
    /// Since when another process holds it (boot time, ms).
    foreign_since: Option<u64>,
    /// Why nothing answers, and when to look again (boot time, ms).
    silence: (Option<String>, u64),
}

/// Whether the replica of the attempt in `root` has been ready.
#[must_use]
pub fn was_ready(root: &Path) -> bool {
    root.join(READY_FILE).exists()
}

impl Replica {
    /// Checks the replica until it has failed, and passes on each change of its health.
    pub async fn watch(self, tell: Box<dyn Fn(Health) + Send>) {
        let mut watch = HealthWatch::new(self.listening.health.clone(), self.started, was_ready(&self.root));
        let mut known = Known { silence: (None, self.started + LOOK_MS.0), ..Known::default() };
        let mut took_ms = 0;
        loop {
            let begun = boot_ms();
            let found = {
                let mut check = std::pin::pin!(self.check(&mut known));
                let usual = Duration::from_millis(OVERDUE_MS + 2 * took_ms);
                if let Ok(found) = timeout(usual, &mut check).await {
                    found
                } else {
                    if let Some(health) = watch.on_overdue(boot_ms()) {
                        tell(health);
                    }
                    check.await
                }
            };
            took_ms = boot_ms().saturating_sub(begun);
            // A process that it has left behind may still answer.
            if self.has_ended() {
                tell(Health::Unhealthy { detail: "its process has ended".to_owned(), is_refusing: false });
                return;
            }
            let now = boot_ms();
            let health = match found {
                Err(detail) if known.foreign_since.is_some_and(|since| now >= since + FOREIGN_MS) => {
                    Some(Health::Failed { detail })
                }
                found => watch.on_check(now, found.map(|()| self.address.clone())),
            };
            if let Some(mut health) = health {
                if let Health::Unhealthy { is_refusing, .. } = &mut health {
                    *is_refusing = took_ms < self.listening.health.timeout_ms / 2;
                }
                if matches!(health, Health::Ready { .. }) {
                    // It may exist already.
                    let _ = std::fs::File::create_new(self.root.join(READY_FILE));
                }
                let has_failed = matches!(health, Health::Failed { .. });
                tell(health);
                if has_failed {
                    return;
                }
            }
            let next = now + watch.pause_ms(now);
            while boot_ms() < next && !self.has_ended() {
                sleep(Duration::from_millis(next.saturating_sub(boot_ms()).min(ALIVE_EVERY_MS))).await;
            }
        }
    }

    /// Whether its first process is gone.
    fn has_ended(&self) -> bool {
        kill(Pid::from_raw(self.pid as i32), None) == Err(Errno::ESRCH)
    }

    /// One check. No request is sent before it is known that the replica itself listens.
    async fn check(&self, known: &mut Known) -> Result<(), String> {
        let Self { port, address, .. } = self;
        let limit_ms = self.listening.health.timeout_ms;
        let limit = Duration::from_millis(limit_ms);
        let task = Task { processes: self.processes.clone(), port: *port };
        let foreign_since = known.foreign_since.take();
        let stream = match timeout(limit, TcpStream::connect(address.as_str())).await {
            // A connection to an unused local port can reach itself.
            Ok(Ok(stream)) if stream.local_addr().ok() != stream.peer_addr().ok() => stream,
            Ok(Err(error)) if error.kind() != std::io::ErrorKind::ConnectionRefused => {
                return Err(format!("cannot connect to {address}: {error}"));
            }
            Err(_) => return Err(format!("{address} accepted no connection within {limit_ms} ms")),
            Ok(_) => {
                known.is_own = false;
                if boot_ms() >= known.silence.1 {
                    let hint = spawn_blocking(move || task.other_listeners()).await.unwrap_or_default();
                    known.silence = (hint, boot_ms() + LOOK_MS.1);
                }
                return Err(known
                    .silence
                    .0
                    .clone()
                    .unwrap_or_else(|| format!("nothing listens on port {port}")));
            }
        };
        if !known.is_own {
            let peer = stream.peer_addr().ok().map(|peer| peer.ip());
            // Without an answer, requests could reach the process of another user.
            let holder = spawn_blocking(move || task.holder(peer)).await;
            if holder.map_err(|error| format!("cannot find the process on port {port}: {error}"))?
                == Holder::Other
            {
                known.foreign_since = foreign_since.or(Some(boot_ms()));
                return Err(ports::held_by_another(*port));
            }
            known.is_own = true;
        }
        let answer = checks::ask(stream, address, &self.listening).await;
        answer.map_err(|fault| crate::secrets::masking::Masking::of(&self.root).quote(fault))
    }
}

/// Waits until the gateways have learned of a drain, and the port has no connections.
pub async fn drained(port: u16) {
    sleep(Duration::from_millis(DRAIN_MIN_MS)).await;
    while spawn_blocking(move || sockets::has_connections(port)).await.unwrap_or(true) {
        sleep(COUNT_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::services::service::{HealthCheck, Protocol};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A replica on this port whose first process is `pid`.
    fn replica(port: u16, pid: u32) -> Replica {
        let path = Some("/health".to_owned());
        let health = HealthCheck { path, every_ms: 50, start_ms: 60_000, timeout_ms: 30_000, failures: 1 };
        let listening =
            Listening { port: Some(port), protocol: Protocol::Http, health, drain_ms: 0, is_closed: false };
        let address = format!("127.0.0.1:{port}");
        Replica {
            listening,
            port,
            address,
            pid,
            started: 0,
            processes: AttemptProcesses::of(pid),
            root: PathBuf::new(),
        }
    }

    #[tokio::test]
    async fn health_check_names_the_status_of_the_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let replica = replica(listener.local_addr().unwrap().port(), std::process::id());
        tokio::spawn(async move {
            for answer in ["HTTP/1.1 503 Busy\r\n\r\n", "HTTP/1.0 204 No Content\r\n\r\n", "+OK\r\n"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let mut known = Known::default();
        assert_eq!(replica.check(&mut known).await, Err("GET /health answered 503".to_owned()));
        assert_eq!(replica.check(&mut known).await, Ok(()));
        assert!(replica.check(&mut known).await.unwrap_err().contains("no HTTP answer"));
    }

    #[tokio::test]
    async fn replica_whose_first_process_has_ended_is_never_ready() {
        let mut child = tokio::process::Command::new("true").spawn().unwrap();
        let pid = child.id().unwrap();
        child.wait().await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut replica = replica(listener.local_addr().unwrap().port(), pid);
        replica.listening.health.path = None;
        replica.watch(Box::new(|health| assert!(matches!(health, Health::Unhealthy { .. })))).await;
    }

    #[tokio::test]
    async fn health_check_refuses_a_port_of_another_process() {
        let mut child = tokio::process::Command::new("sleep");
        let child = child.arg("600").kill_on_drop(true).spawn().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let found = replica(port, child.id().unwrap()).check(&mut Known::default()).await;
        assert_eq!(found, Err(ports::held_by_another(port)));
    }
}
