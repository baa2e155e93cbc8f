//! The output that consists of whatever a task has written: the new and changed files of its working directory,
//! and those in its output directory. Caches, environments and credentials do not count.

use crate::ignored::is_of_tool;
use crate::links::Root;
use crate::pack::pack_entries;
use crate::select::credentials::{has_credentials, target_of};
use crate::{BlobError, Packed, Warning};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use walkdir::{DirEntry, WalkDir};

/// The folder for the files of the output directory, if the working directory has one of their names too.
const OF_OUTPUT_DIR: &str = "MUSTER_OUTPUT_DIR";

/// The folder for the files that a task has written outside of the folder of the workdir in which it has started.
const OF_WORKDIR: &str = "MUSTER_WORKDIR";

/// Places on the disk, by their paths in the output.
type Selection = BTreeMap<PathBuf, PathBuf>;

/// Where an attempt has written.
#[derive(Clone, Debug, Default)]
pub struct ChangedFiles {
    /// The directory in which the program has started.
    pub start: PathBuf,
    /// The workdir, if `start` is a folder in it.
    pub above: Option<PathBuf>,
    /// The output directory.
    pub out: PathBuf,
    /// The `ctime` from which on a file in `start` is not a shipped one.
    pub since: (i64, i64),
    /// Files and folders in these directories that are stored in another way.
    pub except: Vec<PathBuf>,
}

impl ChangedFiles {
    /// Packs the files, of which there may be none. Those that changed after `changing_since` are copied.
    ///
    /// # Errors
    /// The tree is too large.
    pub fn pack(&self, changing_since: Option<SystemTime>) -> Result<Packed, BlobError> {
        let mut all = self.select(&self.start, self.since);
        let of_out = self.select(&self.out, (0, 0));
        let is_taken = of_out.keys().any(|name| all.contains_key(name));
        let folder = Path::new(if is_taken { OF_OUTPUT_DIR } else { "" });
        all.extend(is_taken.then(|| (folder.to_owned(), self.out.clone())));
        // The targets of links are judged by their place in `start`.
        let files = of_out.into_iter().filter(|(_, place)| !place.is_symlink());
        all.extend(files.map(|(name, place)| (folder.join(name), place)));
        all.extend(self.select_above());
        let own = self.out.parent().unwrap_or(&self.out);
        let withheld = remove_credentials(&mut all);
        let mut packed = pack_entries(Root::within(&self.start, own), &all, changing_since)?;
        packed.warnings.extend(withheld.into_iter().map(|path| Warning::Credentials { path }));
        Ok(packed)
    }

    /// The entries that have nothing of value once the output is stored. Together, they cover all but `except`.
    #[must_use]
    pub fn covered(&self) -> Vec<PathBuf> {
        let mut all = Vec::new();
        let mut open = vec![self.above.as_ref().unwrap_or(&self.start).clone(), self.out.clone()];
        while let Some(dir) = open.pop() {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
            for path in entries.filter(|path| !path.is_symlink() && !self.except.contains(path)) {
                let has_exception = self.except.iter().any(|other| other.starts_with(&path));
                if has_exception { open.push(path) } else { all.push(path) }
            }
        }
        all
    }

    /// The new files of the workdir that are not in `start`, and their folders.
    fn select_above(&self) -> Selection {
        let Some(workdir) = &self.above else { return Selection::new() };
        let mut rest = self.clone();
        rest.except.push(self.start.clone());
        let files = rest.select(workdir, self.since).into_iter().filter(|(_, place)| !place.is_symlink());
        let mut all: Selection =
            files.map(|(name, place)| (Path::new(OF_WORKDIR).join(name), place)).collect();
        if !all.is_empty() {
            all.insert(OF_WORKDIR.into(), workdir.clone());
        }
        all
    }

    /// The new files below `top`, the links to them, and their folders. Another link has nothing that the task
    /// has written, and loggers often create one to a cache.
    fn select(&self, top: &Path, since: (i64, i64)) -> Selection {
        let counts = |entry: &DirEntry| {
            entry.depth() == 0 || !(is_of_tool(entry) || self.except.iter().any(|path| path == entry.path()))
        };
        // Unlike the time of modification, this one is also new for files that were unpacked or moved.
        let is_new = |entry: &DirEntry| {
            entry.metadata().is_ok_and(|found| (found.ctime(), found.ctime_nsec()) >= since)
        };
        let mut files = Vec::new();
        let mut links = Vec::new();
        for entry in WalkDir::new(top).into_iter().filter_entry(counts) {
            match entry {
                Ok(entry) if entry.file_type().is_file() && is_new(&entry) => files.push(entry.into_path()),
                Ok(entry) if entry.path_is_symlink() && is_new(&entry) => links.push(entry.into_path()),
                Ok(_) => {}
                // The packer warns of a folder that it cannot read.
                Err(error) => files.extend(error.path().map(Path::to_owned)),
            }
        }
        let with_folders = |path: &PathBuf| -> Vec<PathBuf> {
            let below = path.strip_prefix(top).unwrap_or(Path::new(""));
            below.ancestors().filter(|name| !name.as_os_str().is_empty()).map(Path::to_owned).collect()
        };
        let mut names: BTreeSet<PathBuf> = files.iter().flat_map(with_folders).collect();
        let real_top = top.canonicalize().unwrap_or_else(|_| top.to_owned());
        links.retain(|link| {
            link.canonicalize().is_ok_and(|to| to.strip_prefix(&real_top).is_ok_and(|to| names.contains(to)))
        });
        names.extend(links.iter().flat_map(with_folders));
        names.into_iter().map(|name| (name.clone(), top.join(name))).collect()
    }
}

/// Removes the entries with credentials, their targets, and the links to these, because more users can read an output
/// than the secrets of its job. Returns the paths of the first.
fn remove_credentials(all: &mut Selection) -> Vec<PathBuf> {
    let private = all.iter().filter(|(_, place)| has_credentials(place, false));
    let names: Vec<PathBuf> = private.map(|(name, _)| name.clone()).collect();
    if names.is_empty() {
        return names;
    }
    let targets: Vec<PathBuf> = names.iter().filter_map(|name| target_of(&all[name])).collect();
    let is_below = |path: &Path, tops: &[PathBuf]| tops.iter().any(|top| path.starts_with(top));
    all.retain(|name, place| {
        !is_below(name, &names) && !place.canonicalize().is_ok_and(|end| is_below(&end, &targets))
    });
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_dir::directory;
    use std::os::unix::fs::symlink;

    fn changed(top: &Path, since: (i64, i64)) -> ChangedFiles {
        let start = top.join("work");
        ChangedFiles {
            except: vec![start.join("runs/saves")],
            start,
            above: None,
            out: top.join("out"),
            since,
        }
    }

    fn names(packed: &Packed) -> Vec<&str> {
        packed.tree.entries.iter().map(|entry| entry.path.as_str()).collect()
    }

    #[test]
    fn changed_files_outside_of_the_start_folder_are_stored_apart() {
        let top = directory(&["work/app/model.pt", "work/runs/log.txt", "out/report"]);
        let work = top.path().join("work");
        let files =
            ChangedFiles { start: work.join("app"), above: Some(work), ..changed(top.path(), (0, 0)) };
        assert_eq!(
            names(&files.pack(None).unwrap()),
            ["MUSTER_WORKDIR", "MUSTER_WORKDIR/runs", "MUSTER_WORKDIR/runs/log.txt", "model.pt", "report"]
        );
    }

    #[test]
    fn changed_files_have_neither_caches_nor_saves_nor_foreign_links() {
        let top = directory(&[
            "work/model.pt",
            "work/runs/log.txt",
            "work/runs/saves/step-1.pt",
            "work/__pycache__/a.pyc",
            "work/env/pyvenv.cfg",
            "out/report",
            "in/data",
        ]);
        let files = changed(top.path(), (0, 0));
        symlink("model.pt", files.start.join("best")).unwrap();
        symlink(top.path().join("in"), files.start.join("data")).unwrap();
        symlink("/etc/hosts", files.start.join("runs/debug.log")).unwrap();
        let packed = files.pack(None).unwrap();
        assert_eq!(names(&packed), ["best", "model.pt", "report", "runs", "runs/log.txt"]);
        assert_eq!(packed.warnings, []);
        let covered = files.covered();
        assert!(
            covered.contains(&files.start.join("runs/log.txt")) && covered.contains(&files.start.join("env"))
        );
        assert!(covered.iter().all(|path| !files.except[0].starts_with(path)), "{covered:?}");
    }

    #[test]
    fn changed_files_have_no_credentials() {
        let top =
            directory(&["work/.env", "work/.env.example", "work/.envs/a", "work/token", "out/prod.env"]);
        let files = changed(top.path(), (0, 0));
        symlink("token", files.start.join(".envrc")).unwrap();
        symlink(".env", files.start.join("settings")).unwrap();
        let packed = files.pack(None).unwrap();
        assert_eq!(names(&packed), [".env.example"]);
        let withheld = [".env", ".envrc", ".envs", "prod.env"];
        assert_eq!(packed.warnings, withheld.map(|name| Warning::Credentials { path: name.into() }));
    }

    #[test]
    fn changed_files_can_be_none() {
        let top = directory(&["work/train.py"]);
        assert!(names(&changed(top.path(), (i64::MAX, 0)).pack(None).unwrap()).is_empty());
    }

    #[test]
    fn changed_files_of_both_directories_with_one_name_are_both_stored() {
        let top = directory(&["work/a", "out/a"]);
        let packed = changed(top.path(), (0, 0)).pack(None).unwrap();
        assert_eq!(names(&packed), ["MUSTER_OUTPUT_DIR", "MUSTER_OUTPUT_DIR/a", "a"]);
    }
}
