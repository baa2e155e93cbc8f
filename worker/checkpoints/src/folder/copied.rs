//! Recognizes copies of the checkpoint from which an attempt with `checkpoint.watch` resumed. Many programs copy it
//! to the place where they save, which is no progress. Everything here blocks.

use crate::known::sample;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Size of the pieces that are compared.
const PIECE: usize = 1 << 20;

/// A file of a save, and the one with its name in the resumed checkpoint.
pub(super) struct FilePair {
    pub own: PathBuf,
    pub resumed: PathBuf,
    pub size: u64,
}

/// Whether all files have the content of the resumed ones. Other content usually differs in a few pieces, also if
/// some files never change. A file that cannot be read counts as new.
pub(super) fn are_copies(files: &[FilePair]) -> bool {
    !files.is_empty()
        && files
            .iter()
            .all(|it| it.resumed.metadata().is_ok_and(|found| found.is_file() && found.len() == it.size))
        && files.iter().all(|it| are_alike(&it.own, &it.resumed, it.size).unwrap_or(false))
        && files.iter().all(|it| are_same(&it.own, &it.resumed).unwrap_or(false))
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
