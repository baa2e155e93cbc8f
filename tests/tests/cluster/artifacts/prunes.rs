//! Prunes that run during submissions, uploads and commits delete only what nothing needs.

use super::small_files::{check_on, line, objects_with, project, store_on};
use super::store::age;
use crate::scaled;
use crate::workers::WORKER;
use muster_tests::Cluster;
use std::path::Path;
use std::process::Command;

fn prune(cluster: &Cluster) {
    let _ = cluster.cli.run(&["store", "prune", "--older-than", "14d"]).ok();
}

fn put(cluster: &Cluster, name: &str, folder: &Path) {
    let _ = cluster.cli.run(&["artifact", "put", name, folder.to_str().unwrap()]).ok();
}

/// Leaves the packs of a project in the store, as a workdir and as an output has them. Nothing refers to them.
fn leave_garbage(cluster: &Cluster, label: &str) {
    let top = project(cluster, &format!("earlier-{label}"), label);
    put(cluster, "garbage", &top);
    put(cluster, "garbage", &top.join("files"));
    let _ = cluster.cli.run(&["artifact", "delete", "garbage", "--all"]).ok();
}

/// Runs `work`, and one prune after the other until it has ended.
fn during_prunes<T: Send>(cluster: &Cluster, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let working = scope.spawn(work);
        while !working.is_finished() {
            prune(cluster);
        }
        working.join().unwrap()
    })
}

/// In each round, writers want the old packs that the prune is about to delete.
#[test]
fn prune_that_races_with_submissions_and_commits_loses_nothing() {
    let mut cluster = Cluster::start(1, 1, &WORKER);
    let blobs = cluster.dir.path().join("store/blobs");
    let mut stored = Vec::new();
    leave_garbage(&cluster, "unused");
    for round in 0..scaled(2, 100) {
        let label = format!("round{round}");
        leave_garbage(&cluster, &label);
        age(&blobs);
        let top = project(&cluster, &label, &label);
        let job = during_prunes(&cluster, || {
            // Both kinds of writers come first in turns.
            if round.is_multiple_of(2) {
                put(&cluster, &label, &top);
            }
            let job = store_on(&cluster, "w1", &top);
            put(&cluster, &label, &top);
            job
        });
        stored.push((label, top, job));
    }

    // Now only its references keep an object.
    age(&blobs);
    prune(&cluster);
    assert_eq!(objects_with(&cluster, "blobs", &line("unused", 7)).len(), 0);
    // The first worker has copies.
    cluster.add_worker("w2", &WORKER);
    cluster.wait_workers(2);
    for (label, top, job) in stored {
        check_on(&cluster, "w2", &job, &label);
        let got = top.with_extension("got");
        let _ = cluster.cli.run(&["artifact", "get", &format!("{label}@latest"), got.to_str().unwrap()]).ok();
        let compared = Command::new("diff").arg("-rq").arg(&top).arg(&got).output().unwrap();
        assert!(compared.status.success(), "{compared:?}");
    }
}
