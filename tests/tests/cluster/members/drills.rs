//! Drills: each fault is caused, visible, reverted and graded. Grades that depend on seconds are
//! not checked, because this machine may be busy with other tests; all others are.

use muster_tests::cluster::kill_all_under;
use muster_tests::{Cli, Cluster, free_port, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::process::Child;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Rows of the result that do not depend on time.
const PROMISES: [&str; 4] = ["missing", "granted_twice", "duplicate_jobs", "not_put_back"];

/// Runs a drill and returns its result. All time-independent rows must be met.
fn drill(cli: &Cli, args: &[&str]) -> Value {
    let ran = cli.run(&[&["drill"], args, &["--within", "120s", "--output", "json"]].concat());
    let doc: Value = serde_json::from_str(&ran.stdout).unwrap_or_default();
    assert!(doc["rows"].is_array(), "{args:?} exited with {:?}: {}{}", ran.code, ran.stdout, ran.stderr);
    // The probe of the drill fits on no worker, which does not concern the user.
    assert!(!ran.stderr.contains("warning:"), "{}", ran.stderr);
    let met = doc["rows"].as_array().unwrap().iter().all(|row| row["met"] != false);
    assert_eq!((&doc["met"], ran.code), (&json!(met), Some(i32::from(!met))), "{doc:#}");
    for key in PROMISES {
        assert_eq!(row(&doc, key)["met"], true, "{key}: {doc:#}");
    }
    doc
}

fn row<'a>(doc: &'a Value, key: &str) -> &'a Value {
    let rows = doc["rows"].as_array().unwrap();
    rows.iter().find(|row| row["key"] == key).unwrap_or_else(|| panic!("no row {key}: {doc:#}"))
}

fn attempts(cli: &Cli, job: u64) -> Vec<Value> {
    let doc = cli.json(&["show", &job.to_string()]).unwrap_or_default();
    doc["tasks"][0]["attempts"].as_array().cloned().unwrap_or_default()
}

/// Waits until the attempt with this number runs.
fn running(cli: &Cli, job: u64, number: u64) -> Value {
    until(&format!("attempt {number} of job {job} to run"), SOON, || {
        let all = attempts(cli, job);
        let found = all.iter().find(|a| a["number"] == number && a["state"] == "running").cloned();
        found.ok_or_else(|| format!("{all:?}"))
    })
}

/// Submits a job that runs until the file `go` exists.
fn waits(cluster: &Cluster, name: &str) -> u64 {
    let go = cluster.dir.path().join("go");
    let job = json!({"name": name, "tasks": {"t": {
        "run": format!("while [ ! -e {} ]; do sleep 0.05; done", go.display()),
        "resources": {"cpus": 1},
        "lease": "10s",
    }}});
    cluster.submit(&cluster.file(&format!("{name}.yaml"), &job.to_string()))
}

#[test]
fn drill_of_a_job_follows_wait_until_running() {
    let cluster = Cluster::start(1, 2, &["--cpus", "4"]);
    let job = waits(&cluster, "train");
    let id = job.to_string();
    let wait = |what: &str| cluster.cli.run(&["wait", &id, "--until", what, "--timeout", "60s"]);
    assert_eq!(wait("running").code, Some(0));
    let first = attempts(&cluster.cli, job).remove(0);
    assert_eq!(first["state"], "running");

    let ran = cluster.cli.run(&["drill", "spot", "--job", "train", "--in", "5s", "--yes"]);
    assert!(ran.stderr.contains(&format!("affected jobs: {job} (train)")), "{}", ran.stderr);
    assert!(ran.code == Some(1) && ran.stderr.contains("started over"), "{}", ran.stderr);
    assert_ne!(running(&cluster.cli, job, 2)["worker"], first["worker"]);

    std::fs::write(cluster.dir.path().join("go"), "").unwrap();
    let missed = wait("checkpoint");
    assert!(missed.code == Some(125) && missed.stderr.contains("without a checkpoint"), "{}", missed.stderr);
    let late = cluster.cli.run(&["drill", "spot", "--job", &id, "--yes"]);
    assert!(late.code == Some(1) && late.stderr.contains("is not running"), "{}", late.stderr);
}

#[test]
fn drill_of_a_job_succeeds_after_a_resume_on_the_only_worker() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4"]);
    let job = json!({"tasks": {"t": {
        "run": "mkdir -p out; echo 1 > out/last.pt; sleep 600",
        "checkpoint": {"dir": "out", "done": "last.pt", "resume": "cat out/last.pt"},
    }}});
    let id = cluster.submit(&cluster.file("saves.yaml", &job.to_string())).to_string();
    assert_eq!(cluster.cli.run(&["wait", &id, "--until", "checkpoint", "--timeout", "60s"]).code, Some(0));

    let ran = cluster.cli.run(&["drill", "spot", "--job", &id, "--in", "10s", "--within", "60s", "--yes"]);

    assert!(ran.code == Some(0) && ran.stderr.contains("resumed from"), "{}{}", ran.stdout, ran.stderr);
    assert_eq!(cluster.cli.run(&["wait", "last"]).code, Some(0), "the drill has submitted no job");
}

#[test]
fn drill_requires_confirmation_outside_staging() {
    let cluster = Cluster::start(1, 2, &["--cpus", "4"]);
    let job = waits(&cluster, "train");
    let first = running(&cluster.cli, job, 1);
    let worker = first["worker"].as_str().unwrap().to_owned();

    // 1. Without a confirmation nothing happens.
    for args in [
        ["drill", "kill-leader", "--output", "json"].as_slice(),
        &["drill", "lose-worker", &worker, "--output", "json"],
        &["drill", "spot", &worker, "--output", "json"],
        &["drill", "spot", "--job", "train", "--output", "json"],
        &["drill", "cut", &worker, "--output", "json"],
        &["drill", "xid", "GPU-x", "--output", "json"],
    ] {
        let ran = cluster.cli.run(args);
        let refused: Value = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!((ran.code, &refused["error"]["code"]), (Some(1), &json!("NOT_STAGING")), "{args:?}");
        assert!(refused["error"]["hint"].as_str().unwrap().contains("--yes"), "{refused}");
    }
    assert!(!cluster.member_log(0).contains("drill: "), "{}", cluster.member_log(0));
    let unknown = cluster.cli.run(&["drill", "cut", "missing", "--yes"]);
    assert_eq!(unknown.code, Some(1));
    assert!(unknown.stderr.contains("missing"), "{}", unknown.stderr);

    // 2. A short cut has no effect on the job.
    let cut = drill(&cluster.cli, &["cut", &worker, "--for", "2s", "--yes"]);
    assert_eq!(row(&cut, "hit_leases_lost")["measured"], 0.0, "{cut:#}");
    assert_eq!(attempts(&cluster.cli, job).len(), 1, "{cut:#}");
    assert!(cluster.member_log(0).contains("drill: the messages of the worker are ignored"));

    // 3. During a long cut the worker is lost: its task runs on the other worker, and the worker
    //   returns afterwards.
    let lost = drill(&cluster.cli, &["lose-worker", &worker, "--yes"]);
    let second = running(&cluster.cli, job, 2);
    assert_ne!(second["worker"], first["worker"]);
    let ended = &attempts(&cluster.cli, job)[0];
    assert_eq!((&ended["state"], &ended["cause"]), (&json!("lost"), &json!("lost(worker)")), "{ended}");
    assert_eq!(row(&lost, "charged")["measured"], 0.0, "{lost:#}");
    assert!(row(&lost, "running_elsewhere_seconds")["measured"].is_f64(), "{lost:#}");
    assert_eq!(lost["attempts"][0]["next_worker"], second["worker"], "{lost:#}");
    let back = cluster.cli.json(&["worker", "show", &worker]).unwrap();
    assert_eq!((&back["state"], &back["drill"]), (&json!("ready"), &Value::Null), "{back}");

    // 4. During a drill the worker is marked, and Ctrl-C ends the drill.
    let log = cluster.dir.path().join("drill.log");
    let mut long = cluster.cli.daemon(&["drill", "cut", &worker, "--for", "2m", "--yes"], &log);
    let seen = until("a worker under a drill", SOON, || {
        let doc = cluster.cli.json(&["worker", "show", &worker])?;
        doc["drill"].as_str().map(str::to_owned).ok_or(doc.to_string())
    });
    assert!(seen.starts_with("cut: its messages are ignored for another"), "{seen}");
    kill(Pid::from_raw(long.id().cast_signed()), Signal::SIGINT).unwrap();
    let ended = long.wait().unwrap();
    let output = std::fs::read_to_string(log).unwrap();
    assert_eq!(ended.code(), Some(1), "{output}");
    assert!(output.contains("the drill was interrupted"), "{output}");
    let back = cluster.cli.json(&["worker", "show", &worker]).unwrap();
    assert_eq!((&back["state"], &back["drill"]), (&json!("ready"), &Value::Null), "{back}");

    std::fs::write(cluster.dir.path().join("go"), "").unwrap();
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    // The jobs that the drills submitted are cancelled and never ran.
    for (label, drills) in [("drill=cut", 2), ("drill=lose-worker", 1)] {
        let jobs = cluster.cli.json(&["ps", "--label", label]).unwrap();
        let states: Vec<&Value> = jobs["jobs"].as_array().unwrap().iter().map(|job| &job["state"]).collect();
        assert_eq!(states, vec!["cancelled"; drills], "{jobs}");
    }
}

#[test]
fn drill_kill_leader_loses_no_submission_and_no_lease() {
    let cluster = Cluster::start(3, 2, &["--cpus", "4"]);
    let job = waits(&cluster, "train");
    let before = running(&cluster.cli, job, 1);
    let (at, pid) = cluster.leader();
    let term = cluster.status().unwrap()["term"].as_u64().unwrap();

    let doc = drill(&cluster.cli, &["kill-leader", "--yes"]);

    for key in ["failed_submissions", "leases_lost"] {
        assert_eq!(row(&doc, key)["measured"], 0.0, "{key}: {doc:#}");
    }
    assert!(row(&doc, "writes_stopped_seconds")["measured"].is_f64(), "{doc:#}");
    // The leader died like in a crash: there was no handover, there is a new term, and the same
    // process restarted by itself.
    let status = cluster.status().unwrap();
    assert!(status["term"].as_u64().unwrap() > term, "{status}");
    assert_eq!(doc["target"], format!("member {}", cluster.member_id(at)));
    let log = cluster.member_log(at);
    assert!(log.contains("drill: this member exits now"), "{log}");
    let line = format!("/proc/{pid}/cmdline");
    assert!(std::fs::read_to_string(line).unwrap().contains("coordinator"), "the process ID is unchanged");
    assert_eq!(log.matches("listens on").count(), 2, "{log}");
    // The task was not affected.
    let after = attempts(&cluster.cli, job);
    assert_eq!(
        (after.len(), &after[0]["token"], &after[0]["state"]),
        (1, &before["token"], &json!("running"))
    );
    std::fs::write(cluster.dir.path().join("go"), "").unwrap();
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
}

/// A `muster dev` cluster, which allows drills without a confirmation.
struct Dev {
    dir: tempfile::TempDir,
    cli: Cli,
    process: Child,
}

impl Dev {
    fn start() -> Self {
        let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
        let cli = Cli { config_dir: dir.path().join("config") };
        let data = dir.path().join("d").display().to_string();
        let listen = format!("127.0.0.1:{}", free_port());
        let args = ["dev", "--data-dir", &data, "--listen", &listen, "--cpus", "8", "--gpus", "2xH100-80GB"];
        let process = cli.daemon(&args, &dir.path().join("dev.log"));
        let dev = Self { dir, cli, process };
        until("a ready worker", SOON, || {
            let doc = dev.cli.json(&["workers"])?;
            (doc["workers"][0]["state"] == "ready").then_some(()).ok_or(doc.to_string())
        });
        dev
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("dev.log")).unwrap_or_default()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        kill_all_under(self.dir.path());
    }
}

#[test]
fn drill_xid_and_kill_leader_work_in_dev() {
    let dev = Dev::start();
    let go = dev.dir.path().join("go");
    let file = dev.dir.path().join("train.yaml");
    let run = format!("while [ ! -e {} ]; do sleep 0.05; done", go.display());
    let job = json!({"name": "train", "tasks": {"t": {"run": run, "resources": {"gpus": 1}}}});
    std::fs::write(&file, job.to_string()).unwrap();
    let job: u64 = dev.cli.run(&["submit", &file.display().to_string()]).ok().trim().parse().unwrap();
    let uuid = running(&dev.cli, job, 1)["devices"][0].as_str().unwrap().to_owned();

    // 1. The device is quarantined, its task continues on another device, and the device is back in
    //   service.
    let doc = drill(&dev.cli, &["xid", &uuid[..12], "--code", "79"]);
    assert_eq!((&doc["target"], &row(&doc, "charged")["measured"]), (&json!(uuid), &json!(0.0)), "{doc:#}");
    assert!(row(&doc, "quarantined_seconds")["measured"].is_f64(), "{doc:#}");
    let second = running(&dev.cli, job, 2);
    assert_ne!(second["devices"][0], json!(uuid));
    assert_eq!(attempts(&dev.cli, job)[0]["cause"], "device(79)");
    let device = dev.cli.json(&["gpus", "show", &uuid]).unwrap();
    let history = device["history"].as_array().unwrap();
    assert_eq!(device["health"], "healthy", "{device}");
    assert!(history[0]["text"].as_str().unwrap().contains("drill by"), "{device}");
    assert_eq!(history[1]["event"], "returned", "{device}");

    // 2. An XID that the policy only records evicts no task.
    let noted = drill(&dev.cli, &["xid", second["devices"][0].as_str().unwrap(), "--code", "13"]);
    assert!(row(&noted, "quarantined_seconds")["note"].as_str().unwrap().contains("in service"), "{noted:#}");
    assert_eq!(attempts(&dev.cli, job).len(), 2, "{noted:#}");

    // 3. Member and agent are one process, which dies and restarts by itself. The task belongs to a
    //   shim: it continues, or it is restarted if this took longer than its lease.
    drill(&dev.cli, &["kill-leader"]);
    assert!(dev.log().contains("drill: this member exits now"), "{}", dev.log());
    assert_eq!(dev.log().matches("address: ").count(), 2, "{}", dev.log());
    std::fs::write(go, "").unwrap();
    until("the end of the job", SOON, || {
        let doc = dev.cli.json(&["show", &job.to_string()])?;
        (doc["state"] == "succeeded").then_some(()).ok_or(doc.to_string())
    });
}

#[test]
fn drill_spot_saves_and_continues_on_another_worker() {
    let cluster = Cluster::start(1, 2, &["--cpus", "4"]);
    let go = cluster.dir.path().join("go");
    let run = format!(
        "save() {{ echo 7 > $MUSTER_CHECKPOINT_DIR/state; muster checkpoint commit $MUSTER_CHECKPOINT_DIR --step 7; exit 1; }}\n\
         trap save TERM; echo from ${{MUSTER_RESUME_STEP:-0}}; while [ ! -e {} ]; do sleep 0.05; done",
        go.display()
    );
    let job = json!({"name": "train", "tasks": {"t": {"run": run, "resources": {"cpus": 1}, "checkpoint": {"grace": "20s"}}}});
    let job = cluster.submit(&cluster.file("train.yaml", &job.to_string()));
    let first = running(&cluster.cli, job, 1);
    let worker = first["worker"].as_str().unwrap().to_owned();

    let doc = drill(&cluster.cli, &["spot", &worker, "--in", "30s", "--yes"]);

    let second = running(&cluster.cli, job, 2);
    assert_ne!(second["worker"], first["worker"]);
    assert_eq!(attempts(&cluster.cli, job)[0]["cause"], "evicted(notice)");
    for key in ["not_saved_after_notice", "charged", "failed_submissions", "leases_lost"] {
        assert_eq!(row(&doc, key)["measured"], 0.0, "{key}: {doc:#}");
    }
    assert_eq!(doc["attempts"][0]["committed_step"], 7, "{doc:#}");
    let back = cluster.cli.json(&["worker", "show", &worker]).unwrap();
    assert_eq!(back["state"], "ready", "{back}");
    std::fs::write(go, "").unwrap();
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    assert!(cluster.cli.run(&["logs", &job.to_string(), "--attempt", "2"]).ok().contains("from 7"));
}
