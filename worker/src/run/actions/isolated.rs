//! Names the isolation as the possible cause when an isolated attempt cannot start or fails, with the next
//! step. The same job may have worked on a worker without isolation.

use super::unstarted::first_line;
use crate::isolation::ROOM;
use crate::shim::client::{AttemptDirs, LaunchFailure, logs};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The next step for files that the user of a job cannot read.
const SHARE: &str = "move it where all users can read it, as in /opt, or set worker.isolation = \"none\"";
/// The end of stderr that is searched for the errors of the system.
const TAIL_BYTES: u16 = 2_048;
const DENIED: &str = "[muster] this task is isolated and has its own Unix user; make its programs and data \
                      readable for all users, or set worker.isolation = \"none\"";
const READ_ONLY: &str = "[muster] this task is isolated and cannot write to the machine; write to \
                         $MUSTER_SCRATCH_DIR, or add the directory to isolation.writable of the worker";

fn is_isolated(dirs: &AttemptDirs) -> bool {
    dirs.root.join(ROOM).is_dir()
}

/// The text for a failed launch. `None` if the isolation is not its cause.
pub fn reason(failure: &LaunchFailure, dirs: &AttemptDirs) -> Option<String> {
    if !is_isolated(dirs) {
        return None;
    }
    let (program, is_denied) = match failure {
        LaunchFailure::Directory { path, error } if Path::new(path).is_dir() => {
            return Some(format!("the isolated task cannot enter {path}: {error}; {SHARE}"));
        }
        LaunchFailure::NotExecutable { program } => (program, true),
        LaunchFailure::NoInterpreter { program } => (program, false),
        _ => return None,
    };
    if !program.contains('/') {
        // The kernel also denies a program that does not exist, if a directory in PATH is closed.
        return Some(format!(
            "the isolated task cannot find or execute \"{program}\" in its PATH; if it is installed, {SHARE}"
        ));
    }
    let work = dirs.work();
    let file = if work.is_dir() { work.join(program) } else { dirs.scratch.join(program) };
    // Root could not execute this file either.
    if !file.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0) {
        return None;
    }
    let first = first_line(&file).unwrap_or_default();
    let first = String::from_utf8_lossy(&first);
    let interpreter =
        first.strip_prefix("#!").and_then(|line| line.split([' ', '\t']).find(|w| !w.is_empty()));
    match interpreter {
        Some(name) if !Path::new(name).is_file() => None,
        // The task can read its own files.
        Some(name) if file.starts_with(&dirs.root) => Some(format!(
            "the isolated task cannot execute the interpreter \"{name}\" of its script; {SHARE}"
        )),
        _ if !is_denied && file.starts_with(&dirs.root) => None,
        _ => Some(format!("the isolated task cannot execute \"{program}\" or its interpreter; {SHARE}")),
    }
}

/// A line for the log of an attempt that has failed, if its last output has an error that the isolation
/// causes. `cap`: the maximum size of the log.
pub fn remark(dirs: &AttemptDirs, cap: u64) -> Option<String> {
    if !is_isolated(dirs) {
        return None;
    }
    let stderr = dirs.stderr();
    let from = logs::tail(&stderr, cap, u64::from(TAIL_BYTES)).ok()?;
    let end = logs::read(&stderr, cap, from, usize::from(TAIL_BYTES)).ok()?.bytes;
    let end = String::from_utf8_lossy(&end);
    let known = [("Read-only file system", READ_ONLY), ("Permission denied", DENIED)];
    known.into_iter().find(|(error, _)| end.contains(*error)).map(|(_, line)| line.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAP: u64 = 1 << 20;

    fn write(file: &Path, text: &str, mode: u32) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
        std::fs::set_permissions(file, PermissionsExt::from_mode(mode)).unwrap();
    }

    #[test]
    fn isolation_is_the_cause_only_for_programs_that_root_could_execute() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 7);
        let private = top.path().join("private/python");
        write(&private, "", 0o755);
        let denied = |program: &str| reason(&LaunchFailure::NotExecutable { program: program.into() }, &dirs);
        assert_eq!(denied(private.to_str().unwrap()), None);

        std::fs::create_dir_all(dirs.root.join(ROOM)).unwrap();
        assert!(denied(private.to_str().unwrap()).unwrap().ends_with(SHARE));
        assert!(denied("python").unwrap().contains("in its PATH"));
        let script = dirs.scratch.join("run.sh");
        write(&script, &format!("#! {} -u\n", private.display()), 0o755);
        assert!(denied("./run.sh").unwrap().contains(&format!("interpreter \"{}\"", private.display())));
        write(&script, "#!/bin/sh\n", 0o644);
        assert_eq!(denied("./run.sh"), None);
        write(&script, "#!/bin/sh\r\n", 0o755);
        assert_eq!(reason(&LaunchFailure::NoInterpreter { program: "./run.sh".into() }, &dirs), None);
    }

    #[test]
    fn isolation_is_named_after_an_error_that_it_causes() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 7);
        let after = |output: &str| {
            write(&dirs.stderr(), output, 0o600);
            remark(&dirs, CAP)
        };
        assert_eq!(after("sh: 1: /root/train: Permission denied\n"), None);
        std::fs::create_dir_all(dirs.root.join(ROOM)).unwrap();
        assert_eq!(after("sh: 1: /root/train: Permission denied\n").as_deref(), Some(DENIED));
        assert_eq!(after("touch: /data/a: Read-only file system\n").as_deref(), Some(READ_ONLY));
        assert_eq!(after("the loss is NaN\n"), None);
    }
}
