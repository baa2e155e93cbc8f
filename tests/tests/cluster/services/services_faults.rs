//! Services under load while replicas, machines and members fail, and while the load changes.

use crate::services::serving::{
    Gateway, LIMIT, WORKER, begin_deployment, deploy, flag, replicas, serving_web, wait_service, wait_settled,
};
use muster_tests::{Cluster, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

#[test]
fn service_replica_that_is_killed_loses_no_request() {
    let (cluster, gateway) = serving_web(1, "replicas: 2");
    let load = gateway.load("/web/", 4);
    load.wait_more(200);
    let victim = gateway.get("/web/pid");

    kill(Pid::from_raw(victim.text().parse().unwrap()), Signal::SIGKILL).unwrap();

    wait_service(&cluster, "web", "the failure", |doc| doc["service"]["last_failure"].is_object());
    wait_settled(&cluster, 1, 2);
    load.end_without_failures();
}

#[test]
fn service_replica_on_a_preempted_machine_serves_until_its_replacement_is_ready() {
    let cluster = Cluster::start(1, 2, WORKER);
    let gateway = Gateway::start(&cluster, &[]);
    let healthy = flag(&cluster, "healthy");
    let files = ["w1", "w2"].map(|worker| cluster.file(&format!("healthy-{worker}"), ""));
    deploy(&cluster, "web", &format!("v1 --healthy-if {healthy}-$MUSTER_WORKER"), "drain: 5s", "");
    gateway.wait_answer("/web/", "v1");
    let old = replicas(&wait_settled(&cluster, 1, 1))[0].clone();
    let other = &files[usize::from(old["worker"] == "w1")];
    std::fs::remove_file(other).unwrap();
    let load = gateway.load("/web/", 4);

    let _ = cluster.cli.run(&["worker", "notice", old["worker"].as_str().unwrap(), "--in", "10m"]).ok();

    wait_service(
        &cluster,
        "web",
        "a replacement that starts",
        |doc| matches!(replicas(doc), [old, new] if old["state"] == "ready" && new["state"] == "starting"),
    );
    load.wait_more(200);
    std::fs::write(other, "").unwrap();
    wait_service(
        &cluster,
        "web",
        "only the replacement",
        |doc| matches!(replicas(doc), [new] if new["state"] == "ready" && new["worker"] != old["worker"]),
    );
    load.end_without_failures();
}

#[test]
fn service_loses_no_request_without_a_leader_or_a_majority() {
    let (mut cluster, gateway) = serving_web(3, "replicas: 2");
    let load = gateway.load("/web/", 4);

    // 1. The next leader finishes a rollout.
    let job = begin_deployment(&cluster, "web", "v2", "replicas: 2", "");
    let (first, _) = cluster.leader();
    cluster.kill_member(first);
    assert_eq!(cluster.finished(job, LIMIT)["state"], "succeeded");
    let before = wait_settled(&cluster, 2, 2);

    // 2. Without a majority, the gateway goes on, and a new one gets the endpoints.
    let (second, _) = cluster.leader();
    cluster.kill_member(second);
    assert_eq!(cluster.cli.run(&["cluster", "status"]).code, Some(3));
    Gateway::start(&cluster, &[]).wait_answer("/web/", "v2");
    load.wait_more(200);

    cluster.restart_member(first);
    cluster.restart_member(second);
    let _ = cluster.leader();
    assert_eq!(replicas(&wait_settled(&cluster, 2, 2)), replicas(&before));
    load.end_without_failures();
}

#[test]
fn service_scales_to_zero_and_back_with_a_held_request() {
    let (cluster, gateway) =
        serving_web(1, "replicas: {min: 0, max: 3}, scale: {in_flight: 2, down_after: 1s}");
    wait_settled(&cluster, 1, 0);

    let answer = gateway.request("POST", "/web/").send();

    assert_eq!((answer.status, answer.text().as_str()), (200, "v1"));
    wait_service(&cluster, "web", "a cold start", |doc| doc["service"]["cold_start_ms"].as_u64() > Some(0));
}

#[test]
fn service_scales_with_its_load_and_preempts_training() {
    let cluster = Cluster::start(1, 1, &[WORKER, &["--gpus", "2xH100-80GB"]].concat());
    let gateway = Gateway::start(&cluster, &[]);
    let service = "replicas: {min: 1, max: 2}, scale: {in_flight: 2, down_after: 1s}";
    deploy(&cluster, "web", "v1 --delay 0.05", service, "resources: {gpus: 1}");
    gateway.wait_answer("/web/", "v1");
    let train = "name: train\npriority: 40\ntasks: {t: {run: 'exec sleep 900', resources: {gpus: 1}}}\n";
    let train = cluster.submit(&cluster.file("train.yaml", train)).to_string();
    let wait_training = |number: u64| {
        until(&format!("attempt {number} of the training"), LIMIT, || {
            let doc = cluster.cli.json(&["show", &train])?;
            let mut attempts = doc["tasks"][0]["attempts"].as_array().into_iter().flatten();
            let runs = attempts.any(|attempt| attempt["number"] == number && attempt["state"] == "running");
            runs.then_some(()).ok_or(doc.to_string())
        });
    };
    wait_training(1);

    let load = gateway.load("/web/", 8);
    wait_settled(&cluster, 1, 2);
    let counts = load.end();

    assert!(counts.failures.is_empty(), "{counts:?}");
    wait_settled(&cluster, 1, 1);
    wait_training(2);
}
