//! Evictions: tasks on a machine with a preemption notice save, stop and continue on another
//! machine, and the reason is visible.

use muster_tests::cluster::Cluster;
use muster_tests::{ScriptedTask, until};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// A cluster with two workers, and a job whose first attempt runs until it is asked to save. The
/// next attempt succeeds.
fn saving(name: &str) -> (Cluster, u64, String) {
    let cluster = Cluster::start(1, 2, &[]);
    let mark = cluster.file(&format!("{name}.saved"), "");
    let script = format!(
        "test -s {mark} && exit 0; trap 'echo saved > {mark}; exit 9' USR1; while :; do sleep 0.05; done"
    );
    let task =
        json!({"run": script, "checkpoint": {"signal": "SIGUSR1", "grace": "20s"}, "retry": {"attempts": 1}});
    let file =
        cluster.file(&format!("{name}.yaml"), &json!({"name": name, "tasks": {"t": task}}).to_string());
    let job = cluster.submit(&file);
    let worker = until("a running attempt", SOON, || {
        let attempt = attempts(&cluster, job).first().cloned().unwrap_or_default();
        (attempt["state"] == "running").then(|| attempt["worker"].clone()).ok_or(attempt)
    });
    (cluster, job, worker.as_str().unwrap().to_owned())
}

fn attempts(cluster: &Cluster, job: u64) -> Vec<Value> {
    let doc = cluster.cli.json(&["show", &job.to_string()]).unwrap_or_default();
    doc["tasks"][0]["attempts"].as_array().cloned().unwrap_or_default()
}

/// Checks that the first attempt ended with this cause, and that the second one succeeded on
/// another worker.
fn moved(cluster: &Cluster, job: u64, from: &str, cause: &str) -> Value {
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc}");
    let attempts = doc["tasks"][0]["attempts"].as_array().unwrap();
    let ends: Vec<_> = attempts.iter().map(|a| (a["cause"].as_str().unwrap(), a["worker"] == from)).collect();
    assert_eq!(ends, [(cause, true), ("exit(0)", false)], "{doc}");
    doc
}

#[test]
fn eviction_with_exit_code_0_is_a_success_only_on_request() {
    for (fields, expected) in
        [("", &["evicted(notice)", "exit(0)"][..]), ("checkpoint: {exit_zero: done}", &["exit(0)"][..])]
    {
        let cluster = Cluster::start(1, 2, &["--cpus", "1"]);
        let task = ScriptedTask::submit(&cluster, "clean", fields);
        let handler = "signal.signal(signal.SIGTERM, lambda *_: os._exit(0)) == signal.SIG_DFL";
        assert_eq!(task.ask(1, handler), "True");
        // A second attempt ends as soon as it starts.
        task.exit(2, 0);
        let worker = task.started(1, 0)["MUSTER_WORKER"].clone();
        let _ = cluster.cli.run(&["worker", "notice", &worker, "--in", "30s", "--drill"]).ok();
        let (doc, ends) = task.ends();
        let causes: Vec<&str> = ends.iter().map(|(_, cause)| cause.as_str()).collect();
        assert_eq!(causes, expected, "{doc:#}");
        assert_eq!(doc["state"], "succeeded", "{doc:#}");
    }
}

#[test]
fn notice_moves_a_task_and_can_be_withdrawn() {
    let (cluster, job, worker) = saving("noticed");
    let cli = &cluster.cli;
    let ran = cli.run(&["worker", "notice", &worker, "--in", "30s", "--detail", "by the test", "--drill"]);
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    assert!(ran.stderr.contains("1 attempt on it asked to save and stop"), "{}", ran.stderr);
    let doc = moved(&cluster, job, &worker, "evicted(notice)");
    let events: Vec<&str> =
        doc["timeline"].as_array().unwrap().iter().map(|e| e["event"].as_str().unwrap()).collect();
    assert_eq!(
        events,
        [
            "job_submitted",
            "attempt_started",
            "notice",
            "attempt_ended",
            "attempt_started",
            "attempt_ended",
            "job_ended"
        ],
        "{doc}"
    );
    // The machine and its notice are shown.
    let shown = cli.json(&["worker", "show", &worker]).unwrap();
    assert_eq!((&shown["state"], &shown["notice"]["drill"]), (&json!("drained"), &json!(true)), "{shown}");
    assert_eq!(shown["notice"]["detail"], "by the test", "{shown}");
    assert!(shown["notice"]["deadline"].is_string(), "{shown}");
    let table = cli.run(&["workers"]).ok();
    assert!(table.contains("operator: reclaimed in"), "{table}");
    // The notice is withdrawn.
    let ran = cli.run(&["worker", "notice", &worker, "--withdraw"]);
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    let shown = cli.json(&["worker", "show", &worker]).unwrap();
    assert_eq!((&shown["state"], &shown["notice"]), (&json!("ready"), &Value::Null), "{shown}");
    // Invalid notices are refused.
    for (args, code) in [
        (&["worker", "notice", "missing", "--in", "1s"][..], 1),
        (&["worker", "notice", &worker, "--in", "3650d"], 1),
        (&["worker", "notice", &worker, "--withdraw", "--in", "1s"], 2),
    ] {
        let ran = cli.run(args);
        assert_eq!(ran.code, Some(code), "{args:?}: {}", ran.stderr);
    }
    assert_eq!(cli.json(&["worker", "show", &worker]).unwrap()["notice"], Value::Null);
}

#[test]
fn drain_with_a_deadline_asks_tasks_to_save_in_time() {
    let (cluster, job, worker) = saving("drained");
    // The grace period of 20 s does not fit into the deadline, so the stop begins at once.
    let drained = cluster.cli.run(&["worker", "drain", &worker, "--deadline", "10s"]);
    assert_eq!(drained.code, Some(0), "{}", drained.stderr);
    moved(&cluster, job, &worker, "evicted(drain)");
    let shown = cluster.cli.json(&["worker", "show", &worker]).unwrap();
    assert_eq!((&shown["state"], &shown["notice"]), (&json!("drained"), &Value::Null), "{shown}");
}
