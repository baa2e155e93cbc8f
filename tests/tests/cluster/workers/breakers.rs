//! Circuit breakers of workers as users meet them.

use muster_tests::Cluster;
use serde_json::Value;
use std::time::Duration;

/// The workers that are paused by their circuit breakers.
fn paused(cluster: &Cluster) -> Vec<Value> {
    let doc = cluster.cli.json(&["workers"]).unwrap();
    let workers = doc["workers"].as_array().unwrap().iter();
    workers.filter(|worker| worker["breaker"] != Value::Null).cloned().collect()
}

#[test]
fn flaky_jobs_pause_neither_workers_nor_commands() {
    let cluster = Cluster::start(1, 3, &[]);
    let submit = |name: &str| {
        let text = format!(
            "name: {name}
defaults: {{retry: {{attempts: 5, backoff: {{initial: 50ms, max: 100ms}}}}}}
tasks: {{t: {{array: 0-7, run: '[ $MUSTER_ATTEMPT -ge 3 ]', resources: {{cpus: 0.1}}}}}}
"
        );
        cluster.submit(&cluster.file(&format!("{name}.yaml"), &text))
    };
    for job in ["first", "second", "third"].map(submit) {
        assert_eq!(cluster.finished(job, Duration::from_secs(60))["state"], "succeeded");
    }
    assert_eq!(paused(&cluster), Vec::<Value>::new());
    // A pause takes at least 30 s, in which the tasks would wait although all workers are free.
    let events = cluster.cli.json(&["events"]).unwrap();
    assert!(!events.to_string().contains("breaker_opened"), "{events}");
}

#[test]
fn failed_commands_of_a_user_pause_no_worker() {
    let cluster = Cluster::start(1, 2, &[]);
    for code in 1..=6 {
        let ran = cluster.cli.run(&["run", "--", "sh", "-c", &format!("exit {code}")]);
        assert_eq!(ran.code, Some(code), "{}", ran.stderr);
    }
    let doc = cluster.cli.json(&["workers"]).unwrap();
    for worker in doc["workers"].as_array().unwrap() {
        assert_eq!((&worker["state"], &worker["breaker"]), (&"ready".into(), &Value::Null), "{worker}");
    }

    // The messages state what changed.
    for (verb, expected) in [
        ("undrain", "w1 was not draining; it takes new work\n"),
        ("drain", "no new work is placed on w1; running tasks may finish\n"),
        ("undrain", "w1: drain ended; it takes new work\n"),
    ] {
        let ran = cluster.cli.run(&["worker", verb, "w1"]);
        assert_eq!((ran.code, ran.stderr.as_str()), (Some(0), expected));
    }
}

#[test]
fn history_of_a_worker_has_its_own_events_also_after_its_removal() {
    let cluster = Cluster::start(1, 2, &["--gpus", "1xH100-80GB"]);
    for name in ["w1", "w2"] {
        let worker = cluster.cli.json(&["worker", "show", name]).unwrap();
        let _ = cluster
            .cli
            .run(&["gpus", "quarantine", worker["gpus"][0]["uuid"].as_str().unwrap(), "--reason", "hot"])
            .ok();
        let _ = cluster.cli.run(&["worker", "drain", name]).ok();
    }
    let doc = cluster.cli.json(&["worker", "history", "w1"]).unwrap();
    let kinds: Vec<_> = doc["events"].as_array().unwrap().iter().map(|event| &event["kind"]).collect();
    assert_eq!(kinds, ["worker_joined", "gpu_quarantined", "drain_started"]);
    let _ = cluster.cli.run(&["worker", "remove", "w1"]).ok();
    let text = cluster.cli.run(&["worker", "history", "w1"]).ok();
    assert!(text.contains("w1 was removed") && !text.contains("w2"), "{text}");
    assert_eq!(cluster.cli.run(&["worker", "history", "w9"]).code, Some(1));
}

#[test]
fn commands_that_read_like_faults_of_a_machine_pause_no_worker() {
    let cluster = Cluster::start(1, 2, &[]);
    let texts = ["(os error 28)", ": No space left on device (os error 28)", "the store does not answer"];
    let submit = |n: usize| {
        let task = format!("{{run: ['x{n} {}'], constraints: [\"worker.name == 'w1'\"]}}", texts[n % 3]);
        cluster.submit(&cluster.file(&format!("j{n}.yaml"), &format!("tasks: {{t: {task}}}")))
    };
    for job in (0..9).map(submit).collect::<Vec<_>>() {
        let doc = cluster.finished(job, Duration::from_secs(90));
        assert_eq!(doc["tasks"][0]["attempts"][0]["cause_kind"], "program", "{doc:#}");
        let explain = ["explain", &job.to_string()];
        let (doc, text) = (cluster.cli.json(&explain).unwrap(), cluster.cli.run(&explain).ok());
        assert!(doc["ends"][0]["hint"].as_str().is_some_and(|hint| text.contains(hint)), "{doc:#}{text}");
    }
    assert!(!cluster.cli.run(&["worker", "history", "w1"]).ok().contains("paused"));
}
