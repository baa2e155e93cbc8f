//! Keeps attempts from connecting to some addresses, such as the metadata service of a cloud, which
//! gives out the credentials of the machine.
//!
//! The kernel runs two programs at each `connect` of the processes in a cgroup v2, for IPv4 and IPv6.
//! With the v2 backend, the cgroup is the one above all attempts. With v1, attempts also join a group
//! of v2 that is only for this. Without v2, nothing is blocked.
//!
//! DNS (port 53) stays open, because the metadata service of Google Cloud is the DNS server too.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use super::bpf::{EXIT, Hook, Instruction, JUMP_EQUAL_32, JUMP_NOT_EQUAL_32, LOAD, MOVE, Program, op};
use super::fs::{make_dir, open, open_dir, short_hash};
use super::{Backend, CgroupError, Kind, probe};

/// `BPF_PROG_TYPE_CGROUP_SOCK_ADDR` with `BPF_CGROUP_INET4_CONNECT` and `BPF_CGROUP_INET6_CONNECT`.
const CONNECT4: Hook = Hook { program: 18, attach: 10, expected: 10 };
const CONNECT6: Hook = Hook { program: 18, attach: 11, expected: 11 };
const NAME: &str = "muster_connect";

/// Positions in `struct bpf_sock_addr`: the address (IPv6: four words) and the port.
const ADDRESS4: i16 = 4;
const ADDRESS6: [i16; 4] = [8, 12, 16, 20];
const PORT: i16 = 24;
const DNS: u16 = 53;
/// Maximum number of addresses. Each takes four instructions.
pub const ADDRESSES_MAX: usize = 64;

/// The blocked addresses of a shim's attempts.
#[derive(Debug)]
pub struct Network {
    /// The directory that the shim serves.
    dir: PathBuf,
    blocked: Option<Blocked>,
    /// With v1: the group that attempts join only for this.
    own: Option<PathBuf>,
}

#[derive(Debug)]
struct Blocked {
    addresses: Vec<IpAddr>,
    programs: [Program; 2],
    group: OwnedFd,
    /// The file with which a process joins the group, if the attempts are not below it.
    join: Option<OwnedFd>,
}

impl Network {
    /// Blocks nothing yet. `dir`: the directory that the shim serves.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), blocked: None, own: None }
    }

    /// Blocks exactly these addresses from now on. Returns the file with which the next attempt joins
    /// the blocked group; `None` if its cgroup is below that group.
    ///
    /// # Errors
    /// There is no cgroup v2, or the kernel rejects the programs.
    pub fn block(
        &mut self,
        backend: &dyn Backend,
        addresses: &[IpAddr],
    ) -> Result<Option<OwnedFd>, CgroupError> {
        let is_same = self.blocked.as_ref().map_or(addresses.is_empty(), |now| now.addresses == addresses);
        if !is_same {
            // The new programs are attached before the old ones are detached.
            let next = match addresses {
                [] => None,
                _ => Some(Blocked::new(&self.group(backend)?, self.own.is_some(), addresses)?),
            };
            if let Some(old) = std::mem::replace(&mut self.blocked, next) {
                old.programs.iter().for_each(|program| drop(program.detach(&old.group)));
            }
        }
        let join = self.join();
        let copy = |join: &OwnedFd| {
            join.try_clone().map_err(|error| CgroupError::file("cannot open", &self.dir, error))
        };
        join.map(copy).transpose()
    }

    /// The file with which a further process of an attempt joins the group whose connections are filtered.
    #[must_use]
    pub fn join(&self) -> Option<&OwnedFd> {
        self.blocked.as_ref().and_then(|blocked| blocked.join.as_ref())
    }

    /// Blocks the same addresses in the group of a container with this path. With v1, the program that
    /// starts the container does not put it into the group that attempts join.
    ///
    /// # Errors
    /// The kernel rejects the group or the programs.
    pub fn cover(&self, path: &str) -> Result<(), CgroupError> {
        let (Some(blocked), Some(_)) = (&self.blocked, &self.own) else { return Ok(()) };
        let root = probe::v2_root().ok_or(CgroupError::Unavailable("no cgroup v2 is mounted"))?;
        let dir = root.join(path.trim_start_matches('/'));
        std::fs::create_dir_all(&dir).map_err(|error| CgroupError::file("cannot create", &dir, error))?;
        let group = open_dir(&dir)?;
        // The programs are detached when the group is removed.
        let attached = blocked.programs.iter().try_for_each(|program| program.attach(&group));
        attached.map_err(|error| CgroupError::file("cannot block addresses in", &dir, error))
    }

    /// The group above all attempts, or the one that they join.
    fn group(&mut self, backend: &dyn Backend) -> Result<PathBuf, CgroupError> {
        if let (Kind::V2, Some(base)) = (backend.kind(), backend.bases().into_iter().next()) {
            return Ok(base);
        }
        if let Some(own) = &self.own {
            return Ok(own.clone());
        }
        Ok(self.own.insert(own_group(&self.dir)?).clone())
    }

    /// Removes the group of this shim when it exits.
    pub fn remove(&mut self) {
        self.blocked = None;
        if let Some(own) = self.own.take() {
            let _ = std::fs::remove_dir(own);
        }
    }
}

impl Blocked {
    fn new(path: &Path, is_joined: bool, addresses: &[IpAddr]) -> Result<Self, CgroupError> {
        let group = open_dir(path)?;
        let attach = || -> io::Result<[Program; 2]> {
            let programs = load(addresses)?;
            programs.iter().try_for_each(|program| program.attach(&group))?;
            Ok(programs)
        };
        let programs =
            attach().map_err(|error| CgroupError::file("cannot block addresses in", path, error))?;
        let join = if is_joined { Some(open(&path.join("cgroup.procs"), true)?.into()) } else { None };
        Ok(Self { addresses: addresses.to_vec(), programs, group, join })
    }
}

/// Creates the group for attempts whose other groups are in v1, and removes those of earlier shims.
fn own_group(dir: &Path) -> Result<PathBuf, CgroupError> {
    let parent = probe::v2_parent()?;
    let prefix = format!("muster-{}-", short_hash(dir));
    let old = std::fs::read_dir(&parent).into_iter().flatten().flatten();
    for entry in old.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)) {
        // This fails while processes are in it.
        let _ = std::fs::remove_dir(entry.path());
    }
    let path = parent.join(format!("{prefix}{}-connect", std::process::id()));
    make_dir(&path)?;
    Ok(path)
}

/// Whether this machine can block addresses for attempts with this backend.
///
/// # Errors
/// The reason why it cannot.
pub fn check(backend: Kind) -> Result<(), String> {
    match backend {
        Kind::V2 => {}
        Kind::V1 => drop(probe::v2_parent().map_err(|error| error.to_string())?),
        Kind::None => return Err("no cgroups".to_owned()),
    }
    let any = [IpAddr::from([127, 0, 0, 1])];
    load(&any).map(drop).map_err(|error| format!("the kernel cannot filter connections: {error}"))
}

fn load(addresses: &[IpAddr]) -> io::Result<[Program; 2]> {
    if addresses.len() > ADDRESSES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many addresses"));
    }
    let ipv4 = Program::load(CONNECT4, NAME, &assemble4(addresses))?;
    Ok([ipv4, Program::load(CONNECT6, NAME, &assemble6(addresses))?])
}

/// The value of a field in network byte order, as the processor reads it.
fn word(bytes: [u8; 4]) -> i32 {
    i32::from_ne_bytes(bytes)
}

fn port(port: u16) -> i32 {
    i32::from(port.to_be())
}

/// ```text
///  port is DNS → allow; address is blocked → deny; allow
/// ```
fn assemble4(addresses: &[IpAddr]) -> Vec<Instruction> {
    let blocked: Vec<i32> = addresses
        .iter()
        .filter_map(|address| match address {
            IpAddr::V4(address) => Some(word(address.octets())),
            IpAddr::V6(_) => None,
        })
        .collect();
    let count = i16::try_from(blocked.len()).unwrap_or(i16::MAX);
    let mut code = vec![
        op(LOAD, 2, 1, PORT, 0),
        op(JUMP_EQUAL_32, 2, 0, count + 1, port(DNS)),
        op(LOAD, 2, 1, ADDRESS4, 0),
    ];
    for (n, address) in (0i16..).zip(&blocked) {
        // Jumps over the remaining addresses and the two instructions that allow the connection.
        code.push(op(JUMP_EQUAL_32, 2, 0, count + 1 - n, *address));
    }
    end(code, !blocked.is_empty())
}

/// The same for IPv6. A program can also write an IPv4 address as `::ffff:a.b.c.d`.
fn assemble6(addresses: &[IpAddr]) -> Vec<Instruction> {
    let count = i16::try_from(4 * addresses.len()).unwrap_or(i16::MAX);
    let mut code = vec![op(LOAD, 0, 1, PORT, 0), op(JUMP_EQUAL_32, 0, 0, count + 4, port(DNS))];
    code.extend((2u8..).zip(ADDRESS6).map(|(register, at)| op(LOAD, register, 1, at, 0)));
    for (n, address) in (0i16..).zip(addresses) {
        let octets = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        };
        let part = |at: usize| word([octets[at], octets[at + 1], octets[at + 2], octets[at + 3]]);
        code.extend([
            op(JUMP_NOT_EQUAL_32, 2, 0, 3, part(0)),
            op(JUMP_NOT_EQUAL_32, 3, 0, 2, part(4)),
            op(JUMP_NOT_EQUAL_32, 4, 0, 1, part(8)),
            op(JUMP_EQUAL_32, 5, 0, count - 4 * n - 2, part(12)),
        ]);
    }
    end(code, !addresses.is_empty())
}

fn end(mut code: Vec<Instruction>, denies: bool) -> Vec<Instruction> {
    code.extend([op(MOVE, 0, 0, 0, 1), op(EXIT, 0, 0, 0, 0)]);
    // The verifier rejects unreachable instructions.
    if denies {
        code.extend([op(MOVE, 0, 0, 0, 0), op(EXIT, 0, 0, 0, 0)]);
    }
    code
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::bpf::run;

    fn addresses() -> Vec<IpAddr> {
        ["169.254.169.254", "fd00:ec2::254", "10.0.0.9"].map(|text| text.parse().unwrap()).to_vec()
    }

    /// The `struct bpf_sock_addr` of a connection to this address.
    fn context(address: IpAddr, to: u16) -> [u32; 7] {
        let mut context = [0; 7];
        match address {
            IpAddr::V4(address) => context[1] = u32::from_ne_bytes(address.octets()),
            IpAddr::V6(address) => {
                for (part, octets) in context[2..6].iter_mut().zip(address.octets().as_chunks().0) {
                    *part = u32::from_ne_bytes(*octets);
                }
            }
        }
        context[6] = u32::from(to.to_be());
        context
    }

    #[test]
    fn blocked_addresses_cannot_be_reached_except_for_dns() {
        let (ipv4, ipv6) = (assemble4(&addresses()), assemble6(&addresses()));
        for (address, to, allowed) in [
            ("169.254.169.254", 80, 0),
            ("169.254.169.254", 53, 1),
            ("10.0.0.9", 443, 0),
            ("10.0.0.8", 443, 1),
            ("::ffff:169.254.169.254", 80, 0),
            ("::ffff:10.0.0.9", 80, 0),
            ("::ffff:10.0.0.8", 80, 1),
            ("fd00:ec2::254", 80, 0),
            ("fd00:ec2::254", 53, 1),
            ("fd00:ec2::255", 80, 1),
            ("::1", 80, 1),
        ] {
            let parsed: IpAddr = address.parse().unwrap();
            let code = if parsed.is_ipv4() { &ipv4 } else { &ipv6 };
            assert_eq!(run(code, &context(parsed, to)), allowed, "{address} port {to}");
        }
        let only_ipv6 = [addresses()[1]];
        assert_eq!(run(&assemble4(&only_ipv6), &context("10.0.0.9".parse().unwrap(), 80)), 1);
    }

    #[test]
    fn connection_filter_is_accepted_by_the_kernel() {
        let many = [addresses()[1]; ADDRESSES_MAX];
        match load(&addresses()).and_then(|_| load(&many)) {
            Ok(_) => {}
            Err(e) if matches!(e.raw_os_error(), Some(libc::EPERM | libc::ENOSYS)) => {
                muster_skip::skip(format_args!("this user may not load programs: {e}"));
            }
            Err(e) => panic!("the verifier refuses the program: {e}"),
        }
        assert!(load(&[addresses()[0]; ADDRESSES_MAX + 1]).is_err());
    }
}
