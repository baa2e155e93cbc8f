//! Decides which links out of an attempt are stored as their targets: those that the task could read itself. The
//! caller has the rights of its user, but a sandbox or a container also hides files, or shows others at their paths.

use crate::container::program::Record;
use muster_isolation::{PRIVATE, ROOM, is_sandboxed};
use std::fs::File;
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

/// Their files describe the process that reads them.
const OF_KERNEL: [&str; 3] = ["/dev", "/proc", "/sys"];
/// An isolated task has its own directory at these paths.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];
/// A larger folder is rather a data set than a part of the result.
const FOLDER_ENTRIES_MAX: usize = 10_000;
const FOLDER_BYTES_MAX: u64 = 10 << 30;

/// The files of the machine as one task has seen them.
pub(super) struct TaskView<'a> {
    /// The directory of the attempt, without links.
    root: PathBuf,
    /// The directories of `isolation.writable`.
    shown: &'a [PathBuf],
    container: Option<&'a Record>,
    /// Whether the task has not seen all files that its user may read.
    is_confined: bool,
}

impl<'a> TaskView<'a> {
    pub fn new(root: &Path, shown: &'a [PathBuf], container: Option<&'a Record>) -> Self {
        let is_confined = is_sandboxed(root) || (container.is_some() && root.join(ROOM).is_dir());
        Self { root: root.canonicalize().unwrap_or_else(|_| root.to_owned()), shown, container, is_confined }
    }

    /// What to store in place of a link. Blocks.
    pub fn target(&self, link: &Path) -> Option<PathBuf> {
        let real =
            self.in_own_tmp(link).or_else(|| link.canonicalize().ok().filter(|real| self.shows(real)))?;
        let is_same = self.container.is_none_or(|record| record.has_reached(&real));
        (is_same && is_storable(&real)).then_some(real)
    }

    /// Whether a link leads the path of an output out of the folder `top`, to something that the task has not seen.
    /// Blocks.
    pub fn hides(&self, top: &Path, output: &Path) -> bool {
        let (Ok(top), Ok(real)) = (top.canonicalize(), output.canonicalize()) else { return false };
        self.is_confined && !real.starts_with(&self.root) && !real.starts_with(top) && !self.shows(&real)
    }

    fn is_shown(&self, path: &Path) -> bool {
        self.shown.iter().any(|dir| path.starts_with(dir))
    }

    /// The target of a link into `/tmp` of an isolated task, which is deleted with the attempt. Blocks.
    pub fn in_own_tmp(&self, link: &Path) -> Option<PathBuf> {
        let to = link.read_link().ok().filter(|to| self.is_confined && !self.is_shown(to))?;
        let below = TEMPORARY.iter().find_map(|dir| to.strip_prefix(dir).ok())?;
        let tmp = self.root.join(ROOM).join("tmp");
        tmp.join(below).canonicalize().ok().filter(|real| real.starts_with(&tmp))
    }

    /// Whether the task has seen all of this file or folder.
    fn shows(&self, real: &Path) -> bool {
        let overlaps = |dir: &Path| real.starts_with(dir) || dir.starts_with(real);
        if self.root.starts_with(real) || OF_KERNEL.iter().any(|dir| overlaps(Path::new(dir))) {
            return false;
        }
        let is_of_others = self.root.parent().is_some_and(overlaps);
        let is_private = PRIVATE.iter().any(|dir| overlaps(Path::new(dir))) && !self.is_shown(real);
        !(self.is_confined && (is_of_others || is_private))
    }
}

/// Whether this is a readable file, or a folder of limited size.
fn is_storable(real: &Path) -> bool {
    if real.is_file() {
        return File::open(real).is_ok();
    }
    let entries = WalkDir::new(real).min_depth(1).into_iter().take(FOLDER_ENTRIES_MAX + 1);
    let sizes: Option<Vec<u64>> = entries.map(|entry| Some(entry.ok()?.metadata().ok()?.len())).collect();
    real.is_dir()
        && sizes.is_some_and(|sizes| {
            sizes.len() <= FOLDER_ENTRIES_MAX && sizes.iter().sum::<u64>() <= FOLDER_BYTES_MAX
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_out_of_an_output_is_followed_only_to_what_the_task_has_seen() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let top = dir.path().canonicalize().unwrap();
        let root = top.join("attempts/1");
        let link = top.join("attempts/1/link");
        let own_tmp = root.join(ROOM).join("tmp/made");
        let [shared, other, of_machine] = ["shared/f", "attempts/2/f", "f"].map(|name| top.join(name));
        for file in [&own_tmp, &shared, &other, &of_machine] {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "x").unwrap();
        }
        let shown = [top.join("shared")];
        let view =
            |is_confined, container| TaskView { root: root.clone(), shown: &shown, container, is_confined };
        let unseen = Record::default();
        let plain = view(false, None);
        let sandbox = view(true, None);
        let container = view(false, Some(&unseen));
        for (view, to, expected) in [
            (&plain, of_machine.as_path(), Some(&of_machine)),
            (&plain, shown[0].as_path(), Some(&shown[0])),
            (&plain, top.as_path(), None),
            (&plain, Path::new("/proc/self/environ"), None),
            (&plain, Path::new("/no/such/file"), None),
            (&sandbox, shared.as_path(), Some(&shared)),
            (&sandbox, Path::new("/tmp/made"), Some(&own_tmp)),
            (&sandbox, of_machine.as_path(), None),
            (&sandbox, other.as_path(), None),
            (&container, of_machine.as_path(), None),
        ] {
            std::os::unix::fs::symlink(to, &link).unwrap();
            assert_eq!(view.target(&link).as_ref(), expected, "{}", to.display());
            std::fs::remove_file(&link).unwrap();
        }
        for (to, is_hidden) in [(&shared, false), (&own_tmp, false), (&other, true), (&of_machine, true)] {
            std::os::unix::fs::symlink(to.parent().unwrap(), &link).unwrap();
            let output = link.join(to.file_name().unwrap());
            assert_eq!(sandbox.hides(&root, &output), is_hidden, "{}", to.display());
            assert!(!plain.hides(&root, &output));
            std::fs::remove_file(&link).unwrap();
        }
    }
}
