//! Takes the stacks of processes with py-spy, which reads their memory and does not pause them.

use super::look::{self, Look, PROCESSES_MAX};
use super::plain;
use super::roster::Roster;
use futures::future::join_all;
use muster_documents::{FrameDoc, ProcessStackDoc, RankStacksDoc};
use muster_host::process_table::ProcessTable;
use serde::Deserialize;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use thiserror::Error;
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;

/// A stack takes about 50 ms.
const WITHIN: Duration = Duration::from_secs(2);
const OUTPUT_MAX: u64 = 4 << 20;
pub(super) const FRAMES_MAX: usize = 64;
const NAME_MAX: usize = 160;
static RUNNING: Semaphore = Semaphore::const_new(4);

/// Why there is no Python stack.
#[derive(Debug, Error)]
pub enum SpyError {
    #[error("py-spy is not on the PATH of the worker; install it for Python stacks: pip install py-spy")]
    Missing,
    #[error("py-spy is not used, because other users can change {}; install it in /usr/local/bin", .0.display())]
    Replaceable(PathBuf),
    #[error(
        "py-spy cannot read a process; it needs a worker that runs as root or kernel.yama.ptrace_scope=0, and a version that knows this Python"
    )]
    Failed,
    #[error("py-spy did not answer within 2 s; try again")]
    Slow,
}

/// The py-spy on the worker's own `PATH`. It runs with the rights of the worker.
///
/// # Errors
/// There is none, or a user other than root and that of the worker could replace it.
pub fn program() -> Result<PathBuf, SpyError> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = std::env::split_paths(&path).filter(|dir| dir.is_absolute());
    let dir = dirs.find(|dir| dir.join("py-spy").is_file()).ok_or(SpyError::Missing)?;
    protected(&dir)
}

fn protected(dir: &Path) -> Result<PathBuf, SpyError> {
    let real = |path: &Path| path.canonicalize().map_err(|_| SpyError::Missing);
    let own = rustix::process::geteuid().as_raw();
    let dir = real(dir)?;
    let (link, file) = (dir.join("py-spy"), real(&dir.join("py-spy"))?);
    for path in link.ancestors().chain(file.ancestors()) {
        let is_safe = std::fs::symlink_metadata(path).is_ok_and(|it| {
            let is_sticky = it.is_dir() && it.mode() & 0o1000 != 0;
            [0, own].contains(&it.uid()) && (it.mode() & 0o022 == 0 || is_sticky || it.is_symlink())
        });
        if !is_safe {
            return Err(SpyError::Replaceable(path.to_owned()));
        }
    }
    Ok(file)
}

#[derive(Deserialize)]
struct Thread {
    #[serde(rename = "thread_name")]
    name: Option<String>,
    frames: Vec<Frame>,
}

#[derive(Deserialize)]
struct Frame {
    name: String,
    filename: String,
    short_filename: Option<String>,
    line: i64,
}

fn main_thread(json: &[u8]) -> Option<Vec<FrameDoc>> {
    let threads: Vec<Thread> = serde_json::from_slice(json).ok()?;
    // Threads have no names until a program imports `threading`. The oldest one is last.
    let main =
        threads.iter().find(|thread| thread.name.as_deref() == Some("MainThread")).or(threads.last())?;
    let frame = |frame: &Frame| FrameDoc {
        function: plain(frame.name.as_bytes(), NAME_MAX),
        file: plain(frame.short_filename.as_ref().unwrap_or(&frame.filename).as_bytes(), NAME_MAX),
        line: u32::try_from(frame.line).unwrap_or(0),
    };
    Some(main.frames.iter().take(FRAMES_MAX).map(frame).collect())
}

async fn run(program: &Path, pid: u32) -> Option<Vec<FrameDoc>> {
    let mut command = tokio::process::Command::new(program);
    command
        .args(["dump", "--nonblocking", "--json", "--pid"])
        .arg(pid.to_string())
        .env_clear()
        .current_dir("/");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let (mut child, mut json) = (command.spawn().ok()?, Vec::new());
    child.stdout.take()?.take(OUTPUT_MAX).read_to_end(&mut json).await.ok()?;
    child.wait().await.ok()?;
    main_thread(&json)
}

/// The stack of the main thread, innermost frame first. Empty if the process is not Python.
pub(super) async fn frames(pid: u32) -> Result<Vec<FrameDoc>, SpyError> {
    let taken = async move {
        let _permit = RUNNING.acquire().await;
        let found = tokio::task::spawn_blocking(move || look::is_python(pid).then(program)).await;
        let Some(program) = found.ok().flatten().transpose()? else { return Ok(Vec::new()) };
        // A stack that changes while it is read is unreadable.
        for _ in 0..3 {
            if let Some(frames) = run(&program, pid).await {
                return Ok(frames);
            }
        }
        Err(SpyError::Failed)
    };
    tokio::time::timeout(WITHIN, taken).await.unwrap_or(Err(SpyError::Slow))
}

/// The processes of the attempt with this first process that work, are suspended or wait for a device.
fn shown(first: u32) -> Vec<Look> {
    let pids: Vec<u32> = ProcessTable::read().members(first).into_iter().flatten().collect();
    let working = Roster::of(&pids).members;
    let is_shown = |look: &Look| {
        matches!(look.doing, look::Doing::Suspended | look::Doing::Disk)
            || working.iter().any(|member| member.pid == look.pid)
    };
    let looks: Vec<Look> =
        pids.into_iter().filter_map(Look::at).filter(is_shown).take(PROCESSES_MAX).collect();
    // The children of a script may have ended in the meantime.
    if looks.is_empty() { Look::at(first).into_iter().collect() } else { looks }
}

/// The stacks of the attempt with this first process, as the JSON of a [`RankStacksDoc`].
pub async fn stacks(first: u32) -> Vec<u8> {
    let looks = tokio::task::spawn_blocking(move || shown(first)).await.unwrap_or_default();
    let taken: Vec<_> = looks.iter().map(|look| frames(look.pid)).collect();
    let (taken, mut doc) = (join_all(taken).await, RankStacksDoc::default());
    for (look, frames) in looks.into_iter().zip(taken) {
        if let Err(error) = &frames {
            doc.hint = Some(error.to_string());
        }
        let (state, frames) = (look.doing.text().to_owned(), frames.unwrap_or_default());
        doc.processes.push(ProcessStackDoc { name: look.name, state, frames });
    }
    serde_json::to_vec(&doc).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn spy_that_others_can_replace_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("py-spy");
        std::fs::write(&file, "").unwrap();
        for (of_dir, of_file, is_used) in [(0o755, 0o755, true), (0o777, 0o755, false), (0o755, 0o775, false)]
        {
            std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(of_dir)).unwrap();
            std::fs::set_permissions(&file, PermissionsExt::from_mode(of_file)).unwrap();
            assert_eq!(protected(dir.path()).is_ok(), is_used);
        }
    }

    #[test]
    fn spy_frames_are_those_of_the_main_thread_as_plain_text() {
        let json = br#"[{"thread_name":"MainThread","frames":[{"name":"a\u001b","filename":"/x/t.py",
            "short_filename":"t.py","line":5}]},{"thread_name":null,"frames":[]}]"#;
        assert_eq!(main_thread(json).unwrap()[0].to_string(), "a? (t.py:5)");
    }
}
