//! `muster checkpoint commit PATH --step N`: runs inside a task and asks its worker through a
//! socket. It does not contact a coordinator.

use muster_checkpoints::protocol::{Answer, Commit, Request, Trouble};
use muster_client::context::env;
use muster_client::failure::{DONE, Done, Failure, UNREACHABLE};
use muster_client::output;
use muster_model::values::backoff::Backoff;
use muster_model::values::duration::Millis;
use nix::sys::signal::{SigHandler, Signal, signal};
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Maximum time to wait for a worker that is restarting.
const RESTART_PATIENCE: Duration = Duration::from_secs(30);
/// Pause between two tries. It doubles from the first to the last value.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_LAST: Duration = Duration::from_secs(1);

/// Commits a checkpoint of the task that runs this command.
///
/// PATH is a file or directory inside $MUSTER_CHECKPOINT_DIR. Its files are stored first, then the
/// checkpoint is recorded in the cluster's log. Later attempts resume from the newest recorded
/// checkpoint.
///
/// Exit codes: 0 committed, 1 rejected or too late, 3 no worker reachable.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster checkpoint commit $MUSTER_CHECKPOINT_DIR/step-500 --step 500")]
pub struct Args {
    /// File or directory to commit.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Progress as a number that you choose; each checkpoint needs a greater one.
    #[arg(long, value_name = "N")]
    step: u64,
    /// For a gang: rank 0 commits the checkpoint for all ranks, and the others commit nothing.
    #[arg(long)]
    single: bool,
    /// Time limit. The upload may still succeed after it, and a repeated call does not send files
    /// again.
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    timeout: Millis,
}

impl Args {
    /// # Errors
    /// The checkpoint is not committed, or no worker is reachable.
    pub fn run(self) -> Done {
        let outside = |name: &str| {
            Failure::new("NO_WORKER", format!("not inside a task: {name} is not set"))
                .hint("run this command in a task, where $MUSTER_SOCKET and $MUSTER_FENCING_TOKEN are set")
                .exit(UNREACHABLE)
        };
        let socket = env("MUSTER_SOCKET").ok_or_else(|| outside("MUSTER_SOCKET"))?;
        let token = env("MUSTER_FENCING_TOKEN").and_then(|token| token.parse().ok());
        let token: u64 = token.ok_or_else(|| outside("MUSTER_FENCING_TOKEN"))?;
        let path =
            std::path::absolute(&self.path).map_err(|error| Failure::io("find", &self.path, &error))?;
        let path = path.into_os_string().into_string().map_err(|path| {
            Failure::new("BAD_NAME", format!("{path:?} is not UTF-8")).hint("rename the file or directory")
        })?;
        outlive_signals();
        let commit = Commit { path, step: self.step, single: self.single, timeout: None };
        let within = Duration::from_millis(self.timeout.0);
        match ask(Path::new(&socket), token, &commit, within)? {
            Answer::Done { step, warnings, .. } => {
                for warning in warnings {
                    output::talk(&format!("warning: {warning}"));
                }
                output::talk(&format!("committed step {step}"));
                Ok(DONE)
            }
            Answer::Failed { error: Trouble { code, message, hint } } => {
                let failure = Failure::new(code, message);
                Err(if hint.is_empty() { failure } else { failure.hint(hint) })
            }
        }
    }
}

/// Ignores signals that ask the task to stop. An eviction signals every process of the task,
/// including this one, and the grace period exists for such a commit. SIGKILL ends it at the
/// latest.
fn outlive_signals() {
    let mut ignored = vec![Signal::SIGTERM, Signal::SIGUSR1, Signal::SIGUSR2, Signal::SIGHUP];
    if !std::io::stdin().is_terminal() {
        ignored.push(Signal::SIGINT);
    }
    for one in ignored {
        // SAFETY: ignoring a signal runs no handler code.
        let _ = unsafe { signal(one, SigHandler::SigIgn) };
    }
}

/// Repeats the request until there is an answer. A restarted agent gets the same request again and
/// finds the files that were already sent.
fn ask(socket: &Path, token: u64, commit: &Commit, within: Duration) -> Result<Answer, Failure> {
    let by = Instant::now() + within;
    let mut connected = Instant::now();
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LAST);
    loop {
        let left = by.saturating_duration_since(Instant::now());
        let commit =
            Commit { timeout: Some(left.as_millis().div_ceil(1_000).max(1) as u64), ..commit.clone() };
        let error = match UnixStream::connect(socket) {
            Err(error) => error,
            Ok(stream) => {
                match converse(stream, &Request { token, commit }) {
                    Ok(answer) => return Ok(answer),
                    Err(error) => {
                        // The worker answered a moment ago, so the time limit for a restart begins
                        // again.
                        connected = Instant::now();
                        backoff.reset();
                        error
                    }
                }
            }
        };
        if connected.elapsed() >= RESTART_PATIENCE.min(within) {
            return Err(Failure::new(
                "NO_WORKER",
                format!("the worker at {} does not answer: {error}", socket.display()),
            )
            .hint("check that the worker runs; the task can continue and commit again later")
            .exit(UNREACHABLE));
        }
        if Instant::now() >= by {
            let seconds = within.as_secs();
            return Err(Failure::new(
                "TIMEOUT",
                format!("not committed within {seconds} s: no connection to the worker"),
            )
            .hint("the task can continue and commit again later; --timeout sets a longer limit"));
        }
        std::thread::sleep(backoff.next_pause());
    }
}

fn converse(mut stream: UnixStream, request: &Request) -> std::io::Result<Answer> {
    let mut line = serde_json::to_vec(request)?;
    line.push(b'\n');
    stream.write_all(&line)?;
    let mut answer = String::new();
    if BufReader::new(stream).read_line(&mut answer)? == 0 {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    Ok(serde_json::from_str(&answer)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    fn directory(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("muster-commit-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }

    #[test]
    fn checkpoint_commit_is_repeated_while_the_worker_restarts() {
        let dir = directory("again");
        let socket = dir.join("s");
        let listener = UnixListener::bind(&socket).unwrap();
        let worker = std::thread::spawn(move || {
            let mut asked = Vec::new();
            for turn in 0..3 {
                let (stream, _) = listener.accept().unwrap();
                let mut line = String::new();
                BufReader::new(&stream).read_line(&mut line).unwrap();
                asked.push(serde_json::from_str::<Request>(&line).unwrap());
                if turn == 2 {
                    (&stream).write_all(b"{\"ok\":true,\"step\":9}\n").unwrap();
                }
            }
            asked
        });
        let commit = Commit { path: "/c".into(), step: 9, single: true, timeout: None };
        let answer = ask(&socket, 7, &commit, Duration::from_secs(600)).unwrap();
        assert_eq!(answer, Answer::Done { ok: true, step: 9, warnings: Vec::new() });
        let asked = worker.join().unwrap();
        assert!(asked.iter().all(|one| one.token == 7 && one.commit.single && one.commit.timeout.is_some()));
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn checkpoint_commit_without_a_worker_has_exit_code_3() {
        let dir = directory("none");
        let commit = Commit { path: "/c".into(), step: 9, single: false, timeout: None };
        let failure = ask(&dir.join("s"), 7, &commit, Duration::from_millis(10)).unwrap_err();
        assert_eq!((failure.exit, failure.code.as_str()), (UNREACHABLE, "NO_WORKER"));
        std::fs::remove_dir_all(dir).unwrap();
    }
}
