//! The threads that serve the connections of workers in a large cluster. In the main runtime, each step of
//! Raft would wait behind the tasks of thousands of them.
//!
//! Each thread has a runtime of its own, which runs its tasks in the order in which they wake. So an overload
//! delays all sessions alike, and starves none.

use muster_proto::supervise;
use std::io;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// This many threads serve far more sessions than a member can have open files.
const THREADS_MAX: usize = 8;
/// Time between two wake-ups of the main runtime. Well below the election timeout.
const NUDGE_EVERY: Duration = Duration::from_millis(250);

/// The threads end with all their connections when this value is dropped.
pub(super) struct SessionThreads {
    pub runtimes: Vec<Handle>,
    _stop: DropGuard,
}

impl SessionThreads {
    /// Starts one thread for every two of the current runtime.
    pub fn start() -> io::Result<Self> {
        let main = Handle::current();
        let stop = CancellationToken::new();
        let mut threads = Self { runtimes: Vec::new(), _stop: stop.clone().drop_guard() };
        for _ in 0..(main.metrics().num_workers() / 2).clamp(1, THREADS_MAX) {
            // Renewals come from another thread. By default, only every 31st task would be one of them.
            let runtime = Builder::new_current_thread().global_queue_interval(2).enable_all().build()?;
            threads.runtimes.push(runtime.handle().clone());
            let stopped = stop.clone().cancelled_owned();
            let builder = std::thread::Builder::new().name("sessions".to_owned());
            builder.spawn(supervise::vital_thread("sessions", move || runtime.block_on(stopped)))?;
        }
        threads.runtimes[0].spawn(supervise::vital("runtime_nudge", nudge(main)));
        Ok(threads)
    }
}

/// Only one idle thread of a runtime waits for sockets and timers. If that one begins a long task, the others
/// sleep on, and no heartbeat is sent. A task from outside wakes one of them, which then takes its place.
async fn nudge(main: Handle) {
    loop {
        tokio::time::sleep(NUDGE_EVERY).await;
        main.spawn(async {});
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_proto::channel::dial_for;
    use muster_proto::connections::{ConnectionLimits, Connections};
    use muster_proto::purpose::Purpose;
    use muster_proto::tls::accept::{FEW_CONNECTIONS, accept_on};
    use tokio_stream::StreamExt;

    #[tokio::test]
    async fn sessions_beyond_the_first_leave_the_main_runtime() {
        let threads = SessionThreads::start().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let limits = ConnectionLimits { clients: 1_000, machines: 0, idle: Duration::from_secs(60) };
        let mut accepted = accept_on(listener, None, Connections::new(limits), &threads.runtimes);
        let first = std::iter::repeat_n((Purpose::Session, false), FEW_CONNECTIONS);
        let mut open = Vec::new();
        for (purpose, leaves) in first.chain([(Purpose::Session, true), (Purpose::Calls, false)]) {
            let channel = dial_for(purpose, &address, None).await.unwrap();
            let incoming = if leaves { &mut accepted.sessions[0] } else { &mut accepted.main };
            let stream = tokio::time::timeout(Duration::from_secs(30), incoming.next()).await.unwrap();
            open.push((channel, stream));
        }
        assert!(open.iter().all(|(_, stream)| matches!(stream, Some(Ok(_)))));
    }
}
