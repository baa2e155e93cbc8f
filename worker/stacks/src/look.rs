//! What `/proc` says about the main thread of a process. It does not disturb the process.

use super::plain;
use muster_host::processes::{field, stat, status};

/// Maximum number of processes of a rank that are examined, and of threads of each.
pub const PROCESSES_MAX: usize = 32;
const THREADS_MAX: usize = 512;

/// The library of collectives, by the names of its threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Backend {
    Other,
    /// A store or the sockets of gloo, without a process group: the process is in a rendezvous.
    Transport,
    Xla,
    Gloo,
    Nccl,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doing {
    Runs,
    Sleeps,
    /// Python before 3.11 also sleeps this way.
    Selects,
    Locks,
    Receives,
    /// It reads or writes a pipe, or waits for a file system in user space.
    Reads,
    Disk,
    Suspended,
    Other,
}

impl Doing {
    pub fn text(self) -> &'static str {
        match self {
            Self::Runs => "running",
            Self::Sleeps => "sleeping",
            Self::Locks => "waiting for a thread or a lock",
            Self::Receives => "waiting for a socket",
            Self::Reads => "waiting for a pipe or a file",
            Self::Disk => "waiting for a disk or a device",
            Self::Suspended => "suspended (stopped)",
            Self::Selects | Self::Other => "waiting",
        }
    }
}

#[derive(Debug, Clone)]
pub struct Look {
    pub pid: u32,
    pub parent: u32,
    pub name: String,
    pub doing: Doing,
    /// How often the thread has begun to wait.
    pub waits: u64,
}

impl Look {
    /// `None` if the process has ended.
    pub fn at(pid: u32) -> Option<Self> {
        let status = status(i32::try_from(pid).ok()?);
        let value = |name: &str| field(&status, name).unwrap_or_default();
        let function = std::fs::read_to_string(format!("/proc/{pid}/wchan")).unwrap_or_default();
        let is_in = |names: &[&str]| names.iter().any(|name| function.contains(*name));
        let doing = match value("State:").chars().next()? {
            'Z' | 'X' => return None,
            'R' => Doing::Runs,
            'T' | 't' => Doing::Suspended,
            'D' => Doing::Disk,
            _ if is_in(&["nanosleep"]) => Doing::Sleeps,
            _ if is_in(&["do_select"]) => Doing::Selects,
            _ if is_in(&["futex"]) => Doing::Locks,
            _ if is_in(&["wait_woken", "sk_wait_data"]) => Doing::Receives,
            _ if is_in(&[
                "pipe_read",
                "pipe_write",
                "pipe_wait",
                "wait_for_partner",
                "request_wait_answer",
            ]) =>
            {
                Doing::Reads
            }
            _ => Doing::Other,
        };
        let waits = value("voluntary_ctxt_switches:").parse().unwrap_or(0);
        Some(Self {
            pid,
            parent: value("PPid:").parse().ok()?,
            name: plain(value("Name:").as_bytes(), 64),
            doing,
            waits,
        })
    }
}

/// Whether the process runs Python. The name alone may be that of a script.
pub fn is_python(pid: u32) -> bool {
    let program = std::fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("python"))
}

/// The CPU time of all its threads, in ticks of 10 ms. 0 if it has ended.
pub fn cpu_ticks(pid: u32) -> u64 {
    stat(pid).map_or(0, |stat| stat.utime + stat.stime)
}

pub fn backend(pid: u32) -> Backend {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let of = |thread: std::fs::DirEntry| match std::fs::read_to_string(thread.path().join("comm")) {
        Ok(name) if name.starts_with("pt_nccl") => Backend::Nccl,
        Ok(name) if name.starts_with("pt_gloo") => Backend::Gloo,
        Ok(name) if name.starts_with("tf_XLA") => Backend::Xla,
        Ok(name) if name.starts_with("gloo_") || name.starts_with("pt_tcpstore") => Backend::Transport,
        _ => Backend::Other,
    };
    threads.take(THREADS_MAX).map(of).max().unwrap_or(Backend::Other)
}
