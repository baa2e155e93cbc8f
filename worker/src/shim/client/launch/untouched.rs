//! Checks whether an attempt has left its directories as it got them.
//!
//! A reused directory usually stays empty for thousands of attempts. Each new entry changes its
//! ctime, which no task can set, so one look at the ctime replaces reading the directory again.

use super::{AttemptDirs, ROOT_MODE};
use crate::usage::METRICS_FILE;
use muster_isolation::ROOM;
use rustix::fs::{AtFlags, FsWord, Mode, OFlags, RawDir, Stat};
use std::collections::BTreeSet;
use std::fs::File;
use std::mem::MaybeUninit;
use std::os::unix::fs::MetadataExt;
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

/// Maximum space of an empty entry of a sandbox, in blocks of 512 bytes. On ext4, a directory keeps the size that
/// its removed files gave it, which would count against the disk limit of the next attempt.
const BLOCKS_MAX: u8 = 64;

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
        let Some((root, top)) = open_with_entries(&dirs.root, 3) else { return false };
        // A task may have changed the modes of its directories, and the next task must not inherit them. The
        // three have the same one, which depends on the umask.
        let mut first_mode = None;
        top.st_mode & 0o777 == ROOT_MODE
            && [&dirs.scratch, &dirs.out, &dirs.ckpt].into_iter().all(|dir| {
                let Some(name) = dir.file_name() else { return false };
                rustix::fs::statat(&root, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|found| {
                    found.st_mode & (libc::S_IFMT | 0o700) == libc::S_IFDIR | 0o700
                        && *first_mode.get_or_insert(found.st_mode) == found.st_mode
                        && self.holds(&found, now, || is_empty(dir))
                })
            })
    }

    /// The same for the set of a sandbox, which also has the file of metrics, a home directory and `/tmp`. The task
    /// cannot change its other entries.
    pub fn is_untouched_sandbox(&self, dirs: &AttemptDirs, now: SystemTime) -> bool {
        let Some((root, top)) = open_with_entries(&dirs.root, 5) else { return false };
        let Some((room, _)) = open_with_entries(&dirs.root.join(ROOM), 5) else { return false };
        let is_clean = |parent: &File, path: &Path, mode: u32, check: &dyn Fn(&Path) -> bool| {
            let Some(name) = path.file_name() else { return false };
            rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|found| {
                found.st_mode == mode
                    && i128::from(found.st_blocks) <= i128::from(BLOCKS_MAX)
                    && self.holds(&found, now, || check(path) && has_no_attributes(path))
            })
        };
        let private = libc::S_IFDIR | 0o700;
        let is_unused = |tmp: &Path| has_only_mount_points(tmp, top.st_uid);
        [&dirs.scratch, &dirs.out, &dirs.ckpt]
            .into_iter()
            .all(|dir| is_clean(&root, dir.as_path(), private, &is_empty))
            && is_clean(&room, &dirs.root.join(ROOM).join("home"), private, &is_empty)
            && is_clean(&room, &dirs.root.join(ROOM).join("tmp"), libc::S_IFDIR | 0o1777, &is_unused)
            && is_clean(&root, &dirs.root.join(METRICS_FILE), libc::S_IFREG | 0o600, &is_empty_file)
    }

    /// Whether `check` finds an entry empty, or has done so since its last change.
    fn holds(&self, found: &Stat, now: SystemTime, check: impl FnOnce() -> bool) -> bool {
        let known = || self.0.as_ref().map(|known| known.lock().unwrap_or_else(PoisonError::into_inner));
        let stamp = (found.st_dev, found.st_ino, found.st_ctime, i128::from(found.st_ctime_nsec));
        if known().is_some_and(|known| known.contains(&stamp)) {
            return true;
        }
        let is_empty = check();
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

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}

fn is_empty_file(file: &Path) -> bool {
    file.symlink_metadata().is_ok_and(|found| found.size() == 0 && found.nlink() == 1)
}

/// Whether `/tmp` of a sandbox has only the directories that lead to its mounts. They belong to the user of the
/// `worker`, so the task can neither fill nor replace them.
fn has_only_mount_points(tmp: &Path, worker: u32) -> bool {
    let Ok(mut entries) = std::fs::read_dir(tmp) else { return false };
    entries.all(|entry| {
        let found = entry.and_then(|entry| entry.metadata());
        found.is_ok_and(|found| found.uid() == worker && found.mode() == libc::S_IFDIR | 0o755)
    })
}

/// Whether an entry has no extended attribute that a task can set, such as an access control list.
fn has_no_attributes(path: &Path) -> bool {
    let mut names = [0u8; 256];
    match rustix::fs::llistxattr(path, &mut names[..]) {
        Ok(length) => names[..length]
            .split(|byte| *byte == 0)
            .all(|name| name.is_empty() || name.starts_with(b"security.")),
        Err(error) => error == rustix::io::Errno::OPNOTSUPP,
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

/// The directory `root` and its status, if it has exactly `expected` entries. It is always read, because
/// renaming it for the next attempt changes its ctime.
fn open_with_entries(root: &Path, expected: usize) -> Option<(File, Stat)> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = File::from(rustix::fs::open(root, flags, Mode::empty()).ok()?);
    let mut buffer = [MaybeUninit::<u8>::uninit(); 1024];
    let mut entries = RawDir::new(&dir, &mut buffer);
    let mut count = 0;
    while let Some(entry) = entries.next() {
        count += usize::from(!matches!(entry.ok()?.file_name().to_bytes(), b"." | b".."));
        if count > expected {
            return None;
        }
    }
    let status = rustix::fs::fstat(&dir).ok()?;
    (count == expected).then_some((dir, status))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_isolation::{Account, IsolationConfig, Isolator, Level, Task};
    use std::os::unix::fs::PermissionsExt;

    fn attempt(top: &Path, token: u64) -> AttemptDirs {
        let dirs = AttemptDirs::below(top, token);
        for dir in [&dirs.scratch, &dirs.out, &dirs.ckpt] {
            std::fs::create_dir_all(dir).unwrap();
        }
        std::fs::set_permissions(&dirs.root, std::fs::Permissions::from_mode(ROOT_MODE)).unwrap();
        dirs
    }

    /// The set of a sandbox, for the user of this test.
    fn sandboxed(top: &Path) -> AttemptDirs {
        let dirs = attempt(top, 1);
        let uid = rustix::process::geteuid().as_raw();
        let gid = rustix::process::getegid().as_raw();
        let account = Account {
            name: "muster-7".into(),
            uid,
            gid,
            groups: vec![],
            home: None,
            shell: "/bin/sh".into(),
        };
        let own = [dirs.scratch.clone(), dirs.out.clone(), dirs.ckpt.clone()];
        let task = Task {
            root: &dirs.root,
            dirs: &own,
            memory: 0,
            disk: 0,
            is_gang: false,
            has_mps: false,
            secrets: None,
            extra_disk: 0,
        };
        let isolator = Isolator::new(Level::Sandbox, IsolationConfig::default(), top, None, false);
        isolator.isolate(&task, &account).unwrap();
        crate::usage::give_metrics_file(&dirs.root, uid, gid).unwrap();
        dirs
    }

    #[test]
    fn untouched_sandbox_shows_a_file_in_each_place() {
        for name in [
            "scratch/a",
            "out/a",
            "ckpt/a",
            "room/home/.a",
            "room/tmp/a",
            "room/a",
            "stdout.log",
            METRICS_FILE,
        ] {
            let top = tempfile::tempdir().unwrap();
            let dirs = sandboxed(top.path());
            let empties = Empties::below(top.path());
            assert!(empties.is_untouched_sandbox(&dirs, SystemTime::now()), "{name}");
            assert!(!empties.is_untouched(&dirs, SystemTime::now()), "no other job gets it");
            std::fs::write(dirs.root.join(name), "x").unwrap();
            assert!(!empties.is_untouched_sandbox(&dirs, SystemTime::now()), "{name}");
        }
    }

    #[test]
    fn untouched_sandbox_has_no_empty_entry_that_uses_space() {
        let top = tempfile::tempdir().unwrap();
        let dirs = sandboxed(top.path());
        let metrics = File::options().write(true).open(dirs.root.join(METRICS_FILE)).unwrap();
        let reserved = rustix::fs::fallocate(&metrics, rustix::fs::FallocateFlags::KEEP_SIZE, 0, 1 << 20);
        if reserved.is_err() || metrics.metadata().unwrap().blocks() < 2_048 {
            muster_skip::skip("this file system cannot reserve space");
            return;
        }
        assert!(!Empties::below(top.path()).is_untouched_sandbox(&dirs, SystemTime::now()));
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
        let changes: [fn(&AttemptDirs); 6] = [
            |dirs| std::fs::set_permissions(&dirs.root, std::fs::Permissions::from_mode(0o701)).unwrap(),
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
        let all: Vec<AttemptDirs> = (0..6).map(|token| attempt(top.path(), token)).collect();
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
