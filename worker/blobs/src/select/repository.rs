//! Asks git what it tracks and what it ignores in one repository. Git reads no folder for that, so the time does not
//! depend on what is left out.

use super::git_dir::GitDir;
use crate::BlobError;
use crate::memory::Stamp;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::HashSet;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;

/// Variables with which git would read another repository, as in a hook, or give paths another meaning.
const FOREIGN: [&str; 9] = [
    "GIT_DIR",
    "GIT_COMMON_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_PREFIX",
    "GIT_LITERAL_PATHSPECS",
    "GIT_GLOB_PATHSPECS",
    "GIT_NOGLOB_PATHSPECS",
    "GIT_ICASE_PATHSPECS",
];
/// The mode of a submodule in the index.
const SUBMODULE_MODE: &[u8] = b"160000";
/// Bytes of paths that are written before their answers are read. Each pipe holds a page, so neither side waits for
/// the other for ever.
const QUESTION_BYTES: usize = 4096;

/// A repository that git has agreed to read.
#[derive(Debug)]
pub(super) struct Repository {
    /// The absolute path of its top folder.
    root: PathBuf,
    index: Arc<Index>,
    checker: RefCell<IgnoreChecker>,
}

impl Repository {
    /// # Errors
    /// Why there is no answer, for example because git is not installed.
    pub fn open(root: &Path) -> io::Result<Self> {
        // A bare repository has an index too, but git ignores nothing there.
        output(git_at_top(root).args(["rev-parse", "--show-toplevel"]))?;
        Ok(Self {
            root: root.to_owned(),
            index: Index::of(root)?,
            checker: RefCell::new(IgnoreChecker::start(root)?),
        })
    }

    /// Whether git tracks this file, or a file in this folder. All paths are absolute.
    pub fn tracks(&self, real: &Path) -> bool {
        self.index.tracked.contains(self.relative(real))
    }

    pub fn is_submodule(&self, real: &Path) -> bool {
        self.index.submodules.contains(self.relative(real))
    }

    /// For each path, whether a rule matches it or a folder above it, even if it is tracked.
    pub fn ignores(&self, paths: &[&Path]) -> Result<Vec<bool>, BlobError> {
        let relative: Vec<&[u8]> = paths.iter().map(|real| self.relative(real)).collect();
        let answers = self.checker.borrow_mut().ask(&relative);
        answers.map_err(|error| BlobError::Git { path: self.root.clone(), reason: error.to_string() })
    }

    fn relative<'a>(&self, real: &'a Path) -> &'a [u8] {
        let below = &real.as_os_str().as_bytes()[self.root.as_os_str().len()..];
        below.strip_prefix(b"/").unwrap_or(below)
    }
}

/// What git tracks.
#[derive(Debug)]
struct Index {
    /// The relative paths of the tracked files and of their folders.
    tracked: HashSet<Vec<u8>>,
    submodules: HashSet<Vec<u8>>,
}

/// The last index with its top folder and the stamp of its file, which git replaces for each change. The checks of
/// one submission ask about several single files.
static LAST_INDEX: Mutex<Option<(PathBuf, Stamp, Arc<Index>)>> = Mutex::new(None);

impl Index {
    fn of(root: &Path) -> io::Result<Arc<Self>> {
        let file = GitDir::of(root).ok().flatten().and_then(|git_dir| git_dir.index().metadata().ok());
        let stamp = file.as_ref().map(Stamp::of);
        if let Some((last_root, last_stamp, index)) = &*LAST_INDEX.lock()
            && last_root == root
            && Some(*last_stamp) == stamp
        {
            return Ok(index.clone());
        }
        let index = Arc::new(Self::list(root)?);
        *LAST_INDEX.lock() = stamp.map(|stamp| (root.to_owned(), stamp, index.clone()));
        Ok(index)
    }

    fn list(root: &Path) -> io::Result<Self> {
        let listed = output(git_at_top(root).args(["ls-files", "-z", "--stage"]))?;
        let mut tracked = HashSet::new();
        let mut submodules = HashSet::new();
        for line in listed.split(|byte| *byte == 0) {
            let Some(mut path) = line.splitn(2, |byte| *byte == b'\t').nth(1) else { continue };
            if line.starts_with(SUBMODULE_MODE) {
                submodules.insert(path.to_vec());
            }
            while tracked.insert(path.to_vec()) {
                let Some(slash) = path.iter().rposition(|byte| *byte == b'/') else { break };
                path = &path[..slash];
            }
        }
        Ok(Self { tracked, submodules })
    }
}

/// A running `git check-ignore`.
#[derive(Debug)]
struct IgnoreChecker {
    child: Child,
    questions: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl IgnoreChecker {
    fn start(root: &Path) -> io::Result<Self> {
        let mut git = git_at_top(root);
        git.args(["check-ignore", "--no-index", "--stdin", "-z", "--verbose", "--non-matching"]);
        git.env("GIT_FLUSH", "1").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = git.spawn()?;
        let questions = child.stdin.take().expect("stdin is a pipe");
        let answers = BufReader::new(child.stdout.take().expect("stdout is a pipe"));
        Ok(Self { child, questions, answers })
    }

    fn ask(&mut self, paths: &[&[u8]]) -> io::Result<Vec<bool>> {
        let mut ignored = Vec::with_capacity(paths.len());
        let mut question = Vec::new();
        for (at, path) in paths.iter().enumerate() {
            // Without `./`, a colon at the beginning of a name would have a meaning.
            question.extend_from_slice(b"./");
            question.extend_from_slice(path);
            question.push(0);
            let has_room = |next: &&[u8]| question.len() + next.len() + 3 <= QUESTION_BYTES;
            if !paths.get(at + 1).is_some_and(has_room) {
                self.questions.write_all(&std::mem::take(&mut question))?;
                while ignored.len() <= at {
                    ignored.push(self.answer()?);
                }
            }
        }
        Ok(ignored)
    }

    /// An answer has four fields: the file of the deciding pattern, its line, the pattern, and the path.
    fn answer(&mut self) -> io::Result<bool> {
        let mut fields: [Vec<u8>; 4] = Default::default();
        for field in &mut fields {
            self.answers.read_until(0, field)?;
            if field.pop() != Some(0) {
                return Err(io::Error::other("`git check-ignore` has ended early"));
            }
        }
        Ok(fields[2].first().is_some_and(|first| *first != b'!'))
    }
}

impl Drop for IgnoreChecker {
    fn drop(&mut self) {
        // It has no more to do, and changes nothing. An error means that it has ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The file with the user's own excludes for this repository. It need not exist.
pub(super) fn user_excludes(root: &Path) -> Option<PathBuf> {
    let configured = output(git_at_top(root).args(["config", "--path", "--get", "core.excludesFile"]));
    match configured {
        Ok(line) if line.trim_ascii().is_empty() => None,
        Ok(line) => Some(root.join(OsStr::from_bytes(line.trim_ascii_end()))),
        // It is not set, or there is no git.
        Err(_) => ignore::gitignore::gitconfig_excludes_path(),
    }
}

/// Git for commands that change nothing in `dir`.
pub(crate) fn git(dir: &Path) -> Command {
    let mut git = Command::new("git");
    git.arg("-C").arg(dir).args(["-c", "core.fsmonitor=false"]);
    git.env("GIT_OPTIONAL_LOCKS", "0").stdin(Stdio::null());
    for name in FOREIGN {
        git.env_remove(name);
    }
    git
}

/// Git that does not take an outer repository for a damaged one.
pub(super) fn git_at_top(root: &Path) -> Command {
    let mut git = git(root);
    git.env("GIT_CEILING_DIRECTORIES", root.parent().unwrap_or(root));
    git
}

/// The output of git, or why there is none.
pub(crate) fn output(git: &mut Command) -> io::Result<Vec<u8>> {
    let ran = git.output().map_err(|error| io::Error::other(format!("cannot start git: {error}")))?;
    if !ran.status.success() {
        let said = String::from_utf8_lossy(&ran.stderr);
        return Err(io::Error::other(
            said.lines().next().map_or_else(|| ran.status.to_string(), str::to_owned),
        ));
    }
    Ok(ran.stdout)
}
