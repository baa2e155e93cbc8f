//! Gives an attempt that has the `/tmp` of its machine a tmux of its own. Tasks of one account would otherwise
//! find the same server there, and run their programs with the variables and the lifetime of the first one.

use crate::account::Account;
use crate::files::{ROOM, give};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

/// The directory in which tmux creates its sockets. It must exist, or tmux uses `/tmp`.
pub const VARIABLE: &str = "TMUX_TMPDIR";
/// The variables with which a process finds a tmux. They are only valid for the task in which they were set.
pub const VARIABLES: [&str; 3] = [VARIABLE, "TMUX", "TMUX_PANE"];
/// The beginning of the names of the directory that tmux creates in an attempt, and of `LINK`.
pub const PREFIX: &str = "tmux-";
/// The link in an attempt to its directory in `/tmp`.
const LINK: &str = "tmux-sockets";
/// The beginning of the path of such a directory.
const OUTSIDE: &str = "/tmp/.muster-tmux-";
/// The path of a socket has at most 107 bytes. tmux appends `/tmux-UID/NAME`, with up to 10 digits.
const LENGTH_MAX: usize = 72;

/// The value of [`VARIABLE`] for the attempt in `root`, which its task knows as `place`. That is a directory of the
/// attempt, which costs nothing, unless its path is too long.
///
/// # Errors
/// Errors of the file system.
pub fn provide(root: &Path, place: &Path, account: Option<&Account>) -> io::Result<PathBuf> {
    let inside = if account.is_some() { place.join(ROOM).join("tmp") } else { place.to_owned() };
    if inside.as_os_str().len() <= LENGTH_MAX {
        return Ok(inside);
    }
    // An earlier agent may have prepared the same attempt.
    remove(root)?;
    let outside = PathBuf::from(format!("{OUTSIDE}{:016x}", rand::random::<u64>()));
    // The link comes first, so that the directory is found after a crash.
    symlink(&outside, root.join(LINK))?;
    std::fs::DirBuilder::new().mode(0o700).create(&outside)?;
    account.map_or(Ok(()), |account| give([&outside], account))?;
    Ok(outside)
}

/// Removes what [`provide`] has created for the attempt in `root`.
///
/// # Errors
/// Errors of the file system.
pub fn remove(root: &Path) -> io::Result<()> {
    let link = root.join(LINK);
    let Ok(outside) = std::fs::read_link(&link) else { return Ok(()) };
    // A task that runs as the user of the worker can replace the link.
    let suffix = outside.to_str().and_then(|path| path.strip_prefix(OUTSIDE));
    if suffix.is_some_and(|suffix| !suffix.contains('/')) && outside.is_dir() {
        std::fs::remove_dir_all(&outside)?;
    }
    std::fs::remove_file(link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tmux_directory_leaves_the_attempt_only_if_its_path_is_too_long() {
        let top = tempfile::tempdir().unwrap();
        let root = top.path();
        assert_eq!(provide(root, Path::new("/a/7.0.0"), None).unwrap(), Path::new("/a/7.0.0"));

        let long = Path::new("/").join("a".repeat(LENGTH_MAX));
        let earlier = provide(root, &long, None).unwrap();
        let outside = provide(root, &long, None).unwrap();
        assert!(outside.is_dir() && outside.as_os_str().len() <= LENGTH_MAX && !earlier.exists());
        remove(root).unwrap();
        assert!(!outside.exists() && !root.join(LINK).is_symlink());
    }
}
