//! Creates a data directory so that tasks can use their own part of it as another user.
//!
//! Some programs refuse to run as root and change to an unprivileged user, for example PostgreSQL.
//! Every user can therefore pass through the directories that lead to an attempt, but not list
//! them. Everything else in a data directory is private, and so is an attempt until its task opens it.

use muster_host::ballast;
use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

/// Every user can pass through, and only the owner can list and write.
const PASSABLE: u32 = 0o711;
const PRIVATE: u32 = 0o700;
/// The permission of all users to pass through a directory.
const SEARCH: u32 = 0o001;

/// Creates `dir` with the subdirectory `passable`, which leads to the attempts, and the `private`
/// ones. Corrects the modes of a directory that an earlier version created.
///
/// # Errors
/// A directory cannot be created. One that belongs to another user keeps its mode.
pub fn make(dir: &Path, passable: &str, private: &[&str]) -> io::Result<()> {
    let create = |mode, path: &Path| {
        ballast::with_space(dir, || DirBuilder::new().recursive(true).mode(mode).create(path))
    };
    create(PASSABLE, dir)?;
    create(PASSABLE, &dir.join(passable))?;
    for name in private {
        create(PRIVATE, &dir.join(name))?;
    }
    if let Err(error) = open_way(dir, passable, private) {
        tracing::warn!(dir = %dir.display(), %error,
            "cannot change the mode of the data directory; tasks cannot use it as another user");
    }
    Ok(())
}

fn open_way(dir: &Path, passable: &str, private: &[&str]) -> io::Result<()> {
    let mode = std::fs::metadata(dir)?.permissions().mode();
    // 1. Protect what relied on the mode of the directory.
    if mode & SEARCH == 0 {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            if !entry.file_type()?.is_symlink() && entry.file_name() != passable {
                restrict(&entry.path())?;
            }
        }
    }
    for name in private {
        restrict(&dir.join(name))?;
    }
    // 2. Open the way to the attempts.
    std::fs::set_permissions(dir.join(passable), Permissions::from_mode(PASSABLE))?;
    if mode & PASSABLE != PASSABLE {
        std::fs::set_permissions(dir, Permissions::from_mode((mode & 0o7777) | PASSABLE))?;
    }
    Ok(())
}

/// Removes all permissions of other users.
fn restrict(path: &Path) -> io::Result<()> {
    let set = |mode: u32| std::fs::set_permissions(path, Permissions::from_mode(mode & PRIVATE));
    match std::fs::metadata(path).map(|found| found.permissions().mode()) {
        Ok(mode) if mode & 0o077 != 0 => set(mode),
        // Another process may remove its file meanwhile.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn modes(dir: &Path, names: &[&str]) -> Vec<String> {
        let mode = |name| std::fs::metadata(dir.join(name)).unwrap().permissions().mode() & 0o777;
        names.iter().map(|name| format!("{:o}", mode(*name))).collect()
    }

    #[test]
    fn data_directory_can_be_passed_but_not_listed() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("muster/w1");
        make(&dir, "attempts", &["cache"]).unwrap();
        assert_eq!(modes(&dir, &["", "..", "attempts", "cache"]), ["711", "711", "711", "700"]);
    }

    #[test]
    fn data_directory_of_an_earlier_version_is_corrected() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        for name in ["attempts", "cache", "shims"] {
            std::fs::create_dir(at(name)).unwrap();
            std::fs::set_permissions(at(name), Permissions::from_mode(0o755)).unwrap();
        }
        std::fs::write(at("journal"), "").unwrap();
        std::fs::set_permissions(at("journal"), Permissions::from_mode(0o644)).unwrap();
        std::fs::set_permissions(top.path(), Permissions::from_mode(0o700)).unwrap();
        for _ in 0..2 {
            make(top.path(), "attempts", &["cache"]).unwrap();
            let names = ["", "attempts", "cache", "shims", "journal"];
            assert_eq!(modes(top.path(), &names), ["711", "711", "700", "700", "600"]);
        }
    }
}
