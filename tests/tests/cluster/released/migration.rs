//! The steps from released data to the current cluster version, with a fault at each one.

use super::members::Members;
use super::{V0_2, V0_6, WITHIN, check_dev_data, restored, start_new_workers};
use muster_failpoint::Point;
use muster_tests::until;
use std::path::Path;

/// With this limit, every disk is full.
const FULL: [&str; 2] = ["--disk-full-at", "1"];

#[test]
fn migrated_backup_survives_full_disks_snapshots_and_another_backup() {
    let (copy, first) = restored(&V0_2, &V0_2.file("backup.muster"), None);
    let mut all = Members::new(copy, vec![first.clone()]);
    all.start(0, &FULL, &[]);
    let status = all.wait_voters();
    let marker = all.copy.path("store/.muster-store");
    until("the takeover of the store", WITHIN, || {
        let text = std::fs::read_to_string(&marker).unwrap_or_default();
        text.contains(status["cluster_id"].as_str().unwrap()).then_some(()).ok_or(text)
    });

    // A restored member has no old log, so it sends snapshots.
    all.join(&FULL);
    all.join(&FULL);
    let backup = all.copy.path("migrated.backup");
    let _ = all.copy.cli.run(&["cluster", "backup", &backup]).ok();
    all.start_all();
    all.wait_one_digest();
    start_new_workers(&mut all.copy, &first);
    check_dev_data(&V0_2, &all.copy);

    let (mut copy, address) = restored(&V0_2, Path::new(&backup), Some(&marker));
    drop(all);
    copy.start("c1", &["coordinator", "--data-dir", &copy.path("c1"), "--listen", &address]);
    start_new_workers(&mut copy, &address);
    check_dev_data(&V0_2, &copy);
}

#[test]
fn rise_of_the_cluster_version_survives_kills() {
    let (copy, address) = restored(&V0_6, &V0_6.file("backup.muster"), None);
    let mut all = Members::new(copy, vec![address.clone()]);

    all.start_until_killed(0, Point::VersionRaiseBefore);
    all.start_until_killed(0, Point::VersionRaiseAfter);
    all.start_all();

    all.wait_voters();
    start_new_workers(&mut all.copy, &address);
    check_dev_data(&V0_6, &all.copy);
}
