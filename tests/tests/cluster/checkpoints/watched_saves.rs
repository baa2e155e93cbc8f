//! Saves of `checkpoint.watch` that had not settled when their task was stopped or died.

use muster_tests::{Cluster, ScriptedTask, until};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
/// The `settle` of the task that saves while no agent runs.
const SETTLE: Duration = Duration::from_millis(300);
/// Writes the next save to a temporary name, and then renames it.
const RENAMED: &str = "((CHECKPOINTS / 's.tmp').write_text('epoch 1'), \
                       os.rename(CHECKPOINTS / 's.tmp', CHECKPOINTS / 'state.pkl'))";
const RESUMED: &str = "(pathlib.Path(os.environ['MUSTER_RESUME_FROM']) / 'state.pkl').read_text()";

/// Overwrites two files in each save. When the test wants it, it begins one more save and hangs: in the mode
/// `cut` inside of it, otherwise after it. So the end of its lease never meets a save by chance. Its next
/// attempt tells the test from which epochs it resumes.
const OVERWRITING: &str = "
import os, pathlib, pickle, sys, time
told, mode = pathlib.Path(sys.argv[1]), sys.argv[2]
names, resumed = ['model.pkl', 'optim.pkl'], os.environ['MUSTER_RESUME_FROM']
if resumed:
    epochs = [pickle.loads((pathlib.Path(resumed) / name).read_bytes()) for name in names]
    (told / 'resumed').write_text(' '.join(map(str, epochs)))
    while not (told / 'end').exists():
        time.sleep(0.05)
    sys.exit()
(told / 'pid').write_text(str(os.getpid()))
for epoch in range(1, 1_000_000):
    is_last = (told / 'last').exists()
    for name in names:
        with open(pathlib.Path(os.environ['MUSTER_CHECKPOINT_DIR']) / name, 'wb') as file:
            pickle.dump(epoch, file)
            file.flush()
            while is_last and mode == 'cut':
                time.sleep(0.05)
    with open(told / 'epochs', 'a') as file:
        print(epoch, file=file)
    while is_last:
        time.sleep(0.05)
    time.sleep(0.7)
";

/// Gives the worker of the running attempt a preemption notice with this time.
fn notice_in(cluster: &Cluster, task: &ScriptedTask<'_>, attempt: u32, within: &str) {
    let worker = task.started(attempt, 0)["MUSTER_WORKER"].clone();
    notice_of(cluster, &worker, within);
}

pub(super) fn notice_of(cluster: &Cluster, worker: &str, within: &str) {
    let ran = cluster.cli.run(&["worker", "notice", worker, "--in", within, "--drill"]);
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
}

fn notice(cluster: &Cluster, task: &ScriptedTask<'_>, attempt: u32) {
    notice_in(cluster, task, attempt, "30s");
}

/// Removes the notice from the worker of the first attempt.
fn withdraw(cluster: &Cluster, doc: &Value) {
    let worker = doc["tasks"][0]["attempts"][0]["worker"].as_str().unwrap();
    let _ = cluster.cli.run(&["worker", "notice", worker, "--withdraw"]).ok();
    cluster.wait_workers(2);
}

/// Waits until the first attempt of a job has to stop.
pub(super) fn until_asked(cluster: &Cluster, job: u64) {
    until("the request to stop", SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        let attempt = &doc["tasks"][0]["attempts"][0];
        attempt["asked_to_stop"].is_string().then_some(()).ok_or_else(|| attempt.to_string())
    });
}

/// Waits until the process has ended whose ID is in this file.
fn until_ended(pid: &Path) {
    let process = Path::new("/proc").join(std::fs::read_to_string(pid).unwrap().trim());
    until("the end of the process", SOON, || (!process.exists()).then_some(()).ok_or("it still runs"));
}

/// The end of an attempt's stderr.
fn stderr(cluster: &Cluster, task: &ScriptedTask<'_>, attempt: u32) -> String {
    cluster.cli.run(&["logs", &format!("{}.t#{attempt}", task.job), "--stderr"]).stdout
}

#[test]
fn watched_save_that_has_just_ended_is_committed_before_an_eviction() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    // With the second one, there is no time to settle.
    for (name, settle) in [("short", "2s"), ("long", "10m")] {
        let fields = format!("checkpoint: {{watch: state.pkl, settle: {settle}}}");
        let task = ScriptedTask::submit(&cluster, name, &fields);
        assert!(task.ask(1, RENAMED).starts_with('('));
        notice(&cluster, &task, 1);
        assert_eq!(task.started(2, 0)["MUSTER_RESUME_STEP"], "0", "{}", stderr(&cluster, &task, 1));
        assert_eq!(task.ask(2, RESUMED), "epoch 1");
        task.exit(2, 0);
        let (doc, ends) = task.ends();
        assert_eq!(ends[0].1, "evicted(notice)", "{doc:#}");
        withdraw(&cluster, &doc);
    }
}

#[test]
fn watched_files_of_one_save_are_committed_together_in_spite_of_pauses() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let task = ScriptedTask::submit(&cluster, "parts", "checkpoint: {watch: \"*\", settle: 5s}");
    let save = "[((CHECKPOINTS / f'agent_{n}.bin').write_text('1'), time.sleep(0.7)) for n in range(3)]";
    assert_eq!(task.ask(1, save), "[(1, None), (1, None), (1, None)]");
    until("the commit", SOON, || match &task.steps()[..] {
        [] => Err(cluster.logs()),
        steps => {
            assert_eq!(steps, [0], "the parts are one checkpoint");
            Ok(())
        }
    });
    task.exit(1, 85);
    let files = task.ask(2, "sorted(os.listdir(os.environ['MUSTER_RESUME_FROM']))");
    assert_eq!(files, "['agent_0.bin', 'agent_1.bin', 'agent_2.bin']");
    task.exit(2, 0);
    assert_eq!(task.ends().0["state"], "succeeded");
}

#[test]
fn watched_save_under_a_temporary_name_is_finished_before_an_eviction() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let begin = |file: &str| {
        format!(
            "(background.append(open({file}, 'w')), background[-1].write('epoch 1'), background[-1].flush())"
        )
    };
    for (name, file) in [
        ("renamed", "CHECKPOINTS / 'state.pkl.tmp'"),
        ("moved", "pathlib.Path(os.environ['MUSTER_SCRATCH_DIR']) / 'x.bin'"),
    ] {
        let task = ScriptedTask::submit(&cluster, name, "checkpoint: {watch: state.pkl, settle: 300ms}");
        assert_eq!(task.ask(1, &begin(file)), "(None, 7, None)");
        notice(&cluster, &task, 1);
        until_asked(&cluster, task.job);
        let explained = cluster.cli.run(&["explain", &task.job.to_string()]).ok();
        assert!(explained.contains("if it is saving, it gets the signal after that"), "{explained}");
        let end = format!("(background[-1].close(), os.rename({file}, CHECKPOINTS / 'state.pkl'))");
        assert_eq!(task.ask(1, &end), "(None, None)");
        assert_eq!(task.started(2, 0)["MUSTER_RESUME_STEP"], "0", "{}", stderr(&cluster, &task, 1));
        assert_eq!(task.ask(2, RESUMED), "epoch 1");
        task.exit(2, 0);
        withdraw(&cluster, &task.ends().0);
    }
    // Without enough time, the log names the save.
    let task = ScriptedTask::submit(&cluster, "cut", "checkpoint: {watch: state.pkl, settle: 300ms}");
    assert_eq!(task.ask(1, &begin("CHECKPOINTS / 'state.pkl.tmp'")), "(None, 7, None)");
    notice_in(&cluster, &task, 1, "5s");
    assert_eq!(task.started(2, 0)["MUSTER_RESUME_FROM"], "");
    let log = stderr(&cluster, &task, 1);
    assert!(log.contains("state.pkl.tmp was not committed: the task was still writing it"), "{log}");
    task.exit(2, 0);
    assert_eq!(task.ends().0["state"], "succeeded");
}

#[test]
fn watched_save_is_finished_before_an_eviction_also_after_a_restart_of_the_agent() {
    let mut cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let [ready, end] = ["ready", "end"].map(|name| cluster.dir.path().join(name));
    // The file stays open until it has its name, because `mv` can start late on a busy machine.
    let script = format!(
        "test -n \"$MUSTER_RESUME_FROM\" && exit 0\n\
         cd $MUSTER_CHECKPOINT_DIR\n\
         exec 3>state.pkl.tmp\n\
         echo half >&3\n\
         echo $MUSTER_WORKER >{ready}.part && mv {ready}.part {ready}\n\
         until test -e {end}; do sleep 0.02; done\n\
         mv state.pkl.tmp state.pkl\n\
         exec 3>&-\n\
         while :; do sleep 0.02; done",
        ready = ready.display(),
        end = end.display()
    );
    let task = json!({"run": script, "checkpoint": {"watch": "state.pkl", "settle": "300ms"}});
    let file = cluster.file("adopted.yaml", &json!({"name": "adopted", "tasks": {"t": task}}).to_string());
    let job = cluster.submit(&file);
    let worker = until("the task", SOON, || std::fs::read_to_string(&ready).map_err(|e| e.to_string()));
    let worker = worker.trim();
    cluster.kill_agent(worker);
    cluster.start_worker(worker);
    until("the new agent", SOON, || {
        let log =
            std::fs::read_to_string(cluster.dir.path().join(format!("{worker}.log"))).unwrap_or_default();
        let is_open = log.rsplit("worker started").next().is_some_and(|last| last.contains("session opened"));
        (log.matches("worker started").count() > 1 && is_open).then_some(()).ok_or_else(|| cluster.logs())
    });
    notice_of(&cluster, worker, "30s");
    until_asked(&cluster, job);
    std::fs::write(end, "").unwrap();
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["tasks"][0]["attempts"][1]["resumed_step"], 0, "{doc:#}{}", cluster.logs());
}

#[test]
fn watched_save_before_an_interrupted_one_is_resumed() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let task = ScriptedTask::submit(&cluster, "half", "checkpoint: {watch: \"step-*\", settle: 10m}");
    // The first save ended some time ago, and the program is writing the next one.
    let old = "[os.utime(file, (time.time() - 9,) * 2) for file in pathlib.Path(save(25)).iterdir()]";
    assert_eq!(task.ask(1, old), "[None, None]");
    assert_eq!(task.ask(1, "(CHECKPOINTS / 'step-30').mkdir()"), "None");
    let half =
        "background.append(open(CHECKPOINTS / 'step-30/model', 'wb', 0)), background[-1].write(b'half')";
    assert_eq!(task.ask(1, half), "(None, 4)");
    // The stop waits for the next one until the deadline.
    notice_in(&cluster, &task, 1, "6s");
    assert_eq!(task.started(2, 0)["MUSTER_RESUME_STEP"], "25", "{}", stderr(&cluster, &task, 1));
    assert_eq!(task.ask(2, "resumed()"), "25");
    task.exit(2, 0);
    assert_eq!(task.ends().0["state"], "succeeded");
    let log = stderr(&cluster, &task, 1);
    assert!(log.contains("[muster] checkpoint 30 is doubtful, because the task was still writing"), "{log}");
}

#[test]
fn watched_save_that_outlasts_the_grace_period_names_it() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let fields = "checkpoint: {signal: SIGUSR1, watch: state.pkl, grace: 3s}";
    let task = ScriptedTask::submit(&cluster, "grace", fields);
    let save = "lambda *_: background.append(open(CHECKPOINTS / 'state.pkl', 'w'))";
    let before = task.ask(1, &format!("signal.signal(signal.SIGUSR1, {save}) == signal.SIG_DFL"));
    assert_eq!(before, "True");
    notice(&cluster, &task, 1);
    assert_eq!(task.started(2, 0)["MUSTER_RESUME_FROM"], "");
    let log = stderr(&cluster, &task, 1);
    let reason = "its grace period of 3s was too short: set a longer `checkpoint.grace`";
    assert!(log.contains(reason), "{log}");
    let id = task.job.to_string();
    for command in ["show", "explain"] {
        let shown = cluster.cli.run(&[command, &id]).ok();
        assert!(shown.contains("set a longer `checkpoint.grace` than 3s"), "{command}: {shown}");
    }
    task.exit(2, 0);
    assert_eq!(task.ends().0["state"], "succeeded");
}

#[test]
fn watched_save_that_settled_without_an_agent_is_resumed() {
    let mut cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let path = |name: &str| cluster.dir.path().join(name);
    let [pid, ready, save, end] = ["pid", "ready", "save", "end"].map(path);
    let script = format!(
        "test -n \"$MUSTER_RESUME_FROM\" && exit 0\n\
         echo $$ >{pid}\n\
         echo $MUSTER_CHECKPOINT_DIR >{ready}.part && mv {ready}.part {ready}\n\
         until test -e {save}; do sleep 0.02; done\n\
         mkdir $MUSTER_CHECKPOINT_DIR/step-7 && echo weights >$MUSTER_CHECKPOINT_DIR/step-7/model\n\
         until test -e {end}; do sleep 0.02; done\n\
         exit 1",
        pid = pid.display(),
        ready = ready.display(),
        save = save.display(),
        end = end.display()
    );
    let checkpoint = json!({"watch": "step-*", "settle": "300ms"});
    let retry = json!({"attempts": 2, "backoff": {"initial": "10ms"}});
    let task = json!({"run": script, "checkpoint": checkpoint, "retry": retry});
    let file = cluster.file("away.yaml", &json!({"name": "away", "tasks": {"t": task}}).to_string());
    let job = cluster.submit(&file);
    let dir = until("the first attempt", SOON, || std::fs::read_to_string(&ready).map_err(|e| e.to_string()));
    cluster.kill_agent("w1");
    std::fs::write(save, "").unwrap();
    let model = Path::new(dir.trim()).join("step-7/model");
    until("the save to settle", SOON, || {
        let found = model.metadata().map_err(|e| e.to_string())?;
        let age = found.modified().unwrap().elapsed().unwrap_or_default();
        (found.len() > 0 && age > SETTLE * 2).then_some(()).ok_or_else(|| format!("{age:?}"))
    });
    std::fs::write(end, "").unwrap();
    until_ended(&pid);
    cluster.start_worker("w1");
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}");
    assert_eq!(doc["tasks"][0]["attempts"][1]["resumed_step"], 7, "{doc:#}{}", cluster.logs());
}

#[test]
fn watched_saves_of_a_gang_are_combined_only_by_their_steps() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let fields = "workers: 2, checkpoint: {watch: \"shard-*.pkl\", settle: 300ms}";
    let task = ScriptedTask::submit(&cluster, "shards", fields);
    // Each rank has saved step 40 some time ago, and saves step 80 now.
    let saves = "((CHECKPOINTS / 's.tmp').write_text('40'), \
                 os.utime(CHECKPOINTS / 's.tmp', (time.time() - 9,) * 2), \
                 os.rename(CHECKPOINTS / 's.tmp', CHECKPOINTS / 'shard-40.pkl'), \
                 (CHECKPOINTS / 'shard-80.pkl').write_text('80'))";
    for rank in [0, 1] {
        assert_eq!(task.ask_rank(1, rank, saves), "(2, None, None, 2)");
    }
    until("step 80", SOON, || match task.steps().last() {
        Some(80) => Ok(()),
        newest => Err(format!("{newest:?}{}", cluster.logs())),
    });
    task.exit(1, 85);
    for rank in [0, 1] {
        let resumed = task.ask_rank(2, rank, "os.listdir(os.environ['MUSTER_RESUME_FROM'])");
        assert_eq!(resumed, "['shard-80.pkl']", "rank {rank}");
    }
    let _ = cluster.cli.run(&["cancel", &task.job.to_string()]).ok();
    assert_eq!(task.ends().0["state"], "cancelled");

    // Nothing proves that these are from the same step.
    let fields = "workers: 2, retry: {attempts: 1}, checkpoint: {watch: state*.pkl, settle: 300ms}";
    let task = ScriptedTask::submit(&cluster, "state", fields);
    for rank in [0, 1] {
        assert!(task.ask_rank(1, rank, RENAMED).starts_with('('));
    }
    task.exit(1, 85);
    assert_eq!(task.ends().0["state"], "failed");
    assert!(task.steps().is_empty());
    let log = stderr(&cluster, &task, 1);
    assert!(log.contains("put the step number in the name, as in `step-500.pt`"), "{log}");
}

#[test]
fn watched_save_of_a_gang_is_finished_on_all_workers_before_an_eviction() {
    let cluster = Cluster::start(1, 3, &["--cpus", "2"]);
    let fields = "workers: 2, checkpoint: {watch: \"epoch-*.pkl\", settle: 300ms}";
    let task = ScriptedTask::submit(&cluster, "ranks", fields);
    let begin = "(background.append(open(CHECKPOINTS / 'epoch-10.pkl', 'w')), background[-1].write('10'))";
    let end = "background[-1].close()";
    // One rank is saving, and the other one begins later. Only the first one's worker has a notice.
    assert_eq!(task.ask_rank(1, 0, begin), "(None, 2)");
    let worker = task.started(1, 0)["MUSTER_WORKER"].clone();
    notice_of(&cluster, &worker, "2m");
    until_asked(&cluster, task.job);
    assert_eq!(task.ask_rank(1, 0, end), "None");
    assert_eq!(task.ask_rank(1, 1, begin), "(None, 2)");
    assert_eq!(task.ask_rank(1, 1, end), "None");
    for rank in [0, 1] {
        let resumed = task.ask_rank(2, rank, "os.listdir(os.environ['MUSTER_RESUME_FROM'])");
        assert_eq!(resumed, "['epoch-10.pkl']", "rank {rank}: {}", stderr(&cluster, &task, 1));
    }
    let _ = cluster.cli.run(&["cancel", &task.job.to_string()]).ok();
    assert_eq!(task.ends().0["state"], "cancelled");
}

#[test]
fn watched_files_that_never_settle_are_committed_between_two_saves() {
    // All three jobs run at the same time, and each has one CPU.
    let cluster = Cluster::start(1, 1, &["--cpus", "3"]);
    let end = cluster.dir.path().join("end");
    let script = |name: &str, settle: &str, save: &str| {
        let script = format!(
            "test -n \"$MUSTER_RESUME_FROM\" && cd $MUSTER_RESUME_FROM && exec cmp model.bin optimizer.bin\n\
             cd $MUSTER_CHECKPOINT_DIR\n\
             save=0\n\
             until test -e {end}; do\n\
             save=$((save + 1)); {save}; sleep 0.4\n\
             done\n\
             exit 85",
            end = end.display()
        );
        let task = json!({"run": script, "checkpoint": {"watch": "*.bin", "settle": settle}});
        let file = json!({"name": name, "tasks": {"t": task}}).to_string();
        cluster.submit(&cluster.file(&format!("{name}.yaml"), &file))
    };
    // A busy machine stretches the pauses. Half of a save must not settle because of that.
    let whole = [
        script("quick", "3s", "echo $save >model.bin; echo $save >optimizer.bin"),
        // The pause within a save is as long as the one after it.
        script("slow", "3s", "echo $save >model.bin; sleep 0.4; echo $save >optimizer.bin"),
    ];
    // This one never closes its file.
    let open = script("open", "1s", "test $save -gt 1 || exec 3<>state.bin; echo $save >&3");
    for job in whole.into_iter().chain([open]) {
        until("the commit", SOON, || {
            let doc = cluster.cli.json(&["checkpoint", "list", &job.to_string()])?;
            let is_committed = doc["checkpoints"].as_array().is_some_and(|all| !all.is_empty());
            is_committed.then_some(()).ok_or_else(|| cluster.logs())
        });
    }
    std::fs::write(end, "").unwrap();
    for job in whole {
        let doc = cluster.finished(job, SOON);
        assert_eq!(doc["state"], "succeeded", "both files are from one save: {doc:#}{}", cluster.logs());
    }
}

/// As after `kill -9` of `muster dev`, for longer than the leases.
#[test]
fn overwritten_saves_since_a_crash_of_all_daemons_are_kept() {
    let mut cluster = Cluster::start(1, 1, &["--cpus", "4"]);
    let jobs = ["whole", "cut"].map(|mode| {
        let told = cluster.dir.path().join(mode);
        std::fs::create_dir(&told).unwrap();
        let run = json!(["python3", "-c", OVERWRITING, &told, mode]);
        let checkpoint = json!({"watch": "*.pkl", "settle": "300ms"});
        let task = json!({"run": run, "lease": "10s", "checkpoint": checkpoint});
        let text = json!({"name": mode, "tasks": {"t": task}}).to_string();
        (cluster.submit(&cluster.file(&format!("{mode}.yaml"), &text)), told)
    });
    // The first two checkpoints have one file each if a busy machine delays the second one for `settle`. Two more show
    // that the files belong together.
    for (job, _) in &jobs {
        until("the fourth checkpoint", SOON, || {
            let doc = cluster.cli.json(&["checkpoint", "list", &job.to_string()])?;
            let mut checkpoints = doc["checkpoints"].as_array().into_iter().flatten();
            let is_saved = checkpoints.any(|checkpoint| checkpoint["step"].as_u64() >= Some(3));
            is_saved.then_some(()).ok_or_else(|| cluster.logs())
        });
    }
    cluster.kill_agent("w1");
    cluster.kill_member(0);
    for (_, told) in &jobs {
        std::fs::write(told.join("last"), "").unwrap();
    }
    for (_, told) in &jobs {
        until_ended(&told.join("pid"));
    }
    cluster.restart_member(0);
    cluster.start_worker("w1");
    let [whole, cut] = jobs.each_ref().map(|(_, told)| {
        let text = until("the next attempt", SOON, || {
            let text = std::fs::read_to_string(told.join("resumed")).unwrap_or_default();
            text.contains(' ').then_some(text).ok_or_else(|| cluster.logs())
        });
        text.split(' ').map(|epoch| epoch.parse().unwrap()).collect::<Vec<u64>>()
    });
    // 1. The last save had ended, and nothing of it is missing.
    let epochs = std::fs::read_to_string(jobs[0].1.join("epochs")).unwrap();
    let last: u64 = epochs.lines().last().unwrap().parse().unwrap();
    assert!(whole[0] >= last && whole[0] == whole[1], "{whole:?} of {last}{}", cluster.logs());
    // 2. The last save was interrupted. It is kept, and the user learns of it.
    let shown = cluster.cli.run(&["show", &jobs[1].0.to_string()]).ok();
    assert_eq!(cut[0], cut[1], "the files are from one save: {shown}");
    assert!(shown.contains("is doubtful, because") && shown.contains("--from-step"), "{shown}");
    for (job, told) in &jobs {
        std::fs::write(told.join("end"), "").unwrap();
        let doc = cluster.finished(*job, SOON);
        assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    }
}
