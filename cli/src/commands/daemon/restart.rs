//! Restarts this process for `muster cluster restart`: with the program that is installed now, the
//! same arguments and the configuration file as it is now. The process keeps its ID, so a
//! supervisor sees no exit, and none is needed.

use muster_client::failure::Failure;
use muster_host::own_program;
use muster_model::compat::version::{BASELINE, LAST_RELEASE, understood_by};
use muster_node::restart::RestartRequest;
use muster_storage::{DirLock, MemberFile};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::sync::mpsc::Receiver;

/// Time limit for the check of the installed program.
const CHECK_WITHIN: Duration = Duration::from_secs(20);
/// Longest part of the program's messages that an answer contains.
const ANSWER_MAX: usize = 1_000;

/// Completes when this process has to restart. Rejects requests while the installed program would
/// not start, or while `compare` finds a setting that must not change. `started`: the path by
/// which this program was started. `dir`: its data directory.
pub async fn asked(
    mut requests: Receiver<RestartRequest>,
    started: PathBuf,
    dir: PathBuf,
    compare: impl Fn() -> Result<(), String>,
) {
    while let Some(request) = requests.recv().await {
        let checked = check(&started).await.and(check_format(&started, &dir).await).and_then(|()| compare());
        let restarts = checked.is_ok();
        if let Err(reason) = &checked {
            tracing::warn!(reason, "an operator asked for a restart, but this process would not start again");
        }
        request.answer(checked);
        if restarts {
            return;
        }
    }
    std::future::pending().await
}

/// Checks the configuration with the installed program.
async fn check(started: &Path) -> Result<(), String> {
    let program = installed(started);
    let place = program.display().to_string();
    let mut command = tokio::process::Command::new(&program);
    command.args(std::env::args_os().skip(1)).arg("--check-config");
    command.stdin(Stdio::null()).kill_on_drop(true);
    let ran = match tokio::time::timeout(CHECK_WITHIN, command.output()).await {
        Ok(Ok(ran)) => ran,
        Ok(Err(error)) => return Err(format!("cannot run {place}: {error}")),
        Err(_) => {
            return Err(format!(
                "{place} has not checked its configuration after {} s",
                CHECK_WITHIN.as_secs()
            ));
        }
    };
    if ran.status.success() {
        return Ok(());
    }
    let messages = String::from_utf8_lossy(&ran.stderr);
    let messages: String = messages.trim().chars().take(ANSWER_MAX).collect();
    Err(format!("{place} rejects its configuration: {}", messages.replace('\n', "; ")))
}

/// Checks that the installed program is not older than the data. Its `--check-config` may only warn of that.
async fn check_format(started: &Path, dir: &Path) -> Result<(), String> {
    let ran = tokio::process::Command::new(installed(started)).arg("--version").output().await;
    let printed = ran.map_err(|error| format!("cannot run the installed program: {error}"))?.stdout;
    let file = MemberFile::read(dir).map_err(|error| error.to_string())?;
    match (String::from_utf8_lossy(&printed).split_whitespace().nth(1), file) {
        (Some(old), Some(file)) if file.format > understood_by(old).0 => {
            Err(format!("version {old} is installed, but the data needs 0.{}.0 or later", file.format))
        }
        _ => Ok(()),
    }
}

/// Refuses the restart of a running member whose data needs a migration, for which all members have to stop.
///
/// # Errors
/// A process has the data directory, whose format is older than the last release.
pub fn check_rolling(dir: &Path) -> Result<(), Failure> {
    // The start reports a file that cannot be read.
    let Ok(Some(file)) = MemberFile::read(dir) else { return Ok(()) };
    let needs_migration = file.format < BASELINE.0;
    if !needs_migration || !DirLock::is_held(dir) {
        return Ok(());
    }
    let message = format!(
        "the member in {} runs on data from before cluster version {BASELINE}, so it cannot be upgraded alone",
        dir.display()
    );
    Err(Failure::new("NO_START", message).hint(format!(
        "upgrade all members and workers to {LAST_RELEASE} first; or make a backup, drain and stop the workers, \
         stop all members, and start everything with this program"
    )))
}

/// Replaces this program by the installed one. Returns only if the system refuses.
#[must_use]
pub fn replace(started: &Path) -> Failure {
    let program = installed(started);
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_else(|| "muster".into());
    let error = std::process::Command::new(&program).arg0(name).args(args).exec();
    Failure::new("IO", format!("cannot restart this process with {}: {error}", program.display()))
        .hint("start the member again")
}

/// The program at the path by which this one was `started`. An upgrade may have replaced the file, or changed a
/// link on the way to it.
fn installed(started: &Path) -> PathBuf {
    if started.exists() { started.to_owned() } else { own_program::running() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn restart_with_a_program_that_is_older_than_the_data_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let script = format!(r"printf '#!/bin/sh\necho muster {LAST_RELEASE}' > old; chmod +x old");
        std::process::Command::new("sh").args(["-c", &script]).current_dir(&dir).status().unwrap();
        let old = dir.path().join("old");
        let dir = dir.path();
        assert_eq!(check_format(&old, dir).await, Ok(()));
        MemberFile::claim(dir, "c1", 1).unwrap();
        assert!(check_format(&old, dir).await.unwrap_err().contains(LAST_RELEASE));
    }
}
