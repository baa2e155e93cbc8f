//! A program without saves whose progress is its results: rows that it appends to `pred.jsonl`, or files such
//! as `part-7.csv`. Beside a save, such files are logs. Everything here blocks.

use super::hold::open;
use super::judge::Moment;
use super::naming::Class;
use super::scan::name_of;
use super::trace::Use;
use super::tracker::Tracker;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// Time between two commits while the program runs. A file that has grown is uploaded whole.
pub(super) const PACE: Duration = Duration::from_secs(30);
const EXTENSIONS: [&str; 3] = ["csv", "tsv", "jsonl"];
/// Words in the paths of tables that report on a training, which is yet to make its first save.
const REPORTS: [&str; 10] =
    ["log", "logs", "metrics", "loss", "losses", "history", "progress", "monitor", "events", "wandb"];
const SHARDS: [&str; 4] = ["part", "shard", "chunk", "batch"];
/// The end of a line is searched in pieces of this size, bytes.
const PIECE: u64 = 64 << 10;

/// What a checkpoint has of one result file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Portion {
    /// The version that the look with this number has found.
    Version(u64),
    /// This many bytes of a file that only grows.
    Beginning(u64),
    /// The program would take half a shard for a finished one.
    Nothing,
}

/// The result files that the attempt has written.
pub(super) type Portions = BTreeMap<String, Portion>;

pub(super) fn is_result(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    path.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension))
        && !path.split(|c: char| !c.is_alphabetic()).any(|word| REPORTS.contains(&word))
}

/// Whether the name counts the file as one of many.
fn is_shard(path: &str) -> bool {
    name_of(path).to_ascii_lowercase().split(|c: char| !c.is_alphanumeric()).any(|word| {
        let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
        letters.len() < word.len() && (letters.is_empty() || SHARDS.contains(&letters))
    })
}

/// The size of the whole lines in the first `size` bytes.
fn whole_lines(path: &Path, size: u64) -> io::Result<u64> {
    let file = open(path)?;
    let mut end = size;
    while end > 0 {
        let start = end.saturating_sub(PIECE);
        let mut piece = vec![0; (end - start) as usize];
        file.read_exact_at(&mut piece, start)?;
        if let Some(at) = piece.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

impl Tracker {
    /// Whether the program has written results, and nothing that could be a save.
    pub fn has_only_results(&self) -> bool {
        let mut files = self.now.tree.iter().filter(|(_, node)| node.stamp().is_some());
        // The ranks of a gang could not tell which of their results belong together.
        self.place.ranks == 1
            && !self.place.is_shared
            && !self.naming.has_watch()
            && self.history.is_empty()
            && self.traces.keys().any(|path| is_result(path))
            && files.all(|(path, _)| !matches!(self.naming.class(path, false), Class::Data | Class::Text))
    }

    /// What can be committed now. `None` if that is nothing, or if a file is between two versions.
    pub fn portions(&self, moment: Moment) -> Option<Portions> {
        let written = self.traces.iter().filter(|(path, _)| is_result(path));
        let newest = written.clone().map(|(_, trace)| trace.look).max()?;
        let mut portions = Portions::new();
        for (path, trace) in written {
            let Some(stamp) = self.now.tree.get(path).and_then(|node| node.stamp()) else { continue };
            let lines =
                || self.place.with_rights(|| whole_lines(&self.place.path.join(path), stamp.size)).ok();
            let is_finished = match (trace.used, moment) {
                // A look may have come between the death of the writer and the news of it.
                (Use::Closed, Moment::Cut { .. }) if trace.look == newest => {
                    stamp.size > 0 && lines()? == stamp.size
                }
                (Use::Closed, _) | (_, Moment::Done) | (Use::Unknown, Moment::Stopped) => true,
                _ => false,
            };
            let restored = self.start.get(path).copied().flatten();
            let is_rewritten = trace.is_rewritten || restored.is_some_and(|old| old.size > stamp.size);
            let was_held =
                restored.is_some() || self.results.get(path).is_some_and(|it| *it != Portion::Nothing);
            let portion = match (is_finished, is_rewritten) {
                (false, true) => return None,
                (false, false) if is_shard(path) && !was_held => Portion::Nothing,
                (false, false) => Portion::Beginning(lines()?),
                (true, false) if !is_shard(path) => Portion::Beginning(stamp.size),
                (true, _) => Portion::Version(trace.look),
            };
            portions.insert(path.clone(), portion);
        }
        let has_rows = portions.values().any(|it| !matches!(it, Portion::Nothing | Portion::Beginning(0)));
        has_rows.then_some(portions)
    }

    /// Whether the last hold of results has all that the folder has.
    pub fn has_all_results(&self) -> bool {
        let is_all = |(path, portion): (&String, &Portion)| match portion {
            Portion::Version(_) => true,
            Portion::Beginning(size) => self.now.tree.get(path).is_some_and(|node| node.size() == *size),
            Portion::Nothing => false,
        };
        self.temporary.is_none() && self.results.iter().all(is_all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_names_tell_results_from_reports_and_shards_from_growing_files() {
        for (path, result, shard) in [
            ("pred.jsonl", true, false),
            ("run-1/gpt4.jsonl", true, false),
            ("part-7.csv", true, true),
            ("chunk7.tsv", true, true),
            ("train.log", false, false),
            ("version_0/metrics.csv", false, false),
        ] {
            assert_eq!((is_result(path), is_shard(path)), (result, shard), "{path}");
        }
    }

    #[test]
    fn folder_result_ends_with_its_last_whole_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pred.jsonl");
        let long = format!("1\n{}", "2".repeat(100_000));
        for (text, size) in [("", 0), ("1", 0), ("1\n2\n", 4), ("1\n2", 2), (long.as_str(), 2)] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(whole_lines(&file, text.len() as u64).unwrap(), size);
        }
    }
}
