//! Metrics that become NaN: the kept checkpoint, `guard`, and `muster rerun --from-step`.

use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);

/// Commits seven steps without a pause. The loss is NaN from step `bad` on.
const TRAINING: &str = r#"
name: diverges
params: {bad: 3}
tasks:
  train:
    run: |
      if [ -n "$MUSTER_RESUME_STEP" ]; then echo "resumed $(cat "$MUSTER_RESUME_FROM"/*)"; fi
      for s in $(seq $((${MUSTER_RESUME_STEP:-0} + 1)) 7); do
        loss=0.5; if [ $s -ge {{ params.bad }} ]; then loss=NaN; fi
        echo "{\"step\": $s, \"loss\": $loss, \"bleu\": NaN}" >>"$MUSTER_METRICS_FILE"
        echo "weights-$s" >"$MUSTER_CHECKPOINT_DIR/step-$s"
        muster checkpoint commit "$MUSTER_CHECKPOINT_DIR/step-$s" --step $s
      done
"#;

fn kept(cluster: &Cluster, job: &str) -> Vec<u64> {
    let doc = cluster.cli.json(&["checkpoint", "list", job]).unwrap();
    doc["checkpoints"].as_array().unwrap().iter().map(|it| it["step"].as_u64().unwrap()).collect()
}

#[test]
fn nan_keeps_the_checkpoint_from_which_a_rerun_continues() {
    let cluster = Cluster::start(1, 1, &[]);
    let job = cluster.submit(&cluster.file("job.yaml", &format!("{TRAINING}    checkpoint: {{keep: 3}}\n")));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    assert_eq!(kept(&cluster, "1"), [2, 5, 6, 7]);
    let waited = cluster.cli.run(&["wait", "1"]);
    assert!(waited.stderr.contains("\"loss\" became NaN or infinite at step 3"), "{waited:?}");
    let unknown = cluster.cli.run(&["rerun", "1", "--from-step", "4"]);
    assert!(unknown.stderr.contains("kept steps: 2, 5, 6, 7"), "{unknown:?}");
    let _ = cluster.cli.run(&["rerun", "1", "--from-step", "2", "--param", "bad=99", "--wait"]).ok();
    assert!(cluster.cli.run(&["logs", "2"]).ok().contains("resumed weights-2"));
    assert_eq!((kept(&cluster, "1"), kept(&cluster, "2")), (vec![2, 5, 6, 7], vec![5, 6, 7]));
}

#[test]
fn guard_rolls_back_and_then_fails_despite_exit_code_zero() {
    let cluster = Cluster::start(1, 1, &[]);
    let run = |guard: &str| {
        let job = cluster.submit(&cluster.file("job.yaml", &format!("{TRAINING}    guard: {guard}\n")));
        cluster.finished(job, SOON)
    };
    assert_eq!(run("{metric: loss, action: rollback, rollbacks: 1}")["state"], "failed");
    assert_eq!(kept(&cluster, "1").last(), Some(&2));
    assert!(cluster.cli.run(&["logs", "1"]).ok().contains("resumed weights-2"));
    let misspelled = run("{metric: los, action: fail}");
    assert_eq!(misspelled["state"], "succeeded");
    assert!(misspelled["flaws"].to_string().contains("guard_unreported"), "{misspelled}");
}

#[test]
fn guard_is_judged_for_a_task_that_ends_while_its_agent_is_down() {
    let mut cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let dir = cluster.dir.path().to_owned();
    let run = format!(
        r#"cd {}; echo $$ >new; mv new pid; until test -e go; do sleep 0.1; done
        printf '{{"step": 1, "loss": 1}}\n{{"step": 2, "loss": "oops"}}\n' >>"$MUSTER_METRICS_FILE""#,
        dir.display()
    );
    let task = serde_json::json!({"run": run, "lease": "2m", "guard": {"metric": "loss", "action": "fail"}});
    let job = cluster.submit(&cluster.file("job.yaml", &format!("strict: true\ntasks: {{t: {task}}}")));
    let pid =
        until("the start", SOON, || std::fs::read_to_string(dir.join("pid")).map_err(|it| it.to_string()));
    cluster.kill_agent("w1");
    cluster.file("go", "");
    let process = std::path::Path::new("/proc").join(pid.trim());
    until("the end", SOON, || (!process.exists()).then_some(()).ok_or_else(String::new));
    cluster.start_worker("w1");
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["tasks"][0]["attempts"][0]["cause_kind"], "guard_blind", "{doc:#}");
}

/// Prints its step just before each save, and waits for the commit.
const PRINTS: &str = r"
tasks:
  t:
    checkpoint: {dir: out, settle: 200ms}
    metrics: {pattern: 'step (?P<step>\d+) loss (?P<loss>\S+)'}
    run: |
      mkdir out
      for step in 5 10 15 20; do
        echo step $step loss 1; echo $step >out/last.bin
        until test -e DIR/seen-$step; do sleep 0.05; done
      done
";

#[test]
fn save_has_the_step_that_was_printed_just_before_it() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let file = PRINTS.replace("DIR", &cluster.dir.path().display().to_string());
    let job = cluster.submit(&cluster.file("job.yaml", &file)).to_string();
    let mut last = None;
    for step in [5, 10, 15, 20] {
        last = until("a commit", SOON, || {
            let doc = cluster.cli.json(&["show", &job])?;
            let newest = doc["tasks"][0]["attempts"][0]["checkpoint_step"].as_u64();
            if newest > last { Ok(newest) } else { Err(doc.to_string()) }
        });
        assert_eq!(last, Some(step));
        cluster.file(&format!("seen-{step}"), "");
    }
}
