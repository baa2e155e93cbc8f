//! Finds the files of the checkpoint directory that an attempt has open for writing. A signal may
//! leave these incomplete, and no others.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::process_tree::count_running;
use muster_checkpoints::writing::Writing;
use muster_host::environ::Environ;
use muster_host::task_paths;
use muster_model::artifacts::tree::times::Modified;

/// What the processes of one attempt were writing at its signals.
#[derive(Debug, Clone, Default)]
pub struct WrittenFiles {
    /// `MUSTER_CHECKPOINT_DIR` of the attempt.
    dir: Option<PathBuf>,
    /// The files, each with its process.
    open: Vec<(i32, String)>,
    /// The files that are open at the current signal.
    current: Vec<Held>,
    /// There was a signal before.
    pub is_noted: bool,
}

/// A file that a process has open for writing.
#[derive(Debug, Clone)]
struct Held {
    pid: i32,
    path: String,
    /// The file is the standard output of the process.
    is_output: bool,
}

impl WrittenFiles {
    /// The files of an attempt with this environment.
    pub fn new(env: &Environ) -> Self {
        let dir = env.get("MUSTER_CHECKPOINT_DIR").map(|dir| task_paths::on_worker_of(Path::new(dir), env));
        Self { dir, ..Self::default() }
    }

    /// Records what the processes are writing. Call it directly before a signal that may end them.
    /// This costs next to nothing if the checkpoint directory is empty.
    ///
    /// # Errors
    /// Errors of the file system. There is no record then.
    pub fn note(&mut self, pids: &[i32]) -> io::Result<()> {
        self.is_noted = true;
        match self.look(pids)? {
            Some((root, writing)) => writing.record(&root),
            None => Ok(()),
        }
    }

    /// The same for the signal at the end of a lease, which cannot wait for a disk that hangs. The
    /// caller waits for at most `patience`, and a later look does not count.
    pub fn note_within(&mut self, pids: &[i32], patience: Duration) {
        self.is_noted = true;
        let (mut files, pids, end) = (self.clone(), pids.to_vec(), Instant::now() + patience);
        let (sender, receiver) = channel::<()>();
        let look = move || {
            let found = files.look(&pids);
            // After this time, the signal may have ended the processes.
            if let Ok(Some((root, writing))) = found
                && Instant::now() < end
            {
                // Without a record, the next agent assumes that the last save is incomplete.
                let _ = writing.record(&root);
            }
            drop(sender);
        };
        // Without another thread, there is no record either.
        let _ = std::thread::Builder::new().name("written-files".into()).stack_size(256 << 10).spawn(look);
        // The sender never sends. It is dropped when the thread has ended.
        let _ = receiver.recv_timeout(patience);
    }

    /// Another signal follows, for which the last look does not count.
    pub fn outdate(&mut self) {
        self.current.clear();
    }

    /// The processes that are writing files at the current signal.
    #[must_use]
    pub fn writers(&self) -> Vec<i32> {
        let mut pids: Vec<i32> = self.current.iter().map(|held| held.pid).collect();
        pids.dedup();
        pids
    }

    /// Records the files that stay incomplete, because the current signal has killed these processes. Call
    /// it directly after the signal.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn note_killed(&self, killed: &[i32]) -> io::Result<()> {
        let killed: HashSet<&i32> = killed.iter().collect();
        let (dead, alive): (Vec<&Held>, Vec<&Held>) =
            self.current.iter().partition(|held| killed.contains(&held.pid));
        let continued: HashSet<&String> = alive.iter().map(|held| &held.path).collect();
        // A handler can finish a file that its children have only inherited. But a shell also holds the
        // file to which it has redirected a command.
        let cut = dead.into_iter().filter(|held| held.is_output || !continued.contains(&held.path));
        let mut open: Vec<String> = cut.map(|held| held.path.clone()).collect();
        let Some(dir) = self.dir.as_deref().filter(|_| !open.is_empty()) else { return Ok(()) };
        let Some(root) = dir.parent() else { return Ok(()) };
        let at = wall_time();
        open.extend(Writing::interrupted(root, dir));
        open.sort_unstable();
        open.dedup();
        Writing { at, open }.record_interrupted(root)
    }

    /// What the processes are writing, and the directory for the record. `None` if they have saved
    /// nothing.
    fn look(&mut self, pids: &[i32]) -> io::Result<Option<(PathBuf, Writing)>> {
        let is_empty = |dir: &Path| std::fs::read_dir(dir).map_or(true, |mut all| all.next().is_none());
        let Some(dir) = self.dir.clone().filter(|dir| !is_empty(dir)) else { return Ok(None) };
        let Some(root) = dir.parent() else { return Ok(None) };
        // If this fails, the record of an earlier signal must not stay.
        Writing::forget(root);
        let at = wall_time();
        // Links in /proc have the real path.
        let real = dir.canonicalize()?;
        // What a process was writing when it ended stays incomplete.
        self.open.retain(|(pid, _)| count_running(&[*pid]) == 0);
        self.current.clear();
        for pid in pids {
            self.current.extend(written_by(*pid, &real)?);
        }
        self.open.extend(self.current.iter().map(|held| (held.pid, held.path.clone())));
        let open = self.open.iter().map(|(_, path)| path.clone()).collect();
        Ok(Some((root.to_owned(), Writing { at, open })))
    }
}

fn wall_time() -> Modified {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (i64::try_from(now.as_secs()).unwrap_or(i64::MAX), now.subsec_nanos())
}

/// The files below `dir` that a process has open for writing, relative to `dir`.
fn written_by(pid: i32, dir: &Path) -> io::Result<Vec<Held>> {
    let entries = match std::fs::read_dir(format!("/proc/{pid}/fd")) {
        Ok(entries) => entries,
        // A process that has ended writes nothing.
        Err(_) if count_running(&[pid]) == 0 => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let written = |link: std::fs::DirEntry| {
        // The permissions of the link are those of the descriptor.
        let is_written = link.metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
        let path = task_paths::opened_below(&link.path(), dir).filter(|_| is_written)?;
        let path = path.strip_prefix(dir).ok()?.to_string_lossy().into_owned();
        Some(Held { pid, path, is_output: link.file_name() == "1" })
    };
    Ok(entries.flatten().filter_map(written).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::process::Command;

    #[test]
    fn written_files_are_those_that_are_open_for_writing_below_the_directory() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("ckpt");
        std::fs::create_dir_all(dir.join("step-5")).unwrap();
        let env = Environ::from_iter([("MUSTER_CHECKPOINT_DIR", dir.display().to_string())]);
        let mut files = WrittenFiles::new(&env);
        let own = [i32::try_from(std::process::id()).unwrap()];
        let mut open = |pids: &[i32]| {
            files.note(pids).unwrap();
            Writing::read(top.path()).unwrap().open
        };
        let create = |path: &str| File::create(dir.join(path)).unwrap();
        let (written, elsewhere) = (create("step-5/model.pt"), File::create(top.path().join("log")).unwrap());
        drop(create("step-4.pt"));
        let read = File::open(dir.join("step-4.pt")).unwrap();
        assert_eq!(open(&own), ["step-5/model.pt"]);
        WrittenFiles::new(&env).note_within(&own, Duration::from_secs(60));
        assert_eq!(Writing::read(top.path()).unwrap().open, ["step-5/model.pt"]);
        drop((written, elsewhere, read));
        assert!(open(&own).is_empty());

        // A process that ended while it was writing cannot complete its file.
        let output = create("step-6.pt");
        let mut writer = Command::new("sleep").arg("1000").stdout(output).spawn().unwrap();
        let pid = [i32::try_from(writer.id()).unwrap()];
        assert_eq!(open(&pid), ["step-6.pt"]);
        writer.kill().unwrap();
        writer.wait().unwrap();
        assert_eq!(open(&own), ["step-6.pt"]);
    }

    #[test]
    fn file_is_interrupted_if_no_survivor_can_finish_it() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("ckpt");
        std::fs::create_dir(&dir).unwrap();
        let held = |(pid, path, is_output): (i32, &str, bool)| {
            File::create(dir.join(path)).unwrap().set_modified(UNIX_EPOCH).unwrap();
            Held { pid, path: path.to_owned(), is_output }
        };
        let current = [
            (1, "handled", false),
            (1, "inherited", false),
            (1, "redirected", true),
            (2, "inherited", false),
            (2, "own", false),
            (2, "redirected", true),
        ];
        let current = current.into_iter().map(held).collect();
        let mut files = WrittenFiles { dir: Some(dir.clone()), current, ..WrittenFiles::default() };
        assert_eq!(files.writers(), [1, 2]);
        files.note_killed(&[2]).unwrap();
        assert_eq!(Writing::interrupted(top.path(), &dir), ["own", "redirected"]);
        // A trap saves one of them again, and a later signal finds nothing open.
        let later = SystemTime::now() + Duration::from_secs(60);
        File::create(dir.join("own")).unwrap().set_modified(later).unwrap();
        files.outdate();
        files.note_killed(&[1]).unwrap();
        assert_eq!(Writing::interrupted(top.path(), &dir), ["redirected"]);
    }
}
