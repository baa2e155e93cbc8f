//! Finds the network interface of an address, and the address that programs derive from the host name.

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

/// The variable that tells a rank the interface through which the others reach its worker.
pub const VARIABLE: &str = "MUSTER_INTERFACE";
/// The variables with which these libraries select an interface.
pub const OF_GLOO: &str = "GLOO_SOCKET_IFNAME";
pub const OF_NCCL: &str = "NCCL_SOCKET_IFNAME";
/// The defaults of torchrun's `--local-addr` and `--rdzv-conf`. Its rendezvous `c10d` otherwise uses the host name, to
/// tell the others its address and to find out whether it has to host the store.
pub const TORCHRUN_ADDRESS: &str = "PET_LOCAL_ADDR";
pub const TORCHRUN_RENDEZVOUS: &str = "PET_RDZV_CONF";
/// The value of the latter on the worker of rank 0.
pub const HOSTS_RENDEZVOUS: &str = "is_host=1";
/// Time in which a name has to resolve. The leases of running tasks expire while their agent starts.
const RESOLVE_WITHIN: Duration = Duration::from_secs(2);

/// The value with which a library's variable selects this interface.
#[must_use]
pub fn selection(variable: &str, interface: &str) -> String {
    // Without `=`, NCCL takes `eth1` for the beginning of `eth10` too.
    if variable == OF_NCCL { format!("={interface}") } else { interface.to_owned() }
}

/// Why other machines cannot reach a program that listens at the address of its host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostNameFault {
    /// The address is valid only on this machine or its link, as Debian's `127.0.1.1`.
    Local(IpAddr),
    /// The name has no address, or none of this machine.
    NoAddress,
}

impl HostNameFault {
    /// Judges a name as Gloo uses it, which listens at the first address that it can bind.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        let own = resolve(name).into_iter().find(|address| UdpSocket::bind(address).is_ok());
        own.map_or(Some(Self::NoAddress), |own| is_local(own.ip()).then_some(Self::Local(own.ip())))
    }
}

impl std::fmt::Display for HostNameFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Local(ip) => write!(f, "resolves to {ip}, which other machines cannot reach"),
            Self::NoAddress => f.write_str("resolves to no address of this machine"),
        }
    }
}

fn is_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback() || ip.is_unspecified() || matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

/// The addresses of a name, with port 0. Empty if it has none, or if the resolver is late.
fn resolve(name: &str) -> Vec<SocketAddr> {
    if let Ok(ip) = name.parse::<IpAddr>() {
        return vec![SocketAddr::new(ip, 0)];
    }
    let (answer, answered) = std::sync::mpsc::channel();
    let name = name.to_owned();
    // Without the thread, the sender is dropped, which ends the wait.
    let _ = std::thread::Builder::new().spawn(move || {
        let _ = answer.send((name.as_str(), 0_u16).to_socket_addrs());
    });
    match answered.recv_timeout(RESOLVE_WITHIN) {
        Ok(Ok(found)) => found.collect(),
        _ => Vec::new(),
    }
}

/// The name of the interface that has this address or host name. `None` if this machine has none.
#[must_use]
pub fn with_address(address: &str) -> Option<String> {
    let wanted: Vec<IpAddr> = resolve(address).iter().map(SocketAddr::ip).collect();
    interfaces().into_iter().find(|(_, ip)| wanted.contains(ip)).map(|(name, _)| name)
}

/// The addresses at which other machines may reach this one.
#[must_use]
pub fn addresses() -> Vec<IpAddr> {
    interfaces().into_iter().map(|(_, ip)| ip).filter(|ip| !is_local(*ip)).collect()
}

/// Each address of this machine, after the name of its interface. Empty if the system does not list them.
fn interfaces() -> Vec<(String, IpAddr)> {
    let mut first = std::ptr::null_mut::<libc::ifaddrs>();
    // SAFETY: the list is valid until it is freed, and the family of an address gives its type.
    unsafe {
        if libc::getifaddrs(&raw mut first) != 0 {
            return Vec::new();
        }
        let ip = |at: *mut libc::sockaddr| match i32::from(at.as_ref()?.sa_family) {
            libc::AF_INET => {
                Some(IpAddr::from((*at.cast::<libc::sockaddr_in>()).sin_addr.s_addr.to_ne_bytes()))
            }
            libc::AF_INET6 => Some(IpAddr::from((*at.cast::<libc::sockaddr_in6>()).sin6_addr.s6_addr)),
            _ => None,
        };
        let name = |entry: &libc::ifaddrs| CStr::from_ptr(entry.ifa_name).to_string_lossy().into_owned();
        let all = std::iter::successors(first.as_ref(), |entry| entry.ifa_next.as_ref())
            .filter_map(|entry| Some((name(entry), ip(entry.ifa_addr)?)))
            .collect();
        libc::freeifaddrs(first);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_needs_an_own_address_that_other_machines_reach() {
        assert!(matches!(HostNameFault::of("localhost"), Some(HostNameFault::Local(_))));
        // No machine has an address that is reserved for documentation.
        assert_eq!(HostNameFault::of("203.0.113.77"), Some(HostNameFault::NoAddress));
        for (ip, expected) in [
            ("127.0.1.1", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("fe80::1", true),
            ("10.1.0.5", false),
            ("fd00::5", false),
        ] {
            assert_eq!(is_local(ip.parse().unwrap()), expected, "{ip}");
        }
    }
}
