//! The certificate that a gateway shows to its clients.
//!
//! Programs such as curl accept it for each of its names, also from a server that pretends to be a member. So
//! it has the name of a member's machine only if the gateway runs there.

use super::Subject;
use muster_proto::tls::{MachineRole, WORKER_NAME};
use std::net::IpAddr;
use std::time::Duration;

/// Lifetime of the certificate. It is long, because a gateway goes on without members.
pub const LIFE: Duration = Duration::from_secs(30 * 86_400);
/// Maximum number of names in a certificate.
const HOSTS_MAX: usize = 16;
/// A resolver that takes longer knows no address.
const RESOLVE_WITHIN: Duration = Duration::from_secs(2);

/// The subject for a gateway that calls from `peer` and asks for these hosts. `own` and `members` are the
/// addresses of this member and of all, as `host:port`.
pub async fn subject(asked: Vec<String>, peer: Option<IpAddr>, own: &str, members: &[String]) -> Subject {
    let peer = peer.map(|ip| ip.to_canonical());
    let mut others = Vec::new();
    for member in members {
        let mut addresses = resolve(host_of(member)).await;
        if member == own {
            // The name of a machine often resolves to loopback on that machine.
            addresses.push(LOOPBACK);
        }
        if !peer.is_some_and(|peer| addresses.contains(&one_loopback(peer))) {
            others.extend(addresses);
        }
    }
    let mut hosts: Vec<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    let names = asked.into_iter().take(HOSTS_MAX).filter(|host| is_host(host));
    for host in names.chain(peer.map(|ip| ip.to_string())) {
        if !hosts.contains(&host) && !resolve(&host).await.iter().any(|ip| others.contains(ip)) {
            hosts.push(host);
        }
    }
    Subject { role: MachineRole::Gateway, id: format!("{:016x}", rand::random::<u64>()), hosts }
}

const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// All addresses of loopback mean the same machine.
fn one_loopback(ip: IpAddr) -> IpAddr {
    if ip.is_loopback() { LOOPBACK } else { ip }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// An address, or a name without a wildcard that is not that of the workers.
fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    text.parse::<IpAddr>().is_ok()
        || (text.len() <= 253 && text.split('.').all(is_label) && !text.eq_ignore_ascii_case(WORKER_NAME))
}

/// Empty for a name that this member does not know, such as one of a load balancer outside.
async fn resolve(host: &str) -> Vec<IpAddr> {
    match tokio::time::timeout(RESOLVE_WITHIN, tokio::net::lookup_host((host, 0))).await {
        Ok(Ok(found)) => found.map(|address| one_loopback(address.ip().to_canonical())).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn gateway_certificate_names_a_member_only_on_its_machine() {
        let members = ["10.0.0.1:7070", "10.0.0.2:7070"].map(str::to_owned);
        let asked = ["10.0.0.1", "10.0.0.2", "10.0.0.7", "*.example.com", WORKER_NAME].map(str::to_owned);
        for (peer, expected) in [
            ("10.0.0.9", ["10.0.0.7", "10.0.0.9"]),
            ("10.0.0.2", ["10.0.0.2", "10.0.0.7"]),
            ("127.0.0.1", ["10.0.0.1", "10.0.0.7"]),
        ] {
            let found = subject(asked.to_vec(), peer.parse().ok(), &members[0], &members).await;
            assert_eq!(found.hosts[3..], expected, "{peer}");
        }
    }
}
