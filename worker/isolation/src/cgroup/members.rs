//! The processes of one cgroup: checks whether any exist, and kills them.
//!
//! The shim's event loop and its watchdog thread share this type, so its only mutable state is an
//! atomic flag.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process};

use super::fs::{keyed, read_again};
use super::nested;

/// The files needed to reach every process of a cgroup.
#[derive(Debug)]
pub enum Members {
    /// The unified hierarchy.
    V2 {
        /// `cgroup.kill`, if the kernel supports it (5.14).
        kill: Option<File>,
        /// `cgroup.freeze`, for kernels before that, if they support it (5.2).
        freeze: Option<File>,
        /// `cgroup.procs`.
        procs: File,
        /// The group's directory.
        dir: PathBuf,
        /// `cgroup.events`, with its line `populated`.
        events: File,
        /// `cgroup.kill` was used. Linux 6.18 then also kills processes that `CLONE_INTO_CGROUP`
        /// adds later, so the cgroup is not reused.
        spent: AtomicBool,
    },
    /// The freezer hierarchy of v1, in which every group exists.
    V1 {
        /// `freezer.state`.
        state: File,
        /// The group's directory. `cgroup.procs` is opened for each check: v1 stores the list with
        /// the open file, and returns an old one while another reader continues.
        dir: OwnedFd,
    },
    /// No cgroup: all descendants of this process, which is a subreaper and the parent of one
    /// attempt only.
    Descendants,
}

impl Members {
    /// Whether no process is left. Costs one or two system calls.
    ///
    /// # Errors
    /// The kernel's error for the control file.
    pub fn is_empty(&self) -> io::Result<bool> {
        match self {
            Self::V2 { events, .. } => Ok(keyed(&read_again(events)?, "populated") == 0),
            Self::V1 { dir, .. } => {
                let mut byte = [0u8; 1];
                let is_empty = rustix::io::read(procs(dir)?, &mut byte)? == 0;
                // A group without groups in it has two links. Its path in /proc is slow to look up.
                let is_flat = || rustix::fs::fstat(dir).is_ok_and(|found| found.st_nlink <= 2);
                Ok(is_empty && (is_flat() || nested::processes(&nested::path_of(dir)).is_empty()))
            }
            // A subreaper without children has no descendants.
            Self::Descendants => {
                let quiet = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
                Ok(matches!(rustix::process::waitid(WaitId::All, quiet), Err(rustix::io::Errno::CHILD)))
            }
        }
    }

    /// Sends SIGKILL to every process once. Call it again until [`Members::is_empty`] returns true.
    ///
    /// # Errors
    /// The kernel's error for the control file.
    pub fn kill(&self) -> io::Result<()> {
        match self {
            Self::V2 { kill: Some(kill), spent, .. } => {
                spent.store(true, Ordering::Relaxed);
                control(kill, "1")
            }
            Self::V2 { kill: None, freeze: Some(freeze), procs, dir, .. } => {
                control(freeze, "1")?;
                let killed = kill_listed(procs, dir);
                control(freeze, "0")?;
                killed
            }
            Self::V2 { kill: None, freeze: None, procs, dir, .. } => kill_listed(procs, dir),
            // A frozen process handles its SIGKILL when it is thawed. A process that is created in
            // a freezing group is frozen too, so a fork bomb cannot outrun the list.
            Self::V1 { state, dir } => {
                control(state, "FROZEN")?;
                let killed = procs(dir).and_then(|procs| kill_listed(&procs, &nested::path_of(dir)));
                control(state, "THAWED")?;
                killed
            }
            Self::Descendants => {
                super::none::kill_descendants();
                Ok(())
            }
        }
    }

    /// Whether the cgroup must be removed after this use.
    #[must_use]
    pub fn spent(&self) -> bool {
        matches!(self, Self::V2 { spent, .. } if spent.load(Ordering::Relaxed))
    }

    /// The process IDs, each once. A process that is created during the call can be missing.
    #[must_use]
    pub fn list(&self) -> Vec<i32> {
        let mut pids = match self {
            Self::V2 { procs, dir, .. } => all(procs, dir).unwrap_or_default(),
            Self::V1 { dir, .. } => {
                procs(dir).and_then(|procs| all(&procs, &nested::path_of(dir))).unwrap_or_default()
            }
            Self::Descendants => super::none::descendants(),
        };
        // The file can name a process twice.
        pids.sort_unstable();
        pids.dedup();
        pids
    }
}

fn control(mut file: &File, value: &str) -> io::Result<()> {
    file.write_all(value.as_bytes())
}

fn procs(dir: &OwnedFd) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(dir, "cgroup.procs", flags, Mode::empty())?.into())
}

/// The processes in `procs`, and those in the groups below the group at `dir`.
fn all(procs: &File, dir: &Path) -> io::Result<Vec<i32>> {
    let mut pids: Vec<i32> = read_again(procs)?.lines().filter_map(|l| l.parse().ok()).collect();
    pids.extend(nested::processes(dir));
    Ok(pids)
}

fn kill_listed(procs: &File, dir: &Path) -> io::Result<()> {
    for pid in all(procs, dir)?.into_iter().filter_map(Pid::from_raw) {
        // An error means that the process has just ended.
        let _ = kill_process(pid, Signal::KILL);
    }
    Ok(())
}
