//! The file of this program, which can have any name, be started through a link, and be replaced by an upgrade.
//! Out of scope: the `muster` in the `PATH` of tasks (`task_program` in `worker`).

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The name by which tasks call this program.
pub const NAME: &str = "muster";
/// This program on Linux, also after its file was replaced or removed.
const IMAGE: &str = "/proc/self/exe";

/// The path with which this process starts the same program again. It is valid only in this process.
#[must_use]
pub fn running() -> PathBuf {
    match std::env::current_exe() {
        // The file gives a process its name in `ps`.
        Ok(file) if file.exists() => file,
        _ => IMAGE.into(),
    }
}

/// The path of the file that this process has started, without links. An upgrade may have replaced the file.
///
/// # Errors
/// The system does not report the path.
pub fn file() -> io::Result<PathBuf> {
    std::env::current_exe().map(without_mark)
}

/// The folder of [`file()`]. A `muster` in it can be another program.
///
/// # Errors
/// The system does not report the path.
pub fn folder() -> io::Result<PathBuf> {
    let mut path = file()?;
    path.pop();
    Ok(path)
}

/// The path by which this process was started, with its links. An upgrade can point them to another file, so
/// call this at the start.
///
/// # Errors
/// The system does not report the path.
pub fn start_path() -> io::Result<PathBuf> {
    let file = file()?;
    let Some(name) = std::env::args_os().next() else { return Ok(file) };
    let search_path = std::env::var_os("PATH");
    std::path::absolute(path_to(file, &name, search_path.as_deref()))
}

/// The path that leads to `file` by the `name` of a command. A parent can pass any name, so the result is `file`
/// itself if the name leads elsewhere.
fn path_to(file: PathBuf, name: &OsStr, search_path: Option<&OsStr>) -> PathBuf {
    let candidates: Vec<PathBuf> = if name.as_bytes().contains(&b'/') {
        vec![name.into()]
    } else {
        search_path.into_iter().flat_map(std::env::split_paths).map(|dir| dir.join(name)).collect()
    };
    let found = candidates.into_iter().find(|candidate| leads_to(candidate, &file));
    found.unwrap_or(file)
}

fn leads_to(path: &Path, file: &Path) -> bool {
    path.canonicalize().is_ok_and(|real| real == file)
}

/// Removes the mark that the kernel adds to the path of a program whose file was replaced.
fn without_mark(path: PathBuf) -> PathBuf {
    match path.as_os_str().as_bytes().strip_suffix(b" (deleted)") {
        Some(path) => OsString::from_vec(path.to_vec()).into(),
        None => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_program_keeps_its_path_after_an_upgrade_has_replaced_it() {
        for started in ["/usr/bin/muster", "/usr/bin/muster (deleted)"] {
            assert_eq!(without_mark(started.into()), Path::new("/usr/bin/muster"));
        }
    }

    #[test]
    fn own_program_is_found_through_its_link_and_not_by_its_name_alone() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        let file = top.join("muster-1");
        let other = top.join("muster");
        let link = top.join("bin/muster");
        std::fs::create_dir(top.join("bin")).unwrap();
        std::fs::write(&file, "").unwrap();
        std::fs::write(&other, "").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let both = std::env::join_paths([top.clone(), top.join("bin")]).unwrap();

        for (name, search_path, expected) in [
            (link.as_os_str(), None, &link),
            (other.as_os_str(), None, &file),
            (OsStr::new(NAME), Some(both.as_os_str()), &link),
            (OsStr::new(NAME), Some(top.as_os_str()), &file),
            (OsStr::new(NAME), None, &file),
        ] {
            assert_eq!(path_to(file.clone(), name, search_path), *expected, "{name:?} in {search_path:?}");
        }
    }
}
