//! Runs the checks of a daemon as the user to which its data directory belongs. Root could read and
//! write everything, and would find no missing right.

use super::finding::Finding;
use super::unit::UnitEnvironment;
use nix::unistd::{Gid, Uid, User, geteuid, getgrouplist, setgid, setgroups, setuid};
use std::ffi::CString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// The hidden option with which the other process runs.
pub const OPTION: &str = "--only-daemons";
/// Time limit for the other process.
const WITHIN: Duration = Duration::from_secs(60);

/// The user of the data directory. `None` if this process has the same rights, or cannot become
/// that user.
#[must_use]
pub fn of(data_dir: &Path) -> Option<User> {
    let owner = Uid::from_raw(std::fs::metadata(data_dir).ok()?.uid());
    if !geteuid().is_root() || owner.is_root() {
        return None;
    }
    User::from_uid(owner).ok().flatten()
}

/// What replaces a check whose result depends on the user, if the worker runs as another one than this process.
pub fn skipped(check: &str, worker: Option<u32>) -> Option<Finding> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", worker?)).ok()?;
    skipped_for(check, &status, geteuid().as_raw())
}

fn skipped_for(check: &str, status: &str, own: u32) -> Option<Finding> {
    let effective = |key: &str| -> Option<u32> {
        status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().nth(1)?.parse().ok()
    };
    let (uid, gid) = (effective("Uid:").filter(|uid| *uid != own)?, effective("Gid:")?);
    // `sudo` refuses an ID without an account.
    let switch = User::from_uid(Uid::from_raw(uid)).ok().flatten().map_or_else(
        || format!("setpriv --reuid {uid} --regid {gid} --clear-groups"),
        |user| format!("sudo -u {}", user.name),
    );
    let result =
        format!("the worker runs as uid {uid}; to check as that user, repeat the command after `{switch}`");
    Some(Finding::skipped(check, result))
}

/// Checks the daemon of this configuration file in another process, as `user` and with the variables of its unit.
pub async fn check(file: &Path, user: Option<&User>, environment: Option<&UnitEnvironment>) -> Vec<Finding> {
    let failed = |why: String| {
        let Some(user) = user else {
            let result = format!("cannot run the checks with the variables of the daemon: {why}");
            return vec![Finding::warning("rights", result, "run the command again")];
        };
        let hint =
            format!("run it as that user: sudo -u {} muster doctor --config {}", user.name, file.display());
        vec![Finding::warning("rights", format!("cannot run the checks as user {}: {why}", user.name), hint)]
    };
    let ran = match command(file, user) {
        Ok(mut command) => {
            if let Some(environment) = environment {
                environment.give_to(&mut command);
            }
            tokio::time::timeout(WITHIN, command.output()).await
        }
        Err(error) => return failed(error.to_string()),
    };
    let output = match ran {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => return failed(error.to_string()),
        Err(_) => return failed(format!("they have not ended after {} s", WITHIN.as_secs())),
    };
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// This program with the rights of `user`.
fn command(file: &Path, user: Option<&User>) -> io::Result<tokio::process::Command> {
    let mut command = tokio::process::Command::new("/proc/self/exe");
    command.args(["doctor", OPTION, "--config"]).arg(file).stdin(Stdio::null()).kill_on_drop(true);
    let Some(user) = user else { return Ok(command) };
    // Read before the fork, because only few functions are allowed between fork and exec.
    let groups: Vec<Gid> = getgrouplist(&CString::new(user.name.as_str())?, user.gid)?;
    let (uid, gid) = (user.uid, user.gid);
    // SAFETY: the closure only makes system calls, and allocates nothing.
    unsafe {
        command.pre_exec(move || {
            setgroups(&groups)?;
            setgid(gid)?;
            setuid(uid)?;
            Ok(())
        });
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_keep_their_rights_for_an_own_or_missing_directory() {
        assert!(of(Path::new("/no/such/directory")).is_none());
        let own = std::env::temp_dir().join(format!("muster-doctor-owner-{}", std::process::id()));
        std::fs::create_dir(&own).unwrap();
        assert!(of(&own).is_none());
        std::fs::remove_dir(&own).unwrap();
    }

    #[test]
    fn check_is_skipped_for_a_worker_of_another_user() {
        let status = "Name:\tmuster\nUid:\t64999\t64999\t64999\t64999\nGid:\t7\t7\t7\t7\n";
        let found = skipped_for("isolation", status, 0).unwrap();
        assert_eq!(found.state, super::super::finding::State::Skipped);
        assert!(found.result.ends_with("`setpriv --reuid 64999 --regid 7 --clear-groups`"), "{found:?}");
        assert_eq!(skipped_for("isolation", status, 64_999), None);
        assert_eq!(skipped("isolation", Some(std::process::id())), None);
    }
}
