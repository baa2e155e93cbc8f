//! Recognizes copies of the checkpoint from which the attempt resumed. Many programs copy it to the
//! place where they save, which is no progress.

use super::names::since_1970;
use crate::known::sample;
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Size of the pieces that are compared.
const PIECE: usize = 1 << 20;

/// Whether all `files` of a checkpoint are in the directory `resumed`, with the same content. They
/// have a path below `dir`, a path in the checkpoint, and a size. Blocks. Other content usually
/// differs in a few pieces, also if some files never change.
pub fn has_all(resumed: &Path, dir: &Path, files: &[(String, String, u64)]) -> bool {
    let has_size = |(_, name, size): &(String, String, u64)| {
        resumed.join(name).metadata().is_ok_and(|found| found.is_file() && found.len() == *size)
    };
    let is_alike = |(path, name, size): &(String, String, u64)| {
        are_alike(&dir.join(path), &resumed.join(name), *size).unwrap_or(false)
    };
    let is_same = |(path, name, _): &(String, String, u64)| {
        are_same(&dir.join(path), &resumed.join(name)).unwrap_or(false)
    };
    !files.is_empty() && files.iter().all(has_size) && files.iter().all(is_alike) && files.iter().all(is_same)
}

/// The names of all files in the directory `resumed`, relative to it, and their sizes. Blocks.
pub fn names(resumed: &Path) -> Vec<(String, u64)> {
    let entries = walkdir::WalkDir::new(resumed).min_depth(1).into_iter().flatten();
    let name = |entry: walkdir::DirEntry| {
        let size = entry.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
        Some((entry.path().strip_prefix(resumed).ok()?.to_str()?.to_owned(), size))
    };
    entries.filter_map(name).collect()
}

/// When the program wrote these files in the directory `resumed`. Those that were stored without their
/// times are left out. Blocks.
pub fn written(resumed: &Path, files: &[(String, u64)]) -> BTreeMap<String, Modified> {
    let at = |(name, _): &(String, u64)| {
        let found = resumed.join(name).metadata().ok()?;
        let modified = found.modified().ok()?;
        // The download has created the file later, and has set its time back.
        let is_known = found.created().is_ok_and(|created| modified < created);
        Some((name.clone(), since_1970(modified).filter(|_| is_known)?))
    };
    files.iter().filter_map(at).collect()
}

/// Whether some pieces of a file and of the `resumed` one are equal. If they are the same file, the
/// program may have saved through a link. The time of a downloaded file is that of the stored one.
fn are_alike(path: &Path, resumed: &Path, size: u64) -> io::Result<bool> {
    let (own, resumed) = (File::open(path)?, File::open(resumed)?);
    let (found, first) = (own.metadata()?, resumed.metadata()?);
    let is_linked = (found.dev(), found.ino()) == (first.dev(), first.ino());
    if is_linked && first.modified()? > first.created()? {
        return Ok(false);
    }
    Ok(sample(&own, size)? == sample(&resumed, size)?)
}

fn are_same(a: &Path, b: &Path) -> io::Result<bool> {
    let (mut a, mut b) = (BufReader::new(File::open(a)?), BufReader::new(File::open(b)?));
    let (mut left, mut right) = (Vec::new(), Vec::new());
    loop {
        left.clear();
        right.clear();
        let read = a.by_ref().take(PIECE as u64).read_to_end(&mut left)?;
        b.by_ref().take(PIECE as u64).read_to_end(&mut right)?;
        if left != right {
            return Ok(false);
        }
        if read == 0 {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumed_checkpoint_is_recognized_by_its_bytes() {
        let top = tempfile::tempdir().unwrap();
        let (resumed, copy) = (top.path().join("resume"), top.path().join("checkpoint-5"));
        for dir in [&resumed, &copy] {
            std::fs::create_dir(dir).unwrap();
            std::fs::write(dir.join("model"), vec![7; PIECE + 1]).unwrap();
        }
        let file = |name: &str, size| (format!("checkpoint-5/{name}"), name.to_owned(), size);
        let files = [file("model", PIECE as u64 + 1)];
        assert!(has_all(&resumed, top.path(), &files));
        let more = [files[0].clone(), file("optimizer", 1)];
        assert!(!has_all(&resumed, top.path(), &more) && !has_all(&resumed, top.path(), &[]));
        std::fs::write(copy.join("model"), [vec![7; PIECE], vec![8]].concat()).unwrap();
        assert!(!has_all(&resumed, top.path(), &files));
        std::os::unix::fs::symlink("model", resumed.join("last")).unwrap();
        assert_eq!(names(&resumed), [("model".to_owned(), PIECE as u64 + 1)]);
        // The program saves to a link to the resumed file.
        std::fs::remove_file(copy.join("model")).unwrap();
        std::fs::hard_link(resumed.join("model"), copy.join("model")).unwrap();
        let later = std::time::SystemTime::now() + std::time::Duration::from_secs(60);
        File::options().write(true).open(copy.join("model")).unwrap().set_modified(later).unwrap();
        assert!(!has_all(&resumed, top.path(), &files));
    }
}
