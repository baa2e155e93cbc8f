//! Reads which files a process can write, through a descriptor or a map. A sandbox has other paths than the worker, so
//! the identity of a file decides.

use super::scan::Node;
use muster_grading::names::name_of;
use std::collections::HashMap;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The worker may not read what a process has open, as for another user's process or a setuid program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AccessDenied;

/// The files to search for: by name, their identities and paths.
#[derive(Debug, Default)]
pub(super) struct WantedFiles<'a>(HashMap<&'a str, Vec<(&'a Node, &'a str)>>);

impl<'a> WantedFiles<'a> {
    pub fn new(files: impl Iterator<Item = (&'a str, &'a Node)>) -> Self {
        let mut wanted = Self::default();
        for (path, node) in files {
            wanted.0.entry(name_of(path)).or_default().push((node, path));
        }
        wanted
    }

    pub fn paths(&self) -> impl Iterator<Item = &'a str> {
        self.0.values().flatten().map(|(_, path)| *path)
    }

    /// Those that a process has open for writing.
    pub fn opened_by(&self, pid: i32) -> Result<Vec<&'a str>, AccessDenied> {
        Ok(self.descriptors_of(pid)?.into_iter().map(|(path, _)| path).collect())
    }

    /// The same, each with its link in `/proc/PID/fd`.
    pub fn descriptors_of(&self, pid: i32) -> Result<Vec<(&'a str, PathBuf)>, AccessDenied> {
        let mut found = Vec::new();
        for link in written_descriptors(pid)? {
            let target = unless_denied(link.read_link())?;
            let path = target.and_then(|target| self.behind(&link, &target));
            found.extend(path.map(|path| (path, link)));
        }
        Ok(found)
    }

    fn behind(&self, link: &Path, target: &Path) -> Option<&'a str> {
        // The name is compared first, because other files may be on a file system that does not answer.
        let candidates = self.0.get(target.file_name()?.to_str()?)?;
        let found = link.metadata().ok()?;
        let is_same =
            |node: &Node| node.stamp().is_some_and(|it| (it.dev, it.ino) == (found.dev(), found.ino()));
        candidates.iter().find(|(node, _)| is_same(node)).map(|(_, path)| *path)
    }

    /// Those that a process has mapped for writing.
    pub fn mapped_by(&self, pid: i32) -> Result<Vec<&'a str>, AccessDenied> {
        let bytes = unless_denied(std::fs::read(threads_view(pid).join("maps")))?.unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let shared = text.match_indices(" rw-s ").filter_map(|(at, _)| text[at..].lines().next());
        let found = shared.filter_map(|line| {
            // An overlay shows another device here, so only the name and the inode are compared.
            let inode: u64 = line.split_ascii_whitespace().nth(3)?.parse().ok()?;
            let mut candidates = self.0.get(name_of(line))?.iter();
            candidates.find(|(node, _)| node.stamp().is_some_and(|it| it.ino == inode)).map(|(_, path)| *path)
        });
        Ok(found.collect())
    }
}

/// The links in `/proc/PID/fd` through which a process can write. The permissions of a link are those of its
/// descriptor.
pub(super) fn written_descriptors(pid: i32) -> Result<Vec<PathBuf>, AccessDenied> {
    let links =
        unless_denied(std::fs::read_dir(threads_view(pid).join("fd")))?.into_iter().flatten().flatten();
    let written = links.filter(|link| link.metadata().is_ok_and(|it| it.permissions().mode() & 0o200 != 0));
    Ok(written.map(|link| link.path()).collect())
}

/// Whether the descriptor behind a link in `/proc/PID/fd` has `O_APPEND`. `None` if it was closed meanwhile.
pub(super) fn is_appending(link: &Path) -> Option<bool> {
    let info = link.parent()?.with_file_name("fdinfo").join(link.file_name()?);
    let text = std::fs::read_to_string(info).ok()?;
    let flags = text.lines().find_map(|line| line.strip_prefix("flags:"))?;
    Some((i32::from_str_radix(flags.trim(), 8).ok()? & libc::O_APPEND) != 0)
}

/// The directory in `/proc` that shows the files of a process. If its first thread has ended, only those of the other
/// threads do.
fn threads_view(pid: i32) -> PathBuf {
    let own = PathBuf::from(format!("/proc/{pid}"));
    let has_ended =
        |dir: &Path| dir.join("exe").read_link().is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
    if !has_ended(&own) {
        return own;
    }
    let threads = std::fs::read_dir(own.join("task")).into_iter().flatten().flatten();
    threads.map(|thread| thread.path()).find(|dir| !has_ended(dir)).unwrap_or(own)
}

/// `None` after any other error, which means that the process has ended or has closed the descriptor.
fn unless_denied<T>(read: io::Result<T>) -> Result<Option<T>, AccessDenied> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(AccessDenied),
        read => Ok(read.ok()),
    }
}
