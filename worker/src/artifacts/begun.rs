//! Finds the outputs that a running program has begun outside `checkpoint.dir`. Before cluster version 7, a
//! resume does not bring them back.

use super::plain;
use crate::shim::client::AttemptDirs;
use muster_host::task_paths::placed_at;
use muster_isolation::with_rights_of;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use walkdir::{DirEntry, WalkDir};

/// One bit for each of the `outputs` (name, path) that has bytes outside the folder `dir`. Blocks.
pub(crate) fn outputs(dirs: &AttemptDirs, dir: &str, outputs: &[(String, String)]) -> u64 {
    let start = dirs.start();
    let placed = placed_at(&dirs.root);
    with_rights_of(&dirs.out, || {
        let Ok(root) = dirs.root.canonicalize() else { return 0 };
        let folder = start.join(dir).canonicalize().ok();
        let counts = |entry: &DirEntry| {
            let name = entry.file_name().to_string_lossy();
            let is_cache = entry.depth() > 0 && (name.starts_with('.') || name == "__pycache__");
            !is_cache && folder.as_ref().is_none_or(|folder| !entry.path().starts_with(folder))
        };
        // An empty file is no beginning: `>` in a shell creates the file of a program that only prints at its end.
        let is_written = |found: Metadata| {
            found.is_file() && found.size() > 0 && (found.ctime(), found.ctime_nsec()) >= placed
        };
        let has_bytes = |top: &Path, path: &str| {
            // What a link reaches outside the attempt stays there.
            let real = top.join(plain(path)).canonicalize().ok().filter(|real| real.starts_with(&root));
            let Some(real) = real else { return false };
            let entries = WalkDir::new(real).into_iter().filter_entry(counts).flatten();
            entries.filter_map(|entry| entry.metadata().ok()).any(is_written)
        };
        let mut bits = 0_u64;
        for (bit, (_, path)) in (0..u64::BITS).zip(outputs) {
            bits |= u64::from(has_bytes(&dirs.out, path) || has_bytes(&start, path)) << bit;
        }
        bits
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn begun_output_has_bytes_outside_the_checkpoint_folder() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 1);
        std::fs::create_dir_all(dirs.scratch.join("runs/saves")).unwrap();
        std::fs::create_dir_all(&dirs.out).unwrap();
        for file in
            [dirs.out.join("a.csv"), dirs.scratch.join("b.csv"), dirs.scratch.join("runs/saves/c.csv")]
        {
            std::fs::write(file, "1").unwrap();
        }
        std::fs::write(dirs.out.join("empty"), "").unwrap();
        std::os::unix::fs::symlink(dirs.scratch.join("runs/saves"), dirs.out.join("link")).unwrap();
        let paths = ["a.csv", "later", "b.csv", "runs", "runs/saves/c.csv", "empty", "link"];
        let declared = paths.map(|path| (String::new(), path.to_owned()));
        assert_eq!(outputs(&dirs, "runs/saves", &declared), 0b101);
    }
}
