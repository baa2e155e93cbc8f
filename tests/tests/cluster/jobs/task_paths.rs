//! Each attempt of an index has the same paths, or `show` says that it has not.

use crate::containers::{IMAGE, with_workers};
use crate::workers::isolation::isolated;
use crate::workers::{SOON, WORKER};
use muster_tests::cluster::kill_all_under;
use muster_tests::{Cli, Cluster, free_port, until};
use serde_json::{Value, json};
use std::path::Path;

/// Prints its paths, and uses them in links, in a rename between its directories and in a commit. The first
/// attempt then waits for its eviction.
const TRAINING: &str = r#"set -e
for dir in . $MUSTER_CHECKPOINT_DIR $MUSTER_OUTPUT_DIR $MUSTER_INPUT_DATA; do (cd $dir; pwd -P); done
echo $MUSTER_WORKDIR $MUSTER_SCRATCH_DIR $MUSTER_CHECKPOINT_DIR $MUSTER_OUTPUT_DIR $MUSTER_INPUT_DATA
if [ -z "$MUSTER_RESUME_FROM" ]; then
  mkdir $MUSTER_CHECKPOINT_DIR/step-1
  echo weights > $MUSTER_SCRATCH_DIR/new
  ln $MUSTER_SCRATCH_DIR/new $MUSTER_CHECKPOINT_DIR/step-1/weights
  ln -s $MUSTER_CHECKPOINT_DIR/step-1/weights $MUSTER_CHECKPOINT_DIR/step-1/best
  ln -s $MUSTER_CHECKPOINT_DIR/step-1 $MUSTER_CHECKPOINT_DIR/last
  muster checkpoint commit $MUSTER_CHECKPOINT_DIR/last --step 1
  exec sleep 600
fi
mkdir $MUSTER_SCRATCH_DIR/model
cp $MUSTER_RESUME_FROM/best $MUSTER_SCRATCH_DIR/model/weights
ln -s $MUSTER_INPUT_DATA/words $MUSTER_SCRATCH_DIR/model/words
ln -s $MUSTER_SCRATCH_DIR/model $MUSTER_OUTPUT_DIR/model
"#;

/// Evicts the training from its worker. Returns the paths of both attempts, and the notes of the task.
fn moved_training(cli: &Cli, dir: &Path, container: Option<&str>) -> ([String; 2], String) {
    let mut train = json!({
        "run": TRAINING,
        "inputs": {"data": "prepare.data"},
        "outputs": {"model": {"path": "model", "check": "test -f $MUSTER_OUTPUT/words"}},
    });
    if let Some(image) = container {
        train["container"] = json!({"image": image});
        train["run"] = TRAINING.replace("mkdir ", "busybox mkdir ").replace("ln ", "busybox ln ").into();
    }
    let tasks = json!({
        "prepare": {"run": "cd $MUSTER_OUTPUT_DIR; mkdir d; echo words > d/words", "outputs": {"data": {"path": "d"}}},
        "train": train,
        "read": {"run": "cd $MUSTER_INPUT_MODEL; cat weights words", "inputs": {"model": "train.model"}},
    });
    std::fs::create_dir(dir.join("project")).unwrap();
    let file = dir.join("project/job.json");
    std::fs::write(&file, json!({"workdir": ".", "tasks": tasks}).to_string()).unwrap();
    let job = cli.run(&["submit", &file.display().to_string()]).ok();
    let job = job.trim();
    let training = || -> Value {
        let doc = cli.json(&["show", job]).unwrap();
        doc["tasks"].as_array().unwrap().iter().find(|task| task["name"] == "train").unwrap().clone()
    };
    let worker = until("the checkpoint", SOON, || {
        let attempt = training()["attempts"][0].clone();
        let worker = attempt["worker"].as_str().filter(|_| attempt["checkpoint_step"] == 1);
        worker.map(str::to_owned).ok_or(attempt.to_string())
    });
    let _ = cli.run(&["worker", "notice", &worker, "--in", "20s"]).ok();
    let _ = cli.run(&["wait", job, "--timeout", "60s"]).ok();
    assert_eq!(cli.run(&["logs", job, "--task", "read"]).ok(), "weights\nwords\n");
    let training = training();
    assert_ne!(training["attempts"][1]["worker"], worker.as_str());
    let paths = |number| cli.run(&["logs", job, "--task", "train", "--attempt", number, "--stdout"]).ok();
    (["1", "2"].map(paths), training["notes"].to_string())
}

fn assert_same(([first, second], notes): ([String; 2], String), top: &str) {
    assert_eq!(first, second);
    assert!(first.split_whitespace().all(|path| path.starts_with(top)) && !first.is_empty(), "{first}");
    assert!(!notes.contains("other paths"), "{notes}");
}

#[test]
fn task_paths_stay_on_the_workers_of_dev() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
    let cli = Cli { config_dir: dir.path().join("config") };
    let data = dir.path().canonicalize().unwrap().join("d").display().to_string();
    let listen = format!("127.0.0.1:{}", free_port());
    let args = ["dev", "--data-dir", &data, "--listen", &listen, "--workers", "2"];
    let mut dev = cli.daemon(&args, &dir.path().join("dev.log"));
    until("both workers", SOON, || {
        let doc = cli.json(&["workers"])?;
        doc["workers"].get(1).map(drop).ok_or(doc.to_string())
    });
    let found = std::panic::catch_unwind(|| moved_training(&cli, dir.path(), None));
    dev.kill().unwrap();
    dev.wait().unwrap();
    kill_all_under(dir.path());
    assert_same(found.unwrap(), &data);
}

#[test]
fn task_paths_stay_in_sandboxes_with_other_data_directories() {
    let Some(mut cluster) = isolated("sandbox", &[]) else { return };
    cluster.add_worker("w2", &[&["--isolation", "sandbox"][..], &WORKER].concat());
    cluster.wait_workers(2);
    assert_same(moved_training(&cluster.cli, cluster.dir.path(), None), "/run/muster-task/");
}

#[test]
fn task_paths_stay_in_containers() {
    let Some(cluster) = with_workers(2) else { return };
    assert_same(moved_training(&cluster.cli, cluster.dir.path(), Some(IMAGE)), "/run/muster-task/");
}

#[test]
fn task_paths_in_another_data_directory_are_shown() {
    let cluster = Cluster::start(1, 2, &WORKER);
    let ([first, second], notes) = moved_training(&cluster.cli, cluster.dir.path(), None);
    assert_ne!(first, second);
    assert!(notes.contains("1.train#2 has other paths than attempt 1"), "{notes}");
}

/// Rank 0 fails, and rank 1 saves until the end of its grace period.
#[test]
fn task_paths_have_no_files_of_the_previous_attempt() {
    let cluster = Cluster::start(1, 2, &WORKER);
    let ready = cluster.dir.path().join("ready").display().to_string();
    let run = format!(
        r#"echo $(basename $(dirname $PWD)) $(ls)
case $MUSTER_ATTEMPT.$MUSTER_RANK in
1.0) until [ -e {ready} ]; do sleep 0.05; done; touch old; exit 1 ;;
1.1) trap '' TERM; touch {ready}; while :; do touch $MUSTER_SCRATCH_DIR/old; sleep 0.05; done ;;
esac"#
    );
    let retry = json!({"attempts": 2, "backoff": {"initial": "10ms"}});
    let task = json!({"run": run, "workers": 2, "retry": retry, "checkpoint": {"grace": "1s"}});
    let job = cluster.submit(&cluster.file("job.json", &json!({"tasks": {"t": task}}).to_string()));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded", "{}", cluster.logs());
    for rank in ["0", "1"] {
        let printed = cluster.cli.run(&["logs", "1", "--attempt", "2", "--rank", rank, "--stdout"]).ok();
        assert_eq!(printed, "1.0.0\n");
    }
}
