//! Follows the folder from scan to scan, and gives the grader its inputs. Everything here blocks.

use super::holding::Capturer;
use super::metrics::reported_step;
use super::misplaced::SearchPace;
use super::place::{Place, SavesRecord, Start, mark_stored, read_gang};
use super::selection::FolderListing;
use super::sharing::SharedFolder;
use crate::listing::{Kind, Stamp, check_size};
use crate::saver::Whose;
use crate::snapshot::PauseGate;
use crate::snapshot::changes::{Differ, ScanTime, changed};
use crate::snapshot::held::open_original;
use crate::snapshot::scan::{Node, Tree, Version, now_ms, scan, since_1970};
use crate::snapshot::versions::Versions;
use crate::snapshot::writers::{Search, Writers};
use crate::snapshot::young::{Review, YoungFiles};
use crate::writing::Writing;
use crate::{committed, formats};
use muster_grading::names::{Pattern, parent_of};
use muster_grading::pairing::{OwnWrites, RotatedFiles, SaveId};
use muster_grading::{
    Candidate, FolderScan, Form, Grader, Manner, OpenFile, RiskTracker, SaveFacts, Scope, Settings,
};
use muster_host::file_clock::FileClock;
use muster_host::file_system::FileSystem;
use muster_saving::Moment;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// While only busy files are open, their writers are searched this often.
const SEARCH_EVERY: Duration = Duration::from_secs(1);
/// A disk with less free space is full, bytes.
const FREE_MIN: u64 = 1 << 20;

/// All that is known about the folder of an attempt.
#[derive(Debug)]
pub(super) struct Watcher {
    pub place: Place,
    pub whose: Arc<Whose>,
    pub settings: Settings,
    /// See [`Start`].
    pub start: BTreeMap<String, Option<Stamp>>,
    pub own: BTreeSet<String>,
    pub fillings: BTreeMap<String, u32>,
    pub is_resized: bool,
    /// The files of the last commit of an earlier agent, until the first scan.
    adopted: Option<BTreeMap<String, Stamp>>,
    pub grader: Grader,
    pub risk: RiskTracker,
    pub listing: FolderListing,
    /// The clock of the folder's file system, the end of the last listing, and its files with young stamps.
    pub clock: FileClock,
    pub listed: Instant,
    pub young: YoungFiles,
    pub differ: Differ,
    pub writers: Writers,
    searched: Instant,
    /// Only in a gang.
    versions: Option<Versions>,
    /// Only for rank 0 of a gang that shares its folder.
    pub shared: Option<SharedFolder>,
    /// Only for its other ranks.
    pub own_writes: Option<OwnWrites>,
    /// It changes during a snapshot, which reads all the rest.
    pub capturer: RefCell<Capturer>,
    copy_metrics: Option<fn(&Path)>,
    step: Option<u64>,
    /// The files that the program has written, and the directories that it has removed.
    pub written: HashSet<String>,
    pub removed: BTreeSet<String>,
    pub rotated: RotatedFiles,
    /// The number of scans, that of the last one with a change, and the time of the last one.
    pub scans: u64,
    pub changed: u64,
    pub scanned_ms: i64,
    pub has_ended: bool,
    /// A file that the program was writing outside of its saves during a stop, and when it was seen last.
    pub elsewhere: Option<(String, i64)>,
    pub searches: SearchPace,
}

fn settings(whose: &Whose) -> io::Result<Settings> {
    let spec = &whose.spec;
    let pattern = |field: &str, text: Option<&str>| {
        let invalid = |_| {
            io::Error::other(format!("checkpoint.{field} {:?} is not a valid glob", text.unwrap_or_default()))
        };
        text.map(|text| Pattern::new(text, spec.dir.as_deref())).transpose().map_err(invalid)
    };
    let scope = match &spec.dir {
        Some(_) => Scope::Folder,
        None if whose.has_peers() && !spec.is_single => Scope::MatchesOfGang,
        None => Scope::Matches,
    };
    Ok(Settings {
        settle_ms: i64::try_from(spec.settle_ms).unwrap_or(i64::MAX).min(i64::from(i32::MAX)),
        scope,
        watch: pattern("watch", spec.watch.as_deref())?,
        done: pattern("done", spec.done.as_deref().filter(|_| whose.rank == 0))?,
        rank: whose.rank,
    })
}

impl Watcher {
    pub fn new(whose: &Arc<Whose>, copy_metrics: Option<fn(&Path)>, pauses: PauseGate) -> io::Result<Self> {
        let record = SavesRecord::read(&whose.root);
        let is_shared = read_gang(&whose.root).is_some_and(|gang| gang.is_shared);
        let Start { place, entries, own, fillings, is_resized, .. } = Start::of(whose)?;
        let settings = settings(whose)?;
        // An earlier agent may have started the task.
        let prepared = whose.dir.metadata().and_then(|found| found.created().or_else(|_| found.modified()));
        let clock = FileSystem::of(&whose.root).clock;
        let started_ms = prepared.ok().and_then(since_1970).map_or_else(now_ms, |at| clock.earliest_ms(at));
        let mut risk = RiskTracker::new(settings.clone());
        if record.habits.has_save() {
            risk.on_advance();
        }
        Ok(Self {
            risk,
            whose: whose.clone(),
            start: entries,
            own,
            fillings,
            is_resized,
            adopted: Some(record.files),
            grader: Grader::new(settings.clone(), record.habits, started_ms),
            listing: FolderListing::default(),
            clock,
            listed: Instant::now(),
            young: YoungFiles::default(),
            differ: Differ::default(),
            writers: Writers::new(whose.processes.clone()),
            searched: Instant::now(),
            versions: (place.ranks > 1).then(Versions::new),
            shared: (is_shared && whose.rank == 0).then(|| SharedFolder::new(settings.settle_ms)),
            own_writes: (is_shared && whose.rank > 0).then(|| OwnWrites::new(settings.settle_ms)),
            capturer: RefCell::new(Capturer::new(whose, pauses)),
            copy_metrics,
            step: None,
            written: HashSet::new(),
            removed: BTreeSet::new(),
            rotated: RotatedFiles::default(),
            scans: 0,
            changed: 0,
            scanned_ms: started_ms,
            has_ended: false,
            elsewhere: None,
            searches: SearchPace::new(),
            place,
            settings,
        })
    }

    /// Lists the folder. The caller has the rights of the task.
    pub fn list(&self) -> io::Result<FolderListing> {
        let path = &self.place.path;
        if let Some(pattern) = self.settings.watch.as_ref().filter(|_| self.settings.scope != Scope::Folder) {
            return FolderListing::matching(
                scan(path)?,
                pattern,
                self.settings.done.as_ref(),
                path,
                &self.whose.root,
            );
        }
        let real = muster_host::task_paths::canonicalize(path, &self.whose.root);
        let expected = self.whose.root.canonicalize().ok().zip(path.strip_prefix(&self.whose.root).ok());
        match (real, expected) {
            (Ok(real), Some((root, below))) if real != root.join(below) && !self.place.is_shared => {
                Err(io::Error::other("the program has made a link of it; name the folder in which it saves"))
            }
            _ => {
                let found = scan(path)?;
                if !self.place.is_shared {
                    found.tree.iter().try_for_each(|(name, node)| check_size(name, node.size()))?;
                }
                Ok(FolderListing::whole(found))
            }
        }
    }

    /// Returns the states that should become snapshots.
    pub fn scan(&mut self, moment: Moment) -> io::Result<Vec<Candidate>> {
        let mut scan = match moment {
            Moment::Running => FolderScan { now_ms: now_ms(), ..FolderScan::default() },
            Moment::Ended { end, at_ms } => {
                FolderScan { now_ms: at_ms, end: Some(end), ..FolderScan::default() }
            }
        };
        // 1. List the files, and then find their writers.
        let mut listing = self.place.with_rights(|| self.list())?;
        self.listed = Instant::now();
        self.clock = self.clock_of(&listing);
        if let Some(adopted) = self.adopted.take() {
            self.listing.scan.tree = self.before_first_scan(&listing.scan.tree, &adopted);
        }
        let young = self.review_young(&mut listing);
        let search = if scan.end.is_none() { self.search(&listing.scan.tree) } else { Search::default() };
        if search.is_over {
            // The news of the end follows.
            return Ok(Vec::new());
        }
        // 2. Describe the changes.
        self.young = young;
        let time = ScanTime { clock: self.clock, now_ms: scan.now_ms };
        let old_others = std::mem::take(&mut self.listing.others);
        let old = std::mem::replace(&mut self.listing, listing).scan.tree;
        let Self { place, listing, differ, .. } = self;
        let difference = place.with_rights(|| {
            differ.compare(&old, &listing.scan.tree, time, |it| listing.place(&place.path, it))
        });
        scan.changes = difference.changes;
        scan.removals = difference.removals;
        scan.abandoned = search.abandoned;
        self.note_changes(&scan, &old);
        self.complete(&mut scan);
        if let Some(shared) = &mut self.shared {
            shared.peers.complete(&mut scan, &self.grader);
        }
        self.track_risk(&scan, &old_others);
        // 3. Grade.
        let Self { place, listing, grader, clock, .. } = self;
        let form = |path: &str| {
            // Coarse times do not show whether such a file has ended a save or begun the next one.
            if clock.is_coarse() && scan.interrupted.iter().any(|cut| cut == path) {
                return Form::Unknown;
            }
            let file = listing.place(&place.path, path);
            // The snapshot reports a file that cannot be read.
            open_original(&file).and_then(|opened| formats::form(&file, &opened)).unwrap_or(Form::Unknown)
        };
        Ok(place.with_rights(|| grader.on_scan(&scan, &form)))
    }

    /// The worker creates no file in a shared folder to measure its clock. The grader keeps each change between two
    /// scans, however far that clock is off.
    fn clock_of(&self, listing: &FolderListing) -> FileClock {
        if !self.place.is_shared {
            return FileSystem::of(&self.whose.root).clock;
        }
        listing.scan.top.as_ref().map_or(FileClock::KERNEL, |top| FileClock::like(top.changed))
    }

    /// Finds the writes that the times of a new listing hide. Nothing of a shared folder is stored, so it is not read.
    fn review_young(&self, listing: &mut FolderListing) -> YoungFiles {
        if !self.clock.is_coarse() || self.place.is_shared {
            return YoungFiles::default();
        }
        let mut tree = std::mem::take(&mut listing.scan.tree);
        let review = Review {
            clock: self.clock,
            scan: self.scans,
            now: self.listed,
            place: &|path| listing.place(&self.place.path, path),
            is_changed_in_place: &|path| self.grader.is_busy(path) && !self.grader.only_grows(path),
        };
        let young = self.place.with_rights(|| self.young.review(&self.listing.scan.tree, &mut tree, &review));
        listing.scan.tree = tree;
        young
    }

    /// The entries that were there at the start, or that an earlier agent has committed.
    fn before_first_scan(&mut self, now: &Tree, adopted: &BTreeMap<String, Stamp>) -> Tree {
        let mut known = self.start.clone();
        if !adopted.is_empty() && self.settings.scope == Scope::Folder && self.settings.rank == 0 {
            known.retain(|_, stamp| stamp.is_none());
        }
        known.extend(adopted.iter().map(|(path, stamp)| (path.clone(), Some(*stamp))));
        // The record of the commit command also has older saves.
        let recorded: BTreeSet<String> =
            committed::unchanged(&self.whose.root, &self.place.path).into_iter().collect();
        let is_recorded =
            |path: &str| muster_grading::names::ancestors(path).any(|above| recorded.contains(above));
        known.extend(
            now.iter()
                .filter(|(path, _)| is_recorded(path))
                .map(|(path, it)| (path.clone(), it.stamp().copied())),
        );
        self.written.extend(
            adopted
                .iter()
                .filter(|(path, it)| self.start.get(*path) != Some(&Some(**it)))
                .map(|it| it.0.clone()),
        );
        for path in self.hidden_rewrites(now, adopted) {
            if let Some(Some(stamp)) = known.get_mut(path) {
                stamp.modified.0 -= 1;
            }
        }
        let earlier = |(path, stamp): (String, Option<Stamp>)| {
            let node = match (now.get(&path), stamp) {
                (Some(node), stamp) if node.stamp() == stamp.as_ref() => node.clone(),
                (node, Some(stamp)) => Node {
                    kind: Kind::File { mode: 0, stamp },
                    modified: stamp.modified,
                    changed: stamp.modified,
                    born: node.and_then(|node| node.born),
                    links: 1,
                    version: Version::First,
                },
                (_, None) => return None,
            };
            Some((path, node))
        };
        known.into_iter().filter_map(earlier).collect()
    }

    /// The files that count as changed although they have their `adopted` stamps. No agent has compared their content
    /// in the rest of a coarse tick, in which the program may have saved again.
    fn hidden_rewrites<'a>(&self, now: &Tree, adopted: &'a BTreeMap<String, Stamp>) -> Vec<&'a String> {
        if !self.clock.is_coarse() {
            return Vec::new();
        }
        let is_kept = |path: &String| now.get(path).and_then(Node::stamp) == adopted.get(path);
        let newest = adopted.values().map(|stamp| stamp.modified).max();
        let last_tick = adopted.iter().filter(|(_, stamp)| Some(stamp.modified) == newest);
        last_tick.map(|(path, _)| path).filter(|path| is_kept(path)).collect()
    }

    /// Searches the writers of the changed and the open files, if that can have news.
    fn search(&mut self, tree: &Tree) -> Search {
        let open: Vec<String> = self.writers.open.keys().chain(&self.writers.unknown).cloned().collect();
        let mut files: BTreeMap<&str, &Node> =
            changed(&self.listing.scan.tree, tree).map(|(path, node)| (path.as_str(), node)).collect();
        let is_due = files.keys().any(|path| !self.writers.open.contains_key(*path))
            || open.iter().any(|path| !self.grader.is_busy(path) || self.searched.elapsed() >= SEARCH_EVERY);
        if !is_due {
            return Search::default();
        }
        files.extend(open.iter().filter_map(|path| Some((path.as_str(), tree.get(path)?))));
        self.searched = Instant::now();
        self.writers.search(files.into_iter())
    }

    fn note_changes(&mut self, scan: &FolderScan, old: &Tree) {
        let tree = &self.listing.scan.tree;
        self.scans += 1;
        self.scanned_ms = scan.now_ms;
        self.has_ended = scan.end.is_some();
        self.written.extend(scan.changes.iter().map(|change| change.path.clone()));
        for removal in &scan.removals {
            self.written.remove(&removal.path);
        }
        let is_outermost = |path: &str| parent_of(path).is_empty() || tree.contains_key(parent_of(path));
        if self.place.ranks > 1 {
            for (path, node) in old.iter().filter(|(path, _)| !tree.contains_key(*path) && is_outermost(path))
            {
                if node.is_dir() {
                    self.removed.insert(path.clone());
                } else {
                    self.rotated.on_removal(path);
                }
            }
        }
        if !scan.changes.is_empty() || !scan.removals.is_empty() {
            self.changed = self.scans;
        }
        if let Some(versions) = &mut self.versions {
            versions.observe(&self.place.path, tree, &|path| self.written.contains(path));
        }
    }

    /// Adds what is known apart from the listing.
    fn complete(&mut self, scan: &mut FolderScan) {
        let open = self.writers.open.iter();
        self.capturer
            .get_mut()
            .mapped
            .extend(open.clone().filter(|(_, it)| it.is_mapped).map(|(path, _)| path.clone()));
        if scan.end.is_none() {
            scan.are_writers_unknown = !self.writers.unknown.is_empty();
            scan.open =
                open.map(|(path, it)| OpenFile { path: path.clone(), is_mapped: it.is_mapped }).collect();
        }
        let has_save =
            self.grader.has_round() || scan.changes.iter().any(|it| !self.grader.is_busy(&it.path));
        if has_save {
            // A step that the program prints reaches the metrics only now and then.
            self.copy_metrics
                .iter()
                .filter(|_| !scan.changes.is_empty())
                .for_each(|copy| copy(&self.whose.root));
            self.step = reported_step(&self.whose.root);
            let disk = rustix::fs::statvfs(&self.place.path);
            scan.is_disk_full =
                disk.is_ok_and(|it| it.f_blocks > 0 && it.f_bavail.saturating_mul(it.f_frsize) < FREE_MIN);
        }
        scan.step = self.step;
        // The shim records what its signals meet in the checkpoint directory, also while no agent runs.
        if has_save && self.settings.scope != Scope::Folder {
            scan.interrupted = Writing::interrupted(&self.whose.root, &self.place.path);
            let signalled = Writing::read(&self.whose.root)
                .filter(|_| scan.end.is_some_and(|it| it.manner == Manner::Killed));
            scan.interrupted.extend(signalled.into_iter().flat_map(|it| it.unchanged(&self.place.path)));
        }
    }

    /// What identifies a save for the other ranks. The counts are right if the folder is then found unchanged.
    pub fn identify(&mut self, save: &SaveFacts) -> SaveId {
        let counts = self.versions.as_mut().and_then(|versions| {
            versions.count();
            versions.counts(&save.roles)
        });
        SaveId::of(save, counts)
    }

    /// Removes all copies. `stored`: the last scan that a checkpoint has all of.
    pub fn close(&mut self, stored: Option<u64>) {
        self.capturer.get_mut().close();
        if stored >= Some(self.changed) && self.settings.scope == Scope::Folder {
            mark_stored(&self.whose.root, &self.place);
        }
    }
}
