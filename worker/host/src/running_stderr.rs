//! Adds a line to the stderr of a running task. The shim writes the log, so the line takes the way
//! of the task's own output: the pipe from which the shim reads. This works with every version of
//! the shim.

use crate::attempt_processes::AttemptProcesses;
use crate::processes::parent;
use std::fs::{OpenOptions, read_dir, read_link};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::PathBuf;

/// Writes a line for the task with these processes. Blocks.
///
/// # Errors
/// The task has ended, it has redirected its stderr, or the pipe is full.
pub fn write(processes: &AttemptProcesses, line: &str) -> io::Result<()> {
    let members = processes.visible().all;
    // The shim is the parent of the first process.
    let mut first = members.iter().filter(|pid| !members.contains(&parent(**pid)));
    let pipe = first.find_map(|pid| pipe_between(*pid, parent(*pid)));
    let pipe = pipe.ok_or_else(|| io::Error::other("the shim does not read the stderr of the task"))?;
    // A full pipe must not block the worker.
    let mut pipe = OpenOptions::new().write(true).custom_flags(libc::O_NONBLOCK).open(pipe)?;
    // The task can exchange its stderr for any file after the look above.
    if !pipe.metadata()?.file_type().is_fifo() {
        return Err(io::Error::other("the task has redirected its stderr"));
    }
    pipe.write_all(format!("{line}\n").as_bytes())
}

/// The stderr of a process, if it is a pipe that its `parent` has open too.
fn pipe_between(pid: i32, parent: i32) -> Option<PathBuf> {
    let stderr = PathBuf::from(format!("/proc/{pid}/fd/2"));
    let pipe = read_link(&stderr).ok().filter(|pipe| pipe.to_string_lossy().starts_with("pipe:"))?;
    let mut open = read_dir(format!("/proc/{parent}/fd")).ok()?.flatten();
    open.any(|link| read_link(link.path()).is_ok_and(|target| target == pipe)).then_some(stderr)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::process::{Command, Stdio};

    #[test]
    fn line_reaches_the_stderr_of_a_running_task() {
        assert!(write(&AttemptProcesses::default(), "nothing runs").is_err());
        for (stderr, is_written) in [(Stdio::piped(), true), (Stdio::null(), false)] {
            let mut task = Command::new("sleep").arg("1000").stderr(stderr).spawn().unwrap();
            assert_eq!(write(&AttemptProcesses::of(task.id()), "[muster] a hint").is_ok(), is_written);
            task.kill().unwrap();
            task.wait().unwrap();
            let mut text = String::new();
            task.stderr.take().into_iter().for_each(|mut pipe| drop(pipe.read_to_string(&mut text)));
            assert_eq!(text, if is_written { "[muster] a hint\n" } else { "" });
        }
    }
}
