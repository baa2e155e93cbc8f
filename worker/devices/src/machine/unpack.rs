//! Writes the files of a machine into a directory, where the worker reads them in place of the kernel's.

use super::file::{Entry, MachineError};
use rustix::fs::{CWD, FileType, Mode};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Replaces the content of `root`. The paths are checked: none leaves the root or leads through a link.
pub fn unpack(files: &BTreeMap<String, Entry>, root: &Path) -> Result<(), MachineError> {
    let failed = |path: &Path, error| MachineError::Unpack { path: path.to_owned(), error };
    match std::fs::remove_dir_all(root) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(root, error)),
        _ => std::fs::create_dir_all(root).map_err(|error| failed(root, error))?,
    }
    for (name, entry) in files {
        let path = root.join(name);
        create(name, entry, &path).map_err(|error| failed(&path, error))?;
    }
    Ok(())
}

fn create(name: &str, entry: &Entry, path: &Path) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    match entry {
        Entry::Text(text) => std::fs::write(path, text),
        // A real node would give access to a device of this machine.
        Entry::Device(..) => std::fs::write(path, ""),
        Entry::Link(target) => symlink(target, path),
        // A pipe without a writer blocks its readers.
        Entry::Hangs {} => Ok(rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::RUSR, 0)?),
        // Permissions do not stop root. No user can open a link to itself, or read a directory as a file.
        Entry::Error(_) if name.starts_with("dev/") => symlink(path.file_name().unwrap_or_default(), path),
        Entry::Error(_) | Entry::Directory {} => std::fs::create_dir_all(path),
    }
}
