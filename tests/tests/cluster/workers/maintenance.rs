//! Maintenance without loops in scripts: drains that wait, rolling restarts, rotated backups.

use crate::workers::wait_event;
use muster_tests::{Cluster, until};
use serde_json::Value;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const WORKER: [&str; 4] = ["--cpus", "4", "--notice-sources", ""];

/// A field of each entry in a list.
fn each<'a>(list: &'a Value, field: &str) -> Vec<&'a Value> {
    list.as_array().into_iter().flatten().map(|entry| &entry[field]).collect()
}

#[test]
fn drain_of_a_rack_waits_until_its_workers_are_empty() {
    let mut cluster = Cluster::start(1, 0, &[]);
    for (name, rack) in [("w1", "rack=r2"), ("w2", "rack=r2"), ("w3", "rack=r1")] {
        cluster.add_worker(name, &[&WORKER[..], &["--label", rack]].concat());
    }
    let ready = cluster.cli.run(&["cluster", "wait", "--members", "1", "--workers", "3", "--timeout", "60s"]);
    assert_eq!((ready.code, ready.stderr.as_str()), (Some(0), "1 member in service, 3 workers ready\n"));
    let end = cluster.dir.path().join("end");
    let run = format!("until [ -e {} ]; do sleep 0.05; done", end.display());
    let text = format!("name: j\ntasks: {{t: {{run: '{run}', constraints: [\"worker.name == 'w1'\"]}}}}\n");
    let job = cluster.submit(&cluster.file("j.yaml", &text));
    until("a running task", SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        (doc["state"] == "running").then_some(()).ok_or_else(|| doc.to_string())
    });

    let drain = ["worker", "drain", "--label", "rack=r2", "--wait"];
    let busy = cluster.cli.run(&[&drain[..], &["--timeout", "100ms"]].concat());
    assert_eq!(busy.code, Some(1), "{}", busy.stderr);
    for words in ["no new work is placed on w1 and w2", "still running after 100ms: 1 task on w1"] {
        assert!(busy.stderr.contains(words), "{words}: {}", busy.stderr);
    }
    std::fs::write(&end, "").unwrap();
    let drained = cluster.cli.run(&drain);
    assert!(drained.stderr.ends_with("nothing runs on w1 and w2\n"), "{}", drained.stderr);
    let doc = cluster.cli.json(&["workers"]).unwrap();
    let mut states: Vec<String> =
        doc["workers"].as_array().unwrap().iter().map(|w| format!("{} {}", w["name"], w["state"])).collect();
    states.sort();
    assert_eq!(states, [r#""w1" "drained""#, r#""w2" "drained""#, r#""w3" "ready""#]);

    let undrained = cluster.cli.run(&["worker", "undrain", "--label", "rack=r2", "--output", "json"]).ok();
    let lines: Vec<Value> = undrained.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let ready = |name: &str| serde_json::json!({"worker": name, "state": "ready"});
    assert_eq!(lines, [ready("w1"), ready("w2")]);
    let unknown = cluster.cli.run(&["worker", "drain", "--label", "rack=r9"]);
    assert!(unknown.code == Some(1) && unknown.stderr.contains("no worker has the label rack=r9"));
}

#[test]
fn second_drain_keeps_what_it_does_not_name() {
    let mut cluster = Cluster::start(1, 0, &[]);
    cluster.add_worker("w1", &WORKER);
    let end = cluster.dir.path().join("end");
    let text =
        format!("name: j\ntasks: {{t: {{run: 'until [ -e {} ]; do sleep 0.05; done'}}}}\n", end.display());
    let job = cluster.submit(&cluster.file("j.yaml", &text));
    until("a running task", SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        (doc["state"] == "running").then_some(()).ok_or_else(|| doc.to_string())
    });
    let drain = |options: &[&str]| {
        let ran = cluster.cli.run(&[&["worker", "drain", "w1"][..], options].concat());
        assert!(ran.stderr.contains("no new work is placed on w1"), "{}", ran.stderr);
        let doc = cluster.cli.json(&["worker", "show", "w1"]).unwrap();
        (doc["drain_deadline"].clone(), doc["drain_reason"].clone(), ran.stderr)
    };
    let (first, _, _) = drain(&["--deadline", "1h", "--reason", "kernel"]);
    assert!(first.is_string(), "{first}");

    let (deadline, reason, said) = drain(&["--wait", "--timeout", "100ms"]);
    assert_eq!((&deadline, reason.as_str()), (&first, Some("kernel")));
    assert!(said.contains("on w1 end or are evicted by") && !said.contains("may finish"), "{said}");
    let (deadline, reason, _) = drain(&["--reason", "fans"]);
    assert_eq!((deadline.is_string(), reason.as_str()), (true, Some("fans")));
    let (deadline, reason, _) = drain(&["--deadline", "2h"]);
    assert!(deadline.as_str() > first.as_str() && reason == "fans", "{deadline} {reason}");

    let _ = cluster.cli.run(&["worker", "undrain", "w1"]).ok();
    let (deadline, reason, said) = drain(&[]);
    assert!(deadline.is_null() && reason == "drained by an operator", "{deadline} {reason}");
    assert!(said.contains("running tasks may finish"), "{said}");
    std::fs::write(&end, "").unwrap();
}

#[test]
fn rolling_restart_by_one_command_fails_no_submission() {
    let mut cluster = Cluster::start(3, 1, &WORKER);
    let order = cluster.cli.run(&["cluster", "restart-order"]).ok();
    let (leader, _) = cluster.leader();
    assert_eq!(order.lines().next_back(), Some(cluster.member_address(leader).as_str()), "{order}");
    let before = cluster.status().unwrap();
    let submissions = cluster.submissions(1);
    submissions.wait_more(2);
    let restarted = cluster.cli.json(&["cluster", "restart"]).unwrap();
    submissions.wait_more(2);
    let _ = submissions.end();

    assert_eq!(each(&restarted["members"], "address"), order.lines().collect::<Vec<_>>());
    let after = cluster.status().unwrap();
    for (old, new) in each(&before["members"], "started").into_iter().zip(each(&after["members"], "started"))
    {
        assert!(old.is_string() && new.is_string() && old != new, "{before} {after}");
    }
    // The processes keep their IDs, so a supervisor sees no exit.
    assert!((0..3).all(|at| cluster.member_ended(at).is_none()), "{}", cluster.logs());
}

#[test]
fn events_tell_a_crash_of_a_member_from_a_planned_stop() {
    let mut cluster = Cluster::start(1, 0, &[]);
    wait_event(&cluster, "member 1 started: version ");
    cluster.kill_member(0);
    cluster.restart_member(0);
    wait_event(&cluster, "member 1 started after a crash, version ");
    assert_eq!(cluster.stop_member(0), Some(0), "{}", cluster.logs());
    cluster.restart_member(0);
    wait_event(&cluster, "member 1 started after a stop by SIGTERM, version ");
}

#[test]
fn restart_with_an_invalid_configuration_is_rejected() {
    let mut cluster = Cluster::start_configured(1, "[log]\nlevel = \"info\"\n");
    let _ = cluster.file("coordinator.toml", "[log]\nlevel = \"loud\"\n");
    let refused = cluster.cli.run(&["cluster", "restart"]);
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    for words in ["member 1 does not restart", "log.level is \"loud\"", "hint: correct the cause"] {
        assert!(refused.stderr.contains(words), "{words}: {}", refused.stderr);
    }
    assert!(cluster.status().is_ok() && cluster.member_ended(0).is_none(), "{}", cluster.logs());
}

#[test]
fn backup_into_a_directory_removes_the_oldest_ones() {
    let cluster = Cluster::start(1, 0, &[]);
    let dir = cluster.dir.path().join("backups");
    let backup = ["cluster", "backup", "--dir", dir.to_str().unwrap(), "--keep", "2"];
    let missing = cluster.cli.run(&backup);
    assert!(
        missing.code == Some(1) && missing.stderr.contains("there is no directory"),
        "{}",
        missing.stderr
    );
    std::fs::create_dir(&dir).unwrap();
    let status = cluster.status().unwrap();
    let cluster_id: String = status["cluster_id"].as_str().unwrap().chars().take(8).collect();
    let old = [1, 2].map(|day| dir.join(format!("muster-{cluster_id}-2020010{day}T000000Z.backup")));
    old.iter().for_each(|file| std::fs::write(file, "").unwrap());
    let made = cluster.cli.json(&backup).unwrap();
    assert_eq!(made["removed"], serde_json::json!([old[0]]), "{made}");
    let file = made["file"].as_str().unwrap();
    let _ = cluster.cli.run(&["cluster", "restore", file, "--verify-only"]).ok();
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 2);
}
