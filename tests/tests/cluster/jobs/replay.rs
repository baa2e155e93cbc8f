//! The past of a real cluster: `muster explain --at`, and the replay of its backup.

use muster_tests::{Cluster, Http, until};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// A cluster in which job 2 has waited for the GPUs of job 1. Both have ended. Also returns job 2.
fn cluster_with_a_past() -> (Cluster, Value) {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--gpus", "2xA100-40GB", "--notice-sources", ""]);
    let _ = cluster.cli.run(&["queue", "set", "--all", "--preemption", "off"]).ok();
    let submit = |name: &str, run: &str| {
        let text = format!("name: {name}\ntasks: {{t: {{run: '{run}', resources: {{gpus: 2}}}}}}\n");
        cluster.submit(&cluster.file(&format!("{name}.yaml"), &text))
    };
    assert_eq!(submit("holder", "exec sleep 600"), 1);
    until("the start of the holder", SOON, || {
        let doc = cluster.cli.json(&["show", "1"])?;
        (doc["tasks"][0]["attempts"][0]["state"] == "running").then_some(()).ok_or_else(|| doc.to_string())
    });
    let waiter = submit("waiter", "true");
    let _ = cluster.cli.run(&["cancel", "1"]).ok();
    let doc = cluster.finished(waiter, SOON);
    (cluster, doc)
}

#[test]
fn explain_at_names_the_job_that_held_the_gpus_and_refuses_other_times() {
    let (cluster, waiter) = cluster_with_a_past();
    let submitted = waiter["submitted"].as_str().expect("a time");
    let doc = cluster.cli.json(&["explain", "2", "--at", submitted]).expect("an explanation");
    assert_eq!((&doc["state"], &doc["blockers"][0]["holders"]), (&json!("pending"), &json!([1])), "{doc}");
    let holder = &doc["past"]["holders"][0];
    assert_eq!((&holder["attempt"], &holder["gpus"]), (&json!("1.t#1"), &json!(2)), "{doc}");
    let text = cluster.cli.run(&["explain", "2", "--at", submitted]).ok();
    assert!(text.contains("other tasks used the resources (job 1)"), "{text}");
    assert!(text.contains("not known:"), "{text}");

    let get = |at: &str| {
        let request = Http::new(&cluster.member_address(0), "GET", &format!("/v1/jobs/2/explain?at={at}"));
        request.header("authorization", &format!("Bearer {}", cluster.user_token())).send()
    };
    assert_eq!(get(submitted).json(), doc);
    assert_eq!(get("0s").json()["state"], "succeeded");
    assert_eq!(get("soon").problem(), (400, "BAD_REQUEST".to_owned()));

    for (at, code, part) in
        [("1h", 1, "it was submitted at"), ("2999-01-01T00:00:00Z", 1, "in the future"), ("soon", 2, "--at")]
    {
        let refused = cluster.cli.run(&["explain", "2", "--at", at]);
        assert!(refused.code == Some(code) && refused.stderr.contains(part), "{at}: {refused:?}");
    }
}

#[test]
fn replay_of_a_backup_compares_the_recorded_work_with_another_policy() {
    let (cluster, _) = cluster_with_a_past();
    let backup = cluster.dir.path().join("backup").display().to_string();
    let _ = cluster.cli.run(&["cluster", "backup", &backup]).ok();
    let doc = cluster.cli.json(&["bench", "replay", "--from-backup", &backup, "--policy", "fifo"]);
    let doc = doc.expect("a replay");
    assert_eq!((&doc["runs"], &doc["gpus"], &doc["not_fitting"]), (&json!(2), &json!(2), &json!(0)), "{doc}");
    let wait = |row: usize| doc["rows"][row]["mean_wait_s"].as_f64().expect("a wait");
    // The replay has the same wait for the holder, but its scheduler takes no time.
    assert!(wait(0) > 0.0 && wait(1) <= wait(0), "{doc}");
    assert_eq!(doc["rows"][2]["name"], "replay: fifo");
    assert_eq!(doc["difference"]["mean_wait_s"].as_f64(), Some(0.0), "{doc}");

    let other = cluster.file("other", "no backup, but longer than the preamble of one");
    let refused = cluster.cli.run(&["bench", "replay", "--from-backup", &other, "--policy", "fifo"]);
    assert!(refused.code == Some(1) && refused.stderr.contains("is not a backup"), "{refused:?}");
}
