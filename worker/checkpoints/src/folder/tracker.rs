//! Follows the changes of a folder from look to look. Everything here blocks.

use super::history::History;
use super::identity::{Counter, SaveId};
use super::naming::{Class, Naming};
use super::place::{Committed, Place, RECORDS, Start};
use super::results::Portions;
use super::round::{Round, Written};
use super::scan::{Node, Scan, Tree, ms, scan};
use super::trace::{How, Processes, Trace};
use crate::listing::{Kind, Stamp};
use crate::saver::Whose;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Maximum number of changed files that one look reads to see how they have changed.
const READ_MAX: usize = 1_024;

/// The last complete save.
#[derive(Debug)]
pub(super) struct Save {
    pub id: SaveId,
    /// Its files, and when the last one was written, ms since 1970.
    pub files: BTreeMap<String, Written>,
    pub ended_ms: i64,
    /// The last step in the metrics of the task.
    pub reported: Option<u64>,
    /// The folder has not changed since it was held.
    pub is_held: bool,
    /// The folder has files of a later save that is not complete.
    pub is_superseded: bool,
}

/// The step of the metrics just after the round that ended at this time, ms since 1970.
#[derive(Debug, Clone, Copy)]
pub(super) struct RoundStep {
    pub ended_ms: i64,
    pub step: Option<u64>,
}

/// All that is known about the folder of an attempt.
#[derive(Debug)]
pub(super) struct Tracker {
    pub place: Place,
    /// The directory of the attempt.
    pub root: PathBuf,
    /// Brings the metrics in `root` up to date.
    pub copy_metrics: Option<fn(&std::path::Path)>,
    pub rank: u32,
    pub settle: Duration,
    pub naming: Naming,
    /// See [`Start`].
    pub start: BTreeMap<String, Option<Stamp>>,
    pub own: BTreeSet<String>,
    pub strangers: Processes,
    pub now: Scan,
    /// The number of looks, and that of the last one with a change.
    pub looks: u64,
    pub changed: u64,
    /// The last look that has found a removal.
    pub thinned: u64,
    /// When the task got the signal to stop, ms since 1970.
    pub stopped_ms: Option<i64>,
    pub traces: HashMap<String, Trace>,
    /// Inodes to which the worker has added or removed a link since the last look.
    pub touched: HashSet<u64>,
    /// Directories that the program has removed.
    pub removed: BTreeSet<String>,
    pub history: History,
    pub round: Round,
    pub round_step: Option<RoundStep>,
    pub save: Option<Save>,
    pub counter: Counter,
    /// What the last hold of results has.
    pub results: Portions,
    /// The last change of a log and of a temporary file, ms since 1970.
    pub logged_ms: i64,
    pub temporary: Option<(String, i64)>,
    /// What an earlier agent has committed ended then, ms since 1970.
    committed_ms: Option<i64>,
    /// The last look with a change in a save, and the last look.
    pub active: Instant,
    pub looked: Instant,
}

/// A file of a save that has changed.
pub(super) struct Change {
    pub path: String,
    pub written: Written,
    pub how: How,
}

impl Tracker {
    pub fn new(whose: &Whose) -> io::Result<Self> {
        let Start { place, entries, own, strangers, history } = Start::read(&whose.root)?;
        let committed = Committed::read(&whose.root);
        let dir = whose.spec.dir.as_deref().unwrap_or_default();
        // An earlier agent may have started the task.
        let age = whose.root.join(RECORDS).metadata()?.modified()?.elapsed().unwrap_or_default();
        let now = Instant::now().checked_sub(age).unwrap_or_else(Instant::now);
        Ok(Self {
            place,
            root: whose.root.clone(),
            copy_metrics: None,
            rank: whose.rank,
            settle: Duration::from_millis(whose.spec.settle_ms),
            naming: Naming::new(whose.spec.watch.as_deref(), dir).map_err(io::Error::other)?,
            start: entries,
            own,
            strangers,
            now: Scan::default(),
            looks: 0,
            changed: 0,
            thinned: 0,
            stopped_ms: None,
            traces: HashMap::new(),
            touched: HashSet::new(),
            removed: BTreeSet::new(),
            round: Round::new(now),
            round_step: None,
            save: None,
            counter: Counter::new(committed.is_none()),
            results: Portions::new(),
            logged_ms: 0,
            temporary: None,
            committed_ms: committed.as_ref().map(|it| it.ended_ms),
            history: committed.map_or(history, |it| it.history),
            active: now,
            looked: now,
        })
    }

    pub fn class(&self, path: &str, node: &Node) -> Class {
        let class = self.naming.class(path, matches!(node.kind, Kind::Link { .. }));
        let has_data = self.round.has_data || self.history.has_recurring_data;
        let is_restless = has_data && self.traces.get(path).is_some_and(|trace| trace.is_restless);
        if self.history.logs.contains(path) || is_restless { Class::Log } else { class }
    }

    /// Lists the folder, and records what has changed. `is_running`: the task can have files open.
    pub fn look(&mut self, is_running: bool) -> io::Result<()> {
        let began = Instant::now();
        let place = self.place.clone();
        place.with_rights(|| {
            let found = self.scan()?;
            let old = std::mem::replace(&mut self.now, found).tree;
            self.looks += 1;
            let changes = self.changes(&old);
            self.divide(changes);
            self.note_removals(&old);
            io::Result::Ok(())
        })?;
        self.touched.clear();
        if is_running {
            self.look_for_writers();
        }
        self.find_logs();
        self.looked = began;
        Ok(())
    }

    fn scan(&self) -> io::Result<Scan> {
        let path = &self.place.path;
        let real = muster_host::task_paths::canonicalize(path, &self.root);
        let expected = self.root.canonicalize().ok().zip(path.strip_prefix(&self.root).ok());
        match (real, expected) {
            (Ok(real), Some((root, below))) if real != root.join(below) && !self.place.is_shared => {
                Err(io::Error::other("the program has made a link of it; name the folder in which it saves"))
            }
            _ => scan(path),
        }
    }

    /// Updates the traces. Returns the changes of saves, in the order in which they were made.
    fn changes(&mut self, old: &Tree) -> Vec<Change> {
        let tree = std::mem::take(&mut self.now.tree);
        let is_changed = |(path, node): &(&String, &Node)| match (old.get(*path), &node.kind) {
            (_, Kind::Dir { .. }) => false,
            (Some(old), _) if old.kind == node.kind => {
                old.changed != node.changed && node.stamp().is_none_or(|it| !self.touched.contains(&it.ino))
            }
            _ => self.looks > 1 || self.start.get(*path).is_none_or(|it| it.as_ref() != node.stamp()),
        };
        let changed: Vec<(&String, &Node)> = tree.iter().filter(is_changed).collect();
        let mut former = HashMap::new();
        if !changed.is_empty() {
            self.changed = self.looks;
            let gone =
                old.iter().filter(|(path, node)| tree.get(*path).is_none_or(|new| new.kind != node.kind));
            former.extend(gone.filter_map(|(path, node)| Some((node.stamp()?.ino, path))));
        }
        let mut changes = Vec::new();
        for (number, (path, node)) in changed.into_iter().enumerate() {
            let file = Some(self.place.path.join(path)).filter(|_| number < READ_MAX);
            let trace = self.traces.entry(path.clone()).or_default();
            let was_seen = trace.look > 0;
            let mut how = trace.change(old.get(path), node, file.as_deref());
            if self.looks == 1 && self.start.contains_key(path) {
                how = How::Again;
            }
            // Another version may have come and gone between two looks.
            let is_hasty = how == How::Again && was_seen && trace.look + 1 == self.looks;
            trace.look = self.looks;
            let before = node.stamp().and_then(|stamp| former.get(&stamp.ino));
            if let Some(before) = before.filter(|before| **before != path) {
                trace.former = Some(String::clone(before));
            }
            let times = [trace.begun_ms.min(trace.changed_ms), trace.changed_ms];
            if how == How::Again && was_seen {
                self.history.logs.remove(path);
            }
            let is_committed = self.looks == 1 && Some(ms(node.modified)) <= self.committed_ms;
            match self.class(path, node) {
                _ if is_committed => {}
                Class::Log => self.logged_ms = self.logged_ms.max(times[1]),
                Class::Temporary => self.temporary = Some((path.clone(), times[1])),
                class => {
                    self.counter.is_exact &= !is_hasty || class != Class::Data;
                    let written = Written::new(path, class, how, node.size(), times);
                    changes.push(Change { path: path.clone(), written, how });
                }
            }
        }
        self.now.tree = tree;
        self.find_restless(&changes);
        changes.sort_by_key(|change| change.written.last_ms);
        changes
    }

    fn note_removals(&mut self, old: &Tree) {
        let tree = &self.now.tree;
        let mut has_removed = false;
        for (path, node) in old.iter().filter(|(path, _)| !tree.contains_key(*path)) {
            has_removed = true;
            self.traces.remove(path);
            let is_outermost = path.rsplit_once('/').is_none_or(|(above, _)| tree.contains_key(above));
            if node.is_dir() && is_outermost {
                self.removed.insert(path.clone());
            }
        }
        if has_removed {
            self.changed = self.looks;
            self.round.retain(|path, _| tree.contains_key(path));
            self.temporary.take_if(|(path, _)| !tree.contains_key(path));
            self.thinned = self.looks;
        }
    }
}
