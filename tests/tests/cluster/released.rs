//! Data of a released version can be used by the current version. `tests/released/COMMIT/data` has
//! the data and the output of the released command line about it.

mod cached;
mod killed;
mod members;
mod migration;
mod resumed_jobs;

use members::Members;
use muster_tests::cluster::kill_all_under;
use muster_tests::documents::keeps;
use muster_tests::{Cli, free_port, in_checkout, until};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const WITHIN: Duration = Duration::from_secs(120);

/// Fields that change with time: the month of a budget, and the past use of a queue, which decays.
const CHANGING: [&str; 2] = ["month", "past_share"];

/// Fields of a budget that have changed, because it now counts all its work.
const OF_BUDGETS: [&str; 2] = ["include", "not_covered"];

/// 2028-02-29 in seconds since 1970. From that day on, a schedule in the data of 0.2.0 and later is due.
const SCHEDULE_DUE: u64 = 1_835_395_200;
/// The verbs whose answers the run of that schedule changes.
const CHANGED_BY_SCHEDULE: [&str; 4] = ["ps", "job", "artifact", "lineage"];

/// The data of one release.
struct Release {
    commit: &'static str,
    /// Where `muster dev` had its data.
    dev_dir: &'static str,
    /// The command whose output `expected.json` has as `logs`.
    logs: &'static [&'static str],
    /// The key of the secrets in the backup, as a path in `dev-data.tar.gz`.
    recovery_key: Option<&'static str>,
}

const V0_1: Release = Release {
    commit: "931d86d",
    dev_dir: "/srv/muster/r1/data",
    logs: &["logs", "1", "--all-attempts"],
    recovery_key: None,
};
const V0_2: Release = Release {
    commit: "93e3b41",
    dev_dir: "/tmp/muster-released/data",
    logs: &["logs", "1"],
    recovery_key: Some("data/member/recovery-key"),
};
const V0_3: Release = Release { commit: "605b647", ..V0_2 };
const V0_4: Release = Release { commit: "fa83d5f", ..V0_2 };
const V0_5: Release = Release { commit: "4c02021", ..V0_2 };
const V0_6: Release = Release { commit: "1ec8edf", ..V0_2 };

impl Release {
    fn file(&self, name: &str) -> PathBuf {
        in_checkout("tests/released").join(self.commit).join("data").join(name)
    }

    /// Recorded answers, without the fields that change with time.
    fn document(&self, name: &str) -> Value {
        let text = std::fs::read_to_string(self.file(name)).unwrap();
        let mut document: Value = serde_json::from_str(&text).unwrap();
        remove_changing(&mut document);
        give_new_defaults(&mut document);
        document
    }
}

/// The job of the recorded schedule uses `run.date`, so it now runs for each date.
fn give_new_defaults(document: &mut Value) {
    for path in ["/answers/job list/definitions/0/schedule", "/answers/job show nightly/definition/schedule"]
    {
        if let Some(schedule) = document.pointer_mut(path) {
            schedule["catch_up"] = "all".into();
            schedule["overlap"] = "queue".into();
        }
    }
}

fn remove_changing(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields
                .retain(|name, _| !CHANGING.contains(&name.as_str()) && !OF_BUDGETS.contains(&name.as_str()));
            fields.values_mut().for_each(remove_changing);
        }
        Value::Array(values) => values.iter_mut().for_each(remove_changing),
        _ => {}
    }
}

/// A copy of released data with current processes. They end with the test.
struct DataCopy {
    dir: tempfile::TempDir,
    cli: Cli,
    processes: Vec<Child>,
}

impl DataCopy {
    fn of(release: &Release, archive: &str) -> Self {
        let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
        let archive = release.file(archive);
        let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir.path()).status();
        assert!(unpacked.is_ok_and(|status| status.success()), "tar cannot unpack the released data");
        Self { cli: Cli { config_dir: dir.path().join("config") }, dir, processes: Vec::new() }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn start(&mut self, name: &str, args: &[&str]) {
        let log = self.dir.path().join(format!("{name}.log"));
        self.processes.push(self.cli.daemon(args, &log));
    }

    /// Starts a worker with its released options. Its tasks find their files in the copy.
    fn start_worker(&mut self, name: &str, members: &str, more: &[&str]) {
        let (data, store) = (self.path(name), format!("file://{}", self.path("store")));
        let args = ["worker", "--data-dir", &data, "--name", name, "--join", members, "--store-url", &store];
        self.start(name, &[&args[..], &["--notice-sources", ""], more].concat());
    }

    /// Waits until the answer contains everything of the released one. Tasks that were running have
    /// to restart first.
    fn answers(&self, command: &[&str], released: &Value) {
        until(&format!("the released answer to {command:?}"), WITHIN, || {
            keeps(released, &self.cli.json(command)?).map_err(|difference| difference + &self.logs())
        });
    }

    /// The last lines of every process.
    fn logs(&self) -> String {
        let files = std::fs::read_dir(self.dir.path()).unwrap().flatten().map(|entry| entry.path());
        let logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
        let tail = |path: &Path| {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().rev().take(8).collect();
            format!("\n--- {}\n{}", path.display(), lines.into_iter().rev().collect::<Vec<_>>().join("\n"))
        };
        logs.map(|path| tail(&path)).collect()
    }
}

impl Drop for DataCopy {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        kill_all_under(self.dir.path());
    }
}

/// Compares the answers with all those in `expected.json`.
fn check_dev_data(release: &Release, copy: &DataCopy) {
    let expected = release.document("expected.json");
    let is_due =
        release.commit != V0_1.commit && SystemTime::now() >= UNIX_EPOCH + Duration::from_secs(SCHEDULE_DUE);
    let check = |command: &[&str], answer: &Value| {
        if is_due && CHANGED_BY_SCHEDULE.contains(&command[0]) {
            muster_tests::skip(format_args!("{command:?}, whose answer the released schedule has changed"));
        } else {
            copy.answers(command, answer);
        }
    };
    for (name, answer) in expected.as_object().unwrap() {
        match name.as_str() {
            "ps" => check(&["ps"], answer),
            "checkpoints" => check(&["checkpoint", "list", "2"], answer),
            "queues" => check(&["queue", "list"], answer),
            "show_dag" | "show_saves" | "show_held" | "show_sweep" => {
                check(&["show", &answer["id"].to_string()], answer)
            }
            "answers" => {
                for (command, answer) in answer.as_object().unwrap() {
                    check(&command.split(' ').collect::<Vec<_>>(), answer);
                }
            }
            // Compared last, when the cluster is known to answer.
            "logs" => {}
            other => panic!("no command for {other} of expected.json"),
        }
    }
    assert_eq!(copy.cli.run(release.logs).ok(), expected["logs"].as_str().unwrap());
}

/// Starts `muster dev` with a copy of the released data.
fn start_dev(release: &Release) -> DataCopy {
    let mut copy = DataCopy::of(release, "dev-data.tar.gz");
    let (data, address) = (copy.path("data"), format!("127.0.0.1:{}", free_port()));
    // Workers store the location of the store, and `muster dev` has no option for it.
    for name in ["w1", "w2"] {
        let path = copy.dir.path().join("data/workers").join(name).join("worker.toml");
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, text.replace(release.dev_dir, &data)).unwrap();
    }
    let workers = ["--workers", "2", "--cpus", "8", "--gpus", "8xH100-80GB"];
    copy.start("dev", &[&["dev", "--data-dir", &data, "--listen", &address], &workers[..]].concat());
    copy
}

#[test]
fn released_dev_directory_still_works() {
    check_dev_data(&V0_6, &start_dev(&V0_6));
}

#[test]
fn released_dev_directory_of_0_5_still_works() {
    check_dev_data(&V0_5, &start_dev(&V0_5));
}

#[test]
fn released_dev_directory_of_0_4_still_works() {
    check_dev_data(&V0_4, &start_dev(&V0_4));
}

#[test]
fn released_dev_directory_of_0_3_still_works() {
    check_dev_data(&V0_3, &start_dev(&V0_3));
}

#[test]
fn released_dev_directory_of_0_2_still_works() {
    check_dev_data(&V0_2, &start_dev(&V0_2));
}

#[test]
fn released_dev_directory_of_0_1_still_works() {
    check_dev_data(&V0_1, &start_dev(&V0_1));
}

#[test]
fn released_jobs_on_hold_run_with_their_settings() {
    check_jobs_on_hold(&V0_6);
}

#[test]
fn released_jobs_on_hold_of_0_5_run_with_their_settings() {
    check_jobs_on_hold(&V0_5);
}

#[test]
fn released_jobs_on_hold_of_0_4_run_with_their_settings() {
    check_jobs_on_hold(&V0_4);
}

#[test]
fn released_jobs_on_hold_of_0_3_run_with_their_settings() {
    check_jobs_on_hold(&V0_3);
}

#[test]
fn released_jobs_on_hold_of_0_2_run_with_their_settings() {
    check_jobs_on_hold(&V0_2);
}

fn check_jobs_on_hold(release: &Release) {
    let copy = start_dev(release);
    let (settings, batch) = ("7", "8");
    let wait_tasks = |job: &str, wanted: &[&str]| {
        until(&format!("tasks of job {job} in the states {wanted:?}"), WITHIN, || {
            let doc = copy.cli.json(&["show", job])?;
            let tasks = doc["tasks"].as_array().ok_or_else(|| doc.to_string())?;
            let states: Vec<&str> = tasks.iter().filter_map(|task| task["state"].as_str()).collect();
            states.starts_with(wanted).then_some(()).ok_or_else(|| doc.to_string() + &copy.logs())
        });
    };
    for job in [settings, batch] {
        until("the release of the job", WITHIN, || copy.cli.json(&["release", job]));
    }
    wait_tasks(batch, &["succeeded"]);
    assert_eq!(copy.cli.run(&["logs", batch]).ok(), "1 2 word\n2 2 word\n");
    // The output of the second task breaks its contract, and the third task needs an approval.
    wait_tasks(settings, &["succeeded", "failed"]);
    until("the approval", WITHIN, || copy.cli.json(&["approve", &format!("{settings}.gate")]));
    wait_tasks(settings, &["succeeded", "failed", "succeeded", "succeeded"]);
    // The first task prints its secret and the date of the run.
    assert_eq!(copy.cli.run(&["logs", &format!("{settings}.secret")]).ok(), "ONLY-AN-EXAMPLE 2026-11-30\n");
}

#[test]
fn released_cluster_is_secured_step_by_step() {
    // Clusters of later releases are secure from their start.
    let mut copy = start_dev(&V0_1);
    let open = |command: &[&str]| {
        let known = copy.cli.json(command)?;
        let steps = known["steps"].as_array().cloned().unwrap_or_default();
        let open = steps.iter().filter(|step| step["is_open"] == true);
        Ok::<_, String>(open.map(|step| step["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>())
    };
    until("the list of steps", WITHIN, || {
        let open = open(&["cluster", "secure"])?;
        (open == ["authority", "certificates"]).then_some(()).ok_or_else(|| open.join(","))
    });
    let (key, other) = (copy.path("recovery-key"), copy.path("other-key"));
    until("a CA", WITHIN, || {
        let open = open(&["cluster", "secure", "authority", "--recovery-key", &key])?;
        (open == ["certificates"]).then_some(()).ok_or_else(|| open.join(","))
    });
    // The same key creates no second CA, and another key is an error.
    assert_eq!(open(&["cluster", "secure", "authority", "--recovery-key", &key]).unwrap(), ["certificates"]);
    let wrong = copy.cli.run(&["cluster", "secure", "authority", "--recovery-key", &other]);
    assert!(wrong.stderr.contains("already has a CA with another recovery key"), "{}", wrong.stderr);
    let _ = copy.cli.run(&["cluster", "secure", "recovery-key", "--recovery-key", &other]).ok();
    assert!(open(&["cluster", "secure", "certificates"]).unwrap().is_empty());
    // Connections on loopback need no certificate.
    check_dev_data(&V0_1, &copy);

    // A worker that joins isolates its tasks as far as its machine allows, as in a new cluster.
    let (data, token) = (copy.path("w3"), copy.path("token"));
    let _ = copy.cli.run(&["worker", "token", "--token-file", &token]).ok();
    // `cluster status` has the address of the released member.
    let printed = std::fs::read_to_string(copy.path("dev.log")).unwrap();
    let address = printed.lines().find_map(|line| line.strip_prefix("address: ")).unwrap();
    let args =
        ["worker", "--data-dir", &data, "--name", "w3", "--join", address, "--join-token-file", &token];
    let mut command = copy.cli.command(&args);
    command.args(["--notice-sources", ""]).env_remove("MUSTER_WORKER_ISOLATION");
    let log = std::fs::File::create(copy.path("w3.log")).unwrap();
    copy.processes.push(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    let worker = until("the new worker", WITHIN, || {
        copy.cli.json(&["worker", "show", "w3"]).map_err(|error| error + &copy.logs())
    });
    assert!(!worker["task_isolation_reason"].as_str().unwrap().ends_with("configured"), "{worker}");
}

#[test]
fn released_backup_restores_to_a_cluster() {
    check_backup(&V0_6);
}

#[test]
fn released_backup_of_0_5_restores_to_a_cluster() {
    check_backup(&V0_5);
}

#[test]
fn released_backup_of_0_4_restores_to_a_cluster() {
    check_backup(&V0_4);
}

#[test]
fn released_backup_of_0_3_restores_to_a_cluster() {
    check_backup(&V0_3);
}

#[test]
fn released_backup_of_0_2_restores_to_a_cluster() {
    check_backup(&V0_2);
}

#[test]
fn released_backup_of_0_1_restores_to_a_cluster() {
    check_backup(&V0_1);
}

fn check_backup(release: &Release) {
    let (mut copy, address) = restored(release, &release.file("backup.muster"), None);
    copy.start("c1", &["coordinator", "--data-dir", &copy.path("c1"), "--listen", &address]);
    start_new_workers(&mut copy, &address);
    check_dev_data(release, &copy);
}

/// Restores a backup of the released data to `c1`, and returns the address of that member.
fn restored(release: &Release, backup: &Path, marker: Option<&str>) -> (DataCopy, String) {
    // A backup does not contain the store.
    let copy = DataCopy::of(release, "dev-data.tar.gz");
    std::fs::rename(copy.dir.path().join("data/store"), copy.dir.path().join("store")).unwrap();
    if let Some(marker) = marker {
        std::fs::copy(marker, copy.path("store/.muster-store")).unwrap();
    }
    let file = backup.display().to_string();
    let (data, store) = (copy.path("c1"), format!("file://{}", copy.path("store")));
    let address = format!("127.0.0.1:{}", free_port());
    let key = release.recovery_key.map(|name| copy.path(name));
    let mut restore =
        vec!["cluster", "restore", &file, "--store-url", &store, "--data-dir", &data, "--listen", &address];
    // These releases have no record of revocations.
    restore.push("--keep-tokens");
    if let Some(key) = &key {
        restore.extend(["--recovery-key", key.as_str()]);
    }
    let _ = copy.cli.run(&restore).ok();
    (copy, address)
}

fn start_new_workers(copy: &mut DataCopy, address: &str) {
    let token = copy.path("c1/join-token");
    for name in ["w1", "w2"] {
        let more = ["--cpus", "8", "--gpus", "8xH100-80GB", "--join-token-file", &token];
        copy.start_worker(name, address, &more);
    }
}

#[test]
fn released_cluster_of_three_still_works() {
    check_cluster_of_three(&V0_6);
}

#[test]
fn released_cluster_of_three_of_0_5_still_works() {
    check_cluster_of_three(&V0_5);
}

#[test]
fn released_cluster_of_three_of_0_4_still_works() {
    check_cluster_of_three(&V0_4);
}

#[test]
fn released_cluster_of_three_of_0_3_still_works() {
    check_cluster_of_three(&V0_3);
}

#[test]
fn released_cluster_of_three_of_0_2_still_works() {
    check_cluster_of_three(&V0_2);
}

#[test]
fn released_cluster_of_three_of_0_1_still_works() {
    check_cluster_of_three(&V0_1);
}

fn check_cluster_of_three(release: &Release) {
    let Some((mut all, released)) = Members::recorded(release, "cluster") else { return };
    all.start_all();
    all.start_workers();
    for call in released["calls"].as_array().unwrap() {
        let command: Vec<&str> =
            call["command"].as_array().unwrap().iter().map(|word| word.as_str().unwrap()).collect();
        all.copy.answers(&command, &call["answer"]);
    }
    assert_eq!(all.copy.cli.run(&["logs", "1", "--all-attempts"]).ok(), released["logs"].as_str().unwrap());
    all.wait_one_digest();
}
