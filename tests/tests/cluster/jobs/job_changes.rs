//! `muster update`, `requeue` and `signal`, and the preemption that an update causes.

use muster_tests::{Cluster, until};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
/// A task that commits step 7 at SIGUSR1, and succeeds when it resumes.
const SAVER: &str = "test -n \"$MUSTER_RESUME_FROM\" && exit 0; cd $MUSTER_CHECKPOINT_DIR; \
    trap 'mkdir 7 && echo 7 > 7/x && muster checkpoint commit 7 --step 7' USR1; \
    echo ready; while :; do sleep 0.05; done";

fn start() -> Cluster {
    Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""])
}

fn submit(cluster: &Cluster, name: &str, priority: u8, run: &str) -> u64 {
    let job = json!({"name": name, "priority": priority, "tasks": {"t": {"run": run}}});
    cluster.submit(&cluster.file(&format!("{name}.yaml"), &job.to_string()))
}

/// Waits until the attempts of the job satisfy `is_reached`.
fn wait_for(cluster: &Cluster, job: u64, what: &str, is_reached: impl Fn(&Value) -> bool) {
    until(what, SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        is_reached(&doc["tasks"][0]["attempts"]).then_some(()).ok_or_else(|| doc.to_string())
    });
}

/// Starts a [`SAVER`], and waits until it handles the signal.
fn start_saver(cluster: &Cluster, name: &str) -> u64 {
    let job = submit(cluster, name, 50, SAVER);
    wait_for(cluster, job, "the start", |attempts| attempts[0]["state"] == "running");
    until("the trap", SOON, || {
        let ran = cluster.cli.run(&["logs", &job.to_string()]);
        ran.stdout.contains("ready").then_some(()).ok_or_else(|| format!("{ran:?}"))
    });
    job
}

fn save(cluster: &Cluster, job: u64) {
    let _ = cluster.cli.run(&["signal", &job.to_string(), "USR1"]).ok();
    wait_for(cluster, job, "the checkpoint", |attempts| attempts[0]["checkpoint_step"] == 7);
}

#[test]
fn preemption_in_a_new_cluster_takes_the_task_that_saved_last_and_it_resumes() {
    let cluster = start();
    let _ = cluster.cli.run(&["queue", "set", "--all", "--min-run", "1ms"]).ok();
    let (first, last) = (start_saver(&cluster, "first"), start_saver(&cluster, "last"));
    save(&cluster, first);
    save(&cluster, last);
    let urgent = submit(&cluster, "urgent", 10, "true");
    let _ = cluster.cli.run(&["update", &urgent.to_string(), "--priority", "90"]).ok();
    assert_eq!(cluster.finished(urgent, SOON)["state"], "succeeded");

    let doc = cluster.finished(last, SOON);
    let attempts = &doc["tasks"][0]["attempts"];
    assert_eq!(attempts[0]["cause_text"], format!("preempted by job {urgent}"), "{doc}");
    assert_eq!((attempts[1]["resumed_step"].as_u64(), doc["state"].as_str()), (Some(7), Some("succeeded")));
    let spared = cluster.cli.json(&["show", &first.to_string()]).expect("the job");
    assert_eq!(spared["tasks"][0]["attempts"][0]["state"], "running", "{spared}");
}

#[test]
fn requeue_lets_a_running_job_be_updated_and_resume() {
    let cluster = start();
    let job = start_saver(&cluster, "moved");
    let run = |verb: &str, more: &[&str]| cluster.cli.run(&[&[verb, "moved"][..], more].concat());
    save(&cluster, job);
    let refused = run("update", &["--queue", "lab"]);
    assert!(refused.stderr.contains("a running attempt keeps its queue"), "{refused:?}");
    let _ = run("hold", &[]).ok();
    let _ = run("requeue", &[]).ok();
    wait_for(&cluster, job, "the eviction", |attempts| attempts[0]["cause"] == "evicted(operator)");

    let impossible = run("update", &["--memory", "9TiB"]);
    assert!(impossible.stderr.contains("task \"t\" asks for"), "{impossible:?}");
    let _ = cluster.cli.run(&["quota", "set", "lab", "cpus=1"]).ok();
    assert!(cluster.cli.run(&["quota", "list"]).ok().contains("lab"));
    let typo = cluster.cli.run(&["quota", "set", "labs", "cpus=1", "--dry-run"]);
    assert!(typo.stderr.contains("queue \"labs\" is new\nhint: did you mean \"lab\"?"), "{typo:?}");
    let amount = cluster.cli.run(&["quota", "delete", "lab", "cpus=1"]);
    assert!(amount.stderr.contains("by its resource, without an amount"), "{amount:?}");
    let _ = run("update", &["--queue", "lab", "--time", "1h"]).ok();
    let _ = run("release", &[]).ok();
    let doc = cluster.finished(job, SOON);
    assert_eq!((doc["state"].as_str(), doc["queue"].as_str()), (Some("succeeded"), Some("lab")), "{doc}");
    let timeline = doc["timeline"].as_array().expect("a timeline");
    for event in ["signal", "requeue", "update"] {
        assert_eq!(timeline.iter().filter(|entry| entry["event"] == event).count(), 1, "{event}: {doc}");
    }
    let late = run("requeue", &[]);
    assert!(late.stderr.contains("has already succeeded; nothing to requeue"), "{late:?}");
}

#[test]
fn signal_without_a_handler_has_its_default_action() {
    let cluster = start();
    let job = submit(&cluster, "sleeper", 50, "exec sleep 600");
    wait_for(&cluster, job, "the start", |attempts| attempts[0]["state"] == "running");
    let unknown = cluster.cli.run(&["signal", "sleeper", "SAVE"]);
    assert!(unknown.stderr.contains("unknown signal \"SAVE\""), "{unknown:?}");
    let _ = cluster.cli.run(&["signal", "sleeper", "12"]).ok();
    wait_for(&cluster, job, "the end", |attempts| attempts[0]["cause"] == "signal(12)");
}

#[test]
fn queues_create_false_refuses_a_queue_that_no_admin_has_created() {
    let cluster = Cluster::start_configured(1, "[queues]\ncreate = false\n");
    let file = cluster.file("job.yaml", "name: job\nqueue: lab\ntasks: {t: {run: 'true'}}\n");
    let refused = cluster.cli.run(&["submit", &file]);
    assert!(refused.stderr.contains("no queue \"lab\""), "{refused:?}");
    let _ = cluster.cli.run(&["queue", "set", "lab", "--weight", "2"]).ok();
    assert_eq!(cluster.submit(&file), 1);
}
