//! A file or a directory through a link, in either direction. The receiver does not trust the sender: it chooses
//! the place itself, accepts only plain names, and writes through no link that it has received.

use super::Link;
use super::protocol::BLOCK;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::fs::{DirBuilder, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Maximum depth of directories.
pub(super) const DEPTH_MAX: usize = 256;

/// A message of the sender. The payload of the first three is the name.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Part {
    /// `Data` follows until `End`.
    File {
        mode: u32,
    },
    /// Its entries follow until `End`.
    Directory {
        mode: u32,
    },
    Link {
        target: Vec<u8>,
    },
    /// A device, socket or pipe, which is left out.
    Other,
    Data,
    End,
    /// The sender gives up.
    Failed(String),
}

/// What was copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Copied {
    /// Files and links.
    pub files: u64,
    pub bytes: u64,
    /// Devices, sockets and pipes.
    pub skipped: u64,
}

/// The name that `source` gets in a directory. `None` for `DIR/.`, which means the content of `DIR`.
#[must_use]
pub fn name_of(source: &str) -> Option<String> {
    let last = source.trim_end_matches('/').rsplit('/').next()?;
    is_plain(last.as_bytes()).then(|| last.to_owned())
}

fn is_plain(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/')
}

fn cannot<'a>(what: &'static str, path: &'a Path) -> impl Fn(io::Error) -> io::Error + 'a {
    move |error| io::Error::other(format!("cannot {what} {}: {error}", path.display()))
}

/// Sends a file, or a directory with its content. Only `path` itself is followed if it is a link.
///
/// # Errors
/// A file cannot be read, which the receiver learns too, or the link has ended.
pub fn send(link: &Link, path: &Path) -> io::Result<Copied> {
    let mut copied = Copied::default();
    let top = std::fs::metadata(path).map_err(cannot("read", path));
    let sent = top.and_then(|top| {
        if !top.is_dir() && !top.is_file() {
            return Err(io::Error::other(format!("{} is neither a file nor a directory", path.display())));
        }
        send_entry(link, path, &top, &mut copied)
    });
    if let Err(error) = &sent {
        let _ = link.send(&Part::Failed(error.to_string()), &[]);
    }
    sent.map(|()| copied)
}

fn send_entry(link: &Link, path: &Path, entry: &Metadata, copied: &mut Copied) -> io::Result<()> {
    let (name, mode) = (path.file_name().unwrap_or_default().as_bytes(), entry.mode());
    if entry.is_dir() {
        let entries = std::fs::read_dir(path).map_err(cannot("read", path))?;
        link.send(&Part::Directory { mode }, name)?;
        for inner in entries {
            let inner = inner.map_err(cannot("read", path))?;
            match inner.metadata() {
                Ok(found) => send_entry(link, &inner.path(), &found, copied)?,
                // The task is running, and has removed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(cannot("read", &inner.path())(error)),
            }
        }
        link.send(&Part::End, &[])
    } else if entry.is_file() {
        // A file that grows is copied up to its size at this moment. Files in /proc have no size.
        let limit = if entry.len() == 0 { u64::MAX } else { entry.len() };
        let (mut file, mut block) =
            (File::open(path).map_err(cannot("read", path))?.take(limit), vec![0; BLOCK]);
        link.send(&Part::File { mode }, name)?;
        while let count @ 1.. = file.read(&mut block).map_err(cannot("read", path))? {
            link.send(&Part::Data, &block[..count])?;
            copied.bytes += count as u64;
        }
        copied.files += 1;
        link.send(&Part::End, &[])
    } else if entry.is_symlink() {
        let target = std::fs::read_link(path).map_err(cannot("read", path))?;
        copied.files += 1;
        link.send(&Part::Link { target: target.as_os_str().as_bytes().to_vec() }, name)
    } else {
        copied.skipped += 1;
        link.send(&Part::Other, &[])
    }
}

/// Where a copy to `path` goes. If `path` is a directory, the copy gets `name` in there.
#[must_use]
pub fn place_of(path: &Path, name: Option<&str>) -> PathBuf {
    match name {
        Some(name) if path.is_dir() => path.join(name),
        // The user has named this path, so a link is followed.
        _ => path.canonicalize().unwrap_or_else(|_| path.to_owned()),
    }
}

/// Whether `path` is written as a directory, but is none. It cannot take a file then.
#[must_use]
pub fn lacks_directory(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b"/") && !path.is_dir()
}

/// Whether `path` takes bytes without being a file, as `/dev/stdout` does.
#[must_use]
pub fn is_device(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir())
}

/// Receives what [`send`] sends, as `path`. If `path` is a directory, the copy gets `name` in there.
///
/// # Errors
/// The sender has failed or gone, or a file cannot be written.
pub fn receive(link: &Link, path: &Path, name: Option<&str>) -> io::Result<Copied> {
    let (part, _) = next(link)?;
    if lacks_directory(path) && matches!(part, Part::File { .. }) {
        return Err(io::Error::other(format!("there is no directory {}", path.display())));
    }
    let place = place_of(path, name);
    if !matches!(part, Part::File { .. } | Part::Directory { .. }) {
        return Err(unexpected());
    }
    let mut copied = Copied::default();
    if is_device(path) && matches!(part, Part::File { .. }) {
        let mut device = File::options().write(true).open(&place).map_err(cannot("write", &place))?;
        fill(link, &mut device, &place, &mut copied)?;
    } else {
        receive_entry(link, part, &place, 0, &mut copied)?;
    }
    Ok(copied)
}

/// Copies a file on this machine, as [`send`] and [`receive`] would.
///
/// # Errors
/// Errors of the file system.
pub fn here(source: &Path, target: &Path) -> io::Result<()> {
    let place = source
        .file_name()
        .filter(|_| target.is_dir())
        .map_or_else(|| target.to_owned(), |name| target.join(name));
    replace(&place, |new| std::fs::copy(source, new).map(drop).map_err(cannot("write", &place)))
}

fn unexpected() -> io::Error {
    io::Error::other("the other side sent something else than files")
}

fn next(link: &Link) -> io::Result<(Part, Vec<u8>)> {
    match link.receive()? {
        (Part::Failed(message), _) => Err(io::Error::other(message)),
        received => Ok(received),
    }
}

fn receive_entry(link: &Link, part: Part, place: &Path, depth: usize, copied: &mut Copied) -> io::Result<()> {
    match part {
        Part::File { mode } => replace(place, |new| {
            let file = File::options().write(true).create_new(true).mode(mode & 0o777).open(new);
            fill(link, &mut file.map_err(cannot("write", place))?, place, copied)
        }),
        Part::Link { target } => replace(place, |new| {
            copied.files += 1;
            std::os::unix::fs::symlink(OsStr::from_bytes(&target), new).map_err(cannot("write", place))
        }),
        Part::Directory { mode } if depth < DEPTH_MAX => {
            if !std::fs::symlink_metadata(place).is_ok_and(|found| found.is_dir()) {
                DirBuilder::new()
                    .mode((mode & 0o777) | 0o700)
                    .create(place)
                    .map_err(cannot("create", place))?;
            }
            loop {
                match next(link)? {
                    (Part::End, _) => return Ok(()),
                    (Part::Other, _) => copied.skipped += 1,
                    (part, name) if is_plain(&name) => {
                        receive_entry(link, part, &place.join(OsStr::from_bytes(&name)), depth + 1, copied)?;
                    }
                    _ => return Err(unexpected()),
                }
            }
        }
        _ => Err(unexpected()),
    }
}

fn fill(link: &Link, file: &mut File, place: &Path, copied: &mut Copied) -> io::Result<()> {
    copied.files += 1;
    loop {
        match next(link)? {
            (Part::Data, bytes) => {
                file.write_all(&bytes).map_err(cannot("write", place))?;
                copied.bytes += bytes.len() as u64;
            }
            (Part::End, _) => return Ok(()),
            _ => return Err(unexpected()),
        }
    }
}

/// Replaces `place` at once, so that a copy that fails leaves no part of a file.
fn replace(place: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let new: PathBuf = place.with_file_name(format!(".muster-cp-{:016x}", rand::random::<u64>()));
    let replaced = create(&new).and_then(|()| std::fs::rename(&new, place).map_err(cannot("write", place)));
    if replaced.is_err() {
        let _ = std::fs::remove_file(&new);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guest::link::pair;

    #[test]
    fn copy_of_a_directory_keeps_content_modes_and_links() {
        let (from, to) =
            (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
        let source = from.path().join("tree");
        std::fs::create_dir_all(source.join("empty")).expect("made");
        let script = File::options().write(true).create_new(true).mode(0o700).open(source.join("a b"));
        script.and_then(|mut script| script.write_all(&[7; 2 * BLOCK + 1])).expect("written");
        std::os::unix::fs::symlink("/nowhere", source.join("link")).expect("a link");
        let (sender, receiver) = pair();
        let sending = std::thread::spawn(move || send(&sender, &source).expect("sent"));
        let copied = receive(&receiver, to.path(), name_of("x/tree/").as_deref()).expect("received");
        assert_eq!((copied, copied.files), (sending.join().expect("no panic"), 2));
        let tree = to.path().join("tree");
        let script = std::fs::metadata(tree.join("a b")).expect("the file");
        assert_eq!((script.len(), script.mode() & 0o777), (2 * BLOCK as u64 + 1, 0o700));
        assert_eq!(std::fs::read_link(tree.join("link")).expect("the link"), Path::new("/nowhere"));
        assert!(tree.join("empty").is_dir());
        assert_eq!([name_of("tree/."), name_of("/"), name_of("..")], [None, None, None]);
    }

    #[test]
    fn copy_writes_nothing_outside_of_its_place_and_no_part_of_a_file() {
        let top = tempfile::tempdir().expect("a directory");
        let outside = || Part::Link { target: top.path().as_os_str().as_bytes().to_vec() };
        let (file, dir) = (|| Part::File { mode: 0o644 }, || Part::Directory { mode: 0o755 });
        for parts in [
            vec![(dir(), ""), (file(), "../out"), (Part::End, "")],
            vec![(dir(), ""), (dir(), ".."), (file(), "out"), (Part::End, "")],
            vec![(dir(), ""), (outside(), "l"), (dir(), "l"), (file(), "out"), (Part::End, "")],
            vec![(outside(), "")],
            vec![(file(), ""), (Part::Data, "half")],
        ] {
            let (sender, receiver) = pair();
            parts.iter().for_each(|(part, name)| sender.send(part, name.as_bytes()).expect("sent"));
            drop(sender);
            assert!(receive(&receiver, &top.path().join("in"), None).is_err(), "{parts:?}");
            let _ = std::fs::remove_dir_all(top.path().join("in"));
            assert_eq!(std::fs::read_dir(top.path()).expect("listed").count(), 0, "{parts:?}");
        }
    }
}
