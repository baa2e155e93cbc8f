//! Cost accounting with real processes: the report sums to the capacity, and a budget holds jobs
//! that cost more.

use crate::access::teams::{User, cluster_with};
use crate::services::serving::deploy;
use muster_tests::{Cluster, until};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
/// A price so high that a GPU costs one USD per second.
const PRICE: &str = "usd_per_hour=7200";

fn report(cluster: &Cluster, by: &str) -> Value {
    cluster.cli.json(&["cost", "report", "--by", by]).expect("a document")
}

#[test]
fn cost_report_sums_to_capacity_and_budget_holds_jobs() {
    let cluster = Cluster::start(1, 1, &["--gpus", "2xH100-80GB", "--label", PRICE]);
    cluster.wait_workers(1);
    // 1. A job succeeds: its time is useful, the rest is idle, and the sum is the capacity.
    let short = cluster.file(
        "short.json",
        &json!({"name": "short", "queue": "a", "labels": {"team": "vision"}, "tasks": {"t": {"run": "sleep 2", "resources": {"gpus": 1}}}})
            .to_string(),
    );
    let job = cluster.submit(&short);
    let done = cluster.finished(job, SOON);
    assert_eq!(done["state"], "succeeded", "{done:#}");
    let doc = report(&cluster, "queue");
    let number = |value: &Value| value.as_f64().unwrap_or(-1.0);
    let total = &doc["total"]["gpu_seconds"];
    assert!((number(&total["total"]) - number(&doc["capacity_gpu_seconds"])).abs() < 0.001, "{doc:#}");
    let row = |doc: &Value, key: &str| {
        let rows = doc["rows"].as_array().cloned().unwrap_or_default();
        rows.into_iter().find(|row| row["key"] == key).unwrap_or_default()
    };
    let queue = row(&doc, "a");
    let useful = number(&queue["gpu_seconds"]["useful"]);
    // The start of the program counts separately.
    assert!((1.5..20.0).contains(&useful) && number(&queue["gpu_seconds"]["total"]) >= 2.0, "{doc:#}");
    assert!((number(&queue["usd"]["useful"]) - useful).abs() < 0.01, "a USD a second: {doc:#}");
    assert!(number(&row(&doc, "")["gpu_seconds"]["idle"]) > useful, "{doc:#}");
    let team = cluster.cli.json(&["cost", "report", "--by", "label", "--label", "team"]).expect("a document");
    assert!((number(&row(&team, "vision")["gpu_seconds"]["useful"]) - useful).abs() < 0.001, "{team:#}");
    let jobs = report(&cluster, "job");
    assert_eq!(row(&jobs, &job.to_string())["name"], "short", "{jobs:#}");
    // 2. A job whose forecast exceeds its budget is refused.
    let dear = json!({"name": "dear", "budget": {"usd": 5}, "tasks": {"t": {"run": "sleep 60", "timeout": "60s", "resources": {"gpus": 1}}}});
    let refused =
        cluster.cli.run(&["submit", &cluster.file("dear.json", &dear.to_string()), "--output", "json"]);
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert!(
        refused.stdout.contains("BUDGET_EXCEEDED") || refused.stderr.contains("BUDGET_EXCEEDED"),
        "{refused:?}"
    );
    // 3. A job without a time limit is held when it has exceeded a budget. Budgets are checked when
    //   they are set.
    let long =
        json!({"name": "long", "queue": "b", "tasks": {"t": {"run": "sleep 600", "resources": {"gpus": 1}}}});
    let long = cluster.submit(&cluster.file("long.json", &long.to_string()));
    until("it runs and has cost something", SOON, || {
        let doc = report(&cluster, "queue");
        let spent = number(&row(&doc, "b")["usd"]["useful"]);
        if spent > 0.0 { Ok(()) } else { Err(format!("{doc:#}")) }
    });
    let set = cluster.cli.run(&["budget", "set", "queue:b", "--usd", "0.000001", "--on-exceed", "hold"]);
    assert_eq!(set.code, Some(0), "{set:?}");
    until("it is held", SOON, || {
        let doc = cluster.cli.json(&["show", &long.to_string()]).expect("a document");
        let cause = doc["tasks"][0]["attempts"][0]["cause"].clone();
        if doc["state"] == "held" && cause == "evicted(budget)" { Ok(()) } else { Err(format!("{doc:#}")) }
    });
    let budgets = cluster.cli.json(&["budget", "show"]).expect("a document");
    assert_eq!(budgets["budgets"][0]["scope"], "queue:b", "{budgets:#}");
    assert_eq!(budgets["budgets"][0]["alerts"], json!([50, 80, 100]), "{budgets:#}");
}

#[test]
fn budget_stops_a_job_of_a_child_queue_in_time() {
    let cluster = Cluster::start(1, 1, &["--gpus", "1xH100-80GB", "--label", "usd_per_hour=3600/h"]);
    cluster.wait_workers(1);
    let says = |line: &str, expected: &str| {
        let ran = cluster.cli.run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(ran.stdout.contains(expected) || ran.stderr.contains(expected), "{line}: {ran:?}");
    };
    says("queue set research --weight 2", "");
    says("queue set interns --parent research", "");
    says("budget set queue:reserch --usd 2", "did you mean research?");
    says("budget set queue:research --usd 2 --on-exceed cancel", "idle and boot time");
    let labels = json!({"team": "vision", "description": "x".repeat(240)});
    let tasks = json!({"t": {"run": "sleep 600", "resources": {"gpus": 1}}});
    let job = json!({"queue": "interns", "labels": labels, "tasks": tasks});
    let job = cluster.submit(&cluster.file("job.json", &job.to_string()));
    assert_eq!(cluster.finished(job, SOON)["state"], "cancelled");
    let doc = report(&cluster, "namespace");
    assert_eq!(doc["rows"][1]["key"], "default", "{doc:#}");
    assert!(doc["rows"][1]["usd"]["total"].as_f64().is_some_and(|usd| usd < 7.0), "{doc:#}");
    says("cost report --by label --label team", "vision");
    says("cost report --by label --label taem", "(none)");
    says("cost report --by label --label taem", "no job in this report has the label");
    let service =
        json!({"name": "api", "budget": {"usd": 1}, "tasks": {"s": {"run": "serve", "service": {}}}});
    let refused = cluster.cli.run(&["submit", &cluster.file("api.json", &service.to_string())]);
    assert!(refused.code != Some(0) && refused.stderr.contains("ignore the job's budget"), "{refused:?}");
}

#[test]
fn raised_budget_resumes_replicas_and_names_resets_and_held_jobs() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", "", "--label", PRICE]);
    let said = |line: &str| {
        let ran = cluster.cli.run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.stderr
    };
    let set = |rest: &str| said(&format!("budget set queue:default {rest}"));
    let reaches = |job: u64, state: &str| {
        until(state, SOON, || {
            let doc = cluster.cli.json(&["show", &job.to_string()])?;
            if doc["state"] == state { Ok(()) } else { Err(format!("{doc:#}")) }
        });
    };
    set("--usd 9000 --on-exceed warn");
    assert!(!set("--usd 9000 --on-exceed hold").contains("no longer"));
    set("--usd 9000 --include cpu-tasks --on-exceed cancel");
    let reset = set("--usd 9001");
    assert!(reset.contains("has `--on-exceed cancel`"), "{reset}");
    let replica = deploy(&cluster, "web", "v1", "", "") + 1;
    let job = cluster.submit(&cluster.file("job.yaml", "tasks: {t: {run: sleep 600}}"));
    for lifted in ["--usd 9000", "--remove"] {
        set("--usd 0.000001");
        reaches(replica, "held");
        let text = set(lifted);
        assert!(text.contains(&format!("still held: {job}; `muster release")), "{text}");
        reaches(replica, "running");
    }
    set("--usd 0.000001");
    assert!(said(&format!("release {job}")).contains("does not stop this work again"));
}

#[test]
fn budget_needs_a_price_and_then_closes_new_queues() {
    let mut cluster = cluster_with("", &[]);
    let admin = User::first(&cluster);
    cluster.file("limited.yaml", "name: limited\nbudget: {usd: 5}\nrun: 'true'");
    for line in ["budget set queue:lab --usd 5", "submit limited.yaml", "job put limited.yaml"] {
        admin.cannot(line, "usd_per_hour");
    }
    cluster.file("night.yaml", "name: night\nqueue: night\nrun: 'true'");
    admin.does("job put night.yaml", "");
    admin.does("run --queue used --detach -- sleep 600", "");
    cluster.add_worker("w2", &["--cpus", "1", "--notice-sources", "", "--label", "usd_per_hour=1"]);
    cluster.wait_workers(2);
    admin.does("budget set queue:lab --usd 5", "");

    let faults = admin.get("/v1/faults").json();
    assert_eq!(faults["counts"]["worker_unpriced"], 1, "{faults:#}");
    assert_eq!(faults["counts"]["stored_job_refused"], 1, "{faults:#}");
    for line in [
        "run --queue night -- true",
        "plan night.yaml",
        "job put night.yaml",
        "submit @night",
        "update 1 --queue night",
    ] {
        admin.cannot(line, "queue set night");
    }
    admin.does("run --queue used --detach -- true", "");
    admin.does("queue set night --weight 1", "");
    admin.does("submit @night", "");
}

#[test]
fn ended_job_is_hidden_from_the_new_namespace_of_its_queue() {
    let cluster = cluster_with("", &["--label", PRICE]);
    let admin = User::first(&cluster);
    let ann = User::new(&cluster, "ann", "submitter", "default");
    let eva = User::new(&cluster, "eva", "admin", "speech");
    let ended = ann.submit(&json!({"name": "old", "queue": "lab", "run": "echo marker; exit 3"}));
    let _ = cluster.finished(ended, SOON);
    ann.does("run --queue lab --detach -- sleep 600", "");
    admin.does("queue set lab --namespace speech", "unfinished jobs of the queue (1) have moved");

    eva.does("show 2", "");
    ann.does("logs 1", "marker");
    for line in ["show 1", "logs 1", "rerun 1 --failed", "budget set job:1 --usd 1"] {
        eva.cannot(line, "no job 1");
    }
    for line in ["ps -o json", "cost report --by job -o json"] {
        ann.does(line, "\"old\"");
        assert!(!eva.does(line, "").contains("\"old\""), "{line}");
    }
    for line in ["rerun 1 --failed", "rerun 1 --from main"] {
        admin.cannot(line, "has ended in namespace default");
    }
}
