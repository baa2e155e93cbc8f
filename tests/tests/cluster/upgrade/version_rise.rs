//! What the last release may still do before and after the cluster version rises.

use super::{LAST, WITHIN, WORKER, restart_member, transfer_leader, wait_versions, wait_worker};
use muster_tests::digests::wait_agreement;
use muster_tests::process::binary;
use muster_tests::{CLUSTER_VERSION, Cluster};
use std::path::Path;

/// Starts a new member with this program, and returns the log of its refusal.
fn refused_join(cluster: &mut Cluster, program: &Path) -> String {
    program.clone_into(&mut cluster.program);
    let new = cluster.join_member(None, &[]);
    let code = cluster.ended_member(new);
    let log = cluster.member_log(new);
    assert!(code.is_some_and(|code| code != 0), "{code:?}: {log}");
    cluster.wait_voters(&[1, 2, 3]);
    log
}

#[test]
fn member_joins_only_after_the_last_old_member_is_upgraded() {
    let Some(released) = LAST.program() else { return };
    let mut cluster = Cluster::start_with(&released, 3, 0, &[]);
    cluster.program = binary();
    restart_member(&mut cluster, 2);

    // A new member asks the first member, which is old itself in the first round, and upgraded in the second.
    for old in [0, 1] {
        transfer_leader(&cluster, old);
        let log = refused_join(&mut cluster, &binary());
        assert!(log.contains(&cluster.member_address(old)) && log.contains("hint:"), "{log}");
        restart_member(&mut cluster, old);
    }

    wait_versions(&cluster, &[], &[]);
    let new = cluster.join_member(None, &[]);
    cluster.wait_voters(&[1, 2, 3, 4]);
    transfer_leader(&cluster, new);
    wait_agreement(WITHIN, || [0, 1, 2, new].map(|at| cluster.member_log(at)).to_vec());
    assert!(!cluster.member_log(new).contains("state replaced"), "{}", cluster.member_log(new));
}

#[test]
fn upgraded_cluster_accepts_a_worker_of_the_last_release_but_no_such_member() {
    let Some(released) = LAST.program() else { return };
    let mut cluster = Cluster::start_with(&released, 3, 0, &[]);
    cluster.program = binary();
    (0..3).for_each(|at| restart_member(&mut cluster, at));
    wait_versions(&cluster, &[], &[]);

    cluster.program.clone_from(&released);
    cluster.add_worker("w1", &WORKER);
    wait_worker(&cluster, "w1", LAST.version);
    let job = cluster.submit(&cluster.file("job.yaml", "tasks: {t: {run: 'true', checkpoint: {dir: out}}}"));
    assert_eq!(cluster.finished(job, WITHIN)["state"], "succeeded", "{}", cluster.logs());
    assert_eq!(cluster.status().unwrap()["outdated"][0], format!("worker w1 runs version {}", LAST.version));

    let log = refused_join(&mut cluster, &released);
    let reason = format!("version {} cannot join: the cluster has version {CLUSTER_VERSION}", LAST.version);
    assert!(log.contains(&reason), "{log}");

    // The last release refuses the data of a member, and leaves it whole.
    assert_eq!(cluster.stop_member(1), Some(0));
    cluster.restart_member(1);
    assert_eq!(cluster.ended_member(1), Some(1));
    let log = cluster.member_log(1);
    assert!(log.contains(&format!("has format {CLUSTER_VERSION}")), "{log}");
    cluster.program = binary();
    cluster.restart_member(1);
    cluster.wait_voters(&[1, 2, 3]);
}
