//! Finds a shim that is too old for this program, before the agent that serves it is stopped. Without an agent,
//! its tasks would end with their leases.
//!
//! A shim takes each connection with a `Hello` for its new agent. So nothing is sent here: the socket only
//! identifies the process, and its program tells the version.

use super::handle::{ShimError, shim_dirs};
use crate::shim::socket;
use muster_host::process_table::ProcessTable;
use muster_model::compat::version::is_too_old;
use nix::sys::socket::{UnixCredentials, getsockopt, sockopt::PeerCredentials};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Checks the shims of the worker's directory. Returns a warning if one cannot be checked. Blocks.
///
/// # Errors
/// [`ShimError::TooOld`] if an agent of this program would refuse to start.
pub fn check_shims(worker_dir: &Path) -> Result<Option<String>, ShimError> {
    let mut warning = None;
    for dir in shim_dirs(worker_dir) {
        match program_of_busy_shim(&dir) {
            Ok(Some(program)) if is_too_old(&program) => return Err(ShimError::TooOld { dir }),
            Ok(_) => {}
            Err(error) => {
                warning = Some(format!(
                    "cannot check the version of the shim of {}: {error}; run this check as root on the \
                     machine of the worker",
                    dir.display()
                ));
            }
        }
    }
    Ok(warning)
}

/// The version of the program of the shim that serves `dir`. `None` if there is no shim, or it has no tasks.
fn program_of_busy_shim(dir: &Path) -> io::Result<Option<String>> {
    let shim = match socket::connect(dir) {
        Ok(stream) => getsockopt(&stream, PeerCredentials)?,
        Err(error) if is_absent(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let program = File::open(format!("/proc/{}/exe", shim.pid()))?;
    if !ProcessTable::read().has_children(shim.pid().unsigned_abs()) {
        return Ok(None);
    }
    version_of(&program, shim).map(Some)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::ConnectionRefused)
}

/// Executes the open file, because an upgrade has replaced the one at its path.
fn version_of(program: &File, shim: UnixCredentials) -> io::Result<String> {
    let mut command = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()));
    command.arg0("muster").arg("--version").env_clear().current_dir("/");
    // The user of the worker decides which program listens there, so it must not get the rights of root.
    if rustix::process::geteuid().is_root() {
        command.uid(shim.uid()).gid(shim.gid());
    }
    let printed = command.output()?.stdout;
    let mut words = str::from_utf8(&printed).map_err(io::Error::other)?.split_whitespace();
    match (words.next(), words.next()) {
        (Some("muster"), Some(version)) => Ok(version.to_owned()),
        _ => Err(io::Error::other("its program prints no version")),
    }
}
