//! The disk space of sandboxed attempts. The worker measures it and ends an attempt that uses too much,
//! because few file systems have quotas. An attempt can therefore exceed its limit for a moment.
//!
//! If the disk is almost full, the attempt that uses the most beyond its limit ends first. Otherwise,
//! all tasks of the worker would fail.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use muster_model::jobs::flaw::DiskShortage;
use walkdir::{DirEntry, WalkDir};

use crate::files::{DISK, ROOM};

/// Free disk space in bytes below which an attempt ends. On a small disk, a twentieth of it.
const RESERVE: u64 = 1 << 30;
/// With less free space, a write of the attempt has probably failed.
const FULL_BELOW: u64 = 4 << 20;
/// Minimum time between two measurements, and how much longer than a measurement it is.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 50;
/// The link to a private image in the directory of an attempt. The worker's cache pays for its space.
pub const IMAGE: &str = "image.sif";
/// The same for the links to its inputs from outside of the cluster. Only the worker writes there.
pub const OUTSIDE: &str = "outside";
/// The checkpoint directory of an attempt.
const CHECKPOINTS: &str = "ckpt";
/// Maximum number of copies of a checkpoint that the worker has at the same time.
const COPIES_MAX: u64 = 4;

/// The disk space of one attempt, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Use {
    pub token: u64,
    pub used: u64,
    /// 0 for no limit.
    pub limit: u64,
}

impl Use {
    /// Why the worker ends the attempt.
    #[must_use]
    pub fn shortage(&self) -> DiskShortage {
        match self.limit {
            0 => DiskShortage::Full { used: self.used },
            limit => DiskShortage::OverLimit { used: self.used, limit },
        }
    }

    /// The line for the log of an attempt that was ended.
    #[must_use]
    pub fn reason(&self) -> String {
        let used = self.used >> 20;
        match self.limit {
            0 => format!("[muster] the task was ended, because the disk is full and it uses {used} MiB"),
            limit => format!(
                "[muster] the task was ended, because it uses {used} MiB of disk space; its limit is {} MiB",
                limit >> 20
            ),
        }
    }
}

/// Whether a directory with this name in the checkpoint directory has copies of the worker.
pub type IsCopy = fn(&str) -> bool;

/// Measures the sandboxed attempts among `tokens`, whose directories are in `attempts`. Blocks. Returns
/// those to end, and when to measure again.
#[must_use]
pub fn check(attempts: &Path, tokens: &[u64], is_copy: IsCopy) -> (Vec<Use>, Instant) {
    let begun = Instant::now();
    let measure = |token: &u64| {
        let dir = attempts.join(token.to_string());
        let limit = std::fs::read_to_string(dir.join(ROOM).join(DISK)).ok()?.trim().parse().ok()?;
        Some(Use { token: *token, used: used(&dir, is_copy), limit })
    };
    let uses: Vec<Use> = tokens.iter().filter_map(measure).collect();
    let is_full = rustix::fs::statvfs(attempts).is_ok_and(|disk| {
        disk.f_bavail.saturating_mul(disk.f_frsize)
            < RESERVE.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 20)
    });
    let pause = PAUSE.max(begun.elapsed() * PAUSE_FACTOR);
    (excess(&uses, is_full), Instant::now() + pause)
}

/// Why the disk may have made the attempt in `dir` fail. `reserved`: its `resources.disk`. Blocks.
#[must_use]
pub fn shortage(dir: &Path, reserved: u64, is_copy: IsCopy) -> Option<DiskShortage> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    // File systems without a limit report 0 files.
    let has_inodes = disk.f_files == 0 || disk.f_favail > 0;
    let free = if has_inodes { disk.f_bavail.saturating_mul(disk.f_frsize) } else { 0 };
    if free >= reserved.max(FULL_BELOW) {
        return None;
    }
    judge_shortage(free, used(dir, is_copy), reserved)
}

fn judge_shortage(free: u64, used: u64, reserved: u64) -> Option<DiskShortage> {
    let available = free.saturating_add(used);
    // The blocks of the file system's own tables count for no attempt.
    if available < reserved - reserved / 20 {
        return Some(DiskShortage::ReservationTaken { reserved, available });
    }
    if free < FULL_BELOW { Some(DiskShortage::Full { used }) } else { None }
}

/// The attempts to end: all above their limit, else on a full disk the one that uses the most beyond it.
fn excess(uses: &[Use], is_full: bool) -> Vec<Use> {
    let above: Vec<Use> = uses.iter().filter(|one| one.limit > 0 && one.used > one.limit).copied().collect();
    if !above.is_empty() || !is_full {
        return above;
    }
    let greedy = uses.iter().filter(|one| one.limit == 0 && one.used > 0).max_by_key(|one| one.used);
    greedy.copied().into_iter().collect()
}

/// The disk space of an attempt. The copies that the worker makes of its checkpoints do not count, unless
/// they are larger than such copies can be: the task can write into their directories. Nor do the cached files
/// that a view shows.
#[must_use]
pub fn used(dir: &Path, is_copy: IsCopy) -> u64 {
    // Too high a figure would end the attempt, and the next measurement follows soon.
    muster_host::views::beneath(dir, || Ok(used_on_disk(dir, is_copy))).unwrap_or(0)
}

fn used_on_disk(dir: &Path, is_copy: IsCopy) -> u64 {
    let (checkpoints, mut linked) = (dir.join(CHECKPOINTS), HashSet::new());
    let is_copy = |entry: &DirEntry| {
        entry.path().parent() == Some(checkpoints.as_path())
            && entry.file_name().to_str().is_some_and(is_copy)
    };
    let all = WalkDir::new(dir).same_file_system(true).into_iter();
    let is_image =
        |entry: &DirEntry| entry.depth() == 1 && (entry.file_name() == IMAGE || entry.file_name() == OUTSIDE);
    let own = size(all.filter_entry(|entry| !is_copy(entry) && !is_image(entry)), &mut linked);
    let inside = WalkDir::new(&checkpoints).min_depth(1).same_file_system(true).into_iter();
    let copies = size(inside.filter_entry(|entry| entry.depth() > 1 || is_copy(entry)), &mut linked);
    own.saturating_add(copies.saturating_sub(own.saturating_mul(COPIES_MAX)))
}

/// The disk space of files and directories. A file with several names counts once.
fn size(
    entries: impl Iterator<Item = Result<DirEntry, walkdir::Error>>,
    linked: &mut HashSet<(u64, u64)>,
) -> u64 {
    let metadata = entries.flatten().filter_map(|entry| entry.metadata().ok());
    let counted = metadata
        .filter(|found| found.nlink() < 2 || found.is_dir() || linked.insert((found.dev(), found.ino())));
    counted.map(|found| found.blocks() * 512).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn use_of(token: u64, used: u64, limit: u64) -> Use {
        Use { token, used, limit }
    }

    #[test]
    fn disk_limit_ends_only_the_attempt_that_exceeds_it() {
        let uses = [use_of(1, 50, 100), use_of(2, 300, 0), use_of(3, 200, 0), use_of(4, 101, 100)];
        assert_eq!(excess(&uses, true), [uses[3]]);
        assert_eq!(excess(&uses[..3], false), []);
        assert_eq!(excess(&uses[..3], true), [uses[1]]);
        assert_eq!(excess(&uses[..1], true), [], "it asked for that space");
        let reason = use_of(1, 70 << 20, 64 << 20).reason();
        assert!(reason.ends_with("it uses 70 MiB of disk space; its limit is 64 MiB"), "{reason}");
    }

    #[test]
    fn disk_shortage_is_a_full_disk_or_a_reservation_that_others_took() {
        let judge =
            |free: u64, used: u64, reserved: u64| judge_shortage(free << 20, used << 20, reserved << 20);
        let taken = DiskShortage::ReservationTaken { reserved: 450 << 20, available: 350 << 20 };
        assert_eq!(judge(350, 0, 450), Some(taken));
        assert_eq!(judge(0, 350, 450), Some(taken));
        assert_eq!(judge(200, 400, 450), None, "the task itself has written it");
        assert_eq!(judge(0, 500, 450), Some(DiskShortage::Full { used: 500 << 20 }));
        assert_eq!(judge(0, 7, 0), Some(DiskShortage::Full { used: 7 << 20 }));
        assert_eq!(judge(5, 7, 0), None);
    }

    fn used(dir: &Path) -> u64 {
        super::used(dir, |name| name.starts_with(".muster-"))
    }

    #[test]
    fn disk_space_is_counted_without_the_copies_of_the_worker() {
        let top = tempfile::tempdir().unwrap();
        let write = |path: &str, size: usize| {
            let path = top.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, vec![1; size]).unwrap();
        };
        write("ckpt/last.pkl", 100_000);
        std::fs::create_dir(top.path().join("ckpt/.muster-group")).unwrap();
        std::fs::hard_link(top.path().join("ckpt/last.pkl"), top.path().join("ckpt/.muster-group/last.pkl"))
            .unwrap();
        write("ckpt/.muster-spare/last.pkl", 100_000);
        assert!((100_000..200_000).contains(&used(top.path())), "{}", used(top.path()));
        // The task uses such a directory itself, or another one with such a name.
        write("ckpt/.muster-spare/data", 2_000_000);
        assert!(used(top.path()) > 1_000_000, "{}", used(top.path()));
        std::fs::remove_dir_all(top.path().join("ckpt/.muster-spare")).unwrap();
        write("scratch/.muster-spare/data", 2_000_000);
        assert!(used(top.path()) > 2_000_000, "{}", used(top.path()));
    }

    #[test]
    fn disk_space_is_measured_for_sandboxed_attempts_only() {
        let top = tempfile::tempdir().unwrap();
        for (token, limit) in [(1, Some("4096")), (2, Some("1000000000")), (3, None)] {
            let dir = top.path().join(token.to_string());
            std::fs::create_dir_all(dir.join(ROOM)).unwrap();
            std::fs::write(dir.join("data"), vec![1; 100_000]).unwrap();
            std::fs::hard_link(dir.join("data"), dir.join("same")).unwrap();
            if let Some(limit) = limit {
                std::fs::write(dir.join(ROOM).join(DISK), limit).unwrap();
            }
            assert!((100_000..200_000).contains(&used(&dir)), "{}", used(&dir));
        }
        let ended: Vec<u64> =
            check(top.path(), &[1, 2, 3], |_| false).0.iter().map(|one| one.token).collect();
        assert_eq!(ended, [1]);
    }
}
