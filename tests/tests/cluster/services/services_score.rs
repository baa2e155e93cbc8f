//! `muster score`, through a gateway and with replicas of its own.

use crate::services::serving::{Gateway, LIMIT, WORKER, deploy, flag, serving_web};
use muster_tests::cluster::pids_with;
use muster_tests::{Cluster, Ran, until};
use serde_json::{Value, json};
use std::time::Instant;

fn score(cluster: &Cluster, input: &str, more: &[&str]) -> Ran {
    cluster.cli.run(&[&["score", "--service", "web", "--input", input, "--path", "/score"], more].concat())
}

fn results(cluster: &Cluster, artifact: &str) -> Vec<Value> {
    let text = cluster.cli.run(&["artifact", "get", artifact.trim(), "-"]).ok();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn service_score_keeps_the_order_and_marks_failed_rows() {
    let (cluster, _gateway) = serving_web(1, "replicas: 2");
    until("the address of the gateway", LIMIT, || {
        let doc = cluster.cli.json(&["service", "list"])?;
        doc["gateways"][0].is_string().then_some(()).ok_or(doc.to_string())
    });
    let rows =
        [json!({"seconds": 0.3}), json!({"status": 422}), json!({"fail_once": flag(&cluster, "once")})];
    let input = cluster.file("rows.jsonl", &format!("{}\n{}\nno JSON\n{}\n", rows[0], rows[1], rows[2]));

    let ran = score(&cluster, &input, &["--publish", "scores"]);

    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.stderr.contains("4 rows, 2 failed; nothing was published"), "{ran:?}");
    let found = results(&cluster, &ran.stdout);
    assert_eq!(found[0], json!({"row": 1, "status": 200, "result": {"answer": "v1", "row": rows[0]}}));
    assert_eq!((&found[1]["status"], &found[2]["status"]), (&json!(422), &json!(400)));
    assert_eq!((found.len(), &found[3]["result"]["row"]), (4, &rows[2]));

    let job = ran.stdout.split('.').next().unwrap();
    let again = cluster.cli.run(&["rerun", job, "--failed"]);
    assert!(again.stderr.contains(&format!("muster rerun {job} --from score")), "{again:?}");

    // A table, at a limited rate.
    let input = cluster.file("rows.csv", &format!("n,zip\n{}", "1,2\n".repeat(21)));
    let begun = Instant::now();
    let _ = score(&cluster, &input, &["--rate", "20", "--text", "zip", "--publish", "scores"]).ok();
    assert!(begun.elapsed().as_millis() >= 900);
    assert_eq!(results(&cluster, "scores@1")[20]["result"]["row"], json!({"n": 1, "zip": "2"}));

    // Wrong settings do not take as long as the data set.
    let input = cluster.file("bad.jsonl", &"{\"status\": 404}\n".repeat(1_000));
    let ran = score(&cluster, &input, &[]);
    assert!(ran.code == Some(1) && ran.stdout.is_empty() && ran.stderr.contains("100 failures"), "{ran:?}");
    assert!(ran.stderr.contains("--path"), "{ran:?}");

    // A rollout does not mix two revisions.
    let input = cluster.file("long.jsonl", &"{}\n".repeat(10_000));
    let job = score(&cluster, &input, &["--rate", "20", "--publish", "mixed", "--detach"]).ok();
    deploy(&cluster, "web", "v2", "replicas: 2", "");
    let doc = cluster.finished(job.trim().parse().unwrap(), LIMIT);
    assert_eq!((&doc["state"], &doc["labels"]["revision"]), (&json!("failed"), &json!("1")));
    let logs = cluster.cli.run(&["logs", &format!("{}.score", job.trim())]);
    assert!(format!("{logs:?}").contains("no longer serves"), "{logs:?}");
}

#[test]
fn service_score_with_its_own_replicas_needs_no_client_and_leaves_none() {
    let cluster = Cluster::start(1, 1, WORKER);
    let _gateway = Gateway::start(&cluster, &[]);
    let log = flag(&cluster, "log");
    deploy(&cluster, "web", &format!("v1 --log {log}-$MUSTER_TASK"), "auth: key", "");
    let rows: Vec<String> = (0..50).map(|n| json!({"n": n}).to_string()).collect();
    let input = cluster.file("rows.jsonl", &rows.join("\n"));
    assert!(score(&cluster, &input, &[]).stderr.contains("needs a key"));

    let job: u64 = score(&cluster, &input, &["--replicas", "3", "--detach"]).ok().trim().parse().unwrap();

    assert_eq!(cluster.finished(job, LIMIT)["state"], "succeeded");
    let found = results(&cluster, &format!("{job}.score.results"));
    assert_eq!(found.iter().map(|line| line["result"]["row"].to_string()).collect::<Vec<_>>(), rows);
    assert!(!std::path::Path::new(&format!("{log}-serve")).exists(), "the service got a request");
    assert_eq!(pids_with(&format!("{log}-replica")), []);
}
