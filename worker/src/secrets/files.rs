//! The secret files of an attempt. They are in memory, in a directory that only its user can enter.
//!
//! A link in the directory of the attempt leads to them, so that the shim can remove them when no agent runs,
//! and the next agent can if both have crashed.

use muster_host::environ::Environ;
use muster_isolation::{Account, give};
use muster_model::access::secret::SecretValue;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
pub use muster_portable::variables::DIR_VARIABLE;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use rand::RngExt;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

/// Where files may be in memory, best place first. Any user can write to the first one.
const PLACES: [&str; 2] = ["/dev/shm", "/run"];
/// Beginning of the name of each directory.
const PREFIX: &str = "muster-secrets-";
/// The link in the directory of the attempt.
pub(super) const LINK: &str = "secrets";

/// Creates the files of the attempt with the directory `root`, for the user of `account` or that of this
/// process. Returns their directory.
///
/// # Errors
/// The machine has no file system in memory, or no space in it.
pub(crate) fn place(
    root: &Path,
    files: &[(String, SecretValue)],
    account: Option<&Account>,
) -> Result<PathBuf, Unstarted> {
    let failed =
        |why: &str| CauseKind::Launch.because(format!("cannot create the files of its secrets: {why}"));
    let mut reason = failed("neither /dev/shm nor /run is a file system in memory (tmpfs)");
    for top in PLACES.iter().filter(|top| is_in_memory(top)) {
        let dir = Path::new(top).join(format!("{PREFIX}{:032x}", rand::rng().random::<u128>()));
        match placed(root, &dir, files, account) {
            Ok(()) => return Ok(dir),
            Err(error) => reason = failed(&format!("{top}: {error}")).by(&error),
        }
        // Another place may have space.
        let _ = remove(root);
    }
    Err(reason)
}

fn is_in_memory(top: &str) -> bool {
    statfs(top).is_ok_and(|system| system.filesystem_type() == TMPFS_MAGIC)
}

fn placed(
    root: &Path,
    dir: &Path,
    files: &[(String, SecretValue)],
    account: Option<&Account>,
) -> io::Result<()> {
    // An earlier agent may have prepared the same attempt.
    remove(root)?;
    // The link comes first, so that every file is found after a crash.
    symlink(dir, root.join(LINK))?;
    DirBuilder::new().mode(0o700).create(dir)?;
    for (name, value) in files {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o400).open(dir.join(name));
        file?.write_all(value.bytes())?;
    }
    account.map_or(Ok(()), |account| give([&dir.to_owned()], account))
}

/// The directory of the attempt with this environment. `None` if it has no secret files.
#[must_use]
pub fn root_of(env: &Environ) -> Option<PathBuf> {
    env.get(DIR_VARIABLE)?;
    let scratch = muster_host::task_paths::on_worker_of(Path::new(env.get("MUSTER_SCRATCH_DIR")?), env);
    Some(scratch.parent()?.to_owned())
}

/// Removes the secret files of the attempt with the directory `root`, if it has any.
///
/// # Errors
/// Errors of the file system.
pub fn remove(root: &Path) -> io::Result<()> {
    let link = root.join(LINK);
    let Ok(dir) = std::fs::read_link(&link) else { return Ok(()) };
    let gone = |removed: io::Result<()>| match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    if is_ours(&dir) {
        gone(std::fs::remove_dir_all(&dir))?;
    }
    gone(std::fs::remove_file(link))
}

/// Whether a link leads to a directory that [`place`] creates. A task that runs as the user of the worker
/// can replace the link.
fn is_ours(dir: &Path) -> bool {
    let has_name =
        dir.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with(PREFIX));
    has_name && dir.parent().is_some_and(|top| PLACES.iter().any(|place| top == Path::new(place)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn secret_files_are_private_and_removed_through_their_link() {
        let top = tempfile::tempdir().unwrap();
        let files = vec![("HF_TOKEN".to_owned(), SecretValue::new(b"canary".to_vec()))];
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let first = place(top.path(), &files, None).unwrap();
        assert_eq!([mode(&first), mode(&first.join("HF_TOKEN"))], [0o700, 0o400]);
        // A repeated launch does not leave the files of the first one.
        let second = place(top.path(), &files, None).unwrap();
        assert!(!first.exists() && second.exists());
        remove(top.path()).unwrap();
        assert!(!second.exists() && std::fs::read_dir(top.path()).unwrap().next().is_none());
        remove(top.path()).unwrap();
    }

    #[test]
    fn replaced_link_removes_nothing_else() {
        let top = tempfile::tempdir().unwrap();
        let other = top.path().join("muster-secrets-x");
        std::fs::create_dir(&other).unwrap();
        symlink(&other, top.path().join(LINK)).unwrap();
        remove(top.path()).unwrap();
        assert!(other.exists());
        for path in ["/dev/shm/../muster-secrets-1", "/run/user", "/dev/shm"] {
            assert!(!is_ours(Path::new(path)), "{path}");
        }
    }
}
