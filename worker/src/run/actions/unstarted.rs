//! Why an attempt could not be started, in the words for its user.

use crate::shim::client::{AttemptDirs, LaunchFailure};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The part of a script that the kernel searches for the name of the interpreter
/// (`BINPRM_BUF_SIZE`).
const FIRST_LINE_MAX: u64 = 256;

/// The cause for this failure, with its text.
pub fn cause(failure: &LaunchFailure, detail: String) -> Unstarted {
    // A text with more than the name of the program has its own advice.
    let named = |program: &str| (detail == failure.to_string()).then(|| program.into());
    let (kind, program, errno) = match failure {
        LaunchFailure::NotFound { program } => (CauseKind::Program, named(program), None),
        LaunchFailure::NotExecutable { program } if named(program).is_some() => {
            (CauseKind::NotExecutable, named(program), None)
        }
        LaunchFailure::NoShim { .. } => (CauseKind::NoShim, None, None),
        LaunchFailure::Cgroup { error } => (CauseKind::Machine, None, shim_errno(error)),
        LaunchFailure::System { error, .. } | LaunchFailure::Directory { error, .. } => {
            (CauseKind::Launch, None, shim_errno(error))
        }
        _ => (CauseKind::Launch, None, None),
    };
    Unstarted { errno, program, ..kind.because(detail) }
}

/// The number of a kernel's error, which a shim sends as text. Only its end counts, which is never a user's.
fn shim_errno(error: &str) -> Option<i32> {
    error.strip_suffix(')')?.rsplit_once("(os error ")?.1.parse().ok()
}

/// The text for this failure. The kernel takes a carriage return as a part of the interpreter's name,
/// so the interpreter of a script with Windows line endings seems to be missing.
pub fn reason(failure: &LaunchFailure, dirs: &AttemptDirs) -> String {
    let LaunchFailure::NoInterpreter { program } = failure else { return failure.to_string() };
    let first = first_line(&dirs.start().join(program)).unwrap_or_default();
    let first = String::from_utf8_lossy(&first);
    let Some(line) = first.strip_prefix("#!") else { return failure.to_string() };
    // The worker writes the script of a job to a file, whose path the user does not know.
    let script = if Path::new(program).parent() == Some(dirs.root.as_path()) {
        "the script".to_owned()
    } else {
        format!("the script \"{program}\"")
    };
    if line.ends_with('\r') {
        return format!(
            "{script} has Windows line endings; remove them, for example with `sed -i 's/\\r$//'`"
        );
    }
    line.split_whitespace().next().map_or_else(
        || failure.to_string(),
        |name| format!("the interpreter \"{name}\" in the `#!` line of {script} was not found"),
    )
}

/// The beginning of a file up to its first line feed.
pub(super) fn first_line(path: &Path) -> std::io::Result<Vec<u8>> {
    // Opening a pipe would block.
    if !path.metadata()?.is_file() {
        return Ok(Vec::new());
    }
    let mut line = Vec::new();
    File::open(path)?.take(FIRST_LINE_MAX).read_to_end(&mut line)?;
    let end = line.iter().position(|byte| *byte == b'\n').unwrap_or(line.len());
    line.truncate(end);
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_line_endings_of_a_script_are_named() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 7);
        std::fs::create_dir_all(&dirs.scratch).unwrap();
        let text = |script: &str, dir: &Path| {
            std::fs::write(dir.join("run.sh"), script).unwrap();
            reason(&LaunchFailure::NoInterpreter { program: "./run.sh".into() }, &dirs)
        };
        let windows = "the script \"./run.sh\" has Windows line endings; remove them, for example with \
                       `sed -i 's/\\r$//'`";
        let missing =
            "the interpreter \"/bin/none\" in the `#!` line of the script \"./run.sh\" was not found";
        assert_eq!(text("#!/bin/sh\r\necho\r\n", &dirs.scratch), windows);
        assert_eq!(text("#!/bin/none\necho\r\n", &dirs.scratch), missing);
        std::fs::create_dir(dirs.work()).unwrap();
        assert_eq!(text("#!/usr/bin/env python3\r\n", &dirs.work()), windows);
    }

    #[test]
    fn missing_interpreter_is_named_without_the_path_on_the_worker() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 7);
        std::fs::create_dir_all(&dirs.root).unwrap();
        let file = dirs.root.join("script");
        std::fs::write(&file, "#! /bin/none -e\necho\n").unwrap();
        assert_eq!(
            reason(&LaunchFailure::NoInterpreter { program: file.display().to_string() }, &dirs),
            "the interpreter \"/bin/none\" in the `#!` line of the script was not found"
        );
    }
}
