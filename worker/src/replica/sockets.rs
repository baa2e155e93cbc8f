//! The TCP sockets of the machine, and which of them belong to a task, from `/proc`. All calls block.

use crate::usage::Processes;
use muster_host::processes::with_variable;
use std::collections::{BTreeSet, HashSet};
use std::io::ErrorKind;
use std::net::IpAddr;

/// States in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";
const LISTEN: &str = "0A";

/// The local end of a socket.
#[derive(Debug, PartialEq, Eq)]
struct Socket {
    ip: IpAddr,
    port: u16,
    inode: u64,
}

/// The attempt of a replica, with its first process and its port.
#[derive(Debug, Clone, Copy)]
pub struct Task {
    pub token: u64,
    pub pid: u32,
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
    pub fn holder(self, ip: Option<IpAddr>) -> Holder {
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
    pub fn other_listeners(self) -> Option<String> {
        let own = self.inodes()?;
        let mut listeners = sockets(LISTEN)?;
        listeners.retain(|socket| own.contains(&socket.inode));
        instead(self.port, &listeners)
    }

    /// The sockets of all processes of the task. `None` if the worker may not see them.
    fn inodes(self) -> Option<HashSet<u64>> {
        // The processes of a container need not descend from the first one.
        let marked = with_variable(&format!("MUSTER_FENCING_TOKEN={}", self.token));
        let all = Processes::read();
        let mut pids = all.members(self.pid).unwrap_or_default();
        for pid in marked.into_iter().map(i32::unsigned_abs) {
            if !pids.contains(&pid) {
                pids.extend(all.members(pid).unwrap_or_default());
            }
        }
        let mut inodes = HashSet::new();
        for pid in pids {
            let files = match std::fs::read_dir(format!("/proc/{pid}/fd")) {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => return None,
                files => files.into_iter().flatten().flatten(),
            };
            for file in files {
                match std::fs::read_link(file.path()) {
                    Ok(target) => inodes.extend(target.to_str().and_then(inode)),
                    Err(error) if error.kind() == ErrorKind::PermissionDenied => return None,
                    Err(_) => {}
                }
            }
        }
        Some(inodes)
    }
}

fn inode(link: &str) -> Option<u64> {
    link.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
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

/// The sockets in this state. `None` if the machine does not show its sockets.
fn sockets(state: &str) -> Option<Vec<Socket>> {
    let v4 = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let v6 = std::fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    Some(v4.lines().chain(v6.lines()).filter_map(|line| parse(line, state)).collect())
}

fn parse(line: &str, state: &str) -> Option<Socket> {
    let mut fields = line.split_ascii_whitespace();
    let (ip, port) = fields.nth(1)?.split_once(':')?;
    if fields.nth(1)? != state {
        return None;
    }
    // The address is written as numbers of 32 bits in the byte order of the machine.
    let mut bytes = [0_u8; 16];
    for at in (0..ip.len().min(32)).step_by(8) {
        let word = u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?;
        bytes[at / 2..at / 2 + 4].copy_from_slice(&word.to_ne_bytes());
    }
    let [a, b, c, d, ..] = bytes;
    let ip = if ip.len() == 8 { IpAddr::from([a, b, c, d]) } else { IpAddr::from(bytes).to_canonical() };
    Some(Socket { ip, port: u16::from_str_radix(port, 16).ok()?, inode: fields.nth(5)?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn sockets_show_listeners_and_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let task = Task { token: u64::MAX, pid: std::process::id(), port: address.port() };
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
        let socket = parse(line, LISTEN).unwrap();
        assert_eq!(socket, Socket { ip: IpAddr::from([0, 0, 0, 0]), port: 8080, inode: 77 });
        let detail = instead(8000, &[socket]).unwrap();
        assert!(
            detail.starts_with("nothing listens on port 8000; the process listens on port 8080"),
            "{detail}"
        );
        assert_eq!(instead(8000, &[]), None);
    }
}
