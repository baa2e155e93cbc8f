//! Two shims for one path: a directory that was deleted and created again, a deleted socket, and a
//! shim that ends while the next one starts.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::{exe, serving_pid, signal, until};
use muster_isolation::cgroup::Kind;
use muster_worker::shim::{READY, lock, socket};
use rustix::fs::{FlockOperation, flock};

/// Starts a shim that no agent uses, and that would wait for one for longer than a test lasts.
fn start(dir: &Path, kind: Kind) -> Child {
    Command::new(exe())
        .args(["shim", "--cgroup", kind.name(), "--idle-ms", "600000", "--dir"])
        .arg(dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Waits until the shim listens or has failed, and returns what it printed.
fn printed(shim: &mut Child) -> (String, String) {
    let (mut stdout, mut stderr) = (String::new(), String::new());
    shim.stdout.take().unwrap().read_to_string(&mut stdout).unwrap();
    shim.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    (stdout, stderr)
}

fn listening(dir: &Path, kind: Kind) -> Child {
    let mut shim = start(dir, kind);
    assert_eq!(printed(&mut shim), (READY.to_owned(), String::new()));
    shim
}

async fn ended(mut shim: Child) {
    until("the shim to end", || shim.try_wait().unwrap()).await;
}

async fn end(shim: Child) {
    signal(shim.id() as i32, libc::SIGTERM);
    ended(shim).await;
}

/// An operator removes a worker, deletes its directory, and starts a new worker there.
pub async fn the_shim_of_a_deleted_directory_ends_and_leaves_the_next_one_alone(kind: Kind) {
    let top = tempfile::tempdir().unwrap();
    let dir = top.path().join("worker");
    std::fs::create_dir(&dir).unwrap();
    let old = listening(&dir, kind);
    // The old shim ends after the new one has started.
    signal(old.id() as i32, libc::SIGSTOP);
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::create_dir(&dir).unwrap();
    let new = listening(&dir, kind);
    signal(old.id() as i32, libc::SIGCONT);
    ended(old).await;
    assert_eq!(serving_pid(&dir), new.id() as i32);
    end(new).await;
}

pub async fn a_shim_restores_its_deleted_socket(kind: Kind) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let shim = listening(dir, kind);
    std::fs::remove_file(dir.join(socket::NAME)).unwrap();
    // The agent starts a shim if it finds no socket, and then connects to the one that serves.
    let mut second = start(dir, kind);
    let (stdout, stderr) = printed(&mut second);
    assert_eq!(stdout, "");
    assert!(stderr.contains("another shim already serves"), "{stderr}");
    ended(second).await;
    assert_eq!(serving_pid(dir), shim.id() as i32);
    end(shim).await;
}

pub async fn a_new_shim_waits_for_one_that_ends(kind: Kind) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    // A shim that has removed its socket holds its lock until the process ends.
    let ending = std::fs::File::create(dir.join(lock::NAME)).unwrap();
    flock(&ending, FlockOperation::NonBlockingLockExclusive).unwrap();
    let mut shim = start(dir, kind);
    let files = format!("/proc/{}/fd", shim.id());
    until("the shim to open the lock", || {
        let files = std::fs::read_dir(&files).ok()?.flatten();
        files.filter_map(|file| std::fs::read_link(file.path()).ok()).find(|file| file.ends_with(lock::NAME))
    })
    .await;
    drop(ending);
    assert_eq!(printed(&mut shim), (READY.to_owned(), String::new()));
    end(shim).await;
}
