//! Metrics of a cluster without configured pools, and the alert rules of the documentation.

pub mod alerts;
pub mod alerts_resources;
pub mod prometheus;
pub mod traces;

use muster_tests::cluster::pids_with;
use muster_tests::{Cluster, Http, free_port, in_checkout, until};
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const RULES: &str = "ansible/roles/monitoring/files/alerts.yaml";
const TESTS: [&str; 3] =
    ["tests/alerts/alerts.test.yaml", "tests/alerts/background.test.yaml", "tests/alerts/days.test.yaml"];

fn read(path: &str) -> String {
    std::fs::read_to_string(in_checkout(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[test]
fn alert_rules_fire_when_they_should() {
    let Some(promtool) = std::env::var_os("MUSTER_PROMTOOL").filter(|path| !path.is_empty()) else {
        muster_tests::skip(
            "MUSTER_PROMTOOL is not set: scripts/promtool.sh fetches it, and `make test-system` sets it",
        );
        return;
    };
    let tests = TESTS.map(in_checkout);
    let single = Command::new(&promtool).args(["test", "rules"]).args(tests).output().expect("promtool");
    let script = in_checkout("tests/alerts/clusters.py");
    let all = Command::new("python3").arg(script).arg(&promtool).output().expect("python3");
    for tested in [single, all] {
        let text = [tested.stdout, tested.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
        assert!(tested.status.success(), "{}", text.concat());
    }
}

/// Renamed metrics would make an alert silent.
#[test]
fn alert_rules_are_tested_and_use_documented_metrics() {
    let rules = read(RULES);
    let (tests, page) = (TESTS.map(read).concat(), read("docs/src/operations/monitoring.md"));
    let alerts: Vec<&str> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(alerts.len() >= 10, "{alerts:?}");
    for alert in alerts {
        assert!(tests.contains(alert), "tests/alerts has no test of {alert}");
        assert!(page.contains(&format!("`{alert}`")), "monitoring.md does not describe {alert}");
    }
    let metrics = read("docs/src/reference/metrics.md");
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let used: BTreeSet<&str> =
        rules.split(|c| !is_word(c)).filter(|word| word.starts_with("muster_")).collect();
    for metric in used {
        // The series of a histogram.
        let metric =
            ["_bucket", "_sum", "_count"].iter().find_map(|end| metric.strip_suffix(end)).unwrap_or(metric);
        assert!(metrics.contains(&format!("`{metric}")), "metrics.md does not describe {metric}");
    }
}

#[test]
fn metrics_count_gpus_and_waits_without_a_configured_pool() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--gpus", "3xH100-80GB", "--notice-sources", ""]);
    let job = |name: &str, gpus: u32| {
        let task = json!({ "run": "exec sleep 600", "resources": { "gpus": gpus } });
        let job = json!({ "name": name, "queue": name, "tasks": { "main": task } }).to_string();
        cluster.submit(&cluster.file(&format!("{name}.json"), &job))
    };
    let bearer = format!("Bearer {}", cluster.user_token());
    let scrape = || {
        let request = Http::new(&cluster.member_address(0), "GET", "/metrics");
        request.header("authorization", &bearer).send().text()
    };
    let _running = job("running", 1);
    until("a GPU in use", SOON, || {
        let text = scrape();
        let lines = [r#"muster_gpus{state="useful"} 1"#, r#"muster_gpus{state="idle"} 2"#];
        if lines.iter().all(|line| text.lines().any(|found| found == *line)) { Ok(()) } else { Err(text) }
    });
    let _waiting = job("waiting", 3);
    until("a task that waits", SOON, || {
        let text = scrape();
        let wait = |queue: &str| {
            let sample = format!("muster_queue_wait_seconds{{queue=\"{queue}\"}} ");
            text.lines().find_map(|line| line.strip_prefix(&sample)?.parse::<f64>().ok())
        };
        let waits = (wait("running"), wait("waiting"));
        if waits.0 == Some(0.0) && waits.1.is_some_and(|wait| wait > 0.0) { Ok(()) } else { Err(text) }
    });
}

/// The value of a metric in the text of `/metrics`.
fn value(text: &str, metric: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' ')?.parse().ok())
}

/// The labels of each series of a metric with a value above 0, as in `{worker="w1"}`.
pub(crate) fn series(cluster: &Cluster, metric: &str) -> Vec<String> {
    let bearer = format!("Bearer {}", cluster.user_token());
    let text = Http::new(&cluster.member_address(0), "GET", "/metrics")
        .header("authorization", &bearer)
        .send()
        .text();
    let samples = text.lines().filter_map(|line| line.strip_prefix(metric)?.rsplit_once(' '));
    samples.filter(|(_, value)| *value != "0").map(|(labels, _)| labels.to_owned()).collect()
}

/// Waits until [`series`] returns these labels.
pub(crate) fn until_series(cluster: &Cluster, metric: &str, expected: &[&str]) {
    until(metric, SOON, || {
        let found = series(cluster, metric);
        if found == expected { Ok(()) } else { Err(found) }
    });
}

#[test]
fn metrics_show_a_start_that_holds_gpus_until_its_program_runs() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let obstacle = cluster.file("obstacle", "");
    let run = format!("['sh', '-c', 'while [ -e {obstacle} ]; do sleep 0.05; done']");
    let check = format!("[[check]]\nname = 'slow'\nrun = {run}\nwhen = ['before_task']\n");
    let config = cluster.file("worker.toml", &check);
    cluster.add_worker("w1", &["--config", &config, "--gpus", "1xH100-80GB", "--notice-sources", ""]);
    cluster.wait_workers(1);
    let text = "tasks: {a: {run: 'exec sleep 600', resources: {gpus: 1}}}";
    let _job = cluster.submit(&cluster.file("j.yaml", text));
    until_series(&cluster, "muster_attempt_starting_seconds", &[r#"{worker="w1"}"#]);
    std::fs::remove_file(obstacle).expect("remove");
    until_series(&cluster, "muster_attempt_starting_seconds", &[]);
}

/// Waits until the metrics have these values. At least as much, because faults may occur again.
fn until_counted(what: &str, scrape: impl Fn() -> String, expected: &[(&str, f64)]) {
    until(what, SOON, || {
        let text = scrape();
        let is_there = |(metric, least): &(&str, f64)| value(&text, metric).is_some_and(|is| is >= *least);
        if expected.iter().all(is_there) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn metrics_show_faults_of_tasks_shims_workers_and_the_store() {
    let listen = format!("127.0.0.1:{}", free_port());
    let worker = ["--cpus", "2", "--notice-sources", "", "--metrics-listen", &listen];
    let mut cluster = Cluster::start(1, 1, &worker);
    let (address, bearer) = (cluster.member_address(0), format!("Bearer {}", cluster.user_token()));
    let member = || Http::new(&address, "GET", "/metrics").header("authorization", &bearer).send().text();
    let own = || Http::new(&listen, "GET", "/metrics").send().text();
    until_counted(
        "the metrics of the worker",
        own,
        &[("muster_worker_connected", 1.0), ("muster_shim_up", 1.0)],
    );

    // 1. A task fails, and the shim of another one is killed.
    let text =
        "name: j\ntasks: {a: {run: 'exit 3'}, b: {run: 'test $MUSTER_ATTEMPT -gt 1 || exec sleep 600'}}\n";
    let job = cluster.submit(&cluster.file("j.yaml", text));
    until("a running task", SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        let is_running = |task: &Value| task["name"] == "b" && task["attempts"][0]["state"] == "running";
        let tasks = doc["tasks"].as_array().ok_or("no tasks")?;
        if tasks.iter().any(is_running) { Ok(()) } else { Err(doc.to_string()) }
    });
    let of_worker = pids_with(&cluster.dir.path().join("w1").display().to_string());
    for process in of_worker {
        let line = std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
        if line.split(|byte| *byte == 0).any(|word| word == b"shim") {
            kill(process, Signal::SIGKILL).expect("kill the shim");
        }
    }
    let counted = [
        ("muster_attempts_total{state=\"failed\",cause=\"exit\"}", 1.0),
        ("muster_attempts_total{state=\"lost\",cause=\"shim\"}", 1.0),
        ("muster_worker_failed_attempts_total{worker=\"w1\"}", 2.0),
    ];
    until_counted("the failed attempts", member, &counted);
    until_counted("the ended shim", own, &[("muster_shim_failures_total", 1.0)]);

    // 2. The store is away, and the machine of the worker is off.
    let store = cluster.dir.path().join("store");
    std::fs::rename(&store, store.with_extension("away")).expect("rename");
    cluster.kill_agent("w1");
    let counted = [
        ("muster_store_errors_total{error=\"unreachable\"}", 1.0),
        ("muster_workers_lost_total", 1.0),
        ("muster_worker_last_heard_seconds{worker=\"w1\"}", 5.0),
    ];
    until_counted("the lost worker and the store", member, &counted);
    until("the outage of the store", SOON, || {
        let up = value(&member(), "muster_store_up");
        if up == Some(0.0) { Ok(()) } else { Err(up) }
    });
}

#[test]
fn json_log_has_an_object_on_every_line() {
    let mut cluster = Cluster::start_configured(1, "[log]\nformat = \"json\"\n");
    assert_eq!(cluster.stop_member(0), Some(0));
    let log = cluster.member_log(0);
    let lines: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    let has =
        |text: &str| lines.iter().any(|line| line["message"].as_str().is_some_and(|m| m.contains(text)));
    assert!(has("listens on") && has("asked to stop"), "{log}");
    assert!(lines.iter().all(|line| line["timestamp"].is_string() && line["level"].is_string()), "{log}");
}

#[test]
fn support_bundle_has_the_cluster_and_no_secrets() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let token = cluster.user_token();
    let log = cluster.file("worker.log", &format!("a log line with {token}\n"));
    let (dir, file) = (cluster.dir.path().join("unpacked"), cluster.file("x", "") + ".tar.gz");
    let _ = cluster.cli.run(&["support-bundle", &file, "--log", &log]).ok();

    std::fs::create_dir(&dir).expect("a directory");
    let unpacked = Command::new("tar").arg("-xzf").arg(&file).arg("-C").arg(&dir).status().expect("tar");
    assert!(unpacked.success());
    let top = std::fs::read_dir(&dir).expect("read").next().expect("a directory").expect("read").path();
    let read = |name: &str| {
        std::fs::read_to_string(top.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    };
    let status: Value = serde_json::from_str(&read("cluster/status.json")).expect("JSON");
    assert_eq!(status["members"].as_array().map(Vec::len), Some(1), "{status}");
    assert!(read("cluster/workers.json").contains("\"w1\""));
    let doctor = read("host/doctor.txt");
    let finding =
        doctor.lines().find(|line| line.contains("  members  ")).unwrap_or_else(|| panic!("{doctor}"));
    assert!(finding.starts_with("ok ") && finding.ends_with("1 of 1 answer"), "{doctor}");
    let metrics = format!("metrics/{}.txt", cluster.member_address(0).replace(':', "-"));
    assert!(read(&metrics).contains("\nmuster_raft_leader 1\n"));
    let log = format!("logs/{}", log.trim_start_matches('/').replace('/', "-"));
    assert_eq!(read(&log), "a log line with <removed>\n");
    let found = Command::new("grep").args(["-rF", &token]).arg(&top).output().expect("grep");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
    // An existing file is not overwritten.
    assert_eq!(cluster.cli.run(&["support-bundle", &file]).code, Some(1));
}
