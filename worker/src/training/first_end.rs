//! Notices which of several processes of a rank ends first. A killed one prints nothing, and its launcher may
//! fail before it reports the kill. Its neighbours then show only lost connections.

use muster_format::{Reader, Stored, Writer};
use muster_host::clock::wall_ms;
use muster_host::processes::stat;
use muster_model::training::evidence::ProcessName;
use muster_proto::supervise;
use muster_stacks::roster::Member;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The file in the directory of an attempt with several processes. It is empty until one of them has ended.
pub(crate) const FIRST_END_FILE: &str = "first-end";
const EVERY: Duration = Duration::from_millis(100);
const BYTES_MAX: u64 = 256;

/// A process that ended while the others of its rank lived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub(super) struct FirstEnd {
    pub process: ProcessName,
    /// Wall clock, ms.
    pub at: u64,
    /// Whether a signal killed it. If not, it had started the others, and the rank ends as it did.
    pub is_killed: bool,
}

impl FirstEnd {
    pub fn read(root: &Path) -> Option<Self> {
        let file = super::vitals::open(&root.join(FIRST_END_FILE), File::options().read(true))?;
        let mut bytes = Vec::new();
        file.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
        if bytes.is_empty() { None } else { Reader::whole(&bytes).ok() }
    }

    /// Whether the rank with this directory has had several processes.
    pub fn is_watched(root: &Path) -> bool {
        root.join(FIRST_END_FILE).exists()
    }

    /// After an error, the logs alone decide.
    fn write(&self, root: &Path) {
        if let Some(mut file) = created(root)
            && file.metadata().is_ok_and(|it| it.len() == 0)
        {
            let _ = file.write_all(&Writer::append(Vec::new(), self));
        }
    }
}

fn created(root: &Path) -> Option<File> {
    let path = root.join(FIRST_END_FILE);
    super::vitals::open(&path, File::options().write(true).create(true).truncate(false).mode(0o600))
}

#[derive(Debug)]
struct Watched {
    members: Vec<Member>,
    root: PathBuf,
}

/// Its thread ends with the first of the processes, or with this value.
#[derive(Debug, Default)]
pub(super) struct EndWatch(Option<Arc<Watched>>);

impl EndWatch {
    pub fn follow(&mut self, members: &[Member], root: &Path) {
        // Fewer members mean that one has ended, which the thread may not have seen yet.
        let is_known =
            |one: &Member| self.0.as_ref().is_some_and(|it| it.members.iter().any(|it| it.pid == one.pid));
        if members.len() < 2 || members.iter().all(is_known) {
            return;
        }
        drop(created(root));
        let watched = Arc::new(Watched { members: members.to_vec(), root: root.to_owned() });
        let weak = Arc::downgrade(&watched);
        // Without the thread, the logs alone decide.
        let _ = std::thread::Builder::new()
            .name("first-end".into())
            .spawn(supervise::restarting_thread("first_end", move || watch(&weak)));
        self.0 = Some(watched);
    }
}

fn watch(weak: &Weak<Watched>) {
    while let Some(watched) = weak.upgrade() {
        let ended: Vec<(&Member, Life)> = watched
            .members
            .iter()
            .map(|it| (it, life(it.pid)))
            .filter(|(_, life)| *life != Life::Lives)
            .collect();
        if let [(member, life)] = ended[..]
            && (life == Life::Killed || member.leads)
        {
            FirstEnd { process: member.name, at: wall_ms(), is_killed: life == Life::Killed }
                .write(&watched.root);
        }
        if !ended.is_empty() {
            return;
        }
        std::thread::sleep(EVERY);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    Lives,
    Killed,
    /// In another way, or its parent has taken its status.
    Ended,
}

fn life(pid: u32) -> Life {
    let Some(stat) = stat(pid) else { return Life::Ended };
    let signal = stat.exit_code.map(|status| status & 0x7f);
    match (stat.state, signal) {
        ('Z', Some(libc::SIGKILL | libc::SIGSEGV | libc::SIGBUS)) => Life::Killed,
        ('Z' | 'X', _) => Life::Ended,
        _ => Life::Lives,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_end_sees_the_signal_of_a_child_that_nobody_has_waited_for() {
        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let before = life(child.id());
        child.kill().unwrap();
        while life(child.id()) == Life::Lives {
            std::thread::yield_now();
        }
        let after = life(child.id());
        child.wait().unwrap();
        assert_eq!([before, after], [Life::Lives, Life::Killed]);
    }
}
