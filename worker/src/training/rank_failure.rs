//! Turns the end of a rank and of its logs into a fact without text. The state compares the facts of all
//! ranks. All times here are those of this machine's wall clock, in ms.

use super::first_end::FirstEnd;
use crate::logs::LogFile;
use crate::logs_upload::AttemptLogs;
use crate::shim::client::logs::tail;
use crate::shim::client::{Exit, ExitStatus};
use crate::usage::metrics_written_ms;
use libc::{SIGABRT, SIGKILL, SIGPIPE, SIGSEGV};
use muster_host::clock::wall_ms;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::flaw::Remnant;
use muster_model::training::evidence::{LastTraceback, ProcessName};
use muster_model::training::first_failure::{FailureKind, RankFailure};
use muster_portable::attempt_errors::{FailedRank, MetricsTime, RankEnd, RankLogs};
use muster_portable::last_error::{ErrorLine, LastError};
use muster_portable::log_tail::{LogTail, TimedLine};
use muster_portable::rank_output::{ProgramEnd, RECENT_MS, RankOutput};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Enough for the tracebacks of eight processes with their C++ stacks.
const TAIL_BYTES: usize = 128 << 10;
/// The worker notices the end of a process within this time, and its neighbours may be faster.
const NOTICED_MS: u64 = 400;
/// A launcher reacts to the error of its child within this time.
const LAUNCHER_MS: u64 = 20_000;

/// What the worker knows about the end of a rank.
struct Ending {
    /// Of its first process.
    status: ProgramEnd,
    was_stopped: bool,
    /// When it ended or was asked to stop.
    until: u64,
    first: Option<FirstEnd>,
}

/// How and when a rank failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Failed {
    kind: FailureKind,
    at: u64,
    process: Option<ProcessName>,
}

/// The failure of a rank with the directory `root`. `asked`: when it was asked to stop.
pub(crate) fn of_rank(
    rank: u32,
    (exit, outcome): (&Exit, &Outcome),
    asked: Option<SystemTime>,
    logs: &AttemptLogs,
    root: &Path,
) -> Option<Remnant> {
    let until = asked.filter(|_| exit.stopped).map_or(exit.ended_wall_ms, unix_ms);
    let failed = match outcome {
        Outcome::Oom => Failed { kind: FailureKind::Killed, at: until, process: None },
        // A group compares this time with the failures of the other tasks.
        Outcome::Exit(0) => Failed { kind: FailureKind::Left, at: exit.ended_wall_ms, process: None },
        Outcome::Exit(1..) | Outcome::Signal(_) | Outcome::Evicted => {
            // What a rank writes after the order to stop is an effect of that order.
            let last = if exit.stopped { until } else { u64::MAX };
            let status = match exit.status {
                ExitStatus::Signal(signal) => ProgramEnd::Signal(signal),
                ExitStatus::Code(code) => ProgramEnd::of_code(code),
            };
            let first = FirstEnd::read(root).filter(|it| it.at <= last);
            let end = Ending { status, was_stopped: exit.stopped, until, first };
            let (output, mut errors) = written(logs, root, last);
            if FirstEnd::is_watched(root) {
                errors.exception = errors.hidden.take().or(errors.exception.take());
            }
            classified(errors, &output, &end)?
        }
        _ => return None,
    };
    let age_ms = wall_ms().saturating_sub(failed.at);
    Some(Remnant::Failure(RankFailure {
        process: failed.process,
        ..RankFailure::new(rank, failed.kind, age_ms)
    }))
}

/// The lines with the error for which the rank in `root` has exited with `code`.
pub(crate) fn fatal_lines(code: i32, exit: &Exit, logs: &AttemptLogs, root: &Path) -> Vec<String> {
    let logs = RankLogs {
        stderr: tail_of(logs.file(true)),
        stdout: tail_of(logs.file(false)),
        metrics: metrics_written_ms(root).map_or(MetricsTime::Absent, MetricsTime::At),
        has_gap: false,
    };
    let end = RankEnd::Unexplained(ProgramEnd::of_code(code));
    FailedRank { rank: None, end, ended_ms: Some(exit.ended_wall_ms) }.fatal_lines(&logs)
}

/// The output of the rank up to the time `last`, and the errors in it.
fn written(logs: &AttemptLogs, root: &Path, last: u64) -> (RankOutput, LastError) {
    let stderr = last_lines(logs.file(true), last);
    let stdout = last_lines(logs.file(false), last);
    RankOutput::read(stderr, stdout, metrics_written_ms(root))
}

/// The process that has written the line, or that a launcher names in it.
fn process_of(line: Option<&ErrorLine>) -> Option<ProcessName> {
    let name = line.map(|it| ProcessName { global: it.global, local: it.local, pid: it.pid });
    name.filter(|name| *name != ProcessName::default())
}

/// The own exception with which the output of a rank that still runs ends.
#[derive(Debug)]
pub(super) struct FinalTraceback(ErrorLine);

impl FinalTraceback {
    pub fn find(logs: &AttemptLogs, root: &Path) -> Option<Self> {
        let (output, errors) = written(logs, root, u64::MAX);
        errors.exception.filter(|line| !line.is_about_peer && output.waits_after(line)).map(Self)
    }

    pub fn report(&self) -> LastTraceback {
        let age_ms = wall_ms().saturating_sub(self.0.at);
        LastTraceback { age_ms, process: process_of(Some(&self.0)), is_outermost: self.0.is_outermost }
    }
}

/// Adds the time for which the report has waited, so that a slow upload does not change the order.
pub(crate) fn aged(mut remnants: Vec<Remnant>, by: Duration) -> Vec<Remnant> {
    for remnant in &mut remnants {
        if let Remnant::Failure(failure) = remnant {
            failure.age_ms = failure.age_ms.saturating_add(u64::try_from(by.as_millis()).unwrap_or(0));
        }
    }
    remnants
}

/// `None` if the rank was only stopped.
fn classified(said: LastError, output: &RankOutput, end: &Ending) -> Option<Failed> {
    let is_recent = |line: &ErrorLine| end.until.saturating_sub(line.at) <= RECENT_MS;
    // The child of a launcher can have ended by itself although the launcher was stopped.
    let child = said.child.filter(|(_, line)| is_recent(line));
    let (status, until) = match &child {
        Some((code, line)) => (ProgramEnd::of_code(*code), line.at),
        None if end.was_stopped => (ProgramEnd::NotByItself, end.until),
        None => (end.status, end.until),
    };
    let signal = if let ProgramEnd::Signal(signal) = status { Some(signal) } else { None };
    let has_ended = status != ProgramEnd::NotByItself;
    let is_final = |line: &ErrorLine| is_recent(line) && !output.is_handled(line, status);
    // A rank may still save and print after it has lost a peer.
    let counts = |line: &ErrorLine| is_final(line) || (line.is_about_peer && is_recent(line));
    let is_error = |line: &ErrorLine| {
        let lower = line.text.to_ascii_lowercase();
        (has_ended && line.is_about_peer) || lower.starts_with("error") || lower.starts_with("fatal")
    };
    let error = said.exception.filter(counts).or(said.lost_peer.filter(counts));
    let error = error.or(said.last_line.filter(is_final).filter(is_error));
    if let Some(first) = end.first
        && (first.is_killed || end.status == ProgramEnd::Signal(SIGKILL))
        && end.until.saturating_sub(first.at) <= RECENT_MS
        && error.as_ref().is_none_or(|line| first.at <= line.at + NOTICED_MS && line.is_about_peer)
    {
        return Some(Failed { kind: FailureKind::Killed, at: first.at, process: Some(first.process) });
    }
    // Libraries abort or crash while an exception ends their program, and launchers kill themselves after one.
    let error = error.filter(|line| match signal {
        None | Some(SIGABRT | SIGSEGV) => true,
        Some(SIGKILL) => {
            // The last lines can be read after the end, and a victim must not count as killed then.
            let lead_ms = until.saturating_sub(line.at);
            child.is_none() && is_final(line) && lead_ms <= LAUNCHER_MS && (lead_ms > 0 || line.is_about_peer)
        }
        Some(_) => false,
    });
    let process = process_of(error.as_ref().filter(|it| !it.is_about_peer));
    let launched = process_of(child.as_ref().map(|(_, line)| line));
    let (kind, at) = match (error, signal) {
        (Some(error), _) if error.is_about_peer => {
            return Some(Failed { kind: FailureKind::LostPeer, at: error.at, process: None });
        }
        (Some(error), _) if has_ended => (FailureKind::Error, error.at),
        (Some(error), _) if error.is_uncaught() => (FailureKind::UncaughtThenStopped, error.at),
        (Some(error), _) => (FailureKind::ErrorThenStopped, error.at),
        (None, Some(SIGPIPE)) => (FailureKind::LostPeer, until),
        (None, Some(signal)) if signal != SIGABRT => (FailureKind::Killed, until),
        (None, _) if has_ended => (FailureKind::Exited, until),
        (None, _) => return None,
    };
    // A launcher names the child that exits first, which may be a neighbour of the one with the exception.
    Some(Failed { kind, at, process: process.or(launched) })
}

fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0))
}

/// The lines at the end of a log up to the time `last`. A line without a time counts as old.
fn last_lines(log: &LogFile, last: u64) -> Vec<TimedLine> {
    tail_of(log).lines().into_iter().filter(|line| line.at <= last).collect()
}

fn tail_of(log: &LogFile) -> LogTail {
    let mut lines = LogTail::default();
    let Ok(mut offset) = tail(&log.path, log.cap, TAIL_BYTES as u64) else { return lines };
    let end = offset + TAIL_BYTES as u64;
    while offset < end {
        let chunk = log.read(offset..u64::MAX, TAIL_BYTES).unwrap_or_default();
        if chunk.bytes.is_empty() {
            break;
        }
        lines.push(chunk.offset, &chunk.bytes, &chunk.times);
        offset = chunk.offset + chunk.bytes.len() as u64;
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use FailureKind::{Error, ErrorThenStopped, Exited, Killed, LostPeer, UncaughtThenStopped};

    #[test]
    fn rank_failure_follows_from_stderr_and_the_end() {
        let ended = |signal: Option<i32>| {
            let status = signal.map_or(ProgramEnd::Code(1), ProgramEnd::Signal);
            Ending { status, was_stopped: false, until: 2_000, first: None }
        };
        let stopped = || Ending { was_stopped: true, ..ended(Some(libc::SIGTERM)) };
        let first = |at, is_killed| Some(FirstEnd { at, is_killed, ..FirstEnd::default() });
        for (text, end, expected) in [
            ("ValueError: x", ended(None), Some(Error)),
            ("ValueError: x", stopped(), Some(ErrorThenStopped)),
            (
                "Traceback (most recent call last):\n  File \"a.py\", line 9, in <module>\nValueError: x",
                stopped(),
                Some(UncaughtThenStopped),
            ),
            ("ValueError: handled\nstep 1\nstep 2", stopped(), None),
            ("ValueError: handled\nstep 1\nstep 2", ended(Some(SIGSEGV)), Some(Killed)),
            ("ValueError: old", Ending { until: 90_000, ..stopped() }, None),
            ("ValueError: x\n] failed (exitcode: 1) local_rank: 0", stopped(), Some(Error)),
            ("] failed (exitcode: -9) local_rank: 0", stopped(), Some(Killed)),
            (
                "  what():  ncclRemoteError\n] failed (exitcode: -6) local_rank: 0",
                ended(None),
                Some(LostPeer),
            ),
            ("ConnectionError: handled\nstep 1\nstep 2", ended(Some(SIGKILL)), Some(Killed)),
            ("ConnectionError: its launcher kills itself", ended(Some(SIGKILL)), Some(LostPeer)),
            (
                "ConnectionError: after a kill",
                Ending { first: first(900, true), ..ended(None) },
                Some(Killed),
            ),
            (
                "ConnectionError: before a kill",
                Ending { first: first(1_900, true), ..ended(None) },
                Some(LostPeer),
            ),
            (
                "ConnectionError: of an orphan",
                Ending { first: first(900, false), ..ended(Some(SIGKILL)) },
                Some(Killed),
            ),
            (
                "[rank: 1] Child process with PID 7 terminated with code -9.",
                ended(Some(SIGKILL)),
                Some(Killed),
            ),
            (
                "[F429 14:03 ProcessGroupNCCL.cpp:1554] Terminating\nAborted",
                ended(Some(SIGABRT)),
                Some(LostPeer),
            ),
            ("recv: Connection reset by peer", ended(None), Some(LostPeer)),
            ("", ended(Some(SIGPIPE)), Some(LostPeer)),
            ("", ended(None), Some(Exited)),
            ("", stopped(), None),
        ] {
            let stderr = text.lines().map(|line| TimedLine { at: 1_000, text: line.to_owned() }).collect();
            let (output, said) = RankOutput::read(stderr, Vec::new(), None);
            assert_eq!(classified(said, &output, &end).map(|it| it.kind), expected, "{text}");
        }
    }
}
