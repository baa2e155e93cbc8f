//! Servers and clients that misbehave: the state is clear, the old revision goes on, and limits hold.

use crate::services::serving::{
    Gateway, LIMIT, WORKER, begin_deployment, deploy, flag, rolled_back, serving_web, wait_service,
    wait_settled,
};
use muster_tests::{Cluster, skip, until};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::io::{Read, Write};
use std::net::TcpStream;

/// The reason why a second revision with these arguments is rolled back, under load.
fn refused(args: &str) -> String {
    let (cluster, gateway) = serving_web(1, "");
    let load = gateway.load("/web/", 2);
    let health = "health: {path: /health, every: 200ms, start: 2s}";
    let reason =
        rolled_back(&cluster, begin_deployment(&cluster, "web", args, health, "deploy: {deadline: 1m}"));
    wait_settled(&cluster, 1, 1);
    assert_eq!(load.end_without_failures().into_keys().collect::<Vec<_>>(), ["v1"]);
    reason
}

#[test]
fn service_that_is_never_healthy_is_rolled_back() {
    let reason = refused("v2 --healthy-if /nonexistent");
    assert!(reason.contains("GET /health answered 503"), "{reason}");
}

#[test]
fn service_on_another_port_is_rolled_back() {
    let reason = refused("v2 --other-port");
    assert!(reason.contains("the process listens on port"), "{reason}");
}

#[test]
fn service_canary_without_traffic_is_not_promoted() {
    let (cluster, gateway) = serving_web(1, "");
    let task = "deploy: {deadline: 5s, canary: {weight: 50, for: 1s, stop_if: 'error_rate > 0.01'}}";

    let reason = rolled_back(&cluster, begin_deployment(&cluster, "web", "v2", "", task));

    assert!(reason.contains("requests"), "{reason}");
    wait_settled(&cluster, 1, 1);
    gateway.wait_answer("/web/", "v1");
}

#[test]
fn service_that_ignores_sigterm_is_killed_after_its_grace() {
    let (cluster, gateway) = serving_web(1, "");
    deploy(&cluster, "web", "v2 --ignore-sigterm", "", "checkpoint: {grace: 1s}");
    wait_settled(&cluster, 2, 1);
    let process = format!("/proc/{}", gateway.get("/web/pid").text());

    deploy(&cluster, "web", "v3", "", "");

    wait_settled(&cluster, 3, 1);
    assert!(!std::path::Path::new(&process).exists(), "{process}");
}

#[test]
fn service_that_leaks_memory_is_replaced() {
    let cluster = Cluster::start(1, 1, WORKER);
    let gateway = Gateway::start(&cluster, &[]);
    let args = format!("v1 --leak-if {}", flag(&cluster, "leak"));
    deploy(&cluster, "web", &args, "replicas: 2", "resources: {memory: 100MiB}");
    gateway.wait_answer("/web/", "v1");
    let load = gateway.load("/web/", 2);

    cluster.file("leak", "");

    let doc = wait_service(&cluster, "web", "the failure", |doc| doc["service"]["last_failure"].is_object());
    assert!(doc["service"]["last_failure"]["cause"].to_string().contains("memory"), "{doc}");
    wait_settled(&cluster, 1, 2);
    load.end_without_failures();
}

#[test]
fn service_request_with_a_body_that_never_ends_is_refused() {
    let (_cluster, gateway) = serving_web(1, "max_body: 1MiB, timeout: 1s");
    let begin = || {
        let mut stream = TcpStream::connect(&gateway.address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream
            .write_all(b"POST /web/ HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n")
            .unwrap();
        stream
    };
    let status = |mut stream: &TcpStream| {
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        String::from_utf8_lossy(&start[9..]).into_owned()
    };
    let (silent, endless) = (begin(), begin());
    let chunk = format!("10000\r\n{}\r\n", "x".repeat(0x10000));

    std::thread::scope(|scope| {
        // The gateway drops the rest for a few seconds, and then has to close the connection.
        scope.spawn(|| {
            let begun = std::time::Instant::now();
            while (&endless).write_all(chunk.as_bytes()).is_ok() {
                assert!(begun.elapsed() < LIMIT, "the connection stays open");
            }
        });
        assert_eq!(status(&endless), "413");
    });

    assert_eq!(status(&silent), "408");
    assert_eq!(gateway.get("/web/").text(), "v1");
}

#[test]
fn service_answers_beside_10000_idle_connections() {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    if most < 20_000 {
        skip(format!("the limit of open files is {most}"));
        return;
    }
    setrlimit(Resource::RLIMIT_NOFILE, most.min(1 << 20), most).unwrap();
    let (_cluster, gateway) = serving_web(1, "");
    let load = gateway.load("/web/", 2);
    load.wait_more(10);
    let resident_kib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", gateway.process.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap()
    };
    let before = resident_kib();

    let idle: Vec<TcpStream> = (0..10_000).map(|_| TcpStream::connect(&gateway.address).unwrap()).collect();

    assert_eq!(gateway.get("/web/").text(), "v1");
    let more = resident_kib().saturating_sub(before);
    assert!(more < 300_000, "the connections take {more} KiB");
    load.end_without_failures();
    drop(idle);
    until("closed connections", LIMIT, || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", gateway.process.id())).unwrap().count();
        (open < 200).then_some(()).ok_or(open)
    });
}
