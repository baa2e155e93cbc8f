//! Rollouts under load. The client never repeats a request, and none fails.

use crate::services::serving::{
    LIMIT, begin_deployment, deploy, flag, replicas, rolled_back, serving_web, wait_file, wait_service,
    wait_settled,
};
use muster_tests::until;

#[test]
fn service_rolling_rollout_loses_no_request() {
    let (cluster, gateway) = serving_web(1, "replicas: 2");
    let load = gateway.load("/web/", 4);
    load.wait_more(50);

    deploy(&cluster, "web", "v2", "replicas: 2", "");

    let doc = wait_settled(&cluster, 2, 2);
    assert_ne!(replicas(&doc)[0]["worker"], replicas(&doc)[1]["worker"], "replicas are spread: {doc}");
    assert_eq!(load.end_without_failures().into_keys().collect::<Vec<_>>(), ["v1", "v2"]);
}

#[test]
fn service_blue_green_rollout_waits_for_approval_and_all_replicas() {
    let (cluster, gateway) = serving_web(1, "replicas: 2");
    let load = gateway.load("/web/", 4);
    // Only the replica on w1 is healthy at first.
    let healthy = flag(&cluster, "healthy");
    cluster.file("healthy-w1", "");
    let args = format!("v2 --healthy-if {healthy}-$MUSTER_WORKER");
    let task = "approve: {by: [operator]}, deploy: {strategy: blue_green}";
    let job = begin_deployment(&cluster, "web", &args, "replicas: 2", task);
    until("a task that waits for approval", LIMIT, || {
        let waiting = cluster.cli.run(&["approve", "--list"]).stdout;
        waiting.contains(&format!("{job}.serve")).then_some(()).ok_or(waiting)
    });
    assert_eq!(wait_settled(&cluster, 1, 2)["revisions"].as_array().map(Vec::len), Some(1));

    let _ = cluster.cli.run(&["approve", &job.to_string()]).ok();
    wait_service(&cluster, "web", "one new replica", |doc| doc["service"]["rollout"]["ready"] == 1);
    load.wait_more(200);
    assert!(!load.counts().answers.contains_key("v2"), "{:?}", load.counts());
    cluster.file("healthy-w2", "");

    assert_eq!(cluster.finished(job, LIMIT)["state"], "succeeded");
    wait_settled(&cluster, 2, 2);
    assert_eq!(load.end_without_failures().into_keys().collect::<Vec<_>>(), ["v1", "v2"]);
}

#[test]
fn service_canary_that_is_slow_or_fails_is_stopped() {
    let (cluster, gateway) = serving_web(1, "");
    let load = gateway.load("/web/", 8);
    let canary = "deploy: {canary: {weight: 30, for: 10m, stop_if: 'errors > 0 || p50 > 3 * baseline.p50'}}";

    let [slow, broken] = ["v2 --delay 0.2", "v3 --fail"]
        .map(|args| rolled_back(&cluster, begin_deployment(&cluster, "web", args, "", canary)));

    assert!(slow.contains("errors = 0") && !broken.contains("errors = 0"), "{slow}\n{broken}");
    wait_settled(&cluster, 1, 1);
    assert_eq!(load.end_without_failures().into_keys().collect::<Vec<_>>(), ["v1", "v2"]);
}

#[test]
fn service_shadow_that_fails_is_stopped_and_no_client_sees_it() {
    let (cluster, gateway) = serving_web(1, "");
    let load = gateway.load("/web/", 4);
    let shadow = "deploy: {shadow: {for: 10m, stop_if: 'error_rate > 0.01'}}";

    let reason = rolled_back(&cluster, begin_deployment(&cluster, "web", "v2 --fail", "", shadow));

    assert!(reason.contains("error_rate"), "{reason}");
    wait_settled(&cluster, 1, 1);
    assert_eq!(load.end_without_failures().into_keys().collect::<Vec<_>>(), ["v1"]);
}

#[test]
fn service_drain_cuts_no_slow_request_and_no_stream() {
    let (cluster, gateway) = serving_web(1, "drain: 5m");
    let (slow, stream) = (flag(&cluster, "slow"), flag(&cluster, "stream"));
    let open = [("slow", &slow), ("stream", &stream)].map(|(path, file)| {
        let answer = gateway.request("POST", &format!("/web/{path}?until={file}")).begin();
        wait_file(&format!("{file}.begun"));
        answer
    });

    begin_deployment(&cluster, "web", "v2", "", "");
    wait_service(&cluster, "web", "a draining replica", |doc| replicas(doc)[0]["state"] == "draining");
    // The server would end at SIGTERM. A whole rollout takes longer than the shortest drain.
    deploy(&cluster, "web", "v3", "", "");
    gateway.wait_answer("/web/", "v3");
    wait_service(&cluster, "web", "the end of revision 2", |doc| {
        replicas(doc).iter().all(|r| r["revision"] != 2)
    });
    cluster.file("slow", "");
    cluster.file("stream", "");

    let [slow, stream] = open.map(muster_tests::Unread::read);
    assert_eq!((slow.status, slow.text().as_str()), (200, "v1"));
    assert!(stream.text().starts_with("data: v1\n\n") && stream.text().ends_with("data: end\n\n"));
    wait_settled(&cluster, 3, 1);
}

#[test]
fn service_that_fails_its_requests_is_rolled_back_without_stop_if() {
    let (cluster, gateway) = serving_web(1, "");
    let load = gateway.load("/web/", 4);

    for task in ["deploy: {canary: {weight: 30, for: 10m}}", "deploy: {settle: 10m}"] {
        let reason = rolled_back(&cluster, begin_deployment(&cluster, "web", "v2 --fail", "", task));
        assert!(reason.contains("clearly more errors"), "{reason}");
        wait_settled(&cluster, 1, 1);
    }

    load.end();
}

#[test]
fn service_whose_server_runs_in_the_background_replaces_nothing() {
    let (cluster, gateway) = serving_web(1, "");

    let job = begin_deployment(&cluster, "web", "v2 & sleep 1", "", "deploy: {settle: 10m}");

    let reason = rolled_back(&cluster, job);
    assert!(reason.contains("stay in the foreground"), "{reason}");
    assert_eq!(replicas(&wait_settled(&cluster, 1, 1))[0]["job"], 2, "the first replica has stayed");
    gateway.wait_answer("/web/", "v1");
    let listed = cluster.cli.run(&["ps"]).stdout;
    assert!(listed.contains("web-r1") && !listed.contains("web-r2"), "{listed}");
    assert!(cluster.cli.run(&["service", "show", "web"]).stdout.contains("foreground"));
    assert!(
        cluster.cli.run(&["service", "rollout", "web", "--promote"]).stderr.contains("no canary to promote")
    );
}
