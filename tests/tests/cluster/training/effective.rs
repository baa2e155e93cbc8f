//! The effective time of a training.

use muster_tests::Cluster;
use std::time::Duration;

/// The first attempt of `train` saves, works on and fails.
const JOB: &str = r#"
tasks:
  train:
    resources: {gpus: 1}
    retry: {attempts: 2}
    run: |
      [ -n "$MUSTER_RESUME_FROM" ] && exit 0
      sleep 0.5; echo w > "$MUSTER_CHECKPOINT_DIR/w"
      muster checkpoint commit "$MUSTER_CHECKPOINT_DIR" --step 1
      sleep 0.5; exit 3
  other: {run: "true"}
"#;

#[test]
fn effective_time_adds_up_and_has_the_cost_of_an_interruption() {
    for (label, is_priced) in [("usd_per_hour=3600", true), ("rack=1", false)] {
        let cluster = Cluster::start(1, 1, &["--gpus", "1xH100-80GB", "--label", label]);
        let id = cluster.submit(&cluster.file("job.yaml", JOB));
        let job = cluster.finished(id, Duration::from_secs(60));
        let (doc, other) = (&job["tasks"][0]["effective_time"], &job["tasks"][1]["effective_time"]);
        assert!(other.is_null() && doc["best_interval_seconds"].is_number(), "{job}");
        let parts = doc["parts"].as_array().unwrap();
        let sum: f64 = parts.iter().map(|part| part["seconds"].as_f64().unwrap()).sum();
        assert!((sum - doc["total_seconds"].as_f64().unwrap()).abs() < 1e-3, "{doc}");
        assert!(parts.iter().any(|part| part["kind"] == "lost_work"), "{doc}");
        assert_eq!(doc["without_steps"], true, "{doc}");
        let cut = &doc["interruptions"][0];
        assert_eq!(cut["cause"], "exit(3)");
        assert_eq!(cut["usd"].as_f64().map(|usd| usd > 0.4), is_priced.then_some(true), "{doc}");
        let text = cluster.cli.run(&["show", &id.to_string()]).stdout;
        assert!(
            text.contains("effective time of train: ") && text.contains("unpriced") != is_priced,
            "{text}"
        );
    }
}
