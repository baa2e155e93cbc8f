//! `muster doctor` on a machine with running daemons. Findings about this machine itself may
//! differ.

use muster_tests::{Cli, Cluster};
use serde_json::Value;

/// The finding of this check.
fn finding<'a>(report: &'a Value, check: &str) -> &'a Value {
    let checks = report["checks"].as_array().expect("a list");
    checks.iter().find(|found| found["check"] == check).unwrap_or_else(|| panic!("no {check}: {report:#}"))
}

#[test]
fn doctor_checks_running_and_missing_daemons() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let (dir, address) = (cluster.dir.path().display(), cluster.member_address(0));
    let member =
        format!("[coordinator]\ndata_dir = \"{dir}/c1\"\nlisten = \"{address}\"\nbootstrap = true\n");
    let worker = |data: &str, join: &str| {
        format!("[worker]\ndata_dir = \"{dir}/{data}\"\njoin = [\"{join}\"]\ngpus = \"\"\n")
    };
    let report = |name: &str, text: &str| -> Value {
        let ran = cluster.cli.run(&["doctor", "--output", "json", "--config", &cluster.file(name, text)]);
        serde_json::from_str(&ran.stdout)
            .unwrap_or_else(|error| panic!("{error}: {}{}", ran.stdout, ran.stderr))
    };

    let worker_checks = ["configuration", "start", "store", "members", "cluster time", "mtu"];
    for (name, text, checks) in
        [("member", member, &worker_checks[..3]), ("worker", worker("w1", &address), &worker_checks[..])]
    {
        let found = report(&format!("{name}.toml"), &text);
        for check in checks {
            assert_eq!(finding(&found, check)["state"], "ok", "{name}: {found:#}");
        }
        let start = finding(&found, "start")["result"].as_str().unwrap();
        assert!(start.starts_with("it runs as process "), "{name}: {start}");
    }

    let new = report("new.toml", &worker("w2", &address));
    let start = finding(&new, "start");
    assert_eq!(start["state"], "error", "{new:#}");
    assert!(start["hint"].as_str().unwrap().contains("muster worker token"), "{new:#}");
    assert!(!cluster.dir.path().join("w2").exists(), "nothing is created");
    let invalid =
        cluster.cli.run(&["doctor", "--config", &cluster.file("invalid.toml", "[worker]\ncpus = \"x\"\n")]);
    assert_eq!(invalid.code, Some(1), "{}", invalid.stdout);
    assert!(invalid.stdout.contains("worker.cpus must be a number"), "{}", invalid.stdout);
}

#[test]
fn doctor_reaches_members_with_tls_before_the_machine_joins() {
    let on_loopback = "[tls]\non_loopback = true\n";
    let cluster = Cluster::start_configured(1, on_loopback);
    let (dir, member) = (cluster.dir.path().display(), cluster.member_address(0));
    let worker = format!(
        "[worker]\ndata_dir = \"{dir}/w1\"\njoin = [\"{member}\"]\ngpus = \"\"\n\
         join_token_file = \"{dir}/c1/join-token\"\n{on_loopback}"
    );
    // A new machine has no context with the CA.
    let cli = Cli { config_dir: cluster.dir.path().join("new") };
    std::fs::create_dir(&cli.config_dir).unwrap();
    let ran = cli.run(&["doctor", "--output", "json", "--config", &cluster.file("worker.toml", &worker)]);
    let report: Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!(finding(&report, "members")["state"], "ok", "{report:#}");
}
