//! The results that travel with a save: a resumed task ends as after a restart on one disk, or it fails.

use muster_tests::{Cluster, ScriptedTask, until};
use nix::sys::signal::{Signal, kill};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const WORKER: [&str; 4] = ["--cpus", "4", "--notice-sources", ""];
const ROWS: &str = "pathlib.Path(os.environ['MUSTER_OUTPUT_DIR'], 'rows.csv')";

/// Appends six rows, and saves its position after the third. The first attempt then waits for its eviction.
const SCORE: &str = r#"
mkdir -p out
row=$(cat out/position 2>/dev/null || echo 0)
while [ $row -lt 6 ]; do
    row=$((row + 1))
    echo "$MUSTER_INDEX$row" >> rows.txt
    if [ $row = 3 ]; then
        [ ! -e todo ] || mv todo done
        echo $row > out/position
        exec sleep 600
    fi
done
[ ! -e todo ]
"#;

/// Each rank writes a shard before the save of rank 0, and one after the resume.
const SHARDS: &str = r#"
mkdir -p shards out
echo "$MUSTER_ATTEMPT" > "shards/$MUSTER_RANK-$MUSTER_ATTEMPT.txt"
[ "$MUSTER_ATTEMPT" = 1 ] || exit 0
[ "$MUSTER_RANK" = 0 ] || { touch "$WRITTEN"; exec sleep 600; }
until [ -e "$WRITTEN" ]; do sleep 0.05; done
seq 9999 > out/last.pt
exec sleep 600
"#;

/// Waits until the store has `count` captures of a rank.
fn await_stored(cluster: &Cluster, job: u64, index: u32, rank: u32, count: usize) {
    let dir = cluster.dir.path().join(format!("store/checkpoints/{job}/0/{index}/results/{rank}"));
    let below =
        |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    until("the stored results", SOON, || {
        let stored =
            below(dir.clone()).flat_map(below).filter(|capture| capture.join("manifest.json").exists());
        (stored.count() >= count).then_some(()).ok_or_else(|| cluster.logs())
    });
}

/// Evicts all attempts of a job when each of these indices has a checkpoint, and waits for its success.
fn resume_and_succeed(cluster: &Cluster, job: u64, indices: u32) {
    let id = job.to_string();
    until("the checkpoints", SOON, || {
        let doc = cluster.cli.json(&["checkpoint", "list", &id])?;
        let count = doc["checkpoints"].as_array().map_or(0, Vec::len);
        (count >= indices as usize).then_some(()).ok_or_else(|| cluster.logs())
    });
    for index in 0..indices {
        await_stored(cluster, job, index, 0, 1);
    }
    let _ = cluster.cli.run(&["requeue", &id]).ok();
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}");
}

fn project(cluster: &Cluster) -> PathBuf {
    let dir = cluster.dir.path().join("project");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("score.sh"), SCORE).unwrap();
    dir
}

fn submit_in(cluster: &Cluster, dir: &Path, fields: &str) -> u64 {
    let text = format!(
        "workdir: {}\ntasks:\n  t:\n    run: [sh, score.sh]\n    checkpoint: {{dir: out, settle: 300ms, grace: 1s}}\n    \
         outputs: {{rows: {{path: rows.txt}}}}\n{fields}",
        dir.display()
    );
    cluster.submit(&cluster.file("job.yaml", &text))
}

fn artifact(cluster: &Cluster, name: &str) -> String {
    cluster.cli.run(&["artifact", "get", name, "-"]).ok()
}

fn append(task: &ScriptedTask<'_>, attempt: u32, row: u32) {
    assert_eq!(task.ask(attempt, &format!("print({row}, file=open({ROWS}, 'a'), flush=True)")), "None");
}

fn rows(task: &ScriptedTask<'_>, attempt: u32) -> String {
    task.ask(attempt, &format!("{ROWS}.exists() and ' '.join({ROWS}.read_text().split())"))
}

/// Two workers whose uploads of results fail after the first `stored` ones.
fn with_failing_uploads(stored: u32) -> Cluster {
    Cluster::start_in(
        1,
        2,
        &WORKER,
        &[("MUSTER_FAILPOINTS", &format!("results.files=error*1000000@{stored}"))],
    )
}

/// Lets the worker of the first attempt hang until the second one has started.
fn lose_first_attempt(cluster: &Cluster, task: &ScriptedTask<'_>) -> String {
    let agent = cluster.agent(&task.started(1, 0)["MUSTER_WORKER"]);
    muster_tests::freeze(agent);
    let step = task.started(2, 0)["MUSTER_RESUME_STEP"].clone();
    kill(agent, Signal::SIGCONT).unwrap();
    step
}

#[test]
fn results_beside_the_folder_have_the_rows_from_before_the_resume() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let job = submit_in(&cluster, &project(&cluster), "strict: true\n");
    resume_and_succeed(&cluster, job, 1);
    assert_eq!(artifact(&cluster, &format!("{job}.t.rows")), "1\n2\n3\n4\n5\n6\n");
}

#[test]
fn results_of_an_array_return_to_their_own_index() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let job = submit_in(&cluster, &project(&cluster), "    array: 0-1\n");
    resume_and_succeed(&cluster, job, 2);
    for index in 0..2 {
        let expected: String = (1..=6).flat_map(|row| [format!("{index}{row}"), "\n".to_owned()]).collect();
        assert_eq!(artifact(&cluster, &format!("{job}.t[{index}].rows")), expected);
    }
}

#[test]
fn results_of_here_are_its_changed_and_removed_files() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let dir = project(&cluster);
    std::fs::write(dir.join("todo"), "item").unwrap();
    // The job of `run --here`, with a shorter wait for the save.
    let text = "workdir: project\ntasks:\n  t:\n    run: [sh, score.sh]\n    \
                checkpoint: {dir: out, settle: 300ms, grace: 1s}\n    outputs: {files: {path: ., changed: true}}\n";
    let job = cluster.submit(&cluster.file("job.yaml", text));
    resume_and_succeed(&cluster, job, 1);
    let to = cluster.dir.path().join("results");
    let _ = cluster.cli.run(&["artifact", "get", &format!("{job}.t.files"), &to.display().to_string()]).ok();
    let read = |name: &str| std::fs::read_to_string(to.join(name)).unwrap();
    assert_eq!((read("rows.txt").lines().count(), read("done").as_str()), (6, "item"));
}

/// With 300 files, the workdir is a view if the worker can mount one.
#[test]
fn results_in_a_viewed_workdir_return_without_its_shipped_files() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let dir = project(&cluster);
    std::fs::create_dir_all(dir.join("data/run/out")).unwrap();
    for n in 0..300 {
        std::fs::write(dir.join(format!("data/{n}")), n.to_string()).unwrap();
    }
    for (name, text) in [("rows.txt", "head\n"), ("out/position", "0"), ("todo", "item"), ("config", "c")] {
        std::fs::write(dir.join("data/run").join(name), text).unwrap();
    }
    let text = "workdir: project\ntasks:\n  t:\n    run: cd data/run && exec sh ../../score.sh\n    \
                checkpoint: {dir: data/run/out, settle: 300ms, grace: 1s}\n    \
                outputs: {rows: {path: data/run/rows.txt}, files: {path: ., changed: true}}\n";
    let job = cluster.submit(&cluster.file("job.yaml", text));
    resume_and_succeed(&cluster, job, 1);
    assert_eq!(artifact(&cluster, &format!("{job}.t.rows")), "head\n1\n2\n3\n4\n5\n6\n");
    let to = cluster.dir.path().join("results");
    let _ = cluster.cli.run(&["artifact", "get", &format!("{job}.t.files"), &to.display().to_string()]).ok();
    let found = ["run/done", "run/config", "7"].map(|name| to.join("data").join(name).exists());
    assert_eq!(found, [true, false, false]);
}

#[test]
fn results_travel_with_a_commit_and_not_to_another_job() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let task = ScriptedTask::submit(&cluster, "commit", "outputs: {rows: {path: rows.csv}}");
    append(&task, 1, 1);
    task.commits(1, 1);
    await_stored(&cluster, task.job, 0, 0, 1);
    task.exit(1, 85);
    assert_eq!(rows(&task, 2), "1");
    append(&task, 2, 2);

    let check = "test \"$MUSTER_RESUME_STEP\" = 1 && test ! -e \"$MUSTER_OUTPUT_DIR/rows.csv\"";
    let file = cluster.file("branch.yaml", &format!("tasks:\n  t:\n    run: '{check}'\n"));
    let _ = cluster.cli.run(&["submit", &file, "--from-checkpoint", &format!("{}.t", task.job)]).ok();
    let branch = cluster.finished(task.job + 1, SOON);
    assert_eq!(branch["state"], "succeeded", "{branch:#}");

    task.exit(2, 0);
    assert_eq!(task.ends().0["state"], "succeeded");
    assert_eq!(artifact(&cluster, &format!("{}.t.rows", task.job)), "1\n2\n");
}

#[test]
fn branch_is_warned_that_its_output_lacks_the_rows_before_its_checkpoint() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let file = |outputs: &str| {
        let run = "mkdir -p out; echo row >>rows.csv; touch other; cat out/state.pt || date >out/state.pt";
        let text = format!(
            "tasks:\n  t:\n    run: {run}\n    checkpoint: {{dir: out}}\n    outputs: {{{outputs}}}\n"
        );
        cluster.file("job.yaml", &text)
    };
    let job = cluster.submit(&file("rows: {path: rows.csv}"));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");

    let branch = file("other: {path: other}, rows: {path: rows.csv}");
    let _ = cluster.cli.run(&["submit", &branch, "--from-checkpoint", &format!("{job}.t")]).ok();

    let doc = cluster.finished(job + 1, SOON);
    let subjects: Vec<_> = doc["flaws"].as_array().unwrap().iter().map(|flaw| &flaw["subject"]).collect();
    assert_eq!(subjects, ["rows.csv"], "{doc:#}");
}

#[test]
fn results_of_a_rank_without_a_part_in_the_save_come_back() {
    let cluster = Cluster::start(1, 2, &WORKER);
    let text = format!(
        "tasks:\n  t:\n    workers: 2\n    run: [sh, {}]\n    env: {{WRITTEN: {}}}\n    \
         checkpoint: {{dir: out, single: true, settle: 300ms, grace: 1s}}\n    outputs: {{shards: {{path: shards}}}}\n",
        cluster.file("shards.sh", SHARDS),
        cluster.dir.path().join("written").display()
    );
    let job = cluster.submit(&cluster.file("job.yaml", &text));
    await_stored(&cluster, job, 0, 1, 1);
    resume_and_succeed(&cluster, job, 1);
    let to = cluster.dir.path().join("shards");
    let _ = cluster.cli.run(&["artifact", "get", &format!("{job}.t.shards"), &to.display().to_string()]).ok();
    for name in ["0-1.txt", "0-2.txt", "1-1.txt", "1-2.txt"] {
        assert!(to.join(name).exists(), "{name}");
    }
}

#[test]
fn results_that_were_not_stored_make_the_attempt_resume_from_the_save_before() {
    let cluster = with_failing_uploads(1);
    let task = ScriptedTask::submit(&cluster, "fallback", "outputs: {rows: {path: rows.csv}}");
    append(&task, 1, 1);
    task.commits(1, 1);
    await_stored(&cluster, task.job, 0, 0, 1);
    append(&task, 1, 2);
    task.commits(1, 2);
    assert_eq!((lose_first_attempt(&cluster, &task).as_str(), rows(&task, 2).as_str()), ("1", "1"));
    task.exit(2, 0);
    assert_eq!(task.ends().0["state"], "succeeded");
}

#[test]
fn results_that_no_save_has_fail_a_task_that_writes_only_its_later_rows() {
    let cluster = with_failing_uploads(0);
    let task = ScriptedTask::submit(&cluster, "lost", "outputs: {rows: {path: rows.csv}}");
    append(&task, 1, 1);
    task.commits(1, 1);
    assert_eq!((lose_first_attempt(&cluster, &task).as_str(), rows(&task, 2).as_str()), ("1", "False"));
    append(&task, 2, 2);
    task.exit(2, 0);
    let (doc, _) = task.ends();
    assert_eq!(doc["state"], "failed", "{doc:#}");
    let said = cluster.cli.run(&["wait", &task.job.to_string()]).stderr;
    assert!(said.contains("did not come back whole after the resume"), "{said}");
}
