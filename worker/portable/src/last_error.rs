//! Finds the error in the end of a program's stderr: Python's exceptions, uncaught ones of C++, and what
//! launchers say about their children. The worker reports its kind, and clients print its line.

use crate::line_kind::is_footer;
use crate::log_tail::bar_length;
use crate::peer_messages::{is_about_peer, is_library_exception, is_library_frame, is_library_log};
use std::collections::{BTreeMap, BTreeSet};

/// Exceptions of launchers and signal handlers, which only follow the real one.
const WRAPPERS: [&str; 5] = [
    "ChildFailedError",
    "SignalException",
    "ProcessRaisedException",
    "ProcessExitedException",
    "KeyboardInterrupt",
];
/// The lines of one message, and what a program prints as it ends, come within this time, ms.
const TOGETHER_MS: u64 = 1_000;
/// `logging` writes its message and the traceback at once, and logs have a time for each 100 ms.
const LOGGED_MS: u64 = 100;
/// Words of a message that introduces the traceback of a handled exception, in lower case.
const LOGGED_WORDS: [&str; 4] = ["error", "fail", "critical", "warning"];
/// The first frame of a one-liner. That is usually a child: a probe, or a process of `multiprocessing`.
const ONE_LINER: &str = "  File \"<string>\", line 1,";

/// A line with an error.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErrorLine {
    pub text: String,
    /// When it was written, ms.
    pub at: u64,
    /// The number of lines before it.
    pub position: usize,
    /// The position of the first exception of its chain, if it was raised while another one was handled.
    pub chain_start: Option<usize>,
    /// Whether it reports a lost or late peer.
    pub is_about_peer: bool,
    /// The number in a prefix such as `[rank2]:`.
    pub global: Option<u32>,
    /// The number of the process on its worker.
    pub local: Option<u32>,
    pub pid: Option<u32>,
    pub has_traceback: bool,
    /// Its traceback begins in the main program.
    pub is_outermost: bool,
    /// Its process has printed something else than errors, warnings and footers later.
    pub is_followed: bool,
    /// Its traceback follows a log message, or is that of a one-liner.
    pub seems_harmless: bool,
    /// That message is a warning, so the program has meant to go on.
    pub is_logged_as_warning: bool,
}

impl ErrorLine {
    /// Whether the exception has ended the main program, as far as a log can tell. Programs catch failed imports
    /// at their top level, and one that does not has nothing yet that could delay its exit.
    #[must_use]
    pub fn is_uncaught(&self) -> bool {
        self.seems_fatal() && !self.is_followed && !self.is_import()
    }

    /// Whether its traceback looks like that of an uncaught exception of the main program.
    pub(crate) fn seems_fatal(&self) -> bool {
        self.has_traceback && self.is_outermost && !self.seems_harmless
    }

    /// Whether its traceback shows that the program or a thread has caught it. The program may still exit for it.
    pub(crate) fn is_caught(&self) -> bool {
        self.has_traceback && !self.seems_fatal()
    }

    pub(crate) fn is_import(&self) -> bool {
        self.text.starts_with("ImportError") || self.text.starts_with("ModuleNotFoundError")
    }

    /// Whether it is one of Python's own messages about an import, which have one line.
    pub(crate) fn is_failed_lookup(&self) -> bool {
        let is_missing =
            self.text.starts_with("ModuleNotFoundError: No module named") && self.text.ends_with('\'');
        is_missing
            || self.text.starts_with("ImportError: cannot import name")
            || (self.is_import() && self.text.contains("cannot open shared object file"))
    }

    /// Most such imports are optional.
    pub(crate) fn is_caught_import(&self) -> bool {
        self.is_caught() && self.is_import()
    }

    /// Whether it only says that a child has failed.
    pub(crate) fn is_report_of_child(&self) -> bool {
        self.text.starts_with("subprocess.CalledProcessError")
    }

    fn new(text: &str, at: u64, prefix: Prefix) -> Self {
        let Prefix { global, local } = prefix;
        let is_about_peer = is_about_peer(text);
        Self { text: text.trim().to_owned(), at, is_about_peer, global, local, ..Self::default() }
    }

    /// `XGBoost` lists its reasons below the exception, as `- [loop.cc:101|07:47:21]: Encountered EOF.`
    /// They replace the times and places in its first line.
    fn takes_reason(&mut self, line: &str, at: u64) -> bool {
        const NAME: &str = "XGBoostError:";
        let reason = line.strip_prefix("- [").and_then(|rest| rest.split_once("]: "));
        let (Some((_, reason)), Some(start)) = (reason, self.text.find(NAME)) else { return false };
        if at.saturating_sub(self.at) > TOGETHER_MS {
            return false;
        }
        if self.text.ends_with("]:") {
            self.text.truncate(start + NAME.len());
        }
        self.text.push(' ');
        self.text.push_str(reason);
        true
    }

    fn prefix(&self) -> Prefix {
        Prefix { global: self.global, local: self.local }
    }
}

/// What the end of stderr says.
#[derive(Debug, Default)]
pub struct LastError {
    pub exception: Option<ErrorLine>,
    /// The last exception that seems to have ended a main program. Threads and parents may fail after it.
    pub fatal: Option<ErrorLine>,
    /// The exit code of a launcher's failed child, negative for a signal.
    pub child: Option<(i32, ErrorLine)>,
    /// The last line, unless it is a warning. Programs without exceptions have their error there.
    pub last_line: Option<ErrorLine>,
    /// The last exception about a peer, or else the last error that a communication library has logged.
    pub lost_peer: Option<ErrorLine>,
    /// An exception of a main program after which came only lost connections, all without a prefix. A single
    /// process has handled it. Of several, it is the one that failed first.
    pub hidden: Option<ErrorLine>,
}

impl LastError {
    /// Reads lines with their times.
    #[must_use]
    pub fn of<'a>(lines: impl Iterator<Item = (u64, &'a str)>) -> Self {
        let mut found = Self::default();
        // The last exception of each process, the newest last.
        let mut errors: Vec<ErrorLine> = Vec::new();
        // The tracebacks of several processes can be mixed.
        let mut tracebacks = BTreeMap::<Prefix, Traceback>::new();
        let mut last = None;
        // The processes that have begun a warning of Python, and not yet printed its source line.
        let mut warning = BTreeSet::<Prefix>::new();
        for (position, (at, line)) in lines.enumerate() {
            // A progress bar overwrites its line.
            let (prefix, line) = without_prefix(line.trim_end().rsplit('\r').next().unwrap_or_default());
            if line.is_empty() || line.starts_with("[muster]") || line.starts_with("muster:") {
                continue;
            }
            if line == "Stack trace:" || line.trim_start().starts_with("[bt] (") {
                continue;
            }
            if errors.iter_mut().any(|it| it.prefix() == prefix && it.takes_reason(line, at)) {
                continue;
            }
            let is_source_of_warning = line.starts_with("  ") && warning.remove(&prefix);
            if begins_python_warning(line) {
                warning.insert(prefix);
            }
            last = (!is_source_of_warning).then_some((line, at, prefix, position));
            let error_line = || ErrorLine { position, ..ErrorLine::new(line, at, prefix) };
            let traceback = tracebacks.entry(prefix).or_default();
            if let Some((code, report)) = failed_child(line, at) {
                found.child = Some((code, ErrorLine { position, ..report }));
            } else if is_library_log(line) {
                found.lost_peer = Some(error_line());
            } else if let Some(ended) = traceback.read(line, at) {
                let mut error = error_line();
                error.is_about_peer |=
                    ended.is_receiving || (ended.is_in_library && is_library_exception(line));
                let earlier = errors.iter().position(|it| it.prefix() == prefix).map(|n| errors.remove(n));
                if !error.is_about_peer {
                    found.hidden = None;
                } else if let Some(own) = earlier.as_ref().filter(|it| !it.is_about_peer) {
                    let is_last = own.is_outermost && !own.is_followed && !ended.is_chained;
                    found.hidden = is_last.then(|| own.clone());
                }
                let seems_harmless = ended.seems_harmless
                    || (ended.is_chained && earlier.as_ref().is_some_and(|it| it.seems_harmless));
                let is_logged_as_warning = ended.is_logged_as_warning
                    || (ended.is_chained && earlier.as_ref().is_some_and(|it| it.is_logged_as_warning));
                let cause = earlier.as_ref().filter(|_| ended.is_chained);
                let chain_start = cause.map(|it| it.chain_start.unwrap_or(it.position));
                // The first exception of a chain says whether a peer is the reason.
                let root = earlier.filter(|it| ended.is_chained && it.is_about_peer != error.is_about_peer);
                let (has_traceback, is_outermost) = (ended.is_open, ended.is_outermost == Some(true));
                let error = ErrorLine {
                    has_traceback,
                    is_outermost,
                    seems_harmless,
                    is_logged_as_warning,
                    position,
                    chain_start,
                    ..root.unwrap_or(error)
                };
                if error.seems_fatal() && !error.is_report_of_child() {
                    found.fatal = Some(error.clone());
                }
                errors.push(error);
            } else if !traceback.is_open && is_own_output(line) {
                for error in errors.iter_mut().filter(|it| it.prefix() == prefix) {
                    error.is_followed |= at.saturating_sub(error.at) > TOGETHER_MS;
                }
            }
        }
        // The other processes of the rank, and their launcher, lose their peer when this one has ended.
        let own =
            errors.iter().find(|it| it.prefix() != Prefix::default() && !it.is_about_peer && !it.is_followed);
        found.exception = own.or(errors.last()).cloned();
        let is_hidden = found.exception.as_ref().is_some_and(|it| it.is_about_peer);
        found.hidden = found.hidden.take().filter(|it| is_hidden && it.prefix() == Prefix::default());
        found.lost_peer = errors.iter().rfind(|it| it.is_about_peer).cloned().or(found.lost_peer.take());
        found.last_line = last
            .filter(|it| !is_warning(it.0))
            .map(|(line, at, prefix, position)| ErrorLine { position, ..ErrorLine::new(line, at, prefix) });
        found
    }
}

/// What the lines before an exception say about it.
#[derive(Default)]
struct Traceback {
    is_open: bool,
    is_chained: bool,
    /// Python has ignored the exception, as in a destructor.
    is_ignored: bool,
    /// The innermost frame reads from a socket.
    is_receiving: bool,
    /// The innermost frame calls a communication library.
    is_in_library: bool,
    /// Whether the first frame is that of the main program.
    is_outermost: Option<bool>,
    /// The line before.
    logged: Option<LoggedMessage>,
    seems_harmless: bool,
    is_logged_as_warning: bool,
}

/// A line that can be the message of `logging.exception`.
#[derive(Clone, Copy)]
struct LoggedMessage {
    at: u64,
    is_warning: bool,
}

impl Traceback {
    /// Returns the traceback that `line` ends, if the line is an exception that counts.
    fn read(&mut self, line: &str, at: u64) -> Option<Self> {
        let logged = self.logged.take();
        if line.trim_start().starts_with("what():") {
            return Some(Self::default());
        }
        if line.starts_with("  File ") && self.is_open {
            self.is_in_library = is_library_frame(line);
            self.seems_harmless |= self.is_outermost.is_none() && line.starts_with(ONE_LINER);
            self.is_outermost
                .get_or_insert(line.ends_with(" <module>") || line.ends_with(" _run_module_as_main"));
        }
        if line.starts_with(' ') {
            self.is_receiving = !line.starts_with("  File ")
                && self.is_open
                && (self.is_receiving || line.contains(".recv("));
            return None;
        }
        if line.ends_with("Traceback (most recent call last):") {
            self.is_open = true;
            if let Some(message) = logged.filter(|it| at.saturating_sub(it.at) <= LOGGED_MS) {
                self.seems_harmless = true;
                self.is_logged_as_warning |= message.is_warning;
            }
        } else {
            let lower = line.to_ascii_lowercase();
            let message = LoggedMessage { at, is_warning: line.contains("WARNING") };
            self.logged = LOGGED_WORDS.iter().any(|word| lower.contains(word)).then_some(message);
        }
        // The other threads of its process continue.
        if line.starts_with("Exception in thread") {
            self.is_outermost = Some(false);
        }
        self.is_ignored |= is_before_ignored_exception(line);
        self.is_chained |=
            line.starts_with("During handling of") || line.starts_with("The above exception was");
        let name = line.split(':').next()?;
        let is_name = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_alphanumeric() || "._<>".contains(c));
        if !is_name || !(self.is_open || name.ends_with("Error") || name.ends_with("Exception")) {
            return None;
        }
        let ended = std::mem::take(self);
        (!ended.is_ignored && !WRAPPERS.iter().any(|wrapper| name.ends_with(wrapper))).then_some(ended)
    }
}

/// The process that has written a line, if its start says so.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Prefix {
    pub global: Option<u32>,
    local: Option<u32>,
}

/// Splits `[rank2]: text`. With `--tee`, torchrun puts `[default0]:` before it.
pub(crate) fn without_prefix(line: &str) -> (Prefix, &str) {
    fn split<'a>(line: &'a str, start: &str) -> Option<(Option<u32>, &'a str)> {
        let (number, rest) = line.strip_prefix(start)?.split_once("]:")?;
        Some((Some(number.parse().ok()?), rest))
    }
    let (local, line) = split(line, "[default").unwrap_or((None, line));
    let (global, line) = split(line, "[rank")
        .map_or((None, line), |(rank, rest)| (rank, rest.strip_prefix(' ').unwrap_or(rest)));
    (Prefix { global, local }, line)
}

/// Reads torchrun's `failed (exitcode: -9) local_rank: 0 (pid: 7) of binary: python`, and Lightning's
/// `[rank: 1] Child process with PID 7 terminated with code -9.`, whose rank is the local one.
fn failed_child(line: &str, at: u64) -> Option<(i32, ErrorLine)> {
    let after = |start: &str| {
        let rest = line.split_once(start)?.1;
        rest.split(|c: char| c != '-' && !c.is_ascii_digit()).next()?.parse::<i32>().ok()
    };
    let number = |start: &str| u32::try_from(after(start)?).ok();
    let (code, local, pid, text) = if line.contains(") local_rank") {
        let text = &line[line.find("failed (")?..];
        (after("failed (exitcode: ")?, number("local_rank: "), number("(pid: "), text.to_owned())
    } else {
        let code = after("terminated with code ").filter(|_| line.contains("] Child process "))?;
        (code, number("[rank: "), number("with PID "), format!("ended with code {code}"))
    };
    Some((code, ErrorLine { text: format!("its process {text}"), at, local, pid, ..ErrorLine::default() }))
}

/// Whether the line is like `train.py:7: FutureWarning: text`. The text can have more lines. The next indented
/// line is the statement that has caused the warning.
fn begins_python_warning(line: &str) -> bool {
    let mut parts = line.split(": ");
    let has_line_number = parts.next().is_some_and(|place| place.ends_with(|c: char| c.is_ascii_digit()));
    has_line_number
        && parts.next().is_some_and(|category| category.trim_end_matches(':').ends_with("Warning"))
}

/// Whether Python ignores the exception that follows, as in a destructor or an exit handler.
pub(crate) fn is_before_ignored_exception(line: &str) -> bool {
    line.starts_with("Exception ignored") || line.starts_with("Error in atexit")
}

/// Whether the line shows that its program still runs its own code.
fn is_own_output(line: &str) -> bool {
    !line.starts_with(' ') && !is_warning(line) && !is_footer(line) && bar_length(line).is_none()
}

/// Whether the line is a warning, or a frame of the C++ stack that c10 prints after one.
pub(crate) fn is_warning(line: &str) -> bool {
    line.starts_with("[W") || line.starts_with("frame #") || line.to_ascii_lowercase().contains("warn")
}
