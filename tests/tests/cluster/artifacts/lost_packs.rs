//! A pack that is damaged or missing is named, and the next upload of its files replaces it.

use super::small_files::{line, objects_with, project, succeeded};
use crate::workers::{SOON, WORKER};
use muster_tests::{Cluster, until};
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Debug, Clone, Copy)]
enum Loss {
    ChangedByte,
    CutShort,
    Removed,
}

const LOSSES: [Loss; 3] = [Loss::ChangedByte, Loss::CutShort, Loss::Removed];

impl Loss {
    /// The label of the files that have this loss, and the name of their folder and collection.
    fn label(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Lets it happen to the pack with one of these files, and returns the name of that object.
    fn cause(self, cluster: &Cluster, folder: &str) -> String {
        let text = line(&self.label(), 7);
        let [pack]: [PathBuf; 1] =
            objects_with(cluster, folder, &text).try_into().expect("one object with the file");
        let mut bytes = std::fs::read(&pack).unwrap();
        assert!(bytes.len() > 2 * 4096, "{} is no pack", pack.display());
        match self {
            Self::ChangedByte => {
                let at = bytes.windows(text.len()).position(|part| part == text.as_bytes()).unwrap();
                bytes[at] ^= 1;
                std::fs::write(&pack, bytes).unwrap();
            }
            Self::CutShort => std::fs::write(&pack, &bytes[..bytes.len() / 2]).unwrap(),
            Self::Removed => std::fs::remove_file(&pack).unwrap(),
        }
        pack.file_name().unwrap().to_str().unwrap().to_owned()
    }
}

/// Waits until an attempt has failed because of this pack. No attempt may have run the command.
fn wait_named(cluster: &Cluster, job: u64, pack: &str) {
    let job = job.to_string();
    until(&format!("the pack {pack} as the cause"), SOON, || {
        let doc = cluster.cli.json(&["show", &job])?;
        assert_ne!(doc["state"], "succeeded", "{doc:#}");
        let is_named = doc["tasks"][0]["attempts"].to_string().contains(pack);
        is_named.then_some(()).ok_or_else(|| doc.to_string())
    });
    assert_eq!(cluster.cli.run(&["logs", &job]).stdout, "");
    // It may have failed already.
    let _ = cluster.cli.run(&["cancel", &job]);
}

fn job_file(cluster: &Cluster, loss: Loss, job: &Value) -> String {
    cluster.file(&format!("{}.yaml", loss.label()), &job.to_string())
}

fn check_repaired(cluster: &Cluster, loss: Loss, file: &str) {
    let job = succeeded(cluster, file);
    assert_eq!(cluster.cli.run(&["logs", &job]).ok(), line(&loss.label(), 7));
}

/// The client remembers the tree, and the next submission names it.
#[test]
fn lost_pack_of_a_workdir_is_named_and_sent_again() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let jobs = LOSSES.map(|loss| {
        let workdir = project(&cluster, &loss.label(), &loss.label());
        // A folder of few objects gets no proof.
        for n in 0..10 {
            std::fs::write(workdir.join(format!("weights-{n}")), vec![n; 200 << 10]).unwrap();
        }
        let file = job_file(&cluster, loss, &json!({"workdir": workdir, "run": "head -n 1 files/7"}));
        let job = cluster.submit(&file);
        (loss, file, job, loss.cause(&cluster, "blobs"))
    });
    cluster.add_worker("w1", &WORKER);
    for (loss, file, job, pack) in jobs {
        wait_named(&cluster, job, &pack);
        check_repaired(&cluster, loss, &file);
    }
}

#[test]
fn lost_pack_of_a_collection_is_named_to_each_reader_and_sent_again() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let run = |cluster: &Cluster, words: &[&str]| cluster.cli.run_in(cluster.dir.path(), &[], words);
    let jobs = LOSSES.map(|loss| {
        let name = loss.label();
        project(&cluster, &name, &name);
        let version = run(&cluster, &["artifact", "put", &name, &name]).ok();
        let job = json!({"inputs": {"d": version.trim()}, "run": "head -n 1 \"$MUSTER_INPUT_D/files/7\""});
        let file = job_file(&cluster, loss, &job);
        let job = cluster.submit(&file);
        (loss, file, job, loss.cause(&cluster, "blobs"))
    });
    cluster.add_worker("w1", &WORKER);
    for (loss, file, job, pack) in jobs {
        let name = loss.label();
        wait_named(&cluster, job, &pack);
        let refused = run(&cluster, &["artifact", "get", &format!("{name}@1"), "got"]);
        assert!(refused.code != Some(0) && refused.stderr.contains(&pack), "{loss:?}: {refused:?}");
        assert!(!cluster.dir.path().join("got").exists(), "a part of the folder looks like all of it");
        let _ = run(&cluster, &["artifact", "put", &name, &name]).ok();
        check_repaired(&cluster, loss, &file);
    }
}

/// `checkpoints::packed_saves` has the missing one.
#[test]
fn damaged_pack_of_a_checkpoint_is_named_to_its_download() {
    let cluster = Cluster::start(1, 1, &WORKER);
    for loss in [Loss::ChangedByte, Loss::CutShort] {
        let workdir = project(&cluster, &loss.label(), &loss.label());
        let run = "s=$MUSTER_CHECKPOINT_DIR/1; cp -r files $s && muster checkpoint commit $s --step 1";
        let job = succeeded(&cluster, &job_file(&cluster, loss, &json!({"workdir": workdir, "run": run})));
        let pack = loss.cause(&cluster, "checkpoints");
        let refused = cluster.cli.run_in(&workdir, &[], &["checkpoint", "get", &job, "got"]);
        assert!(refused.code != Some(0) && refused.stderr.contains(&pack), "{loss:?}: {refused:?}");
    }
}
