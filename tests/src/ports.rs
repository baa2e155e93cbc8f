//! Ports for daemons that a test starts, also while it restarts them. A port from the kernel would not do:
//! the kernel may give it to another test before the daemon listens.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use tokio::net::TcpSocket;

/// Above the ports of replicas and gangs, and below those that the kernel chooses.
const PORTS: Range<u16> = 30_000..32_768;

/// A free port that no other test gets until this process ends.
///
/// # Panics
/// No port is free.
#[must_use]
pub fn free_port() -> u16 {
    let first = rand::random_range(PORTS);
    let mut ports = (first..PORTS.end).chain(PORTS.start..first);
    ports.find(|port| claim(*port) && is_unused(*port)).unwrap_or_else(|| {
        TcpListener::bind("127.0.0.1:0").and_then(|any| any.local_addr()).expect("a free port").port()
    })
}

/// The claim is the name of a socket, which the kernel releases with the process.
fn claim(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("muster-test-port-{port}"));
    name.and_then(|name| UnixListener::bind_addr(&name)).map(std::mem::forget).is_ok()
}

/// Without `SO_REUSEADDR`, because some servers do not set it.
fn is_unused(port: u16) -> bool {
    TcpSocket::new_v4().and_then(|socket| socket.bind((Ipv4Addr::UNSPECIFIED, port).into())).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_given_only_once() {
        let port = free_port();
        assert!(PORTS.contains(&port) && !claim(port));
        let _held = TcpListener::bind(("127.0.0.1", port)).expect("it is free");
        assert!(!is_unused(port));
    }
}
