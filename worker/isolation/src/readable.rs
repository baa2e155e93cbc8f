//! Decides which files of the machine the container of an isolated task can mount read-only: those that a
//! sandboxed process could read. The engine mounts as root, and the mount bypasses the modes of the
//! directories above its source. It also checks mounts below the directories in `isolation.writable`.
//! Out of scope: mounts of these directories themselves.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::account::{Account, Range};

/// Directories with devices, sockets, credentials, or the files of other tasks.
pub const PRIVATE: [&str; 7] = ["/dev", "/proc", "/sys", "/run", "/tmp", "/var/tmp", "/etc/muster"];
const READ: u32 = 4;
const ENTER: u32 = 1;
const STICKY: u32 = 0o1000;

/// What the decision depends on.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    pub account: &'a Account,
    /// The users that tasks can have. `None` for all except root.
    pub users: Option<Range>,
    /// Directories that are never mounted, also not in part or as a part of another one.
    pub private: Vec<PathBuf>,
    /// The text of `/proc/self/mounts`.
    pub mounts: String,
}

impl Reader<'_> {
    /// The path to mount for `source`. It has no links, and no task can replace a part of it. The error is
    /// the rest of a sentence about the mount.
    pub fn check(&self, source: &Path) -> Result<PathBuf, String> {
        let unreadable = |error: std::io::Error| format!("cannot be read: {error}");
        let real = source.canonicalize().map_err(unreadable)?;
        for dir in &self.private {
            let dir = dir.canonicalize().unwrap_or_else(|_| dir.clone());
            if real.starts_with(&dir) || dir.starts_with(&real) {
                return Err(format!("overlaps {}, which isolated tasks cannot mount", dir.display()));
            }
        }
        if let Some(dir) = self.changeable(&real)? {
            let dir = dir.display();
            return Err(format!("is below {dir}, which other users can change; mount {dir} instead"));
        }
        // Engines leave the file systems below a read-only mount writable.
        let points = self.mounts.lines().filter_map(|line| line.split(' ').nth(1));
        let mut points = points.map(|point| PathBuf::from(point.replace("\\040", " ")));
        match points.find(|point| point.starts_with(&real) && *point != real) {
            Some(point) => Err(format!("contains the file system {}; mount its parts", point.display())),
            None => Ok(real),
        }
    }

    /// Checks that the engine finds the same file at `source` as the worker, and that the user of the job
    /// can reach it. The error is the rest of a sentence about the mount.
    pub fn check_fixed(&self, source: &Path) -> Result<(), String> {
        // The kernel would follow a link that has `/` or `/.` after it.
        let plain: PathBuf = source.components().collect();
        match self.changeable(&plain)? {
            Some(dir) => {
                Err(format!("is below {}, where a task could replace it with a link", dir.display()))
            }
            None => Ok(()),
        }
    }

    /// The first directory in which a task could replace a part of `source`. `None` if there is none.
    fn changeable(&self, source: &Path) -> Result<Option<PathBuf>, String> {
        // From the root downwards, so that each step relies only on what cannot change.
        let mut way: Vec<&Path> = source.ancestors().collect();
        way.reverse();
        let mut above: Option<(&Path, Metadata)> = None;
        for path in way {
            let found = path.symlink_metadata().map_err(|error| format!("cannot be read: {error}"))?;
            if let Some((dir, _)) = above.filter(|(_, dir)| self.can_replace(dir, &found)) {
                return Ok(Some(dir.to_path_buf()));
            }
            if found.is_symlink() {
                return Err(format!("has the link {} in its path", path.display()));
            }
            if !found.is_dir() && !found.is_file() {
                return Err("is neither a directory nor a regular file".to_owned());
            }
            if !self.has_right(&found, if found.is_dir() { ENTER } else { READ }) {
                return Err(format!("needs {}, which the user of the job cannot read", path.display()));
            }
            above = Some((path, found));
        }
        Ok(None)
    }

    fn has_right(&self, file: &Metadata, right: u32) -> bool {
        let Account { uid, gid, groups, .. } = self.account;
        let shift = if file.uid() == *uid {
            6
        } else if file.gid() == *gid || groups.contains(&file.gid()) {
            3
        } else {
            0
        };
        file.mode() & (right << shift) != 0
    }

    /// Whether a task of any job may be able to replace this entry of `dir`.
    fn can_replace(&self, dir: &Metadata, entry: &Metadata) -> bool {
        let is_in = |users: Range, uid: u32| uid.checked_sub(users.first).is_some_and(|at| at < users.count);
        let is_task = |uid: u32| uid != 0 && self.users.is_none_or(|users| is_in(users, uid));
        let is_open = dir.mode() & 0o022 != 0;
        is_task(dir.uid()) || (is_open && (dir.mode() & STICKY == 0 || is_task(entry.uid())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn read_only_mount_has_only_what_the_task_can_read() {
        let temporary = tempfile::tempdir_in("/tmp").unwrap();
        let top = temporary.path().canonicalize().unwrap();
        let dirs = ["", "data", "lib", "lib/worker", "lib/worker/a", "open", "open/a", "mnt", "closed/a"];
        let modes = dirs.map(|dir| (dir, 0o755)).into_iter().chain([("open", 0o777), ("closed", 0o700)]);
        for (dir, mode) in modes {
            std::fs::create_dir_all(top.join(dir)).unwrap();
            std::fs::set_permissions(top.join(dir), PermissionsExt::from_mode(mode)).unwrap();
        }
        symlink("data", top.join("to-data")).unwrap();
        symlink("lib/worker", top.join("to-worker")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(top.join("socket")).unwrap();
        let users = Range::parse("1879048192-2013265919");
        let account = Account::of_job(users.unwrap(), 7);
        let mounts = format!("nfs {}/mnt/nfs nfs rw 0 0\n", top.display());
        let reader = Reader { account: &account, users, private: vec![top.join("lib/worker")], mounts };
        for name in ["data", "to-data"] {
            assert_eq!(reader.check(&top.join(name)), Ok(top.join("data")));
        }
        for (name, reason) in [
            ("lib", "overlaps"),
            ("lib/worker/a", "overlaps"),
            ("to-worker", "overlaps"),
            ("closed/a", "cannot read"),
            ("open/a", "other users can change"),
            ("socket", "neither"),
            ("mnt", "contains the file system"),
        ] {
            let refused = reader.check(&top.join(name)).unwrap_err();
            assert!(refused.contains(reason), "{name}: {refused}");
        }
    }
}
