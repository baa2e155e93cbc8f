//! Results that no output declares, those of failures, and those beyond the limit of an output.

use muster_tests::Cluster;
use serde_json::Value;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Runs a job whose tasks have `$O` for their output directory. Returns its document.
fn finished(cluster: &Cluster, tasks: &str) -> Value {
    let job = format!("tasks:{}", tasks.replace("$O", "$MUSTER_OUTPUT_DIR"));
    cluster.finished(cluster.submit(&cluster.file("job.yaml", &job)), SOON)
}

/// The outputs of job 1. A rejected one ends with `!`.
fn outputs(cluster: &Cluster) -> Vec<String> {
    let listed = cluster.cli.json(&["artifact", "list", "1"]).unwrap();
    let name = |doc: &Value| {
        format!("{}{}", doc["id"].as_str().unwrap(), if doc["rejected"] == true { "!" } else { "" })
    };
    let mut names: Vec<String> = listed["artifacts"].as_array().unwrap().iter().map(name).collect();
    names.sort();
    names
}

fn downloaded(cluster: &Cluster, path: &str) -> String {
    let path = cluster.dir.path().join("job-1").join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn undeclared_results_are_stored_beside_the_declared_ones() {
    let cluster = Cluster::start(1, 2, &["--cpus", "4", "--notice-sources", ""]);
    let job = finished(
        &cluster,
        r"
  empty: {run: mkdir $O/empty}
  gang: {workers: 2, run: echo $MUSTER_RANK > $O/same}
  named: {run: echo 1 > $O/m; echo 2 > $O/case1.o, outputs: {output: {path: m}}}
  table: {run: mkdir r; echo 3 > r/metrics.jsonl, checkpoint: {dir: r}}
  huge: {run: truncate -s 6T $O/map; echo 4 > $O/small}",
    );
    assert_eq!(job["state"], "succeeded", "{job:#}");
    let expected = "gang.output gang.output-rank1 huge.output named.other-output named.output table.output";
    assert_eq!(outputs(&cluster).join(" ").replace("1.", ""), expected);
    let get = |args: &[&str]| {
        cluster.cli.run_in(cluster.dir.path(), &[], &[&["artifact", "get"], args].concat()).ok()
    };
    assert_eq!((get(&["1.named", "-"]), get(&["1.named"])), ("1\n".into(), "job-1/named/m\n".into()));
    get(&["1"]);
    let lineage = cluster.cli.json(&["lineage", "1.table.output"]).unwrap();
    assert_eq!(lineage["edges"][0]["from"], "1.table", "{lineage:#}");
    let files = [
        "gang/output-rank1/same",
        "named/other-output/case1.o",
        "table/output/r/metrics.jsonl",
        "huge/output/small",
    ];
    assert_eq!(files.map(|file| downloaded(&cluster, file)), ["1\n", "2\n", "3\n", "4\n"]);
    let shown = cluster.cli.run(&["show", "1"]).ok();
    assert!(shown.contains("beyond the limit") && shown.contains("(output/map)"), "{shown}");
}

#[test]
fn rejected_results_are_those_of_the_last_failure_and_feed_nothing() {
    let cluster = Cluster::start(1, 2, &["--cpus", "4", "--notice-sources", ""]);
    let written = cluster.dir.path().join("written");
    let tasks = r"
  typo:
    run: echo $MUSTER_ATTEMPT > m; echo log > $O/log; exit 3
    retry: {attempts: 2}
    outputs: {m: {path: m, publish: models}}
  reader: {run: 'true', inputs: {m: typo.m}}
  slow: {run: echo 1 > $O/m; sleep 600, timeout: 2s}
  huge: {run: echo 1 > m; truncate -s 6T map, outputs: {m: {path: m}, map: {path: map}}}
  saves: {run: mkdir r; truncate -s 6T r/map; exit 1, checkpoint: {dir: r}}
  gang:
    workers: 2
    run: |
      echo $MUSTER_RANK > $O/m
      if test $MUSTER_RANK = 0; then touch WRITTEN; sleep 600; fi
      until test -e WRITTEN; do sleep 0.05; done
      exit 1";
    let job = finished(&cluster, &tasks.replace("WRITTEN", written.to_str().unwrap()));
    let expected = "gang.output! gang.output-rank1! huge.m! slow.output! typo.m! typo.output!";
    assert_eq!(outputs(&cluster).join(" ").replace("1.", ""), expected, "{job:#}");
    assert_eq!(cluster.cli.run(&["artifact", "get", "1.typo.m", "-"]).ok(), "2\n");
    assert_eq!(job["tasks"][1]["state"], "skipped", "{job:#}");
    assert_ne!(cluster.cli.run(&["artifact", "show", "models"]).code, Some(0));
    let [huge, saves] = [3, 4].map(|task: usize| &job["tasks"][task]["attempts"][0]);
    assert!(huge["cause"].as_str().unwrap().contains("exceeds the limit"), "{huge:#}");
    assert_eq!(huge["kept"][0]["files"], "workdir/map", "{huge:#}");
    assert!(saves["kept"][0]["reason"].as_str().unwrap().contains("the limit for a file"), "{saves:#}");
}

#[test]
fn rejected_results_keep_the_name_of_their_attempt_after_a_rerun() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let tasks = "\n  t: {run: echo $MUSTER_ATTEMPT > m; test $MUSTER_ATTEMPT = 2, outputs: {m: {path: m}}}";
    assert_eq!(finished(&cluster, tasks)["state"], "failed");
    let _ = cluster.cli.run(&["rerun", "1", "--failed"]).ok();
    let _ = cluster.cli.run(&["wait", "1"]).ok();
    let get = |name: &str| cluster.cli.run(&["artifact", "get", name, "-"]);
    assert_eq!([get("1.t#1.m").ok(), get("1.t.m").ok()], ["1\n", "2\n"]);
    assert_ne!(get("1.t#2.m").code, Some(0));
    let shown = cluster.cli.run(&["show", "1"]).ok();
    assert!(shown.contains("muster artifact get '1.t#1.m'"), "{shown}");
}
