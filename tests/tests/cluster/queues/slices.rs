//! Time slices at the command line: a task saves and stops for a newer one, and then resumes.

use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Commits a checkpoint for each signal, and ends at once if it resumes from one.
const LONG: &str = r#"name: long
tasks:
  t:
    resources: {cpus: 2}
    checkpoint: {every: 1h, signal: SIGUSR1, grace: 60s}
    run: |
      test -n "$MUSTER_RESUME_STEP" && exit $((MUSTER_RESUME_STEP - 2))
      cd $MUSTER_CHECKPOINT_DIR
      save() { mkdir $1; echo $1 > $1/x; muster checkpoint commit $1 --step $1; }
      trap 'save 2; exit 85' USR1
      save 1
      while :; do sleep 0.05; done
"#;

#[test]
fn slice_of_a_task_ends_at_a_checkpoint_and_the_task_resumes() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let long = cluster.submit(&cluster.file("long.yaml", LONG));
    until("the start of the long job", SOON, || {
        let doc = cluster.cli.json(&["show", &long.to_string()])?;
        (doc["tasks"][0]["attempts"][0]["state"] == "running").then_some(()).ok_or_else(|| doc.to_string())
    });
    let set = |order: &str| cluster.cli.run(&["queue", "set", "default", "--order", order, "--slice", "1s"]);
    let refused = set("fifo");
    assert!(refused.stderr.contains("use age, least_attained or least_remaining"), "{refused:?}");
    let _ = set("least_attained").ok();

    let short = "name: short\ntasks: {t: {run: 'true', resources: {cpus: 2}}}\n";
    let short = cluster.submit(&cluster.file("short.yaml", short));

    assert_eq!(cluster.finished(short, SOON)["state"], "succeeded");
    let doc = cluster.finished(long, SOON);
    assert_eq!(doc["state"], "succeeded", "it resumes from the save at the end of its slice: {doc}");
    assert_eq!(doc["tasks"][0]["attempts"][0]["cause_text"], "its time slice ended", "{doc}");
}
