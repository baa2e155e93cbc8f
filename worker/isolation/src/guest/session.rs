//! Sessions of `muster attach` and `muster ssh`. As with sshd, their end only closes their terminal. What the user
//! has detached stays below a guest, so it remains a visitor, and ends with the task.
//!
//! ```text
//! guest (keeper) ─┬─ guest (has the link and the terminal) ── shell
//!                 └─ tmux, after it has detached
//! ```

use super::protocol::Variables;
use super::run::{hang_up, has_children, set_mask};
use super::{Link, shell};
use nix::sys::signal::{SigSet, Signal};
use rustix::fs::{Access, FlockOperation, StatVfsMountFlags, flock};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const TMUX_DIR: &str = "TMUX_TMPDIR";
/// The places for the files of sessions. The scratch directory can be the working directory, whose files are results.
const TEMPORARY: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];

/// The directory of the attempt's sessions, with this session's shared lock on it.
static HELD_DIR: OnceLock<(PathBuf, File)> = OnceLock::new();

/// Splits this process, which must have only one thread. Returns in the child, which serves the session.
pub(super) fn leave_keeper(link: &Link) -> io::Result<()> {
    set_mask(true);
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    // SAFETY: no other thread exists.
    match unsafe { libc::fork() } {
        0 => Ok(()),
        ..0 => Err(io::Error::last_os_error()),
        _ => keep(link),
    }
}

/// Waits until no descendant is left, or ends them with the task.
fn keep(link: &Link) -> ! {
    // SAFETY: this function never returns, so nothing uses or closes the descriptor again.
    unsafe { libc::close(link.socket().as_raw_fd()) };
    let awaited: SigSet = [Signal::SIGCHLD, Signal::SIGTERM].into_iter().collect();
    while has_children() {
        if awaited.wait() != Ok(Signal::SIGCHLD) {
            break;
        }
    }
    // The end of the task leaves little time, so this comes first.
    release_dir();
    hang_up();
    // SAFETY: ends the process.
    unsafe { libc::_exit(0) }
}

/// The directory that all sessions of the attempt share.
fn dir_of(task: &Variables) -> Option<PathBuf> {
    let scratch = shell::value(task, "MUSTER_SCRATCH_DIR")?;
    let is_usable = |place: &&str| {
        rustix::fs::access(*place, Access::WRITE_OK).is_ok()
            && rustix::fs::statvfs(*place).is_ok_and(|it| !it.f_flag.contains(StatVfsMountFlags::NOEXEC))
    };
    let place = TEMPORARY.into_iter().find(is_usable).unwrap_or(scratch);
    let attempt = format!("{scratch}/{}", shell::value(task, "MUSTER_FENCING_TOKEN").unwrap_or_default());
    Some(Path::new(place).join(format!(".muster-{}", &blake3::hash(attempt.as_bytes()).to_hex()[..16])))
}

/// Whether no other user of the machine has taken the name.
fn is_private(dir: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    dir.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == user)
}

/// Creates the directory if necessary, and keeps it until [`release_dir`].
pub(super) fn hold_dir(task: &Variables) -> io::Result<PathBuf> {
    let dir = dir_of(task).ok_or_else(|| io::Error::other("this is not a task of Muster"))?;
    loop {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        if !is_private(&dir) {
            return Err(io::Error::other(format!("{} belongs to another user", dir.display())));
        }
        let opened = File::open(&dir)?;
        flock(&opened, FlockOperation::LockShared)?;
        // The last session may have removed it meanwhile.
        let held = opened.metadata()?.ino();
        if dir.metadata().is_ok_and(|found| found.ino() == held) {
            let _ = HELD_DIR.set((dir.clone(), opened));
            return Ok(dir);
        }
    }
}

/// Removes the directory, unless another session holds it.
pub(super) fn release_dir() {
    if let Some((dir, opened)) = HELD_DIR.get()
        && flock(opened, FlockOperation::NonBlockingLockExclusive).is_ok()
    {
        let _ = std::fs::remove_dir_all(dir);
    }
}

/// The variable that gives a session its own tmux if the task lacks it, as one that 0.6.0 has started. Tasks of one
/// user can share `/tmp`, where tmux would find the server of another task or of the machine.
pub(super) fn new_tmux_variable(task: &Variables, dir: &Path) -> Option<(String, String)> {
    if shell::value(task, TMUX_DIR).is_some() || (!has_used_tmux(dir) && has_default_tmux(task)) {
        return None;
    }
    Some((TMUX_DIR.to_owned(), dir.display().to_string()))
}

/// The same for a single command, if a session has used tmux.
pub(super) fn used_tmux_variable(task: &Variables) -> Option<(String, String)> {
    let dir = dir_of(task).filter(|dir| is_private(dir) && has_used_tmux(dir))?;
    new_tmux_variable(task, &dir)
}

fn has_used_tmux(dir: &Path) -> bool {
    dir.join(format!("tmux-{}", rustix::process::getuid().as_raw())).exists()
}

/// Whether the task's program has started a server of tmux, which sessions have to find.
fn has_default_tmux(task: &Variables) -> bool {
    let Some(scratch) = shell::value(task, "MUSTER_SCRATCH_DIR") else { return false };
    let mark = format!("MUSTER_SCRATCH_DIR={scratch}");
    let is_own_server = |process: &Path| {
        std::fs::read(process.join("comm")).is_ok_and(|name| name.starts_with(b"tmux: server"))
            && std::fs::read(process.join("environ"))
                .is_ok_and(|all| all.split(|byte| *byte == 0).any(|pair| pair == mark.as_bytes()))
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().any(|entry| is_own_server(&entry.path()))
}
