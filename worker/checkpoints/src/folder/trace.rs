//! How a program has written one file: whether it appends, overwrites or replaces it, and whether it has it
//! open. Everything here blocks.

use super::scan::{Node, ms, ms_of, name_of};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::os::unix::fs::{DirEntryExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::SystemTime;

/// Size of the two pieces of a file that show what has changed, bytes.
const PIECE: u64 = 256;

/// How a file differs from the last look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    New,
    /// The program has gone on writing the same version.
    Continued,
    /// The program has written another version.
    Again,
}

/// Whether a process writes the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Use {
    #[default]
    Unknown,
    Open,
    /// No process had it open after its last change. A signal may have ended its writer.
    Abandoned,
    Closed,
}

/// Digests of the first and the last bytes of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ends {
    head: u64,
    tail: u64,
}

/// A file that has changed in this attempt.
#[derive(Debug, Default)]
pub struct Trace {
    /// The number of the last look that has found a change.
    pub look: u64,
    /// When the program began this version, ms since 1970.
    pub begun_ms: i64,
    /// When the program changed it last, ms since 1970.
    pub changed_ms: i64,
    pub used: Use,
    /// The last search has found this version open, and it has changed since.
    pub was_open: bool,
    /// How often this version has grown at its end, and how often its old bytes have changed while it was open.
    pub appends: u32,
    pub updates: u32,
    /// Changes of a text since the last change of any data.
    pub alone: u32,
    pub is_restless: bool,
    /// The program has changed it in place, so a hard link does not keep its content.
    pub is_overwritten: bool,
    /// It has lost or changed bytes that it had, so it does not only grow.
    pub is_rewritten: bool,
    /// It was complete before it got this name.
    pub is_renamed: bool,
    /// Its beginning is new, and its end is that of the version before.
    pub has_old_end: bool,
    /// Whether its format shows that it is incomplete. `None` until it is read.
    pub is_torn: Option<bool>,
    /// Its earlier name.
    pub former: Option<String>,
    ends: Option<Ends>,
    /// The program has removed its content, and has written nothing since.
    is_emptied: bool,
}

impl Trace {
    /// Records a change from `old` to `new`. `file`: where to read it, unless there are too many.
    pub fn change(&mut self, old: Option<&Node>, new: &Node, file: Option<&Path>) -> How {
        let open =
            |path| File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path);
        let file = file.filter(|_| new.stamp().is_some()).and_then(|path| open(path).ok());
        let ends_at = |size: u64| ends(file.as_ref()?, size);
        let before = std::mem::replace(&mut self.ends, ends_at(new.size()));
        let used = std::mem::take(&mut self.used);
        let same = old.filter(|old| old.is_same_file(new));
        self.changed_ms = ms(new.changed);
        // A file that is opened to be overwritten is empty at once. On ext4 it keeps its old times until its
        // blocks are free, which takes about a second for each GB, and no process has it open meanwhile.
        let emptied = same.filter(|old| new.size() == 0 && (old.size() > 0 || self.is_emptied));
        self.is_emptied = emptied.is_some();
        match emptied {
            Some(old) if old.size() == 0 => {
                self.was_open = used == Use::Open;
                return How::Continued;
            }
            Some(old) if old.modified == new.modified => self.changed_ms = ms_of(SystemTime::now()),
            _ => {}
        }
        let has_grown = same.is_some_and(|old| {
            old.size() < new.size() && (old.size() == 0 || before.is_some() && before == ends_at(old.size()))
        });
        // Some formats get their header last.
        let is_updated = same.is_some_and(|old| used == Use::Open && old.size() <= new.size());
        self.is_torn = None;
        self.is_rewritten |= old.is_some_and(|old| {
            !has_grown && (new.size() < old.size() || (before.is_some() && before != ends_at(old.size())))
        });
        self.is_overwritten |= self.is_emptied || same.is_some_and(|old| old.modified != new.modified);
        self.is_renamed =
            same.is_none() && (old.is_some() || new.changed != new.modified) && !self.is_overwritten;
        self.has_old_end = same.is_some_and(|old| old.size() == new.size())
            && before.zip(self.ends).is_some_and(|(old, new)| old.head != new.head && old.tail == new.tail);
        self.was_open = used == Use::Open && (has_grown || is_updated);
        if has_grown || is_updated {
            self.appends += u32::from(has_grown);
            self.updates += u32::from(!has_grown);
            if self.begun_ms == 0 {
                self.begun_ms = self.changed_ms;
            }
            return How::Continued;
        }
        // A renamed file was begun under another name, and takes its place in the save only now.
        let born = new.born.filter(|_| same.is_none() && new.changed == new.modified);
        self.begun_ms = born.map_or(self.changed_ms, ms);
        self.appends = 0;
        self.updates = 0;
        if old.is_some() { How::Again } else { How::New }
    }

    /// Whether the last search for writers has found one.
    pub fn is_open(&self) -> bool {
        self.used == Use::Open || (self.used == Use::Unknown && self.was_open)
    }
}

fn ends(file: &File, size: u64) -> Option<Ends> {
    let digest = |at: u64| {
        let mut piece = vec![0; size.min(PIECE) as usize];
        file.read_exact_at(&mut piece, at).ok()?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&piece);
        Some(hasher.finish())
    };
    Some(Ends { head: digest(0)?, tail: digest(size.saturating_sub(PIECE))? })
}

/// Processes by their ID and the inode of their directory in `/proc`, which tells those with one ID apart.
pub type Processes = BTreeSet<(u32, u64)>;

pub fn processes() -> impl Iterator<Item = ((u32, u64), std::fs::DirEntry)> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(((entry.file_name().to_str()?.parse().ok()?, entry.ino()), entry)))
}

/// Those of the files that a process has open for writing. A sandbox or container has other paths, so the
/// identity of the file decides. `strangers`: processes that are older than the task.
pub fn open_among<'a>(
    files: impl Iterator<Item = (&'a str, &'a Node)>,
    strangers: &Processes,
) -> HashSet<(u64, u64)> {
    let mut wanted: HashMap<&str, Vec<(u64, u64)>> = HashMap::new();
    for (path, node) in files {
        wanted.entry(name_of(path)).or_default().extend(node.stamp().map(|stamp| (stamp.dev, stamp.ino)));
    }
    let written = |link: std::fs::DirEntry| {
        // The name is compared first, because other files may be on a file system that does not answer.
        let target = link.path().read_link().ok()?;
        let candidates = wanted.get(target.file_name()?.to_str()?)?;
        // The permissions of the link are those of the descriptor.
        link.metadata().ok().filter(|link| link.permissions().mode() & 0o200 != 0)?;
        let found = link.path().metadata().ok()?;
        Some((found.dev(), found.ino())).filter(|file| candidates.contains(file))
    };
    // Processes of other users have no readable list.
    let processes = processes().filter(|(id, _)| !strangers.contains(id)).map(|(_, process)| process);
    let links =
        processes.flat_map(|process| std::fs::read_dir(process.path().join("fd")).into_iter().flatten());
    links.flatten().filter_map(written).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The states are those that ext4 shows while a program opens a large file to overwrite it.
    #[test]
    fn folder_file_that_is_empty_before_its_times_change_is_one_new_version() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("weights.bin");
        let write = |content: &str| {
            std::fs::write(&file, content).unwrap();
            Node::at(&file).unwrap()
        };
        let long_ago = (1_000, 0);
        let with_old_times = |node| Node { modified: long_ago, changed: long_ago, born: None, ..node };
        let with_new_times = |node| Node { born: None, ..node };
        let mut trace = Trace::default();
        let saved = with_old_times(write("step 30"));
        assert_eq!(trace.change(None, &saved, Some(&file)), How::New);

        let emptied = with_old_times(write(""));
        assert_eq!(trace.change(Some(&saved), &emptied, Some(&file)), How::Again);
        assert!(trace.begun_ms > ms(long_ago), "a file that grows since the last save counts as a log");
        assert!(trace.changed_ms > ms(long_ago));

        let opened = with_new_times(write(""));
        assert_eq!(trace.change(Some(&emptied), &opened, Some(&file)), How::Continued);
        let written = with_new_times(write("step 40"));
        assert_eq!(trace.change(Some(&opened), &written, Some(&file)), How::Continued);
    }
}
