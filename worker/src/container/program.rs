//! The two files between the agent and the first process in a container: what to execute, and how it
//! ended. Both are in the directory of the attempt, or in memory if they have secrets.

use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use muster_model::jobs::cause_kind::CauseKind;
use serde::{Deserialize, Serialize};
use walkdir::WalkDir;

use crate::shim::engine::RECORD;
use crate::shim::protocol::ExitStatus;
use muster_isolation::Account;

/// Maximum size of a record. Its text is from the task, which can write anything.
const RECORD_MAX: u64 = 64 << 10;
/// Maximum number of targets in [`Record::reached`]. Their lines take at most 50 KiB.
const REACHED_MAX: usize = 1_000;

/// What the first process executes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Program and arguments.
    pub argv: Vec<String>,
    /// Variables besides those of the image, which they replace.
    pub env: Vec<(String, String)>,
    pub cwd: String,
    /// The initial CPU affinity. Empty for all CPUs.
    pub cpus: Vec<u32>,
    /// Time that others have to save after a signal has ended the first program, ms.
    pub grace_ms: u64,
    /// Directories that the first process adds to `PATH` and to `LD_LIBRARY_PATH`.
    pub path: Vec<String>,
    pub libraries: Vec<String>,
    /// Whether the container has its own group, which counts OOM kills.
    pub has_group: bool,
    /// The file for the record.
    pub record: PathBuf,
    /// The paths of the promised outputs.
    #[serde(default)]
    pub outputs: Vec<PathBuf>,
    /// The umask. `None` for that of the engine.
    #[serde(default)]
    pub umask: Option<u32>,
    /// Whether the first process waits for its [`super::adoption`].
    #[serde(default)]
    pub needs_adoption: bool,
    /// Whether the image is a file of enroot.
    #[serde(default)]
    pub is_squashed: bool,
}

/// How a program in a container went.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Whether the program was executed.
    pub has_started: bool,
    /// Why it was not.
    pub failure: Option<String>,
    /// The kind of that failure, and the program that is not executable.
    pub kind: Option<(CauseKind, Option<Box<str>>)>,
    /// How it ended. `None` if the container ended before.
    pub status: Option<ExitStatus>,
    /// The kernel killed a process because of the memory limit.
    pub oom: bool,
    /// Largest process in bytes, and CPU time in microseconds.
    pub usage: Option<(u64, u64)>,
    /// The outputs that are not in the directory of the attempt, each with its identity in the container.
    pub linked: Vec<(PathBuf, String)>,
    /// The identities of what the links within its outputs lead to, outside the directory of the attempt.
    pub reached: Vec<String>,
    /// The programs that still wrote an output after its end.
    pub background: Option<String>,
}

/// Device and inode of the file that a path leads to. A file has the same ones in a mount.
fn identity(path: &Path) -> String {
    std::fs::metadata(path)
        .map_or_else(|_| "none".to_owned(), |file| format!("{}:{}", file.dev(), file.ino()))
}

impl Program {
    /// Writes the program to `file`, which only the user of the attempt can read, and creates its empty
    /// record.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn write(&self, file: &Path, account: Option<&Account>) -> io::Result<()> {
        let text = serde_json::to_vec(self).map_err(io::Error::other)?;
        for (path, text, mode) in [(file, text.as_slice(), 0o400), (self.record.as_path(), &[][..], 0o600)] {
            // A repeated launch cannot write to a file of another user.
            match std::fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let made = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
            made?.write_all(text)?;
            if let Some(account) = account {
                chown(path, Some(account.uid), Some(account.gid))?;
            }
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
        }
        Ok(())
    }

    /// Reads what [`Program::write`] has written.
    ///
    /// # Errors
    /// The file cannot be read, or has another format.
    pub fn read(file: &Path) -> io::Result<Self> {
        serde_json::from_slice(&std::fs::read(file)?).map_err(io::Error::other)
    }
}

impl Record {
    /// The lines that the first process writes. A later line never changes an earlier one.
    pub const STARTED: &str = "started";
    pub const OOM: &str = "oom";

    /// The line for the end of the program.
    #[must_use]
    pub fn ended(status: ExitStatus) -> String {
        match status {
            ExitStatus::Code(code) => format!("exit {code}"),
            ExitStatus::Signal(signal) => format!("signal {signal}"),
        }
    }

    /// The lines for the outputs whose links lead out of the directory of the attempt, or nowhere.
    #[must_use]
    pub fn links(program: &Program) -> Vec<String> {
        let own = program.record.parent().and_then(|dir| dir.canonicalize().ok());
        let is_own = |path: &Path| {
            let is_in =
                |real: &Path, own: &Path| muster_host::task_paths::on_worker(real, own).starts_with(own);
            path.canonicalize().is_ok_and(|real| own.as_ref().is_some_and(|own| is_in(&real, own)))
        };
        let linked = program.outputs.iter().filter(|path| !is_own(path.as_path()));
        let linked =
            linked.map(|path| format!("linked {} {}", identity(path), path.display()).replace('\n', " "));
        // Changed files have no links to other places.
        let named =
            program.outputs.iter().filter(|path| !path.as_os_str().as_encoded_bytes().ends_with(b"/."));
        let entries = named.flat_map(|path| WalkDir::new(path).min_depth(1)).flatten();
        let inner =
            entries.filter(|entry| entry.path_is_symlink() && !is_own(entry.path())).take(REACHED_MAX);
        linked.chain(inner.map(|link| format!("reached {}", identity(link.path())))).collect()
    }

    /// Whether a link within an output has led to this file of the machine in the container too.
    #[must_use]
    pub fn has_reached(&self, file: &Path) -> bool {
        self.reached.contains(&identity(file))
    }

    /// Whether the path of an output leads to another file on the machine than in the container.
    #[must_use]
    pub fn differs(&self, output: &Path) -> bool {
        self.linked.iter().any(|(path, seen)| path.as_path() == output && *seen != identity(output))
    }

    /// The record of the attempt in `dir`. `None` if it has none, so it has no container.
    #[must_use]
    pub fn of(dir: &Path) -> Option<Self> {
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = std::fs::OpenOptions::new().read(true).custom_flags(flags).open(dir.join(RECORD)).ok()?;
        let mut text = Vec::new();
        file.take(RECORD_MAX).read_to_end(&mut text).ok()?;
        Some(Self::parse(&String::from_utf8_lossy(&text)))
    }

    fn parse(text: &str) -> Self {
        let mut record = Self::default();
        for line in text.lines() {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                Self::STARTED => record.has_started = true,
                Self::OOM => record.oom = true,
                "missing" => record.kind = Some((CauseKind::Program, None)),
                "denied" => record.kind = Some((CauseKind::NotExecutable, Some(rest.into()))),
                "background" => record.background = Some(rest.to_owned()),
                "reached" => record.reached.push(rest.to_owned()),
                "failed" => record.failure = Some(rest.to_owned()),
                "exit" => record.status = rest.parse().ok().map(ExitStatus::Code),
                "signal" => record.status = rest.parse().ok().map(ExitStatus::Signal),
                "linked" => {
                    if let Some((seen, path)) = rest.split_once(' ') {
                        record.linked.push((PathBuf::from(path), seen.to_owned()));
                    }
                }
                "usage" => {
                    let numbers = rest.split_once(' ');
                    record.usage =
                        numbers.and_then(|(rss, cpu)| Some((rss.parse().ok()?, cpu.parse().ok()?)));
                }
                _ => {}
            }
        }
        record
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::engine::PROGRAM;

    #[test]
    fn program_of_a_container_is_private() {
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join(PROGRAM);
        let program = Program {
            argv: vec!["echo".into(), "two\nlines".into()],
            env: vec![("KEY".into(), "-----BEGIN\n".into())],
            record: top.path().join(RECORD),
            ..Program::default()
        };
        for _ in 0..2 {
            program.write(&file, None).unwrap();
        }
        assert_eq!(Program::read(&file).unwrap(), program);
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o400);
        assert_eq!(Record::of(top.path()), Some(Record::default()));
        assert_eq!(Record::of(&top.path().join("other")), None);
    }

    #[test]
    fn record_of_a_container_tells_how_its_program_ended() {
        let ended = Record::ended(ExitStatus::Code(3));
        let record = Record::parse(&format!("started\n{ended}\nusage 4096 7\noom\n"));
        let expected = Record {
            has_started: true,
            status: Some(ExitStatus::Code(3)),
            oom: true,
            usage: Some((4096, 7)),
            failure: None,
            kind: None,
            linked: Vec::new(),
            reached: Vec::new(),
            background: None,
        };
        assert_eq!(record, expected);
        assert_eq!(Record::parse(&Record::ended(ExitStatus::Signal(9))).status, Some(ExitStatus::Signal(9)));
        assert_eq!(Record::parse("failed no such program\n").failure.as_deref(), Some("no such program"));
        assert_eq!(Record::parse("exit x\n\u{fffd}\nusage 1"), Record::default());
    }
}
