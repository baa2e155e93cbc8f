//! Finds the outputs of an attempt. An output is in `$MUSTER_OUTPUT_DIR`, or else in the directory in which
//! the program started, if the program wrote it there. Nothing is moved, because a shared directory or a
//! checkpoint may still need the files.

use super::earlier::{EarlierFiles, files_of};
use super::plain;
use crate::shim::client::AttemptDirs;
use crate::shim::client::launch::{restored_at, restored_folder, stored_paths};
use muster_blobs::ChangedFiles;
use muster_checkpoints::folder::{self, restored_files};
use muster_format::Stored;
use muster_host::shipped_folders::Arrivals;
use muster_host::task_paths::placed_at;
use muster_isolation::with_rights_of;
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::artifacts::tree::names::stored;
use muster_model::workers::instruction::LaunchOrder;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// The `directory` of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Stored)]
pub struct SharedDirectory {
    pub path: String,
    /// Whether the files there can be outputs of this rank. Other indices and ranks write to the same
    /// paths, so a file could be the result of any of them.
    pub has_outputs: bool,
}

impl SharedDirectory {
    pub fn of(order: &LaunchOrder, rank: u32) -> Option<Self> {
        let path = order.directory.as_deref()?.to_owned();
        Some(Self { path, has_outputs: order.index.is_none() && rank == 0 })
    }

    /// The line for the log of a task whose outputs cannot be in this directory, if one is missing. Blocks.
    pub fn remark(&self, out: &Path, outputs: &[(String, String)]) -> Option<String> {
        let is_missing = |output: &&(String, String)| out.join(plain(&output.1)).symlink_metadata().is_err();
        let (name, _) = outputs.iter().filter(|_| !self.has_outputs).find(is_missing)?;
        Some(format!(
            "muster: output {name} is not taken from {}, because other indices or ranks write there too; write \
             it to $MUSTER_OUTPUT_DIR",
            self.path
        ))
    }
}

/// Where the outputs of one attempt are.
#[derive(Clone, Debug, Default)]
pub struct Places {
    pub out: PathBuf,
    /// The directories of the machine that an isolated task has, wherever they are.
    pub shown: Vec<PathBuf>,
    /// The directory in which the program started, and the paths of the outputs that are there.
    start: PathBuf,
    in_start: BTreeSet<String>,
    /// Set if an output consists of the changed files.
    changed: Option<ChangedFiles>,
    /// Whether they include those of `checkpoint.dir` that no checkpoint has.
    has_unsaved: bool,
}

impl Places {
    /// All outputs are in the output directory.
    pub fn only(out: &Path) -> Self {
        Self { out: out.to_owned(), ..Self::default() }
    }

    /// Looks for `outputs` (name, path) after the program has ended. Blocks.
    pub fn find(dirs: &AttemptDirs, shared: Option<&SharedDirectory>, outputs: &[(String, String)]) -> Self {
        let start = match shared {
            Some(shared) if shared.has_outputs => PathBuf::from(&shared.path),
            Some(_) => return Self::only(&dirs.out),
            None => dirs.start(),
        };
        let is_there = |path: &&str| {
            *path == CHANGED_FILES || is_in_start(&dirs.root, &dirs.out.join(path), &start, path)
        };
        let paths = outputs.iter().map(|(_, path)| plain(path));
        let in_start =
            with_rights_of(&dirs.out, || paths.clone().filter(is_there).map(str::to_owned).collect());
        let mut places = Self { start, in_start, ..Self::only(&dirs.out) };
        if paths.clone().any(|path| path == CHANGED_FILES) {
            let mut files = places.files_besides(dirs, &places.start, paths);
            files.within = Some(files.above.as_ref().unwrap_or(&files.start).clone());
            files.except.extend(folder::path_of(&dirs.root));
            places.changed = Some(files);
        }
        places
    }

    /// The files of the output directory that the outputs at these `paths` leave, for a program that has started in
    /// `start`. An output that is a link has its target too. Blocks.
    fn files_besides<'a>(
        &self,
        dirs: &AttemptDirs,
        start: &Path,
        paths: impl Iterator<Item = &'a str>,
    ) -> ChangedFiles {
        let named: Vec<&str> = paths.filter(|path| *path != CHANGED_FILES).collect();
        let in_out = named.iter().copied().filter(|path| !self.is_in_start(path));
        let targets = with_rights_of(&dirs.out, || stored_paths(&dirs.out, in_out));
        ChangedFiles {
            above: Some(dirs.work()).filter(|work| start != work && start.starts_with(work)),
            start: start.to_owned(),
            within: None,
            out: dirs.out.clone(),
            since: placed_at(&dirs.root),
            arrivals: with_rights_of(&dirs.out, || Arrivals::of(&dirs.root)),
            except: named.iter().map(|path| self.path(path)).chain(targets).collect(),
        }
    }

    pub fn has_changed_files(&self) -> bool {
        self.changed.is_some()
    }

    /// Lets the changed files include what the last checkpoint lacks of its folder. Blocks.
    pub fn with_unsaved(mut self, root: &Path) -> Self {
        if let (Some(changed), Some(saves)) = (&mut self.changed, folder::own_path_of(root)) {
            // The folder can be a declared output too.
            if !self.in_start.iter().any(|path| *path != CHANGED_FILES && self.start.join(path) == saves) {
                changed.except.remove(&saves);
            }
            changed.except.extend(folder::committed_files(root));
            self.has_unsaved = true;
        }
        self
    }

    /// The places of an output at [`CHANGED_FILES`] that has what the outputs at these `paths` leave of the output
    /// directory, and `with_saves` of `checkpoint.dir`. `None` if they leave nothing. Blocks.
    pub fn of_undeclared(&self, dirs: &AttemptDirs, paths: &[String], with_saves: bool) -> Option<Self> {
        let mut files = self.files_besides(dirs, &dirs.start(), paths.iter().map(String::as_str));
        if with_saves && !self.has_unsaved {
            files.within = folder::own_path_of(&dirs.root);
        }
        let is_empty = || std::fs::read_dir(&dirs.out).is_ok_and(|mut entries| entries.next().is_none());
        if paths.iter().any(|path| path == CHANGED_FILES) || with_rights_of(&dirs.out, is_empty) {
            files.within.as_ref()?;
            files.except.insert(dirs.out.clone());
        }
        files.except.extend(folder::committed_files(&dirs.root));
        Some(Self { shown: self.shown.clone(), changed: Some(files), ..Self::only(&dirs.out) })
    }

    /// The files of the output with this path, if it consists of the changed ones.
    pub fn changed_files(&self, below: &str) -> Option<&ChangedFiles> {
        self.changed.as_ref().filter(|_| plain(below) == CHANGED_FILES)
    }

    pub fn is_in_start(&self, below: &str) -> bool {
        self.in_start.contains(plain(below))
    }

    /// The directory that has the output with this path.
    pub fn top(&self, below: &str) -> &Path {
        if self.is_in_start(below) { &self.start } else { &self.out }
    }

    pub fn path(&self, below: &str) -> PathBuf {
        self.top(below).join(plain(below))
    }

    /// Whether anything is at the path of an output. Blocks.
    pub fn has(&self, below: &str) -> bool {
        self.path(below).symlink_metadata().is_ok()
    }

    /// The files of an output that this attempt has written, if the others may be restored ones. `None` for an
    /// output that has nothing of `checkpoint.dir`. Blocks.
    pub fn written_after_restore(&self, below: &str) -> Option<Vec<String>> {
        let root = self.out.parent().filter(|_| self.is_in_start(below))?;
        let restored = restored_at(root)?;
        let output = self.path(below);
        if !has_restored(root, &self.start, &output) {
            return None;
        }
        // The machine that has saved a restored file may have had a clock that is ahead.
        let unchanged = restored_files(root);
        let folder = self.start.join(restored_folder(root)?);
        let placed = placed_at(root);
        let is_new = |path: &Path, found: &std::fs::Metadata| {
            if path.starts_with(&folder) {
                is_written_after(found, restored)
            } else {
                is_changed(found, placed)
            }
        };
        let is_written = |entry: &DirEntry| {
            let path = entry.path();
            !unchanged.contains(path) && path.metadata().is_ok_and(|it| is_new(path, &it))
        };
        let name = |entry: DirEntry| {
            let below = entry.path().strip_prefix(&output).ok().filter(|_| entry.depth() > 0);
            below.map_or(entry.file_name(), Path::as_os_str).to_string_lossy().into_owned()
        };
        let all = WalkDir::new(&output).sort_by_file_name().into_iter();
        let all = all.filter_entry(|entry| entry.file_name() != "__pycache__").flatten();
        Some(with_rights_of(&self.out, || all.filter(is_written).map(name).collect()))
    }

    /// The files of an output that were shipped or restored, and that this attempt has not written, as paths of its
    /// tree. Blocks.
    pub fn unchanged(&self, below: &str) -> BTreeSet<String> {
        let is_own = |root: &&Path| self.start.starts_with(root) && self.changed_files(below).is_none();
        let Some(root) = self.out.parent().filter(|_| self.is_in_start(below)).filter(is_own) else {
            return BTreeSet::new();
        };
        let output = self.path(below);
        let placed = placed_at(root);
        let restored = restored_at(root).filter(|_| has_restored(root, &self.start, &output));
        let intact = restored.map(|_| restored_files(root)).unwrap_or_default();
        let folder = restored_folder(root).map(|folder| self.start.join(folder));
        let arrivals = with_rights_of(&self.out, || Arrivals::of(root));
        let is_new = |path: &Path, found: &std::fs::Metadata| match restored.zip(folder.as_ref()) {
            Some((restored, folder)) if path.starts_with(folder) => is_written_after(found, restored),
            _ => arrivals.contains(path) || is_changed(found, placed),
        };
        let is_unchanged = |entry: &DirEntry| {
            let path = entry.path();
            let is_written =
                [path.symlink_metadata(), path.metadata()].into_iter().flatten().any(|it| is_new(path, &it));
            !entry.file_type().is_dir() && (intact.contains(path) || !is_written)
        };
        let name = |entry: DirEntry| entry.path().strip_prefix(&output).ok().map(stored);
        let all = WalkDir::new(&output).into_iter().flatten();
        with_rights_of(&self.out, || all.filter(is_unchanged).filter_map(name).collect())
    }

    /// The path of an output in messages.
    pub fn shown(&self, below: &str, part: &Path) -> String {
        let top = match self.out.parent().filter(|_| self.is_in_start(below)) {
            Some(root) => muster_host::task_paths::start_in(Path::new("$MUSTER_WORKDIR"), root),
            None => PathBuf::from("$MUSTER_OUTPUT_DIR"),
        };
        format!("{}/{}", top.display(), part.display())
    }
}

/// Whether the path of an `output` is in the restored `checkpoint.dir` of the attempt in `root`, or contains it.
fn has_restored(root: &Path, start: &Path, output: &Path) -> bool {
    let Some(folder) = restored_folder(root).map(|folder| start.join(folder)) else { return false };
    output.starts_with(&folder) || (folder.starts_with(output) && folder.exists())
}

/// Whether this is a file that was not shipped. A result that has come back with a save has its old time of
/// modification, and counts as written.
fn is_changed(found: &std::fs::Metadata, placed: (i64, i64)) -> bool {
    !found.is_dir() && (found.ctime(), found.ctime_nsec()) >= placed
}

/// Whether this is a file whose content is from after the time `restored`. One of its times would not show that:
/// a restored file has the time of modification of another machine, and the hard link of a commit changes the other.
fn is_written_after(found: &std::fs::Metadata, restored: (i64, i64)) -> bool {
    let modified = (found.mtime(), found.mtime_nsec());
    let changed = (found.ctime(), found.ctime_nsec());
    !found.is_dir() && modified.min(changed) > restored
}

/// Whether an output of the attempt in `root` is `below` the directory `start` instead of at `in_out`. Files that were only
/// shipped, or that an earlier job left in a shared directory, are no result. Those that earlier attempts
/// saved in `checkpoint.dir` are: the best model may be older than the last interruption.
pub(crate) fn is_in_start(root: &Path, in_out: &Path, start: &Path, below: &str) -> bool {
    if in_out.symlink_metadata().is_ok() {
        return false;
    }
    if has_restored(root, start, &start.join(below)) {
        return files_of(start, below).next().is_some();
    }
    if let Some(earlier) = EarlierFiles::read(root) {
        return earlier.has_new(start, below);
    }
    // Unlike the time of modification, this one is also new for files that were unpacked or moved.
    let placed = placed_at(root);
    files_of(start, below).any(|file| (file.found.ctime(), file.found.ctime_nsec()) >= placed)
        || has_moved_files(root, &start.join(below))
}

/// Whether an `output` has a file of a folder that the task has moved.
fn has_moved_files(root: &Path, output: &Path) -> bool {
    let arrivals = Arrivals::of(root);
    let all = WalkDir::new(output).into_iter().filter_entry(|entry| entry.file_name() != "__pycache__");
    all.flatten().any(|entry| !entry.file_type().is_dir() && arrivals.contains(entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::client::launch::{mark, mark_restored};
    use std::os::unix::fs::symlink;

    fn write(dir: &Path, names: &[&str]) {
        for path in names.iter().map(|name| dir.join(name)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "x").unwrap();
        }
    }

    fn in_start(dirs: &AttemptDirs, shared: Option<&SharedDirectory>, paths: &str) -> Vec<String> {
        let outputs: Vec<_> = paths.split(' ').map(|path| (String::new(), path.to_owned())).collect();
        Places::find(dirs, shared, &outputs).in_start.into_iter().collect()
    }

    #[tokio::test]
    async fn output_is_taken_from_the_workdir_only_if_the_program_wrote_it() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 1);
        let work = dirs.work();
        write(&work, &["shipped", "changed", "code/a.py", "mixed/old"]);
        symlink("shipped", work.join("old-link")).unwrap();
        symlink("new", work.join("to-new")).unwrap();
        mark(&dirs, "1.main-1").await.unwrap();
        write(&work, &["changed", "new", "both", "code/__pycache__/a.pyc", "mixed/deep/new"]);
        write(&dirs.out, &["both"]);
        std::fs::create_dir(work.join("empty")).unwrap();
        symlink("shipped", work.join("new-link")).unwrap();
        let all = "shipped changed code mixed old-link to-new .//new both empty new-link none";
        assert_eq!(in_start(&dirs, None, all), ["changed", "mixed", "new", "new-link", "to-new"]);
    }

    #[tokio::test]
    async fn output_that_an_earlier_attempt_saved_in_the_checkpoint_folder_is_taken() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 1);
        write(&dirs.work(), &["runs/a/best", "runs/shipped"]);
        mark(&dirs, "1.main-2").await.unwrap();
        mark_restored(&dirs, "./runs/a/").unwrap();
        let all = "runs runs/a runs/a/best runs/a/none runs/shipped";
        assert_eq!(in_start(&dirs, None, all), ["runs", "runs/a", "runs/a/best"]);
    }

    #[tokio::test]
    async fn output_in_a_shared_directory_is_new_and_has_one_writer() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 1);
        let dir = top.path().join("shared");
        write(&dir, &["earlier", "again", "pruned/a", "pruned/b", "grown/a"]);
        write(&dirs.scratch, &["temporary"]);
        let all = "again earlier grown new pruned temporary";
        let outputs: Vec<_> = all.split(' ').map(|path| (String::new(), path.to_owned())).collect();
        crate::artifacts::earlier::record(&dirs.root, &dir, &outputs, None).unwrap();
        write(&dir, &["new", "again", "grown/b"]);
        std::fs::remove_file(dir.join("pruned/a")).unwrap();
        // As if the clock of the worker's disk were ahead.
        mark(&dirs, "1.main-1").await.unwrap();
        let mut shared = SharedDirectory { path: dir.display().to_string(), has_outputs: true };
        assert_eq!(in_start(&dirs, Some(&shared), all), ["again", "grown", "new"]);
        shared.has_outputs = false;
        assert!(in_start(&dirs, Some(&shared), "new").is_empty());
        let remark = shared.remark(&dirs.out, &[("model".to_owned(), "new".to_owned())]).unwrap();
        assert!(remark.starts_with("muster: output model is not taken from "), "{remark}");
    }

    #[tokio::test]
    async fn restored_file_is_written_by_the_attempt_only_if_it_has_changed() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 1);
        let work = dirs.work();
        write(&work, &["out/best", "out/last", "out/step-1/shard"]);
        symlink("step-1", work.join("out/latest")).unwrap();
        mark_restored(&dirs, "out").unwrap();
        mark(&dirs, "1.main-2").await.unwrap();
        write(&work, &["out/last", "out/step-2/shard", "report"]);
        std::fs::hard_link(work.join("out/best"), dirs.root.join("committed")).unwrap();
        for (path, expected) in [
            ("out", Some("last step-2/shard")),
            ("out/last", Some("last")),
            ("out/best", Some("")),
            ("out/latest", Some("")),
            ("report", None),
        ] {
            let places = Places::find(&dirs, None, &[(String::new(), path.to_owned())]);
            let written = places.written_after_restore(path).map(|names| names.join(" "));
            assert_eq!(written.as_deref(), expected, "{path}");
        }
    }
}
