//! Large jobs and long lists: each answer fits in a message, and a list that is cut says so.

use crate::scaled;
use muster_tests::Cluster;
use serde_json::{Value, json};
use std::time::Duration;

fn names(doc: &Value) -> Vec<&str> {
    doc["tasks"].as_array().into_iter().flatten().filter_map(|task| task["name"].as_str()).collect()
}

#[test]
fn large_job_is_shown_in_pages() {
    let cluster = Cluster::start(1, 0, &[]);
    // A message with all tasks would be too large.
    let count = scaled(30_000, 100_000) as usize;
    let command = format!("true {}", "x".repeat(400));
    let task = |n| format!("\"t{n}\": {{\"run\": \"{command}\"}}");
    let tasks: Vec<String> = (0..count).map(task).collect();
    let file = cluster.file("large.json", &format!("{{\"tasks\": {{{}}}}}", tasks.join(",")));
    assert_eq!(cluster.submit(&file), 1);
    let cli = &cluster.cli;

    let shown = cli.run(&["show", "1"]);
    assert!(shown.stderr.contains("1,000 of ") && shown.stderr.contains(" tasks shown"), "{}", shown.stderr);
    assert!(shown.ok().lines().count() > 1_000);
    let first = cli.json(&["show", "1", "--limit", "2"]).unwrap();
    assert_eq!((names(&first), &first["tasks_omitted"]), (vec!["t0", "t1"], &(count - 2).into()));
    assert_eq!(cli.json(&["show", "1.t5"]).unwrap()["name"], "t5");
    let unknown = cli.run(&["show", "1.x"]);
    assert_eq!(unknown.code, Some(1), "{}", unknown.stderr);

    let _ = cli.run(&["cancel", "1.t20000"]).ok();
    let cancelled = cli.json(&["show", "1", "--state", "cancelled"]).unwrap();
    assert_eq!((names(&cancelled), &cancelled["tasks_omitted"]), (vec!["t20000"], &0.into()));
    let all = cli.json(&["show", "1", "--all"]).unwrap();
    assert_eq!((names(&all).len(), names(&all).last().copied()), (count, Some(&*format!("t{}", count - 1))));
    assert_eq!(cli.run(&["graph", "1"]).ok().lines().count(), count + 1);
}

#[test]
fn largest_scripts_reach_their_worker() {
    let cluster = Cluster::start(1, 1, &[]);
    // One of them exceeds the default limit of gRPC, and all together exceed that of a message.
    let script = format!("true #{}", "x".repeat((4 << 20) - 6));
    let job = json!({"tasks": {"t": {"array": "0-2", "resources": {"cpus": 0.1}, "run": script}}});
    let id = cluster.submit(&cluster.file("scripts.json", &job.to_string()));
    assert_eq!(cluster.finished(id, Duration::from_secs(120))["state"], "succeeded");
}

#[test]
fn job_list_that_is_cut_says_how_many_jobs_match() {
    let cluster = Cluster::start(1, 0, &[]);
    let file = cluster.file("one.yaml", "tasks: {t: {run: 'true'}}\n");
    (0..3).for_each(|_| _ = cluster.submit(&file));
    let cut = cluster.cli.run(&["ps", "--limit", "2"]);
    assert_eq!(cut.stderr, "2 of 3 jobs shown; --limit N shows more\n");
    assert_eq!(cluster.cli.json(&["ps", "-n", "2"]).unwrap()["omitted"], 1);
    let all = cluster.cli.run(&["ps", "--limit", "3"]);
    assert_eq!((all.stderr.as_str(), all.stdout.lines().count()), ("", 4));
}
