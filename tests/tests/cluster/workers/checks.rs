//! Checks of the site, their drains, and suspects.

use super::{SOON, WORKER};
use crate::monitoring::until_series;
use muster_tests::{Cluster, until};

/// Two workers with a check that logs its runs in `seen`, and fails while the file `bad-WORKER` exists.
fn checked(when: &str) -> Cluster {
    let mut cluster = Cluster::start(1, 0, &WORKER);
    let script = format!(
        "cd {}; echo $SLURMD_NODENAME $SLURM_SCRIPT_CONTEXT $SLURM_JOB_ID >>seen; \
         echo no space; grep -s . bad-$MUSTER_WORKER; test ! -e bad-$MUSTER_WORKER",
        cluster.dir.path().display()
    );
    let table = format!("name = 'scratch'\nrun = ['sh', '-c', '{script}']\nwhen = [{when}]\nevery = '300ms'");
    let config = cluster.file("checks.toml", &format!("[[check]]\n{table}\n"));
    for (count, name) in [(1, "w1"), (2, "w2")] {
        cluster.add_worker(name, &[&WORKER[..], &["--config", config.as_str()][..]].concat());
        cluster.wait_workers(count);
    }
    cluster
}

fn run(cluster: &Cluster) -> serde_json::Value {
    let text = "name: j\ntasks: {t: {run: 'true', retry: {attempts: 1}}}\n";
    let doc = cluster.finished(cluster.submit(&cluster.file("j.yaml", text)), SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    doc
}

#[test]
fn check_before_a_task_drains_its_worker_until_it_passes() {
    let cluster = checked("'before_task', 'after_task'");
    let bad = cluster.file("bad-w1", "");
    let doc = run(&cluster);
    assert_eq!(doc["tasks"][0]["attempts"][0]["cause_kind"], "check", "{doc:#}");
    let worker = cluster.cli.json(&["worker", "show", "w1"]).unwrap();
    assert_eq!(worker["drain_reason"], "check scratch failed: no space");

    std::fs::remove_file(bad).unwrap();
    cluster.wait_workers(2);
    let suspects = cluster.cli.run(&["workers", "--suspect"]).ok();
    assert!(suspects.contains("w1") && !suspects.contains("w2"), "{suspects}");
    let seen = std::fs::read_to_string(cluster.dir.path().join("seen")).unwrap();
    for line in ["w2 prolog_slurmd 1", "w2 epilog_slurmd 1"] {
        assert!(seen.contains(line), "{line}: {seen}");
    }
}

#[test]
fn periodic_check_that_fails_everywhere_leaves_the_pool_working() {
    let cluster = checked("'periodic'");
    let _bad = ["bad-w1", "bad-w2"].map(|name| cluster.file(name, ""));
    until("the warning about the limit", SOON, || {
        let text = cluster.cli.run(&["workers"]).stdout;
        if text.contains("drain_limit") { Ok(()) } else { Err(text) }
    });
    cluster.wait_workers(1);
    run(&cluster);
}

#[test]
fn check_before_a_task_that_fails_everywhere_stops_tasks_until_an_undrain() {
    let cluster = checked("'periodic', 'before_task'");
    let _bad = ["bad-w1", "bad-w2"].map(|name| cluster.file(name, ""));
    cluster.wait_workers(1);
    let ran = cluster.dir.path().join("ran");
    let job = cluster.submit(&cluster.file("j.yaml", &format!("run: touch {}\n", ran.display())));
    for name in ["w1", "w2"] {
        until("the drain", SOON, || {
            let worker = cluster.cli.json(&["worker", "show", name])?;
            if worker["state"] == "drained" { Ok(()) } else { Err(worker.to_string()) }
        });
    }
    assert!(!ran.exists());

    let _ = cluster.cli.run(&["worker", "undrain", "w2"]).ok();
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
}

#[test]
fn check_history_has_each_line_a_later_drain_and_the_recovery() {
    let cluster = checked("'periodic'");
    let shown = |part: &str| {
        until(part, SOON, || {
            let text = cluster.cli.json(&["worker", "history", "w1"])?.to_string();
            if text.contains(part) { Ok(()) } else { Err(text) }
        });
    };
    for line in ["disk gone", "nfs gone"] {
        let _ = cluster.file("bad-w1", line);
        shown(line);
    }
    until_series(&cluster, "muster_worker_drained_by_fault", &[r#"{worker="w1",source="check"}"#]);
    let _ = cluster.cli.run(&["worker", "drain", "w1", "--reason", "swap DIMM"]).ok();
    shown("swap DIMM");
    until_series(&cluster, "muster_worker_drained_by_fault", &[]);
    std::fs::remove_file(cluster.dir.path().join("bad-w1")).unwrap();
    shown("check scratch no longer fails");
}
