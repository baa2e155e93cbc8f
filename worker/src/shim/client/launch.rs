//! Prepares the directories and the command line of a task.
//!
//! The directories are `DIR/attempts/TOKEN/{scratch,out,ckpt}`. Creating and removing four
//! directories costs more than starting `/bin/true`, so sets that a task left empty are kept and
//! renamed for the next attempt. Logs, inputs, the deadline file and other files are created only
//! when there is something to write. The set of a sandbox belongs to the user of its job, so only that job
//! gets it again.

mod kept;
mod left;
pub(crate) mod moved;
mod spares;
pub(crate) mod stray;
mod untouched;

pub use left::{begin_preparing, end_preparing, mark, mark_resumed};
pub(crate) use left::{mark_restored, restored_at, restored_folder, stored_paths};

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use crate::secrets;
use crate::shim::protocol::Token;
use kept::Kept;
use muster_host::{ballast, views};
use muster_model::ids::JobId;
use muster_model::jobs::flaw::KeptFiles;
use spares::{SPARE_MAX, SpareSet};
use untouched::Empties;

/// A longer shell command is written to a file. The kernel accepts 128 KiB in one argument,
/// including the final zero byte.
pub const INLINE_MAX: usize = (128 << 10) - 1;

/// The mode of a new attempt's directory, which keeps other accounts from all that is in it.
const ROOT_MODE: u32 = 0o700;

/// The directories of one attempt. These are only paths: [`Dirs::prepare`] creates the first four
/// directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttemptDirs {
    /// `DIR/attempts/TOKEN`.
    pub root: PathBuf,
    /// For temporary files, removed with the attempt. If the job has no workdir, the task starts
    /// here, and its files are kept for a while.
    pub scratch: PathBuf,
    /// `MUSTER_OUTPUT_DIR`.
    pub out: PathBuf,
    /// `MUSTER_CHECKPOINT_DIR`.
    pub ckpt: PathBuf,
}

impl AttemptDirs {
    /// The paths of `token` below `attempts`.
    pub fn below(attempts: impl AsRef<Path>, token: Token) -> Self {
        let root = joined(attempts.as_ref(), &token.to_string());
        Self {
            scratch: joined(&root, "scratch"),
            out: joined(&root, "out"),
            ckpt: joined(&root, "ckpt"),
            root,
        }
    }

    /// Log of standard output. `shim::client::logs` reads it.
    #[must_use]
    pub fn stdout(&self) -> PathBuf {
        joined(&self.root, "stdout.log")
    }

    /// Log of standard error.
    #[must_use]
    pub fn stderr(&self) -> PathBuf {
        joined(&self.root, "stderr.log")
    }

    /// `MUSTER_DEADLINE_FILE`. The file exists once there is a deadline.
    #[must_use]
    pub fn deadline_file(&self) -> PathBuf {
        joined(&self.root, "deadline")
    }

    /// The path of the input `name`.
    #[must_use]
    pub fn input(&self, name: &str) -> PathBuf {
        self.root.join("in").join(name)
    }

    /// `MUSTER_RESUME_FROM`: the checkpoint from which the attempt resumes.
    #[must_use]
    pub fn resume(&self) -> PathBuf {
        self.root.join("resume")
    }

    /// The path of the job's workdir.
    #[must_use]
    pub fn work(&self) -> PathBuf {
        self.root.join("work")
    }

    /// The directory in which the task starts, unless its job names a shared one.
    #[must_use]
    pub fn start(&self) -> PathBuf {
        muster_host::task_paths::start_of(&self.root)
    }
}

/// Like [`Path::join`], which allocates twice.
fn joined(dir: &Path, name: &str) -> PathBuf {
    let mut path = PathBuf::with_capacity(dir.as_os_str().len() + 1 + name.len());
    path.push(dir);
    path.push(name);
    path
}

/// The directories of all attempts of a worker.
#[derive(Debug)]
pub struct Dirs {
    worker: PathBuf,
    /// The last result of [`Dirs::has_space`].
    is_full: AtomicBool,
    attempts: PathBuf,
    spares: PathBuf,
    /// The empty sets. Some still have the name of their last attempt, so a set is only renamed under
    /// this lock.
    spare: Mutex<Vec<SpareSet>>,
    /// The jobs of the attempts from [`Dirs::prepare_sandboxed`], by their directories.
    sandboxed: parking_lot::Mutex<HashMap<PathBuf, JobId>>,
    next: AtomicU64,
    kept: Kept,
    /// The attempts whose directories stay, because their files could not be moved to `kept` yet.
    unmoved: parking_lot::Mutex<BTreeSet<Token>>,
    empties: Empties,
}

impl Dirs {
    /// Creates `DIR/attempts`, and removes the spare sets of an earlier agent.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn open(worker_dir: &Path) -> io::Result<Self> {
        let dirs = Self::at(worker_dir);
        std::fs::create_dir_all(&dirs.attempts)?;
        for (root, error) in views::restore(&dirs.attempts) {
            tracing::error!(dir = %root.display(), %error,
                "cannot restore the view of an attempt; it lacks the files of its workdir and inputs");
        }
        // Spare sets are not reused after a restart, because checking their content is not worth
        // the cost.
        match std::fs::remove_dir_all(&dirs.spares) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        ballast::with_space(worker_dir, || std::fs::create_dir(&dirs.spares))?;
        Ok(Self { empties: Empties::below(&dirs.attempts), ..dirs })
    }

    /// Computes the paths only, and creates nothing.
    pub(super) fn at(worker_dir: &Path) -> Self {
        // The path must be absolute, because a task changes its working directory. If it cannot be
        // made absolute, its first use fails.
        let dir = std::path::absolute(worker_dir).unwrap_or_else(|_| worker_dir.to_owned());
        let attempts = dir.join("attempts");
        Self {
            spares: attempts.join("spare"),
            attempts,
            spare: Mutex::default(),
            sandboxed: parking_lot::Mutex::default(),
            next: AtomicU64::new(0),
            kept: Kept::at(dir.join("kept")),
            unmoved: parking_lot::Mutex::default(),
            empties: Empties::default(),
            is_full: AtomicBool::new(false),
            worker: dir,
        }
    }

    #[must_use]
    pub fn worker_dir(&self) -> &Path {
        &self.worker
    }

    /// The paths of an attempt.
    #[must_use]
    pub fn of(&self, token: Token) -> AttemptDirs {
        AttemptDirs::below(&self.attempts, token)
    }

    /// The directory of an attempt.
    #[must_use]
    pub fn root(&self, token: Token) -> PathBuf {
        joined(&self.attempts, &token.to_string())
    }

    /// Opens the kept directory that was announced as `path`. Only its name counts. If it is empty, it is that
    /// of `token`, whose attempt had ended in the log before it could report the place.
    ///
    /// # Errors
    /// It does not exist.
    pub fn open_kept(&self, token: Token, path: &Path) -> io::Result<std::fs::File> {
        let recent = self.kept.recent_place(&self.root(token));
        let path = recent.as_deref().filter(|_| path.as_os_str().is_empty()).unwrap_or(path);
        std::fs::File::open(self.worker.join("kept").join(path.file_name().ok_or(io::ErrorKind::NotFound)?))
    }

    /// Whether the directories are as the attempt got them, and empty.
    #[must_use]
    pub fn is_untouched(&self, dirs: &AttemptDirs) -> bool {
        if self.sandboxed.lock().contains_key(&dirs.root) {
            return self.empties.is_untouched_sandbox(dirs, SystemTime::now());
        }
        self.empties.is_untouched(dirs, SystemTime::now())
    }

    /// Creates empty directories for an attempt. For a repeated launch, the existing directories of
    /// the token are used.
    ///
    /// # Errors
    /// Errors of the file system. A full disk is an error even if the directories would still fit,
    /// because the attempt would lose its output.
    pub fn prepare(&self, token: Token) -> io::Result<AttemptDirs> {
        self.prepare_from_spare(token, None)
    }

    /// As [`Dirs::prepare`], for a sandbox into whose directories the worker places nothing. They may belong to the
    /// user of `job` already.
    ///
    /// # Errors
    /// As for [`Dirs::prepare`].
    pub fn prepare_sandboxed(&self, token: Token, job: JobId) -> io::Result<AttemptDirs> {
        let dirs = self.prepare_from_spare(token, Some(job))?;
        self.sandboxed.lock().insert(dirs.root.clone(), job);
        Ok(dirs)
    }

    fn prepare_from_spare(&self, token: Token, job: Option<JobId>) -> io::Result<AttemptDirs> {
        if !self.has_space() {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        let dirs = self.of(token);
        let mut spare = self.spare();
        if let Some(at) = spare.iter().rposition(|set| set.job.is_none() || set.job == job) {
            let set = spare.remove(at);
            if std::fs::rename(&set.root, &dirs.root).is_ok() {
                return Ok(dirs);
            }
            // An earlier step of the preparation has made the directories.
            spare.extend(dirs.root.exists().then_some(set));
        }
        drop(spare);
        for (dir, mode) in
            [(&dirs.root, ROOT_MODE), (&dirs.scratch, 0o777), (&dirs.out, 0o777), (&dirs.ckpt, 0o777)]
        {
            match std::fs::DirBuilder::new().mode(mode).create(dir) {
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
                _ => {}
            }
        }
        Ok(dirs)
    }

    /// Handles the end of an attempt's processes. Files that the attempt has written and that are
    /// not temporary are kept under `name` when its directories are removed.
    /// [`Dirs::stored`] excludes stored outputs. Returns whether there may be such files.
    pub fn ended(&self, token: Token, name: &str) -> bool {
        let dirs = self.of(token);
        let may_exist = left::may_exist(&dirs);
        if may_exist && let Err(error) = left::record(&dirs, name, &[]) {
            tracing::error!(token, %error, "cannot keep the files of an attempt");
        }
        may_exist
    }

    /// Handles the end of an attempt whose `outputs` (relative to the output directory) are stored.
    /// If it has left other files, stderr says where they will be.
    pub fn stored(
        &self,
        token: Token,
        name: &str,
        outputs: &[String],
        worker: &str,
        log_cap: u64,
    ) -> Option<KeptFiles> {
        let dirs = self.of(token);
        if !outputs.is_empty()
            && let Err(error) = left::record(&dirs, name, outputs)
        {
            tracing::warn!(token, %error, "cannot record the stored outputs of an attempt");
        }
        self.kept.announce(&dirs, worker, log_cap)
    }

    /// Tells which files of an ended attempt will be kept for its user. Blocks.
    pub fn kept_files(&self, token: Token) -> impl Fn(&Path) -> bool + use<> {
        let left = left::Left::of(&self.of(token));
        move |file: &Path| left.as_ref().is_some_and(|left| left.has(file))
    }

    /// Whether the attempt has certainly not started, because its files were not complete.
    #[must_use]
    pub fn is_preparing(&self, token: Token) -> bool {
        left::is_preparing(&self.of(token))
    }

    /// Records that the shim of an attempt has ended with it.
    pub fn mark_lost(&self, token: Token) {
        if let Err(error) = left::mark_lost(&self.of(token)) {
            tracing::warn!(token, %error, "cannot record that the shim of an attempt has ended");
        }
    }

    /// Whether [`Dirs::mark_lost`] was called.
    #[must_use]
    pub fn is_lost(&self, token: Token) -> bool {
        left::is_lost(&self.of(token))
    }

    /// Handles the end of an attempt that no journal contains.
    pub fn lost(&self, token: Token) {
        if let Err(error) = left::record_lost(&self.of(token)) {
            tracing::error!(token, %error, "cannot keep the files of an attempt");
        }
    }

    /// Removes kept files that are too old or whose space is needed, and reserves space again that
    /// was used on a full disk. Repeats the moves of kept files that have failed.
    pub fn tidy(&self) {
        self.tidy_spares();
        let unmoved = std::mem::take(&mut *self.unmoved.lock());
        for token in unmoved {
            if let Err(error) = self.remove(token) {
                tracing::debug!(token, %error, "cannot remove the directories of an attempt yet");
            }
        }
        self.kept.tidy(SystemTime::now());
        if self.has_space() {
            self.reserve();
        }
    }

    /// Prepares the start of an agent on a full disk: removes the directories of all attempts
    /// except the `open` ones, whose results are not stored yet. If the disk has space, they are
    /// removed later.
    pub fn make_room(&self, open: &BTreeSet<Token>) {
        if self.has_space() {
            return self.reserve();
        }
        for token in self.list().into_iter().filter(|token| !open.contains(token)) {
            self.lost(token);
            if let Err(error) = self.remove(token) {
                tracing::warn!(token, %error, "cannot remove the directories of an attempt");
            }
        }
        self.tidy();
    }

    fn reserve(&self) {
        if let Err(error) = ballast::complete(&self.worker) {
            tracing::warn!(dir = %self.worker.display(), %error, "cannot reserve disk space");
        }
    }

    /// Whether the disk has space for new attempts. Logs each change.
    #[must_use]
    pub fn has_space(&self) -> bool {
        let is_full = ballast::is_disk_full(&self.worker, self.is_full.load(Ordering::Relaxed));
        if self.is_full.swap(is_full, Ordering::Relaxed) != is_full {
            let dir = self.worker.display();
            if is_full {
                tracing::warn!(%dir, "disk full; the worker starts no tasks; free disk space");
            } else {
                tracing::info!(%dir, "disk space is available again; the worker starts tasks");
            }
        }
        !is_full
    }

    /// Removes the attempt's directories, except for files that are kept. Call it after the end of
    /// the attempt is acknowledged and its logs and outputs are stored.
    ///
    /// # Errors
    /// Errors of the file system. Missing directories are not an error. If the files to keep cannot be
    /// moved, the directories stay, and [`Dirs::tidy`] tries again.
    pub fn remove(&self, token: Token) -> io::Result<()> {
        self.remove_after(token, |_| {})
    }

    /// As [`Dirs::remove`]. `salvage` gets the directory with what is not kept, unless a process may still use it.
    ///
    /// # Errors
    /// As for [`Dirs::remove`].
    pub fn remove_after(&self, token: Token, salvage: impl FnOnce(&Path)) -> io::Result<()> {
        let dirs = self.of(token);
        moved::move_back(&dirs.root)?;
        // An attempt can be forgotten twice.
        self.spare().retain(|set| set.root.as_os_str() != dirs.root.as_os_str());
        // Its sandbox may never have existed, so its directories are not used again.
        let job = self.sandboxed.lock().remove(&dirs.root);
        if let Some(job) = job {
            self.evict_spare(job);
        }
        // Without their link, which is in these directories, the files of secrets would stay in memory.
        secrets::remove(&dirs.root)?;
        secrets::masking::forget(&dirs.root)?;
        muster_isolation::tmux::remove(&dirs.root)?;
        if self.spare().len() < SPARE_MAX && self.is_untouched(&dirs) {
            // A cancelled preparation may have held trees.
            views::remove(&dirs.root)?;
            let set = self.next_spare();
            if std::fs::rename(&dirs.root, &set).is_ok() {
                self.spare().push(SpareSet { root: set, job: None });
                return Ok(());
            }
        }
        if let Err(error) = self.kept.take(&dirs, SystemTime::now()) {
            self.unmoved.lock().insert(token);
            return Err(error);
        }
        if !left::is_lost(&dirs) {
            salvage(&dirs.root);
        }
        match std::fs::remove_dir_all(&dirs.root) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
            _ => Ok(()),
        }
    }

    /// The attempts that have directories. After a restart, the caller removes those that are not
    /// in the journal.
    #[must_use]
    pub fn list(&self) -> Vec<Token> {
        let entries = std::fs::read_dir(&self.attempts).into_iter().flatten().flatten();
        entries.filter_map(|e| e.file_name().to_str()?.parse().ok()).collect()
    }

    fn next_spare(&self) -> PathBuf {
        self.spares.join(self.next.fetch_add(1, Ordering::Relaxed).to_string())
    }

    fn spare(&self) -> std::sync::MutexGuard<'_, Vec<SpareSet>> {
        self.spare.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Words that the shell handles itself, also if it is bash.
const BUILTINS: &[&str] = &[
    ".", "alias", "bg", "break", "builtin", "case", "cd", "command", "continue", "declare", "do", "done",
    "echo", "elif", "else", "esac", "eval", "exec", "exit", "export", "false", "fg", "fi", "for", "function",
    "getopts", "hash", "if", "jobs", "kill", "let", "local", "printf", "pwd", "read", "readonly", "return",
    "set", "shift", "source", "test", "then", "time", "times", "trap", "true", "type", "wait", "bind",
    "caller", "chdir", "compgen", "complete", "compopt", "dirs", "disown", "enable", "fc", "help", "history",
    "logout", "mapfile", "popd", "pushd", "select", "shopt", "suspend", "typeset", "ulimit", "umask",
    "unalias", "unset", "until", "while",
];

/// The command of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Run<'a> {
    /// A string for `/bin/sh -c`.
    Shell(&'a str),
    /// A list that is executed unchanged.
    Exec(&'a [String]),
    /// A complete script, with its own `#!` line or for `/bin/sh`. It is always written to a file.
    Script(&'a str),
}

/// Returns the command line. A shell string longer than [`INLINE_MAX`] and every script are written
/// to a file in the attempt's directory.
///
/// # Errors
/// Errors of the file system.
pub fn argv(run: Run<'_>, dirs: &AttemptDirs) -> io::Result<Vec<String>> {
    let shell = |rest: &[&str]| ["/bin/sh"].iter().chain(rest).map(|s| (*s).to_owned()).collect::<Vec<_>>();
    match run {
        Run::Exec(list) => Ok(list.to_vec()),
        Run::Shell(text) if is_single_command(text) => Ok(shell(&["-c", &format!("exec {text}")])),
        Run::Shell(text) if text.len() <= INLINE_MAX => Ok(shell(&["-c", text])),
        Run::Shell(text) => {
            let file = dirs.root.join("run.sh");
            std::fs::write(&file, text)?;
            Ok(shell(&[&file.display().to_string()]))
        }
        Run::Script(text) => {
            use std::os::unix::fs::PermissionsExt;
            let file = dirs.root.join("script");
            std::fs::write(&file, text)?;
            // A script may start itself again as another user.
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755))?;
            Ok(vec![file.display().to_string()])
        }
    }
}

/// Whether a shell string only starts one program. The shell is then replaced by the program, as bash
/// does by itself, so that signals and the exit code are those of the program.
pub(crate) fn is_single_command(text: &str) -> bool {
    let text = text.trim();
    let is_plain = |c: char| c.is_alphanumeric() || " _-./=:,+@%^\"'{}[]$~*?".contains(c);
    let program = text.split(' ').next().unwrap_or_default();
    let is_program = !program.is_empty()
        && program.chars().all(|c| c.is_ascii_alphanumeric() || "_-./+".contains(c))
        && !BUILTINS.contains(&program);
    is_program && text.len() <= INLINE_MAX && text.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::secret::SecretUse;
    use muster_model::access::secret::SecretValue;

    #[test]
    fn attempt_directories_are_reused_only_if_untouched() {
        let top = tempfile::tempdir().unwrap();
        let all = Dirs::open(top.path()).unwrap();
        let inode =
            |d: &AttemptDirs| std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(&d.out).unwrap());

        let first = all.prepare(1).unwrap();
        let kept = inode(&first);
        all.remove(1).unwrap();
        let second = all.prepare(2).unwrap();
        assert_eq!(inode(&second), kept);
        std::fs::write(second.out.join("data"), "x").unwrap();
        all.remove(2).unwrap();
        assert_eq!((all.list(), second.root.exists()), (vec![], false));
        let third = all.prepare(3).unwrap();
        assert_eq!(std::fs::read_dir(&third.out).unwrap().count(), 0);
    }

    #[test]
    fn reused_directories_lose_the_name_of_their_attempt() {
        let top = tempfile::tempdir().unwrap();
        let all = Dirs::open(top.path()).unwrap();
        all.prepare(1).unwrap();
        assert!(all.reuse(1));
        all.prepare(2).unwrap();
        assert_eq!(all.list(), [2]);
        assert!(all.reuse(2));
        all.tidy();
        assert!(all.list().is_empty());
        assert!(all.is_untouched(&all.prepare(3).unwrap()));
        assert!(all.spare().is_empty());
        assert!(all.reuse(3));
        all.remove(3).unwrap();
        assert!(all.list().is_empty());
        assert_eq!(all.spare().len(), 1);
    }

    #[test]
    fn attempt_directories_with_logs_or_hidden_files_are_removed() {
        let top = tempfile::tempdir().unwrap();
        let all = Dirs::open(top.path()).unwrap();
        for name in ["stdout.log", "scratch/.hidden", "ckpt/x"] {
            let dirs = all.prepare(7).unwrap();
            std::fs::write(dirs.root.join(name), "").unwrap();
            all.remove(7).unwrap();
            let fresh = all.prepare(8).unwrap();
            assert!(all.empties.is_untouched(&fresh, SystemTime::now()), "{name}");
            std::fs::remove_dir_all(&fresh.root).unwrap();
        }
    }

    #[test]
    fn kept_files_survive_a_failed_move_and_reach_the_announced_place() {
        let top = tempfile::tempdir().unwrap();
        let all = Dirs::open(top.path()).unwrap();
        let dirs = all.prepare(1).unwrap();
        std::fs::write(dirs.scratch.join("model.txt"), "w").unwrap();
        assert!(all.ended(1, "1.main-1"));
        let place = PathBuf::from(all.stored(1, "1.main-1", &[], "w1", 1 << 20).unwrap().path);
        std::fs::write(top.path().join("kept"), "not a directory").unwrap();
        assert!(all.remove(1).is_err());
        all.tidy();
        assert!(dirs.scratch.join("model.txt").exists());

        std::fs::remove_file(top.path().join("kept")).unwrap();
        all.tidy();
        assert!(place.join("workdir/model.txt").exists() && !dirs.root.exists());
    }

    /// The agent and the shim may both have ended before they could remove them.
    #[test]
    fn attempt_directories_are_removed_with_the_files_of_secrets() {
        let top = tempfile::tempdir().unwrap();
        let all = Dirs::open(top.path()).unwrap();
        let root = all.prepare(1).unwrap().root;
        let env = [("KEY".to_owned(), SecretUse::File)].into();
        let values = vec![("KEY".to_owned(), SecretValue::new(b"canary".to_vec()))];
        let files = secrets::give(&env, values, &root, None).unwrap().dir.unwrap();
        assert!(files.join("KEY").exists());
        all.remove(1).unwrap();
        assert!(!files.exists() && !root.exists());
    }

    #[test]
    fn shell_command_over_the_limit_is_written_to_a_file() {
        let top = tempfile::tempdir().unwrap();
        let dirs = Dirs::open(top.path()).unwrap().prepare(1).unwrap();
        assert_eq!(argv(Run::Shell("exit 7"), &dirs).unwrap(), ["/bin/sh", "-c", "exit 7"]);
        let long = "#".repeat(INLINE_MAX + 1);
        let file = dirs.root.join("run.sh");
        assert_eq!(argv(Run::Shell(&long), &dirs).unwrap(), ["/bin/sh", file.to_str().unwrap()]);
        assert_eq!(std::fs::read_to_string(file).unwrap(), long);
    }

    #[test]
    fn command_list_is_used_unchanged() {
        let list = ["echo".to_owned(), "$HOME".to_owned()];
        assert_eq!(argv(Run::Exec(&list), &AttemptDirs::default()).unwrap(), list);
    }

    #[test]
    fn shell_is_replaced_by_a_single_program() {
        for text in ["python3 train.py --lr 0.1", "./run.sh $MUSTER_INDEX \"a b\"", " sleep 5\n"] {
            assert!(is_single_command(text), "{text}");
        }
        for text in [
            "cd a",
            "A=1 python3 x.py",
            "a; b",
            "a | b",
            "a\nb",
            "a && b",
            "a $(b)",
            "a > b",
            "exit 3",
            "ulimit -a",
            "",
            "$X a",
        ] {
            assert!(!is_single_command(text), "{text}");
        }
    }
}
