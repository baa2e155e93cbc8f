//! How the progress of a step of a start is measured, and how much of it is more than almost none. All work
//! counts in bytes, and a millisecond of CPU time as much as a KiB.

use crate::usage::Processes;
use std::cell::LazyCell;

const CPU_MS_BYTES: u64 = 1 << 10;
/// The work that counts as progress: 70 KB/s of a download, or a thirtieth of a core in a build.
const ENOUGH: u64 = 2 << 20;
/// Less than this is no progress, however small the input is.
const TRICKLE: u64 = 16 << 10;
/// Longest pauses, ms: of a download, of a program, and of a step whose own work is not known.
const DOWNLOAD_MS: u64 = 30_000;
const PROGRAM_MS: u64 = 60_000;
const UNKNOWN_MS: u64 = 5 * 60_000;

/// What shows the progress of a step now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gauge {
    /// Nothing: the step has its own limit, or waits for a process to end.
    Untimed,
    /// The rank waits at the barrier of its gang or group.
    Ready,
    /// Nothing yet, or no longer. Another attempt may do the same work.
    Unknown,
    Download {
        arrived: u64,
        total: u64,
    },
    /// What these processes write and compute. Each byte that they have `printed` is progress.
    Program {
        pid: u32,
        printed: u64,
    },
    /// The same for the whole machine, because a container engine does the work.
    Machine {
        printed: u64,
    },
    /// What the worker itself writes.
    Worker,
}

/// The work so far, and how much more is progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reading {
    pub done: u64,
    pub enough: u64,
}

impl Gauge {
    /// Before the size is known, and while the last files are checked, no bytes arrive.
    pub fn of_download(arrived: u64, total: u64) -> Self {
        if arrived < total { Self::Download { arrived, total } } else { Self::Unknown }
    }

    /// `pid` is that of the engine's command, if it runs. The service of docker does the work for it.
    pub fn of_pull(pid: Option<u32>) -> Self {
        match pid {
            None => Self::Unknown,
            Some(pid) if text(&format!("/proc/{pid}/comm")).trim() == "docker" => {
                Self::Machine { printed: 0 }
            }
            Some(pid) => Self::Program { pid, printed: 0 },
        }
    }

    /// The longest time without progress.
    pub(super) fn limit_ms(self) -> Option<u64> {
        match self {
            Self::Untimed | Self::Ready => None,
            Self::Download { .. } => Some(DOWNLOAD_MS),
            Self::Program { .. } => Some(PROGRAM_MS),
            Self::Unknown | Self::Machine { .. } | Self::Worker => Some(UNKNOWN_MS),
        }
    }

    pub(super) fn read(self, processes: &LazyCell<Processes>) -> Option<Reading> {
        let with_output = |work: u64, printed: u64, enough: u64| {
            Some(Reading { done: work.saturating_add(printed.saturating_mul(2 * enough)), enough })
        };
        match self {
            Self::Untimed | Self::Ready | Self::Unknown => None,
            // A hundredth of a small input is progress too.
            Self::Download { arrived, total } => {
                Some(Reading { done: arrived, enough: (total / 100).clamp(TRICKLE, ENOUGH) })
            }
            Self::Program { pid, printed } => {
                let used = processes.of(pid)?;
                let written: u64 = used.pids.iter().map(|pid| written_by(*pid)).sum();
                with_output(written + used.cpu_ms * CPU_MS_BYTES, printed, ENOUGH)
            }
            // An idle machine works a little too.
            Self::Machine { printed } => {
                let cpu_ms = number("/proc/stat", "cpu ") * 10;
                let written = number("/proc/vmstat", "pgpgout ") << 10;
                with_output(written + cpu_ms * CPU_MS_BYTES, printed, 8 * ENOUGH)
            }
            Self::Worker => Some(Reading { done: written_by(std::process::id()), enough: ENOUGH }),
        }
    }
}

fn written_by(pid: u32) -> u64 {
    number(&format!("/proc/{pid}/io"), "wchar:")
}

/// The first number in the line with this beginning. A process that has just ended has none.
fn number(path: &str, beginning: &str) -> u64 {
    let text = text(path);
    text.lines()
        .find_map(|line| line.strip_prefix(beginning)?.split_whitespace().next()?.parse().ok())
        .unwrap_or(0)
}

fn text(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}
