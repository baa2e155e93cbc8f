//! Logs and metrics that are incomplete say so, and are completed where that is possible.

use muster_tests::{Cluster, until};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);

fn until_said(cluster: &Cluster, args: &[&str], text: &str) -> String {
    until(text, WITHIN, || {
        let ran = cluster.cli.run(args);
        let said = format!("{}{}", ran.stdout, ran.stderr);
        if said.contains(text) { Ok(said) } else { Err(said) }
    })
}

#[test]
fn incomplete_logs_and_metrics_are_marked_until_their_worker_returns() {
    let mut cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let [store, away] = ["store", "away"].map(|name| cluster.dir.path().join(name));
    let file = r#"name: late
tasks:
  t:
    run: |
      echo first; echo '{"loss": 9}' >> $MUSTER_METRICS_FILE
      until [ -e AWAY ]; do sleep 0.05; done
      echo last-words; echo '{"loss": 2}' >> $MUSTER_METRICS_FILE
"#;
    let job = cluster.submit(&cluster.file("late.yaml", &file.replace("AWAY", away.to_str().unwrap())));
    let (logs, best) = (["logs", "1"], ["show", "1", "--best", "loss"]);
    assert!(!until_said(&cluster, &best, "loss: 9").contains("incomplete"));
    until("the first copy", WITHIN, || std::fs::read_dir(store.join("logs/1/0/0/1.stdout.parts")).map(drop));
    std::fs::rename(&store, &away).unwrap();
    assert_eq!(cluster.finished(job, WITHIN)["state"], "succeeded");
    cluster.kill_agent("w1");
    muster_tests::cluster::bring_store_back(&away, &store);
    until_said(&cluster, &logs, "may be incomplete");
    until_said(&cluster, &best, "may be incomplete");

    cluster.start_worker("w1");
    until("the complete metrics", WITHIN, || {
        let said = until_said(&cluster, &best, "loss: 2");
        if said.contains("incomplete") { Err(said) } else { Ok(()) }
    });
    cluster.kill_agent("w1");
    assert!(!until_said(&cluster, &logs, "last-words").contains("incomplete"));
}
