//! What a capture does with a file whose writer has not finished it. A table that grows must come back, because the
//! save may count its rows. Half of a file that is written in one go must not, because a program that skips existing
//! results would take it for a whole one.
//!
//! Where the two look the same, the capture takes the likelier one and adds a [`Debt`]. A wrong guess then fails the
//! task, and cannot become a wrong result.

use muster_grading::names::{FileClass, extension_of, is_table, is_temporary, name_of, parent_of, role_of};
use muster_grading::{End, Form, FormReader};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Formats to which programs cannot add.
const WRITTEN_WHOLE: [&str; 27] = [
    "pt", "pth", "ckpt", "safetensors", "onnx", "gguf", "keras", "pkl", "joblib", "npy", "npz", "parquet", "json",
    "yaml", "yml", "toml", "png", "jpg", "jpeg", "svg", "pdf", "html", "md", "wav", "mp4", "zip", "msgpack",
];
/// The times of files lag by a tick of the kernel, ms.
const TICK_MS: i64 = 10;
/// The times of files do not show how long a shorter write has taken, ms.
const MEASURABLE_MS: i64 = 2 * TICK_MS;
/// This many files of one size show which size a whole one has.
const WITNESSES: usize = 2;

/// Why the results are captured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CaptureOrder {
    /// Names the capture. It is greater than that of each earlier one, also of an earlier agent.
    pub serial: u64,
    /// The save has the work of the program up to this time, ms since 1970.
    pub saved_ms: i64,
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
    Same,
    /// It has its old bytes, and more.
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
    todo!()
}
