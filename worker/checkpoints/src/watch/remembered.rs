//! `attempts/TOKEN/saves`: the files of the last committed saves. They show which files belong to the
//! next one. A restarted agent learns this from here, because the program may have overwritten all
//! of them meanwhile.
//!
//! The file is never synced, because no attempt survives a reboot. Without it, nothing is assumed.

use super::roles::Roles;
use super::seen::Seen;
use muster_host::clock::wall_ms;
use muster_host::replace::replace;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// The name of the file. It contains JSON.
pub const FILE: &str = "saves";
/// Saves with more files are not remembered, because each commit writes the list again.
const FILES_MAX: usize = 10_000;

/// What the watch has learned from the committed saves.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// The oldest first.
    saves: Vec<Save>,
    /// The sizes of their files, by name without numbers.
    sizes: BTreeMap<String, u64>,
    /// Those of them whose formats showed their ends.
    #[serde(default)]
    ends: BTreeSet<String>,
}

/// One save. Its times are in ms since 1970.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Save {
    files: Roles,
    at: u64,
    turn: Option<u64>,
}

/// The same moment on both clocks.
#[derive(Debug, Clone, Copy)]
struct Clock {
    now: Instant,
    wall: u64,
}

impl Clock {
    fn read() -> Self {
        Self { now: Instant::now(), wall: wall_ms() }
    }

    fn wall(self, at: Instant) -> u64 {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let later = self.wall.saturating_add(ms(at.saturating_duration_since(self.now)));
        later.saturating_sub(ms(self.now.saturating_duration_since(at)))
    }

    fn instant(self, wall: u64) -> Option<Instant> {
        let distance = Duration::from_millis(self.wall.abs_diff(wall));
        if wall <= self.wall { self.now.checked_sub(distance) } else { self.now.checked_add(distance) }
    }
}

/// Records what is known after a commit. `root`: the directory of the attempt.
pub fn write(root: &Path, seen: &Seen) {
    let (clock, (last, sizes, ends)) = (Clock::read(), seen.learned());
    let save = |files: &Roles| {
        // The checkpoint from which the attempt resumed has a directory of its own.
        let at = clock.wall(files.at?);
        Some(Save { files: files.clone(), at, turn: files.turn.map(|turn| clock.wall(turn)) })
    };
    let file = root.join(FILE);
    if last.iter().map(Roles::count).sum::<usize>() > FILES_MAX {
        let _ = std::fs::remove_file(&file);
        return;
    }
    let (sizes, ends) = (sizes.clone(), ends.clone());
    let remembered = Remembered { saves: last.iter().filter_map(save).collect(), sizes, ends };

    let written =
        serde_json::to_vec(&remembered).map_err(io::Error::other).and_then(|bytes| replace(&file, bytes));
    if let Err(error) = written {
        tracing::debug!(path = %file.display(), %error, "cannot record the files of a committed save");
    }
}

/// The record of an earlier agent. `None` if there is none. Blocks.
pub fn read(root: &Path) -> Option<Remembered> {
    serde_json::from_slice(&std::fs::read(root.join(FILE)).ok()?).ok()
}

impl Remembered {
    /// The last saves, the oldest first, the sizes of their files, and those with an end.
    pub fn into_parts(self) -> (Vec<Roles>, BTreeMap<String, u64>, BTreeSet<String>) {
        let clock = Clock::read();
        let roles = |Save { mut files, at, turn }: Save| {
            files.at = Some(clock.instant(at).unwrap_or(clock.now));
            files.turn = turn.and_then(|turn| clock.instant(turn));
            files
        };
        (self.saves.into_iter().map(roles).collect(), self.sizes, self.ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembered_times_are_the_same_for_the_next_agent() {
        let clock = Clock::read();
        for seconds in [0, 7, 3_600] {
            let distance = Duration::from_secs(seconds);
            for at in [clock.now + distance, clock.now.checked_sub(distance).unwrap_or(clock.now)] {
                let again = clock.instant(clock.wall(at)).unwrap();
                let error = again.max(at) - again.min(at);
                assert!(error <= Duration::from_millis(1), "{seconds} {error:?}");
            }
        }
    }

    #[test]
    fn remembered_saves_have_their_files() {
        let top = tempfile::tempdir().unwrap();
        assert_eq!(read(top.path()), None);
        let mut save = Roles::saved(Instant::now());
        save.add("last.pkl", "last.pkl", Some((5, 6)));
        let mut seen = Seen::new(Duration::from_secs(5));
        seen.restore(vec![save.clone()], BTreeMap::from([("last.pkl".to_owned(), 7)]));
        seen.learn_ends([("last.pkl".to_owned(), true)]);
        write(top.path(), &seen);
        let (mut saves, sizes, ends) = read(top.path()).unwrap().into_parts();
        assert!(ends.contains("last.pkl"));
        // The clock of the record has milliseconds.
        saves[0].at = save.at;
        assert_eq!((saves, sizes["last.pkl"]), (vec![save], 7));
        std::fs::write(top.path().join(FILE), "{\"saves\":[").unwrap();
        assert_eq!(read(top.path()), None, "the disk was full");
    }
}
