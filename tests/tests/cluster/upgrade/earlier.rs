//! Upgrades from the releases before the last one.

use super::{
    STRICT, V0_1, V0_2, V0_3, V0_4, WITH_DIR, WITHIN, WORKER, check_member_cannot_return,
    check_only_workers_return, check_rolling_upgrade, check_strict_job_fails, end_long_task, restart_member,
    run_cached, start_long_task, upgrade_worker, upgraded_pair,
};
use crate::access::secrets;
use muster_tests::process::binary;
use muster_tests::{CLUSTER_VERSION, Cluster, until};
use std::path::Path;

#[test]
fn rolling_upgrade_from_0_4_loses_no_job_and_keeps_running_tasks() {
    check_rolling_upgrade(&V0_4);
}

#[test]
fn rolling_upgrade_from_0_3_loses_no_job_and_keeps_running_tasks() {
    check_rolling_upgrade(&V0_3);
}

#[test]
fn rolling_upgrade_from_0_2_loses_no_job_and_keeps_running_tasks() {
    check_rolling_upgrade(&V0_2);
}

#[test]
fn upgraded_cluster_accepts_a_worker_of_0_4_but_no_such_member() {
    check_only_workers_return(&V0_4, WITH_DIR);
}

#[test]
fn upgraded_cluster_accepts_a_worker_of_0_3_but_no_such_member() {
    let old = &V0_3;
    let Some(released) = old.program() else { return };
    let mut cluster = upgraded_pair(old, &released);

    cluster.program = released;
    cluster.add_worker("w1", &WORKER);
    cluster.wait_workers(1);
    check_strict_job_fails(&cluster);
    let job = cluster.submit(&cluster.file("dir.yaml", WITH_DIR));
    let why = cluster.cli.run(&["explain", &job.to_string()]).ok();
    assert!(why.contains("too old for a field") && why.contains("upgrade worker w1"), "{why}");

    check_member_cannot_return(&mut cluster, 1);
    upgrade_worker(&mut cluster, "w1");
    assert_eq!(cluster.finished(job, WITHIN)["state"], "succeeded");
}

#[test]
fn old_shim_is_replaced_when_it_has_no_tasks() {
    let Some(released) = V0_3.program() else { return };
    let mut cluster = Cluster::start_with(&released, 1, 1, &WORKER);
    cluster.program = binary();
    restart_member(&mut cluster, 0);
    let long = start_long_task(&cluster, "w1");
    upgrade_worker(&mut cluster, "w1");
    let dir = cluster.dir.path().display().to_string();

    // These tasks need the whole worker, so each start follows the end of the previous task.
    let task = format!("{{array: '0-5', resources: {{cpus: 8}}, run: 'echo $MUSTER_INDEX >> {dir}/ledger'}}");
    let next = cluster.submit(&cluster.file("next.yaml", &format!("name: next\ntasks: {{t: {task}}}\n")));
    end_long_task(&cluster, "w1", long);
    let doc = cluster.finished(next, WITHIN);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    let ledger = std::fs::read_to_string(format!("{dir}/ledger")).unwrap();
    let mut indexes: Vec<&str> = ledger.lines().collect();
    indexes.sort_unstable();
    assert_eq!(indexes, ["0", "1", "2", "3", "4", "5"]);

    // The parent of a task is its shim.
    let text = format!("name: shim\ntasks: {{t: {{run: 'readlink /proc/$PPID/exe > {dir}/shim'}}}}\n");
    let file = cluster.file("shim.yaml", &text);
    let expected = binary().canonicalize().unwrap();
    until(&format!("a task under the shim {}", expected.display()), WITHIN, || {
        let doc = cluster.finished(cluster.submit(&file), WITHIN);
        assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
        let shim = std::fs::read_to_string(format!("{dir}/shim")).unwrap();
        (Path::new(shim.trim()) == expected).then_some(()).ok_or_else(|| shim + &cluster.logs())
    });
    let logs = cluster.logs();
    assert!(!logs.contains("the connection to the shim was lost"), "{logs}");
}

#[test]
fn upgraded_cluster_accepts_old_workers_and_rejects_old_members() {
    let old = &V0_2;
    let Some(released) = old.program() else { return };
    let mut cluster = upgraded_pair(old, &released);

    cluster.program = released;
    let late = cluster.join_member(None, &[]);

    assert_eq!(cluster.ended_member(late), Some(4));
    let log = cluster.member_log(late);
    let reason =
        format!("program version {} cannot join: the cluster has version {CLUSTER_VERSION}", old.version);
    assert!(log.contains(&reason), "{log}");

    cluster.add_worker("w1", &WORKER);
    let job = cluster.submit(&cluster.file("j.yaml", "name: j\ntasks: {t: {run: 'true'}}\n"));
    let doc = cluster.finished(job, WITHIN);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!(cluster.status().unwrap()["cluster_version"], CLUSTER_VERSION);

    // That worker gets the settings that it knows, and ignores no other one.
    secrets::set(&cluster, "KEY", "only-an-example");
    assert_eq!(run_cached(&cluster), 1);
    let job = cluster.submit(&cluster.file("strict.yaml", STRICT));
    let why = cluster.cli.run(&["explain", &job.to_string()]).ok();
    assert!(why.contains("too old for a field") && why.contains("upgrade worker w1"), "{why}");
    assert_eq!(cluster.status().unwrap()["outdated"][0], "worker w1 runs version 0.2.0");

    check_member_cannot_return(&mut cluster, 1);
    upgrade_worker(&mut cluster, "w1");
    assert_eq!(cluster.finished(job, WITHIN)["tasks"][0]["attempts"][0]["cause"], "exit(1)");
}

#[test]
fn programs_of_0_1_are_refused_with_the_next_step() {
    let Some(released) = V0_1.program() else { return };
    let mut cluster = Cluster::start_with(&released, 3, 1, &WORKER);
    cluster.program = binary();
    assert_eq!(cluster.stop_member(2), Some(0));
    cluster.restart_member(2);
    assert_eq!(cluster.ended_member(2), Some(1));
    assert!(cluster.member_log(2).contains("to 0.2.0 first"), "{}", cluster.member_log(2));

    // All members together can skip a release, but the worker has to follow.
    (0..2).for_each(|at| cluster.kill_member(at));
    (0..3).for_each(|at| cluster.restart_member(at));
    until("the refusal of the worker", WITHIN, || {
        let log = std::fs::read_to_string(cluster.dir.path().join("w1.log")).unwrap();
        log.contains("to 0.2.0 first").then_some(()).ok_or(log)
    });
}
