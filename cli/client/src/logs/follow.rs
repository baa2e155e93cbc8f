//! Prints captured output, and follows it as it grows. After a broken connection, printing
//! continues at the same position.

use super::by_time::ByTime;
use super::line_starts::{LineStarts, Source};
use super::line_times::LineTimes;
use super::whole_lines::WholeLines;
use crate::failure::Failure;
use crate::jobs::watch::{Ended, retry_or};
use crate::output::open_line;
use crate::{Client, is_transient};
use muster_proto::api::{LogChunk, LogsRequest};
use std::collections::HashMap;
use std::io::{IsTerminal, Write};
use std::time::Instant;

/// Prints chunks of output to stdout and stderr.
pub struct Printer {
    /// Prints both streams to stdout, for `logs --stderr`.
    pub all_to_stdout: bool,
    /// The beginnings of lines, if they are printed.
    starts: LineStarts,
    /// For followed output whose lines have no beginning.
    whole: Option<WholeLines>,
    /// The first printed attempt of each task and index. Earlier ones are skipped. `None` to print
    /// all attempts.
    first: Option<HashMap<(String, Option<u32>), u32>>,
    seen: HashMap<Source, u64>,
    /// The output that is printed at the end, in the order of its times.
    by_time: Option<ByTime>,
    /// The worker's lines in stderr that the user has already seen.
    said: Vec<String>,
}

impl Printer {
    #[must_use]
    pub fn new(all_to_stdout: bool, prefix: bool) -> Self {
        let starts = LineStarts::new(prefix);
        Self {
            all_to_stdout,
            starts,
            whole: None,
            first: None,
            seen: HashMap::new(),
            by_time: None,
            said: Vec::new(),
        }
    }

    /// Omits these warnings of the submission where the worker repeats them.
    pub fn omit_warnings(&mut self, said: impl IntoIterator<Item = String>) {
        self.said.extend(said.into_iter().map(|warning| format!("[muster] warning: {warning}\n")));
    }

    /// Adds the number of the attempt to the name of the task before each line.
    pub fn number_attempts(&mut self) {
        self.starts.number_attempts = true;
    }

    /// Whether any output was received.
    #[must_use]
    pub fn has_printed(&self) -> bool {
        !self.seen.is_empty()
    }

    /// Merges all sources by time. The request needs `timestamps`, and must not follow.
    pub fn sort_by_time(&mut self) {
        self.by_time = Some(ByTime::default());
    }

    /// Whether stdout is a terminal.
    #[must_use]
    pub fn for_people() -> bool {
        std::io::stdout().is_terminal()
    }

    /// Prints the time before each line. The request needs `timestamps`.
    pub fn show_times(&mut self) {
        self.starts.times = Some(LineTimes::default());
    }

    /// Prints the bytes of the chunk that were not printed before.
    ///
    /// # Errors
    /// stdout is closed, which ends the verb silently, or full.
    pub async fn print(&mut self, chunk: &LogChunk) -> Result<(), Failure> {
        if let Some(held) = &mut self.by_time {
            return held.add(chunk.clone());
        }
        if !chunk.note.is_empty() {
            crate::output::talk(&chunk.note);
        }
        if let Some(message) = self.starts.times.as_mut().and_then(|times| times.take(chunk)) {
            crate::output::talk(message);
        }
        let all_to_stdout = self.all_to_stdout;
        self.starts.forget_if(|source| !open_line::is_open(source.3 && !all_to_stdout));
        let to_stderr = chunk.stderr && !all_to_stdout;
        let on_terminal =
            if to_stderr { std::io::stderr().is_terminal() } else { std::io::stdout().is_terminal() };
        match self.fresh(chunk, on_terminal) {
            Some(bytes) => write(to_stderr, bytes).await,
            None => Ok(()),
        }
    }

    /// Prints the unfinished lines that a file or pipe has not received yet.
    async fn finish(&mut self) -> Result<(), Failure> {
        for chunk in self.by_time.take().map(ByTime::sorted).unwrap_or_default() {
            self.print(&chunk).await?;
        }
        let unmarked = self.whole.as_mut().map(WholeLines::rest).unwrap_or_default();
        for (stderr, line) in self.starts.rest().into_iter().chain(unmarked) {
            write(stderr && !self.all_to_stdout, line).await?;
        }
        Ok(())
    }

    /// The text to print for the bytes of the chunk that were not printed before. `None` if there is none.
    fn fresh(&mut self, chunk: &LogChunk, on_terminal: bool) -> Option<Vec<u8>> {
        let source: Source = (chunk.task.clone(), chunk.index, chunk.attempt, chunk.stderr, chunk.rank);
        if chunk.bytes.is_empty() {
            // The end of this source. Other chunks without bytes have no task.
            return self.starts.end(&source).or_else(|| self.whole.as_mut()?.end(&source));
        }
        let end = chunk.offset + chunk.bytes.len() as u64;
        // An earlier attempt counts as printed.
        let start = if self.is_earlier(chunk) { u64::MAX } else { chunk.offset };
        let seen = self.seen.entry(source.clone()).or_insert(start);
        if end <= *seen {
            return None;
        }
        let skip = usize::try_from(seen.saturating_sub(chunk.offset)).unwrap_or(0);
        *seen = end;
        let fresh = &chunk.bytes[skip..];
        let mut shown = if self.starts.are_printed() {
            self.starts.add(&source, on_terminal, end - fresh.len() as u64, fresh)
        } else if let Some(whole) = self.whole.as_mut().filter(|_| !on_terminal) {
            whole.add(&source, fresh)
        } else {
            fresh.to_vec()
        };
        if chunk.stderr && !self.said.is_empty() {
            let is_new = |line: &&[u8]| !self.said.iter().any(|said| line.ends_with(said.as_bytes()));
            shown = shown.split_inclusive(|byte| *byte == b'\n').filter(is_new).flatten().copied().collect();
        }
        (!shown.is_empty()).then_some(shown)
    }

    /// Whether only later attempts of this index are printed.
    fn is_earlier(&mut self, chunk: &LogChunk) -> bool {
        let Some(first) = &mut self.first else { return false };
        *first.entry((chunk.task.clone(), chunk.index)).or_insert(chunk.attempt) > chunk.attempt
    }
}

/// Writes output of a task.
///
/// The write has its own thread, because a reader that pauses would otherwise delay signals.
async fn write(to_stderr: bool, bytes: Vec<u8>) -> Result<(), Failure> {
    let write = move || {
        let written = if to_stderr {
            let mut stderr = std::io::stderr().lock();
            let _ = stderr.write_all(&bytes).and_then(|()| stderr.flush());
            Ok(())
        } else {
            crate::output::bytes(&bytes)
        };
        open_line::printed(to_stderr, &bytes);
        written
    };
    let written = tokio::task::spawn_blocking(write).await;
    written.unwrap_or_else(|error| Err(Failure::new("IO", format!("cannot print the output: {error}"))))
}

/// Prints until the stream ends. `Some` if the stream contained the end of the job.
///
/// # Errors
/// The job does not exist, the cluster stays unreachable, or stdout is closed.
pub async fn follow(
    client: &mut Client,
    request: LogsRequest,
    printer: &mut Printer,
) -> Result<Option<Ended>, Failure> {
    let ended = print_all(client, request, printer).await;
    let finished = printer.finish().await;
    let ended = ended?;
    finished.map(|()| ended)
}

async fn print_all(
    client: &mut Client,
    mut request: LogsRequest,
    printer: &mut Printer,
) -> Result<Option<Ended>, Failure> {
    let mut broken_since: Option<Instant> = None;
    if request.follow {
        printer.whole = Some(WholeLines::new(request.index.is_some() || request.rank.is_some()));
    }
    if request.last_attempt {
        printer.first = Some(HashMap::new());
    }
    loop {
        let opened = if request.follow {
            client.call(async |api| api.logs(request.clone()).await).await
        } else {
            client.read(async |api| api.logs(request.clone()).await).await
        };
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(failure) => {
                retry_or(&mut broken_since, failure).await?;
                continue;
            }
        };
        loop {
            match stream.message().await {
                Ok(Some(chunk)) => {
                    broken_since = None;
                    printer.print(&chunk).await?;
                    if chunk.terminal {
                        return Ok(Some(Ended::new(chunk.state, chunk.exit_code)));
                    }
                }
                Ok(None) if !request.follow => return Ok(None),
                Ok(None) => break,
                Err(status) if is_transient(&status) => break,
                Err(status) => return Err(status.into()),
            }
        }
        // The printer skips by offset what it has printed, so the next stream may start at the
        // beginning.
        request.tail = None;
        // An attempt that was being printed may have been followed by another one.
        request.last_attempt = false;
        broken_since.get_or_insert_with(Instant::now);
        client.turn();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_of_an_earlier_attempt_is_not_printed_after_a_reconnect() {
        let chunk = |task: &str, attempt| LogChunk { task: task.into(), attempt, ..LogChunk::default() };
        let mut printer = Printer::new(false, false);
        assert!(!printer.is_earlier(&chunk("a", 2)) && !printer.is_earlier(&chunk("a", 1)));
        printer.first = Some(HashMap::new());
        let found =
            [("a", 2), ("a", 1), ("a", 3), ("b", 1)].map(|(task, n)| printer.is_earlier(&chunk(task, n)));
        assert_eq!(found, [false, true, false, false]);
    }

    #[test]
    fn log_omits_a_warning_of_the_submission() {
        let bytes = "[muster] warning: a\n[muster] warning: b\n".into();
        let chunk = LogChunk { task: "a".into(), stderr: true, bytes, ..LogChunk::default() };
        let mut printer = Printer::new(false, false);
        printer.omit_warnings(["a".to_owned()]);
        assert_eq!(printer.fresh(&chunk, false), Some(b"[muster] warning: b\n".to_vec()));
    }

    #[test]
    fn log_line_without_a_line_break_is_printed_at_the_end_of_its_stream() {
        let text = LogChunk { task: "a".into(), bytes: "last".into(), ..LogChunk::default() };
        let end = LogChunk { task: "a".into(), offset: 4, ..LogChunk::default() };
        let mut printer = Printer::new(false, true);
        let shown = [&text, &LogChunk::default(), &end, &end].map(|chunk| printer.fresh(chunk, false));
        assert_eq!(shown, [None, None, Some(b"a | last\n".to_vec()), None]);
    }
}
