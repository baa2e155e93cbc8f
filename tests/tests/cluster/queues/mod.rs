//! Queues at the command line: a queue gets its quota back from a running task, and refuses jobs.

pub mod interruptions;
pub mod making_room;
pub mod reservations;
pub mod site_limits;
pub mod slices;

use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

#[test]
fn queue_gets_its_quota_back_and_the_preempted_task_names_the_job() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let set = |args: &[&str]| cluster.cli.run(&[&["queue", "set"][..], args].concat());
    let task = "resources: {cpus: 2}";
    let guest = format!("name: guest\ntasks: {{t: {{run: exec sleep 600, {task}}}}}\n");
    let guest = cluster.submit(&cluster.file("guest.yaml", &guest)).to_string();
    let attempts = || {
        let doc = cluster.cli.json(&["show", &guest])?;
        Ok::<_, String>(doc["tasks"][0]["attempts"].clone())
    };
    until("the start of the guest", SOON, || {
        let attempts = attempts()?;
        (attempts[0]["state"] == "running").then_some(()).ok_or_else(|| attempts.to_string())
    });

    let _ = set(&["--all", "--min-run", "1ms"]).ok();
    let tried = set(&["default", "--quota", "cpus=1", "--dry-run"]);
    let expected = "default: the change is possible\n\
        queue default uses 2 CPUs, and its quota is 1 CPU: tasks of job 1 can be preempted\n";
    assert!(tried.code == Some(0) && tried.stderr.ends_with(expected), "{tried:?}");
    let _ = set(&["lab", "--quota", "cpus=2", "--priorities", "10-40"]).ok();

    let owner = format!("name: owner\nqueue: lab\ntasks: {{t: {{run: 'true', {task}}}}}\n");
    let owner = cluster.file("owner.yaml", &owner);
    let refused = cluster.cli.run(&["submit", &owner, "--priority", "90"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.stderr.contains("queue \"lab\" takes priorities 10 to 40, not 90"), "{refused:?}");
    let job = cluster.submit(&owner);
    let doc = cluster.finished(job, SOON);
    assert_eq!((doc["state"].as_str(), doc["priority"].as_u64()), (Some("succeeded"), Some(40)));

    // The guest has the higher priority, but it used the quota of another queue.
    let ended = attempts().expect("the guest")[0].clone();
    assert_eq!(ended["cause"], "evicted(preemption)", "{ended}");
    assert_eq!(ended["cause_text"], format!("preempted by job {job}"), "{ended}");
}

#[test]
fn queue_without_settings_can_be_a_parent() {
    let cluster = Cluster::start(1, 0, &[]);
    let _ = cluster.cli.run(&["queue", "set", "vis", "--namespace", "vision"]).ok();
    let _ = cluster.submit(&cluster.file("job.yaml", "queue: used\ntasks: {t: {run: 'true'}}\n"));
    for (parent, code) in [("vis", 0), ("default", 0), ("used", 0), ("unknown", 1)] {
        let set = cluster.cli.run(&["queue", "set", &format!("{parent}-child"), "--parent", parent]);
        assert_eq!(set.code, Some(code), "{set:?}");
    }
}
