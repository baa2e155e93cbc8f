//! Programs from before the last release are refused before they do harm, with their name and the next step.

use super::{
    LAST, OWN_VERSION, TOO_OLD, WITHIN, WORKER, end_long_task, restart_member, restart_worker,
    start_long_task, stop_agent, wait_versions, wait_worker,
};
use muster_tests::digests::wait_agreement;
use muster_tests::process::binary;
use muster_tests::{Cluster, Ran, until};

/// Starts the current program on the data of one of three members, and returns the log of its refusal. Then the
/// member runs `cluster.program` again, which shows that its data is whole.
fn refused_start(cluster: &mut Cluster, at: usize) -> String {
    assert_eq!(cluster.stop_member(at), Some(0));
    let earlier = cluster.member_log(at).len();
    let old = std::mem::replace(&mut cluster.program, binary());
    cluster.restart_member(at);
    assert_eq!(cluster.ended_member(at), Some(1), "{}", cluster.member_log(at));
    let log = cluster.member_log(at).split_off(earlier);
    assert!(!log.contains("data migrated"), "{log}");

    cluster.program = old;
    cluster.restart_member(at);
    cluster.wait_voters(&[1, 2, 3]);
    log
}

/// The text with which a refusal names the first member and the worker.
fn names(cluster: &Cluster, member_version: &str) -> [String; 2] {
    [
        format!("member 1 ({}) runs version {member_version}", cluster.member_address(0)),
        format!("worker w1 runs version {}", TOO_OLD.version),
    ]
}

/// Waits until the worker has logged that it is refused, with the version that it needs.
fn wait_refusal(cluster: &Cluster, worker: &str) {
    until(&format!("the refusal of {worker}"), WITHIN, || {
        let log = std::fs::read_to_string(cluster.dir.path().join(format!("{worker}.log"))).unwrap();
        let is_refused = log.contains(&format!("version {}", TOO_OLD.version)) && log.contains(LAST.version);
        is_refused.then_some(()).ok_or(log)
    });
}

#[test]
fn too_old_members_are_upgraded_only_all_at_once() {
    let Some(too_old) = TOO_OLD.program() else { return };
    let mut cluster = Cluster::start_with(&too_old, 3, 1, &WORKER);

    let log = refused_start(&mut cluster, 2);
    assert!(names(&cluster, TOO_OLD.version).iter().all(|name| log.contains(name)), "{log}");
    assert!(log.contains("hint:") && log.contains(LAST.version), "{log}");

    (0..3).for_each(|at| assert_eq!(cluster.stop_member(at), Some(0)));
    cluster.program = binary();
    (0..3).for_each(|at| cluster.restart_member(at));
    wait_agreement(WITHIN, || (0..3).map(|at| cluster.member_log(at)).collect());

    // The worker has to follow, and gets no task until then.
    let job = cluster.submit(&cluster.file("job.yaml", "tasks: {t: {run: 'true'}}"));
    wait_refusal(&cluster, "w1");
    let doc = cluster.cli.json(&["show", &job.to_string()]).unwrap();
    assert_ne!(doc["state"], "succeeded", "{doc:#}");
    if cluster.agent_ended("w1").is_none() {
        stop_agent(&mut cluster, "w1");
    }
    cluster.start_worker("w1");
    wait_worker(&cluster, "w1", OWN_VERSION);
    assert_eq!(cluster.finished(job, WITHIN)["state"], "succeeded", "{}", cluster.logs());
}

#[test]
fn too_old_member_that_was_forgotten_gets_no_snapshot_and_is_listed() {
    let Some(too_old) = TOO_OLD.program() else { return };
    let mut cluster = Cluster::start_with(&too_old, 3, 0, &[]);
    let data = cluster.dir.path().join("c1").display().to_string();
    let address = cluster.member_address(0);
    let checked =
        cluster.cli.run(&["coordinator", "--check-config", "--data-dir", &data, "--listen", &address]);
    assert!(checked.code == Some(1) && checked.stderr.contains("cannot be upgraded alone"), "{checked:?}");

    (0..3).for_each(|at| assert_eq!(cluster.stop_member(at), Some(0)));
    cluster.program = binary();
    (0..2).for_each(|at| cluster.restart_member(at));
    wait_agreement(WITHIN, || (0..2).map(|at| cluster.member_log(at)).collect());
    cluster.program = too_old;
    cluster.restart_member(2);

    until("the refusal of the member", WITHIN, || {
        let log = cluster.member_log(2);
        if log.contains("member 3 is too old for this cluster") { Ok(()) } else { Err(log) }
    });
    let job = cluster.submit(&cluster.file("job.yaml", "tasks: {t: {run: 'true'}}"));
    assert_eq!((job, cluster.member_ended(2)), (1, None));
    assert!(!cluster.member_log(2).contains("received a snapshot"), "{}", cluster.member_log(2));
    let status = cluster.cli.run(&["cluster", "status"]).stdout;
    assert!(
        status.contains(&format!("({}) runs version {}", cluster.member_address(2), TOO_OLD.version)),
        "{status}"
    );
}

#[test]
fn too_old_programs_cannot_join() {
    let Some(too_old) = TOO_OLD.program() else { return };
    let mut cluster = Cluster::start(1, 0, &[]);
    cluster.program = too_old;

    cluster.add_worker("w1", &WORKER);
    let member = cluster.join_member(None, &[]);

    wait_refusal(&cluster, "w1");
    assert_eq!(cluster.cli.json(&["workers"]).unwrap()["workers"], serde_json::json!([]));
    assert!(cluster.ended_member(member).is_some_and(|code| code != 0));
    let log = cluster.member_log(member);
    assert!(log.contains(&format!("version {}", TOO_OLD.version)), "{log}");
    cluster.wait_voters(&[1]);
}

/// Checks the configuration of the worker with the current program, as an upgrade does before the restart.
fn check_config(cluster: &Cluster) -> Ran {
    let data = cluster.dir.path().join("w1").display().to_string();
    let args = ["worker", "--check-config", "--data-dir", &data, "--join", &cluster.member_address(0)];
    cluster.cli.run(&[&args[..], &WORKER].concat())
}

#[test]
fn too_old_worker_and_its_shim_delay_the_upgrade_of_the_last_release() {
    let Some(too_old) = TOO_OLD.program() else { return };
    let Some(released) = LAST.program() else { return };
    let mut cluster = Cluster::start_with(&too_old, 3, 1, &WORKER);
    let long = start_long_task(&cluster, "w1");
    cluster.program = released;
    (0..3).for_each(|at| restart_member(&mut cluster, at));

    // The worker keeps the data at its own version, so the new member would migrate beside running ones.
    assert_eq!(cluster.status().unwrap()["cluster_version"], TOO_OLD.cluster_version);
    let log = refused_start(&mut cluster, 2);
    assert!(names(&cluster, LAST.version).iter().all(|name| log.contains(name)), "{log}");

    restart_worker(&mut cluster, "w1", LAST.version);
    until("the version of the last release", WITHIN, || {
        let status = cluster.status()?;
        let applied = [0, 1, 2].map(|at| &status["members"][at]["last_applied"]);
        let is_applied = applied.iter().all(|index| *index == applied[0]);
        (status["cluster_version"] == LAST.cluster_version && is_applied)
            .then_some(())
            .ok_or(status.to_string())
    });
    cluster.program = binary();
    (0..3).for_each(|at| restart_member(&mut cluster, at));
    wait_versions(&cluster, &[], &["w1"]);

    // The shim stays while it has a task. The check does not disturb it.
    let refused = check_config(&cluster);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.stderr.contains("shim") && refused.stderr.contains("muster worker drain"), "{refused:?}");
    end_long_task(&cluster, "w1", long);
    until("the end of the refusal", WITHIN, || {
        let ran = check_config(&cluster);
        if ran.code == Some(0) { Ok(()) } else { Err(ran) }
    });
    restart_worker(&mut cluster, "w1", OWN_VERSION);
    wait_versions(&cluster, &[], &[]);
}
