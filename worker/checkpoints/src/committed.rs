//! `attempts/TOKEN/committed`: the committed paths, each with a digest that identifies its content,
//! and the step.
//!
//! After the end of the attempt, everything else in the checkpoint directory is kept on the worker.
//! A restarted agent also learns from this file what its watch has committed. If a line is missing,
//! files are kept or committed again.

use crate::listing::{Entry, Kind, Listing};
use crate::manifest::sha256;
use muster_blobs::Warning;
use muster_host::replace::replace;
use muster_model::jobs::checkpoint::Sha256;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;

/// The name of the file. Paths, digests and steps are separated by zero bytes.
pub const FILE: &str = "committed";

/// The file is shortened if it is longer than this, bytes. Each checkpoint with thousands of files
/// adds a megabyte to it.
const LONG: u64 = 16 << 20;

/// Identifies the files by their names, inodes, sizes and times. Nothing is read.
pub fn mark(entries: &[Entry]) -> Sha256 {
    let mut text = String::new();
    for Entry { path, kind } in entries {
        // Writing to a string never fails.
        let _ = match kind {
            Kind::Dir { .. } => write!(text, "{path}\0dir\0"),
            Kind::File { stamp, .. } => {
                let (seconds, nanos) = stamp.modified;
                write!(text, "{path}\0{}\0{}\0{seconds}.{nanos}\0", stamp.ino, stamp.size)
            }
            Kind::Link { to } => write!(text, "{path}\0link\0{to}\0"),
        };
    }
    sha256(text.as_bytes())
}

/// Identifies the content of `path` in the checkpoint directory `dir`. `None` if it cannot be read, or
/// has files that no checkpoint can contain.
pub fn content(dir: &Path, path: &str) -> Option<Sha256> {
    let listing = Listing::of(dir, Path::new(path)).ok()?;
    (!listing.warnings.iter().any(Warning::is_loss)).then(|| mark(&listing.entries))
}

/// Records that the content of `path` is a part of the committed step. `root`: the directory of the
/// attempt.
pub fn record(root: &Path, path: &str, mark: Sha256, step: u64) {
    record_all(root, &[(path.to_owned(), mark)], step);
}

/// Records all parts of the committed step.
pub fn record_all(root: &Path, parts: &[(String, Sha256)], step: u64) {
    let file = root.join(FILE);
    if file.metadata().is_ok_and(|found| found.len() > LONG) {
        shorten(root, &file);
    }
    let text: String = parts.iter().map(|(path, mark)| format!("{path}\0{mark}\0{step}\0")).collect();
    let written = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&file)
        .and_then(|mut file| file.write_all(text.as_bytes()));
    if let Err(error) = written {
        tracing::warn!(path = %file.display(), %error,
            "cannot record a committed checkpoint; its files may be kept on the worker too");
    }
}

/// Removes all records but the last one of each path.
fn shorten(root: &Path, file: &Path) {
    let rows = rows(root).into_iter().map(|(path, digest, step)| (path, (digest, step)));
    let last: BTreeMap<String, (String, u64)> = rows.collect();
    let text: String =
        last.iter().map(|(path, (digest, step))| format!("{path}\0{digest}\0{step}\0")).collect();

    // If this fails, the file only stays long.
    let _ = replace(file, text);
}

/// The committed paths and the digests of their last committed content.
pub fn read(root: &Path) -> BTreeMap<String, String> {
    rows(root).into_iter().map(|(path, digest, _)| (path, digest)).collect()
}

/// Forgets the paths that are in none of the newest `keep` checkpoints, so that their files are
/// kept on the worker. Some programs save their best model only once.
pub fn forget_older(root: &Path, keep: u32) {
    let rows = rows(root);
    let steps: BTreeSet<u64> = rows.iter().map(|(_, _, step)| *step).collect();
    let Some(oldest) = steps.into_iter().rev().nth(keep.max(1) as usize - 1) else { return };
    let newest: BTreeMap<&str, u64> = rows.iter().map(|(path, _, step)| (path.as_str(), *step)).collect();
    // Each write to a long file reads all of it, so there is only one for each step.
    let mut forgotten: BTreeMap<u64, Vec<(String, Sha256)>> = BTreeMap::new();
    for (path, step) in newest.into_iter().filter(|(_, step)| *step < oldest) {
        // No content has this digest.
        forgotten.entry(step).or_default().push((path.to_owned(), Sha256::default()));
    }
    for (step, parts) in forgotten {
        record_all(root, &parts, step);
    }
}

/// All records, the oldest first.
fn rows(root: &Path) -> Vec<(String, String, u64)> {
    let text = std::fs::read_to_string(root.join(FILE)).unwrap_or_default();
    let fields: Vec<&str> = text.split('\0').collect();
    let row = |row: &[&str; 3]| Some((row[0].to_owned(), row[1].to_owned(), row[2].parse::<u64>().ok()?));
    fields.as_chunks().0.iter().filter_map(row).collect()
}

/// The committed paths whose content has not changed since. `dir`: the checkpoint directory.
pub fn unchanged(root: &Path, dir: &Path) -> Vec<String> {
    let is_same = |(path, digest): &(String, String)| {
        content(dir, path).is_some_and(|content| content.to_string() == *digest)
    };
    read(root).into_iter().filter(is_same).map(|(path, _)| path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn committed_paths_are_listed_until_their_content_changes() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("ckpt");
        std::fs::create_dir_all(dir.join("step-5")).unwrap();
        std::fs::write(dir.join("step-5/model"), "m").unwrap();
        std::fs::write(dir.join("last.pt"), "one").unwrap();
        assert!(unchanged(top.path(), &dir).is_empty());
        for path in ["step-5", "last.pt"] {
            record(top.path(), path, content(&dir, path).unwrap(), 5);
        }
        assert_eq!(unchanged(top.path(), &dir), ["last.pt", "step-5"]);
        std::fs::write(dir.join("step-5/optimizer"), "o").unwrap();
        assert_eq!(unchanged(top.path(), &dir), ["last.pt"]);
        std::fs::write(dir.join("last.pt"), "longer").unwrap();
        assert!(unchanged(top.path(), &dir).is_empty());
    }

    #[test]
    fn committed_paths_are_forgotten_with_their_checkpoints() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("ckpt");
        std::fs::create_dir(&dir).unwrap();
        // `best.pt` is a part of all of them.
        for step in [10, 20, 30] {
            let own = format!("{step}.pt");
            for path in ["best.pt", &own] {
                std::fs::write(dir.join(path), "weights").unwrap();
                record(top.path(), path, content(&dir, path).unwrap(), step);
            }
        }
        forget_older(top.path(), 3);
        assert_eq!(unchanged(top.path(), &dir), ["10.pt", "20.pt", "30.pt", "best.pt"]);
        for _ in 0..2 {
            forget_older(top.path(), 2);
            assert_eq!(unchanged(top.path(), &dir), ["20.pt", "30.pt", "best.pt"]);
        }
    }

    #[test]
    fn committed_paths_stay_few_if_many_are_committed_each_time() {
        let top = tempfile::tempdir().unwrap();
        let parts: Vec<_> = (0..10_000).map(|n| (format!("{n}.npy"), Sha256::default())).collect();
        for step in 1..=40 {
            record_all(top.path(), &parts, step);
        }
        assert!(top.path().join(FILE).metadata().unwrap().len() < LONG + (1 << 20));
        record(top.path(), "7.npy", sha256(b"new"), 41);
        let read = read(top.path());
        assert_eq!((read.len(), &read["7.npy"]), (10_000, &sha256(b"new").to_string()));
    }

    #[test]
    fn committed_path_with_a_file_that_is_not_stored_is_not_listed() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("ckpt");
        std::fs::create_dir_all(dir.join("step-5")).unwrap();
        std::fs::write(dir.join("step-5/model"), "m").unwrap();
        record(top.path(), "step-5", content(&dir, "step-5").unwrap(), 5);
        assert_eq!(unchanged(top.path(), &dir), ["step-5"]);
        std::fs::write(dir.join("step-5").join(OsStr::from_bytes(b"odd\xff")), "o").unwrap();
        assert!(unchanged(top.path(), &dir).is_empty());
    }
}
