//! The Grafana dashboard and the alert rules with a real Prometheus, which reads a cluster with TLS.

use crate::monitoring::prometheus::{Prometheus, program};
use muster_fake_nvml::{Activity, Scenario, install};
use muster_proto::channel::Tls;
use muster_tests::chaos::pki::Pki;
use muster_tests::{Cluster, free_port, in_checkout, until};
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const DASHBOARD: &str = "ansible/roles/monitoring/files/dashboard.json";

/// The queries of all panels, with values for the variables of Grafana.
fn queries() -> Vec<String> {
    let text = std::fs::read_to_string(in_checkout(DASHBOARD)).expect(DASHBOARD);
    let dashboard: Value = serde_json::from_str(&text).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let query = |target: &Value| {
        let query = target["expr"].as_str().expect("a query");
        query.replace("$cluster", "muster").replace("$__rate_interval", "1m")
    };
    targets.map(query).collect()
}

fn section(tls: &Tls) -> String {
    let [ca, certificate, key] = [&tls.ca, &tls.certificate, &tls.key].map(|file| file.display());
    format!("[tls]\nca = \"{ca}\"\ncertificate = \"{certificate}\"\nkey = \"{key}\"\n")
}

#[test]
fn dashboard_has_data_for_every_query() {
    let Some(program) = program() else { return };
    // 1. A cluster with certificates, a pool with a price, and GPUs that report measurements.
    let files = tempfile::tempdir().expect("a directory");
    let tls = Pki::new(files.path())
        .and_then(|pki| pki.issue("here", &[IpAddr::V4(Ipv4Addr::LOCALHOST)]))
        .expect("certificates");
    let pool = "[[pool]]\nname = \"gpu\"\nmax = 2\nusd_per_hour = 20.0\n\
        template = { cpus = 2, memory = \"1GiB\", gpus = \"2xH100-80GB\" }\n";
    let mut cluster = Cluster::start_configured(1, &format!("{}{pool}", section(&tls)));
    let mut machine = Scenario::healthy(0x2020, 2);
    machine.gpus[0].activity = Activity { sm: Some(12.0), tensor: Some(3.0) };
    let nvml = install(files.path(), &machine).expect("a driver");
    let metrics = format!("127.0.0.1:{}", free_port());
    let worker = format!(
        "{}[metrics]\nlisten = \"{metrics}\"\n[devices]\nnvml_path = \"{}\"\n",
        section(&tls),
        nvml.library.display()
    );
    let worker = cluster.file("worker.toml", &worker);
    cluster.add_worker("w1", &["--config", &worker, "--pool", "gpu", "--cpus", "2", "--notice-sources", ""]);
    cluster.wait_workers(1);

    // 2. Prometheus reads it as `monitoring.md` describes.
    let token = cluster.dir.path().join("metrics-token").display().to_string();
    let _ = cluster.cli.run(&["token", "create", "--role", "metrics", "--token-file", &token]).ok();
    let https = format!(
        "scheme: https\n    tls_config: {{ca_file: {}, cert_file: {}, key_file: {}}}",
        tls.ca.display(),
        tls.certificate.display(),
        tls.key.display()
    );
    let prometheus = Prometheus::start(
        &program,
        files.path(),
        &format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
             rule_files: [{}]\n\
             scrape_configs:\n  \
             - job_name: muster\n    authorization: {{credentials_file: {token}}}\n    {https}\n    \
             static_configs: [{{targets: [\"{}\"]}}]\n  \
             - job_name: muster-workers\n    {https}\n    \
             static_configs: [{{targets: [\"{metrics}\"]}}]\n",
            in_checkout("ansible/roles/monitoring/files/alerts.yaml").display(),
            cluster.member_address(0),
        ),
    );
    until("both targets", SOON, || {
        let up = prometheus.query("up");
        if up == [1.0, 1.0] {
            return Ok(());
        }
        Err(format!("{up:?} {} {}", prometheus.get("/api/v1/targets"), cluster.logs()))
    });

    // 3. What happens from now on has a rate.
    let task = "{name: fit, tasks: {train: {run: 'echo done', resources: {gpus: 1}}}}";
    let job = cluster.submit(&cluster.file("fit.yaml", task));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    let backup = cluster.dir.path().join("backup").display().to_string();
    let _ = cluster.cli.run(&["cluster", "backup", &backup]).ok();

    let mut left = queries();
    assert!(left.len() > 30, "{left:?}");
    until("data for all queries", SOON, || {
        left.retain(|query| prometheus.query(query).iter().all(|value| value.is_nan()));
        if left.is_empty() { Ok(()) } else { Err(left.clone()) }
    });

    // 4. The alert rules can be evaluated with real metrics.
    let rules = until("the alert rules", SOON, || {
        let groups = prometheus.get("/api/v1/rules")["groups"].clone();
        let rules = groups[0]["rules"].as_array().cloned().unwrap_or_default();
        let is_known = !rules.is_empty() && rules.iter().all(|rule| rule["health"] != "unknown");
        if is_known { Ok(rules) } else { Err(groups) }
    });
    let failed: Vec<&Value> = rules.iter().filter(|rule| rule["health"] != "ok").collect();
    assert!(failed.is_empty(), "{failed:#?}");
}
