//! The format of a machine file, and its checks. Such a file comes from another person, so nothing in it is
//! trusted. `docs/src/contributing/formats.md` describes it.

use super::calls::{self, Call};
use super::exchange;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

const FORMAT: &str = "muster-machine";
/// Further calls, files and members need no new version, because readers skip them.
const VERSION: u64 = 1;
/// A server with 8 GPUs and 12 ports has about 200 KiB, and 300 files.
const BYTES_MAX: u64 = 16 << 20;
const FILES_MAX: usize = 20_000;
const PATH_MAX: usize = 255;
/// The worker opens each GPU on a thread of its own.
const DEVICES_MAX: u64 = 256;
/// A part of the name of each call that lists processes.
pub const PROCESS_LISTS: &str = "RunningProcesses";
const COUNTS: [&str; 2] = ["nvmlDeviceGetCount_v2", "nvmlDeviceGetMaxMigDeviceCount"];

/// All that a worker reads about the devices of one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineFile {
    format: String,
    version: u64,
    /// The program and the architecture, or the sources of a file that was written from facts.
    #[serde(default)]
    origin: String,
    /// The versions of the installed tools. They are for the reader, and are not replayed.
    #[serde(default)]
    pub(super) tools: BTreeMap<String, String>,
    /// Why NVML cannot be loaded.
    #[serde(default)]
    pub(super) library_error: Option<String>,
    /// The functions that this NVML does not have.
    #[serde(default)]
    pub(super) missing_functions: BTreeSet<String>,
    /// By question, such as `nvmlDeviceGetTemperature(gpu0, 0)`. All others are not supported.
    #[serde(default)]
    pub(super) nvml: BTreeMap<String, Answer>,
    /// By path below the root.
    #[serde(default)]
    pub(super) files: BTreeMap<String, Entry>,
}

/// The answer to one call of NVML.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", expecting = "a list of values, an `error` or `hangs`")]
pub enum Answer {
    /// An `nvmlReturn_t`.
    Error(u32),
    Hangs {},
    /// The outputs, in the order of the header.
    #[serde(untagged)]
    Values(Vec<Value>),
}

/// One file of the kernel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", expecting = "a text, `error`, `hangs`, `directory`, `link` or `device`")]
pub enum Entry {
    /// An `errno`.
    Error(i32),
    Hangs {},
    Directory {},
    /// The last name of the target.
    Link(String),
    /// The major and the minor number.
    Device(u32, u32),
    #[serde(untagged)]
    Text(String),
}

/// Reasons why a machine cannot be recorded or replayed.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    #[error("cannot read the machine file {}: {error}", path.display())]
    Read { path: PathBuf, error: std::io::Error },
    #[error("the machine file {} {fault}", path.display())]
    Invalid { path: PathBuf, fault: FileFault },
    #[error("cannot write {} of the replayed machine: {error}", path.display())]
    Unpack { path: PathBuf, error: std::io::Error },
    #[error("one process can replay at most {} machines with NVML", calls::SLOTS)]
    TooMany,
    #[error("cannot create the library that stands in for NVML: {0}")]
    Stub(std::io::Error),
}

/// What is wrong with the content of a machine file.
#[derive(Debug, thiserror::Error)]
pub enum FileFault {
    #[error("is larger than {} MiB", BYTES_MAX >> 20)]
    Huge,
    #[error("is incomplete: it ends after {0} bytes")]
    Cut(usize),
    #[error("is invalid: {:.200}", .0.to_string())]
    Syntax(serde_json::Error),
    #[error("does not have \"format\": \"{}\"", FORMAT)]
    Foreign,
    #[error("has version {}, and this program reads version {}", .0, VERSION)]
    Version(u64),
    #[error("has {} files; the maximum is {}", .0, FILES_MAX)]
    Files(usize),
    #[error("has the path {0:?}, which is no plain path in sys, proc or dev")]
    Path(String),
    #[error("has the path {0:?} below a file or a link")]
    Nested(String),
    #[error("has a link at {0:?} whose target is no single name")]
    Link(String),
    #[error("has values for {0:?} that this call cannot return")]
    Answer(String),
    #[error("has more than {} devices in {:?}", DEVICES_MAX, .0)]
    Devices(String),
    #[error("has the UUID {0:?} for two devices")]
    Duplicate(String),
}

impl MachineError {
    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Invalid { fault: FileFault::Version(_), .. } => {
                "replay it with the Muster that recorded it"
            }
            Self::Invalid { fault: FileFault::Cut(_), .. } => "copy or record the file again",
            Self::Read { .. } | Self::Invalid { .. } => {
                "name a file that `muster doctor --gpus --record FILE` has written"
            }
            Self::Unpack { .. } => "check the space and the permissions of that directory",
            Self::TooMany => "start fewer workers",
            Self::Stub(_) => "this needs glibc on x86-64 or arm64, a mounted /proc, and memfd_create",
        }
    }
}

impl MachineFile {
    pub(super) fn empty() -> Self {
        Self {
            format: FORMAT.to_owned(),
            version: VERSION,
            origin: format!("recorded by Muster {} on {}", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH),
            tools: BTreeMap::new(),
            library_error: None,
            missing_functions: BTreeSet::new(),
            nvml: BTreeMap::new(),
            files: BTreeMap::new(),
        }
    }

    /// Reads and checks a file.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn load(path: &Path) -> Result<Self, MachineError> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| MachineError::Read { path: path.to_owned(), error })?;
        Self::parse(&bytes).map_err(|fault| MachineError::Invalid { path: path.to_owned(), fault })
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, FileFault> {
        /// What all versions have in common.
        #[derive(Deserialize)]
        struct Head {
            format: Option<String>,
            version: Option<u64>,
        }
        if bytes.len() as u64 > BYTES_MAX {
            return Err(FileFault::Huge);
        }
        let fault = |error: serde_json::Error| {
            if error.is_eof() { FileFault::Cut(bytes.len()) } else { FileFault::Syntax(error) }
        };
        let head: Head = serde_json::from_slice(bytes).map_err(fault)?;
        if head.format.as_deref() != Some(FORMAT) {
            return Err(FileFault::Foreign);
        }
        if let Some(version) = head.version.filter(|version| *version != VERSION) {
            return Err(FileFault::Version(version));
        }
        let file: Self = serde_json::from_slice(bytes).map_err(fault)?;
        file.check_files()?;
        file.check_answers()?;
        Ok(file)
    }

    fn check_files(&self) -> Result<(), FileFault> {
        if self.files.len() > FILES_MAX {
            return Err(FileFault::Files(self.files.len()));
        }
        let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(['/', '\0']);
        let is_file = |path: &str| self.files.get(path).is_some_and(|entry| *entry != Entry::Directory {});
        for (path, entry) in &self.files {
            let is_inside = ["sys/", "proc/", "dev/"].iter().any(|top| path.starts_with(top));
            if !is_inside || path.len() > PATH_MAX || !path.split('/').all(is_name) {
                return Err(FileFault::Path(short(path)));
            }
            if path.match_indices('/').any(|(end, _)| is_file(&path[..end])) {
                return Err(FileFault::Nested(short(path)));
            }
            if matches!(entry, Entry::Link(target) if !is_name(target)) {
                return Err(FileFault::Link(short(path)));
            }
        }
        Ok(())
    }

    fn check_answers(&self) -> Result<(), FileFault> {
        let mut uuids = BTreeSet::new();
        for (question, answer) in &self.nvml {
            // A later release may have recorded further calls.
            let Some(call) = call_of(question) else { continue };
            let values = match answer {
                Answer::Values(values) if exchange::fits(call, values) => values,
                Answer::Values(_) | Answer::Error(exchange::SUCCESS) => {
                    return Err(FileFault::Answer(short(question)));
                }
                Answer::Error(_) | Answer::Hangs {} => continue,
            };
            if COUNTS.contains(&call.name) && values.first().and_then(Value::as_u64) > Some(DEVICES_MAX) {
                return Err(FileFault::Devices(short(question)));
            }
            if call.name == "nvmlDeviceGetUUID"
                && let Some(uuid) = values.first().and_then(Value::as_str)
                && !uuids.insert(uuid)
            {
                return Err(FileFault::Duplicate(short(uuid)));
            }
        }
        Ok(())
    }

    /// The processes that NVML lists.
    pub(super) fn pids(&self) -> BTreeSet<u64> {
        let lists = self.nvml.iter().filter_map(|(question, answer)| match answer {
            Answer::Values(rows) if question.contains(PROCESS_LISTS) => Some(rows),
            _ => None,
        });
        lists.flatten().filter_map(|row| row[0].as_u64()).collect()
    }

    /// What the file contains, in one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { nvml, files, tools, .. } = self;
        format!("answers of NVML: {}, files: {}, tools: {}", nvml.len(), files.len(), tools.len())
    }

    /// JSON with a line for each answer, so that its owner can read it before sending it.
    #[must_use]
    pub fn text(&self) -> String {
        let member = |(name, value): (&String, &Value)| {
            let Some(entries) = value.as_object().filter(|entries| !entries.is_empty()) else {
                return format!(" \"{name}\": {value}");
            };
            let line = |(key, value): (&String, &Value)| format!("  {}: {value}", Value::from(key.as_str()));
            format!(" \"{name}\": {{\n{}\n }}", entries.iter().map(line).collect::<Vec<_>>().join(",\n"))
        };
        let whole = serde_json::json!(self);
        let mut members: Vec<String> = whole.as_object().into_iter().flatten().map(member).collect();
        // The short members come first.
        members.sort_by_key(String::len);
        format!("{{\n{}\n}}\n", members.join(",\n"))
    }
}

fn call_of(question: &str) -> Option<&'static Call> {
    let (name, _) = question.split_once('(')?;
    calls::CALLS.iter().find(|call| call.name == name)
}

/// The start of a text, for a message.
fn short(text: &str) -> String {
    text.chars().take(100).collect()
}
