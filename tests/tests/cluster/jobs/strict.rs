//! Strict jobs, and what failures, cancellations and the cache do to later tasks.

use super::SOON;
use muster_tests::{Cluster, until};
use serde_json::Value;

fn start() -> Cluster {
    Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""])
}

fn states(doc: &Value) -> Vec<&str> {
    doc["tasks"].as_array().unwrap().iter().map(|task| task["state"].as_str().unwrap()).collect()
}

#[test]
fn jobs_are_strict_unless_they_or_their_queue_say_otherwise() {
    let cluster = start();
    let crash = |options: &[&str]| {
        cluster.cli.run(&[&["run"], options, &["--", "sh", "-c", "false | cat"]].concat()).code
    };
    assert_eq!([crash(&[]), crash(&["--strict=false"])], [Some(1), Some(0)]);
    let _ = cluster.cli.run(&["queue", "set", "default", "--strict", "off"]).ok();
    assert_eq!([crash(&[]), crash(&["--strict"])], [Some(0), Some(1)]);
}

#[test]
fn skip_after_a_failure_counts_as_failed() {
    let cluster = start();
    let tasks = "tasks:
  fetch: {run: exit 3}
  clean: {needs: [fetch], run: 'true'}
  stage: {needs: [clean], run: 'true'}
  publish: {needs: [stage], rule: none_failed, run: 'true'}
  alarm: {needs: [stage], rule: one_failed, run: 'true'}";
    for head in ["", "strict: false\n"] {
        let job = cluster.submit(&cluster.file("j.yaml", &format!("{head}{tasks}")));
        let doc = cluster.finished(job, SOON);
        assert_eq!(states(&doc)[3..], ["skipped", "succeeded"], "{doc:#}");
        assert_eq!(doc["tasks"][2]["failed_upstream"], "fetch");
        assert_eq!(cluster.cli.run(&["wait", &format!("{job}.publish")]).code, Some(3));
    }
}

#[test]
fn cancel_names_dropped_cleanups_and_spares_after_cancel() {
    let cluster = start();
    let text = "tasks:
  train: {run: sleep 600}
  dropped: {needs: [train], rule: always, run: 'true'}
  spared: {needs: [train], after_cancel: true, run: 'true'}";
    let job = cluster.submit(&cluster.file("j.yaml", text));
    until("the training runs", SOON, || {
        let doc = cluster.cli.json(&["show", "1"])?;
        doc["started"].is_string().then_some(()).ok_or_else(|| doc.to_string())
    });
    let ran = cluster.cli.run(&["cancel", "1"]);
    assert!(ran.stderr.contains("1.dropped"), "{ran:?}");
    let doc = cluster.finished(job, SOON);
    assert_eq!(states(&doc), ["cancelled", "cancelled", "succeeded"]);
    assert_eq!(doc["state"], "cancelled");
}

#[test]
fn cache_runs_a_task_whenever_its_parent_has_run() {
    let cluster = start();
    for (n, reused) in [(1, 0), (1, 1), (2, 0)] {
        let check = "check: {needs: [load], run: 'true'}";
        let text = format!("defaults: {{cache: true}}\ntasks: {{load: {{run: echo {n}}}, {check}}}");
        let doc = cluster.finished(cluster.submit(&cluster.file("j.yaml", &text)), SOON);
        assert_eq!(doc["tasks"][1]["reused"], reused, "{doc:#}");
    }
}

#[test]
fn rerun_with_a_workdir_keeps_the_ignore_patterns() {
    let cluster = start();
    let dir = cluster.dir.path().join("project");
    std::fs::create_dir(&dir).unwrap();
    for name in ["code", "private"] {
        std::fs::write(dir.join(name), name).unwrap();
    }
    let text = "workdir: project\nignore: [private]\ntasks: {t: {run: 'test ! -e private'}}";
    assert_eq!(cluster.finished(cluster.submit(&cluster.file("j.yaml", text)), SOON)["state"], "succeeded");
    let ran = cluster.cli.run(&["rerun", "1", "--from", "t", "--workdir", dir.to_str().unwrap(), "--wait"]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[test]
fn job_that_is_approved_by_name_and_held_cleans_up_after_a_cancel() {
    let cluster = start();
    let text = "name: fit
tasks:
  train: {approve: {}, run: sleep 600}
  clean: {needs: [train], after_cancel: true, run: 'true'}";
    let job = cluster.submit(&cluster.file("j.yaml", text));
    let _ = cluster.cli.run(&["approve", "fit.train"]).ok();
    until("the training runs", SOON, || {
        let doc = cluster.cli.json(&["show", "1"])?;
        doc["started"].is_string().then_some(()).ok_or_else(|| doc.to_string())
    });
    for verb in ["hold", "cancel"] {
        let _ = cluster.cli.run(&[verb, "1"]).ok();
    }
    assert_eq!(states(&cluster.finished(job, SOON)), ["cancelled", "succeeded"]);
}
