//! `checkpoint.resume` and `checkpoint.done`: the command of a resumed attempt, and the save that it gets.

use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

const JOB: &str = r#"
strict: true
params: {word: again}
tasks:
  t:
    workers: 2
    run: |
      echo "rank $MUSTER_RANK starts with [$MUSTER_RESUME_SAVE]"
      if [ "$MUSTER_RANK" = 0 ]; then
        mkdir -p out/step-7
        seq 9999 > out/step-7/weights
        echo seven > out/step-7/DONE
      fi
      exec sleep 600
    checkpoint:
      dir: out
      settle: 300ms
      grace: 1s
      done: "step-*/DONE"
      resume: |
        set -u
        echo "rank $MUSTER_RANK starts {{ params.word }} with $(cat "$MUSTER_RESUME_SAVE")"
"#;

fn requeue_after_a_checkpoint(cluster: &Cluster, id: &str) {
    until("the first checkpoint", SOON, || {
        let listed = cluster.cli.run(&["checkpoint", "list", id]).stdout;
        listed.contains(".t#1").then_some(()).ok_or_else(|| cluster.logs())
    });
    let _ = cluster.cli.run(&["requeue", id]).ok();
}

#[test]
fn resume_command_runs_on_each_rank_with_the_newest_save() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let job = cluster.submit(&cluster.file("job.yaml", JOB));
    requeue_after_a_checkpoint(&cluster, &job.to_string());

    let doc = cluster.finished(job, SOON);

    assert_eq!(doc["state"], "succeeded", "{doc:#}");
    let log = |attempt: u32, rank: u32| {
        let ran = cluster.cli.run(&["logs", &format!("{job}.t#{attempt}"), "--rank", &rank.to_string()]);
        ran.stdout + &ran.stderr
    };
    for rank in [0, 1] {
        let first = log(1, rank);
        assert!(first.contains("starts with []") && !first.contains("in place of"), "{first}");
        let second = log(2, rank);
        assert!(second.contains(&format!("rank {rank} starts again with seven")), "{second}");
        assert!(second.contains("`checkpoint.resume` runs in place of `run`"), "{second}");
    }
    let shown = cluster.cli.run(&["show", &format!("{job}.t")]).stdout;
    assert!(shown.contains("with a restored save, run\n  set -u\n"), "{shown}");
}

const SAVE_PER_RANK: &str = r#"
tasks:
  t:
    workers: 2
    run: mkdir -p out; echo "$MUSTER_RANK" > "out/step-7-rank$MUSTER_RANK.bin"; exec sleep 600
    checkpoint:
      dir: out
      settle: 300ms
      grace: 1s
      done: "step-*.bin"
      resume: test "$(cat "$MUSTER_RESUME_SAVE")" = "$MUSTER_RANK"
"#;

#[test]
fn resume_save_is_the_own_file_of_each_rank() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let job = cluster.submit(&cluster.file("job.yaml", SAVE_PER_RANK));
    requeue_after_a_checkpoint(&cluster, &job.to_string());

    let doc = cluster.finished(job, SOON);

    assert_eq!(doc["state"], "succeeded", "{doc:#}");
}

const NEVER_DONE: &str = r#"
tasks:
  t:
    run: test -e out/model.bin || { mkdir -p out; seq 9999 > out/model.bin; exec sleep 600; }
    checkpoint:
      dir: out
      settle: 300ms
      grace: 1s
      done: DONE
      resume: cat "$MUSTER_RESUME_SAVE"
"#;

#[test]
fn resume_command_that_needs_a_save_does_not_run_without_one() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let job = cluster.submit(&cluster.file("job.yaml", NEVER_DONE));
    requeue_after_a_checkpoint(&cluster, &job.to_string());

    let doc = cluster.finished(job, SOON);

    assert_eq!(doc["state"], "succeeded", "{doc:#}");
    let shown = cluster.cli.run(&["show", &job.to_string()]).ok();
    assert!(shown.contains("`run` is used") && !shown.contains("from the beginning"), "{shown}");
}
