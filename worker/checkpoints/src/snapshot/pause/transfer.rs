//! The calls that move all their bytes unless a signal comes, and the call that moves the rest of one.
//!
//! A call that may return less by itself is none of them, because its rest could wait for ever: a read from a pipe, a
//! call on a descriptor that does not block, a datagram. No stop cuts a read or write of a regular file.

use super::ptrace::Call;
use std::fs::File;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};

/// No call moves more, bytes: the kernel's `MAX_RW_COUNT`.
const MOVED_MAX: u64 = 0x7fff_f000;
/// No call takes more buffers: `IOV_MAX`.
const BUFFERS_MAX: u64 = 1024;
/// The major numbers of `/dev/zero` and `/dev/urandom`, and of terminals.
const MEMORY_DEVICES: u32 = 1;
const TERMINALS: [std::ops::RangeInclusive<u32>; 2] = [4..=5, 136..=143];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Buffer {
    address: u64,
    length: u64,
}

/// A call that moves bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Transfer {
    /// It moves a part when it gets an address and a length.
    call: Call,
    /// The positions of these among its arguments. A call between two descriptors has no address, and the kernel
    /// advances its offsets.
    address_at: Option<usize>,
    length_at: usize,
    buffers: Vec<Buffer>,
}

/// What a blocking descriptor leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    File,
    Pipe,
    Stream,
    Terminal,
    Memory,
}

impl Transfer {
    /// The transfer of a stopped thread, if only the stop explains why it has `moved` less than all bytes.
    pub fn cut(thread: i32, call: &Call, moved: u64) -> Option<Self> {
        let transfer = Self::of(thread, call)?;
        (transfer.rest(moved).is_some() && waits_for_all(thread, call)).then_some(transfer)
    }

    fn of(thread: i32, call: &Call) -> Option<Self> {
        let [first, second, third, ..] = call.arguments;
        let of_buffers = |number, flags, buffers| {
            let call = Call { number, arguments: [first, 0, 0, flags, 0, 0] };
            Some(Self { call, address_at: Some(1), length_at: 2, buffers })
        };
        let one_buffer = vec![Buffer { address: second, length: third }];
        match call.number {
            libc::SYS_write | libc::SYS_read | libc::SYS_pread64 => Some(Self::same(*call, Some(1), 2)),
            libc::SYS_getrandom => Some(Self::same(*call, Some(0), 1)),
            libc::SYS_sendfile => Some(Self::same(*call, None, 3)),
            libc::SYS_copy_file_range => Some(Self::same(*call, None, 4)),
            libc::SYS_splice => {
                // It moves what its pipe has, and does not wait for more.
                let mut call = *call;
                call.arguments[5] |= u64::from(libc::SPLICE_F_NONBLOCK);
                Some(Self::same(call, None, 4))
            }
            libc::SYS_sendto | libc::SYS_recvfrom => of_buffers(call.number, call.arguments[3], one_buffer),
            libc::SYS_writev | libc::SYS_pwritev2 => {
                of_buffers(libc::SYS_write, 0, buffers(thread, second, third)?)
            }
            libc::SYS_readv => of_buffers(libc::SYS_read, 0, buffers(thread, second, third)?),
            libc::SYS_sendmsg | libc::SYS_recvmsg => {
                let [_, _, vector, count, _, control_length] = words(thread, second, 6)?.try_into().ok()?;
                // Descriptors go with the first byte. Their arrival ends a call.
                if call.number == libc::SYS_sendmsg {
                    of_buffers(libc::SYS_sendto, third, buffers(thread, vector, count)?)
                } else if control_length == 0 {
                    of_buffers(libc::SYS_recvfrom, third, buffers(thread, vector, count)?)
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// A transfer whose rest is the same call.
    fn same(call: Call, address_at: Option<usize>, length_at: usize) -> Self {
        let address = address_at.map_or(0, |at| call.arguments[at]);
        Self {
            call,
            address_at,
            length_at,
            buffers: vec![Buffer { address, length: call.arguments[length_at] }],
        }
    }

    /// The call for the first buffer that still has bytes after those that are `moved`. `None` if all are.
    pub fn rest(&self, moved: u64) -> Option<Call> {
        let allowed = MOVED_MAX.checked_sub(moved).filter(|allowed| *allowed > 0)?;
        let mut skipped = moved;
        for buffer in &self.buffers {
            if skipped < buffer.length {
                let mut call = self.call;
                call.arguments[self.length_at] = (buffer.length - skipped).min(allowed);
                if let Some(at) = self.address_at {
                    call.arguments[at] = buffer.address.checked_add(skipped)?;
                }
                return Some(call);
            }
            skipped -= buffer.length;
        }
        None
    }
}

/// Whether the call returns less than all bytes only at a signal, an error, or the end of its input.
fn waits_for_all(thread: i32, call: &Call) -> bool {
    let leads_to = |at: usize, targets: &[Target]| {
        target(thread, call.arguments[at]).is_some_and(|it| targets.contains(&it))
    };
    let has_flag = |at: usize, flag: i32| call.arguments[at] & u64::from(flag.unsigned_abs()) != 0;
    let flags_at = if matches!(call.number, libc::SYS_sendmsg | libc::SYS_recvmsg) { 2 } else { 3 };
    let written = [Target::Pipe, Target::Stream, Target::Terminal, Target::Memory];
    match call.number {
        libc::SYS_getrandom => true,
        libc::SYS_write | libc::SYS_writev => leads_to(0, &written),
        libc::SYS_pwritev2 => !has_flag(5, libc::RWF_NOWAIT) && leads_to(0, &written),
        libc::SYS_read | libc::SYS_readv | libc::SYS_pread64 => leads_to(0, &[Target::Memory]),
        libc::SYS_sendto | libc::SYS_sendmsg => {
            !has_flag(flags_at, libc::MSG_DONTWAIT) && leads_to(0, &[Target::Stream])
        }
        libc::SYS_recvfrom | libc::SYS_recvmsg => {
            has_flag(flags_at, libc::MSG_WAITALL)
                && !has_flag(
                    flags_at,
                    libc::MSG_DONTWAIT | libc::MSG_PEEK | libc::MSG_OOB | libc::MSG_ERRQUEUE,
                )
                && leads_to(0, &[Target::Stream])
        }
        // A pipe takes from these three only what it has room for.
        libc::SYS_sendfile => leads_to(0, &[Target::File, Target::Stream]),
        libc::SYS_copy_file_range | libc::SYS_splice => leads_to(2, &[Target::File, Target::Stream]),
        _ => false,
    }
}

/// `None` if the descriptor does not block, or leads to something else.
fn target(thread: i32, descriptor: u64) -> Option<Target> {
    // The kernel reads only the lower half of the register.
    let descriptor = descriptor & u64::from(u32::MAX);
    let about = std::fs::read_to_string(format!("/proc/{thread}/fdinfo/{descriptor}")).ok()?;
    let flags = i32::from_str_radix(muster_host::processes::field(&about, "flags:")?, 8).ok()?;
    if flags & libc::O_NONBLOCK != 0 {
        return None;
    }
    let link = format!("/proc/{thread}/fd/{descriptor}");
    let found = std::fs::metadata(&link).ok()?;
    let major = rustix::fs::major(found.rdev());
    match found.file_type() {
        kind if kind.is_file() => Some(Target::File),
        kind if kind.is_fifo() => Some(Target::Pipe),
        kind if kind.is_socket() && is_stream(thread, &link, found.ino()) => Some(Target::Stream),
        kind if kind.is_char_device() && major == MEMORY_DEVICES && is_endless(found.rdev()) => {
            Some(Target::Memory)
        }
        kind if kind.is_char_device() && TERMINALS.iter().any(|it| it.contains(&major)) => {
            Some(Target::Terminal)
        }
        _ => None,
    }
}

/// Whether a memory device is `zero`, `full`, `random` or `urandom`. `kmsg` has records.
fn is_endless(device: u64) -> bool {
    matches!(rustix::fs::minor(device), 5 | 7 | 8 | 9)
}

fn is_stream(thread: i32, link: &str, inode: u64) -> bool {
    let mut name = [0_u8; 32];
    let length = rustix::fs::getxattr(link, "system.sockprotoname", &mut name[..]).unwrap_or(0);
    match String::from_utf8_lossy(&name[..length]).trim_end_matches('\0') {
        "TCP" | "TCPv6" | "MPTCP" | "MPTCPv6" | "UNIX-STREAM" => true,
        // Before Linux 5.15, all local sockets have this name. Their table has the type before the state and the inode.
        "UNIX" => {
            let table = std::fs::read(format!("/proc/{thread}/net/unix")).unwrap_or_default();
            String::from_utf8_lossy(&table).lines().any(|line| {
                let fields: Vec<&str> = line.split_ascii_whitespace().collect();
                fields.get(4) == Some(&"0001") && fields.get(6).is_some_and(|it| it.parse() == Ok(inode))
            })
        }
        _ => false,
    }
}

/// The buffers of an array of `iovec` in the memory of a thread.
fn buffers(thread: i32, vector: u64, count: u64) -> Option<Vec<Buffer>> {
    let words = words(thread, vector, usize::try_from(count.min(BUFFERS_MAX)).ok()? * 2)?;
    Some(words.as_chunks().0.iter().map(|&[address, length]| Buffer { address, length }).collect())
}

fn words(thread: i32, address: u64, count: usize) -> Option<Vec<u64>> {
    let mut bytes = vec![0; count * size_of::<u64>()];
    File::open(format!("/proc/{thread}/mem")).ok()?.read_exact_at(&mut bytes, address).ok()?;
    Some(bytes.as_chunks().0.iter().copied().map(u64::from_ne_bytes).collect())
}
