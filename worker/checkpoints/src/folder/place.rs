//! `attempts/TOKEN/folder`: where the folder of an attempt is, and what it had before the program started.
//! A restarted agent continues from this record, and from `folder-saves`.

use crate::listing::Stamp;
use crate::saver::Whose;
use crate::snapshot::scan::{Node, Tree};
use muster_grading::Habits;
use muster_host::replace::replace;
use muster_saving::{GangLayout, NewestCommit};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};

/// All records in the directory of the attempt have names that begin like this.
pub const RECORDS: &str = "folder";
const SAVES: &str = "folder-saves";
/// Exists if the attempt has ended, and a checkpoint has all that its folder has. It contains the path.
const STORED: &str = "folder-stored";
const STASHED: &str = "folder-stashed";
const GANG: &str = "folder-gang";

/// The folder of one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The worker's path.
    pub path: PathBuf,
    /// It is on a shared file system, and so only watched.
    pub is_shared: bool,
    /// How many ranks watch the folder and store a part, from rank 0 on.
    pub ranks: u32,
    /// The user of an isolated task.
    pub user: Option<User>,
}

/// The identity with which a task uses files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
}

impl Place {
    /// Runs `work` with the rights of the task, which can replace each name by a link to any file.
    pub(crate) fn with_rights<T>(&self, work: impl FnOnce() -> T) -> T {
        #[cfg(target_os = "linux")]
        if let Some(User { uid, gid, groups }) = self.user.clone() {
            let account = muster_isolation::Account {
                name: String::new(),
                uid,
                gid,
                groups,
                home: None,
                shell: String::new(),
            };
            return muster_isolation::with_rights(&account, work);
        }
        // The checkpoint directory of an isolated task belongs to its user.
        muster_isolation::with_rights_of(&self.path, work)
    }
}

/// The folder before the program started.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub place: Place,
    /// All entries. Only files have stamps.
    pub entries: BTreeMap<String, Option<Stamp>>,
    /// The files that this rank has written in earlier attempts. Rank 0 stores all, and has none here.
    pub own: BTreeSet<String>,
    /// With `checkpoint.done`: the restored files that only other ranks have written.
    #[serde(default)]
    pub foreign: BTreeSet<String>,
    /// How much of the restored files held data; see [`super::filling`].
    #[serde(default)]
    pub fillings: BTreeMap<String, u32>,
    /// The restored save is that of a gang of another size.
    #[serde(default)]
    pub is_resized: bool,
    /// See [`ForeignFiles::withheld_done`].
    #[serde(default)]
    pub withheld_done: Option<String>,
}

impl Start {
    pub fn entries_of(tree: &Tree) -> BTreeMap<String, Option<Stamp>> {
        tree.iter().map(|(path, node)| (path.clone(), node.stamp().copied())).collect()
    }

    /// The checkpoint directory has no record, because it starts empty.
    pub fn of(whose: &Whose) -> io::Result<Self> {
        if whose.spec.dir.is_some() {
            return Self::read(&whose.root);
        }
        // Each rank commits by itself.
        let place = Place { path: whose.dir.clone(), is_shared: false, ranks: 1, user: None };
        Ok(Self {
            place,
            entries: BTreeMap::new(),
            own: BTreeSet::new(),
            foreign: BTreeSet::new(),
            fillings: BTreeMap::new(),
            is_resized: false,
            withheld_done: None,
        })
    }

    pub fn write(&self, root: &Path) -> io::Result<()> {
        std::fs::write(root.join(RECORDS), serde_json::to_vec(self)?)
    }

    pub fn read(root: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(root.join(RECORDS))?)?)
    }
}

/// Records the gang of an attempt with `dir` or `watch`.
pub(super) fn write_gang(root: &Path, gang: GangLayout) -> io::Result<()> {
    std::fs::write(root.join(GANG), serde_json::to_vec(&gang)?)
}

/// `None` for a single rank.
pub(crate) fn read_gang(root: &Path) -> Option<GangLayout> {
    serde_json::from_slice(&std::fs::read(root.join(GANG)).ok()?).ok()
}

/// What was known at the last commit, or in the resumed checkpoint.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavesRecord {
    pub habits: Habits,
    /// The files of the folder that the newest complete checkpoint of this attempt has.
    pub(super) files: BTreeMap<String, Stamp>,
    pub newest: Option<NewestCommit>,
}

impl SavesRecord {
    /// Passes the habits of a resumed checkpoint on to the watch.
    pub fn begin(root: &Path, habits: Option<&Habits>) {
        if let Some(habits) = habits {
            Self { habits: habits.clone(), ..Self::default() }.write(root);
        }
    }

    pub(super) fn write(&self, root: &Path) {
        let bytes = serde_json::to_string(self).map_err(io::Error::from);
        if let Err(error) = bytes.and_then(|bytes| replace(&root.join(SAVES), bytes)) {
            tracing::warn!(%error, "cannot record a save; a restarted agent would commit it again");
        }
    }

    /// Without a record, nothing is assumed, and the last save is committed again.
    pub fn read(root: &Path) -> Self {
        let bytes = std::fs::read(root.join(SAVES)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }
}

/// Records that the worker need not keep the folder of the ended attempt.
pub(super) fn mark_stored(root: &Path, place: &Place) {
    if let Ok(below) = place.path.strip_prefix(root) {
        // Without the mark, the files are kept.
        let _ = std::fs::write(root.join(STORED), below.as_os_str().as_encoded_bytes());
    }
}

/// Records that the saves of the ended attempt leave their folder, so that a restarted agent does not commit the rest.
pub(crate) fn mark_stashed(root: &Path) -> io::Result<()> {
    std::fs::write(root.join(STASHED), "")
}

pub(crate) fn is_stashed(root: &Path) -> bool {
    root.join(STASHED).exists()
}

/// The folder of the ended attempt in `root`, if a checkpoint has all its files.
#[must_use]
pub fn stored(root: &Path) -> Option<PathBuf> {
    Some(root.join(std::fs::read_to_string(root.join(STORED)).ok()?))
}

/// The folder in which the attempt in `root` saves. `None` if it has none. Blocks.
#[must_use]
pub fn path_of(root: &Path) -> Option<PathBuf> {
    Start::read(root).ok().map(|start| start.place.path)
}

/// As [`path_of`], unless the folder is on a shared file system, where its files outlast the attempt.
#[must_use]
pub fn own_path_of(root: &Path) -> Option<PathBuf> {
    Start::read(root).ok().filter(|start| !start.place.is_shared).map(|start| start.place.path)
}

/// The files in the folder of the attempt in `root` that are as its last checkpoint has them, or as they were
/// before the program started. Blocks.
#[must_use]
pub fn committed_files(root: &Path) -> HashSet<PathBuf> {
    unchanged(root, SavesRecord::read(root).files)
}

/// The files in the folder of the attempt in `root` that are as they were before the program started. Blocks.
#[must_use]
pub fn restored_files(root: &Path) -> HashSet<PathBuf> {
    unchanged(root, BTreeMap::new())
}

/// The files of a resumed folder that only other ranks have written.
#[derive(Debug, Default)]
pub struct ForeignFiles {
    pub restored: BTreeSet<PathBuf>,
    /// With `resume_all: false`: the newest file of `checkpoint.done` that only rank 0 gets.
    pub withheld_done: Option<PathBuf>,
}

/// The foreign files of the attempt in `root`. Blocks.
///
/// # Errors
/// The attempt has no `checkpoint.dir`, or its record cannot be read.
pub fn foreign_files(root: &Path) -> io::Result<ForeignFiles> {
    let start = Start::read(root)?;
    let placed = |path: &String| start.place.path.join(path);
    Ok(ForeignFiles {
        restored: start.foreign.iter().map(placed).collect(),
        withheld_done: start.withheld_done.as_ref().map(placed),
    })
}

fn unchanged(root: &Path, committed: BTreeMap<String, Stamp>) -> HashSet<PathBuf> {
    let Some(start) = Start::read(root).ok().filter(|start| !start.place.is_shared) else {
        return HashSet::new();
    };
    let Start { place, entries, .. } = start;
    let restored = entries.into_iter().filter_map(|(path, stamp)| Some((path, stamp?)));
    let unchanged = |(path, stamp): (String, Stamp)| {
        let file = place.path.join(path);
        (Node::at(&file)?.stamp() == Some(&stamp)).then_some(file)
    };
    place.with_rights(|| restored.chain(committed).filter_map(unchanged).collect())
}
