//! Names the isolation as the possible cause when an isolated attempt cannot start or fails, with the next
//! step. The same job may have worked on a worker without isolation.

use super::unstarted::first_line;
use crate::shim::client::{AttemptDirs, LaunchFailure};
use crate::shim::engine::RECORD;
use muster_isolation::{ROOM, is_sandboxed};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The next step for files that the user of a job cannot read.
const SHARE: &str = "move it where all users can read it, as in /opt, or run the job as your own account with \
                     isolation.accounts of the worker";
/// The next step for files that a sandbox hides.
const MOVE: &str = "a sandboxed task has its own empty /tmp and /var/tmp; move it elsewhere, as in /opt";
const DENIED: &str = "[muster] isolation may be the cause: a task has the Unix user of its job, which can read \
                      what all users can, and write to its own directories and, if their modes allow it, to \
                      those in isolation.writable; isolation.groups of the worker adds groups, and \
                      isolation.accounts runs jobs as their submitters";
const READ_ONLY: &str = "[muster] this task is isolated and cannot write to the machine; write results to \
                         $MUSTER_OUTPUT_DIR and declare them in `outputs`, or add the directory to \
                         isolation.writable of the worker";
const READ_ONLY_CONTAINER: &str = "[muster] this task is isolated and cannot write to a mount with `:ro` or, in \
                                   a sandbox, to its image; write results to $MUSTER_OUTPUT_DIR and declare \
                                   them in `outputs`, or add a directory from isolation.writable of the \
                                   worker to `mounts`, without `:ro`";
const HIDDEN: &str = "[muster] a sandboxed task has its own /tmp and /var/tmp, without the files of the machine \
                      or of other tasks; put such files into the workdir or another directory";

/// Whether the sandbox of the attempt replaces the directory that has this path.
fn is_hidden(dirs: &AttemptDirs, path: &Path) -> bool {
    let is_temporary = path.starts_with("/tmp") || path.starts_with("/var/tmp");
    is_temporary && !path.starts_with(&dirs.root) && is_sandboxed(&dirs.root)
}

/// The next step for a file that the task cannot use.
fn next_step(dirs: &AttemptDirs, path: &Path) -> &'static str {
    let is_linked = path.canonicalize().is_ok_and(|real| is_hidden(dirs, &real));
    if is_linked || is_hidden(dirs, path) { MOVE } else { SHARE }
}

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
            let step = next_step(dirs, Path::new(path));
            return Some(format!("the isolated task cannot enter {path}: {error}; {step}"));
        }
        LaunchFailure::NotExecutable { program } => (program, true),
        LaunchFailure::NoInterpreter { program } => (program, false),
        _ => return None,
    };
    if !program.contains('/') {
        // The kernel also denies a program that does not exist, if a directory in PATH is closed.
        let tmp = if is_sandboxed(&dirs.root) { " (a sandbox hides /tmp)" } else { "" };
        return Some(format!(
            "the isolated task cannot find or execute \"{program}\" in its PATH{tmp}; if it is installed, {SHARE}"
        ));
    }
    let file = dirs.start().join(program);
    // Root could not execute this file either.
    if !file.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0) {
        return None;
    }
    let first = first_line(&file).unwrap_or_default();
    let first = String::from_utf8_lossy(&first);
    let interpreter =
        first.strip_prefix("#!").and_then(|line| line.split([' ', '\t']).find(|w| !w.is_empty()));
    let hidden = interpreter.map(Path::new).filter(|name| is_hidden(dirs, name));
    let step = next_step(dirs, hidden.unwrap_or(&file));
    match interpreter {
        Some(name) if !Path::new(name).is_file() => None,
        // The task can read its own files.
        Some(name) if file.starts_with(&dirs.root) => {
            Some(format!("the isolated task cannot execute the interpreter \"{name}\" of its script; {step}"))
        }
        _ if !is_denied && file.starts_with(&dirs.root) => None,
        _ => Some(format!("the isolated task cannot execute \"{program}\" or its interpreter; {step}")),
    }
}

/// A line for the log of a failed attempt, if the isolation can cause its fatal `error`.
pub fn remark(dirs: &AttemptDirs, error: &str) -> Option<String> {
    if !is_isolated(dirs) {
        return None;
    }
    error.lines().rev().find_map(|line| hint(dirs, line)).map(str::to_owned)
}

/// The hint for one line of stderr.
fn hint(dirs: &AttemptDirs, line: &str) -> Option<&'static str> {
    if line.contains("Read-only file system") {
        return Some(if dirs.root.join(RECORD).exists() { READ_ONLY_CONTAINER } else { READ_ONLY });
    }
    // These are the answers of an SSH server.
    let is_login = ["(publickey", "(password", "(gssapi", "(keyboard", "please try again"]
        .into_iter()
        .any(|text| line.contains(text));
    if line.contains("Permission denied") && !is_login {
        return Some(DENIED);
    }
    let is_missing = line.contains("No such file") || line.contains("not found");
    let mut words = line.split([' ', '\'', '"', ':', '`', '‘']);
    (is_missing && words.any(|word| is_hidden(dirs, Path::new(word)))).then_some(HIDDEN)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let after = |error: &str| remark(&dirs, error);
        assert_eq!(after("sh: 1: /root/train: Permission denied\n"), None);
        std::fs::create_dir_all(dirs.root.join(ROOM)).unwrap();
        assert_eq!(after("sh: 1: /root/train: Permission denied\n").as_deref(), Some(DENIED));
        assert_eq!(after("touch: /data/a: Read-only file system\n").as_deref(), Some(READ_ONLY));
        assert_eq!(after("the loss is NaN\n"), None);
        assert_eq!(after("git@example.com: Permission denied (publickey).\n"), None);
        let missing = "cat: /tmp/x/a.csv: No such file or directory\n";
        assert_eq!(after(missing), None, "the level `user` has the /tmp of the machine");
        write(&dirs.root.join(ROOM).join("disk"), "0", 0o600);
        assert_eq!(after(missing).as_deref(), Some(HIDDEN));
        assert_eq!(after("cat: /data/tmp/a.csv: No such file or directory\n"), None);
        assert_eq!(after(&format!("cat: {}/a: No such file or directory\n", dirs.out.display())), None);
        assert_eq!(next_step(&dirs, Path::new("/tmp/venv/bin/python")), MOVE);
        assert_eq!(next_step(&dirs, Path::new("/root/venv/bin/python")), SHARE);
        write(&dirs.root.join(RECORD), "", 0o600);
        assert_eq!(after("touch: /data/a: Read-only file system\n").as_deref(), Some(READ_ONLY_CONTAINER));
    }
}
