//! `muster score`, through a gateway and with replicas of its own.

use crate::services::serving::{Gateway, LIMIT, WORKER, deploy, flag, server, serving_web, wait_file};
use crate::workers::isolation::isolated;
use muster_tests::cluster::pids_with;
use muster_tests::{Cluster, Ran, until};
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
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
    let begun = flag(&cluster, "begun");
    let input =
        cluster.file("long.jsonl", &format!("{{}}\n{}\n{}", json!({"fail_once": begun}), "{}\n".repeat(298)));
    let job = score(&cluster, &input, &["--rate", "5", "--publish", "mixed", "--detach"]).ok();
    wait_file(&begun);
    deploy(&cluster, "web", "v2", "replicas: 2", "");
    let doc = cluster.finished(job.trim().parse().unwrap(), LIMIT);
    assert_eq!((&doc["state"], &doc["labels"]["revision"]), (&json!("failed"), &json!("1")));
    let logs = cluster.cli.run(&["logs", &format!("{}.score", job.trim())]);
    assert!(format!("{logs:?}").contains("no longer serves"), "{logs:?}");

    // Its answers are kept, and the next revision gets only the other rows.
    let found = results(&cluster, &score(&cluster, &input, &["--resume", job.trim()]).ok());
    assert_eq!((&found[0]["result"]["answer"], &found[0]["revision"]), (&json!("v1"), &json!(1)));
    assert_eq!(found[299], json!({"row": 300, "status": 200, "result": {"answer": "v2", "row": {}}}));
    let other = score(&cluster, &cluster.file("other.jsonl", "{}"), &["--resume", job.trim()]);
    assert!(other.stderr.contains("other requests"), "{other:?}");
}

#[test]
fn service_score_with_its_own_replicas_needs_no_client_and_leaves_none() {
    let cluster = Cluster::start(1, 1, WORKER);
    let _gateway = Gateway::start(&cluster, &[]);
    let log = flag(&cluster, "log");
    deploy(&cluster, "web", &format!("v1 --log {log}-$MUSTER_TASK"), "auth: key", "");
    let rows: Vec<String> = (0..50).map(|n| json!({"n": n}).to_string()).collect();
    let input = cluster.file("rows.jsonl", &rows.join("\n"));

    let job: u64 = score(&cluster, &input, &["--replicas", "3", "--detach"]).ok().trim().parse().unwrap();

    assert_eq!(cluster.finished(job, LIMIT)["state"], "succeeded");
    let found = results(&cluster, &format!("{job}.score.results"));
    assert_eq!(found.iter().map(|line| line["result"]["row"].to_string()).collect::<Vec<_>>(), rows);
    assert!(!std::path::Path::new(&format!("{log}-serve")).exists(), "the service got a request");
    assert_eq!(pids_with(&format!("{log}-replica")), []);
}

#[test]
fn service_score_closes_its_own_replicas_to_other_jobs() {
    let Some(cluster) = isolated("user", &[]) else { return };
    let _gateway = Gateway::start(&cluster, &[]);
    deploy(&cluster, "web", "v1", "auth: key", "");
    let open = flag(&cluster, "open");
    std::fs::create_dir(&open).unwrap();
    std::fs::set_permissions(&open, PermissionsExt::from_mode(0o777)).unwrap();
    let input = cluster.file("rows.jsonl", &json!({"until": format!("{open}/go")}).to_string());
    let job = score(&cluster, &input, &["--replicas", "1", "--detach"]).ok();
    wait_file(&format!("{open}/go.begun"));
    let port = pids_with(&flag(&cluster, "server.py")).into_iter().find_map(|pid| {
        let env = std::fs::read_to_string(format!("/proc/{pid}/environ")).ok()?;
        let port = env.split('\0').find_map(|it| it.strip_prefix("MUSTER_PORT="))?;
        env.contains("MUSTER_TASK=replica").then(|| port.to_owned())
    });
    let port = port.unwrap();

    let text = format!("if (exec 3<>/dev/tcp/127.0.0.1/{port}) 2>/dev/null; then echo yes; else echo no; fi");
    assert_eq!(cluster.cli.run(&["run", "--", "bash", "-c", &text]).ok(), "no\n");
    assert!(std::net::TcpStream::connect(format!("127.0.0.1:{port}")).is_ok(), "root is admitted");

    cluster.file("open/go", "");
    assert_eq!(cluster.finished(job.trim().parse().unwrap(), LIMIT)["state"], "succeeded");
    let _ = cluster.cli.run(&["service", "delete", "web", "--force"]).ok();
}

#[test]
fn service_score_killed_at_90_percent_sends_only_the_rest_and_has_labels() {
    let cluster = Cluster::start(1, 1, WORKER);
    let _gateway = Gateway::start(&cluster, &[]);
    let (log, go) = (flag(&cluster, "log"), flag(&cluster, "go"));
    let run = server(&cluster, &format!("v1 --log {log}"));
    let task = json!({"run": run, "service": {}, "deploy": {"settle": "100ms"}});
    let file = json!({"name": "web", "labels": {"team": "vision", "use": "live"}, "tasks": {"serve": task}});
    let _ = cluster.finished(cluster.submit(&cluster.file("web.json", &file.to_string())), LIMIT);
    let mut rows: Vec<Value> = (0..10).map(|n| json!({"n": n})).collect();
    rows[9] = json!({"until": go});
    let input = cluster.file("rows.jsonl", &rows.iter().map(Value::to_string).collect::<Vec<_>>().join("\n"));
    let job = score(&cluster, &input, &["--replicas", "1", "--label", "use=batch", "--detach"]).ok();
    let (job, id) = (job.trim(), job.trim().parse::<u64>().unwrap());
    wait_file(&format!("{go}.begun"));
    let line = |n: usize| {
        format!(r#"{{"row":{},"status":200,"result":{{"answer": "v1", "row": {{"n": {n}}}}}}}"#, n + 1)
    };
    let bytes: usize = (0..9).map(|n| line(n).len() + 1).sum();
    until("a checkpoint of nine rows", LIMIT, || {
        let doc = cluster.cli.json(&["checkpoint", "list", job])?;
        let is_saved = doc["checkpoints"].as_array().into_iter().flatten().any(|one| one["size"] == bytes);
        is_saved.then_some(()).ok_or(doc.to_string())
    });

    let senders = pids_with("score-run");
    for pid in pids_with(&log).into_iter().filter(|pid| senders.contains(pid)) {
        let _ = kill(pid, Signal::SIGKILL);
    }
    assert_eq!(cluster.finished(id, LIMIT)["state"], "failed");
    cluster.file("go", "");
    let _ = cluster.cli.run(&["rerun", job, "--failed", "--wait"]).ok();

    let found = results(&cluster, &format!("{job}.score.results"));
    assert_eq!(found.iter().map(|line| line["result"]["row"].clone()).collect::<Vec<_>>(), rows);
    assert_eq!(std::fs::read_to_string(&log).unwrap().matches("POST").count(), 11);
    let doc = cluster.finished(id, LIMIT);
    assert_eq!((&doc["labels"]["team"], &doc["labels"]["use"]), (&json!("vision"), &json!("batch")));
}
