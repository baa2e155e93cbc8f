//! A cluster without a majority says so, answers reads with its last state, and works again when a
//! member returns. Its events say what happened.

use muster_tests::{Cluster, Http, until};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);
/// Saves a file each second, until another attempt can resume.
const SAVING: &str = "test -n \"$MUSTER_RESUME_FROM\" && exit 0
epoch=0
while :; do
  epoch=$((epoch + 1))
  echo $epoch >$MUSTER_CHECKPOINT_DIR/part-$epoch.pkl
  sleep 1
done";

#[test]
fn majority_loss_is_stated_and_reads_continue() {
    let mut cluster = Cluster::start(3, 1, &["--cpus", "4"]);
    let job = cluster.submit(&cluster.file("j.yaml", "name: j\ntasks: {t: {run: 'true'}}\n"));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded", "{}", cluster.logs());
    until("a cluster that works", SOON, || {
        let ran = cluster.cli.run(&["cluster", "check"]);
        ((ran.code, ran.stdout.as_str()) == (Some(0), "ok\n")).then_some(()).ok_or(ran.stdout + &ran.stderr)
    });

    let (leader, _) = cluster.leader();
    let (other, left) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill_member(leader);
    cluster.kill_member(other);

    // 1. The members state it, once an election can no longer help.
    let missing = "no majority: 1 of 3 members answers, 2 are needed";
    let status = cluster.cli.run(&["cluster", "status"]);
    assert_eq!(status.code, Some(3), "{}{}", status.stdout, status.stderr);
    assert!(status.stdout.starts_with(missing), "{}", status.stdout);
    let check = cluster.cli.run(&["cluster", "check", "--output", "json"]);
    let found: Value = serde_json::from_str(&check.stdout).expect("a document");
    assert_eq!(
        (check.code, &found["state"], &found["reasons"][0]),
        (Some(3), &"down".into(), &missing.into())
    );
    until("a member that is sure", SOON, || {
        let ran = cluster.cli.run(&["submit", &cluster.file("k.yaml", "tasks: {t: {run: 'true'}}\n")]);
        assert_eq!(ran.code, Some(3), "{}", ran.stdout);
        ran.stderr.contains(missing).then_some(()).ok_or(ran.stderr)
    });
    let begun = Instant::now();
    assert_eq!(
        cluster.cli.run(&["submit", &cluster.file("k.yaml", "tasks: {t: {run: 'true'}}\n")]).code,
        Some(3)
    );
    assert!(begun.elapsed() < Duration::from_secs(10), "it took {:?}", begun.elapsed());

    // 2. Reads return the last state, and are marked.
    for args in [&["ps"][..], &["show", "1"], &["workers"], &["logs", "1"], &["events"]] {
        let ran = cluster.cli.run(args);
        assert_eq!(ran.code, Some(0), "{args:?}: {}", ran.stderr);
        assert!(ran.stderr.contains(missing), "{args:?}: {}", ran.stderr);
    }
    let jobs = cluster.cli.json(&["ps"]).expect("a document");
    assert_eq!((&jobs["stale"], &jobs["jobs"][0]["state"]), (&true.into(), &"succeeded".into()));
    let bearer = format!("Bearer {}", cluster.user_token());
    let read = Http::new(&cluster.member_address(left), "GET", "/v1/jobs").header("Authorization", &bearer);
    assert_eq!(read.send().status, 503);
    let stale = read.header("Muster-Accept-Stale", "true").send();
    assert_eq!((stale.status, &stale.json()["stale"]), (200, &true.into()));
    assert!(!stale.header("muster-stale").is_empty());

    // 3. One member is enough to continue.
    cluster.restart_member(other);
    until("a leader", SOON, || {
        let ran = cluster.cli.run(&["cluster", "check"]);
        (ran.stdout == "degraded\n" && ran.code == Some(4)).then_some(()).ok_or(ran.stdout + &ran.stderr)
    });
    assert_eq!(cluster.cli.json(&["ps"]).expect("a document").get("stale"), None);

    // 4. The events name the time without a majority.
    until("the event of the outage", SOON, || {
        let doc = cluster.cli.json(&["events"])?;
        let kinds = doc["events"].as_array().into_iter().flatten().map(|event| &event["kind"]);
        let outages = kinds.filter(|kind| **kind == "no_majority").count();
        if outages == 1 { Ok(()) } else { Err(doc.to_string()) }
    });
}

/// The leader has the job in its log, and only a later majority decides about it.
#[test]
fn majority_loss_during_a_submission_does_not_run_the_job_twice() {
    let mut cluster = Cluster::start(3, 1, &["--cpus", "4"]);
    let file = cluster.file("once.yaml", "name: once\ntasks: {t: {run: 'true'}}\n");
    let (leader, _) = cluster.leader();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.into_iter().for_each(|at| cluster.kill_member(at));
    let ran = cluster.cli.run(&["submit", &file]);
    assert_eq!(ran.code, Some(3), "{}{}", ran.stdout, ran.stderr);
    assert!(ran.stderr.contains("it is unknown whether the job was accepted"), "{}", ran.stderr);
    let id = ran.stderr.split_once("--request-id ").and_then(|(_, rest)| rest.split('`').next());
    let id = id.expect("the request ID").to_owned();

    followers.into_iter().for_each(|at| cluster.restart_member(at));
    let job = until("the job", SOON, || {
        let ran = cluster.cli.run(&["submit", &file, "--request-id", &id]);
        ran.stdout.trim().parse::<u64>().map_err(|_| ran.stderr)
    });
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded", "{}", cluster.logs());
    let jobs = cluster.cli.json(&["ps"]).expect("a document");
    assert_eq!(jobs["jobs"].as_array().map(Vec::len), Some(1), "{jobs}");
}

/// A leader without a majority keeps its role, and confirms no heartbeat of a worker.
#[test]
fn majority_loss_does_not_blame_a_worker_and_costs_no_save() {
    let mut cluster = Cluster::start(3, 2, &["--cpus", "4"]);
    let (attempts, go) = (cluster.dir.path().join("attempts"), cluster.dir.path().join("go"));
    let text = format!(
        "name: j\ntasks: {{t: {{lease: 10s, run: 'echo x >> {}; until test -e {}; do sleep 0.1; done'}}}}\n",
        attempts.display(),
        go.display()
    );
    let job = cluster.submit(&cluster.file("j.yaml", &text));
    let started = |count: usize| {
        let text = std::fs::read_to_string(&attempts).unwrap_or_default();
        (text.lines().count() == count).then_some(()).ok_or(text)
    };
    until("the first attempt", SOON, || started(1));
    let checkpoint = json!({"watch": "part-*.pkl", "settle": "300ms"});
    let task = json!({"run": SAVING, "workers": 2, "lease": "10s", "checkpoint": checkpoint});
    let text = json!({"name": "gang", "tasks": {"t": task}}).to_string();
    let gang = cluster.submit(&cluster.file("gang.yaml", &text));
    let saved = until("a checkpoint of the gang", SOON, || {
        let doc = cluster.cli.json(&["checkpoint", "list", &gang.to_string()])?;
        let steps = doc["checkpoints"].as_array().into_iter().flatten();
        steps.filter_map(|checkpoint| checkpoint["step"].as_u64()).max().ok_or_else(|| doc.to_string())
    });
    let (leader, _) = cluster.leader();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.into_iter().for_each(|at| cluster.kill_member(at));
    // After this time, a leader with a majority counts a silent worker as lost.
    let begun = Instant::now();
    let lease = Duration::from_secs(13);
    until("the end of all leases", SOON, || (begun.elapsed() > lease).then_some(()).ok_or("not yet"));
    followers.into_iter().for_each(|at| cluster.restart_member(at));

    until("the second attempt", SOON, || started(2));
    std::fs::write(&go, "").expect("write a file");
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc}");
    let cause = &doc["tasks"][0]["attempts"][0]["cause_text"];
    assert_eq!(cause, "its lease ended because no renewal reached the worker", "{doc}");
    // The gang has saved for at least 7 s since.
    let doc = cluster.finished(gang, SOON);
    let resumed = doc["tasks"][0]["attempts"][1]["resumed_step"].as_u64();
    assert!(resumed >= Some(saved + 5), "{saved}: {doc:#}{}", cluster.logs());
    let events = cluster.cli.json(&["events"]).expect("a document");
    let lost = events["events"].as_array().into_iter().flatten().find(|event| event["kind"] == "worker_lost");
    assert_eq!(lost, None);
}

#[test]
fn events_list_drains_with_their_user() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4"]);
    until("the start of the member", SOON, || {
        let doc = cluster.cli.json(&["events"])?;
        let text = format!("member 1 started: version {}", env!("CARGO_PKG_VERSION"));
        let has_started = doc["events"].as_array().into_iter().flatten().any(|event| event["text"] == text);
        if has_started { Ok(()) } else { Err(doc.to_string()) }
    });
    for args in [&["worker", "drain", "w1", "--reason", "new disk"][..], &["worker", "undrain", "w1"]] {
        let ran = cluster.cli.run(args);
        assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    }
    let doc = cluster.cli.json(&["events"]).expect("a document");
    let events = doc["events"].as_array().expect("a list");
    let kinds: Vec<&str> = events.iter().filter_map(|event| event["kind"].as_str()).collect();
    assert!(kinds.ends_with(&["drain_started", "drain_ended"]), "{doc}");
    let drain = &events[events.len() - 2];
    assert_eq!(drain["text"], "worker w1 is being drained: new disk");
    assert_ne!(drain["user"], "", "{drain}");
    assert_eq!(doc["last"], drain["number"].as_u64().expect("a number") + 1);

    // A program reads one page after another.
    let bearer = format!("Bearer {}", cluster.user_token());
    let path = format!("/v1/events?after=0&limit={}", events.len() - 1);
    let page = Http::new(&cluster.member_address(0), "GET", &path).header("Authorization", &bearer).send();
    assert_eq!(page.json()["events"].as_array().map(Vec::len), Some(events.len() - 1));
    assert!(page.header("link").contains("rel=\"next\""), "{}", page.header("link"));
}
