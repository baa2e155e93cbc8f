//! Connects to a replica whose worker has closed its port (`firewall` in `isolation`).
//!
//! A first SYN has the replica's pass as its data, as in TCP Fast Open. The worker refuses it, and then admits one
//! connection from the same address and port. No other user can bind that port meanwhile.

use rustix::net::SendFlags;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{LazyLock, Once};
use tokio::net::{TcpSocket, TcpStream};

/// The default of Linux for outgoing connections. The gateway chooses by itself, because the kernel would give it
/// only ports without any connection to any address, not even one that has ended in the last minute.
const PORTS: Range<u32> = 32_768..61_000;
/// Number of ports that are tried for one connection.
const TRIES: usize = 64;
/// Constants of Linux.
const TCP_FASTOPEN_NO_COOKIE: libc::c_int = 34;
const MSG_FASTOPEN: u32 = 0x2000_0000;

/// Connects to `host:port`.
pub(crate) async fn connect(address: &str, pass: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
    for to in tokio::net::lookup_host(address).await? {
        for _ in 0..TRIES {
            last = match connect_from(next_port(), to, pass).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            if !is_port_taken(&last) {
                break;
            }
        }
    }
    Err(last)
}

fn next_port() -> u16 {
    static TURN: LazyLock<AtomicU32> = LazyLock::new(|| AtomicU32::new(rand::random()));
    (PORTS.start + TURN.fetch_add(1, Ordering::Relaxed) % (PORTS.end - PORTS.start)) as u16
}

fn is_port_taken(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable)
}

async fn connect_from(port: u16, to: SocketAddr, pass: &str) -> io::Result<TcpStream> {
    let socket = bound(port, to)?;
    match knock(bound(port, to)?, to, pass).await {
        Ok(()) => {}
        Err(error) if is_port_taken(&error) => return Err(error),
        // The worker may admit the address of this gateway, and otherwise the connection has the better error.
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => warn_of_fast_open(),
        Err(_) => {}
    }
    socket.connect(to).await
}

fn warn_of_fast_open() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::error!(
            "cannot pass the closed ports of replicas; set the sysctl net.ipv4.tcp_fastopen to 1, or add this \
             machine to isolation.replica_clients of the workers"
        );
    });
}

/// A socket that shares its port only with sockets of the same user.
fn bound(port: u16, to: SocketAddr) -> io::Result<TcpSocket> {
    let (socket, any) = match to {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        SocketAddr::V6(_) => (TcpSocket::new_v6()?, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
    };
    socket.set_reuseport(true)?;
    socket.bind(SocketAddr::new(any, port))?;
    Ok(socket)
}

/// Sends the pass, and waits for the answer, so that the connection cannot overtake it.
async fn knock(socket: TcpSocket, to: SocketAddr, pass: &str) -> io::Result<()> {
    let on: libc::c_int = 1;
    let length = size_of_val(&on) as libc::socklen_t;
    // SAFETY: the socket is open, and the option reads one `c_int`.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            TCP_FASTOPEN_NO_COOKIE,
            (&raw const on).cast(),
            length,
        )
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // If the SYN is accepted after all, the close must free the port at once.
    rustix::net::sockopt::set_socket_linger(&socket, Some(std::time::Duration::ZERO))?;
    rustix::net::sendto(&socket, pass.as_bytes(), SendFlags::from_bits_retain(MSG_FASTOPEN), &to)?;
    TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?.writable().await
}
