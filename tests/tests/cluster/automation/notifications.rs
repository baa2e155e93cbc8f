//! Notifications, approvals, the stream of events, service levels and OpenLineage. All receivers are servers
//! of this test on loopback.

use muster_tests::process::in_checkout;
use muster_tests::{Cluster, Http, until};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
/// Prints the signature of Standard Webhooks for a secret and a text.
const SIGN: &str = "import base64 as b, hmac, sys; key = b.b64decode(sys.argv[1][6:]); \
    print('v1,' + b.b64encode(hmac.digest(key, sys.argv[2].encode(), 'sha256')).decode())";

/// A request, or a mail.
#[derive(Debug, Clone, Default)]
struct Received {
    path: String,
    headers: BTreeMap<String, String>,
    body: String,
}

impl Received {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

/// A server that keeps what it has accepted.
struct Receiver {
    address: String,
    status: Arc<AtomicU16>,
    accepted: Arc<Mutex<Vec<Received>>>,
}

impl Receiver {
    fn start(status: u16, talk: fn(&mut BufReader<TcpStream>, u16) -> Option<Received>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let (status, accepted) = (Arc::new(AtomicU16::new(status)), Arc::new(Mutex::new(Vec::new())));
        let receiver = Self { address, status: status.clone(), accepted: accepted.clone() };
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let received = talk(&mut BufReader::new(stream), status.load(Ordering::SeqCst));
                accepted.lock().expect("a lock").extend(received);
            }
        });
        receiver
    }

    /// Waits until `count` requests for a path were accepted.
    fn wait(&self, path: &str, count: usize) -> Vec<Received> {
        until(path, SOON, || {
            let all = self.accepted.lock().expect("a lock").clone();
            let found: Vec<Received> = all.into_iter().filter(|one| one.path == path).collect();
            if found.len() >= count { Ok(found) } else { Err(found) }
        })
    }
}

fn line(reader: &mut impl BufRead) -> Option<String> {
    let mut line = String::new();
    (reader.read_line(&mut line).ok()? > 0).then(|| line.trim_end().to_owned())
}

fn http(stream: &mut BufReader<TcpStream>, status: u16) -> Option<Received> {
    let path = line(stream)?.split(' ').nth(1)?.to_owned();
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = line(stream)?.split_once(": ") {
        headers.insert(name.to_owned(), value.to_owned());
    }
    let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
    stream.read_exact(&mut body).ok()?;
    let answer =
        format!("HTTP/1.1 {status} X\r\nlocation: /moved\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    stream.get_mut().write_all(answer.as_bytes()).ok()?;
    (status == 200).then(|| Received { path, headers, body: String::from_utf8_lossy(&body).into_owned() })
}

/// The path of a mail is its recipient.
fn smtp(stream: &mut BufReader<TcpStream>, _: u16) -> Option<Received> {
    let (mut mail, mut answer) = (Received::default(), "220 test");
    loop {
        stream.get_mut().write_all(format!("{answer}\r\n").as_bytes()).ok()?;
        let command = line(stream)?;
        if answer.starts_with("354") {
            let rest = std::iter::from_fn(|| line(stream)).take_while(|line| line != ".");
            mail.body = std::iter::once(command.clone()).chain(rest).collect::<Vec<_>>().join("\n");
        } else if let Some(to) = command.strip_prefix("RCPT TO:") {
            mail.path = to.trim_matches(['<', '>']).to_owned();
        } else if command == "QUIT" {
            return Some(mail);
        }
        answer = if command == "DATA" { "354 go on" } else { "250 ok" };
    }
}

fn start(members: usize, config: &str) -> Cluster {
    let mut cluster = Cluster::start_configured(members, config);
    cluster.add_worker("w1", &["--cpus", "4", "--notice-sources", ""]);
    cluster.wait_workers(1);
    // This fails until the cluster has its version.
    until("the version", SOON, || cluster.cli.json(&["notify", "retry"]));
    cluster
}

/// The IDs and the kinds of the first job events in the stream of a member.
fn streamed(cluster: &Cluster, member: usize, token: &str, last: &str, count: usize) -> Vec<(String, Value)> {
    let mut stream = TcpStream::connect(cluster.member_address(member)).expect("a connection");
    stream.set_read_timeout(Some(SOON)).expect("a timeout");
    let head = format!("authorization: Bearer {token}\r\naccept: text/event-stream\r\nlast-event-id: {last}");
    stream.write_all(format!("GET /v1/events HTTP/1.0\r\n{head}\r\n\r\n").as_bytes()).expect("sent");
    let (mut reader, mut id, mut found) = (BufReader::new(stream), String::new(), Vec::new());
    while found.len() < count {
        let next = line(&mut reader).expect("more events");
        if let Some(new) = next.strip_prefix("id: ") {
            id = new.to_owned();
        } else if next == "event: job" {
            let data = line(&mut reader).expect("its data");
            found.push((id.clone(), serde_json::from_str(&data["data: ".len()..]).expect("JSON")));
        }
    }
    found
}

#[test]
fn notify_survives_a_dead_receiver_and_the_death_of_the_leader() {
    let (good, dead, moved) =
        (Receiver::start(200, http), Receiver::start(503, http), Receiver::start(302, http));
    let (mail, dir) = (Receiver::start(0, smtp), tempfile::tempdir().expect("a directory"));
    let (program, kept) = (dir.path().join("keep"), dir.path().join("kept"));
    std::fs::write(&program, format!("#!/bin/sh\ncat >> {}\n", kept.display())).expect("written");
    std::fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).expect("a mode");
    let smtp = format!("smtp_server = '{}'\nsmtp_tls = 'none'\nmail_from = 'm@example.org'", mail.address);
    let config = format!("[notify]\nallow_loopback = true\nprograms = {{ keep = {program:?} }}\n{smtp}\n");
    let mut cluster = start(3, &config);
    let cli = cluster.cli.clone();

    // 1. Each kind of receiver gets its events, although one is dead.
    let slack = format!("http://{}/slack", good.address);
    let _ = cli
        .run(&["notify", "set", "team", "--queue", "default", "--slack", &slack, "--events", "failed"])
        .ok();
    let text = format!(
        "name: fit\nnotify:\n- webhook: http://{}/t0ken\n- webhook: http://{}/t0ken\n\
         - {{webhook: 'http://{}/t0ken', events: failed}}\n- {{email: ann@example.org, events: failed}}\n\
         - {{program: keep, events: failed}}\ntasks: {{a: {{run: 'env; exit 3'}}}}\n",
        dead.address, good.address, moved.address
    );
    let job = cluster.submit(&cluster.file("fit.yaml", &text));
    let failed = good.wait("/t0ken", 2).remove(1);
    assert_eq!(
        (&failed.json()["type"], &failed.json()["data"]["exit_code"]),
        (&"muster.job.failed".into(), &3.into())
    );
    let signed =
        format!("{}.{}.{}", failed.headers["webhook-id"], failed.headers["webhook-timestamp"], failed.body);
    let secret = cli.run(&["notify", "secret"]).ok();
    let expected =
        Command::new("python3").args(["-c", SIGN, secret.trim(), &signed]).output().expect("Python");
    assert_eq!(failed.headers["webhook-signature"], String::from_utf8_lossy(&expected.stdout).trim());
    assert!(good.wait("/slack", 1)[0].body.contains("job 1 (fit) failed in task a: exited with code 3"));
    assert!(mail.wait("ann@example.org", 1)[0].body.contains("Subject: [Muster] job 1 (fit): failed"));
    until("the program", SOON, || {
        std::fs::read_to_string(&kept).ok().filter(|text| text.contains("muster.job.failed")).ok_or(())
    });

    // 2. Failures are visible, and tokens are not.
    let listed = until("both failures", SOON, || {
        let text = cli.json(&["notify", "deliveries"])?.to_string();
        if text.contains("503") && text.contains("redirects are not followed") { Ok(text) } else { Err(text) }
    });
    let (logs, shown) =
        (cli.run(&["logs", &job.to_string()]).stdout, cli.run(&["show", "1", "-o", "json"]).stdout);
    assert!([listed, logs, shown, cluster.logs()].iter().all(|text| !text.contains("t0ken")));

    // 3. The next leader delivers what is left, and a stream continues on another member.
    let (leader, _) = cluster.leader();
    let before = streamed(&cluster, leader, &cluster.user_token(), "0", 1).remove(0);
    cluster.kill_member(leader);
    dead.status.store(200, Ordering::SeqCst);
    let late: Vec<Value> =
        dead.wait("/t0ken", 2).iter().map(|one| one.json()["data"]["kind"].clone()).collect();
    assert_eq!(late, ["started", "failed"]);
    let after = streamed(&cluster, (leader + 1) % 3, &cluster.user_token(), &before.0, 2);
    assert_eq!(
        [&before.1["kind"], &after[0].1["kind"], &after[1].1["kind"]],
        ["submitted", "started", "failed"]
    );
}

#[test]
fn approval_needs_its_role_or_a_link_and_is_recorded() {
    let receiver = Receiver::start(200, http);
    let cluster = start(1, "[notify]\nallow_loopback = true\n");
    let (cli, address) = (&cluster.cli, cluster.member_address(0));
    let token = |args: &[&str]| cli.run(&[&["token", "create"], args].concat()).ok().trim().to_owned();
    let text = format!(
        "notify: [{{webhook: 'http://{}/ask', events: approval}}]\ntasks:\n  \
         gate: {{approve: {{by: [operator], login: false, message: '<b>ship?</b>'}}}}\n  deploy: {{run: 'true', needs: [gate]}}\n",
        receiver.address
    );
    let file = cluster.file("ship.yaml", &text);
    let planned = cli.run(&["plan", &file]).ok();
    assert!(planned.contains("will need approval") && !planned.contains("muster approve"), "{planned}");
    let job = cluster.submit(&file);
    for verb in ["show", "explain"] {
        let shown = cli.run(&[verb, "1"]).ok();
        assert!(shown.contains("waits for approval by the role operator"), "{shown}");
        assert!(shown.contains("muster approve 1.gate") && !shown.contains("would not start"), "{shown}");
    }
    until("the reason of a later task", SOON, || {
        let shown = cli.run(&["explain", "1.deploy"]).ok();
        let advice = "the approval of gate; a user with the role operator runs `muster approve 1.gate`";
        if shown.contains(advice) { Ok(()) } else { Err(shown) }
    });
    let bearer = format!("Bearer {}", token(&["--user", "bob", "--role", "submitter"]));
    let denied =
        Http::new(&address, "POST", "/v1/jobs/1.gate/approve").header("authorization", &bearer).send();
    assert_eq!(denied.status, 403);
    let link = |count: usize| {
        let url = receiver.wait("/ask", count)[count - 1].json()["data"]["approval_url"].clone();
        url.as_str().and_then(|url| url.split_once(&address)).expect("a link").1.to_owned()
    };
    let approve = |link: &str| {
        Http::new(&address, "POST", link)
            .body("application/x-www-form-urlencoded", "answer=approve")
            .send()
            .status
    };

    // 1. A link only shows the question, and ends with its request.
    let first = link(1);
    assert!(Http::new(&address, "GET", &first).send().text().contains("&lt;b&gt;ship?"));
    let _ = cli.run(&["reject", "1.gate", "--comment", "not today"]).ok();
    assert_eq!(cluster.finished(job, SOON)["state"], "failed");
    let _ = cli.run(&["rerun", "1", "--failed"]).ok();
    assert_eq!([approve(&first), approve(&link(2)), approve(&link(2))], [404, 200, 404]);

    // 2. Both answers are recorded.
    let doc = cluster.finished(job, SOON);
    let (timeline, audit) =
        (doc["timeline"].to_string(), cli.json(&["audit", "list"]).expect("the log").to_string());
    assert_eq!(doc["state"], "succeeded");
    assert!(
        timeline.contains("rejected 1.gate: not today") && timeline.contains("approved 1.gate"),
        "{timeline}"
    );
    assert!(audit.contains("1.gate, rejected") && audit.contains("a link for webhook"), "{audit}");

    // 3. A stream has only the jobs of the caller's namespaces.
    let _ = cli.run(&["queue", "set", "vision", "--namespace", "vision"]).ok();
    let other = cluster.submit(&cluster.file("other.yaml", "queue: vision\ntasks: {a: {run: 'true'}}"));
    let viewer = token(&["--user", "eve", "--role", "viewer", "--namespace", "vision"]);
    assert_eq!(streamed(&cluster, 0, &viewer, "0", 1)[0].1["job"], other);
}

#[test]
fn lineage_and_service_levels_follow_a_pipeline() {
    let (collector, dir) = (Receiver::start(200, http), tempfile::tempdir().expect("a directory"));
    let file = dir.path().join("lineage.jsonl");
    let cluster = start(1, &format!("[lineage]\nurl = 'http://{}'\nfile = {file:?}\n", collector.address));
    let text = r#"name: pipe
date: 2026-12-01
params: {rate: 3}
slo: {success_rate: 90%, duration: 1h, freshness: {collection: data/rows, within: 1h}}
tasks:
  make:
    cache: true
    run: 'printf "id\n1\n" > $MUSTER_OUTPUT_DIR/rows.csv'
    outputs: {rows: {path: rows.csv, publish: data/rows, columns: {id: {type: integer}}}}
  fail: {run: 'exit 3', inputs: {rows: make.rows}, retry: {attempts: 2, backoff: {initial: 10ms}}}
"#;
    for _ in 0..2 {
        let _ = cluster.finished(cluster.submit(&cluster.file("pipe.yaml", text)), SOON);
    }

    // 1. A retry and a cache hit have one start and one end too.
    let events: Vec<Value> = collector.wait("/api/v1/lineage", 12).iter().map(Received::json).collect();
    let mut runs: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for event in &events {
        runs.entry(event["run"]["runId"].to_string())
            .or_default()
            .push(event["eventType"].as_str().expect("a type"));
    }
    assert!(
        runs.len() == 6 && runs.values().all(|run| matches!(run[..], ["START", "COMPLETE" | "FAIL"])),
        "{runs:?}"
    );
    let (made, failed, reused) = (&events[2], &events[4], &events[8]);
    assert_eq!(made["outputs"][0]["facets"]["version"]["datasetVersion"], "1", "{made}");
    assert_eq!([&made["outputs"][0]["name"], &failed["inputs"][0]["name"]], ["data/rows"; 2]);
    assert_eq!(failed["run"]["facets"]["muster_attempts"]["attempts"], 2);
    assert_eq!(reused["run"]["facets"]["muster_attempts"]["reused"], 1);

    // 2. Two failures are one breach.
    let slos = cluster.cli.json(&["slo", "list"]).expect("the objectives");
    let states: Vec<&Value> =
        slos["objectives"].as_array().expect("a list").iter().map(|one| &one["state"]).collect();
    assert_eq!(states, ["no_data", "breached", "met"], "{slos}");
    let bearer = format!("Bearer {}", cluster.user_token());
    let metrics = Http::new(&cluster.member_address(0), "GET", "/metrics")
        .header("authorization", &bearer)
        .send()
        .text();
    let breaches = r#"muster_slo_breaches_total{scope="job",name="pipe",namespace="default",objective="success_rate"} 1"#;
    assert!(metrics.contains(breaches), "{metrics}");

    // 3. Without `notify.allow_loopback`, a job cannot name this machine.
    let own =
        format!("notify: [{{webhook: 'http://{}/t0ken'}}]\ntasks: {{a: {{run: x}}}}", collector.address);
    let refused = cluster.cli.run(&["submit", &cluster.file("own.yaml", &own)]);
    assert!(refused.stderr.contains("loopback") && !refused.stderr.contains("t0ken"), "{refused:?}");

    // 4. The file has the same events, and the reference client reads them.
    until("the file", SOON, || {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let lines: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        if lines == events { Ok(()) } else { Err(text) }
    });
    let Some(tools) =
        std::env::var_os("MUSTER_OPENLINEAGE").filter(|path| !path.is_empty()).map(PathBuf::from)
    else {
        muster_tests::skip(
            "MUSTER_OPENLINEAGE is not set: `make test-system` sets it, after scripts/python-env.sh lineage",
        );
        return;
    };
    let read = Command::new(tools.join("python3"))
        .arg(in_checkout("tests/lineage/read_events.py"))
        .arg(&file)
        .output()
        .expect("Python");
    let expected = "errorMessage executionParameters jobDependencies jobType muster_attempts muster_cost muster_gpuUsage \
        nominalTime outputStatistics parent schema tags version";
    assert_eq!(
        String::from_utf8_lossy(&read.stdout).trim(),
        expected,
        "{}",
        String::from_utf8_lossy(&read.stderr)
    );
}
