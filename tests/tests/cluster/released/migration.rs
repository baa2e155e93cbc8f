//! The migration of released data to the tagged format, with a fault at each step.

use super::{DataCopy, V0_2, WITHIN, check_dev_data, restored, start_new_workers};
use muster_failpoint::{Place, Point, VARIABLE};
use muster_tests::{CLUSTER_VERSION, free_port, until};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Child;

/// With this limit, every disk is full.
const FULL: [&str; 2] = ["--disk-full-at", "1"];
const MIGRATED: &str = "all rows have the newest format";

/// Members by their position. The copy ends their processes.
struct Members {
    copy: DataCopy,
    addresses: [String; 3],
    running: [Option<Child>; 3],
}

impl Members {
    fn kill(&mut self, at: usize) {
        if let Some(mut process) = self.running[at].take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    fn restart(&mut self, at: usize, more: &[&str], env: &[(&str, &str)]) {
        self.kill(at);
        let data = self.copy.path(&format!("c{}", at + 1));
        let (args, log) =
            (["coordinator", "--data-dir", &data, "--listen", &self.addresses[at]], format!("{data}.log"));
        std::fs::write(&log, "").unwrap();
        self.running[at] = Some(self.copy.cli.daemon_with(&[&args, more].concat(), Path::new(&log), env));
    }

    fn first_dies_at(&mut self, point: Point) {
        self.restart(0, &[], &[(VARIABLE, &format!("{}=abort", point.name()))]);
        let process = self.running[0].as_mut().unwrap();
        let ended =
            until(point.name(), WITHIN, || process.try_wait().unwrap().ok_or_else(|| self.copy.logs()));
        assert_eq!(ended.signal(), Some(9), "{}", self.copy.logs());
    }

    /// What follows these words in the log of a member since its start.
    fn logged(&self, at: usize, words: &str) -> Result<String, String> {
        let log = std::fs::read_to_string(self.copy.path(&format!("c{}.log", at + 1))).unwrap();
        log.lines().find_map(|line| Some(line.split_once(words)?.1.to_owned())).ok_or(log)
    }

    fn wait_voters(&self, count: usize) {
        until(&format!("{count} voters with cluster version {CLUSTER_VERSION}"), WITHIN, || {
            let status = self.copy.cli.json(&["cluster", "status"])?;
            let is_so = muster_tests::cluster::voters(&status) == count
                && status["cluster_version"] == CLUSTER_VERSION;
            is_so.then_some(()).ok_or_else(|| status.to_string() + &self.copy.logs())
        });
    }

    fn migrated(&self) -> Option<String> {
        (0..3).find_map(|at| self.logged(at, MIGRATED).ok())
    }
}

#[test]
fn migration_survives_kills_full_disks_snapshots_and_backups() {
    let (copy, first) = restored(&V0_2, &V0_2.file("backup.muster"), None);
    let other = || format!("127.0.0.1:{}", free_port());
    let mut all = Members { copy, addresses: [first.clone(), other(), other()], running: [None, None, None] };
    let points: Vec<Point> = Point::of(Place::Migration).collect();
    let (of_version, of_rows) = points.split_at(2);
    of_version.iter().for_each(|point| all.first_dies_at(*point));

    // Full disks keep the rows in both formats. A restored member has no old log, so it sends snapshots.
    all.restart(0, &FULL, &[]);
    all.wait_voters(1);
    let (marker, status) =
        (all.copy.path("store/.muster-store"), all.copy.cli.json(&["cluster", "status"]).unwrap());
    until("the takeover of the store", WITHIN, || {
        let text = std::fs::read_to_string(&marker).unwrap_or_default();
        text.contains(status["cluster_id"].as_str().unwrap()).then_some(()).ok_or(text)
    });
    for at in [1, 2] {
        all.restart(at, &[&FULL[..], &["--join", &first]].concat(), &[]);
        all.wait_voters(at + 1);
    }
    let backup = all.copy.path("middle.backup");
    let _ = all.copy.cli.run(&["cluster", "backup", &backup]).ok();
    assert_eq!(all.migrated(), None);

    // With space on a majority, a new leader continues.
    all.kill(0);
    all.restart(1, &[], &[]);
    of_rows.iter().for_each(|point| all.first_dies_at(*point));
    [0, 2].into_iter().for_each(|at| all.restart(at, &[], &[]));
    until(MIGRATED, WITHIN, || all.migrated().ok_or_else(|| all.copy.logs()));

    // A member logs its position and its digest when it starts.
    until("equal digests", WITHIN, || {
        all.wait_voters(3);
        (0..3).for_each(|at| all.kill(at));
        (0..3).for_each(|at| all.restart(at, &[], &[]));
        let read = [0, 1, 2].map(|at| until("a start", WITHIN, || all.logged(at, "state read")));
        let left = until(MIGRATED, WITHIN, || all.migrated().ok_or_else(|| all.copy.logs()));
        assert!(left.contains("rows=0"), "{left}");
        read.iter().all(|one| one.contains("digest") && *one == read[0]).then_some(()).ok_or(read.join("\n"))
    });
    start_new_workers(&mut all.copy, &first);
    check_dev_data(&V0_2, &all.copy);

    let (mut copy, address) = restored(&V0_2, Path::new(&backup), Some(&marker));
    drop(all);
    copy.start("c1", &["coordinator", "--data-dir", &copy.path("c1"), "--listen", &address]);
    start_new_workers(&mut copy, &address);
    check_dev_data(&V0_2, &copy);
}
