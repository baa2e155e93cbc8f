//! What a capture does with a file whose writer has not finished it. A table that grows must come back, because the
//! save may count its rows. Half of a file that is written in one go must not, because a program that skips existing
//! results would take it for a whole one.
//!
//! Where the two look the same, the capture takes the likelier one and adds a [`Debt`]. A wrong guess then fails the
//! task, and cannot become a wrong result.

use muster_grading::names::{FileClass, extension_of, is_table, is_temporary, name_of, parent_of, role_of};
use muster_grading::{End, Form, FormReader, Manner};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Formats to which programs cannot add.
const WRITTEN_WHOLE: [&str; 27] = [
    "pt",
    "pth",
    "ckpt",
    "safetensors",
    "onnx",
    "gguf",
    "keras",
    "pkl",
    "joblib",
    "npy",
    "npz",
    "parquet",
    "json",
    "yaml",
    "yml",
    "toml",
    "png",
    "jpg",
    "jpeg",
    "svg",
    "pdf",
    "html",
    "md",
    "wav",
    "mp4",
    "zip",
    "msgpack",
];
/// The times of files lag by a tick of the kernel, ms.
const TICK_MS: i64 = 10;
/// The times of files do not show how long a shorter write has taken, ms.
const MEASURABLE_MS: i64 = 2 * TICK_MS;
/// A program flushes its results within this time before the end of its save, ms.
const FLUSHED_MS: i64 = 2_000;
/// This many files of one size show which size a whole one has.
const WITNESSES: usize = 2;
/// A file is compared with this many before it.
const COMPARED: usize = 16;
/// No program writes more files of one kind at once.
const PARALLEL_MAX: usize = 256;

/// Why the results are captured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CaptureOrder {
    /// Names the capture. It is greater than that of each earlier one, also of an earlier agent.
    pub serial: u64,
    /// The save has the work of the program up to this time, ms since 1970.
    pub saved_ms: i64,
    /// The same for the save before it in this attempt.
    pub saved_before_ms: Option<i64>,
    /// Set after the last process has ended.
    pub end: Option<End>,
    /// It must not wait for a better moment.
    pub is_urgent: bool,
}

/// A file among the results, at the moment of a capture. Times are in ms since 1970, by the clock of the worker.
#[derive(Debug, Clone)]
pub struct ResultFile {
    pub path: String,
    pub size: u64,
    /// `None` if the file system does not tell.
    pub born_ms: Option<i64>,
    pub written_ms: i64,
    /// It has got its name after its last write.
    pub is_renamed: bool,
    pub writer: Writer,
    pub history: History,
}

/// What the processes of the task show of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// None has it open for writing.
    Gone,
    Open,
    /// It is open with `O_APPEND`.
    Appending,
    /// The task has ended, or its processes cannot be seen.
    Unknown,
}

/// How a file differs from the last capture, or from what was restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// That did not have it, also if it has left it out.
    New,
    /// That had all of it.
    Same,
    /// It has its old bytes and more, or was not finished then.
    Grown,
    Rewritten,
}

/// What later attempts have to do with a file, so that the task may succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Debt {
    /// It does not come back, so they have to write all of it.
    WriteAgain,
    /// It comes back unfinished, so they have to change it.
    Continue,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    Store,
    /// Its writer has not finished it. A table is stored up to the end of its last whole line.
    StoreBeginning(Option<Debt>),
    LeaveOut(Option<Debt>),
}

/// The files of one kind in one directory, which a program writes one after the other or in parallel.
#[derive(Debug, Default)]
struct Series {
    /// Those that no process is known to write, the last written one last.
    closed: Vec<Span>,
    /// The last write to any of its files.
    written_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    written_ms: i64,
    born_ms: i64,
    size: u64,
}

/// Whether a file with this name exists only as a whole, so that a program which writes it again writes all of it.
#[must_use]
pub fn is_written_whole(path: &str) -> bool {
    WRITTEN_WHOLE.contains(&extension_of(&name_of(path).to_ascii_lowercase()))
}

/// The treatment of each of the `files`, which are all regular files among the results. `None` if a later moment
/// would need no [`Debt`], and the capture can wait for it.
#[must_use]
pub fn select(files: &[ResultFile], order: &CaptureOrder, forms: FormReader<'_>) -> Option<Vec<Treatment>> {
    let mut series: BTreeMap<String, Series> = BTreeMap::new();
    let is_unsure = |file: &ResultFile| file.writer != Writer::Gone && !is_known_whole(file, order);
    if !files.iter().any(is_unsure) {
        return Some(vec![Treatment::Store; files.len()]);
    }
    let kinds: Vec<String> = files.iter().map(|file| kind_of(&file.path)).collect();
    for (file, kind) in files.iter().zip(&kinds) {
        let series = series.entry(kind.clone()).or_default();
        series.written_ms = series.written_ms.max(file.written_ms);
        if matches!(file.writer, Writer::Gone | Writer::Unknown) && file.history != History::Grown {
            series.closed.push(Span::of(file));
        }
    }
    series.values_mut().for_each(|series| series.closed.sort_unstable());
    // The kinds that were written last. One of the two is not that of the file.
    let mut newest: Vec<(i64, &String)> =
        series.iter().map(|(kind, series)| (series.written_ms, kind)).collect();
    newest.retain(|(_, kind)| FileClass::of(kind) != FileClass::Log);
    newest.sort_unstable();
    let treat = |(file, kind): (&ResultFile, &String)| {
        if !is_unsure(file) {
            return Treatment::Store;
        }
        let other_ms = newest.iter().rfind(|(_, other)| *other != kind).map_or(i64::MIN, |(ms, _)| *ms);
        let doubt = Doubt { file, series: &series[kind], followed_ms: other_ms.max(order.saved_ms), order };
        doubt.treatment(forms)
    };
    let treatments: Vec<Treatment> = files.iter().zip(&kinds).map(treat).collect();
    let has_debt =
        |it: &Treatment| matches!(it, Treatment::StoreBeginning(Some(_)) | Treatment::LeaveOut(Some(_)));
    let can_wait = !order.is_urgent && order.end.is_none();
    (!(can_wait && treatments.iter().any(has_debt))).then_some(treatments)
}

/// Whether a file is whole although no process shows that.
fn is_known_whole(file: &ResultFile, order: &CaptureOrder) -> bool {
    let is_orderly = |end: End| end.manner == Manner::Finished && end.signalled_ms.is_none();
    file.writer == Writer::Unknown
        && (file.is_renamed || file.history == History::Same || order.end.is_some_and(is_orderly))
}

/// What the files of one series have in common: names that differ in their numbers, or else their directory and format.
fn kind_of(path: &str) -> String {
    let role = role_of(path);
    if role.contains('#') || only_grows(path) {
        return role;
    }
    format!("{}/*.{}", parent_of(path), extension_of(name_of(path)))
}

fn only_grows(path: &str) -> bool {
    FileClass::of(path).only_grows()
}

impl Span {
    fn of(file: &ResultFile) -> Self {
        Self {
            written_ms: file.written_ms,
            born_ms: file.born_ms.unwrap_or(file.written_ms),
            size: file.size,
        }
    }

    fn duration_ms(self) -> i64 {
        self.written_ms - self.born_ms
    }
}

/// A file that its writer may not have finished.
struct Doubt<'a> {
    file: &'a ResultFile,
    series: &'a Series,
    /// When the program has last written its save, or a result of another kind. Either may count this file as done.
    followed_ms: i64,
    order: &'a CaptureOrder,
}

impl Doubt<'_> {
    fn treatment(&self, forms: FormReader<'_>) -> Treatment {
        let file = self.file;
        let form = || forms(&file.path);
        if file.writer == Writer::Unknown && !self.may_be_cut(&form) {
            // A table may end in the middle of a line in any case.
            return if is_table(&file.path) { Treatment::StoreBeginning(None) } else { Treatment::Store };
        }
        let is_in_series = self.siblings().next().is_some()
            || (only_grows(&file.path)
                && role_of(name_of(&file.path)).contains('#')
                && !file.path.contains("rank"));
        let is_after_save = self.is_after_save();
        let is_appended = file.writer == Writer::Appending || only_grows(&file.path) || is_text(&file.path);
        match FileClass::of(&file.path) {
            FileClass::Log => Treatment::StoreBeginning(None),
            // It recovers from any instant.
            FileClass::Database => Treatment::Store,
            _ if is_temporary(&file.path) && is_after_save => Treatment::LeaveOut(None),
            _ if is_temporary(&file.path) => Treatment::StoreBeginning(None),
            // Nothing counts a file as done while it is open. After a kill, what has followed it may.
            _ if is_after_save && (is_in_series || !is_appended) => {
                let may_be_counted =
                    file.writer == Writer::Unknown && self.is_followed() && !self.looks_short();
                Treatment::LeaveOut(may_be_counted.then_some(Debt::WriteAgain))
            }
            // The save may count the bytes of each other file.
            _ if is_appended && !is_in_series && file.history != History::Rewritten => {
                Treatment::StoreBeginning(None)
            }
            _ if self.has_usual_size() || form() == Form::Whole => Treatment::StoreBeginning(None),
            _ if self.is_flushed_for_save() && !is_written_whole(&file.path) => {
                let is_full = self.siblings().next().is_some_and(|before| before.size == file.size);
                Treatment::StoreBeginning(
                    (file.writer == Writer::Unknown && !is_full).then_some(Debt::Continue),
                )
            }
            // It may also be half of a result that another thread writes, which a resume would skip.
            _ if is_in_series && !self.is_continued() => Treatment::LeaveOut(Some(Debt::WriteAgain)),
            // A file that has grown while it stayed open through two saves is one that the program keeps adding to.
            _ if file.history == History::Grown && !is_in_series && !is_written_whole(&file.path) => {
                Treatment::StoreBeginning(None)
            }
            _ => Treatment::StoreBeginning(Some(Debt::Continue)),
        }
    }

    /// Whether the program has written to the file just before its save, and not since. A signal between the two may
    /// have ended the writer instead.
    fn is_flushed_for_save(&self) -> bool {
        let (written_ms, saved_ms) = (self.file.written_ms, self.order.saved_ms);
        let signalled_ms = self.order.end.and_then(|end| end.signalled_ms);
        let is_cut = signalled_ms.is_some_and(|ms| ms <= saved_ms && written_ms <= ms + MEASURABLE_MS);
        // A writer that is seen to have it open in another mode may only be slow.
        (0..=FLUSHED_MS).contains(&(saved_ms - written_ms))
            && !is_cut
            && self.file.writer != Writer::Open
            && self.file.size > 0
    }

    /// Whether the program would rather add to the file after a resume than write it in one go.
    fn is_continued(&self) -> bool {
        self.file.writer == Writer::Appending
            || self.file.history == History::Grown
            || only_grows(&self.file.path)
    }

    /// Whether the program has begun the file after its save, which therefore does not count on it.
    fn is_after_save(&self) -> bool {
        let Some(born_ms) = self.file.born_ms.filter(|_| self.file.history == History::New) else {
            return false;
        };
        // The times of files do not order what is in one tick of the kernel. A program that saves while it has a file
        // open has done so before.
        let spans_save = |span: Span| {
            self.order.saved_before_ms.is_some_and(|ms| span.born_ms < ms && ms < span.written_ms)
        };
        match born_ms.cmp(&self.order.saved_ms) {
            Ordering::Less => false,
            Ordering::Equal => self.file.writer != Writer::Appending && !self.siblings().any(spans_save),
            Ordering::Greater => true,
        }
    }

    /// The other files of its series that the program has written before it, the last one first.
    fn siblings(&self) -> impl Iterator<Item = Span> + Clone {
        let own = Span::of(self.file);
        let closed = &self.series.closed;
        let earlier = &closed[..closed.partition_point(|span| span.written_ms <= own.written_ms)];
        let position =
            earlier.iter().rposition(|span| *span == own).filter(|_| self.file.writer == Writer::Unknown);
        let others = earlier.iter().enumerate().rev().filter(move |(at, _)| Some(*at) != position);
        others.map(|(_, span)| *span).take(COMPARED)
    }

    fn is_followed(&self) -> bool {
        self.followed_ms >= self.file.written_ms
    }

    /// Whether the end of the task may have met the program in this file.
    fn may_be_cut(&self, form: &dyn Fn() -> Form) -> bool {
        let own = Span::of(self.file);
        let newer = self.series.closed.len()
            - self.series.closed.partition_point(|it| it.written_ms <= own.written_ms);
        if newer > PARALLEL_MAX {
            return false;
        }
        match form() {
            Form::Whole => false,
            Form::Torn => true,
            _ if self.looks_short() => true,
            _ if self.has_usual_size() => false,
            _ if self.has_parallel_writers() => own.written_ms > self.order.saved_ms,
            // A program with one writer finishes a file before it begins the next.
            _ => !self.is_followed() && newer == 0,
        }
    }

    fn has_usual_size(&self) -> bool {
        self.siblings().nth(WITNESSES - 1).is_some()
            && self.siblings().all(|span| span.size == self.file.size)
    }

    /// Whether it has much less than the files before it, or was written in much less time.
    fn looks_short(&self) -> bool {
        let own = Span::of(self.file);
        let (count, sizes) = (self.siblings().count(), self.siblings().map(|span| span.size));
        let larger = sizes.clone().filter(|size| *size > own.size);
        let most = larger.clone().max();
        let is_below_usual =
            count >= WITNESSES && larger.filter(|size| Some(*size) == most).count() * 2 > count;
        let quickest_ms = self.siblings().map(Span::duration_ms).min().filter(|ms| *ms >= MEASURABLE_MS);
        let is_hasty =
            self.file.born_ms.is_some() && quickest_ms.is_some_and(|ms| own.duration_ms() * 2 < ms);
        is_below_usual || (own.size == 0 && most.is_some()) || (is_hasty && sizes.min() > Some(own.size))
    }

    /// Whether one of the last files of the series was begun before the one before it was finished.
    fn has_parallel_writers(&self) -> bool {
        let closed = &self.series.closed;
        let last = &closed[closed.len().saturating_sub(PARALLEL_MAX)..];
        last.windows(2).any(|pair| pair[1].born_ms + TICK_MS < pair[0].written_ms)
    }
}

fn is_text(path: &str) -> bool {
    extension_of(name_of(path)).eq_ignore_ascii_case("txt")
}
