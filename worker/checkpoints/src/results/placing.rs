//! Moves downloaded results to their places, and removes the shipped entries that the task had removed. Everything
//! here blocks.
//!
//! The worker has more rights than the task, and the workdir can have any link. So each entry is completed in a
//! directory of the worker and then renamed, and each name on the way to its place is opened without following links.

use super::debts::Proof;
use super::manifest::{DirFacts, FileFacts, Layout, LinkFacts, OtherNames, RankKeys};
use super::places::{below, is_within};
use super::records::Record;
use super::snapshot::{FileVersion, RestoredFile};
use super::upload::Objects;
use crate::listing::open_below;
use crate::snapshot::scan::Node;
use muster_blobs::times;
use muster_grading::names::{name_of, parent_of};
use rustix::fs::{Dir, OFlags, Timespec, Timestamps};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The user of an isolated task.
#[derive(Debug, Clone, Copy)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

/// Results that are on the worker, and not yet in their places.
#[derive(Debug)]
pub struct FetchedResults {
    pub(super) root: PathBuf,
    pub(super) incoming: PathBuf,
    /// Those of the rank that gets them.
    pub(super) keys: RankKeys,
    pub(super) earlier_attempt: u32,
    /// The name of each file in `incoming`, its path, and its facts.
    pub(super) files: Vec<(usize, String, FileFacts)>,
    pub(super) layout: Layout,
}

struct Placer<'a> {
    root: File,
    incoming: &'a Path,
    owner: Option<Owner>,
    /// `checkpoint.dir`, which has the save by now.
    folder: Option<String>,
    /// The number of further names in `incoming`.
    count: u64,
}

impl FetchedResults {
    /// Call it when the workdir and the `folder` of `checkpoint.dir` are placed. Returns a line for the log of the
    /// task, if it has debts.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn place(self, owner: Option<Owner>, folder: Option<&Path>) -> io::Result<Option<String>> {
        let Self { root, incoming, keys, earlier_attempt, files, layout } = self;
        let Layout { dirs, links, others, removed, mut debts } = layout;
        let folder = folder.and_then(|folder| below(&root, folder));
        let mut placer = Placer { root: File::open(&root)?, incoming: &incoming, owner, folder, count: 0 };
        // 1. Make the directories what they were. Parents sort before their content.
        for path in &removed {
            placer.discard(path)?;
        }
        let mut created = Vec::new();
        for (path, dir) in &dirs {
            if placer.directory(path, *dir)? {
                created.push((path, dir.modified));
            }
        }
        for (path, names) in &others {
            // The task had moved their directory, and then changed it. So they looked like shipped ones.
            for missing in placer.prune(path, names, &dirs)? {
                debts.add(&missing, earlier_attempt, Proof::Exists);
            }
        }
        // 2. Move the files and links.
        let mut restored = BTreeMap::new();
        for (number, path, mut facts) in files {
            placer.file(&incoming.join(number.to_string()), &path, &facts)?;
            let Some(version) = Node::at(&root.join(&path)).as_ref().and_then(FileVersion::of) else {
                continue;
            };
            // This file system may have coarser times.
            if let Some(Proof::Differs { modified, .. }) =
                debts.files.get_mut(&path).map(|owed| &mut owed.proof)
            {
                *modified = version.stamp.modified;
            }
            // Another rank would remove its objects without regard to this one.
            facts.object.take_if(|object| keys.capture_of(&object.key).is_none());
            restored.insert(path, RestoredFile { facts, version });
        }
        for (path, link) in &links {
            placer.link(path, link)?;
        }
        // A shipped directory keeps its time, because another one would make it look moved.
        for (path, (seconds, nanos)) in created {
            let time = Timespec { tv_sec: seconds, tv_nsec: nanos.into() };
            rustix::fs::futimens(
                placer.open(path)?,
                &Timestamps { last_access: time, last_modification: time },
            )?;
        }
        // 3. Record what has come back, and what has not.
        let objects: Objects = restored
            .values()
            .filter_map(|file| Some((file.facts.content, file.facts.object.clone()?)))
            .collect();
        Record::Objects.write(&root, &objects)?;
        Record::Restored.write(&root, &restored)?;
        Record::Debts.write(&root, &debts)?;
        // What stays by an error goes with the directory of the attempt.
        let _ = std::fs::remove_dir_all(&incoming);
        Ok(debts.attempt().map(|attempt| {
            format!(
                "[muster] warning: results of attempt {attempt} have not come back whole: {}; the task fails unless \
                 it writes them again",
                debts.names()
            )
        }))
    }
}

impl Placer<'_> {
    fn open(&self, dir: &str) -> Result<File, Errno> {
        open_below(self.root.as_fd(), dir, OFlags::RDONLY | OFlags::DIRECTORY).map(File::from)
    }

    /// `None` if something else than a directory is at this path or on the way.
    fn open_if_directory(&self, dir: &str) -> io::Result<Option<File>> {
        match self.open(dir) {
            Ok(opened) => Ok(Some(opened)),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn is_in_folder(&self, path: &str) -> bool {
        self.folder.as_ref().is_some_and(|folder| is_within(path, folder))
    }

    /// Whether a change at this path would change the restored save.
    fn touches_folder(&self, path: &str) -> bool {
        self.is_in_folder(path) || self.folder.as_ref().is_some_and(|folder| is_within(folder, path))
    }

    fn next_name(&mut self) -> PathBuf {
        self.count += 1;
        self.incoming.join(format!("entry-{}", self.count))
    }

    /// Takes away whatever is at a path.
    fn discard(&mut self, path: &str) -> io::Result<()> {
        if self.touches_folder(path) {
            return Ok(());
        }
        let Some(parent) = self.open_if_directory(parent_of(path))? else { return Ok(()) };
        match rustix::fs::renameat(&parent, name_of(path), rustix::fs::CWD, self.next_name()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces whatever is at `path` with the entry `from`.
    fn put(&mut self, from: &Path, path: &str) -> io::Result<()> {
        if self.touches_folder(path) {
            return Ok(());
        }
        if let Some(Owner { uid, gid }) = self.owner {
            std::os::unix::fs::lchown(from, Some(uid), Some(gid))?;
        }
        self.discard(path)?;
        Ok(rustix::fs::renameat(rustix::fs::CWD, from, self.open(parent_of(path))?, name_of(path))?)
    }

    /// Returns whether the directory is new.
    fn directory(&mut self, path: &str, dir: DirFacts) -> io::Result<bool> {
        // The worker must be able to fill it, and to remove it later.
        let mode = Permissions::from_mode((dir.mode & 0o777) | 0o700);
        if self.is_in_folder(path) {
            return Ok(false);
        }
        if let Some(existing) = self.open_if_directory(path)? {
            if (existing.metadata()?.permissions().mode() & 0o777) != dir.mode {
                existing.set_permissions(mode)?;
            }
            return Ok(false);
        }
        if self.touches_folder(path) {
            return Err(io::Error::other(format!(
                "{path:?} is on the way to `checkpoint.dir`, and no directory"
            )));
        }
        let fresh = self.next_name();
        std::fs::create_dir(&fresh)?;
        std::fs::set_permissions(&fresh, mode)?;
        self.put(&fresh, path)?;
        Ok(true)
    }

    /// Removes the entries that a directory no longer had. Returns the paths of those that it should have, and lacks.
    fn prune(
        &mut self,
        path: &str,
        names: &OtherNames,
        dirs: &BTreeMap<String, DirFacts>,
    ) -> io::Result<Vec<String>> {
        let Some(opened) = self.open_if_directory(path)? else { return Ok(Vec::new()) };
        let mut found = BTreeSet::new();
        for entry in Dir::read_from(&opened)? {
            // No listing names an entry that is not UTF-8, so it stays.
            found.extend(
                entry?
                    .file_name()
                    .to_str()
                    .ok()
                    .filter(|name| !matches!(*name, "." | ".."))
                    .map(str::to_owned),
            );
        }
        for name in
            found.iter().filter(|name| !names.shipped.contains(*name) && !names.left_out.contains(*name))
        {
            let entry = format!("{path}/{name}");
            if !dirs.contains_key(&entry) {
                self.discard(&entry)?;
            }
        }
        Ok(names.shipped.difference(&found).map(|name| format!("{path}/{name}")).collect())
    }

    fn file(&mut self, from: &Path, path: &str, facts: &FileFacts) -> io::Result<()> {
        std::fs::set_permissions(from, Permissions::from_mode(facts.mode & 0o777))?;
        times::set(from, facts.modified);
        self.put(from, path)
    }

    fn link(&mut self, path: &str, link: &LinkFacts) -> io::Result<()> {
        let fresh = self.next_name();
        std::os::unix::fs::symlink(&link.to, &fresh)?;
        times::set(&fresh, link.modified);
        self.put(&fresh, path)
    }
}
