//! Moves the directory of an attempt to the path of its index and back, for a task without a sandbox or a
//! container. A link would not do, because `getcwd` and `realpath` resolve it. Meanwhile `attempts/TOKEN` is
//! a link to the directory, so the worker never reaches the files of another attempt.

use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// The places whose attempts have no processes any more, each with the root of its attempt. It is locked
/// during each move. The workers of `muster dev` share it, as they share their places.
static VACANT: Mutex<BTreeMap<PathBuf, PathBuf>> = Mutex::new(BTreeMap::new());

/// Whether another attempt than that in `root` may have processes that use `place`.
pub fn is_taken(root: &Path, place: &Path) -> bool {
    let is_there = place.symlink_metadata().is_ok_and(|found| found.is_dir());
    is_there && !is_at(root, place) && !VACANT.lock().contains_key(place)
}

/// Records that the processes of the attempt in `root` have ended. Its directory stays at its place while its
/// results are stored, because its links lead there. If the next attempt comes earlier, as after the loss of a
/// worker, the log has given up these results.
pub fn vacate(root: &Path) {
    let mut vacant = VACANT.lock();
    if let Ok(place) = fs::read_link(root) {
        vacant.insert(place, root.to_owned());
    }
}

fn is_at(root: &Path, place: &Path) -> bool {
    fs::read_link(root).is_ok_and(|to| to == place)
}

/// Moves the directory `root` to `place`.
///
/// # Errors
/// `AlreadyExists` if another attempt is there, and errors of the file system.
pub fn move_out(root: &Path, place: &Path) -> io::Result<()> {
    let mut vacant = VACANT.lock();
    if let Some(earlier) = vacant.remove(place) {
        restore(&earlier, place)?;
    }
    // The link names itself until it changes places with the directory.
    match symlink(place, place) {
        // A crash has left it.
        Err(_) if place.is_symlink() => {}
        // The launch is repeated.
        Err(_) if is_at(root, place) => return Ok(()),
        made => made?,
    }
    exchange(root, place, place).inspect_err(|_| drop(fs::remove_file(place)))
}

/// Undoes [`move_out`], if the directory was moved.
///
/// # Errors
/// Errors of the file system.
pub fn move_back(root: &Path) -> io::Result<()> {
    let mut vacant = VACANT.lock();
    let Ok(place) = fs::read_link(root) else { return Ok(()) };
    vacant.remove(&place);
    restore(root, &place)
}

fn restore(root: &Path, place: &Path) -> io::Result<()> {
    match exchange(place, root, place) {
        // The task has removed its directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::remove_file(root),
        exchanged => exchanged.and_then(|()| fs::remove_file(place)),
    }
}

/// Exchanges a directory and a `link` that has the text `to`. Readers of the logs see no moment without them.
fn exchange(dir: &Path, link: &Path, to: &Path) -> io::Result<()> {
    let swap = || renameat_with(CWD, dir, CWD, link, RenameFlags::EXCHANGE);
    match swap() {
        // A view follows the directory on which it is mounted.
        Err(Errno::BUSY) => muster_host::views::beneath(dir, || Ok(swap()?)),
        // NFS and ZFS before 2.2 need three steps.
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
            fs::remove_file(link)?;
            fs::rename(dir, link)?;
            symlink(to, dir)
        }
        exchanged => Ok(exchanged?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_directory_belongs_to_one_attempt_at_a_time() {
        let top = tempfile::tempdir().unwrap();
        let [first, second, place] = ["7", "8", "1.0.0"].map(|name| top.path().join(name));
        for root in [&first, &second] {
            fs::create_dir(root).unwrap();
        }
        move_out(&first, &place).unwrap();
        move_out(&first, &place).unwrap();
        fs::write(place.join("model"), "").unwrap();
        assert!(!place.is_symlink() && first.join("model").exists());
        assert!(is_taken(&second, &place) && !is_taken(&first, &place));
        assert_eq!(move_out(&second, &place).unwrap_err().kind(), io::ErrorKind::AlreadyExists);

        move_back(&first).unwrap();
        // As after a crash in the middle of a move.
        symlink(&place, &place).unwrap();
        move_out(&first, &place).unwrap();
        vacate(&first);
        assert!(!is_taken(&second, &place));
        move_out(&second, &place).unwrap();
        move_back(&first).unwrap();
        assert!(!first.is_symlink() && first.join("model").exists());
        assert!(place.is_dir() && !place.join("model").exists());

        fs::remove_dir(&place).unwrap();
        move_back(&second).unwrap();
        assert!(!second.is_symlink());
    }
}
