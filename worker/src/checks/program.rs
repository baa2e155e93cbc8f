//! One run of the program of a check, with bounded time and memory.

use super::Variables;
use super::config::CheckConfig;
use anstream::adapter::strip_str;
use muster_host::processes::with_variable;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;
use std::io;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const TAIL_BYTES: usize = 16 << 10;
/// How long killed processes have to end, and to close their output.
const END_WITHIN: Duration = Duration::from_millis(500);
/// The variable that identifies the processes of a run, also outside of its process group.
const MARK: &str = "MUSTER_CHECK_RUN";
static RUNS: AtomicU64 = AtomicU64::new(0);

/// Kills a process group, also if its run is cancelled.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = killpg(self.0, Signal::SIGKILL);
    }
}

/// The output of a program that has ended, and the pipe with what is not read yet.
struct ProgramOutput {
    tail: Vec<u8>,
    rest: Receiver,
}

#[derive(Debug)]
pub(super) struct Program {
    pub config: CheckConfig,
    /// A process that has survived SIGKILL, as in a driver that hangs. Further runs would pile up.
    stuck: Mutex<Option<Child>>,
    /// A line with this text is general advice, which follows the reason of a failure.
    advice: Option<&'static str>,
}

impl Program {
    pub fn new(config: CheckConfig) -> Self {
        Self { config, stuck: Mutex::default(), advice: None }
    }

    pub fn ignoring_advice(self, advice: &'static str) -> Self {
        Self { advice: Some(advice), ..self }
    }

    /// The error is the last line of the output, or else how the program has ended.
    pub async fn run(&self, variables: Variables) -> Result<(), String> {
        self.finish(variables).await.map(drop)
    }

    /// Like [`Self::run`], and returns the end of the output.
    pub async fn answer(&self, variables: Variables) -> Result<String, String> {
        let ProgramOutput { mut tail, mut rest } = self.finish(variables).await?;
        let _ = timeout(END_WITHIN, keep_tail(&mut rest, &mut tail)).await;
        Ok(String::from_utf8_lossy(&tail).into_owned())
    }

    async fn finish(&self, variables: Variables) -> Result<ProgramOutput, String> {
        if self.stuck.lock().as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None))) {
            return Err("an earlier run hangs and cannot be killed".to_owned());
        }
        let mark = format!("{}-{}", std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
        let unstarted = |error: io::Error| format!("cannot run {}: {error}", self.config.run[0]);
        let (mut child, mut output) = self.start(variables, &mark).map_err(unstarted)?;
        let group = child.id().map(|pid| Group(Pid::from_raw(pid.cast_signed())));
        let mut tail = Vec::new();
        let end = async {
            // A process in the background can keep the output open.
            tokio::select! {
                status = child.wait() => return status,
                () = keep_tail(&mut output, &mut tail) => {}
            }
            child.wait().await
        };
        let ended = timeout(Duration::from_millis(self.config.timeout.0), end).await;
        drop(group);
        if matches!(&ended, Ok(Ok(status)) if status.success()) {
            return Ok(ProgramOutput { tail, rest: output });
        }
        tokio::task::spawn_blocking(move || {
            for pid in with_variable(&format!("{MARK}={mark}")) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        });
        let _ = timeout(END_WITHIN, keep_tail(&mut output, &mut tail)).await;
        if timeout(END_WITHIN, child.wait()).await.is_err() {
            *self.stuck.lock() = Some(child);
        }
        let text = String::from_utf8_lossy(&tail);
        let lines: Vec<String> = text.rsplit(['\n', '\r']).map(|line| strip_str(line).to_string()).collect();
        let lines = lines.iter().map(|line| line.trim()).filter(|line| !line.is_empty());
        let line = lines.min_by_key(|line| self.advice.is_some_and(|advice| line.contains(advice)));
        Err(match (ended, line) {
            (Err(_), Some(line)) => format!("timeout after {}: {line}", self.config.timeout),
            (Err(_), None) => format!("timeout after {}", self.config.timeout),
            (Ok(_), Some(line)) => line.to_owned(),
            (Ok(status), None) => status.map_or_else(|error| error.to_string(), |it| it.to_string()),
        })
    }

    fn start(&self, variables: Variables, mark: &str) -> io::Result<(Child, Receiver)> {
        let (reader, writer) = io::pipe()?;
        let output = Receiver::from_owned_fd(reader.into())?;
        let mut command = Command::new(&self.config.run[0]);
        // The watchdog of NHC also signals the whole process group.
        command.args(&self.config.run[1..]).current_dir("/").process_group(0);
        command.env_clear().envs(variables).env(MARK, mark).env("MUSTER_CHECK", &self.config.name);
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        Ok((command.spawn()?, output))
    }
}

async fn keep_tail(output: &mut Receiver, tail: &mut Vec<u8>) {
    let mut buffer = vec![0; 4 * TAIL_BYTES];
    while let Ok(length @ 1..) = output.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[length.saturating_sub(TAIL_BYTES)..length]);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::values::duration::Millis;

    #[tokio::test]
    async fn check_that_hangs_forks_or_floods_ends_with_its_last_line() {
        let cases = [
            ("sleep 60 & echo fine", 30, None),
            ("echo one; echo two >&2; echo; exit 1", 30, Some("two")),
            (r"printf '\033[31mred\n\033[0m'; exit 1", 30, Some("red")),
            ("setsid sleep 60 & exit 3", 30, Some("exit status: 3")),
            ("yes | head -c 50000000; echo full; exit 1", 30, Some("full")),
            ("trap '' TERM; sleep 60", 1, Some("timeout after 1s")),
        ];
        for (script, seconds, expected) in cases {
            let (run, timeout) = (["sh", "-c", script].map(String::from).into(), Millis::from_secs(seconds));
            let program = Program::new(CheckConfig { run, timeout, ..CheckConfig::default() });
            let result = program.run(vec![("PATH".into(), "/usr/bin:/bin".into())]).await;
            assert_eq!(result.err().as_deref(), expected, "{script}");
        }
    }
}
