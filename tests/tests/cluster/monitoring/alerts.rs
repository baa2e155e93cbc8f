//! The alert rules with real faults: a real Prometheus reads clusters, and each fault must make its alerts
//! fire. Waiting times and thresholds are shorter than those of the rules, which `tests/alerts` tests with
//! invented values. The alerts about space, time and memory are in `alerts_resources.rs`.

use crate::members::disk::{Mount, fill};
use crate::monitoring::prometheus::{Prometheus, program};
use crate::workers::WORKER;
use crate::workers::shims::{shims_of, signal_shims, wait_running};
use muster_tests::chaos::pki::Pki;
use muster_tests::{Cluster, Http, ScriptedTask, free_port, in_checkout, until};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const RULES: &str = "ansible/roles/monitoring/files/alerts.yaml";
/// Numbers of faults that a short test does not reach, and the ones of this test: the first fault counts.
const THRESHOLDS: [(&str, &str); 5] = [
    ("muster_store_errors_total[10m])) > 10", "muster_store_errors_total[10m])) > 0"),
    ("muster_workers_lost_total[1h])) > 5", "muster_workers_lost_total[1h])) > 0"),
    ("{state=\"failed\"}[30m])) > 20", "{state=\"failed\"}[30m])) > 0"),
    ("muster_failed_launches_total[15m])) > 10", "muster_failed_launches_total[15m])) > 0"),
    ("DeadlineExceeded\"}[5m])) > 10", "DeadlineExceeded\"}[5m])) > 0"),
];

/// The rules without waiting times, with [`THRESHOLDS`] and with `more` replaced thresholds.
pub(crate) fn rules(more: &[(&str, &str)]) -> String {
    let text = std::fs::read_to_string(in_checkout(RULES)).expect(RULES);
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("for: "));
    let mut rules = lines.collect::<Vec<_>>().join("\n");
    for &(real, shorter) in THRESHOLDS.iter().chain(more) {
        assert!(rules.contains(real), "the rules have no {real}");
        rules = rules.replace(real, shorter);
    }
    rules
}

/// The names of the alerts that fire now.
pub(crate) fn firing(prometheus: &Prometheus) -> BTreeSet<String> {
    let alerts = prometheus.get("/api/v1/alerts")["alerts"].as_array().cloned().unwrap_or_default();
    let firing = alerts.iter().filter(|alert| alert["state"] == "firing");
    firing.filter_map(|alert| alert["labels"]["alertname"].as_str()).map(str::to_owned).collect()
}

/// Waits until all these alerts fire.
fn until_firing(prometheus: &Prometheus, fault: &str, expected: &[&str]) {
    until(fault, SOON, || {
        let firing = firing(prometheus);
        let missing: Vec<&str> = expected.iter().copied().filter(|alert| !firing.contains(*alert)).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("missing {missing:?}, firing {firing:?}")) }
    });
}

#[test]
fn alerts_fire_when_their_faults_are_injected() {
    let Some(program) = program() else { return };
    // 1. A cluster, one with a certificate that ends soon, and one whose disk counts as full.
    let files = tempfile::tempdir().expect("a directory");
    let own = Pki::new(files.path())
        .and_then(|pki| pki.issue_for(Duration::from_secs(3 * 86_400), "here", &[Ipv4Addr::LOCALHOST.into()]))
        .expect("certificates");
    let [own_ca, certificate, key] = [&own.ca, &own.certificate, &own.key].map(|file| file.display());
    let own = format!("[tls]\nca = \"{own_ca}\"\ncertificate = \"{certificate}\"\nkey = \"{key}\"\n");
    let mut ending = Cluster::start_configured(1, &own);
    let config = ending.file("worker.toml", &own);
    ending.add_worker("e1", &["--config", &config, "--notice-sources", ""]);
    let tls = "[tls]\non_loopback = true\n";
    let mut cluster = Cluster::start_configured(1, tls);
    let full = Cluster::start_configured(1, "[coordinator]\ndisk_full_at = 1\n");
    std::fs::write(full.dir.path().join("store/backups"), "").expect("a file in the way of its daily backup");
    let token = cluster.dir.path().join("metrics-token").display().to_string();
    let _ = cluster.cli.run(&["token", "create", "--role", "metrics", "--token-file", &token]).ok();
    let metrics = format!("127.0.0.1:{}", free_port());
    let config = format!("{tls}[metrics]\nlisten = \"{metrics}\"\ntoken_file = \"{token}\"\n");
    let config = cluster.file("worker.toml", &config);
    let worker = ["--config", &config, "--cpus", "2", "--gpus", "2xH100-80GB", "--notice-sources", ""];
    cluster.add_worker("w1", &worker);
    cluster.wait_workers(1);

    let rules_file = files.path().join("rules.yaml");
    std::fs::write(&rules_file, rules(&[])).expect("write the rules");
    let ca = format!("{}/tls/ca.pem", cluster.member_dir(0));
    let prometheus = Prometheus::start(
        &program,
        files.path(),
        &format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
             rule_files: [{}]\n\
             scrape_configs:\n  \
             - job_name: muster\n    scheme: https\n    authorization: {{credentials_file: {token}}}\n    \
             tls_config: {{ca_file: {ca}}}\n    static_configs: [{{targets: [\"{}\"]}}]\n  \
             - job_name: muster-workers\n    scheme: https\n    authorization: {{credentials_file: {token}}}\n    \
             tls_config: {{ca_file: {ca}, server_name: worker.muster.internal}}\n    \
             static_configs: [{{targets: [\"{metrics}\"]}}]\n  \
             - job_name: muster-ending\n    scheme: https\n    authorization: {{credentials: \"{}\"}}\n    \
             tls_config: {{ca_file: {own_ca}, cert_file: {certificate}, key_file: {key}}}\n    \
             static_configs: [{{targets: [\"{}\"]}}]\n  \
             - job_name: muster-full\n    authorization: {{credentials: \"{}\"}}\n    \
             static_configs: [{{targets: [\"{}\"]}}]\n",
            rules_file.display(),
            cluster.member_address(0),
            ending.user_token(),
            ending.member_address(0),
            full.user_token(),
            full.member_address(0),
        ),
    );
    until("all targets", SOON, || {
        let up = prometheus.query("up");
        if up == [1.0; 4] { Ok(()) } else { Err(prometheus.get("/api/v1/targets")) }
    });
    let first = [
        "MusterCertificateExpires",
        "MusterDiskFull",
        "MusterWithoutBackup",
        "MusterWorkerCertificateExpires",
    ];
    until_firing(&prometheus, "the first faults", &first);

    // 2. A GPU fails, and then each task.
    let gpus = cluster.cli.json(&["gpus"]).expect("the GPUs");
    let gpu = gpus["devices"][0]["uuid"].as_str().expect("a GPU");
    let mut faults = std::fs::File::create(cluster.dir.path().join("w1/gpu-faults")).expect("a file");
    writeln!(faults, "xid 79 {gpu}").expect("write");
    until_firing(&prometheus, "a failed GPU", &["MusterGpusUnhealthy"]);
    let failing = "name: failing\ntasks: {a: {run: 'sleep 1; exit 3', array: 0-3}}\n";
    let _failing = cluster.submit(&cluster.file("failing.yaml", failing));
    until_firing(&prometheus, "failing tasks", &["MusterTasksFail"]);

    // 3. A worker is lost.
    let config = cluster.file("w2.toml", tls);
    cluster.add_worker("w2", &["--config", &config, "--notice-sources", ""]);
    cluster.wait_workers(2);
    cluster.kill_agent("w2");
    until_firing(&prometheus, "a lost worker", &["MusterWorkersLost", "MusterWorkersUnstable"]);

    // 4. The parent process of the tasks is killed, and then hangs.
    let job = cluster.submit(
        &cluster.file("long.yaml", "name: long\ntasks: {t: {run: 'echo started; exec sleep 600'}}\n"),
    );
    wait_running(&cluster, job, 1);
    signal_shims(&cluster, "w1", Signal::SIGKILL);
    until_firing(&prometheus, "a killed shim", &["MusterAttemptsLost"]);
    wait_running(&cluster, job, 2);
    signal_shims(&cluster, "w1", Signal::SIGSTOP);
    until_firing(&prometheus, "a shim that hangs", &["MusterShimHangs"]);
    signal_shims(&cluster, "w1", Signal::SIGCONT);

    // 5. Calls fail.
    let (address, bearer) = (full.member_address(0), format!("Bearer {}", full.user_token()));
    let body = r#"{"name": "a", "tasks": {"a": {"run": "true"}}}"#;
    let submit = Http::new(&address, "POST", "/v1/jobs").header("authorization", &bearer);
    let submit = submit.body("application/json", body);
    until("a rejected job in two scrapes", SOON, || {
        let answer = submit.send();
        assert_eq!(answer.problem(), (503, "DISK_FULL".to_owned()));
        let growth = prometheus.query("increase(muster_requests_total{code=\"503\"}[5m])");
        if growth.iter().any(|growth| *growth > 0.0) { Ok(()) } else { Err(growth) }
    });
    until_firing(&prometheus, "failing calls", &["MusterApiFails"]);

    // 6. The store is away when a task ends.
    let store = cluster.dir.path().join("store");
    std::fs::rename(&store, store.with_extension("away")).expect("rename");
    let _ = cluster.cli.run(&["cancel", &job.to_string()]).ok();
    let expected = ["MusterStoreDown", "MusterStoreErrors", "MusterLogsNotStored"];
    until_firing(&prometheus, "an outage of the store", &expected);

    // 7. The only member is down.
    cluster.kill_member(0);
    let expected = ["MusterMemberDown", "MusterWithoutLeader", "MusterWorkerCutOff"];
    until_firing(&prometheus, "a dead member", &expected);
}

/// Adds the worker `w1` with a cache of 1 MiB, and starts a Prometheus that has read it and the member.
pub(crate) fn watch_worker(program: &Path, cluster: &mut Cluster) -> Prometheus {
    let metrics = format!("127.0.0.1:{}", free_port());
    cluster.add_worker("w1", &[&WORKER[..], &["--cache", "1MiB", "--metrics-listen", &metrics]].concat());
    cluster.wait_workers(1);
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
         rule_files: [{}]\n\
         scrape_configs:\n  \
         - job_name: muster\n    authorization: {{credentials: \"{}\"}}\n    \
         static_configs: [{{targets: [\"{}\"]}}]\n  \
         - job_name: muster-workers\n    static_configs: [{{targets: [\"{metrics}\"]}}]\n",
        cluster.file("rules.yaml", &rules(&[])),
        cluster.user_token(),
        cluster.member_address(0),
    );
    let prometheus = Prometheus::start(program, cluster.dir.path(), &config);
    until("both targets", SOON, || {
        let up = prometheus.query("up");
        if up == [1.0; 2] { Ok(()) } else { Err(prometheus.get("/api/v1/targets")) }
    });
    prometheus
}

/// Checks that an alert is silent before its fault and fires after it.
pub(crate) fn fires_after(prometheus: &Prometheus, alert: &str, fault: impl FnOnce()) {
    assert!(!firing(prometheus).contains(alert), "{alert} fires without its fault");
    fault();
    until_firing(prometheus, alert, &[alert]);
}

/// The lock file of the only shim of `w1`. Without cgroups, each attempt has a directory for its shim.
fn shim_lock(cluster: &Cluster) -> PathBuf {
    let shim = shims_of(cluster, "w1")[0];
    let line = std::fs::read_to_string(format!("/proc/{shim}/cmdline")).expect("its arguments");
    let dir = line.split('\0').skip_while(|word| *word != "--dir").nth(1).expect("its directory");
    Path::new(dir).join("shim.lock")
}

#[test]
fn alerts_fire_for_a_small_cache_failed_launches_and_lost_checkpoints() {
    let Some(program) = program() else { return };
    let mut cluster = Cluster::start(1, 0, &[]);
    let prometheus = watch_worker(&program, &mut cluster);

    // Each working directory replaces the other one in the cache.
    fires_after(&prometheus, "MusterCacheTooSmall", || {
        for name in ["a", "b", "a"] {
            std::fs::create_dir_all(cluster.dir.path().join(name)).expect("a directory");
            cluster.file(&format!("{name}/data"), &name.repeat(950_000));
            let text = "name: t\nworkdir: .\ntasks: {t: {run: 'true'}}\n";
            let job = cluster.submit(&cluster.file(&format!("{name}/t.yaml"), text));
            assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
        }
    });

    fires_after(&prometheus, "MusterLaunchesFail", || {
        let missing = cluster.cli.run(&["run", "--", "no-such-program"]);
        assert_eq!(missing.code, Some(125), "{}", missing.stderr);
    });

    let task = ScriptedTask::submit(&cluster, "saving", "");
    task.commits(1, 1);
    fires_after(&prometheus, "MusterResultsLost", || {
        let store = cluster.dir.path().join("store");
        std::fs::rename(&store, store.with_extension("away")).expect("rename");
        // Root may write anywhere, so only a store that is no directory refuses writes.
        std::fs::write(&store, "").expect("a file");
        assert!(task.ask(1, "save(2)").contains("step-2"));
        // On a busy machine, a commit can time out before it has used the store.
        until("a checkpoint that was given up", SOON, || {
            let refused = task.ask(1, "commit(CHECKPOINTS / 'step-2', 2, '--timeout', '2s')");
            let given_up = prometheus.query("muster_results_given_up_total > 0");
            if given_up.is_empty() { Err(refused) } else { Ok(()) }
        });
    });
}

#[test]
fn alert_fires_while_a_shim_cannot_start() {
    let Some(program) = program() else { return };
    let mut cluster = Cluster::start(1, 0, &[]);
    let prometheus = watch_worker(&program, &mut cluster);
    let text = "name: j\ntasks: {t: {run: 'test $MUSTER_ATTEMPT -gt 1 || exec sleep 600'}}\n";
    let job = cluster.submit(&cluster.file("j.yaml", text));
    wait_running(&cluster, job, 1);

    // The next shim cannot open its lock file.
    let lock = shim_lock(&cluster);
    fires_after(&prometheus, "MusterShimDown", || {
        signal_shims(&cluster, "w1", Signal::SIGSTOP);
        std::fs::remove_file(&lock).expect("remove the lock");
        std::fs::create_dir(&lock).expect("a directory");
        signal_shims(&cluster, "w1", Signal::SIGKILL);
    });

    std::fs::remove_dir(&lock).expect("remove the directory");
    until("the end of the alert", SOON, || {
        if firing(&prometheus).contains("MusterShimDown") { Err(cluster.logs()) } else { Ok(()) }
    });
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded", "{}", cluster.logs());
}

#[test]
fn alert_fires_when_the_disk_of_a_worker_is_full() {
    let Some(program) = program() else { return };
    let mut cluster = Cluster::start(1, 0, &[]);
    let dir = cluster.dir.path().join("w1");
    let Some(_disk) = Mount::tmpfs(&dir, 32) else { return };
    let prometheus = watch_worker(&program, &mut cluster);
    fires_after(&prometheus, "MusterWorkerDiskFull", || {
        fill(&dir, 0);
    });
}
