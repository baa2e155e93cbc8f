//! Decides whether the files that a program has written are a complete save. Everything here blocks.
//!
//! No file may be open for writing or torn. A save with the files of the earlier ones is then complete at
//! once. One of a new kind has to be unchanged for `settle`. One that lacks files is complete only if the
//! program has gone on.

use super::history::{Fit, is_short};
use super::naming::{Class, is_database};
use super::round::Written;
use super::scan::name_of;
use super::signs::alive_ms;
use super::trace::Use;
use super::tracker::Tracker;
use super::writers::SIGNAL_MS;
use crate::listing::{Entry, Kind};
use crate::watch::formats::{self, Whole};
use crate::watch::group::{PAUSE, parent};
use crate::watch::pickle::Extent;
use crate::watch::torn;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// A first save after which the program shows no sign of life needs this many times `settle`.
const SILENT: u32 = 4;
/// A save that seems to lack files needs this many times `settle`, and a new step.
pub(super) const PATIENCE: u32 = 10;
/// A program that has not changed its files for this long before a stop is not saving.
pub(super) const QUIET: Duration = Duration::from_secs(2);
/// Of a save with more files, only the large ones are read.
const READ_MAX: usize = 4_096;
const LARGE: u64 = 64 << 10;
/// A larger JSON file is not read, bytes.
const JSON_MAX: u64 = 16 << 20;

/// When a save is judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// `until`: the program runs only until then, because a stop waits for its save.
    Running { until: Option<Instant> },
    /// The program has exited by itself, without an error.
    Done,
    /// The program has exited after a request to stop, or after it had saved for one.
    Stopped,
    /// It may have died while it was saving.
    Cut { was_killed: bool, was_stopped: bool },
}

/// Why a save is not complete, or not known to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Doubt {
    DiskFull(String),
    Open(String),
    Torn(String),
    Short(String),
    Temporary(String),
    Lacks(String),
    Mixed,
    /// No earlier save shows which files belong to it. It has to be unchanged for `times` × `settle`.
    Unsettled {
        times: u32,
        settle: Duration,
    },
    /// It has changed since the last look for writers.
    Recent(String),
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskFull(path) => {
                write!(
                    f,
                    "it is incomplete, because the disk was full when the task wrote {path:?}; free space on the worker"
                )
            }
            Self::Open(path) => write!(f, "it is incomplete, because the task was still writing {path:?}"),
            Self::Torn(path) => write!(f, "it is incomplete, because {path:?} lacks its end"),
            Self::Short(path) => {
                write!(f, "it is incomplete, because {path:?} is smaller than in the last save")
            }
            Self::Temporary(path) => {
                write!(f, "it is incomplete, because {path:?} has not got its final name")
            }
            Self::Lacks(role) => write!(f, "it is incomplete, because it has no new file like {role:?}"),
            Self::Mixed => write!(f, "it is incomplete, because some of its files are from the save before"),
            Self::Unsettled { times, settle } => {
                let needed = settle.saturating_mul(*times);
                let factor = if *times > 1 { format!("{times} × ") } else { String::new() };
                write!(
                    f,
                    "it may be incomplete, because it is the first of its kind and was not unchanged for \
                     {needed:?} ({factor}`checkpoint.settle`)"
                )
            }
            Self::Recent(path) => {
                write!(f, "it may be incomplete, because the task may not have finished {path:?}")
            }
        }
    }
}

impl Tracker {
    /// Why the round is no complete save. `stepped_ms`: when the metrics had their last new step.
    pub fn doubt(&mut self, moment: Moment, stepped_ms: i64) -> Option<Doubt> {
        if let Some(path) = &self.round.spoiled {
            return Some(Doubt::DiskFull(path.clone()));
        }
        let files = std::mem::take(&mut self.round.files);
        let flaw = self.flaw(&files, moment);
        self.round.files = files;
        if flaw.is_some() || moment == Moment::Done {
            return flaw;
        }
        let quiet = self.quiet();
        let ended_ms = self.round.ended_ms();
        let is_late = quiet >= self.settle.saturating_mul(PATIENCE);
        let has_gone_on = is_late && stepped_ms > ended_ms + PAUSE.as_millis() as i64;
        let format = self.format();
        let doubt = match (self.history.fit(&self.round.layout(false)), format) {
            (Fit::Lacks(role), _) => Doubt::Lacks(role),
            // Processes that save at the same time finish in any order.
            (Fit::Mixed(ms), _)
                if self.round.repeated_ms.is_some() || ms as u128 * 2 >= self.round.idle.as_millis() =>
            {
                Doubt::Mixed
            }
            (Fit::Whole | Fit::Mixed(_), _) => self.short()?,
            (Fit::Unknown, Format::Lacks(name)) => Doubt::Lacks(name.to_owned()),
            (Fit::Unknown, format) => match &self.temporary {
                Some((path, at_ms)) if *at_ms >= ended_ms => Doubt::Temporary(path.clone()),
                _ if self.has_settled(moment, format) => return None,
                _ => Doubt::Unsettled { times: self.settle_times(format), settle: self.settle },
            },
        };
        (!has_gone_on).then_some(doubt)
    }

    /// For how long the round is known to be unchanged. A look at many files takes seconds, and does not see
    /// what the program writes meanwhile.
    fn quiet(&self) -> Duration {
        self.looked.saturating_duration_since(self.round.since)
    }

    /// How long after the round the program has last shown a sign of life. Negative if that was before.
    fn life_ms(&self) -> i64 {
        alive_ms(&self.root).max(self.logged_ms) - self.round.ended_ms()
    }

    /// For how many times `settle` a save of a new kind has to be unchanged.
    fn settle_times(&self, format: Format) -> u32 {
        match format {
            Format::Perhaps => PATIENCE,
            // A program that hangs between two files looks like one that has saved and computes in silence.
            Format::Unknown if self.life_ms() < 0 => SILENT,
            _ => 1,
        }
    }

    /// Whether a save of a new kind is complete.
    fn has_settled(&self, moment: Moment, format: Format) -> bool {
        let quiet = self.quiet();
        let life_ms = self.life_ms();
        let needed = self.settle.saturating_mul(self.settle_times(format));
        match moment {
            Moment::Running { until } => {
                let is_last_chance = until.is_some_and(|until| until <= Instant::now() + QUIET);
                quiet >= if is_last_chance { self.settle } else { needed }
            }
            Moment::Done | Moment::Stopped => true,
            // An error is printed too.
            Moment::Cut { was_killed, was_stopped } => {
                let lived_on =
                    (was_stopped && life_ms >= 0) || (was_killed && life_ms >= PAUSE.as_millis() as i64);
                quiet >= needed
                    || format == Format::Whole
                    || (matches!(format, Format::Unknown | Format::Part) && lived_on && quiet >= QUIET)
            }
        }
    }

    /// A file of the round that is much smaller than usual. The sizes of texts vary.
    fn short(&self) -> Option<Doubt> {
        let is_cut = |(_, it): &(&String, &Written)| {
            let usual = self.history.usual_size(&it.role).unwrap_or(0);
            is_short(it.size, usual) && (it.size == 0 || (it.class == Class::Data && usual - it.size > 16))
        };
        self.round.files.iter().find(is_cut).map(|(path, _)| Doubt::Short(path.clone()))
    }

    /// What is wrong with one of these files.
    pub fn flaw(&mut self, files: &BTreeMap<String, Written>, moment: Moment) -> Option<Doubt> {
        let place = self.place.clone();
        let is_settled = self.quiet() >= self.settle;
        place.with_rights(|| {
            files.iter().find_map(|(path, written)| {
                let node = self.now.tree.get(path)?;
                let trace = self.traces.get_mut(path).filter(|_| node.stamp().is_some())?;
                let file = place.path.join(path);
                let is_read = files.len() <= READ_MAX || written.size >= LARGE;
                let is_torn = *trace.is_torn.get_or_insert_with(|| is_read && is_torn(&file, written.size));
                // A database stays open, and is consistent between two changes.
                let is_idle = is_database(path) && is_settled;
                let is_after_stop = self.stopped_ms.is_some_and(|at| written.last_ms >= at + SIGNAL_MS);
                let is_sure = match (trace.used, moment) {
                    (Use::Closed, _) | (_, Moment::Done) | (Use::Unknown, Moment::Stopped) => true,
                    (Use::Open, _) if is_idle => true,
                    (Use::Open, Moment::Stopped) if is_after_stop => true,
                    (Use::Open, Moment::Running { .. }) => return Some(Doubt::Open(path.clone())),
                    (Use::Unknown, Moment::Running { .. }) => false,
                    (used, _) => {
                        let usual = self.history.usual_size(&written.role).filter(|_| !trace.has_old_end);
                        let was_killed = matches!(moment, Moment::Cut { was_killed: true, .. });
                        let is_text = written.class != Class::Data && written.size > 0;
                        // No look has seen the task run, and nothing tells how large the file is.
                        let is_old = usual.is_none() && is_settled;
                        let is_likely = used != Use::Open && (trace.is_renamed || is_text || is_old);
                        is_likely || torn::is_whole(&file, usual.filter(|_| used != Use::Open), was_killed)
                    }
                };
                match trace.used {
                    _ if is_torn => Some(Doubt::Torn(path.clone())),
                    _ if is_sure => None,
                    Use::Open => Some(Doubt::Open(path.clone())),
                    _ => Some(Doubt::Recent(path.clone())),
                }
            })
        })
    }

    /// What the known formats of directories say about that of the last file.
    fn format(&self) -> Format {
        let Some((last, _)) = self.round.last() else { return Format::Unknown };
        let dir = parent(last);
        let has =
            |name: &str| self.round.files.keys().any(|path| parent(path) == dir && name_of(path) == name);
        // Only rank 0 writes the list of the parts of `torch.distributed.checkpoint`, after all others.
        if last.ends_with(".distcp") && self.rank == 0 && !has(".metadata") {
            return Format::Lacks(".metadata");
        }
        if has(".metadata") || has("trainer_state.json") {
            return Format::Whole;
        }
        if self.rank > 0 && name_of(last).starts_with("rng_state_") {
            return Format::Part;
        }
        let beside = self.round.files.keys().filter(|path| parent(path) == dir);
        let entry = |path: &String| Entry { path: name_of(path).to_owned(), kind: Kind::Dir { mode: 0 } };
        match formats::whole(dir, &beside.map(entry).collect::<Vec<_>>()) {
            Whole::No | Whole::Lacks => Format::Lacks("trainer_state.json"),
            Whole::Perhaps => Format::Perhaps,
            Whole::Yes => Format::Unknown,
        }
    }
}

/// Whether a directory has the last file of its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Whole,
    Lacks(&'static str),
    /// Some programs write nothing more.
    Perhaps,
    /// It ends as the part of a rank above 0 does with the `Trainer`. Such a rank prints nothing.
    Part,
    Unknown,
}

/// Whether the format of a file shows that its end is missing.
fn is_torn(file: &Path, size: u64) -> bool {
    match file.extension().and_then(|extension| extension.to_str()) {
        // It consists of several archives and other objects.
        Some("distcp") => false,
        Some("pkl" | "pickle") if torn::extent(file, UNIX_EPOCH) == Some(Extent::Cut) => true,
        // Python writes `NaN`, so a parser would refuse whole files.
        Some("json") if size <= JSON_MAX => std::fs::read(file).is_ok_and(|text| {
            let text = text.trim_ascii();
            matches!(text.first(), Some(b'{' | b'[')) && !matches!(text.last(), Some(b'}' | b']'))
        }),
        _ => {
            torn::is_torn(file, None, torn::Save { since: UNIX_EPOCH, stopped: None, settle: Duration::ZERO })
        }
    }
}
