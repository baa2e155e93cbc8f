//! Folders of small files for the tests of packs, the jobs that store and read them, and their objects.

use crate::workers::SOON;
use muster_tests::Cluster;
use serde_json::json;
use std::path::{Path, PathBuf};

/// With 4 KiB each, they fill more than one pack.
const FILES: usize = 400;

/// The first line of the file `number` of a folder with this label.
pub(crate) fn line(label: &str, number: usize) -> String {
    format!("file {number} of {label}\n")
}

/// Writes the folder `name` of the cluster, with the small files of this label in `files`.
pub(crate) fn project(cluster: &Cluster, name: &str, label: &str) -> PathBuf {
    let top = cluster.dir.path().join(name);
    std::fs::create_dir_all(top.join("files")).unwrap();
    for number in 0..FILES {
        let text = format!("{:<4096}", line(label, number));
        std::fs::write(top.join(format!("files/{number}")), text).unwrap();
    }
    top
}

/// Runs a job to its success, and returns its ID.
pub(crate) fn succeeded(cluster: &Cluster, file: &str) -> String {
    let job = cluster.submit(file);
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    job.to_string()
}

/// Drains the other workers. A constraint would pass to the jobs of `--like`.
fn use_only(cluster: &Cluster, worker: &str) {
    for other in cluster.cli.json(&["workers"]).unwrap()["workers"].as_array().unwrap() {
        let name = other["name"].as_str().unwrap();
        let _ = cluster.cli.run(&["worker", if name == worker { "undrain" } else { "drain" }, name]).ok();
    }
}

/// Runs a job that has the files of a project as its workdir, as its output, and in three checkpoints that replace
/// each other. Returns its ID.
pub(crate) fn store_on(cluster: &Cluster, worker: &str, project: &Path) -> String {
    use_only(cluster, worker);
    let run = r#"set -e
for step in 1 2 3; do
  mkdir "$MUSTER_CHECKPOINT_DIR/$step"
  cp -r files "$MUSTER_CHECKPOINT_DIR/$step/files-$step"
  muster checkpoint commit "$MUSTER_CHECKPOINT_DIR/$step" --step $step
done
cp -r files "$MUSTER_OUTPUT_DIR/d""#;
    let task = json!({
        "run": run,
        "checkpoint": {"keep": 1},
        "outputs": {"d": {"path": "d"}},
    });
    succeeded(
        cluster,
        &cluster.file("store.yaml", &json!({"workdir": project, "tasks": {"t": task}}).to_string()),
    )
}

/// Checks that a worker gets the workdir, the output and the checkpoint of a job of [`store_on`]. Nothing is
/// uploaded, because that could replace what is lost.
pub(crate) fn check_on(cluster: &Cluster, worker: &str, job: &str, label: &str) {
    use_only(cluster, worker);
    let script = r#"diff -r files "$MUSTER_INPUT_D" && diff -r files "$MUSTER_RESUME_FROM/files-3" &&
ls files | wc -l && head -n 1 files/7"#;
    let task = format!("{job}.t");
    let input = format!("d={task}.d");
    let like = ["run", "--like", &task, "--from-checkpoint", &task, "--input", &input];
    let ran = cluster.cli.run(&[&like[..], &["--", "sh", "-c", script]].concat());
    let expected = format!("{FILES}\n{}", line(label, 7));
    assert_eq!((ran.code, ran.stdout), (Some(0), expected), "{label} on {worker}: {}", ran.stderr);
}

/// The objects below this folder of the store that contain `text`.
pub(crate) fn objects_with(cluster: &Cluster, folder: &str, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut paths = vec![cluster.dir.path().join("store").join(folder)];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = std::fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
        } else if std::fs::read(&path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)) {
            found.push(path);
        }
    }
    found
}
