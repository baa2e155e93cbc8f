//! Lists the files below a path of the checkpoint directory, and never a file from elsewhere. The
//! only exceptions are the targets of links to other places in the directory of the attempt. It is
//! removed with the attempt, so they are listed in place of the links.
//!
//! Each name on the path from the checkpoint directory to a file is opened separately, and never
//! through a link. If the task, or a process that it started, replaces a directory by a link after
//! the listing, the file is rejected and the link is not followed.

use crate::CommitError;
use crate::folder::notes::FolderNotes;
use crate::snapshot::held::{HeldFile, is_changed};
use crate::snapshot::spool::SpoolReader;
use muster_blobs::Warning;
use muster_blobs::links::{Lead, Root};
use muster_grading::Habits;
use muster_host::task_paths;
use muster_model::artifacts::tree::times::Modified;
use muster_model::training::grade::Doubt;
use muster_store::Digest;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, fstat, openat, readlinkat, statat};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

/// Maximum number of files, directories and links in one checkpoint.
pub const FILES_MAX: usize = 100_000;
/// Maximum size of a file in bytes, which is that of an object of S3.
const FILE_BYTES_MAX: u64 = 5 << 40;
/// Maximum length of a path in bytes.
pub const PATH_MAX: usize = 4_096;

/// The metadata that identify a file without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub dev: u64,
    pub ino: u64,
    pub size: u64,
    /// Seconds and nanoseconds since 1970.
    pub modified: Modified,
}

/// One file, directory or link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Relative to the root, with `/` between names.
    pub path: String,
    pub kind: Kind,
}

/// The kind of an entry. `mode` contains the permission bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    Dir { mode: u32 },
    File { mode: u32, stamp: Stamp },
    Link { to: String },
}

/// All entries of one checkpoint, sorted by path.
#[derive(Debug)]
pub struct Listing {
    root: OwnedFd,
    /// The path for error messages.
    shown: PathBuf,
    /// The name of the file if the checkpoint is a single file. The root is then the directory that
    /// contains it.
    single: Option<String>,
    /// The path of the root, to recognize links that lead back into it.
    links: Root,
    /// The directory of the attempt and its path without links. For each link whose target is
    /// listed, the path of the target in it.
    attempt: OwnedFd,
    attempt_path: PathBuf,
    copied: HashMap<String, String>,
    pub entries: Vec<Entry>,
    /// When each directory was written. They are not compared, because a temporary file changes
    /// them.
    pub dir_times: HashMap<String, Modified>,
    /// What the checkpoint lacks.
    pub warnings: Vec<Warning>,
    /// Set for the files of a folder, which were listed before.
    held: Option<Box<Held>>,
}

/// The entries of a snapshot. The worker holds its files, or the store has them.
#[derive(Debug, Clone, Default)]
pub struct Held {
    pub entries: Vec<Entry>,
    pub dir_times: HashMap<String, Modified>,
    pub warnings: Vec<Warning>,
    /// By path: the content, or the digest of an unchanged file of the last checkpoint.
    pub files: HashMap<String, Arc<HeldFile>>,
    pub stored: HashMap<String, Digest>,
    /// The earlier paths of renamed files.
    pub former: HashMap<String, String>,
    /// For the manifest. Only a whole folder has notes.
    pub notes: Option<FolderNotes>,
    pub habits: Option<Habits>,
    pub doubt: Option<Doubt>,
}

impl Stamp {
    pub fn of(stat: &Stat) -> Self {
        Self {
            dev: stat.st_dev as _,
            ino: stat.st_ino,
            size: u64::try_from(stat.st_size).unwrap_or(0),
            modified: modified(stat),
        }
    }

    /// The stamp of an open file.
    pub fn of_file(file: &File) -> std::io::Result<Self> {
        Ok(Self::of(&rustix::fs::fstat(file)?))
    }
}

fn modified(stat: &Stat) -> Modified {
    (stat.st_mtime, u32::try_from(stat.st_mtime_nsec).unwrap_or(0))
}

/// The error for a `path` that the worker does not find. `top` is `dir` without links. A place
/// outside it can still exist for the task, in its container or sandbox.
fn not_found(dir: &Path, top: &Path, path: &Path) -> CommitError {
    let is_inside = |place: &Path| {
        place
            .ancestors()
            .find_map(|above| above.canonicalize().ok())
            .is_some_and(|real| real.starts_with(top))
    };
    if !is_inside(path) {
        return CommitError::Outside { path: path.to_owned(), dir: dir.to_owned() };
    }
    match path.read_link() {
        Ok(to) if !is_inside(&path.parent().unwrap_or(dir).join(&to)) => {
            CommitError::LinkOut { path: path.to_owned(), to }
        }
        _ => CommitError::Absent { path: path.to_owned() },
    }
}

impl Listing {
    /// Lists `path`, a file or a directory inside the directory `dir`, which lies in the directory
    /// of the attempt. Blocks.
    ///
    /// # Errors
    /// [`CommitError`] with the entry that cannot be committed.
    pub fn of(dir: &Path, path: &Path) -> Result<Self, CommitError> {
        let read = |path: &Path, source| CommitError::Read { path: path.to_owned(), source };
        let top = dir.canonicalize().map_err(|source| read(dir, source))?;
        let path = dir.join(path);
        let real = task_paths::canonicalize(&path, top.parent().unwrap_or(&top)).map_err(|source| {
            match source.kind() {
                std::io::ErrorKind::NotFound => not_found(dir, &top, &path),
                _ => read(&path, source),
            }
        })?;
        // A link to another place is an error only if the whole checkpoint is behind it.
        let is_named_inside =
            path.starts_with(dir) && !path.components().any(|part| part == Component::ParentDir);
        let outside = || match is_named_inside {
            true => CommitError::LinkOut { path: path.clone(), to: real.clone() },
            false => CommitError::Outside { path: path.clone(), dir: dir.to_owned() },
        };
        let below = real.strip_prefix(&top).map_err(|_| outside())?;
        let below = below.to_str().ok_or_else(|| CommitError::Name { path: real.clone() })?;
        let open =
            |path: &Path| rustix::fs::open(path, DIRECTORY, Mode::empty()).map_err(|e| read(path, e.into()));
        let (fd, attempt_path) = (open(&top)?, top.parent().unwrap_or(&top).to_owned());
        let attempt = open(&attempt_path)?;
        let mut listing = Self {
            root: fd,
            shown: path.clone(),
            single: None,
            links: Root::default(),
            attempt,
            attempt_path,
            copied: HashMap::new(),
            entries: Vec::new(),
            dir_times: HashMap::new(),
            warnings: Vec::new(),
            held: None,
        };
        // The path was resolved by name above. It is now opened name by name, so a link that was
        // created since then is not followed.
        let changed = |_| CommitError::Changed { path: path.clone() };
        if real.symlink_metadata().map_err(|source| read(&real, source))?.is_dir() {
            listing.root = open_below(listing.root.as_fd(), below, DIRECTORY).map_err(changed)?;
            listing.links = Root::within(&path, &listing.attempt_path);
            listing.walk()
        } else {
            let (parent, name) = below.rsplit_once('/').unwrap_or(("", below));
            listing.root = open_below(listing.root.as_fd(), parent, DIRECTORY).map_err(changed)?;
            let stat = statat(&listing.root, name, AtFlags::SYMLINK_NOFOLLOW).map_err(changed)?;
            listing.single = Some(name.to_owned());
            listing.add(name.to_owned(), &stat)?;
            if listing.entries.is_empty() { Err(CommitError::Special { path }) } else { Ok(listing) }
        }
    }

    /// The listing of a snapshot. `dir`: the directory of the attempt. `shown`: the path of the folder.
    ///
    /// # Errors
    /// `dir` cannot be opened.
    pub fn held(dir: &Path, shown: &Path, mut held: Held) -> std::io::Result<Self> {
        let root = rustix::fs::open(dir, DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self {
            attempt: root.try_clone()?,
            root,
            shown: shown.to_owned(),
            single: None,
            links: Root::default(),
            attempt_path: dir.to_owned(),
            copied: HashMap::new(),
            entries: std::mem::take(&mut held.entries),
            dir_times: std::mem::take(&mut held.dir_times),
            warnings: std::mem::take(&mut held.warnings),
            held: Some(Box::new(held)),
        })
    }

    /// What a snapshot has besides its entries.
    pub fn snapshot(&self) -> Option<&Held> {
        self.held.as_deref()
    }

    /// The digest of a file that is not held, because the store has it.
    pub fn stored(&self, path: &str) -> Option<Digest> {
        self.held.as_ref()?.stored.get(path).copied()
    }

    /// The earlier path of a renamed file.
    pub fn former(&self, path: &str) -> Option<&str> {
        self.held.as_ref()?.former.get(path).map(String::as_str)
    }

    /// Lists the entries again and compares them.
    ///
    /// # Errors
    /// [`CommitError::Changed`] with the first difference.
    pub fn check(&self) -> Result<(), CommitError> {
        // Each held file is checked when it is read.
        if self.held.is_some() {
            return Ok(());
        }
        let open_again = |fd: &OwnedFd| fd.try_clone().map_err(|source| self.unreadable("", source));
        let mut again = Self {
            root: open_again(&self.root)?,
            shown: self.shown.clone(),
            single: self.single.clone(),
            links: self.links.without_copies(),
            attempt: open_again(&self.attempt)?,
            attempt_path: self.attempt_path.clone(),
            copied: HashMap::new(),
            entries: Vec::new(),
            dir_times: HashMap::new(),
            warnings: Vec::new(),
            held: None,
        };
        if let Some(name) = &self.single {
            let stat = statat(&again.root, name.as_str(), AtFlags::SYMLINK_NOFOLLOW)
                .map_err(|_| self.changed(name))?;
            again.add(name.clone(), &stat)?;
        } else {
            again = again.walk()?;
        }
        let differs = |pair: &(&Entry, &Entry)| pair.0 != pair.1;
        match self.entries.iter().zip(&again.entries).find(differs) {
            Some((entry, _)) => Err(self.changed(&entry.path)),
            None if self.entries.len() != again.entries.len() => Err(self.changed("")),
            None => Ok(()),
        }
    }

    /// Opens a listed file for reading, and checks that it is unchanged.
    ///
    /// # Errors
    /// [`CommitError::Changed`], or [`CommitError::Read`] if the file cannot be read.
    pub fn open(&self, path: &str, listed: &Stamp) -> Result<File, CommitError> {
        let opened = match &self.held {
            Some(held) => held.files.get(path).map_or(Err(Errno::NOENT), |file| file.open()),
            None => self.open_at(path, OFlags::RDONLY | OFlags::NONBLOCK),
        };
        let file = File::from(opened.map_err(|error| match error {
            Errno::ACCESS | Errno::PERM | Errno::MFILE | Errno::NFILE | Errno::IO => {
                self.unreadable(path, error.into())
            }
            _ => self.changed(path),
        })?);
        let now = Stamp::of_file(&file).map_err(|source| self.unreadable(path, source))?;
        if now == *listed { Ok(file) } else { Err(self.changed(path)) }
    }

    /// Reads a small listed file, and checks that it is unchanged.
    ///
    /// # Errors
    /// As [`Listing::open`].
    pub(crate) fn read(
        &self,
        reader: &mut SpoolReader,
        path: &str,
        listed: &Stamp,
    ) -> Result<Vec<u8>, CommitError> {
        if let Some(spooled) = self.held.as_ref().and_then(|held| held.files.get(path)?.spooled()) {
            return reader.read(spooled).map_err(|error| match is_changed(&error) {
                true => self.changed(path),
                false => self.unreadable(path, error),
            });
        }
        let file = self.open(path, listed)?;
        let mut bytes = vec![0; listed.size as usize];
        let read = file.read_exact_at(&mut bytes, 0);
        if Stamp::of_file(&file).ok() != Some(*listed) {
            return Err(self.changed(path));
        }
        read.map(|()| bytes).map_err(|source| self.unreadable(path, source))
    }

    /// The stamp of a file that can be read. `None` if only the store has it.
    pub fn stamp_of(&self, path: &str) -> Option<Stamp> {
        if let Some(held) = &self.held {
            return held.files.get(path).map(|file| file.stamp);
        }
        let at = self.entries.binary_search_by(|entry| entry.path.as_str().cmp(path)).ok()?;
        if let Kind::File { stamp, .. } = self.entries[at].kind { Some(stamp) } else { None }
    }

    /// The error for a file that has changed.
    pub fn changed(&self, path: &str) -> CommitError {
        CommitError::Changed { path: self.shown(path) }
    }

    /// Path, mode and stamp of each file.
    pub fn files(&self) -> impl Iterator<Item = (&str, u32, &Stamp)> {
        self.entries.iter().filter_map(|entry| match &entry.kind {
            Kind::File { mode, stamp } => Some((entry.path.as_str(), *mode, stamp)),
            Kind::Dir { .. } | Kind::Link { .. } => None,
        })
    }

    fn walk(mut self) -> Result<Self, CommitError> {
        let mut left = vec![String::new()];
        while let Some(dir) = left.pop() {
            let opened = self.open_at(&dir, DIRECTORY).and_then(Dir::new);
            let mut names = opened.map_err(|error| match error {
                Errno::ACCESS | Errno::PERM | Errno::MFILE | Errno::NFILE | Errno::IO => {
                    self.unreadable(&dir, error.into())
                }
                _ => self.changed(&dir),
            })?;
            while let Some(found) = names.read() {
                let found = found.map_err(|error| self.unreadable(&dir, error.into()))?;
                let name = found.file_name();
                if matches!(name.to_bytes(), b"." | b"..") {
                    continue;
                }
                let Ok(plain) = name.to_str() else {
                    let path = self.shown(&dir).join(OsStr::from_bytes(name.to_bytes()));
                    self.warnings.push(Warning::Name { path });
                    continue;
                };
                let path = if dir.is_empty() { plain.to_owned() } else { format!("{dir}/{plain}") };
                // An error means that the entry was removed after the directory was read.
                let stat = statat(
                    names.fd().map_err(|error| self.unreadable(&dir, error.into()))?,
                    plain,
                    AtFlags::SYMLINK_NOFOLLOW,
                )
                .map_err(|_| self.changed(&path))?;
                if self.add(path.clone(), &stat)? {
                    left.push(path);
                }
            }
        }
        self.entries.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(self)
    }

    /// Adds an entry. Returns whether it is a directory.
    fn add(&mut self, path: String, stat: &Stat) -> Result<bool, CommitError> {
        if path.len() > PATH_MAX {
            return Err(CommitError::LongPath { bytes: path.len() });
        }
        if self.entries.len() == FILES_MAX {
            return Err(CommitError::TooMany { path: self.shown.clone() });
        }
        let kind = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Symlink => self.link(&path)?,
            _ => self.kind(&path, stat),
        };
        if let Some(Kind::File { stamp, .. }) = &kind {
            check_size(&path, stamp.size)
                .map_err(|source| CommitError::Read { path: self.shown.clone(), source })?;
        }
        let is_dir = matches!(kind, Some(Kind::Dir { .. }));
        self.entries.extend(kind.map(|kind| Entry { path, kind }));
        Ok(is_dir)
    }

    /// The kind of an entry that is not a link.
    fn kind(&mut self, path: &str, stat: &Stat) -> Option<Kind> {
        let mode: u32 = (stat.st_mode & 0o777) as _;
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                self.dir_times.insert(path.to_owned(), modified(stat));
                Some(Kind::Dir { mode })
            }
            FileType::RegularFile => Some(Kind::File { mode, stamp: Stamp::of(stat) }),
            _ => {
                self.warnings.push(Warning::Special { path: self.shown(path) });
                None
            }
        }
    }

    fn link(&mut self, path: &str) -> Result<Option<Kind>, CommitError> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let to = self
            .open_at(parent, DIRECTORY)
            .and_then(|dir| readlinkat(&dir, name, Vec::new()))
            .map_err(|_| self.changed(path))?;
        let Ok(to) = to.into_string() else {
            self.warnings.push(Warning::Target { path: self.shown(path) });
            return Ok(None);
        };
        match self.links.lead(path, &to) {
            Lead::Inside(to) => Ok(Some(Kind::Link { to })),
            Lead::Outside(to) => {
                self.warnings.push(Warning::LeadsOut { path: self.shown(path), to: PathBuf::from(&to) });
                Ok(Some(Kind::Link { to }))
            }
            Lead::Copied(end) => self.target(path, end),
        }
    }

    /// The file or directory `end` of the attempt, which is listed in place of the link `path`.
    fn target(&mut self, path: &str, end: PathBuf) -> Result<Option<Kind>, CommitError> {
        let Some(below) = end.strip_prefix(&self.attempt_path).ok().and_then(Path::to_str) else {
            self.warnings.push(Warning::Target { path: self.shown(path) });
            return Ok(None);
        };
        self.copied.insert(path.to_owned(), below.to_owned());
        let stat = self.open_at(path, ONLY_PATH).and_then(|file| fstat(&file));
        let stat = stat.map_err(|_| self.changed(path))?;
        let kind = self.kind(path, &stat);
        if let Some(Kind::Dir { .. }) = kind {
            self.links.copied(path, end);
        }
        Ok(kind)
    }

    /// Opens a listed path.
    fn open_at(&self, path: &str, how: OFlags) -> Result<OwnedFd, Errno> {
        let ends = std::iter::once(path.len()).chain(path.rmatch_indices('/').map(|(at, _)| at));
        for end in ends {
            if let Some(target) = self.copied.get(&path[..end]) {
                return open_below(self.attempt.as_fd(), &format!("{target}{}", &path[end..]), how);
            }
        }
        open_below(self.root.as_fd(), path, how)
    }

    fn unreadable(&self, path: &str, source: std::io::Error) -> CommitError {
        CommitError::Read { path: self.shown(path), source }
    }

    /// The path as the user knows it.
    fn shown(&self, path: &str) -> PathBuf {
        match &self.single {
            Some(_) => self.shown.clone(),
            None if path.is_empty() => self.shown.clone(),
            None => self.shown.join(path),
        }
    }
}

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY);
#[cfg(target_os = "linux")]
const ONLY_PATH: OFlags = OFlags::PATH;
#[cfg(not(target_os = "linux"))]
const ONLY_PATH: OFlags = OFlags::RDONLY;

/// Opens `path` below `root`, name by name.
pub(crate) fn open_below(root: BorrowedFd<'_>, path: &str, how: OFlags) -> Result<OwnedFd, Errno> {
    let how = how | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let step = ONLY_PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let (parents, last) = path.rsplit_once('/').map_or((None, path), |(parents, last)| (Some(parents), last));
    let mut at: Option<OwnedFd> = None;
    for name in parents.into_iter().flat_map(|parents| parents.split('/')) {
        at = Some(openat(at.as_ref().map_or(root, AsFd::as_fd), name, step, Mode::empty())?);
    }
    let last = if last.is_empty() { "." } else { last };
    openat(at.as_ref().map_or(root, AsFd::as_fd), last, how, Mode::empty())
}

/// Refuses a file that no store takes, before hours are spent to read it.
pub(crate) fn check_size(path: &str, bytes: u64) -> std::io::Result<()> {
    if bytes <= FILE_BYTES_MAX {
        return Ok(());
    }
    let [found, most] = [bytes, FILE_BYTES_MAX].map(muster_model::values::figures::size);
    Err(std::io::Error::other(format!("{path:?} has {found}, and the limit for a file is {most}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    struct Rig(tempfile::TempDir);

    impl Rig {
        /// Creates the checkpoint directory with `step-1/{a,sub/b}`, and a secret next to it.
        fn new() -> Self {
            let top = tempfile::tempdir().unwrap();
            fs::create_dir_all(top.path().join("ckpt/step-1/sub")).unwrap();
            fs::create_dir(top.path().join("ckpt-other")).unwrap();
            for name in ["ckpt/step-1/a", "ckpt/step-1/sub/b", "secret", "ckpt-other/x"] {
                fs::write(top.path().join(name), name).unwrap();
            }
            Self(top)
        }

        fn ckpt(&self) -> PathBuf {
            self.0.path().join("ckpt")
        }

        fn list(&self, path: impl AsRef<Path>) -> Result<Listing, CommitError> {
            Listing::of(&self.ckpt(), path.as_ref())
        }

        fn code(&self, path: impl AsRef<Path>) -> &'static str {
            self.list(path).map_or_else(|error| error.code(), |_| "listed")
        }
    }

    fn paths(listing: &Listing) -> Vec<&str> {
        listing.entries.iter().map(|entry| entry.path.as_str()).collect()
    }

    #[test]
    fn checkpoint_listing_accepts_files_and_directories() {
        let rig = Rig::new();
        symlink("sub/b", rig.ckpt().join("step-1/latest")).unwrap();
        fs::create_dir(rig.ckpt().join("empty")).unwrap();
        fs::set_permissions(rig.ckpt().join("step-1/a"), fs::Permissions::from_mode(0o640)).unwrap();
        let listing = rig.list(rig.ckpt().join("step-1")).unwrap();
        assert_eq!(paths(&listing), ["a", "latest", "sub", "sub/b"]);
        assert_eq!(listing.entries[1].kind, Kind::Link { to: "sub/b".into() });
        assert!(matches!(listing.entries[0].kind, Kind::File { mode: 0o640, stamp } if stamp.size == 13));
        assert_eq!(listing.files().map(|(_, _, stamp)| stamp.size).sum::<u64>(), 13 + 17);
        assert_eq!(paths(&rig.list("step-1/a").unwrap()), ["a"], "relative ones begin at the directory");
        assert_eq!(paths(&rig.list("").unwrap()).len(), 6, "the directory itself");
        assert_eq!(rig.list("empty").unwrap().entries, []);
        // A link to a checkpoint can be committed like the checkpoint itself.
        symlink("step-1", rig.ckpt().join("newest")).unwrap();
        assert_eq!(paths(&rig.list("newest").unwrap()).len(), 4);
    }

    #[test]
    fn checkpoint_listing_never_leaves_the_directory() {
        let rig = Rig::new();
        let top = rig.0.path();
        symlink(top.join("secret"), rig.ckpt().join("out")).unwrap();
        symlink(top, rig.ckpt().join("up")).unwrap();
        for path in ["out", "up", "up/secret"] {
            assert_eq!(rig.code(path), "LINK_OUT", "{path}");
        }
        for path in ["..", "../secret", "../ckpt-other", "step-1/../../secret", "/etc/passwd", "/"] {
            assert_eq!(rig.code(path), "OUTSIDE", "{path}");
        }
        assert_eq!(rig.code(top.join("ckpt-other/x")), "OUTSIDE");
        assert_eq!(rig.code("up/ckpt/step-1"), "listed", "it leads back inside");
        for path in ["gone", "step-1/a/b"] {
            assert!(["NOT_FOUND", "UNREADABLE"].contains(&rig.code(path)), "{path}");
        }
        assert_eq!(rig.code("x".repeat(5_000)), "UNREADABLE");
        symlink("loop", rig.ckpt().join("loop")).unwrap();
        assert_eq!(rig.code("loop"), "UNREADABLE");
    }

    #[test]
    fn checkpoint_path_that_only_a_container_has_is_outside() {
        let rig = Rig::new();
        let mounted = rig.0.path().join("mount/c.pt");
        assert_eq!(rig.code(&mounted), "OUTSIDE");
        assert_eq!(rig.code("../gone"), "OUTSIDE");
        symlink(&mounted, rig.ckpt().join("out")).unwrap();
        assert_eq!(rig.code("out"), "LINK_OUT");
        symlink("step-2", rig.ckpt().join("newest")).unwrap();
        for path in ["newest", "step-2", "step-2/c.pt"] {
            assert_eq!(rig.code(path), "NOT_FOUND", "{path}");
        }
    }

    #[test]
    fn checkpoint_listing_keeps_links_and_leaves_out_what_cannot_be_stored() {
        let rig = Rig::new();
        let dir = rig.ckpt().join("step-1");
        let inside = dir.join("sub/b").display().to_string();
        let links = [
            ("/etc/passwd", "/etc/passwd", 1),
            ("../x", "../x", 1),
            ("sub", "sub", 0),
            ("gone", "gone", 0),
            (inside.as_str(), "sub/b", 0),
        ];
        for (to, stored, warnings) in links {
            symlink(to, dir.join("l")).unwrap();
            let listing = rig.list("step-1").unwrap();
            assert_eq!(listing.entries[1].kind, Kind::Link { to: stored.into() });
            assert_eq!(listing.warnings.len(), warnings, "{to}");
            listing.check().unwrap();
            fs::remove_file(dir.join("l")).unwrap();
        }
        let _socket = std::os::unix::net::UnixListener::bind(dir.join("s")).unwrap();
        fs::write(dir.join(OsStr::from_bytes(b"x\xff")), "").unwrap();
        let listing = rig.list("step-1").unwrap();
        assert_eq!((paths(&listing), listing.warnings.len()), (vec!["a", "sub", "sub/b"], 2));
        assert_eq!(rig.code("step-1/s"), "SPECIAL_FILE");
    }

    #[test]
    fn checkpoint_listing_has_the_files_of_the_attempt_that_links_lead_to() {
        let rig = Rig::new();
        let dir = rig.ckpt().join("step-1");
        fs::create_dir_all(rig.0.path().join("work/run/deep")).unwrap();
        fs::write(rig.0.path().join("work/run/w.pt"), "weights").unwrap();
        fs::write(rig.ckpt().join("store"), "shared").unwrap();
        symlink("../store", dir.join("b")).unwrap();
        symlink("../../work/run", dir.join("run")).unwrap();
        symlink("../w.pt", rig.0.path().join("work/run/deep/l")).unwrap();
        symlink("../../../ckpt/step-1/a", rig.0.path().join("work/run/deep/back")).unwrap();
        let listing = rig.list("step-1").unwrap();
        let expected =
            ["a", "b", "run", "run/deep", "run/deep/back", "run/deep/l", "run/w.pt", "sub", "sub/b"];
        assert_eq!((paths(&listing), listing.warnings.len()), (expected.to_vec(), 0));
        assert_eq!(listing.entries[4].kind, Kind::Link { to: "../../a".into() });
        assert_eq!(listing.entries[5].kind, Kind::Link { to: "../w.pt".into() });
        let read = |name: &str| {
            let (_, _, stamp) = listing.files().find(|(path, _, _)| *path == name).unwrap();
            std::io::read_to_string(listing.open(name, stamp).unwrap()).unwrap()
        };
        assert_eq!((read("b"), read("run/w.pt")), ("shared".to_owned(), "weights".to_owned()));
        listing.check().unwrap();
        fs::write(rig.0.path().join("work/run/w.pt"), "changed weights").unwrap();
        assert_eq!(listing.check().unwrap_err().code(), "CHANGED");
    }

    #[test]
    fn checkpoint_listing_detects_later_changes() {
        type Change = fn(&Path);
        let changes: [(&str, Change); 7] = [
            ("grown", |dir| fs::write(dir.join("a"), "much longer than it was").unwrap()),
            ("replaced", |dir| {
                fs::write(dir.join("new"), "ckpt/step-1/a").unwrap();
                fs::rename(dir.join("new"), dir.join("a")).unwrap();
            }),
            ("gone", |dir| fs::remove_file(dir.join("a")).unwrap()),
            ("a link", |dir| {
                fs::remove_file(dir.join("a")).unwrap();
                symlink("/etc/passwd", dir.join("a")).unwrap();
            }),
            ("its directory is a link", |dir| {
                fs::rename(dir.join("sub"), dir.join("sub2")).unwrap();
                symlink("/etc", dir.join("sub")).unwrap();
            }),
            ("one more", |dir| fs::write(dir.join("z"), "").unwrap()),
            ("mode", |dir| fs::set_permissions(dir.join("a"), fs::Permissions::from_mode(0o600)).unwrap()),
        ];
        for (what, change) in changes {
            let rig = Rig::new();
            fs::set_permissions(rig.ckpt().join("step-1/a"), fs::Permissions::from_mode(0o640)).unwrap();
            let listing = rig.list("step-1").unwrap();
            listing.check().unwrap();
            let opened = |listing: &Listing| {
                let files: Vec<_> =
                    listing.files().map(|(path, _, stamp)| (path.to_owned(), *stamp)).collect();
                files.iter().try_for_each(|(path, stamp)| listing.open(path, stamp).map(drop))
            };
            opened(&listing).unwrap();
            change(&rig.ckpt().join("step-1"));
            let error = listing.check().unwrap_err();
            assert_eq!(error.code(), "CHANGED", "{what}: {error}");
            if !["one more", "mode"].contains(&what) {
                assert_eq!(opened(&listing).unwrap_err().code(), "CHANGED", "{what}");
            }
        }
    }

    #[test]
    fn checkpoint_listing_limits_path_length_and_file_count() {
        let rig = Rig::new();
        let mut listing = rig.list("step-1").unwrap();
        let stat = rustix::fs::stat(rig.ckpt().join("step-1/a")).unwrap();
        let long = listing.add("x".repeat(PATH_MAX + 1), &stat).unwrap_err();
        assert_eq!(long.to_string(), "a path of 4097 bytes; at most 4096 are allowed");
        let entry = listing.entries[0].clone();
        listing.entries = vec![entry; FILES_MAX];
        let many = listing.add("x".into(), &stat).unwrap_err();
        assert!(many.to_string().starts_with("more than 100000 files"), "{many}");
    }
}
