//! `checkpoint.dir`. The counterpart is the same program outside of Muster, which is killed after the same
//! save and started again in its folder.

use muster_tests::cluster::kill_all_under;
use muster_tests::{Cluster, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
const PROGRAM: &str = include_str!("folder_program.py");
/// The whole saves of the first run.
const STEPS: [u32; 3] = [10, 20, 30];

/// Lets the program go on after this save.
fn confirm(dir: &Path, step: u32) {
    std::fs::write(dir.join(format!("committed-{step}")), "").unwrap();
}

/// What the program has told under this name.
fn told(dir: &Path, name: &str) -> String {
    until(name, SOON, || std::fs::read_to_string(dir.join(name)))
}

fn kill_paused(dir: &Path, rank: u32) {
    let pid = told(dir, &format!("paused{rank}")).parse().unwrap();
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
}

/// Runs all ranks in one folder, as on a shared disk. Returns where they have told what they saw.
fn outside(cluster: &Cluster, layout: &str, ranks: u32) -> PathBuf {
    let dir = cluster.dir.path().join(format!("outside-{layout}"));
    std::fs::create_dir(&dir).unwrap();
    for step in STEPS {
        confirm(&dir, step);
    }
    let start = |rank: u32| {
        let mut command = Command::new("python3");
        command.args(["-c", PROGRAM, ".", layout, "after"]).env("NODE_RANK", rank.to_string());
        command.current_dir(&dir).stdout(Stdio::null()).spawn().unwrap()
    };
    for (rank, mut first) in (0..).zip((0..ranks).map(start).collect::<Vec<_>>()) {
        kill_paused(&dir, rank);
        first.wait().unwrap();
    }
    // The other ranks would only race with what rank 0 finds.
    assert!(start(0).wait().unwrap().success());
    dir
}

/// A job that runs the program.
struct Training<'a> {
    cluster: &'a Cluster,
    job: String,
    told: PathBuf,
}

impl<'a> Training<'a> {
    fn submit(cluster: &'a Cluster, layout: &str, pause: &str, fields: &str) -> Self {
        let told = cluster.dir.path().join(format!("told-{layout}-{pause}"));
        std::fs::create_dir(&told).unwrap();
        let program = cluster.file("folder_program.py", PROGRAM);
        let text = format!(
            "tasks:\n  t:\n    run: [python3, {program}, {}, {layout}, {pause}]\n    retry: {{attempts: 2, \
             backoff: {{initial: 100ms}}}}\n    checkpoint: {{dir: out, settle: 1s}}\n    {fields}\n",
            told.display()
        );
        let job = cluster.submit(&cluster.file("folder.yaml", &text)).to_string();
        Self { cluster, job, told }
    }

    /// Waits until each whole save is committed and the program has paused. Returns the worker of rank 0.
    fn paused(&self) -> String {
        let to = self.told.join("downloaded");
        for step in STEPS {
            until(&format!("the commit of step {step}"), SOON, || {
                let _ = std::fs::remove_dir_all(&to);
                let ran = self.cluster.cli.run(&["checkpoint", "get", &self.job, &to.display().to_string()]);
                let weights = std::fs::read_to_string(to.join("weights.bin")).unwrap_or_default();
                let is_there = weights.starts_with(&format!("{step} "))
                    || to.join(format!("checkpoint-{step}")).exists();
                is_there.then_some(()).ok_or(ran.stderr)
            });
            confirm(&self.told, step);
        }
        told(&self.told, "paused0");
        let doc = self.cluster.cli.json(&["show", &self.job]).unwrap();
        doc["tasks"][0]["attempts"][0]["worker"].as_str().unwrap().to_owned()
    }

    fn succeeds(&self) {
        let doc = self.cluster.finished(self.job.parse().unwrap(), SOON);
        let log = self.cluster.cli.run(&["logs", &self.job, "--all-attempts"]);
        assert_eq!(doc["state"], "succeeded", "{}{}", log.stdout, log.stderr);
    }

    /// Each rank has found the folder of the counterpart, and has its result.
    fn equals(&self, outside: &Path, ranks: u32) {
        self.succeeds();
        for rank in 0..ranks {
            assert_eq!(told(&self.told, &format!("found{rank}")), told(outside, "found0"), "rank {rank}");
            assert_eq!(told(&self.told, &format!("result{rank}")), told(outside, "result0"), "rank {rank}");
        }
    }
}

#[test]
fn folder_comes_back_as_after_the_last_whole_save() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let layouts = ["directories", "overwrite"];
    let trainings = layouts.map(|layout| Training::submit(&cluster, layout, "half", ""));
    let counterparts = std::thread::scope(|scope| {
        let cluster = &cluster;
        layouts.map(|layout| scope.spawn(move || outside(cluster, layout, 1))).map(|it| it.join().unwrap())
    });
    for training in &trainings {
        training.paused();
        kill_paused(&training.told, 0);
    }
    for (training, outside) in trainings.iter().zip(counterparts) {
        training.equals(&outside, 1);
        assert_eq!(told(&training.told, "times-found0"), told(&training.told, "times-saved0"));
        let log = cluster.cli.run(&["logs", &format!("{}.t#1", training.job), "--stderr"]).stdout;
        assert!(log.contains(" is doubtful, because "), "{log}");
    }
}

#[test]
fn folder_of_a_gang_is_merged_and_lacks_what_only_one_rank_has_saved() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let training = Training::submit(&cluster, "ranks", "half", "workers: 2");
    let outside = outside(&cluster, "ranks", 2);
    training.paused();
    kill_paused(&training.told, 1);
    training.equals(&outside, 2);
}

#[test]
fn folder_of_a_gang_in_which_only_rank_0_saves_survives_a_notice() {
    let cluster = Cluster::start(1, 3, &["--cpus", "2"]);
    let training = Training::submit(&cluster, "overwrite", "after", "workers: 2");
    let outside = outside(&cluster, "overwrite", 1);
    let worker = training.paused();
    told(&training.told, "paused1");
    let _ = cluster.cli.run(&["worker", "notice", &worker, "--in", "20s", "--drill"]).ok();
    training.equals(&outside, 2);
}

#[test]
fn folder_has_the_save_that_rank_0_makes_for_a_notice() {
    let cluster = Cluster::start(1, 3, &["--cpus", "2"]);
    let training = Training::submit(&cluster, "directories", "signal", "workers: 2");
    let worker = training.paused();
    told(&training.told, "paused1");
    let _ = cluster.cli.run(&["worker", "notice", &worker, "--in", "60s", "--drill"]).ok();
    training.succeeds();
    let found = told(&training.told, "found1");
    assert!(found.contains("checkpoint-40/optimizer.bin") && !found.contains("checkpoint-20"), "{found}");
}

#[test]
fn folder_survives_a_lost_worker() {
    let mut cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let training = Training::submit(&cluster, "directories", "after", "lease: 10s");
    let outside = outside(&cluster, "directories", 1);
    let worker = training.paused();
    let Training { job, told, .. } = training;
    cluster.kill_agent(&worker);
    kill_all_under(&cluster.dir.path().join(&worker));
    kill_all_under(&told);
    Training { cluster: &cluster, job, told }.equals(&outside, 1);
}

#[test]
fn folder_on_a_shared_file_system_is_only_watched() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let shared = cluster.dir.path().join("shared").display().to_string();
    let text = |more: &str| {
        format!(
            "tasks:\n  t:\n    run: mkdir {shared} && echo 7 > {shared}/step-7.pt && touch {shared}/next.tmp\n    \
             checkpoint: {{dir: {shared}}}\n    {more}\n"
        )
    };
    let job = cluster.submit(&cluster.file("shared.yaml", &text("")));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    let job = job.to_string();
    let listed = &cluster.cli.json(&["checkpoint", "list", &job]).unwrap()["checkpoints"][0];
    assert_eq!((listed["step"].as_u64(), listed["size"].as_u64()), (Some(7), Some(0)), "{listed}");
    assert_eq!(std::fs::read_dir(&shared).unwrap().count(), 2);
    let to = cluster.dir.path().join("downloaded").display().to_string();
    let guarded = cluster.file("guarded.yaml", &text("guard: {metric: loss}"));
    for command in
        [&["checkpoint", "get", &job, &to][..], &["rerun", &job, "--from-step", "7"], &["submit", &guarded]]
    {
        let ran = cluster.cli.run(command);
        assert!(
            ran.code != Some(0) && ran.stderr.contains("shared file system"),
            "{command:?}: {}",
            ran.stderr
        );
    }
}

#[test]
fn folder_without_a_save_has_the_reason_in_the_log() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    for (script, why) in [
        ("true", "has not created \"out\""),
        ("mkdir out && echo 1 > out/train.log", "only logs"),
        ("echo 1 > $MUSTER_CHECKPOINT_DIR/a.pt", "only `checkpoint.dir` is committed"),
        ("ln -s $MUSTER_OUTPUT_DIR out", "a link"),
    ] {
        let text = format!("tasks:\n  t:\n    run: '{script}'\n    checkpoint: {{dir: out}}\n");
        let job = cluster.submit(&cluster.file("none.yaml", &text));
        let _ = cluster.finished(job, SOON);
        let log = cluster.cli.run(&["logs", &job.to_string(), "--stderr"]).stdout;
        assert!(log.contains(why), "{script}: {log}");
    }
}

#[test]
fn watched_save_that_hangs_half_way_is_not_resumed() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let script = "cd $MUSTER_CHECKPOINT_DIR; [ $MUSTER_ATTEMPT = 1 ] || exec test -e $MUSTER_RESUME_FROM/b.bin; \
                  for s in 1 2 3; do mkdir step-$s; echo > step-$s/a.bin; [ $s != 3 ] || sleep 600; \
                  echo > step-$s/b.bin; sleep 2; done";
    let text = format!(
        "tasks:\n  t:\n    run: '{script}'\n    checkpoint: {{watch: 'step-*', settle: 200ms}}\n    \
         stall: {{after: 10s}}\n"
    );
    let job = cluster.submit(&cluster.file("hangs.yaml", &text));
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded");
    assert_eq!(doc["tasks"][0]["attempts"].as_array().unwrap().len(), 2, "{doc:#}");
}
