//! Metrics: each released one has the same name, type and labels.

use crate::change::{BreakingChange, assert_none};
use crate::release::Release;
use crate::source;
use muster_fake_nvml::{Scenario, install};
use muster_tests::{Cluster, Http, free_port, until};
use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpStream;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const HINT: &str = "export the released metric again: dashboards and alerts query it";

/// A pool with a price, so that jobs have costs.
const CONFIG: &str = "[[pool]]\nname = \"default\"\nmax = 1\nusd_per_hour = 3600.0\n";

/// A family of samples.
#[derive(Debug, Default, PartialEq, Eq)]
struct Metric {
    kind: String,
    labels: BTreeSet<String>,
}

/// The metrics of a scrape in the text format of Prometheus.
fn read(text: &str) -> BTreeMap<String, Metric> {
    let mut metrics: BTreeMap<String, Metric> = BTreeMap::new();
    let mut family = String::new();
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            name.clone_into(&mut family);
            metrics.entry(family.clone()).or_default().kind = kind.to_owned();
        } else if let Some(metric) = metrics.get_mut(&family).filter(|_| !line.starts_with('#')) {
            metric.labels.extend(labels(line));
        }
    }
    metrics
}

/// Names of the labels of a sample, without the `le` of histograms.
fn labels(sample: &str) -> Vec<String> {
    // Outside of quotes a label is `NAME=`, after a brace or comma.
    let unescaped = sample.replace("\\\\", "").replace("\\\"", "");
    let outside = unescaped.split('"').step_by(2);
    let names = outside.filter_map(|part| part.strip_suffix('=')?.rsplit(['{', ',']).next());
    names.filter(|name| *name != "le").map(str::to_owned).collect()
}

/// All breaking changes in a scrape. `source` is searched for metrics that only appear after a rare
/// event.
fn compare(released: &[[String; 4]], scrape: &str, source: &str) -> Vec<BreakingChange> {
    let metrics = read(scrape);
    let mut changes = Vec::new();
    for [name, kind, labels, when] in released {
        let mut report = |change: String| changes.push(BreakingChange::new(name, change, HINT));
        let Some(metric) = metrics.get(name) else {
            if when != "later" || !source.contains(&format!("\"{name}\"")) {
                report("the metric is missing".to_owned());
            }
            continue;
        };
        if metric.kind != *kind {
            report(format!("the type is {} now, and was {kind}", metric.kind));
        }
        for label in labels.split(',').filter(|label| *label != "-" && !metric.labels.contains(*label)) {
            report(format!("the label {label} is missing"));
        }
    }
    changes
}

#[test]
fn metrics_of_the_last_release_are_still_exported() {
    // 1. Start a pool, a worker with a measured GPU, a job and a gateway.
    let mut cluster = Cluster::start_configured(1, CONFIG);
    let nvml = install(cluster.dir.path(), &Scenario::healthy(0x13, 1)).expect("the library of the tests");
    let library = nvml.library.display().to_string();
    let [worker, gateway, clients] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let options = ["--cpus", "2", "--notice-sources", "", "--metrics-listen", &worker];
    cluster.add_worker_with("w1", &options, &[("MUSTER_DEVICES_NVML_PATH", &library)]);
    cluster.wait_workers(1);
    let _ = cluster.cli.run(&["run", "--gpus", "1", "--", "true"]).ok();
    // If the test fails, the cluster finds the gateway by this directory and ends it.
    let data = cluster.dir.path().join("gateway").display().to_string();
    let args = ["gateway", "--listen", &clients, "--metrics-listen", &gateway, "--data-dir", &data];
    let mut process = cluster.cli.daemon(&args, &cluster.dir.path().join("gateway.log"));
    for address in [&worker, &gateway] {
        until("the port for metrics", SOON, || TcpStream::connect(address).map(drop));
    }

    // 2. Wait for the measurements and signals.
    let token = format!("Bearer {}", cluster.user_token());
    let scrape =
        |address: &str| Http::new(address, "GET", "/metrics").header("authorization", &token).send().text();
    let member = cluster.member_address(0);
    let source = source::rust();
    let release = Release::last();
    for address in [&member, &worker, &gateway] {
        let mut released = release.rows::<4>("metrics.txt");
        released.retain(|[.., when]| match when.as_str() {
            "worker" => *address == worker,
            "gateway" => *address == gateway,
            _ => *address == member,
        });
        let changes = || compare(&released, &scrape(address), &source);
        until("the released metrics", SOON, || Some(changes()).filter(Vec::is_empty).ok_or_else(changes));
        assert_none(&release.commit, &changes());
    }
    process.kill().expect("end the gateway");
    process.wait().expect("the end of the gateway");
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRAPE: &str = "# HELP a_total Ends.\n# TYPE a_total counter\na_total{cause=\"x=\\\"{y=\",queue=\"q\"} 3\n\
        # HELP b_seconds Times.\n# TYPE b_seconds histogram\nb_seconds_bucket{le=\"+Inf\"} 2\nb_seconds_sum 1.5\n";

    /// `NAME: CHANGE` of each breaking change of one released metric.
    fn changes(row: [&str; 4]) -> Vec<String> {
        let changes = compare(&[row.map(str::to_owned)], SCRAPE, "family(\"rare_total\")");
        changes.iter().map(|change| format!("{}: {}", change.name, change.change)).collect()
    }

    #[test]
    fn metric_may_gain_labels() {
        assert_eq!(changes(["a_total", "counter", "cause", "always"]), Vec::<String>::new());
        assert_eq!(changes(["b_seconds", "histogram", "-", "always"]), Vec::<String>::new());
        assert_eq!(changes(["rare_total", "counter", "-", "later"]), Vec::<String>::new());
        assert_eq!(labels("a_total{cause=\"x=\\\"{y=\",queue=\"q\"} 3"), ["cause", "queue"]);
    }

    #[test]
    fn metric_that_changed_is_reported() {
        for (row, change) in [
            (["c", "gauge", "-", "always"], "c: the metric is missing"),
            (["c", "gauge", "-", "later"], "c: the metric is missing"),
            (["a_total", "gauge", "-", "always"], "a_total: the type is counter now, and was gauge"),
            (["a_total", "counter", "cause,pool", "always"], "a_total: the label pool is missing"),
        ] {
            assert_eq!(changes(row), [change]);
        }
    }
}
