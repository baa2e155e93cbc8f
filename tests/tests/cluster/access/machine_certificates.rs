//! Clusters that issue their own certificates: joining needs no certificate by hand, people need
//! none, and members and workers are known by theirs. On loopback, `tls.on_loopback` makes the
//! daemons use them.

use crate::access::tls::{get, get_as};
use muster_proto::channel::{Bearer, Tls, dial};
use muster_proto::member::StandingRequest;
use muster_proto::member::member_api_client::MemberApiClient;
use muster_proto::tls::{Certificates, WORKER_NAME};
use muster_proto::worker::WorkerMessage;
use muster_proto::worker::worker_api_client::WorkerApiClient;
use muster_tests::{Cli, Cluster, free_port, until};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const SOON: Duration = Duration::from_secs(60);
const ON_LOOPBACK: &str = "[tls]\non_loopback = true\n";

/// Starts a cluster with TLS between all daemons, and one worker, `w1`.
fn secured(members: usize, config: &str) -> Cluster {
    let mut cluster = Cluster::start_configured(members, &format!("{config}{ON_LOOPBACK}"));
    let file = cluster.file("worker.toml", ON_LOOPBACK);
    cluster.add_worker("w1", &["--config", &file, "--notice-sources", ""]);
    cluster.wait_workers(1);
    cluster
}

/// The files of a person: only the CA of the cluster.
fn person(cluster: &Cluster) -> Tls {
    Tls { ca: PathBuf::from(cluster.member_dir(0)).join("tls/ca.pem"), ..Tls::default() }
}

/// When the certificate of the first member ends, in seconds since 1970.
fn member_end(cluster: &Cluster) -> u64 {
    let machine = Some(Path::new(&cluster.member_dir(0)).join("tls/machine.pem"));
    Certificates::read(&Tls { machine, ..Tls::default() }).expect("a certificate").validity.not_after
}

#[test]
fn machine_certificates_are_issued_when_members_and_workers_join() {
    let cluster = secured(2, "");
    let job = cluster.file("job.yaml", "tasks: {a: {run: \"true\"}}\n");
    assert_eq!(cluster.finished(cluster.submit(&job), SOON)["state"], "succeeded");

    // People need no certificate, and the port has no clear text.
    let (address, token) = (cluster.member_address(0), cluster.user_token());
    for (path, token, expected) in
        [("/healthz", "", "200 "), ("/v1/jobs", token.as_str(), "200 "), ("/v1/jobs", "", "401 ")]
    {
        let answer = get(&person(&cluster), &address, path, token);
        assert!(answer.starts_with(expected), "{path}: {answer}");
    }
    let cli = Cli { config_dir: cluster.dir.path().join("clear") };
    std::fs::create_dir(&cli.config_dir).unwrap();
    let context =
        format!("current = \"c\"\n[contexts.c]\naddresses = [\"{address}\"]\ntoken = \"{token}\"\n");
    std::fs::write(cli.config_dir.join("contexts.toml"), context).unwrap();
    let clear = cli.run(&["ps"]);
    assert!(clear.code == Some(3) && clear.stderr.contains("it uses TLS"), "{}", clear.stderr);
}

#[test]
fn machine_certificate_of_a_new_worker_is_used_for_its_first_session() {
    let cluster = secured(1, "");
    let log = std::fs::read_to_string(cluster.dir.path().join("w1.log")).unwrap();
    assert!(log.contains("joined") && !log.contains("was not issued by the CA"), "{log}");
}

/// The certificate of the worker `w1`.
fn of_worker(cluster: &Cluster) -> Tls {
    let machine = Some(cluster.dir.path().join("w1/tls/machine.pem"));
    Tls { machine, on_loopback: true, ..Tls::default() }
}

/// Why a member rejects an empty session with these files and the token of the worker `w1`.
fn session_error(cluster: &Cluster, tls: &Tls) -> String {
    let identity = std::fs::read_to_string(cluster.dir.path().join("w1/worker.toml")).unwrap();
    let identity: toml::Table = identity.parse().unwrap();
    let token = Bearer::new(identity["token"].as_str().unwrap());
    let answer = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let channel = dial(&cluster.member_address(0), Some(tls)).await.unwrap();
        let mut client = WorkerApiClient::with_interceptor(channel, token);
        let mut answers = client.session(tokio_stream::empty::<WorkerMessage>()).await?.into_inner();
        answers.message().await
    });
    answer.expect_err("rejected").message().to_owned()
}

#[test]
fn machine_certificate_is_needed_beside_the_token_of_a_worker() {
    let cluster = secured(1, "");
    for (tls, message) in [
        (person(&cluster), "this call needs the certificate of a worker"),
        // With its certificate, only the empty session is wrong.
        (of_worker(&cluster), "the first message of a session must be Register"),
    ] {
        let error = session_error(&cluster, &tls);
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn machine_certificate_of_the_wrong_role_is_refused_and_logged_once() {
    let cluster = secured(1, "");
    let machine = Some(Path::new(&cluster.member_dir(0)).join("tls/machine.pem"));
    let of_member = Tls { machine, on_loopback: true, ..Tls::default() };
    let [member, worker] =
        ["member", "worker"].map(|role| format!("the certificate is that of a {role}, which may not make"));
    for _ in 0..3 {
        let error = session_error(&cluster, &of_member);
        assert!(error.contains(&member) && error.contains("muster worker token"), "{error}");
    }
    let answer = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let channel = dial(&cluster.member_address(0), Some(&of_worker(&cluster))).await.unwrap();
        MemberApiClient::new(channel).standing(StandingRequest { member: 1 }).await
    });
    let error = answer.expect_err("rejected");
    assert!(error.message().contains(&worker), "{error}");

    // The lines about the earlier calls are before that of the last one.
    let log = until("the line about the worker", SOON, || {
        let log = std::fs::read_to_string(cluster.dir.path().join("c1.log")).unwrap();
        if log.contains(&worker) { Ok(log) } else { Err(log) }
    });
    assert_eq!(log.matches(&format!("a call was rejected: {member}")).count(), 1, "{log}");
    let job = cluster.file("job.yaml", "tasks: {a: {run: \"true\"}}\n");
    assert_eq!(cluster.finished(cluster.submit(&job), SOON)["state"], "succeeded");
}

#[test]
fn machine_certificate_that_has_expired_allows_only_its_renewal() {
    let mut cluster = secured(1, "[coordinator]\ncertificate_life = \"10s\"\n");
    cluster.kill_agent("w1");
    let tls = of_worker(&cluster);
    let end = || Certificates::read(&tls).expect("a certificate").validity.not_after;
    let first = end();
    until("the end of the certificate", SOON, || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        if now > first { Ok(()) } else { Err(now.to_string()) }
    });
    let error = session_error(&cluster, &tls);
    assert!(error.contains("the certificate of this machine has expired"), "{error}");

    cluster.start_worker("w1");
    until("the renewal", SOON, || if end() > first { Ok(()) } else { Err(cluster.logs()) });
    let job = cluster.file("job.yaml", "tasks: {a: {run: \"true\"}}\n");
    assert_eq!(cluster.finished(cluster.submit(&job), SOON)["state"], "succeeded");
}

#[test]
fn machine_certificates_are_renewed_while_the_cluster_works() {
    let cluster = secured(1, "[coordinator]\ncertificate_life = \"10s\"\n");
    let first = member_end(&cluster);
    until("two renewals of the member", SOON, || {
        let end = member_end(&cluster);
        (end >= first + 10).then_some(()).ok_or(end.to_string())
    });
    // That is no task of an operator, however short the lifetime is.
    assert_eq!(cluster.status().unwrap()["members"][0]["certificate_ends_soon"], false);
    let worker_end = || {
        let worker = cluster.cli.json(&["worker", "show", "w1"])?;
        let end = worker["certificate_ends"].as_str().map(str::to_owned);
        end.ok_or_else(|| worker.to_string())
    };
    let first = until("the certificate of the worker", SOON, worker_end);
    until("a renewal of the worker", SOON, || {
        let end = worker_end()?;
        if end > first { Ok(()) } else { Err(end) }
    });
    assert_eq!(cluster.cli.json(&["worker", "show", "w1"]).unwrap()["state"], "ready");
}

#[test]
fn metrics_of_a_worker_use_its_machine_certificate_and_a_token() {
    let mut cluster = Cluster::start_configured(1, ON_LOOPBACK);
    let listen = format!("127.0.0.1:{}", free_port());
    let token_file = cluster.dir.path().join("metrics-token").display().to_string();
    let file = cluster.file(
        "worker.toml",
        &format!("{ON_LOOPBACK}[metrics]\nlisten = \"{listen}\"\ntoken_file = \"{token_file}\"\n"),
    );
    cluster.add_worker("w1", &["--config", &file, "--notice-sources", ""]);
    cluster.wait_workers(1);
    let scrape = |token: &str| get_as(WORKER_NAME, &person(&cluster), &listen, "/metrics", token);

    // The file is read for each request, so it can be created later.
    let answer = scrape("guessed");
    assert!(answer.starts_with("401 ") && answer.contains("cannot read"), "{answer}");
    let _ = cluster.cli.run(&["token", "create", "--role", "metrics", "--token-file", &token_file]).ok();
    let token = std::fs::read_to_string(&token_file).expect("the token");
    for (token, expected) in [("", "401 "), ("guessed", "401 "), (token.trim(), "200 ")] {
        let answer = scrape(token);
        assert!(answer.starts_with(expected), "{token}: {answer}");
    }
    assert!(scrape(token.trim()).contains("muster_worker_connected 1"));
}

#[test]
fn context_for_members_with_tls_needs_one_command() {
    let cluster = Cluster::start_configured(1, ON_LOOPBACK);
    let (dir, address) = (cluster.member_dir(0), cluster.member_address(0));
    let file = cluster.dir.path().join("ann-token").display().to_string();
    let create = ["token", "create", "--user", "ann", "--role", "viewer", "--token-file", &file];
    // A new cluster reaches the version that this needs after a moment.
    let printed = until("the token", SOON, || {
        let ran = cluster.cli.run(&create);
        if ran.code == Some(0) { Ok(ran.stderr) } else { Err(ran.stderr) }
    });
    let ann = Cli { config_dir: cluster.dir.path().join("ann") };
    let without = ann.run(&["context", "create", "--token-file", &file, "--address", &address]);
    assert!(without.code != Some(0) && without.stderr.contains("--tls-ca FILE"), "{without:?}");
    // A client without TLS may send only this, and wait for an alert.
    let mut plain = std::net::TcpStream::connect(&address).expect("connected");
    std::io::Write::write_all(&mut plain, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").expect("sent");
    plain.set_read_timeout(Some(muster_proto::channel::CONNECT_TIMEOUT)).expect("a timeout");
    let mut first = [0];
    std::io::Read::read_exact(&mut plain, &mut first).expect("an answer");
    assert_eq!(first, [21]);
    let (_, command) = printed.lines().find_map(|line| line.split_once(": muster ")).expect("a command");
    let command: Vec<&str> =
        command.split(' ').map(|word| if word == "ann-token" { file.as_str() } else { word }).collect();
    let _ = ann.run(&command).ok();
    let _ = ann.run(&["ps"]).ok();

    // The directory of the contexts works at another path, and a CI job needs none.
    let moved = Cli { config_dir: cluster.dir.path().join("moved") };
    std::fs::rename(&ann.config_dir, &moved.config_dir).expect("renamed");
    let _ = moved.run(&["ps"]).ok();
    let token = std::fs::read_to_string(&file).expect("the token");
    let mut ci = ann.command(&["ps"]);
    ci.env("MUSTER_ADDRESS", &address).env("MUSTER_TOKEN", token.trim());
    let ran = ci.env("MUSTER_TLS_CA", Path::new(&dir).join("tls/ca.pem")).output().expect("started");
    assert!(ran.status.success(), "{ran:?}");

    // The data directory of a member has the CA.
    let admin = Cli { config_dir: cluster.dir.path().join("lost") };
    let _ = admin
        .run(&["context", "create", "--from-data-dir", &dir, "--restore-admin", "--address", &address])
        .ok();
    let _ = admin.run(&["user", "list"]).ok();
}

#[test]
fn ca_is_replaced_while_members_and_workers_run() {
    let mut cluster = secured(2, "[coordinator]\ncertificate_life = \"10s\"\n");
    let file = person(&cluster).ca;
    let old = std::fs::read_to_string(&file).unwrap();
    assert!(cluster.cli.json(&["cluster", "secure", "switch-ca"]).is_err());
    let key = cluster.dir.path().join("new-key").display().to_string();
    // A new data key must also encrypt the key of the next CA.
    for step in
        [&["next-ca"][..], &["recovery-key", "--recovery-key", &key], &["switch-ca"], &["previous-ca"]]
    {
        let command = [&["cluster", "secure"][..], step].concat();
        let _ = until(step[0], SOON, || cluster.cli.json(&command));
    }
    until("only the new CA", SOON, || {
        let new = std::fs::read_to_string(&file).unwrap();
        if new.contains(&old) { Err(new) } else { Ok(()) }
    });
    let error = session_error(&cluster, &of_worker(&cluster));
    assert!(error.contains("the first message of a session must be Register"), "{error}");
    cluster.kill_member(1);
    cluster.restart_member(1);
    let job = cluster.file("job.yaml", "tasks: {a: {run: \"true\"}}\n");
    assert_eq!(cluster.finished(cluster.submit(&job), SOON)["state"], "succeeded");
}
