//! The disk with the data directory of a daemon: its file system, its free space, and how fast it
//! stores data durably.

use super::finding::Finding;
use crate::data_dir::existing;
use muster_client::output::time::size;
use muster_storage::disk_space::Space;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const CHECK: &str = "disk";
const SYNC: &str = "fsync";
/// File systems that other machines provide, or that lose their data at a restart.
const REMOTE: [&str; 9] =
    ["nfs", "nfs4", "cifs", "smb3", "ceph", "lustre", "beegfs", "gpfs", "fuse.glusterfs"];
const VOLATILE: [&str; 2] = ["tmpfs", "ramfs"];
/// Percentage above which an operator should act before the disk is full.
const NEARLY_FULL: u64 = 90;
/// Number of writes that are measured, and the time limit for all of them.
const WRITES: usize = 30;
const WRITES_WITHIN: Duration = Duration::from_secs(3);
/// Size of a small log entry.
const ENTRY: [u8; 4096] = [0; 4096];
/// A member with a slower disk delays every submission noticeably.
const SLOW: Duration = Duration::from_millis(10);

/// When a daemon takes no new work: the disk is fuller than `percent`, or has less free space than
/// `bytes`.
#[derive(Debug, Clone, Copy)]
pub struct Full {
    pub percent: u8,
    pub bytes: u64,
}

/// Checks the disk of a data directory, which may not exist yet.
pub fn check(dir: &Path, full: Full) -> Finding {
    let here = existing(dir).and_then(|dir| fs::canonicalize(dir).ok());
    let Some(here) = here else { return Finding::skipped(CHECK, format!("cannot find {}", dir.display())) };
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    match Space::of(&here) {
        Ok(space) => judge(dir, file_system(&mounts, &here), space, full),
        Err(error) => Finding::skipped(CHECK, format!("cannot read the space of {}: {error}", dir.display())),
    }
}

fn judge(dir: &Path, kind: &str, space: Space, full: Full) -> Finding {
    let (dir, used) = (dir.display(), space.used_percent());
    let result = format!("{dir} is on {kind}, {used}% of {} used", size(space.total));
    if VOLATILE.contains(&kind) {
        return Finding::error(
            CHECK,
            format!("{result}: a restart of this machine loses the data"),
            "choose a data directory on a disk",
        );
    }
    let room = "free disk space, or enlarge the disk; the daemon needs no restart";
    if used > u64::from(full.percent) || space.available < full.bytes {
        return Finding::error(CHECK, format!("{result}: the daemon takes no new work"), room);
    }
    if REMOTE.contains(&kind) {
        return Finding::warning(
            CHECK,
            format!("{result}: an outage of the network stops the daemon"),
            "choose a data directory on a local disk",
        );
    }
    if used >= NEARLY_FULL {
        return Finding::warning(CHECK, format!("{result}: it is nearly full"), room);
    }
    Finding::ok(CHECK, result)
}

/// The type of the file system that contains this absolute path.
fn file_system<'a>(mounts: &'a str, path: &Path) -> &'a str {
    let mounted = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        // Spaces in paths are written as \040.
        let place = PathBuf::from(words.next()?.replace("\\040", " "));
        path.starts_with(&place).then_some((place.components().count(), words.next()?))
    });
    // The last one of several file systems at one place is visible.
    mounted.max_by_key(|(depth, _)| *depth).map_or("an unknown file system", |(_, kind)| kind)
}

/// Measures how long the disk of a member's data directory needs to store a log entry.
pub fn check_sync(dir: &Path) -> Finding {
    let Some(dir) = existing(dir) else { return Finding::skipped(SYNC, "there is no directory to write to") };
    match measure(dir) {
        Ok(times) => judge_sync(times),
        Err(error) => Finding::skipped(SYNC, format!("cannot write to {}: {error}", dir.display())),
    }
}

/// The times of small writes, each with a sync.
fn measure(dir: &Path) -> io::Result<Vec<Duration>> {
    let path = dir.join(format!(".muster-doctor-{}", std::process::id()));
    let mut file = File::create_new(&path)?;
    // The file disappears with this process, however it ends.
    fs::remove_file(&path)?;
    let (begun, mut times) = (Instant::now(), Vec::with_capacity(WRITES));
    while times.len() < WRITES && begun.elapsed() < WRITES_WITHIN {
        let write = Instant::now();
        file.write_all(&ENTRY)?;
        file.sync_data()?;
        times.push(write.elapsed());
    }
    Ok(times)
}

fn judge_sync(mut times: Vec<Duration>) -> Finding {
    times.sort();
    let millis = |time: Duration| time.as_secs_f64() * 1_000.0;
    let at = |part: usize| times.get(times.len() * part / 100).copied().unwrap_or_default();
    let (median, slow) = (at(50), at(95));
    let result = format!("a write needs {:.1} ms, a slow one {:.1} ms", millis(median), millis(slow));
    if median <= SLOW {
        return Finding::ok(SYNC, result);
    }
    Finding::warning(
        SYNC,
        format!("{result}, and each submission waits for it"),
        "use a local NVMe disk with power-loss protection, without other programs that write to it",
    )
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;

    #[test]
    fn disk_is_judged_by_its_file_system_and_its_space() {
        let state = |kind: &str, available| {
            let space = Space { total: 100 << 30, available };
            judge(Path::new("/var/lib/muster"), kind, space, Full { percent: 95, bytes: 1 << 20 }).state
        };
        let of_ext4 = [50, 8, 1].map(|available: u64| state("ext4", available << 30));
        assert_eq!(of_ext4, [State::Ok, State::Warning, State::Error]);
        assert_eq!([state("nfs4", 50 << 30), state("tmpfs", 50 << 30)], [State::Warning, State::Error]);
    }

    #[test]
    fn file_system_is_that_of_the_nearest_mount() {
        let mounts = "\
/dev/a / ext4 rw 0 0
old /var/lib xfs rw 0 0
host:/x /var/lib nfs4 rw 0 0
/dev/b /var/lib/with\\040space btrfs rw 0 0
";
        for (path, kind) in
            [("/var/library", "ext4"), ("/var/lib/muster", "nfs4"), ("/var/lib/with space/m", "btrfs")]
        {
            assert_eq!(file_system(mounts, Path::new(path)), kind, "{path}");
        }
    }

    #[test]
    fn slow_disk_of_a_member_is_a_warning() {
        let state = |ms| judge_sync(vec![Duration::from_millis(ms); 3]).state;
        assert_eq!([state(2), state(25)], [State::Ok, State::Warning]);
        let times = measure(&std::env::temp_dir()).unwrap();
        assert!(!times.is_empty());
    }
}
