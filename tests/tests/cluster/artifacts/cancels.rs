//! What a cancel does with results and saves that are not stored yet.

use muster_tests::cluster::bring_store_back;
use muster_tests::{Cluster, until};
use serde_json::Value;
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);
const WORKER: [&str; 4] = ["--cpus", "2", "--notice-sources", ""];

fn submit(cluster: &Cluster, fields: &str, run: &str) -> u64 {
    let run = Value::from(run);
    cluster.submit(&cluster.file("job.yaml", &format!("tasks: {{t: {{{fields}, run: {run}}}}}")))
}

/// The task of job 1, if its attempt has this state.
fn task_in(cluster: &Cluster, state: &str) -> Result<Value, String> {
    let doc = cluster.cli.json(&["show", "1"])?;
    let task = &doc["tasks"][0];
    if task["attempts"][0]["state"] == state {
        Ok(task.clone())
    } else {
        Err(doc.to_string() + &cluster.logs())
    }
}

#[test]
fn discard_stops_the_hash_of_a_huge_output_that_a_cancel_waits_for() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let job = submit(&cluster, "outputs: {x: {path: huge}}", "truncate -s 1T $MUSTER_OUTPUT_DIR/huge");
    let reads_it = || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", cluster.agent("w1"))).unwrap();
        open.flatten().any(|fd| std::fs::read_link(fd.path()).is_ok_and(|file| file.ends_with("huge")))
    };
    until("the upload", SOON, || task_in(&cluster, "storing"));
    until("the open file", SOON, || reads_it().then_some(()).ok_or_else(|| cluster.logs()));
    for _ in 0..2 {
        let said = cluster.cli.run(&["cancel", "1"]).stderr;
        assert!(said.contains("still stores its results") && said.contains("`--discard-results`"), "{said}");
    }
    let command = "`muster cancel --discard-results 1.t`";
    let task = task_in(&cluster, "storing").unwrap();
    assert!(task["blocker"].as_str().unwrap().contains(command), "{task}");
    let explained = cluster.cli.json(&["explain", "1"]).unwrap().to_string();
    assert!(explained.contains(command), "{explained}");

    let ran = cluster.cli.run(&["cancel", "--discard-results", "1.t"]);

    assert_eq!((ran.code, ran.stderr.lines().next()), (Some(0), Some("cancelled task 1.t (1 index)")));
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "cancelled");
    let end = "cancelled by a user; its unstored results were discarded";
    assert_eq!(doc["tasks"][0]["attempts"][0]["cause_text"], end);
    let shown = cluster.cli.run(&["show", "1"]).ok();
    assert!(shown.contains("the unstored results of t#1 were discarded"), "{shown}");
    let none = cluster.cli.run(&["artifact", "get", "1"]).stderr;
    assert!(none.contains("has given up its results") && none.contains("`muster logs 1`"), "{none}");
    until("the end of the hash", SOON, || (!reads_it()).then_some(()).ok_or_else(|| cluster.logs()));
    until("the entry of the audit log", SOON, || {
        let audit = cluster.cli.run(&["audit", "list"]);
        audit.stdout.contains("1.t, discard results").then_some(()).ok_or_else(|| format!("{audit:?}"))
    });
}

#[test]
fn cancel_of_a_gang_keeps_its_last_save_and_results_through_an_outage_of_the_store() {
    // Without the cancel, an ended rank waits 5 s for a proposal of rank 0.
    let outage = Duration::from_secs(6);
    let cluster = Cluster::start(1, 2, &WORKER);
    let [store, away, go] = ["store", "away", "go"].map(|name| cluster.dir.path().join(name));
    let run = format!(
        "until test -e {go}; do sleep 0.05; done; mkdir -p out/step-2; echo $RANK > out/step-2/rank$RANK.pt; \
         echo $RANK > $MUSTER_OUTPUT_DIR/rows; touch {go}$RANK; exec sleep 600",
        go = go.display()
    );
    let job = submit(&cluster, "workers: 2, checkpoint: {dir: out, settle: 300ms}", &run);
    until("both ranks", SOON, || task_in(&cluster, "running"));
    std::fs::rename(&store, &away).unwrap();
    std::fs::write(&go, "").unwrap();
    until("both saves", SOON, || {
        let has_saved = |name: &str| cluster.dir.path().join(name).exists();
        (has_saved("go0") && has_saved("go1")).then_some(()).ok_or_else(|| cluster.logs())
    });
    let _ = cluster.cli.run(&["cancel", "1"]).ok();
    until("the end of both programs", SOON, || task_in(&cluster, "storing"));
    let ended = Instant::now();
    let _ = cluster.cli.run(&["cancel", "1"]).ok();
    until("the end of the outage with the save waiting", SOON, || {
        task_in(&cluster, "storing")?;
        (ended.elapsed() >= outage).then_some(()).ok_or_else(|| "the outage continues".to_owned())
    });

    bring_store_back(&away, &store);

    assert_eq!(cluster.finished(job, SOON)["state"], "cancelled");
    let kept = cluster.cli.json(&["checkpoint", "list", "1"]).unwrap();
    let newest = kept["checkpoints"].as_array().and_then(|all| all.last()).expect("a checkpoint");
    assert_eq!((newest["step"].as_u64(), newest["ranks"].as_u64()), (Some(2), Some(2)), "{kept:#}");
    let outputs = cluster.cli.json(&["artifact", "list", "1"]).unwrap().to_string();
    assert_eq!(outputs.matches("\"rejected\":true").count(), 2, "{outputs}");
}
