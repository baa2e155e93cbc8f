//! No old byte ever runs. A user makes generated edits and submits after a few of them, while tasks change their
//! own files and the worker is killed. Each job must find exactly what was submitted.
//!
//! `user.py` has the edits, and `task.py` what the tasks do. `make test-edits` runs the long version.

use crate::members::disk::Mount;
use crate::scaled;
use crate::workers::SOON;
use crate::workers::isolation::isolated;
use muster_tests::cluster::kill_all_under;
use muster_tests::process::binary;
use muster_tests::{Cluster, in_checkout, until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// A sandbox cannot read a Python in a home directory.
const PYTHON: &str = "/usr/bin/python3";
/// A worker without a sandbox has two CPUs, so the last index can get the files that an earlier one has changed.
const INDICES: usize = 3;

/// How the folder gets to the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Workdir,
    RunHere,
    Input,
}

/// What `user.py` prints.
#[derive(Debug, Deserialize)]
struct Submission {
    edits: Vec<String>,
    printed: String,
    /// The states that each path has had during the submission.
    allowed: BTreeMap<String, Vec<String>>,
}

/// A job that has not been checked yet.
struct Round {
    /// For the message of a failure.
    name: String,
    job: u64,
    indices: usize,
    allowed: BTreeMap<String, Vec<String>>,
}

struct Editing<'a> {
    cluster: &'a mut Cluster,
    /// It has `task.py`, and the edited folder `files`.
    project: PathBuf,
    seed: u64,
    chance: StdRng,
}

impl Way {
    /// The number of tasks that see the folder.
    fn indices(self) -> usize {
        if self == Self::RunHere { 1 } else { INDICES }
    }
}

impl Editing<'_> {
    /// Writes a job file whose tasks look at `folder`.
    fn job_file(&self, workdir: &Path, folder: &str, seed: u64, times: &str, input: Option<&str>) -> String {
        let mut task = json!({
            "array": format!("1-{INDICES}"),
            "env": {"TIMES": times},
            "run": format!("exec {PYTHON} task.py \"{folder}\" {seed}"),
        });
        if let Some(version) = input {
            task["inputs"] = json!({"data": version});
        }
        self.cluster.file("job.yaml", &json!({"workdir": workdir, "tasks": {"t": task}}).to_string())
    }

    fn submit(&mut self, number: u64, edits: u64) -> Round {
        // Even the short version has each way with a race and without one.
        let way = [Way::Workdir, Way::RunHere, Way::Input][(number % 3) as usize];
        let is_racing = number.is_multiple_of(2);
        let seed: u64 = self.chance.random();
        let word = seed.to_string();
        // Only the workdir of a job file keeps them.
        let times = if way == Way::Workdir && !is_racing { "true" } else { "false" };
        let file = self.job_file(&self.project, "files", seed, times, None);
        let command = match way {
            Way::Workdir => vec!["submit", &file],
            Way::RunHere => vec!["run", "--here", "-d", "-e", "TIMES", PYTHON, "task.py", "files", &word],
            Way::Input => vec!["artifact", "put", "data", "files"],
        };
        let mut user = self.cluster.cli.command_of(Path::new(PYTHON), &["-B"]);
        user.arg(script("user.py")).args(["files", &word, &edits.to_string()]);
        user.arg(if is_racing { "racing" } else { "quiet" }).arg(binary()).args(command);
        let ran = user.current_dir(&self.project).env("TIMES", times).output().unwrap();
        let name = format!("seed {}, round {number}, {way:?}, racing: {is_racing}", self.seed);
        assert!(ran.status.success(), "{name}: {}", String::from_utf8_lossy(&ran.stderr));

        let Submission { edits, printed, allowed } = serde_json::from_slice(&ran.stdout).unwrap();
        let job = if way == Way::Input {
            let program = self.cluster.dir.path().join("program");
            self.cluster.submit(&self.job_file(&program, "$MUSTER_INPUT_DATA", seed, times, Some(&printed)))
        } else {
            printed.parse().unwrap()
        };
        Round { name: format!("{name}, after {edits:?}"), job, indices: way.indices(), allowed }
    }

    /// Kills the agent, and sometimes the shim too, once the job has an attempt.
    fn kill_worker(&mut self, job: u64) {
        until("an attempt", SOON, || {
            let doc = self.cluster.cli.json(&["show", &job.to_string()])?;
            doc["tasks"][0]["attempts"].get(0).map(drop).ok_or_else(|| doc.to_string())
        });
        self.cluster.kill_agent("w1");
        if self.chance.random_bool(0.5) {
            kill_all_under(&self.cluster.dir.path().join("w1"));
        }
        self.cluster.start_worker("w1");
    }

    fn check(&self, Round { name, job, indices, allowed }: Round) {
        let doc = self.cluster.finished(job, SOON);
        let logs = self.cluster.cli.run(&["logs", &job.to_string()]).ok();
        let listings: Vec<&str> = logs.lines().filter_map(|line| Some(line.split_once("seen ")?.1)).collect();
        for listing in &listings {
            let seen: BTreeMap<String, String> = serde_json::from_str(listing).unwrap();
            for path in seen.keys().chain(allowed.keys()).collect::<BTreeSet<_>>() {
                let (state, states) = (seen.get(path), allowed.get(path));
                let is_allowed = state.zip(states).is_some_and(|(state, states)| states.contains(state));
                assert!(is_allowed, "{name}: job {job} has found {path} as {state:?}, and not as {states:?}");
            }
        }
        let others: Vec<&str> = logs.lines().filter(|line| !line.contains("seen ")).collect();
        let end = (doc["state"].as_str(), listings.len());
        assert_eq!(end, (Some("succeeded"), indices), "{name}: {others:#?} {doc:#}{}", self.cluster.logs());
    }
}

fn script(name: &str) -> PathBuf {
    in_checkout("tests/tests/cluster/artifacts/edits").join(name)
}

/// Edits a new folder below `parent`. The cluster has one worker.
fn edit_and_submit(cluster: &mut Cluster, parent: &Path) {
    if !Path::new(PYTHON).exists() {
        return muster_tests::skip("the test needs /usr/bin/python3");
    }
    let given =
        std::env::var("MUSTER_EDITS_SEED").ok().map(|seed| seed.parse().expect("a number as the seed"));
    let seed = given.unwrap_or_else(|| scaled(1, rand::random()));
    eprintln!("to repeat the edits: make test-edits SEED={seed}");
    let project = parent.join("project");
    for folder in [&project, &cluster.dir.path().join("program")] {
        std::fs::create_dir(folder).unwrap();
        std::fs::copy(script("task.py"), folder.join("task.py")).unwrap();
    }
    let mut editing = Editing { cluster, project, seed, chance: StdRng::seed_from_u64(seed) };
    let (mut left, mut number, mut previous) = (scaled(42, 2_000), 0, None);
    while left > 0 {
        // After a race, a round without an edit shows whether the client has remembered an outdated hash.
        let edits = if number % 4 == 3 { 0 } else { scaled(6, editing.chance.random_range(1..=6)).min(left) };
        let round = editing.submit(number, edits);
        if number % 4 == 1 {
            editing.kill_worker(round.job);
        }
        // The newest job runs during the next edits.
        if let Some(round) = previous.replace(round) {
            editing.check(round);
        }
        left -= edits;
        number += 1;
    }
    editing.check(previous.expect("a round"));
}

fn start() -> Cluster {
    Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""])
}

#[test]
fn edits_reach_each_job_without_a_sandbox() {
    let mut cluster = start();
    let parent = cluster.dir.path().to_owned();
    edit_and_submit(&mut cluster, &parent);
}

#[test]
fn edits_reach_each_job_in_a_sandbox() {
    let Some(mut cluster) = isolated("sandbox", &[]) else { return };
    let parent = cluster.dir.path().to_owned();
    edit_and_submit(&mut cluster, &parent);
}

/// There, not even the time of an inode shows a second edit within a second.
#[test]
fn edits_reach_each_job_from_a_disk_with_whole_seconds() {
    let top = tempfile::tempdir().unwrap();
    let parent = top.path().join("disk");
    // Small inodes have no room for the fractions of a second.
    let Some(_disk) = Mount::ext4(&top.path().join("image"), &parent, 64, &["-I", "128"]) else { return };
    edit_and_submit(&mut start(), &parent);
}
