//! Files that git tracks although a pattern of a `.gitignore` file matches them (`git add -f`). Git
//! keeps them, so `gitignore: true` ships them too.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Variables with which git would read another repository. A hook of git sets them.
const FOREIGN: [&str; 4] = ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_PREFIX"];

/// The tracked files that patterns match, and the directories that contain them. All paths are
/// relative.
#[derive(Debug, Default)]
pub(crate) struct Tracked {
    files: HashSet<PathBuf>,
    dirs: HashSet<PathBuf>,
}

impl Tracked {
    /// Asks git about the files below `dir`. Git reads only its index and the `.gitignore` files.
    ///
    /// # Errors
    /// Why there is no answer, for example because git is not installed.
    pub fn below(dir: &Path) -> Result<Self, String> {
        let mut git = Command::new("git");
        git.arg("-C").arg(dir).args(["-c", "core.fsmonitor=false", "ls-files", "-z"]);
        git.args(["--cached", "--ignored", "--exclude-standard"]).stdin(Stdio::null());
        for name in FOREIGN {
            git.env_remove(name);
        }
        let ran = git.output().map_err(|error| format!("cannot start git: {error}"))?;
        if !ran.status.success() {
            let said = String::from_utf8_lossy(&ran.stderr);
            return Err(said.lines().next().map_or_else(|| ran.status.to_string(), str::to_owned));
        }
        let names = ran.stdout.split(|byte| *byte == 0).filter(|name| !name.is_empty());
        let files: HashSet<PathBuf> = names.map(|name| PathBuf::from(OsStr::from_bytes(name))).collect();
        let dirs = files.iter().flat_map(|file| file.ancestors().skip(1)).map(Path::to_owned).collect();
        Ok(Self { files, dirs })
    }

    /// Whether git tracks this file, or a file in this directory.
    pub fn has(&self, path: &Path, is_dir: bool) -> bool {
        if is_dir { self.dirs.contains(path) } else { self.files.contains(path) }
    }
}
