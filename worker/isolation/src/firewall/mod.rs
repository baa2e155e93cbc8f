//! Closes the port of a replica in the kernel, so that only gateways, the worker and the replica itself connect
//! to it, whatever address the server listens on. Requests pass no proxy, and go on while the agent restarts.
//!
//! An address does not tell a gateway from a task on the gateway's machine. So a gateway *knocks* before each
//! connection: it sends a SYN whose data is the replica's secret pass. The filter refuses that SYN too, but then
//! admits one connection from the same address and port. Only the first packet of a connection is examined.
//!
//! ```text
//! SYN from this machine   root or the replica's user → noted;  another job → reset
//! SYN that arrives        has the pass → noted, reset;  was noted → accept;  admitted address → accept;  reset
//! ```

mod netlink;

use crate::account::Range;
use ipnet::IpNet;
use muster_model::services::access::PASS_BYTES;
use netlink::{
    Batch, Encoded, Header, Hook, Is, Meta, Set, SetChange, accept, change, compare, go_to, is_in, load,
    mask, meta, reset, to_network_order,
};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// How long a knock is valid. It allows one repetition of the SYN, which comes after 1 s.
const KNOCK_LIFE: Duration = Duration::from_secs(3);
/// The index of the loopback interface in each network namespace.
const LOOPBACK: u32 = 1;
const TCP: u8 = 6;
/// Flags of TCP.
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// The chains: all new connections, those with the pass, those from this machine, and its trusted ones.
const ARRIVING: &str = "arriving";
const KNOCK: &str = "knock";
const LOCAL: &str = "local";
const TRUSTED: &str = "trusted";
/// Has the port for as long as it is closed.
const CLOSED: Set = Set { name: "closed", kind: 13, key_bytes: 2 };

/// IPv4 or IPv6.
struct Family {
    number: u8,
    /// Position and length of the source address in the header.
    source: (u32, u32),
    /// The addresses and ports from which one connection is admitted.
    noted: Set,
}

const V4: Family =
    Family { number: 2, source: (12, 4), noted: Set { name: "noted4", kind: (7 << 6) | 13, key_bytes: 8 } };
const V6: Family =
    Family { number: 10, source: (8, 16), noted: Set { name: "noted6", kind: (8 << 6) | 13, key_bytes: 20 } };

impl Family {
    /// Loads the source address of a packet of this family.
    fn address(&self) -> Vec<Encoded> {
        let (offset, length) = self.source;
        vec![meta(Meta::Family), compare(Is::Equal, &[self.number]), load(0, Header::Network, offset, length)]
    }

    /// Loads source address and port, and continues with `rest`.
    fn with_sender(&self, rest: &[Encoded]) -> Vec<Encoded> {
        let mut all = self.address();
        all.push(load(self.source.1, Header::Transport, 0, 2));
        all.extend_from_slice(rest);
        all
    }
}

/// The filter of one port.
#[derive(Debug, Clone)]
pub struct ClosedPort {
    pub port: u16,
    /// Has [`PASS_BYTES`] bytes.
    pub(crate) pass: String,
    /// The user of the replica.
    pub(crate) uid: u32,
    /// The users of jobs. They are refused also if the address of this machine is admitted.
    pub(crate) jobs: Range,
    pub(crate) admitted: Vec<IpNet>,
}

/// An entry of `isolation.replica_clients`: an address, or a network as in `10.0.0.0/24`.
pub(crate) fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

fn table_of(port: u16) -> Batch {
    Batch::new(format!("muster-replica-{port}"))
}

impl ClosedPort {
    /// Closes the port for this time, or renews that. The time ends the filter of a worker that never returns.
    ///
    /// # Errors
    /// The kernel or the container of the worker does not allow it.
    pub fn close(&self, life: Duration) -> io::Result<()> {
        let mut batch = table_of(self.port);
        for set in [CLOSED, V4.noted, V6.noted] {
            batch.set(set, KNOCK_LIFE);
        }
        batch.only_element(CLOSED, &self.port.to_be_bytes(), life);
        for chain in [ARRIVING, KNOCK, LOCAL, TRUSTED] {
            batch.chain(chain, None);
        }
        batch.chain("input", Some(Hook::Input));
        batch.chain("output", Some(Hook::Output));
        batch.rule("input", &new_connection(&[go_to(ARRIVING)]));
        let is_local =
            [meta(Meta::OutputInterface), compare(Is::Equal, &LOOPBACK.to_ne_bytes()), go_to(LOCAL)];
        batch.rule("output", &new_connection(&is_local));
        self.add_arriving(&mut batch);
        self.add_local(&mut batch);
        batch.apply()
    }

    /// Removes the filter of a port, if it has one.
    ///
    /// # Errors
    /// As [`Self::close`].
    pub fn open(port: u16) -> io::Result<()> {
        let mut batch = table_of(port);
        batch.delete_table();
        batch.apply()
    }

    fn add_arriving(&self, batch: &mut Batch) {
        // The data begins after a header of 5 to 15 words. Only Linux 5.16 finds that place by itself.
        for words in 5..=15_u8 {
            let has_length =
                [load(0, Header::Transport, 12, 1), mask(&[0xf0]), compare(Is::Equal, &[words << 4])];
            let data = load(0, Header::Transport, 4 * u32::from(words), PASS_BYTES as u32);
            let has_pass = [data, compare(Is::Equal, self.pass.as_bytes()), go_to(KNOCK)];
            batch.rule(ARRIVING, &[has_length, has_pass].concat());
        }
        for family in [V4, V6] {
            let noted = family.noted;
            batch.rule(KNOCK, &family.with_sender(&[change(noted, SetChange::Update)]));
            batch.rule(
                ARRIVING,
                &family.with_sender(&[is_in(noted), change(noted, SetChange::Delete), accept()]),
            );
        }
        for network in &self.admitted {
            let mut rule = if network.addr().is_ipv4() { V4.address() } else { V6.address() };
            rule.extend([mask(&octets(network.netmask())), compare(Is::Equal, &octets(network.network()))]);
            rule.push(accept());
            batch.rule(ARRIVING, &rule);
        }
        batch.rule(KNOCK, &[reset()]);
        batch.rule(ARRIVING, &[reset()]);
    }

    fn add_local(&self, batch: &mut Batch) {
        for uid in [0, self.uid] {
            batch.rule(LOCAL, &[meta(Meta::User), compare(Is::Equal, &uid.to_ne_bytes()), go_to(TRUSTED)]);
        }
        let from = compare(Is::AtLeast, &self.jobs.first.to_be_bytes());
        let to = compare(Is::AtMost, &(self.jobs.first + (self.jobs.count - 1)).to_be_bytes());
        batch.rule(LOCAL, &[meta(Meta::User), to_network_order(), from, to, reset()]);
        for family in [V4, V6] {
            batch.rule(TRUSTED, &family.with_sender(&[change(family.noted, SetChange::Update)]));
        }
    }
}

/// Continues with `rest` for a SYN to the closed port.
fn new_connection(rest: &[Encoded]) -> Vec<Encoded> {
    let mut all = vec![meta(Meta::Protocol), compare(Is::Equal, &[TCP])];
    all.extend([load(0, Header::Transport, 13, 1), mask(&[SYN | ACK]), compare(Is::Equal, &[SYN])]);
    all.extend([load(0, Header::Transport, 2, 2), is_in(CLOSED)]);
    all.extend_from_slice(rest);
    all
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::Uid;
    use std::net::{TcpListener, TcpStream};

    /// Whether a thread of this user connects.
    fn connects(uid: u32, port: u16) -> bool {
        let connect = move || {
            rustix::thread::set_thread_uid(Uid::from_raw(uid)).unwrap();
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        };
        std::thread::spawn(connect).join().unwrap()
    }

    #[test]
    fn closed_port_admits_its_replica_and_listed_addresses_but_no_other_job() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let jobs = Range { first: 5_000, count: 100 };
        let mut closed =
            ClosedPort { port, pass: "p".repeat(PASS_BYTES), uid: 5_001, jobs, admitted: Vec::new() };
        let life = Duration::from_secs(60);
        if let Err(error) = closed.close(life) {
            assert!(
                !rustix::process::geteuid().is_root() || error.kind() != io::ErrorKind::InvalidInput,
                "{error}"
            );
            return muster_skip::skip(format_args!("this user may not filter packets: {error}"));
        }
        let reached = || [0, 5_001, 5_099, 970].map(|uid| connects(uid, port));
        assert_eq!(reached(), [true, true, false, false]);

        closed.admitted.extend(["fd00::1", "127.0.0.0/8"].into_iter().filter_map(network));
        closed.close(life).unwrap();
        assert_eq!(reached(), [true, true, false, true]);

        ClosedPort::open(port).unwrap();
        assert_eq!(reached(), [true; 4]);
    }
}
