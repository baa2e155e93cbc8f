//! Which TCP sockets of the machine belong to a replica. All calls block.

use muster_host::attempt_processes::AttemptProcesses;
use muster_host::sockets::{ESTABLISHED, LISTEN, Socket, of_process, sockets};
use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

/// The attempt of a replica, with its processes and its port.
#[derive(Debug)]
pub struct Task {
    pub processes: AttemptProcesses,
    pub port: u16,
}

/// Who listens on a port.
#[derive(Debug, PartialEq, Eq)]
pub enum Holder {
    /// The task, as far as this worker can see.
    Task,
    Other,
}

/// Whether the port has connections, or the machine does not show them.
pub fn has_connections(port: u16) -> bool {
    sockets(ESTABLISHED).is_none_or(|all| all.iter().any(|socket| socket.port == port))
}

impl Task {
    /// Who has accepted a connection to the port at this address.
    pub fn holder(&self, ip: Option<IpAddr>) -> Holder {
        let mut listeners = sockets(LISTEN).unwrap_or_default();
        listeners.retain(|socket| socket.port == self.port);
        let is_reached = |socket: &Socket| socket.ip.is_unspecified() || Some(socket.ip) == ip;
        if listeners.iter().any(is_reached) {
            listeners.retain(is_reached);
        }
        let is_other = |own: HashSet<u64>| listeners.iter().any(|socket| !own.contains(&socket.inode));
        if self.inodes().is_some_and(is_other) { Holder::Other } else { Holder::Task }
    }

    /// Where the task listens instead of its address. `None` if it listens nowhere.
    pub fn other_listeners(&self) -> Option<String> {
        let own = self.inodes()?;
        let mut listeners = sockets(LISTEN)?;
        listeners.retain(|socket| own.contains(&socket.inode));
        instead(self.port, &listeners)
    }

    /// The sockets of all processes of the task. `None` if the worker may not see them.
    fn inodes(&self) -> Option<HashSet<u64>> {
        let mut inodes = HashSet::new();
        for pid in self.processes.visible().all {
            inodes.extend(of_process(pid.unsigned_abs())?);
        }
        Some(inodes)
    }
}

/// Why a task with these listeners does not answer on its port.
fn instead(port: u16, listeners: &[Socket]) -> Option<String> {
    if let Some(Socket { ip, .. }) = listeners.iter().find(|socket| socket.port == port) {
        // A task that listens on all addresses has only just begun to.
        return (!ip.is_unspecified())
            .then(|| format!("the process listens only on {ip}; use --host $MUSTER_HOST"));
    }
    let ports: BTreeSet<u16> = listeners.iter().map(|socket| socket.port).collect();
    let ports: Vec<String> = ports.iter().take(3).map(u16::to_string).collect();
    (!ports.is_empty()).then(|| {
        let others = ports.join(", ");
        format!(
            "nothing listens on port {port}; the process listens on port {others}; use --port $MUSTER_PORT"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn sockets_show_listeners_and_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let task = Task { processes: AttemptProcesses::of(std::process::id()), port: address.port() };
        assert_eq!(task.holder(Some(address.ip())), Holder::Task);
        assert_eq!(
            task.other_listeners().unwrap(),
            "the process listens only on 127.0.0.1; use --host $MUSTER_HOST"
        );
        assert!(!has_connections(address.port()));
        let _connection = (TcpStream::connect(address).unwrap(), listener.accept().unwrap());
        assert!(has_connections(address.port()));
    }

    #[test]
    fn sockets_on_other_ports_are_named() {
        let line = "0: 00000000:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 77 1 0";
        let socket = muster_host::sockets::parse(line, LISTEN).unwrap();
        assert_eq!(socket, Socket { ip: IpAddr::from([0, 0, 0, 0]), port: 8080, uid: 0, inode: 77 });
        let detail = instead(8000, &[socket]).unwrap();
        assert!(
            detail.starts_with("nothing listens on port 8000; the process listens on port 8080"),
            "{detail}"
        );
        assert_eq!(instead(8000, &[]), None);
    }

    #[tokio::test]
    async fn sockets_of_another_cluster_with_the_same_token_do_not_count() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let start = |stdin: std::process::Stdio| {
            let mut command = tokio::process::Command::new("sh");
            command.env("MUSTER_FENCING_TOKEN", "1");
            command.args(["-c", "echo; kill -STOP $$"]).stdout(std::process::Stdio::piped());
            command.stdin(stdin).kill_on_drop(true).spawn().unwrap()
        };
        let silent = start(std::process::Stdio::null());
        let mut server = start(std::os::fd::OwnedFd::from(listener).into());
        tokio::io::AsyncReadExt::read_u8(server.stdout.as_mut().unwrap()).await.unwrap();
        let task = |first: Option<u32>| Task { processes: AttemptProcesses::of(first.unwrap()), port };

        let own = task(silent.id());
        assert_eq!((own.holder(None), own.other_listeners()), (Holder::Other, None));
        assert_eq!(task(server.id()).holder(None), Holder::Task);
    }
}
