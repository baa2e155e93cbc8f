//! Pools, their signals, and the removal of workers, through the command line.

use muster_tests::{Cluster, Http, until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);

#[test]
fn worker_removal_requires_a_drain_and_can_be_repeated() {
    let mut cluster = Cluster::start(3, 2, &["--cpus", "2"]);
    // Every member answers, because the first address of a context need not be the leader's.
    for at in 0..3 {
        let address = cluster.member_address(at);
        let doc = cluster.cli.json(&["autoscale", "signals", "--address", &address]).unwrap();
        assert_eq!(doc["pools"], json!([]), "{doc}");
    }
    let ran = cluster.cli.run(&["autoscale", "signals"]);
    assert_eq!(ran.stdout.lines().count(), 1, "only the heading: {}", ran.stdout);
    assert!(ran.stderr.contains("no pool is configured"), "{}", ran.stderr);
    let ran = cluster.cli.run(&["autoscale", "signals", "--pool", "h100", "--output", "json"]);
    let error: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!((ran.code, error["error"]["code"].as_str()), (Some(1), Some("POOL_NOT_FOUND")));

    // A pool without a configuration is shown if a worker belongs to it.
    let pools = cluster.cli.json(&["pool", "list"]).unwrap();
    let pool = &pools["pools"][0];
    assert_eq!(
        (&pool["name"], &pool["configured"], &pool["workers"]),
        (&json!("default"), &json!(false), &json!(2))
    );
    let shown = cluster.cli.run(&["pool", "show", "default"]).ok();
    assert!(
        shown.contains("2 workers") && shown.contains("not in the configuration of a coordinator"),
        "{shown}"
    );
    let ran = cluster.cli.run(&["pool", "show", "h100"]);
    assert_eq!(ran.code, Some(1));
    assert!(ran.stderr.contains("no pool \"h100\"; existing pools: default"), "{}", ran.stderr);

    // Only a drained worker can be removed. With the same request id the removal can be repeated.
    let refused = cluster.cli.run(&["worker", "remove", "w1"]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("hint: muster worker drain w1"), "{}", refused.stderr);
    let _ = cluster.cli.run(&["worker", "drain", "w1"]).ok();
    until("an empty worker", WITHIN, || {
        let doc = cluster.cli.json(&["worker", "show", "w1"])?;
        (doc["state"] == "drained").then_some(()).ok_or(doc.to_string())
    });
    let id = cluster.cli.json(&["worker", "show", "w1"]).unwrap()["id"].to_string();
    cluster.kill_agent("w1");
    for _ in 0..2 {
        let removed = cluster.cli.json(&["worker", "remove", "w1", "--request-id", "gone"]).unwrap();
        assert_eq!(removed, json!({"worker": "w1"}));
    }
    let again = cluster.cli.run(&["worker", "remove", "w1"]);
    assert!(again.code == Some(1) && again.stderr.contains("no worker \"w1\""), "{}", again.stderr);
    let workers = cluster.cli.json(&["workers"]).unwrap();
    let names: Vec<&str> =
        workers["workers"].as_array().unwrap().iter().filter_map(|w| w["name"].as_str()).collect();
    assert_eq!(names, ["w2"], "worker {id} is removed: {workers}");
}

#[test]
fn autoscale_watch_prints_every_change() {
    let mut cluster = Cluster::start_configured(
        1,
        "[[pool]]\nname = \"spot\"\nmax = 2\ntemplate = { cpus = 2, memory = \"2GiB\" }\n",
    );
    let mut watch = cluster
        .cli
        .command(&["autoscale", "signals", "--watch", "--output", "json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (send, lines) = mpsc::channel();
    let out = BufReader::new(watch.stdout.take().unwrap());
    let reader = std::thread::spawn(move || out.lines().map_while(Result::ok).try_for_each(|l| send.send(l)));
    // Each line is a document.
    let wanted = || -> u64 {
        let line = lines.recv_timeout(WITHIN).expect("a line in time");
        let doc: serde_json::Value = serde_json::from_str(&line).expect("one document for each line");
        doc["pools"][0]["desired"].as_u64().expect("a number")
    };
    assert_eq!(wanted(), 0);
    let job = cluster.file("job.yaml", "name: waits\ntasks: {one: {run: sleep 600, resources: {cpus: 2}}}\n");
    let _ = cluster.submit(&job);
    while wanted() != 1 {}
    watch.kill().unwrap();
    watch.wait().unwrap();
    let _ = reader.join();
    // The machine joins. It does not matter who started it.
    cluster.add_worker("w1", &["--cpus", "2", "--pool", "spot"]);
    until("a worker of the pool", WITHIN, || {
        let pool = cluster.cli.json(&["pool", "show", "spot"])?;
        let is_there = pool["workers"] == json!(1) && pool["signal"]["current"] == json!(1);
        is_there.then_some(()).ok_or(pool.to_string())
    });
}

/// A pool without a driver, whose workers the test starts.
const GPU_POOL: &str = r#"
    [[pool]]
    name = "gpu"
    max = 8
    template = { cpus = 2, memory = "2GiB", gpus = "2xH100-80GB" }
"#;

fn join_gpu_pool(cluster: &mut Cluster, name: &str, gpus: &str) {
    let machine =
        ["--pool", "gpu", "--cpus", "2", "--memory", "2GiB", "--gpus", gpus, "--notice-sources", ""];
    cluster.add_worker(name, &machine);
}

/// The first signal of the pool for which `holds` is true.
fn signal_when(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until(what, WITHIN, || {
        let signal = cluster.cli.json(&["pool", "show", "gpu"])?["signal"].take();
        if holds(&signal) { Ok(signal) } else { Err(signal.to_string()) }
    })
}

#[test]
fn notice_for_a_gang_orders_one_machine_while_the_gang_saves() {
    let mut cluster = Cluster::start_configured(1, GPU_POOL);
    for name in ["w1", "w2", "w3"] {
        join_gpu_pool(&mut cluster, name, "2xH100-80GB");
    }
    cluster.wait_workers(3);
    let dir = cluster.dir.path().to_owned();
    let run = format!("trap '' TERM; touch {}/started.$RANK; sleep 600", dir.display());
    let task = json!({"run": run, "workers": 3, "resources": {"gpus": 2}, "checkpoint": {"grace": "90s"}});
    let _ = cluster.submit(&cluster.file("gang.json", &json!({"tasks": {"train": task}}).to_string()));
    until("all ranks", WITHIN, || {
        let has_started = (0..3).all(|rank| dir.join(format!("started.{rank}")).exists());
        has_started.then_some(()).ok_or_else(|| cluster.logs())
    });

    let _ = cluster.cli.run(&["worker", "notice", "w2", "--in", "2m"]).ok();

    let signal = signal_when(&cluster, "the notice", |signal| signal["current"] == 2);
    assert_eq!((&signal["desired"], &signal["use_ratio"]["waiting"]), (&json!(3), &json!(1)), "{signal}");
}

#[test]
fn pool_retry_orders_another_machine_after_a_small_one() {
    let mut cluster = Cluster::start_configured(1, GPU_POOL);
    let job =
        cluster.submit(&cluster.file("job.yaml", "tasks: {one: {run: 'true', resources: {gpus: 2}}}\n"));
    signal_when(&cluster, "the first order", |signal| signal["desired"] == 1);
    join_gpu_pool(&mut cluster, "w1", "1xH100-80GB");
    let way_out = ", or now with `muster pool retry gpu`";
    let signal =
        signal_when(&cluster, "the warning", |signal| signal["warnings"].to_string().contains(way_out));
    assert_eq!(signal["desired"], 1, "{signal}");
    let explained = cluster.cli.json(&["explain", &job.to_string()]).unwrap().to_string();
    assert!(
        explained.contains("1 GPU instead of 2; next try at ") && explained.contains(way_out),
        "{explained}"
    );

    assert_eq!(cluster.cli.json(&["pool", "retry", "gpu"]).unwrap()["changed"], 1);

    signal_when(&cluster, "the second order", |signal| signal["desired"] == 2);
    join_gpu_pool(&mut cluster, "w2", "2xH100-80GB");
    assert_eq!(cluster.finished(job, WITHIN)["state"], "succeeded");
    assert_eq!(cluster.cli.json(&["pool", "retry", "gpu"]).unwrap()["changed"], 0);
    let unknown = cluster.cli.run(&["pool", "retry", "h100"]);
    assert!(unknown.stderr.contains("no pool \"h100\"; existing pools: gpu"), "{}", unknown.stderr);
    until("the audit log", WITHIN, || {
        let audit = cluster.cli.json(&["audit", "list"])?.to_string();
        audit.contains("pool gpu").then_some(()).ok_or(audit)
    });
}

/// The program of the pool hangs.
#[test]
fn silent_driver_is_named_with_its_request_and_the_next_step() {
    let config = r#"
        [[pool]]
        name = "slow"
        max = 2
        template = { cpus = 8, memory = "8GiB" }
        driver = { kind = "exec", command = ["/bin/sh", "-c", "exec sleep 55"] }
    "#;
    let cluster = Cluster::start_configured(1, config);
    until("the warning of the pool", WITHIN, || {
        let listed = cluster.cli.run(&["pool", "list"]).stderr;
        let is_named = listed.contains("pool slow: the provider has not answered `describe` (since ")
            && listed.contains("hint: run the pool's program with the argument `describe`");
        is_named.then_some(()).ok_or(listed)
    });
}

/// The program of the pool never works, so no machine is ordered.
#[test]
fn failing_driver_is_named_to_users_and_in_metrics() {
    let config = r#"
        [[pool]]
        name = "gpu"
        max = 2
        template = { cpus = 8, memory = "8GiB" }
        driver = { kind = "exec", command = ["/bin/sh", "-c", "echo out of order >&2; exit 75"] }
    "#;
    let cluster = Cluster::start_configured(1, config);
    let text = "name: waits\ntasks: {one: {run: 'true', resources: {cpus: 8}}}\n";
    let job = cluster.submit(&cluster.file("job.yaml", text)).to_string();
    for command in [&["ps"][..], &["explain", &job]] {
        until("the error of the driver", WITHIN, || {
            let found = cluster.cli.json(command)?.to_string();
            let is_named = found.contains("pool gpu orders no machine now: the provider failed")
                && found.contains("out of order");
            is_named.then_some(()).ok_or(found)
        });
    }
    let bearer = format!("Bearer {}", cluster.user_token());
    let request = Http::new(&cluster.member_address(0), "GET", "/metrics");
    let metrics = request.header("authorization", &bearer).send().text();
    assert!(metrics.contains(r#"muster_pool_provider_up{pool="gpu"} 0"#), "{metrics}");
    assert!(metrics.contains(r#"muster_pool_failed_scale_outs{pool="gpu"} "#), "{metrics}");
}
