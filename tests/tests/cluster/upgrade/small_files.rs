//! Workers of the last release cannot read packs, so they must never be asked to.

use super::{LAST, OWN_VERSION, WITHIN, WORKER, restart_member, restart_worker, wait_versions, wait_worker};
use crate::artifacts::small_files::{check_on, objects_with, project, store_on};
use muster_tests::Cluster;
use muster_tests::process::binary;
use serde_json::json;

fn upgrade_members(cluster: &mut Cluster) {
    cluster.program = binary();
    (0..3).for_each(|at| restart_member(cluster, at));
}

fn add_worker(cluster: &mut Cluster, name: &str, version: &str) {
    cluster.add_worker(name, &WORKER);
    wait_worker(cluster, name, version);
}

#[test]
fn small_files_pass_between_old_and_new_workers_and_are_packed_afterwards() {
    let Some(released) = LAST.program() else { return };
    let mut cluster = Cluster::start_with(&released, 3, 1, &WORKER);
    let store = |cluster: &Cluster, worker: &str, label: &'static str| {
        (store_on(cluster, worker, &project(cluster, label, label)), label)
    };
    let before = store(&cluster, "w1", "before");

    // 1. New members, with an old worker and a new one.
    upgrade_members(&mut cluster);
    add_worker(&mut cluster, "w2", OWN_VERSION);
    wait_versions(&cluster, &[], &["w1"]);
    let of_old = store(&cluster, "w1", "old");
    let of_new = store(&cluster, "w2", "new");
    check_on(&cluster, "w2", &of_old.0, of_old.1);
    check_on(&cluster, "w1", &of_new.0, of_new.1);

    // 2. The upgrade is finished. A folder is edited whose previous tree has no packs.
    restart_worker(&mut cluster, "w1", OWN_VERSION);
    wait_versions(&cluster, &[], &[]);
    cluster.file("new/notes", "an edit");
    let edited = store(&cluster, "w2", "new");
    let after = store(&cluster, "w1", "after");
    for folder in ["blobs", "checkpoints"] {
        let objects = objects_with(&cluster, folder, " of after\n");
        assert!((1..30).contains(&objects.len()), "{objects:?}");
    }

    // 3. A worker without copies reads the data of each phase.
    add_worker(&mut cluster, "w3", OWN_VERSION);
    for (job, label) in [before, edited, after] {
        check_on(&cluster, "w3", &job, label);
    }
}

/// A machine with an old image can still join when the cluster version has risen.
#[test]
fn small_files_in_packs_fail_no_task_on_a_late_worker_of_the_last_release() {
    let Some(released) = LAST.program() else { return };
    let mut cluster = Cluster::start_with(&released, 3, 0, &[]);
    upgrade_members(&mut cluster);
    wait_versions(&cluster, &[], &[]);
    add_worker(&mut cluster, "w1", OWN_VERSION);
    cluster.program = released;
    add_worker(&mut cluster, "w2", LAST.version);

    // Each index fills a worker, so the second one would go to the other.
    let task = json!({"array": "0-3", "resources": {"cpus": 8}, "run": "cksum files/*"});
    let job = json!({"workdir": project(&cluster, "late", "late"), "tasks": {"t": task}});
    let doc = cluster.finished(cluster.submit(&cluster.file("job.yaml", &job.to_string())), WITHIN);
    let attempts = doc["tasks"][0]["attempts"].as_array().map(Vec::len);
    assert_eq!((doc["state"].as_str(), attempts), (Some("succeeded"), Some(4)), "{doc:#}");
}
