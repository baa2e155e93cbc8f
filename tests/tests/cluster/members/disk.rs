//! Disk failures with real processes on real file systems: full disks, a failing fsync, damaged
//! files. Tests that need root or a loop device print this and skip if they have none.

use crate::scaled;
use muster_tests::{Cli, Cluster, Http, free_port, until};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);

/// A mounted file system. It is removed with the test.
pub(crate) struct Mount(PathBuf);

impl Mount {
    /// Mounts a tmpfs of `mib` MiB. `None` if the test may not mount.
    pub(crate) fn tmpfs(at: &Path, mib: u32) -> Option<Self> {
        std::fs::create_dir_all(at).expect("make");
        let size = format!("size={mib}m");
        mounted(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "muster-test"]).arg(at), at)
    }

    /// Mounts an ext4 file system in a file, on a loop device, with these options of `mkfs`. `None` if
    /// this is not possible.
    pub(crate) fn ext4(file: &Path, at: &Path, mib: u64, options: &[&str]) -> Option<Self> {
        std::fs::create_dir_all(at).expect("make");
        std::fs::File::create(file).and_then(|file| file.set_len(mib << 20)).expect("a file");
        let made = Command::new("mkfs.ext4").args(["-q", "-m", "0"]).args(options).arg(file).output();
        if !made.is_ok_and(|made| made.status.success()) {
            muster_tests::skip("there is no mkfs.ext4 here (e2fsprogs)");
            return None;
        }
        mounted(Command::new("mount").args(["-o", "loop"]).arg(file).arg(at), at)
    }
}

fn mounted(mount: &mut Command, at: &Path) -> Option<Mount> {
    match mount.output() {
        Ok(done) if done.status.success() => Some(Mount(at.to_owned())),
        Ok(done) => {
            muster_tests::skip(format_args!(
                "cannot mount (not root?): {}",
                String::from_utf8_lossy(&done.stderr).trim()
            ));
            None
        }
        Err(error) => {
            muster_tests::skip(format_args!("there is no mount(8) here: {error}"));
            None
        }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Fills the disk until only `left` bytes are free.
pub(crate) fn fill(dir: &Path, left: u64) -> PathBuf {
    let path = dir.join("filler");
    let mut file = std::fs::File::create(&path).expect("a file");
    let mut written = 0;
    for block in [1 << 20, 1 << 12, 1] {
        while file.write_all(&vec![7; block]).is_ok() {
            written += block as u64;
        }
    }
    // A failed write may have written a part.
    let length = file.metadata().expect("metadata").len().max(written);
    file.set_len(length.saturating_sub(left)).expect("shorter");
    path
}

struct Member {
    cli: Cli,
    args: Vec<String>,
    log: PathBuf,
    process: Child,
}

impl Member {
    /// Starts a cluster of one member with the data directory `data`.
    fn start(dir: &Path, data: &Path, env: &[(&str, &str)]) -> Self {
        let cli = Cli { config_dir: dir.join("config") };
        let listen = format!("127.0.0.1:{}", free_port());
        let store = format!("file://{}", dir.join("store").display());
        let data = data.display().to_string();
        let args = [
            "coordinator",
            "--data-dir",
            &data,
            "--listen",
            &listen,
            "--bootstrap",
            "--store-url",
            &store,
            "--ballast",
            "8MiB",
        ];
        let args: Vec<String> = args.map(str::to_owned).to_vec();
        let log = dir.join("member.log");
        let process = cli.daemon_with(&args, &log, env);
        Self { cli, args, log, process }
    }

    fn ready(&self) {
        until("the member", SOON, || {
            self.cli.json(&["cluster", "status"]).and_then(|doc| {
                doc["leader"].is_u64().then_some(()).ok_or_else(|| format!("{doc} {}", self.text()))
            })
        });
    }

    fn text(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn submit(&self, file: &Path, request: &str) -> muster_tests::Ran {
        self.cli.run(&["submit", &file.display().to_string(), "--request-id", request])
    }

    fn again(&mut self) {
        self.process = self.cli.daemon(&self.args, &self.log);
        self.ready();
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn job(dir: &Path) -> PathBuf {
    let path = dir.join("job.yaml");
    std::fs::write(&path, "name: j\ntasks: {t: {run: 'true'}}\n").expect("write");
    path
}

#[test]
fn full_disk_refuses_only_jobs_and_recovers_without_help() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().expect("dir");
    let Some(disk) = Mount::tmpfs(&dir.path().join("disk"), 128) else { return };
    let member = Member::start(dir.path(), &disk.0.join("c"), &[]);
    member.ready();
    let file = job(dir.path());
    assert_eq!(member.submit(&file, "r1").ok(), "1\n");
    let mut jobs = 1;
    for round in 0..scaled(1, 10) {
        let filler = fill(&disk.0, 1 << 20);
        let refused = until("a refusal", SOON, || {
            let ran = member.submit(&file, &format!("full{round}-{jobs}"));
            jobs += u64::from(ran.code == Some(0));
            if ran.code == Some(0) { Err(ran) } else { Ok(ran) }
        });
        assert_eq!(refused.code, Some(1), "{}", refused.stderr);
        for word in ["error:", "disk of member 1 is full", "% of 128 MiB", "hint:"] {
            assert!(refused.stderr.contains(word), "{word:?} is not in {}", refused.stderr);
        }
        let json = member.cli.run(&["submit", &file.display().to_string(), "--output", "json"]);
        assert!((json.stdout + &json.stderr).contains("DISK_FULL"));
        // The ballast is reserved space for essential writes.
        until("the release of the ballast", SOON, || {
            let length = std::fs::metadata(disk.0.join("c/ballast")).expect("ballast").len();
            if length == 0 { Ok(()) } else { Err(length) }
        });
        let cancelled = member.cli.run(&["cancel", "1"]);
        assert!([Some(0), Some(1)].contains(&cancelled.code), "{}", cancelled.stderr);
        assert!(!cancelled.stderr.contains("full"), "{}", cancelled.stderr);
        assert_eq!(
            member.cli.json(&["ps"]).expect("reads work")["jobs"].as_array().map(Vec::len),
            Some(jobs as usize)
        );
        std::fs::remove_file(filler).expect("remove");
        let id = until("new jobs to be accepted", Duration::from_secs(10), || {
            let ran = member.submit(&file, &format!("again{round}"));
            ran.stdout.trim().parse::<u64>().map_err(|_| ran.stderr)
        });
        jobs += 1;
        assert_eq!(id, jobs);
        until("the complete ballast", SOON, || {
            let length = std::fs::metadata(disk.0.join("c/ballast")).expect("ballast").len();
            if length > 0 { Ok(()) } else { Err(length) }
        });
    }
}

#[test]
fn full_disk_of_the_leader_moves_the_leadership_and_jobs_are_accepted() {
    let mut cluster = Cluster::start(2, 0, &[]);
    let Some(disk) = Mount::tmpfs(&cluster.dir.path().join("c3"), 128) else { return };
    let third = cluster.join_member(None, &[]);
    cluster.wait_voters(&[1, 2, 3]);
    until("the leadership of member 3", SOON, || {
        let moved = cluster.cli.run(&["cluster", "transfer-leader", "3"]);
        let (leader, _) = cluster.leader();
        (leader == third).then_some(()).ok_or(moved.stderr)
    });
    let file = job(cluster.dir.path()).display().to_string();
    let _filler = fill(&disk.0, 1 << 20);
    // None of these is rejected, also while the leadership moves.
    until("another leader", SOON, || {
        let _ = cluster.submit(&file);
        let (leader, _) = cluster.leader();
        (leader != third).then_some(()).ok_or_else(|| cluster.logs())
    });
    let _ = cluster.submit(&file);
    let get = |at: usize, path: &str| {
        let bearer = format!("Bearer {}", cluster.user_token());
        let call = Http::new(&cluster.member_address(at), "GET", path).header("authorization", &bearer);
        call.send().text()
    };
    let ready = get(third, "/readyz");
    assert!(ready.starts_with("ready\nthe disk of member 3 is full: "), "{ready}");
    let (leader, _) = cluster.leader();
    let metrics = get(leader, "/metrics");
    assert!(metrics.contains("\nmuster_accepting_jobs 1\n"), "{metrics}");
    assert!(get(third, "/metrics").contains("\nmuster_disk_free_bytes "));
}

#[test]
fn full_disk_at_startup_stops_a_member_without_damage() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().expect("dir");
    let Some(disk) = Mount::ext4(&dir.path().join("image"), &dir.path().join("disk"), 96, &[]) else {
        return;
    };
    let mut member = Member::start(dir.path(), &disk.0.join("c"), &[]);
    member.ready();
    let file = job(dir.path());
    assert_eq!(member.submit(&file, "r1").ok(), "1\n");
    member.process.kill().expect("kill");
    member.process.wait().expect("reap");
    // Removes the reserved space too.
    std::fs::remove_file(disk.0.join("c/ballast")).expect("remove");
    let filler = fill(&disk.0, 0);
    member.process = member.cli.daemon(&member.args, &member.log);
    let status = until("its end", SOON, || member.process.try_wait().expect("wait").ok_or("it runs"));
    let text = member.text();
    assert_eq!(status.code(), Some(1), "{text}");
    assert!(text.contains("No space left") && text.contains("has space"), "{text}");
    assert!(!text.contains("must not vote again"), "a full disk is no damage: {text}");
    std::fs::remove_file(filler).expect("remove");
    member.again();
    assert_eq!(member.submit(&file, "r1").ok(), "1\n");
    assert_eq!(member.submit(&file, "r2").ok(), "2\n");
}

/// A preloaded library in which fsync and fdatasync fail while a file exists.
const FAILING_SYNC: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>
static int failing(void) { const char *flag = getenv("MUSTER_TEST_EIO"); return flag && access(flag, F_OK) == 0; }
int fsync(int fd) { if (failing()) { errno = EIO; return -1; } return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(fd); }
int fdatasync(int fd) { if (failing()) { errno = EIO; return -1; } return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(fd); }
"#;

#[test]
fn fsync_failure_stops_the_member_before_it_acknowledges_anything() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().expect("dir");
    let (source, library) = (dir.path().join("eio.c"), dir.path().join("eio.so"));
    std::fs::write(&source, FAILING_SYNC).expect("write");
    let compiled =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).arg("-ldl").output();
    if !compiled.is_ok_and(|compiled| compiled.status.success()) {
        muster_tests::skip("there is no C compiler here (cc)");
        return;
    }
    let flag = dir.path().join("fail").display().to_string();
    let file = job(dir.path());
    for round in 0..scaled(2, 50) {
        let _ = std::fs::remove_file(&flag);
        let env = [("LD_PRELOAD", &*library.display().to_string()), ("MUSTER_TEST_EIO", &flag)]
            .map(|(k, v)| (k, v.to_owned()));
        let env: Vec<(&str, &str)> = env.iter().map(|(k, v)| (*k, v.as_str())).collect();
        let mut member = Member::start(dir.path(), &dir.path().join("c"), &env);
        member.ready();
        let first = member.submit(&file, &format!("a{round}")).ok();
        std::fs::write(&flag, "").expect("write");
        let after = member.submit(&file, &format!("b{round}"));
        assert_ne!(after.code, Some(0), "acknowledged after a failed fsync");
        let status = until("its end", SOON, || member.process.try_wait().expect("wait").ok_or("it runs"));
        let text = member.text();
        assert!(status.code().is_some_and(|code| code != 0), "{status}: {text}");
        assert!(text.contains("storage failed"), "{text}");
        std::fs::remove_file(&flag).expect("remove");
        member.again();
        assert_eq!(
            member.submit(&file, &format!("a{round}")).ok(),
            first,
            "what was acknowledged before is there"
        );
        member.process.kill().expect("kill");
        member.process.wait().expect("reap");
    }
}

#[test]
fn damaged_member_is_excluded_and_names_the_recovery_if_all_are_damaged() {
    let mut cluster = Cluster::start(3, 0, &[]);
    let file = cluster.file("j.yaml", "name: j\ntasks: {t: {run: 'true'}}\n");
    assert_eq!(cluster.submit(&file), 1);
    let (leader, _) = cluster.leader();
    cluster.kill_member(leader);
    let logs = |cluster: &Cluster, at: usize| cluster.dir.path().join(format!("c{}/log", at + 1));
    std::fs::remove_file(logs(&cluster, leader).join("CURRENT")).expect("remove");
    cluster.restart_member(leader);
    let status = until("its refusal", SOON, || cluster.member_ended(leader).ok_or_else(|| cluster.logs()));
    assert_eq!(status.code(), Some(1), "{}", cluster.logs());
    let text = std::fs::read_to_string(cluster.dir.path().join(format!("c{}.log", leader + 1))).expect("log");
    for word in
        ["log/CURRENT is missing", "muster cluster restore FILE --data-dir DIR", "join as a new member"]
    {
        assert!(text.contains(word), "{word:?} is not in {text}");
    }
    // The other members continue without it and lose nothing.
    assert_eq!(cluster.submit(&file), 2);
    for at in (0..3).filter(|at| *at != leader) {
        cluster.kill_member(at);
        let manifest =
            std::fs::read_dir(logs(&cluster, at)).expect("list").flatten().map(|entry| entry.path());
        let manifest = manifest
            .into_iter()
            .find(|path| path.to_string_lossy().contains("MANIFEST-"))
            .expect("a manifest");
        let mut bytes = std::fs::read(&manifest).expect("read");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0x10;
        std::fs::write(&manifest, bytes).expect("write");
        cluster.restart_member(at);
        let status = until("its refusal", SOON, || cluster.member_ended(at).ok_or_else(|| cluster.logs()));
        assert_eq!(status.code(), Some(1), "{}", cluster.logs());
        let text = std::fs::read_to_string(cluster.dir.path().join(format!("c{}.log", at + 1))).expect("log");
        for word in ["/log", "muster cluster restore FILE --data-dir DIR"] {
            assert!(text.contains(word), "{word:?} is not in {text}");
        }
    }
}

#[test]
fn full_worker_disk_keeps_new_tasks_waiting_until_it_has_space() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let Some(disk) = Mount::tmpfs(&cluster.dir.path().join("w1"), 32) else { return };
    let free = || {
        nix::sys::statvfs::statvfs(&disk.0)
            .map(|d| d.blocks_available() * d.fragment_size())
            .expect("statvfs")
    };
    cluster.add_worker("w1", &[]);
    cluster.wait_workers(1);
    let empty = free();
    // The task fills its scratch directory, which is a failure of the task.
    let ran = cluster.cli.run(&["run", "--", "sh", "-c", "cat /dev/zero > big"]);
    assert_eq!(ran.code, Some(1), "{}", ran.stderr);
    until("its scratch directory to go", SOON, || {
        let left = free();
        if left + (4 << 20) > empty { Ok(()) } else { Err(left) }
    });
    // Nothing is placed on a full disk, and the commands name it.
    let filler = fill(&disk.0, 0);
    until("the state of the worker", SOON, || {
        let doc = cluster.cli.json(&["workers"])?;
        if doc["workers"][0]["disk_full"] == true { Ok(()) } else { Err(doc.to_string()) }
    });
    std::fs::create_dir(cluster.dir.path().join("wd")).expect("make");
    std::fs::write(cluster.dir.path().join("wd/large"), vec![7; 1 << 20]).expect("write");
    let file = cluster.file("wd/t.yaml", "name: t\nworkdir: .\ntasks: {t: {run: 'echo hi'}}\n");
    let id = cluster.submit(&file);
    until("the reason of its wait", SOON, || {
        let explained = cluster.cli.run(&["explain", &id.to_string()]).stdout;
        if explained.contains("the disk of the worker is full") { Ok(()) } else { Err(explained) }
    });
    until("the full disk in the check", SOON, || {
        let checked = cluster.cli.run(&["cluster", "check"]);
        let is_named = checked.stderr.contains("the disk of worker w1 is full") && checked.code == Some(4);
        if is_named { Ok(()) } else { Err(checked.stdout + &checked.stderr) }
    });
    let events = cluster.cli.run(&["events"]).ok();
    assert!(events.contains("the disk of worker w1 is full"), "{events}");
    // The task starts when space is free.
    std::fs::remove_file(filler).expect("remove");
    let doc = cluster.finished(id, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
}

#[test]
fn full_worker_disk_does_not_prevent_a_restart_of_the_agent() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let Some(disk) = Mount::tmpfs(&cluster.dir.path().join("w1"), 64) else { return };
    cluster.add_worker("w1", &[]);
    cluster.wait_workers(1);
    let (started, go) = (cluster.dir.path().join("started"), cluster.dir.path().join("go"));
    let run =
        format!("touch {}; until [ -e {} ]; do sleep 0.1; done; echo after", started.display(), go.display());
    let file = cluster.file("j.yaml", &format!("name: j\ntasks: {{t: {{run: '{run}'}}}}\n"));
    let id = cluster.submit(&file);
    until("its start", SOON, || if started.exists() { Ok(()) } else { Err(cluster.logs()) });
    // The space is held by an attempt that is over and whose files are still there.
    let left = disk.0.join("attempts/999999/scratch");
    std::fs::create_dir_all(&left).expect("make");
    fill(&left, 0);
    cluster.kill_agent("w1");
    cluster.revive_worker("w1");
    // The running task and its output survive.
    std::fs::write(&go, "").expect("write");
    let doc = cluster.finished(id, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!(doc["tasks"][0]["attempts"].as_array().map(Vec::len), Some(1), "{doc:#}");
    assert_eq!(cluster.cli.run(&["logs", &id.to_string()]).ok(), "after\n");
    // The space is free again, so new tasks start.
    let ran = cluster.cli.run(&["run", "--", "echo", "hi"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(0), "hi\n"), "{}{}", ran.stderr, cluster.logs());
    assert!(!left.exists());
}

#[test]
fn disk_offer_of_a_worker_that_started_on_a_full_disk_follows_the_free_space() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let Some(disk) = Mount::tmpfs(&cluster.dir.path().join("w1"), 64) else { return };
    cluster.add_worker("w1", &[]);
    cluster.wait_workers(1);
    cluster.kill_agent("w1");
    let filler = fill(&disk.0, 0);
    cluster.start_worker("w1");
    let offered = |what: &str, is_right: fn(u64) -> bool| {
        until(what, SOON, || {
            let doc = cluster.cli.json(&["workers"])?;
            let offered = doc["workers"][0]["disk"].as_u64();
            if offered.is_some_and(is_right) { Ok(()) } else { Err(doc.to_string()) }
        });
    };
    offered("a small offer", |disk| disk < 10 << 20);
    std::fs::remove_file(filler).expect("remove");
    offered("a large offer", |disk| disk > 10 << 20);
    let file = cluster.file("j.yaml", "name: j\ntasks: {t: {resources: {disk: 10MiB}, run: 'true'}}\n");
    let doc = cluster.finished(cluster.submit(&file), SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
}
