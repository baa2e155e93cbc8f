//! Checkpoints that users name: pins, the start of another job, inputs, and the older ones.

use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);

/// Commits twelve steps, and runs on.
const TRAINING: &str = r#"
tasks:
  train:
    run: |
      for s in $(seq 12); do
        echo "weights-$s" >"$MUSTER_CHECKPOINT_DIR/model"
        muster checkpoint commit "$MUSTER_CHECKPOINT_DIR/model" --step $s
        if [ $s = 2 ]; then until test -e GO; do sleep 0.05; done; fi
      done
      until test -e END; do sleep 0.05; done
"#;

/// Its second task has the place of none in the training.
const SWEEP: &str = r#"
tasks:
  first: {run: "true"}
  tune:
    array: 0-1
    checkpoint: {keep: 1}
    run: echo "from $MUSTER_RESUME_STEP $(cat "$MUSTER_RESUME_FROM"/model)"
"#;

fn kept(cluster: &Cluster) -> Vec<u64> {
    let doc = cluster.cli.json(&["checkpoint", "list", "1"]).unwrap();
    doc["checkpoints"].as_array().unwrap().iter().map(|it| it["step"].as_u64().unwrap()).collect()
}

fn await_step(cluster: &Cluster, step: u64) {
    until("the checkpoint", SOON, || {
        let steps = kept(cluster);
        if steps.last() == Some(&step) { Ok(()) } else { Err(format!("{steps:?}")) }
    });
}

#[test]
fn checkpoint_of_a_running_job_is_pinned_read_and_continued() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let place = |name: &str| cluster.dir.path().join(name).display().to_string();
    let training = TRAINING.replace("GO", &place("go")).replace("END", &place("end"));
    let _ = cluster.submit(&cluster.file("job.yaml", &training));
    await_step(&cluster, 2);
    let _ = cluster.cli.run(&["checkpoint", "pin", "last.train@1"]).ok();
    let evaluation = r#"tasks: {eval: {inputs: {m: "checkpoint://1"}, run: cat "$MUSTER_INPUT_M/model"}}"#;
    let evaluation = cluster.file("eval.yaml", evaluation);
    let _ = cluster.cli.run(&["submit", "--hold", &evaluation]).ok();
    cluster.file("go", "");
    await_step(&cluster, 12);
    let listed = cluster.cli.run(&["checkpoint", "list", "1"]).ok();
    assert!(listed.contains("pinned") && listed.contains("kept for job 2"), "{listed}");
    assert_eq!(listed.matches("older").count(), 3, "{listed}");

    let _ = cluster.cli.run(&["release", "2"]).ok();
    assert_eq!(cluster.finished(2, SOON)["state"], "succeeded");
    assert!(cluster.cli.run(&["logs", "2"]).ok().contains("weights-2"));

    let sweep = cluster.file("sweep.yaml", SWEEP);
    let sweep = sweep.as_str();
    let unknown = cluster.cli.run(&["submit", sweep, "--from-checkpoint", "1.train@99"]);
    assert!(unknown.stderr.contains("kept steps: 1, 2, "), "{unknown:?}");
    let _ = cluster.cli.run(&["submit", sweep, "--from-checkpoint", "1.train@1", "--wait"]).ok();
    assert_eq!(cluster.cli.run(&["logs", "3.tune"]).ok().matches("from 1 weights-1").count(), 2);
    let lineage = cluster.cli.run(&["lineage", "1"]).ok();
    for node in ["checkpoint://1.train@1", "checkpoint://1.train@2", "2.eval", "3.tune"] {
        assert!(lineage.contains(node), "{node}: {lineage}");
    }

    cluster.file("end", "");
    assert_eq!(cluster.finished(1, SOON)["state"], "succeeded");
    assert_eq!(kept(&cluster).len(), 8, "the older ones stay");
}

/// It validates after each save, and step 2 is the best.
const OVERFITTING: &str = r#"
tasks:
  train:
    checkpoint: {keep: 1}
    run: |
      for pair in 1:0.5 2:0.25 3:NaN 4:0.75; do
        echo "weights-${pair%:*}" >"$MUSTER_CHECKPOINT_DIR/model"
        muster checkpoint commit "$MUSTER_CHECKPOINT_DIR/model" --step ${pair%:*}
        echo "{\"step\": ${pair%:*}, \"loss\": 1, \"val_loss\": ${pair#*:}}" >>"$MUSTER_METRICS_FILE"
      done
"#;

#[test]
fn best_checkpoint_stays_and_has_a_name_and_a_stored_job_holds_its_step() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let run = |line: &str| cluster.cli.run(&line.split(' ').collect::<Vec<_>>());
    let judge = "name: judge\nparams: {step: 1}\ninputs: {m: 'checkpoint://1@{{ params.step }}'}\nrun: cat $MUSTER_INPUT_M/model";
    let _ = run(&format!("submit --hold {}", cluster.file("job.yaml", OVERFITTING))).ok();
    assert!(
        run(&format!("job put {}", cluster.file("judge.yaml", judge))).stderr.contains("1@1 is not held")
    );
    assert!(run("checkpoint get 1@best").stderr.contains("1 has no best checkpoint"));
    let _ = run("release 1").ok();
    assert_eq!(cluster.finished(1, SOON)["state"], "succeeded");
    let listed = run("checkpoint list 1").ok();
    assert!(
        listed.contains("best: lowest val_loss 0.25") && listed.contains("kept for stored job judge"),
        "{listed}"
    );

    let to = cluster.dir.path().join("best");
    let _ = run(&format!("checkpoint get 1.train@best {}", to.display())).ok();
    assert_eq!(std::fs::read_to_string(to.join("model")).unwrap(), "weights-2\n");
    let script = "cat $MUSTER_INPUT_M/model $MUSTER_RESUME_FROM/model";
    let both =
        ["run", "--input", "m=checkpoint://1@best", "--from-checkpoint", "1@best", "--", "sh", "-c", script];
    assert_eq!(cluster.cli.run(&both).ok(), "weights-2\nweights-2\n");
    assert!(run("checkpoint pin 1@best").stderr.contains("unpin 1.train@2"));
    let _ = run("submit @judge --wait").ok();
}

/// The second attempt cannot load step 2, so the third one gets step 1, and saves step 2 again.
const FALLING_BACK: &str = r#"
tasks:
  train:
    checkpoint: {dir: out, settle: 1s}
    run: |
      mkdir -p out
      if [ "$MUSTER_ATTEMPT" = 2 ]; then cat out/step-2.pt; exit 1; fi
      for s in 1 2; do
        if [ -e out/step-$s.pt ]; then cat out/step-$s.pt; continue; fi
        echo "of attempt $MUSTER_ATTEMPT" >out/new.tmp
        mv out/new.tmp out/step-$s.pt
        until test -e GATE-$MUSTER_ATTEMPT-$s; do sleep 0.05; done
      done
"#;

#[test]
fn pinned_name_keeps_its_content_after_a_fall_back_and_a_start_takes_the_folder() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let run = |line: &str| cluster.cli.run(&line.split(' ').collect::<Vec<_>>());
    let place = |name: &str| cluster.dir.path().join(name).display().to_string();
    let await_name = |name: &str| {
        until(name, SOON, || {
            let listed = run("checkpoint list 1 --output json").ok();
            if listed.contains(name) { Ok(()) } else { Err(listed) }
        });
    };
    let _ = cluster.submit(&cluster.file("job.yaml", &FALLING_BACK.replace("GATE", &place("go"))));
    await_name("1.train#1@1");
    cluster.file("go-1-1", "");
    await_name("1.train#1@2");
    let _ = run("checkpoint pin 1.train@2").ok();
    let _ = run("requeue 1").ok();
    await_name("1.train#3@2");
    cluster.file("go-3-2", "");
    assert_eq!(cluster.finished(1, SOON)["state"], "succeeded");
    let _ = run("checkpoint pin 1.train#3@2").ok();

    for (name, attempt) in [("1.train@2", 1), ("1.train#3@2", 3), ("1.train", 3)] {
        let (expected, to) = (format!("of attempt {attempt}\n"), place(name));
        let _ = run(&format!("checkpoint get {name} {to}")).ok();
        assert_eq!(std::fs::read_to_string(format!("{to}/step-2.pt")).unwrap(), expected, "{name}");
        let input = format!("m=checkpoint://{name}");
        let read =
            cluster.cli.run(&["run", "--input", &input, "--", "sh", "-c", "cat $MUSTER_INPUT_M/step-2.pt"]);
        assert_eq!(read.ok(), expected, "{name}");
        assert_eq!(
            run(&format!("run --from-checkpoint {name} -- cat out/step-2.pt")).ok(),
            expected,
            "{name}"
        );
    }
    let inherited = run(&format!("checkpoint get 3 {}", place("inherited")));
    assert!(inherited.stderr.contains("no checkpoint of its own"), "{inherited:?}");
    assert!(!run("show 3").ok().contains("last save"));
    let _ = run("rerun 1 --from-step 1.train#3@2 --wait").ok();
    assert!(run("logs 8").ok().contains("of attempt 3"));
}

#[test]
fn cancel_names_its_user_in_show_and_events() {
    let cluster = Cluster::start(1, 1, &[]);
    let _ = cluster.submit(&cluster.file("job.yaml", "tasks: {t: {run: sleep 100}}"));
    let _ = cluster.cli.run(&["cancel", "1"]).ok();
    let user = cluster.finished(1, SOON)["user"].as_str().unwrap().to_owned();
    for verb in [&["show", "1"][..], &["events"]] {
        let text = cluster.cli.run(verb).ok();
        assert!(text.contains(&format!("{user} cancelled job 1")), "{text}");
    }
}
