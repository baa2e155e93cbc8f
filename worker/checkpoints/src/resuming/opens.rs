//! Notices whether any process reads a file of a resumed checkpoint. In a folder, only some files count
//! ([`super::relevance`]).
//!
//! Access times would not do: mounts with `noatime`, read-only mounts of containers and copies that share their
//! blocks leave them alone. The worker itself reads a file only after the program has changed it.

use super::relevance::{Relevance, RestoredFile, relevances};
use super::{Restored, Use};
use crate::events::{DIRECTORIES_MAX, Event, Events};
use crate::snapshot::changes::ends;
use crate::snapshot::held::open_original;
use muster_grading::Habits;
use muster_grading::names::FileClass;
use rustix::fs::inotify::{ReadFlags, WatchFlags};
use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A file that is open for this long without a write is mapped, and so is read.
const MAPPED_AFTER: Duration = Duration::from_secs(5);

/// The ends of this many saved files are read before the start. A file that grows is among the newest.
const ENDS_MAX: usize = 64;

/// A restored file that the program has not changed.
#[derive(Debug, Clone)]
struct File {
    place: PathBuf,
    relevance: Relevance,
    only_grows: bool,
    opened: Option<Instant>,
    is_read: bool,
    /// Only of a save.
    content: Option<Content>,
}

/// What tells a file that has grown from one that was written again.
#[derive(Debug, Clone, Copy)]
struct Content {
    size: u64,
    ends: u64,
}

impl File {
    fn has_work(&self) -> bool {
        matches!(self.relevance, Relevance::Save | Relevance::Work)
    }

    /// Whether it still has all its bytes, and more.
    fn has_grown(&self) -> bool {
        let (Some(before), Ok(file)) = (self.content, open_original(&self.place)) else { return false };
        file.metadata().is_ok_and(|now| now.len() > before.size)
            && ends(&file, before.size) == Some(before.ends)
    }
}

/// The directories of one checkpoint, under observation.
#[derive(Debug)]
pub(super) struct Opens {
    events: Events,
    seen: Observations,
    /// For copies of a checkpoint: the directories, and the sum of the link counts of their files.
    copies: Option<(Vec<PathBuf>, u64)>,
}

#[derive(Debug)]
struct Observations {
    /// By the number of the directory and the name.
    files: HashMap<(i32, String), File>,
    found: Use,
}

impl Opens {
    /// Observes those of the directories that exist. `None` if that is not possible.
    pub fn watch(restored: &Restored) -> Option<Self> {
        let tops: Vec<PathBuf> = restored.tops.iter().filter(|top| top.is_dir()).cloned().collect();
        let entries: Vec<_> = tops.iter().flat_map(walkdir::WalkDir::new).collect::<Result<_, _>>().ok()?;
        // The files behind a link are not observed.
        if entries.iter().any(|entry| entry.path_is_symlink() && !leads_inside(entry.path(), &tops)) {
            return None;
        }
        let dirs: Vec<&Path> =
            entries.iter().filter(|it| it.file_type().is_dir()).map(|it| it.path()).collect();
        if dirs.is_empty() || dirs.len() > DIRECTORIES_MAX {
            return None;
        }
        let copies = restored.habits.is_none().then(|| (tops.clone(), links(&tops)));
        // The worker reads before the observation begins.
        let observed = match &restored.habits {
            Some(habits) => observed_files(&tops[0], &entries, habits)?,
            None => Vec::new(),
        };
        let events = Events::new()?;
        let mut kinds = WatchFlags::OPEN | WatchFlags::MOVE | WatchFlags::MOVE_SELF;
        if copies.is_none() {
            kinds |= WatchFlags::ACCESS | WatchFlags::MODIFY | WatchFlags::CLOSE | WatchFlags::DELETE;
        }
        let watches: HashMap<&Path, i32> =
            dirs.into_iter().map(|dir| Some((dir, events.watch(dir, kinds)?))).collect::<Option<_>>()?;
        let mut files = HashMap::new();
        for file in observed {
            let name = file.place.file_name()?.to_string_lossy().into_owned();
            files.insert((*watches.get(file.place.parent()?)?, name), file);
        }
        Some(Self { events, seen: Observations { files, found: Use::Unread }, copies })
    }

    /// Reads the new events. `is_thorough`: also looks for what causes none.
    pub fn look(&mut self, is_thorough: bool) -> Use {
        let seen = &mut self.seen;
        let is_whole = self.events.take(|event| match &self.copies {
            // A listing of a directory is no use of the checkpoint.
            Some(_) if event.kinds == ReadFlags::OPEN | ReadFlags::ISDIR => {}
            Some(_) => seen.found = Use::Read,
            None => seen.on_event(event),
        });
        // An open through a new link causes no event.
        let is_linked =
            is_thorough && self.copies.as_ref().is_some_and(|(tops, before)| links(tops) != *before);
        let mut open = seen
            .files
            .values()
            .filter(|file| file.has_work() && !file.only_grows)
            .filter_map(|file| file.opened);
        if is_linked || open.clone().any(|since| since.elapsed() >= MAPPED_AFTER) {
            seen.found = Use::Read;
        }
        if !is_whole {
            seen.found = seen.found.max(Use::Unknown);
        }
        let may_be_read = open.next().is_some();
        if may_be_read { seen.found.max(Use::Unknown) } else { seen.found }
    }

    pub fn is_of_folder(&self) -> bool {
        self.copies.is_none()
    }

    /// Forgets the events that the worker has caused.
    pub fn skip(&self) {
        self.events.take(drop);
    }
}

impl Observations {
    fn on_event(&mut self, event: Event) {
        let key = (event.watch, event.name);
        if event.kinds.contains(ReadFlags::MOVED_TO) {
            self.on_changed(&key, event.kinds);
            return;
        }
        // The worker reads each file that has a new path, so a read proves nothing after a rename.
        if event.kinds.contains(ReadFlags::MOVE_SELF) {
            self.files.clear();
            self.found = self.found.max(Use::Unknown);
        }
        let Some(file) = self.files.get_mut(&key) else { return };
        if event.kinds.contains(ReadFlags::OPEN) {
            file.opened = Some(Instant::now());
        } else if event.kinds.contains(ReadFlags::MOVED_FROM) {
            if file.relevance != Relevance::None {
                self.found = self.found.max(Use::Unknown);
            }
            self.files.remove(&key);
        } else if event.kinds.intersects(ReadFlags::MODIFY | ReadFlags::DELETE) {
            self.on_changed(&key, event.kinds);
        } else if !(file.only_grows && event.kinds.contains(ReadFlags::CLOSE_WRITE)) {
            file.is_read = true;
            match file.relevance {
                Relevance::Save | Relevance::Work => self.found = Use::Read,
                Relevance::Unclear => self.found = self.found.max(Use::Unknown),
                Relevance::Input | Relevance::None => {}
            }
        }
    }

    fn on_changed(&mut self, key: &(i32, String), how: ReadFlags) {
        let Some(file) = self.files.remove(key) else { return };
        let found = match file.relevance {
            Relevance::Save if how.contains(ReadFlags::MODIFY) && file.has_grown() => Use::Unread,
            Relevance::Save => Use::Replaced,
            Relevance::Input if file.is_read && !how.contains(ReadFlags::DELETE) => Use::Read,
            _ => Use::Unread,
        };
        self.found = self.found.max(found);
    }
}

/// The files among the `entries` of the folder `top` that can say something about a resume.
fn observed_files(top: &Path, entries: &[walkdir::DirEntry], habits: &Habits) -> Option<Vec<File>> {
    let mut found = Vec::new();
    for entry in entries.iter().filter(|entry| entry.file_type().is_file()) {
        let path = entry.path().strip_prefix(top).ok()?.to_string_lossy().into_owned();
        if !matches!(FileClass::of(&path), FileClass::Log | FileClass::Description) {
            let about = entry.metadata().ok()?;
            found.push((
                entry.path(),
                RestoredFile { path, size: about.len(), modified: about.modified().ok()? },
            ));
        }
    }
    found.sort_by_key(|(_, file)| std::cmp::Reverse(file.modified));
    let (places, restored): (Vec<&Path>, Vec<RestoredFile>) = found.into_iter().unzip();
    let mut files = Vec::new();
    let mut saves = 0;
    for ((place, file), relevance) in places.into_iter().zip(&restored).zip(relevances(&restored, habits)) {
        let mut content = None;
        if relevance == Relevance::Save && saves < ENDS_MAX {
            saves += 1;
            let ends = open_original(place).ok().and_then(|opened| ends(&opened, file.size));
            content = ends.map(|ends| Content { size: file.size, ends });
        }
        let only_grows = FileClass::of(&file.path).only_grows();
        files.push(File {
            place: place.to_owned(),
            relevance,
            only_grows,
            opened: None,
            is_read: false,
            content,
        });
    }
    Some(files)
}

fn leads_inside(link: &Path, tops: &[PathBuf]) -> bool {
    let Ok(target) = link.canonicalize() else { return !link.exists() };
    tops.iter().any(|top| top.canonicalize().is_ok_and(|top| target.starts_with(top)))
}

/// The sum of the link counts of all files.
fn links(tops: &[PathBuf]) -> u64 {
    let files = tops.iter().flat_map(walkdir::WalkDir::new).flatten().filter(|it| it.file_type().is_file());
    files.filter_map(|file| file.metadata().ok()).map(|found| found.nlink()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resuming::relevance::tests::habits_after;
    use std::fs;
    use std::io::Write;

    /// What Muster knows after a program, which gets the checkpoint and another path.
    fn use_by(habits: Option<Habits>, program: fn(&Path, &Path)) -> Use {
        let top = tempfile::tempdir().unwrap();
        let resume = top.path().join("resume");
        fs::create_dir_all(resume.join("shards")).unwrap();
        fs::write(resume.join("shards/0.pt"), "weights").unwrap();
        fs::write(resume.join("train.log"), "step 1\n").unwrap();
        fs::write(resume.join("tokens.npy"), "prepared").unwrap();
        fs::File::open(resume.join("tokens.npy")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let tops = vec![resume.clone(), top.path().join("none")];
        let mut opens = Opens::watch(&Restored { tops, habits }).expect("inotify");
        program(&resume, &top.path().join("other"));
        opens.look(true)
    }

    #[test]
    fn checkpoint_is_opened_by_a_read_a_link_or_a_move_but_not_by_a_listing() {
        let is_opened = |program| use_by(None, program) == Use::Read;
        assert!(!is_opened(|resume, _| assert_eq!(fs::read_dir(resume.join("shards")).unwrap().count(), 1)));
        assert!(!is_opened(|resume, _| assert!(resume.join("shards/0.pt").is_file())));
        assert!(is_opened(|resume, _| drop(fs::File::open(resume.join("shards/0.pt")).unwrap())));
        assert!(is_opened(|resume, other| fs::hard_link(resume.join("shards/0.pt"), other).unwrap()));
        assert!(is_opened(|resume, other| fs::rename(resume.join("shards"), other).unwrap()));
        assert!(is_opened(|resume, other| fs::rename(resume, other).unwrap()));
    }

    #[test]
    fn read_of_prepared_data_is_no_resume_unless_the_program_changes_it() {
        let found = |program| {
            use_by(Some(habits_after(&[&["tokens.npy"], &["shards/0.pt"], &["shards/0.pt"]])), program)
        };
        let starts_over = found(|out, _| {
            fs::read(out.join("tokens.npy")).unwrap();
            fs::write(out.join("shards/0.pt"), "new").unwrap();
        });
        let continues = found(|out, _| {
            fs::read(out.join("tokens.npy")).unwrap();
            fs::write(out.join("tokens.npy"), "advanced").unwrap();
        });
        assert_eq!([starts_over, continues], [Use::Replaced, Use::Read]);
    }

    #[test]
    fn file_that_has_only_grown_is_not_replaced() {
        let found = |program| use_by(Some(Habits::default()), program);
        let appends = found(|out, _| {
            fs::File::options()
                .append(true)
                .open(out.join("shards/0.pt"))
                .unwrap()
                .write_all(b"more")
                .unwrap();
        });
        let overwrites = found(|out, _| fs::write(out.join("shards/0.pt"), "other and longer").unwrap());
        assert_eq!([appends, overwrites], [Use::Unread, Use::Replaced]);
    }

    #[test]
    fn read_of_a_renamed_save_may_be_that_of_the_worker() {
        let file = use_by(Some(Habits::default()), |out, _| {
            fs::rename(out.join("shards/0.pt"), out.join("old.pt")).unwrap();
            fs::read(out.join("old.pt")).unwrap();
        });
        let directory = use_by(Some(Habits::default()), |out, _| {
            fs::rename(out.join("shards"), out.join("old")).unwrap();
            fs::read(out.join("old/0.pt")).unwrap();
        });
        assert_eq!([file, directory], [Use::Unknown; 2]);
    }

    #[test]
    fn save_in_a_folder_is_read_or_replaced_and_a_log_says_nothing() {
        let found = |program| use_by(Some(Habits::default()), program);
        assert_eq!(found(|out, _| drop(fs::read(out.join("shards/0.pt")).unwrap())), Use::Read);
        assert_eq!(found(|out, _| fs::write(out.join("shards/0.pt"), "new").unwrap()), Use::Replaced);
        assert_eq!(found(|out, _| fs::remove_dir_all(out.join("shards")).unwrap()), Use::Replaced);
        assert_eq!(found(|out, _| drop(fs::read(out.join("train.log")).unwrap())), Use::Unread);
    }
}
