//! The address and the ports on which the replicas of this worker listen.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
use std::ops::Range;

/// The ports that a worker chooses from. They are below those of gangs and those of outgoing
/// connections, which could take a port while a model is being loaded.
const PORTS: Range<u16> = 10_000..20_000;
/// Distance to the next port that is tried. It has no common divisor with the number of ports.
const STEP: u64 = 1_009;

/// Where the replicas of a worker listen.
#[derive(Debug, Clone)]
pub struct Ports {
    /// The advertised address of the worker.
    host: String,
    /// The address that replicas have to bind, so that `host` reaches them.
    pub bind: IpAddr,
    /// Differs among clusters that share a machine.
    offset: u64,
}

/// Why a replica cannot have its port.
pub fn held_by_another(port: u16) -> String {
    format!("another process holds port {port}; remove `port` from the service and listen on $MUSTER_PORT")
}

impl Ports {
    /// `host`: the address or the name that the worker advertises.
    #[must_use]
    pub fn new(host: &str, cluster_id: &str) -> Self {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let bind = match host.parse::<IpAddr>() {
            Ok(ip) if TcpListener::bind((ip, 0)).is_ok() => ip,
            // The address is translated on its way to this machine.
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            Err(_) if host == "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let offset =
            cluster_id.bytes().fold(0_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        Self { host, bind, offset }
    }

    /// Where the gateways reach this port.
    #[must_use]
    pub fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }

    /// Where the worker reaches this port if it is closed. Through a translated address, it would be a stranger.
    #[must_use]
    pub fn own_address(&self, port: u16) -> String {
        let is_address = self.host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        match self.bind {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) if is_address => format!("127.0.0.1:{port}"),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) if is_address => format!("[::1]:{port}"),
            _ => self.address(port),
        }
    }

    /// Listens on a [`Self::free`] port. The result has its address for others.
    #[must_use]
    pub fn listen(&self, token: u64, taken: &[u16]) -> Option<(tokio::net::TcpListener, String)> {
        let port = self.free(token, taken)?;
        let listener = TcpListener::bind((self.bind, port)).ok()?;
        listener.set_nonblocking(true).ok()?;
        Some((tokio::net::TcpListener::from_std(listener).ok()?, self.address(port)))
    }

    /// A port that is not `taken` and that no process holds. The first choice follows from the token, so
    /// workers that share a machine choose different ports, and a port is not used again soon.
    #[must_use]
    pub fn free(&self, token: u64, taken: &[u16]) -> Option<u16> {
        let count = u64::from(PORTS.end - PORTS.start);
        let first = self.offset % count + token % count;
        let mut ports = (0..count).map(|n| PORTS.start + ((first + n * STEP) % count) as u16);
        ports.find(|port| {
            !taken.contains(port)
                && self.check(*port).is_ok()
                && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok()
        })
    }

    /// Checks that a replica can listen on this port.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn check(&self, port: u16) -> Result<(), String> {
        match TcpListener::bind((self.bind, port)) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => Err(held_by_another(port)),
            // The replica may have rights that the worker lacks.
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_binds_what_the_advertised_address_reaches() {
        for (host, bind, address) in [
            ("127.0.0.1", "127.0.0.1", "127.0.0.1:80"),
            ("localhost", "127.0.0.1", "localhost:80"),
            ("node-1", "0.0.0.0", "node-1:80"),
        ] {
            let ports = Ports::new(host, "c");
            assert_eq!((ports.bind.to_string().as_str(), ports.address(80).as_str()), (bind, address));
        }
        assert_eq!(Ports::new("::1", "c").address(80), "[::1]:80");
    }

    #[test]
    fn replica_port_is_neither_taken_nor_held() {
        let ports = Ports::new("127.0.0.1", "c");
        let first = ports.free(7, &[]).unwrap();
        assert!(PORTS.contains(&first) && ports.free(7, &[first]) != Some(first));
        let held = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = held.local_addr().unwrap().port();
        assert_eq!(ports.check(port), Err(held_by_another(port)));
    }
}
