//! Limits for clients: a flood of calls, and clients that are slow or idle, cost only themselves. Every client
//! is a thread or a connection of the test, and their number and time are bounded.

use muster_tests::{Cli, Cluster, Http, until};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Starts a cluster with these limits, and a worker that runs job 1.
fn busy(limits: &str, run: &str) -> Cluster {
    let mut cluster = Cluster::start_configured(1, &format!("[limits]\n{limits}"));
    cluster.add_worker("w1", &["--cpus", "2", "--notice-sources", ""]);
    cluster.wait_workers(1);
    let job = cluster.submit(&cluster.file("long.yaml", &format!("tasks: {{t: {{run: '{run}'}}}}\n")));
    assert_eq!(job, 1);
    until("the running task", SOON, || {
        let doc = cluster.cli.json(&["show", "1"])?;
        (doc["counts"]["running"] == 1).then_some(()).ok_or_else(|| doc.to_string() + &cluster.logs())
    });
    cluster
}

/// Fails if the worker was lost, or its task started again.
fn kept_lease(cluster: &Cluster) {
    let events = cluster.cli.json(&["events"]).expect("the events");
    let lost = events["events"].as_array().into_iter().flatten().any(|event| event["kind"] == "worker_lost");
    assert!(!lost, "{events}");
    let doc = cluster.cli.json(&["show", "1"]).expect("the job");
    let attempts = doc["tasks"][0]["attempts"].as_array().map(Vec::len);
    assert_eq!((&doc["counts"]["running"], attempts), (&1.into(), Some(1)), "{doc}");
}

fn call(cluster: &Cluster, path: &str) -> Http {
    let bearer = format!("Bearer {}", cluster.user_token());
    Http::new(&cluster.member_address(0), "GET", path).header("authorization", &bearer)
}

/// The value of a metric with the limit that was reached.
fn reached(cluster: &Cluster, limit: &str) -> u64 {
    let metrics = call(cluster, "/metrics").send().text();
    let name = format!("muster_client_limits_reached_total{{limit=\"{limit}\"}} ");
    let line = metrics.lines().find_map(|line| line.strip_prefix(name.as_str()));
    line.and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("{limit}: {metrics}"))
}

#[test]
fn flood_of_one_user_delays_neither_leases_nor_other_users() {
    let cluster = busy("rate = 100\ncalls = 8\n", "exec sleep 600");
    let token = cluster.cli.run(&["token", "create", "--user", "bob", "--role", "submitter"]).ok();
    let bob = Cli { config_dir: cluster.dir.path().join("bob") };
    std::fs::create_dir(&bob.config_dir).unwrap();
    let address = cluster.member_address(0);
    let context =
        format!("current = \"c\"\n[contexts.c]\naddresses = [\"{address}\"]\ntoken = \"{}\"\n", token.trim());
    std::fs::write(bob.config_dir.join("contexts.toml"), context).unwrap();
    let job = cluster.file("short.yaml", "tasks: {t: {run: \"true\"}}\n");

    let flood = call(&cluster, "/v1/jobs");
    let refused: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..16)
            .map(|_| {
                scope.spawn(|| {
                    let answers = (0..100).map(|_| flood.send());
                    let refused = answers.filter(|answer| match answer.status {
                        200 => false,
                        _ => {
                            assert_eq!(answer.problem(), (429, "TOO_MANY_CALLS".to_owned()));
                            assert!(answer.header("retry-after").parse::<u64>().is_ok_and(|after| after > 0));
                            true
                        }
                    });
                    refused.count()
                })
            })
            .collect();
        for _ in 0..10 {
            let _ = bob.run(&["submit", &job]).ok();
        }
        // The user of the flood is slowed down, but `muster` repeats its call.
        let _ = cluster.cli.run(&["ps"]).ok();
        threads.into_iter().map(|thread| thread.join().expect("the answers")).sum()
    });
    assert!(refused > 0);
    kept_lease(&cluster);
    assert!(reached(&cluster, "calls") >= refused as u64);
    let lines =
        cluster.member_log(0).lines().filter(|line| line.contains("a client reached a limit")).count();
    assert!((1..=3).contains(&lines), "one for each user and minute:{}", cluster.logs());
}

/// Whether the member has not closed this connection.
fn is_open(mut connection: &TcpStream) -> bool {
    matches!(connection.read(&mut [0; 64]), Err(error) if error.kind() == ErrorKind::WouldBlock)
}

#[test]
fn silent_connections_leave_room_for_a_worker_and_are_closed() {
    let mut cluster = busy("connections = 32\n", "exec sleep 600");
    let address = cluster.member_address(0);
    until("the end of earlier connections", SOON, || {
        let metrics = call(&cluster, "/metrics").send().text();
        metrics.contains("\nmuster_client_connections 1\n").then_some(()).ok_or(metrics)
    });
    let connect = || {
        let connection = TcpStream::connect(&address).expect("connect");
        connection.set_nonblocking(true).expect("a socket");
        connection
    };
    let silent: Vec<TcpStream> = (0..48).map(|_| connect()).collect();
    let open = || silent.iter().filter(|connection| is_open(connection)).count();
    until("the end of the connections beyond the limit", SOON, || {
        let open = open();
        (open <= 32).then_some(()).ok_or(open)
    });
    // The place of an earlier call may have become free since then.
    let _last = connect();
    assert_eq!(Http::new(&address, "GET", "/v1/jobs").send().problem(), (429, "TOO_MANY_CALLS".to_owned()));
    // Supervisors and Prometheus still get answers.
    assert_eq!(Http::new(&address, "GET", "/healthz").send().text(), "ok\n");
    assert!(reached(&cluster, "connections") > 0);
    // The worker needs a new connection before its lease is over.
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    until("the end of all silent connections", SOON, || {
        let open = open();
        (open == 0).then_some(()).ok_or(open)
    });
    kept_lease(&cluster);
}

#[test]
fn preflight_on_a_path_for_workers_stays_a_connection_of_a_client() {
    let cluster = Cluster::start_configured(1, "[coordinator]\ncors_origins = [\"https://ui.example\"]\n");
    let mut connection = TcpStream::connect(cluster.member_address(0)).expect("connect");
    connection.set_read_timeout(Some(SOON)).expect("a socket");
    let preflight = "OPTIONS /muster.worker.v1.None/Call HTTP/1.1\r\nhost: muster\r\n\
        origin: https://ui.example\r\naccess-control-request-method: POST\r\n\r\n";
    connection.write_all(preflight.as_bytes()).expect("sent");
    let mut status = [0; 12];
    connection.read_exact(&mut status).expect("an answer");
    assert_eq!(&status, b"HTTP/1.1 204");
    until("this connection and that for the metrics", SOON, || {
        let metrics = call(&cluster, "/metrics").send().text();
        metrics.contains("\nmuster_client_connections 2\n").then_some(()).ok_or(metrics)
    });
}

#[test]
fn idle_connections_and_unread_answers_end() {
    // More than all buffers between the worker and a client that does not read.
    let run = "yes | head -c 20000000; exec sleep 600";
    let cluster = busy("idle = \"10s\"\n", run);
    until("the output", SOON, || {
        let logs = cluster.cli.run(&["logs", "1", "--tail", "1"]);
        (logs.stdout == "y\n").then_some(()).ok_or(logs)
    });
    let _unread = call(&cluster, "/v1/jobs/1/logs?stream=stdout").begin();
    let mut idle = TcpStream::connect(cluster.member_address(0)).expect("connect");
    idle.set_read_timeout(Some(SOON)).expect("a socket");
    idle.write_all(b"GET /healthz HTTP/1.1\r\nhost: muster\r\n\r\n").expect("sent");
    let mut answer = Vec::new();
    idle.read_to_end(&mut answer).expect("the member closes the connection");
    assert!(answer.starts_with(b"HTTP/1.1 200 OK"), "{}", String::from_utf8_lossy(&answer));
    until("the end of the unread answer", SOON, || match reached(&cluster, "unread_answer") {
        0 => Err(cluster.logs()),
        _ => Ok(()),
    });
    kept_lease(&cluster);
}
