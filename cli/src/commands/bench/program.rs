//! Finds the program `muster-bench` and replaces this process with it.

use muster_client::failure::Failure;
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const NAME: &str = "muster-bench";

/// Replaces this process with `muster-bench`, so that its exit code and signals are those of
/// `muster`. Returns only if that fails.
#[must_use]
pub fn replace_process(arguments: Vec<OsString>) -> Failure {
    let own = std::env::current_exe().ok();
    let folders = folders(own.as_deref(), &std::env::var_os("PATH").unwrap_or_default());
    let Some(program) = find(&folders) else { return not_found(&folders) };
    // The program gets the name `muster bench`, so that its help and errors show the typed command.
    let error = Command::new(&program).arg0("muster bench").args(arguments).exec();
    Failure::io("run", &program, &error)
}

/// Directories to search, in this order: that of this executable, then those in `PATH`.
fn folders(own: Option<&Path>, path: &OsStr) -> Vec<PathBuf> {
    let beside = own.and_then(Path::parent).map(Path::to_owned);
    let on_path = std::env::split_paths(path).filter(|folder| !folder.as_os_str().is_empty());
    beside.into_iter().chain(on_path).collect()
}

/// The first executable file with the name of the program.
fn find(folders: &[PathBuf]) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    folders.iter().map(|folder| folder.join(NAME)).find(is_executable)
}

fn not_found(folders: &[PathBuf]) -> Failure {
    let list: Vec<String> = folders.iter().map(|folder| folder.display().to_string()).collect();
    Failure::new(
        "BENCH",
        format!("this benchmark needs the program {NAME}, which is not in {}", list.join(", ")),
    )
    .hint(format!(
        "`make build` in the source of Muster creates target/release/{NAME}; copy it beside `muster` or to a folder on PATH"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A temporary folder with subfolders.
    struct Folder(PathBuf);

    impl Folder {
        fn new(test: &str) -> Self {
            let folder = std::env::temp_dir().join(format!("muster-program-{}-{test}", std::process::id()));
            std::fs::create_dir_all(&folder).expect("create a folder");
            Self(folder)
        }

        /// Creates `FOLDER/muster-bench` with these permissions, and returns the folder.
        fn program(&self, folder: &str, mode: u32) -> PathBuf {
            let folder = self.0.join(folder);
            std::fs::create_dir_all(&folder).expect("create a folder");
            let program = folder.join(NAME);
            std::fs::write(&program, "").expect("write a file");
            std::fs::set_permissions(&program, PermissionsExt::from_mode(mode)).expect("set permissions");
            folder
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn program_beside_this_executable_is_preferred() {
        let test = Folder::new("beside");
        let (beside, on_path) = (test.program("beside", 0o755), test.program("path", 0o755));
        let folders = folders(Some(&beside.join("muster")), on_path.as_os_str());
        assert_eq!(find(&folders), Some(beside.join(NAME)));
    }

    #[test]
    fn program_on_path_is_found_if_none_is_beside_this_executable() {
        let test = Folder::new("path");
        let (text, on_path) = (test.program("text", 0o644), test.program("path", 0o755));
        let path = std::env::join_paths([&text, &on_path]).expect("a list of folders");
        let folders = folders(Some(&test.0.join("muster")), &path);
        assert_eq!(find(&folders), Some(on_path.join(NAME)), "a file that is not executable is skipped");
    }

    #[test]
    fn missing_program_is_reported_with_the_searched_folders() {
        let folders = folders(Some(Path::new("/nonexistent/bin/muster")), OsStr::new("/nonexistent/path"));
        assert_eq!(find(&folders), None);
        let failure = not_found(&folders);
        assert!(failure.message.contains("/nonexistent/bin, /nonexistent/path"), "{}", failure.message);
        assert!(failure.hint.is_some_and(|hint| hint.contains("make build")));
    }
}
