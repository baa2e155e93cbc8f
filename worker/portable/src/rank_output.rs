//! The end of what one rank has written, and the rule for a handled error: the program went on working after it.
//! Workers use the rule for the culprit of a gang or a stall, and readers of logs for the cause that they state.

use crate::last_error::{ErrorLine, LastError, without_prefix};
use crate::line_kind::{LineKind, is_footer, kinds_of};
use crate::log_tail::TimedLine;
use std::collections::{BTreeMap, BTreeSet};

/// An older error was handled. torchrun gives its other children 30 s to end.
pub const RECENT_MS: u64 = 60_000;
/// The resolution of the times in a log.
pub const LOG_MS: u64 = 100;
/// For this long after the exception of a process, its neighbours may report their step.
const NEIGHBOURS_MS: u64 = 2_000;
/// A program that exits writes its buffered metrics within this time after its error.
pub(crate) const EXIT_MS: u64 = 1_000;
/// After an uncaught exception, Python first runs the exit handlers, which may upload files. Only then
/// does it flush the file of metrics.
const EXIT_HANDLERS_MS: u64 = 30_000;
/// From this number of separate writes on, output is work. A program that ends may still say goodbye.
const WRITES_OF_WORK: usize = 3;
/// One step may be a report of where the program has stopped.
const STEPS_OF_WORK: usize = 2;

/// The start of the line with which mpirun begins its report of a failed process.
const MPIRUN_FRAME: &str = "------------------------------------------------------------";

/// Number of quoted lines of a message that begins below its error.
const MESSAGE_LINES: usize = 2;

/// How the first process of a rank has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgramEnd {
    Code(i32),
    Signal(i32),
    /// It still runs, or Muster has stopped it.
    NotByItself,
}

impl ProgramEnd {
    /// A shell reports the signal of its command as 128 plus its number, and a launcher as a negative code.
    #[must_use]
    pub fn of_code(code: i32) -> Self {
        match code {
            ..0 => Self::Signal(code.saturating_neg()),
            129..160 => Self::Signal(code - 128),
            _ => Self::Code(code),
        }
    }
}

/// The lines of a stream with their kinds.
#[derive(Debug, Default)]
pub(crate) struct StreamLines {
    pub lines: Vec<TimedLine>,
    pub kinds: Vec<LineKind>,
}

impl StreamLines {
    fn new(lines: Vec<TimedLine>) -> Self {
        Self { kinds: kinds_of(&lines), lines }
    }

    /// The last line that the program itself has written.
    fn last_own(&self) -> Option<&TimedLine> {
        self.lines.iter().rfind(|line| !is_footer(without_prefix(&line.text).1))
    }

    /// The steps and ordinary lines from `position` on.
    fn work_from(&self, position: usize) -> impl Iterator<Item = (&TimedLine, LineKind)> {
        let all = self.lines.iter().zip(self.kinds.iter().copied()).skip(position);
        all.filter(|(_, kind)| matches!(kind, LineKind::Step | LineKind::Ordinary))
    }
}

/// The last output of a rank. All times are in ms on its worker's clock.
#[derive(Debug)]
pub struct RankOutput {
    pub(crate) stderr: StreamLines,
    stdout: StreamLines,
    /// When it last wrote metrics.
    metrics_ms: Option<u64>,
    /// The report of the launcher whose child has ended the rank. The launcher's summary follows it.
    pub(crate) launcher_report: Option<usize>,
}

impl RankOutput {
    /// Returns the output, and the errors in its stderr.
    #[must_use]
    pub fn read(
        stderr: Vec<TimedLine>,
        stdout: Vec<TimedLine>,
        metrics_ms: Option<u64>,
    ) -> (Self, LastError) {
        let mut errors = LastError::of(stderr.iter().map(|line| (line.at, line.text.as_str())));
        let mut output = Self {
            stderr: StreamLines::new(stderr),
            stdout: StreamLines::new(stdout),
            metrics_ms,
            launcher_report: errors.child.as_ref().map(|(_, report)| report.position),
        };
        // A launcher may have started its children again.
        if errors.child.take_if(|(_, report)| output.is_handled(report, ProgramEnd::Code(1))).is_some() {
            output.launcher_report = None;
        }
        (output, errors)
    }

    /// Whether the program went on working after this error.
    #[must_use]
    pub fn is_handled(&self, error: &ErrorLine, end: ProgramEnd) -> bool {
        // The line before an uncaught exception can be a warning too.
        let may_be_uncaught =
            error.is_outermost && matches!(end, ProgramEnd::Code(1) | ProgramEnd::NotByItself);
        if error.is_logged_as_warning && !may_be_uncaught {
            return true;
        }
        if self.ends_with_other_words(error, end) {
            return true;
        }
        let later = self.output_after(error);
        if error.is_caught_import() && !later.is_empty() {
            return true;
        }
        // Python exits with 1 after an uncaught exception, and its exit handlers may print anything.
        if error.seems_fatal() && end == ProgramEnd::Code(1) {
            let flushed_ms = if error.is_import() { EXIT_MS } else { EXIT_HANDLERS_MS };
            return later.is_loop() || self.has_metrics_after(error, flushed_ms);
        }
        let flushed_ms = if matches!(end, ProgramEnd::Code(_)) { EXIT_MS } else { 0 };
        later.is_loop() || later.writes.len() >= WRITES_OF_WORK || self.has_metrics_after(error, flushed_ms)
    }

    /// Whether the order of the output shows that the program has outlived this exception, however soon it failed.
    fn ends_with_other_words(&self, error: &ErrorLine, end: ProgramEnd) -> bool {
        if !error.has_traceback {
            return false;
        }
        let (words, has_parent) = self.words_after(error);
        // An uncaught one is the last line of its program. Other exceptions can have a message of several lines.
        if error.is_failed_lookup() && self.neighbours_ms(error) == 0 && !words.is_empty() {
            return true;
        }
        // Python exits with 1 after an uncaught exception, but a parent such as make has its own codes.
        if has_parent || !matches!(end, ProgramEnd::Code(2..)) {
            return false;
        }
        let mut stdout = self.stdout.lines.iter().zip(&self.stdout.kinds);
        let has_printed = stdout.any(|(line, kind)| {
            error.at > 0 && line.at >= error.at && matches!(kind, LineKind::Step | LineKind::Error)
        });
        let has_report = words.last().is_some_and(|line| is_error_report(line));
        if error.is_import() {
            return has_report || has_printed;
        }
        // A handler that prints the exception and gives up has only its report after it.
        has_report && (has_printed || words.len() > 1)
    }

    /// What the process of this error has written to stderr after it, and whether a parent then reports its end.
    fn words_after(&self, error: &ErrorLine) -> (Vec<&str>, bool) {
        let lines = &self.stderr.lines;
        let process = lines.get(error.position).map(|own| without_prefix(&own.text).0);
        let summary = self.launcher_report.filter(|report| *report > error.position).unwrap_or(lines.len());
        let mut words = Vec::new();
        for (line, kind) in lines.iter().zip(&self.stderr.kinds).take(summary).skip(error.position + 1) {
            let (prefix, text) = without_prefix(&line.text);
            if *kind == LineKind::Echo || text.starts_with(MPIRUN_FRAME) {
                return (words, true);
            }
            let is_own = matches!(kind, LineKind::Step | LineKind::Ordinary | LineKind::Error);
            // `set -x` marks the commands of a shell with a plus.
            if is_own && Some(prefix) == process && !text.starts_with('+') {
                words.push(text);
            }
        }
        (words, false)
    }

    /// Whether metrics have followed an exception that looks uncaught, too early to show that it was handled.
    /// `traceback.print_exc()` at the top level prints the same lines, and only the time of the last metrics is
    /// known, so further work cannot be told from a late flush. Other processes of the rank explain such metrics.
    pub(crate) fn may_have_handled(&self, error: &ErrorLine) -> bool {
        error.seems_fatal() && self.neighbours_ms(error) == 0 && self.has_metrics_after(error, EXIT_MS)
    }

    /// Whether a program that has not ended by itself has done nothing since this exception.
    #[must_use]
    pub fn waits_after(&self, exception: &ErrorLine) -> bool {
        exception.has_traceback
            && !exception.is_followed
            && !self.is_handled(exception, ProgramEnd::NotByItself)
    }

    /// Whether the program has written neither ordinary output nor metrics after this line.
    pub(crate) fn is_silent_after(&self, line: &ErrorLine) -> bool {
        self.output_after(line).is_empty() && !self.has_metrics_after(line, 0)
    }

    /// The last line of stdout, if the program has written it after its last one of stderr. The order within one
    /// moment is not known. Stdout then only counts as later if stderr has a handled exception, which would mislead.
    pub(crate) fn later_stdout(&self, errors: &LastError) -> Option<&str> {
        let line = self.stdout.last_own()?;
        let lead_ms = if errors.exception.is_some() { 0 } else { LOG_MS };
        let is_later =
            self.stderr.last_own().is_none_or(|other| other.at > 0 && line.at >= other.at + lead_ms);
        is_later.then(|| line.text.trim())
    }

    /// The text of an error with the start of its message, which numpy and the panics of Rust print below it.
    pub(crate) fn text_with_message(&self, error: &ErrorLine) -> String {
        let Some([own, below @ ..]) = self.stderr.lines.get(error.position..) else {
            return error.text.clone();
        };
        if !error.text.ends_with(':') || !own.text.ends_with(':') {
            return error.text.clone();
        }
        let process = without_prefix(&own.text).0;
        let together = below.iter().take_while(|line| line.at <= own.at + EXIT_MS);
        let message: Vec<&str> = together
            .map(|line| without_prefix(&line.text))
            .filter(|(prefix, text)| *prefix == process && !text.is_empty())
            .map(|(_, text)| text.trim())
            .take_while(|text| !is_footer(text))
            .take(MESSAGE_LINES)
            .collect();
        format!("{} {}", error.text, message.join("; ")).trim_end().to_owned()
    }

    /// The lines of stderr from the first exception in the chain of this error on, without frames and warnings.
    pub(crate) fn report_of(&self, error: &ErrorLine) -> Vec<String> {
        let positions = error.chain_start.unwrap_or(error.position)..self.stderr.lines.len();
        let is_part =
            |position: &usize| *position == error.position || self.stderr.kinds[*position] != LineKind::Aside;
        positions.filter(is_part).map(|position| self.stderr.lines[position].text.clone()).collect()
    }

    fn has_metrics_after(&self, error: &ErrorLine, flushed_ms: u64) -> bool {
        let since = error.at + flushed_ms.max(self.neighbours_ms(error));
        error.at > 0 && self.metrics_ms.is_some_and(|written| written > since)
    }

    /// For how long after the error other processes of the rank may still finish their step.
    fn neighbours_ms(&self, error: &ErrorLine) -> u64 {
        let has_neighbours =
            error.global.is_some() || (self.launcher_report.is_some() && error.seems_fatal());
        if has_neighbours { NEIGHBOURS_MS } else { 0 }
    }

    fn output_after(&self, error: &ErrorLine) -> LaterOutput<'_> {
        let mut later = LaterOutput::default();
        let neighbours_ms = self.neighbours_ms(error);
        let summary = self.launcher_report.filter(|report| *report >= error.position);
        let summary_ms = summary.map_or(u64::MAX, |report| self.stderr.lines[report].at);
        for (line, kind) in self.stderr.work_from(error.position + 1) {
            let age_ms = line.at.saturating_sub(error.at);
            let is_own = error.global.is_some() && without_prefix(&line.text).0.global == error.global;
            if age_ms < neighbours_ms && !is_own {
                continue;
            }
            // The message of an exception may have many similar lines.
            let is_message = error.has_traceback && age_ms <= LOG_MS;
            if kind == LineKind::Step || !(is_message || line.at >= summary_ms) {
                later.add(line, kind, error.at);
            }
        }
        // What a program has printed before its error may leave a buffer only at its exit, in one write.
        let is_unbuffered = error.has_traceback && !error.seems_fatal();
        // The order of the two streams is uncertain for a moment, but a program imports before it works.
        let uncertain_ms = if error.is_caught_import() { 0 } else { LOG_MS };
        let since = error.at + neighbours_ms.max(uncertain_ms);
        let mut last_ms = 0;
        for (line, kind) in self.stdout.work_from(0).filter(|(line, _)| error.at > 0 && line.at >= since) {
            if is_unbuffered || line.at >= last_ms + LOG_MS {
                later.add(line, kind, error.at);
                last_ms = line.at;
            }
        }
        later
    }
}

/// The ordinary output after an error.
#[derive(Default)]
struct LaterOutput<'a> {
    /// The times of the separate writes, in units of `LOG_MS` since the error.
    writes: BTreeSet<u64>,
    steps: BTreeSet<&'a str>,
    /// The different lines of each shape.
    shapes: BTreeMap<String, BTreeSet<&'a str>>,
}

impl<'a> LaterOutput<'a> {
    fn add(&mut self, line: &'a TimedLine, kind: LineKind, error_ms: u64) {
        let moment = line.at.saturating_sub(error_ms) / LOG_MS;
        if moment > 0 {
            self.writes.insert(moment);
        }
        if kind == LineKind::Step {
            self.steps.insert(&line.text);
        }
        self.shapes.entry(shape_of(&line.text)).or_default().insert(&line.text);
    }

    fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.steps.is_empty()
    }

    /// A loop prints steps, or the same line with other numbers.
    fn is_loop(&self) -> bool {
        self.steps.len() >= STEPS_OF_WORK || self.shapes.values().any(|lines| lines.len() >= WRITES_OF_WORK)
    }
}

/// As in `ERROR: no data`, or argparse's `train.py: error: no --lr`.
fn is_error_report(line: &str) -> bool {
    let lower = line.to_ascii_lowercase();
    line.contains("ERROR")
        || lower.starts_with("error")
        || lower.starts_with("fatal")
        || lower.contains(": error: ")
}

/// The line without its numbers.
pub(crate) fn shape_of(line: &str) -> String {
    line.chars().filter(|c| !c.is_ascii_digit() && !c.is_whitespace()).collect()
}
