//! Checks whether an attempt has left its directories as it got them.
//!
//! A reused directory usually stays empty for thousands of attempts. Each new entry changes its
//! ctime, which no task can set, so one look at the ctime replaces reading the directory again.

use super::AttemptDirs;
use rustix::fs::{AtFlags, FsWord, Mode, OFlags, RawDir, Stat};
use std::collections::BTreeSet;
use std::fs::File;
use std::mem::MaybeUninit;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// ext4, XFS, Btrfs, ZFS, tmpfs and overlayfs, see statfs(2). Others may use the clock of another
/// machine, or keep no times for directories.
const KINDS: [FsWord; 6] = [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0x0102_1994, 0x794c_7630];
/// Two changes within one tick of the kernel's clock, at most 10 ms, can have the same time.
const SETTLED: Duration = Duration::from_millis(100);
/// The same for file systems that count whole seconds.
const SETTLED_COARSE: Duration = Duration::from_secs(2);
/// Removed directories are not forgotten one by one: all are forgotten at this number.
const KNOWN_MAX: usize = 8192;

/// Device, inode and ctime of a directory.
type Stamp = (u64, u64, i64, i128);

/// The directories that are known to be empty. The default knows none, and always reads them.
#[derive(Debug, Default)]
pub(super) struct Empties(Option<Mutex<BTreeSet<Stamp>>>);

impl Empties {
    /// For the directories below `top`.
    pub fn below(top: &Path) -> Self {
        let has_times = rustix::fs::statfs(top).is_ok_and(|found| KINDS.contains(&found.f_type));
        Self(has_times.then(Mutex::default))
    }

    /// Whether the set consists of exactly the three directories, and all are empty. `now` must not
    /// be later than the call.
    pub fn is_untouched(&self, dirs: &AttemptDirs, now: SystemTime) -> bool {
        let Some((root, mode)) = open_with_three_entries(&dirs.root) else { return false };
        [&dirs.scratch, &dirs.out, &dirs.ckpt].into_iter().all(|dir| {
            let Some(name) = dir.file_name() else { return false };
            // A task may have changed the modes of its directories, and the next task must not
            // inherit them.
            rustix::fs::statat(&root, name, AtFlags::SYMLINK_NOFOLLOW)
                .is_ok_and(|found| found.st_mode == mode && self.is_empty(dir, &found, now))
        })
    }

    fn is_empty(&self, dir: &Path, found: &Stat, now: SystemTime) -> bool {
        let known = || self.0.as_ref().map(|known| known.lock().unwrap_or_else(PoisonError::into_inner));
        let stamp = (found.st_dev, found.st_ino, found.st_ctime, i128::from(found.st_ctime_nsec));
        if known().is_some_and(|known| known.contains(&stamp)) {
            return true;
        }
        let is_empty = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
        if is_empty
            && is_settled(found, now)
            && let Some(mut known) = known()
        {
            if known.len() >= KNOWN_MAX {
                known.clear();
            }
            known.insert(stamp);
        }
        is_empty
    }
}

/// Whether each change after `now` gets another ctime.
fn is_settled(found: &Stat, now: SystemTime) -> bool {
    let (Ok(seconds), Ok(nanos)) = (u64::try_from(found.st_ctime), u32::try_from(found.st_ctime_nsec)) else {
        return false;
    };
    let settled = Duration::new(seconds, nanos) + if nanos == 0 { SETTLED_COARSE } else { SETTLED };
    now.duration_since(SystemTime::UNIX_EPOCH).is_ok_and(|now| now >= settled)
}

/// The directory `root` and its mode, if it has exactly three entries. It is always read, because
/// renaming it for the next attempt changes its ctime.
fn open_with_three_entries(root: &Path) -> Option<(File, u32)> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = File::from(rustix::fs::open(root, flags, Mode::empty()).ok()?);
    let mut buffer = [MaybeUninit::<u8>::uninit(); 1024];
    let mut entries = RawDir::new(&dir, &mut buffer);
    let mut count = 0;
    while let Some(entry) = entries.next() {
        count += usize::from(!matches!(entry.ok()?.file_name().to_bytes(), b"." | b".."));
        if count > 3 {
            return None;
        }
    }
    let mode = rustix::fs::fstat(&dir).ok()?.st_mode;
    (count == 3).then_some((dir, mode))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn attempt(top: &Path, token: u64) -> AttemptDirs {
        let dirs = AttemptDirs::below(top, token);
        for dir in [&dirs.scratch, &dirs.out, &dirs.ckpt] {
            std::fs::create_dir_all(dir).unwrap();
        }
        dirs
    }

    fn known(empties: &Empties) -> usize {
        empties.0.as_ref().unwrap().lock().unwrap().len()
    }

    #[test]
    fn untouched_directory_is_not_remembered_directly_after_a_change() {
        let (top, before) = (tempfile::tempdir().unwrap(), SystemTime::now());
        let (dirs, empties) = (attempt(top.path(), 1), Empties(Some(Mutex::default())));
        assert!(empties.is_untouched(&dirs, before));
        assert_eq!(known(&empties), 0);
        std::fs::write(dirs.out.join("data"), "").unwrap();
        assert!(!empties.is_untouched(&dirs, before));
    }

    #[test]
    fn untouched_directories_that_are_remembered_still_show_every_change() {
        let top = tempfile::tempdir().unwrap();
        let changes: [fn(&AttemptDirs); 5] = [
            |dirs| std::fs::write(dirs.scratch.join(".hidden"), "").unwrap(),
            |dirs| std::fs::write(dirs.root.join("beside"), "").unwrap(),
            |dirs| std::fs::rename(&dirs.ckpt, dirs.root.join("other")).unwrap(),
            |dirs| std::fs::set_permissions(&dirs.out, std::fs::Permissions::from_mode(0o1777)).unwrap(),
            |dirs| {
                let modified = std::fs::metadata(&dirs.out).unwrap().modified().unwrap();
                std::fs::write(dirs.out.join("data"), "").unwrap();
                File::open(&dirs.out).unwrap().set_modified(modified).unwrap();
            },
        ];
        let all: Vec<AttemptDirs> = (0..5).map(|token| attempt(top.path(), token)).collect();
        for (number, (dirs, change)) in all.iter().zip(changes).enumerate() {
            let empties = Empties(Some(Mutex::default()));
            while known(&empties) < 3 {
                assert!(empties.is_untouched(dirs, SystemTime::now()), "{number}");
            }
            change(dirs);
            assert!(!empties.is_untouched(dirs, SystemTime::now()), "{number}");
        }
    }
}
