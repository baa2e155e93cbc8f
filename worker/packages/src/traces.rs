//! What a build has done in its copy of the workdir. A `setup.py` can read its requirements from any file, and a
//! build backend can write a version file or an extension module beside the sources.

use muster_model::artifacts::tree::{Tree, names};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use walkdir::{DirEntry, WalkDir};

/// The list of the written files, beside `work`.
const WRITTEN: &str = "written.json";
/// Directories with intermediate results.
const BY_PRODUCTS: [&str; 6] = [".git", ".eggs", ".poetry", "__pycache__", "build", "target"];

/// The files of a workdir before its build.
#[derive(Debug)]
pub struct Snapshot {
    work: PathBuf,
    modified: HashMap<PathBuf, Option<SystemTime>>,
    /// A file that each build reads. It shows whether the file system records reads.
    probe: PathBuf,
}

/// The files that tasks get from a build.
#[derive(Debug, Serialize, Deserialize)]
struct Written {
    paths: BTreeSet<String>,
    /// Whether they replace those of a task. That is right only if the build had the same workdir.
    replaces: bool,
}

impl Snapshot {
    /// Also resets the times of access, so that each read changes one.
    pub fn take(work: &Path, probe: PathBuf) -> io::Result<Self> {
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: 0 },
            last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        };
        let mut modified = HashMap::new();
        rustix::fs::utimensat(CWD, &probe, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        for file in files(work) {
            rustix::fs::utimensat(CWD, file.path(), &times, AtFlags::SYMLINK_NOFOLLOW)?;
            modified.insert(file.path().to_owned(), file.metadata()?.modified().ok());
        }
        Ok(Self { work: work.to_owned(), modified, probe })
    }

    /// The files that the build has read. On a file system with `noatime`, these are all.
    pub fn read(&self) -> BTreeSet<String> {
        let is_read = |path: &Path| path.symlink_metadata().is_ok_and(|found| found.atime() != 0);
        let is_recorded = is_read(&self.probe);
        self.modified
            .keys()
            .filter(|path| !is_recorded || is_read(path))
            .map(|path| self.name(path))
            .collect()
    }

    /// Records the files that the build has written, and removes the others unless the environment uses them.
    /// The builder must have lost its access.
    pub fn keep_written(&self, keeps_all: bool) -> io::Result<()> {
        let is_written = |file: &DirEntry| {
            let mut folders = file.path().strip_prefix(&self.work).unwrap_or(file.path()).iter();
            let is_by_product = folders.any(|name| {
                let name = name.to_string_lossy();
                BY_PRODUCTS.contains(&&*name) || name.ends_with(".egg-info")
            });
            let now = file.metadata().ok().and_then(|found| found.modified().ok());
            !is_by_product && self.modified.get(file.path()) != Some(&now)
        };
        let paths: BTreeSet<String> =
            files(&self.work).filter(is_written).map(|it| self.name(it.path())).collect();
        if !keeps_all {
            for entry in WalkDir::new(&self.work).contents_first(true) {
                let entry = entry?;
                if entry.file_type().is_dir() {
                    // It stays if it has a written file.
                    let _ = fs::remove_dir(entry.path());
                } else if !paths.contains(&self.name(entry.path())) {
                    fs::remove_file(entry.path())?;
                }
            }
        }
        if paths.is_empty() {
            return Ok(());
        }
        fs::write(
            self.work.with_file_name(WRITTEN),
            serde_json::to_vec(&Written { paths, replaces: keeps_all })?,
        )
    }

    fn name(&self, path: &Path) -> String {
        names::stored(path.strip_prefix(&self.work).unwrap_or(path))
    }
}

fn files(work: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    let entries = WalkDir::new(work).into_iter().filter_entry(|entry| entry.file_name() != ".git");
    entries.flatten().filter(|entry| entry.file_type().is_file())
}

/// The digest of these files of a workdir.
pub fn digest_of(workdir: &Tree, paths: &BTreeSet<String>) -> String {
    let mut hash = blake3::Hasher::new();
    for entry in workdir.entries.iter().filter(|entry| paths.contains(&entry.path)) {
        hash.update(format!("{:?}", (&entry.path, &entry.kind)).as_bytes());
    }
    hash.finalize().to_string()
}

/// Copies what the build in `root` has written into the new workdir of a task.
pub fn add_written(root: &Path, work: &Path) -> io::Result<()> {
    let written: Written = match fs::read(root.join(WRITTEN)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    for path in written.paths.iter().map(|path| names::on_disk(path)) {
        let to = work.join(&path);
        // The agent may be root, so it follows no link of the workdir.
        let mut folders = to.ancestors().skip(1).take_while(|dir| *dir != work);
        let is_blocked = folders.any(|dir| dir.symlink_metadata().is_ok_and(|found| !found.is_dir()));
        if is_blocked || to.symlink_metadata().is_ok_and(|found| found.is_dir() || !written.replaces) {
            continue;
        }
        fs::create_dir_all(to.parent().unwrap_or(work))?;
        let _ = fs::remove_file(&to);
        fs::copy(root.join("work").join(path), &to)?;
        fs::set_permissions(&to, Permissions::from_mode(to.metadata()?.mode() | 0o200))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_give_tasks_the_files_that_their_build_wrote() {
        let top = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            fs::create_dir_all(top.path().join(name).parent().unwrap()).unwrap();
            fs::write(top.path().join(name), text).unwrap();
        };
        write("work/train.py", "");
        let snapshot = Snapshot::take(&top.path().join("work"), top.path().join("work/train.py")).unwrap();
        for name in ["src/_version.py", "own.py", "linked/a.py", "build/a.o", "a.egg-info/PKG-INFO"] {
            write(&format!("work/{name}"), "built");
        }
        snapshot.keep_written(false).unwrap();
        write("task/own.py", "own");
        write("outside/b.py", "");
        std::os::unix::fs::symlink("../outside", top.path().join("task/linked")).unwrap();
        add_written(top.path(), &top.path().join("task")).unwrap();
        let text = |name: &str| fs::read_to_string(top.path().join(name)).ok();
        assert_eq!(text("task/src/_version.py").as_deref(), Some("built"));
        assert_eq!(text("task/own.py").as_deref(), Some("own"));
        for name in ["outside/a.py", "task/build/a.o", "task/a.egg-info/PKG-INFO", "work/train.py"] {
            assert_eq!(text(name), None, "{name}");
        }
    }
}
