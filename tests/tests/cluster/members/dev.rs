//! `muster dev` is stopped or killed while a job runs, and restarted. Two clusters on one machine.

use crate::scaled;
use muster_tests::cluster::kill_all_under;
use muster_tests::{Cli, free_port, until};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::time::Duration;

#[test]
fn dev_continues_its_job_after_sigkill() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
    let cli = Cli { config_dir: dir.path().join("config") };
    let data = dir.path().join("d").display().to_string();
    let listen = format!("127.0.0.1:{}", free_port());
    let ledger = dir.path().join("ledger");
    let args = ["dev", "--data-dir", &data, "--listen", &listen, "--cpus", "16"];
    let tasks = scaled(300, 1000);
    let job = dir.path().join("job.yaml");
    let text = format!(
        "name: ledger\ntasks: {{t: {{array: '0-{}', run: 'sleep 0.1; echo $MUSTER_INDEX $MUSTER_ATTEMPT >> {}'}}}}\n",
        tasks - 1,
        ledger.display()
    );
    std::fs::write(&job, text).unwrap();

    let mut dev = cli.daemon(&args, &dir.path().join("dev.log"));
    let id = until("the first submission", Duration::from_secs(60), || {
        let ran = cli.run(&["submit", &job.display().to_string()]);
        ran.stdout.trim().parse::<u64>().map_err(|_| ran)
    });
    let lines = || std::fs::read_to_string(&ledger).unwrap_or_default().lines().count() as u64;
    until("a third of the tasks", Duration::from_secs(120), || {
        (lines() > tasks / 3).then_some(()).ok_or(lines())
    });
    dev.kill().unwrap();
    dev.wait().unwrap();
    let before = lines();
    assert!(before < tasks, "the kill came after all tasks");

    let mut dev = cli.daemon(&args, &dir.path().join("dev.log"));
    let doc = until("the end of the job", Duration::from_secs(180), || {
        let doc = cli.json(&["show", &id.to_string()])?;
        (doc["state"] == "succeeded").then_some(doc.clone()).ok_or(doc["counts"].to_string())
    });
    let next = cli.run(&["run", "--", "true"]);
    let ids = cli.json(&["ps"]).unwrap()["jobs"][0]["id"].as_u64();
    let log = std::fs::read_to_string(dir.path().join("dev.log")).unwrap();
    dev.kill().unwrap();
    dev.wait().unwrap();
    kill_all_under(dir.path());

    let mut seen: BTreeMap<u64, u64> = BTreeMap::new();
    for line in std::fs::read_to_string(&ledger).unwrap().lines() {
        let index = line.split(' ').next().unwrap().parse().unwrap();
        *seen.entry(index).or_default() += 1;
    }
    assert_eq!(seen.len() as u64, tasks);
    // A second line of an index is a second attempt, which the job must report.
    let repeated: Vec<u64> = seen.iter().filter(|(_, n)| **n > 1).map(|(i, _)| *i).collect();
    let attempts = doc["tasks"][0]["attempts"].as_array().unwrap();
    for index in repeated {
        let mine = attempts.iter().filter(|a| a["index"] == index).count();
        assert!(mine > 1, "index {index} ran twice, and the job has only one attempt of it\n{log}");
    }
    assert_eq!((next.code, ids), (Some(0), Some(id + 1)));
}

#[test]
fn daemon_obeys_a_signal_that_comes_while_it_writes_its_context() {
    for verb in [&["dev"][..], &["coordinator", "--bootstrap"]] {
        let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
        let cli = Cli { config_dir: dir.path().join("config") };
        std::fs::create_dir(&cli.config_dir).unwrap();
        let lock = cli.config_dir.canonicalize().unwrap().join("contexts.lock");
        let held = Flock::lock(std::fs::File::create(&lock).unwrap(), FlockArg::LockExclusive).unwrap();
        let data = dir.path().join("d").display().to_string();
        let listen = format!("127.0.0.1:{}", free_port());
        let args = [verb, &["--data-dir", &data, "--listen", &listen]].concat();
        let log = dir.path().join("log");
        let mut daemon = cli.daemon(&args, &log);
        until("the wait for the lock", Duration::from_secs(60), || {
            let has_started = dir.path().join("d").exists();
            let mut open = std::fs::read_dir(format!("/proc/{}/fd", daemon.id())).unwrap().flatten();
            let waits = has_started && open.any(|file| file.path().read_link().is_ok_and(|to| to == lock));
            waits.then_some(()).ok_or_else(|| std::fs::read_to_string(&log))
        });
        kill(Pid::from_raw(daemon.id().cast_signed()), Signal::SIGTERM).unwrap();
        drop(held);
        let ended = until("the end", Duration::from_secs(60), || daemon.try_wait().unwrap().ok_or(verb));
        kill_all_under(dir.path());
        assert!(ended.success(), "{verb:?}: {ended:?}");
    }
}

#[test]
fn dev_lets_tasks_finish_after_ctrl_c() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
    let cli = Cli { config_dir: dir.path().join("config") };
    let start = |name: &str| {
        let data = dir.path().join(name).display().to_string();
        let listen = format!("127.0.0.1:{}", free_port());
        let log = dir.path().join(format!("{name}.log"));
        let dev = cli.daemon(&["dev", "--data-dir", &data, "--listen", &listen], &log);
        let said = until("the context", Duration::from_secs(60), || {
            let said = std::fs::read_to_string(&log).unwrap_or_default();
            said.contains("context `").then_some(said.clone()).ok_or(said)
        });
        (dev, said)
    };
    let (mut first, said) = start("first");
    assert!(said.contains("context `dev` was written and is selected"), "{said}");
    let (mut second, said) = start("second");
    assert!(said.contains("context `dev-2` was written; `dev`,"), "{said}");
    second.kill().unwrap();
    second.wait().unwrap();

    let begun = dir.path().join("begun");
    let done = dir.path().join("done");
    let script = format!("touch {}; sleep 2; touch {}", begun.display(), done.display());
    let _ = cli.run(&["run", "--detach", "--", "sh", "-c", &script]).ok();
    until("the task", Duration::from_secs(60), || begun.exists().then_some(()).ok_or("not started"));
    kill(Pid::from_raw(first.id().cast_signed()), Signal::SIGINT).unwrap();
    let ended = first.wait().unwrap();
    let is_done = done.exists();
    kill_all_under(dir.path());
    assert!(ended.success() && is_done, "{ended:?}: the task was stopped");
    // A stop that a user has asked for is no error, for example of the Raft library.
    let log = std::fs::read_to_string(dir.path().join("first.log")).unwrap();
    assert!(!log.contains("ERROR"), "{log}");
}

#[test]
fn dev_keeps_unstored_results_after_ctrl_c() {
    let within = Duration::from_secs(60);
    let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
    let cli = Cli { config_dir: dir.path().join("config") };
    let [data, away, begun, go, file, log] =
        ["d", "away", "begun", "go", "job.yaml", "dev.log"].map(|name| dir.path().join(name));
    let store = data.join("store");
    let (data, listen) = (data.display().to_string(), format!("127.0.0.1:{}", free_port()));
    let args = ["dev", "--data-dir", &data, "--listen", &listen];
    let run = format!(
        "touch {}; until test -e {}; do sleep 0.1; done; echo 1 > $MUSTER_OUTPUT_DIR/m",
        begun.display(),
        go.display()
    );
    let text = format!("name: fit\ntasks: {{t: {{run: '{run}', outputs: {{m: {{path: m}}}}}}}}\n");
    std::fs::write(&file, text).unwrap();

    let mut dev = cli.daemon(&args, &log);
    let id = until("the submission", within, || {
        let ran = cli.run(&["submit", &file.display().to_string()]);
        ran.stdout.trim().parse::<u64>().map_err(|_| ran)
    });
    let attempts_in = |state: &str| {
        until(state, within, || {
            let doc = cli.json(&["show", &id.to_string()])?;
            let attempts = doc["tasks"][0]["attempts"].as_array().cloned().unwrap_or_default();
            let is_reached = attempts.iter().any(|attempt| attempt["state"] == state);
            is_reached.then_some(attempts.len()).ok_or_else(|| doc.to_string())
        })
    };
    until("the task", within, || begun.exists().then_some(()).ok_or("not started"));
    std::fs::rename(&store, &away).unwrap();
    std::fs::write(&go, "").unwrap();
    attempts_in("storing");
    kill(Pid::from_raw(dev.id().cast_signed()), Signal::SIGINT).unwrap();
    dev.wait().unwrap();
    let said = std::fs::read_to_string(&log).unwrap();

    muster_tests::cluster::bring_store_back(&away, &store);
    let mut dev = cli.daemon(&args, &log);
    let attempts = attempts_in("succeeded");
    dev.kill().unwrap();
    dev.wait().unwrap();
    kill_all_under(dir.path());
    assert_eq!(attempts, 1, "the finished task ran again\n{said}");
    assert!(said.contains("the results of 1 finished task are not stored yet"), "{said}");
}

#[test]
fn dev_uses_the_store_of_its_moved_directory() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
    let cli = Cli { config_dir: dir.path().join("config") };
    let (listen, job) = (format!("127.0.0.1:{}", free_port()), dir.path().join("job.yaml"));
    std::fs::write(
        &job,
        "tasks: {t: {run: 'echo $MUSTER_JOB_ID > $MUSTER_OUTPUT_DIR/o', outputs: {o: {path: o}}}}",
    )
    .unwrap();
    for (name, next) in [("a", "b"), ("b", "c")] {
        let data = dir.path().join(name).display().to_string();
        let mut dev =
            cli.daemon(&["dev", "--data-dir", &data, "--listen", &listen], &dir.path().join("dev.log"));
        let id = until("the submission", Duration::from_secs(60), || {
            let ran = cli.run(&["submit", &job.display().to_string()]);
            ran.stdout.trim().parse::<u64>().map_err(|_| ran)
        });
        until("the output", Duration::from_secs(60), || {
            cli.json(&["artifact", "show", &format!("{id}.t.o")])
        });
        dev.kill().unwrap();
        dev.wait().unwrap();
        kill_all_under(dir.path());
        std::fs::rename(&data, dir.path().join(next)).unwrap();
    }
}
