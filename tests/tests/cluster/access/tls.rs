//! Clusters with TLS: clients with HTTP/1.1, renewed and unusable certificates, and the steps of an
//! operator that need certificates. The handshakes themselves are tested in `proto/src/tls`.

use muster_proto::channel::Tls;
use muster_tests::chaos::pki::Pki;
use muster_tests::{Cli, Cluster, free_port, until, voters};
use nix::sys::signal::{Signal, kill};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A daemon that ends with the test.
struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn section(tls: &Tls) -> String {
    let [ca, certificate, key] = [&tls.ca, &tls.certificate, &tls.key].map(|file| file.display());
    format!("[tls]\nca = \"{ca}\"\ncertificate = \"{certificate}\"\nkey = \"{key}\"\n")
}

/// The files of an authority, which must outlive its cluster.
struct Secured {
    dir: tempfile::TempDir,
    pki: Pki,
    tls: Tls,
}

fn secured() -> Secured {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::new(dir.path()).unwrap();
    let tls = pki.issue("here", &[HERE]).unwrap();
    Secured { dir, pki, tls }
}

/// A GET request with Python's `http.client`, which names only `http/1.1` in its handshake. Sends no
/// certificate if its path is empty.
pub(crate) fn get(tls: &Tls, address: &str, path: &str, token: &str) -> String {
    get_as("", tls, address, path, token)
}

/// Like [`get`], but the certificate of the server must have this name instead of the address.
pub(crate) fn get_as(name: &str, tls: &Tls, address: &str, path: &str, token: &str) -> String {
    let script = "import http.client, socket, ssl, sys\n\
        ca, certificate, key, address, path, token, name = sys.argv[1:]\n\
        context = ssl.create_default_context(cafile=ca)\n\
        context.verify_flags &= ~getattr(ssl, 'VERIFY_X509_STRICT', 0)\n\
        if certificate: context.load_cert_chain(certificate, key)\n\
        context.set_alpn_protocols(['http/1.1'])\n\
        connection = http.client.HTTPSConnection(address, context=context, timeout=30)\n\
        if name:\n \
            plain = socket.create_connection((connection.host, connection.port), timeout=30)\n \
            connection.sock = context.wrap_socket(plain, server_hostname=name)\n\
        connection.request('GET', path, headers={'authorization': 'Bearer ' + token})\n\
        answer = connection.getresponse()\n\
        print(answer.status, answer.read().decode())\n";
    let ran = Command::new("python3")
        .args(["-c", script])
        .args([&tls.ca, &tls.certificate, &tls.key])
        .args([address, path, token, name])
        .output()
        .expect("python3");
    let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success(), "{err}");
    out.into_owned()
}

#[test]
fn tls_member_serves_http1_and_reads_renewed_certificates_after_sighup() {
    let Secured { dir: _dir, pki, tls } = secured();
    let mut cluster = Cluster::start_configured(1, &section(&tls));
    let (address, token) = (cluster.member_address(0), cluster.user_token());
    let metrics = || get(&tls, &address, "/metrics", &token);
    assert!(metrics().starts_with("200 "));
    let ends = |year_start: u64| format!("\nmuster_tls_not_after_seconds {year_start}\n");
    assert!(!metrics().contains(&ends(4_102_444_800)));

    // 1. A renewed certificate, and another log level.
    pki.issue_until(2100, "here", &[HERE]).unwrap();
    cluster.file("coordinator.toml", &format!("{}[log]\nlevel = \"debug\"\n", section(&tls)));
    let (_, member) = cluster.leader();
    kill(member, Signal::SIGHUP).unwrap();
    until("the line about SIGHUP", SOON, || {
        let log = cluster.member_log(0);
        let line = log.lines().find(|line| line.contains("SIGHUP: read the log level")).ok_or(log.clone())?;
        let is_complete = line.contains("debug") && line.contains("2100-01-01 00:00 UTC");
        is_complete.then_some(()).ok_or_else(|| line.to_owned())
    });
    assert!(metrics().contains(&ends(4_102_444_800)), "{}", metrics());

    // 2. An expired certificate does not replace the good one.
    pki.issue_until(2021, "here", &[HERE]).unwrap();
    kill(member, Signal::SIGHUP).unwrap();
    until("the line about the expired certificate", SOON, || {
        let log = cluster.member_log(0);
        let text = "cannot use the new certificates, so the previous ones stay in use";
        log.lines().any(|line| line.contains(text) && line.contains("2021-01-01")).then_some(()).ok_or(log)
    });
    let good = pki.issue("user", &[HERE]).unwrap();
    assert!(get(&good, &address, "/healthz", &token).starts_with("200 "));
    assert!(cluster.member_ended(0).is_none());
}

#[test]
fn tls_probes_need_neither_a_certificate_nor_a_token() {
    let Secured { dir: _dir, tls, .. } = secured();
    let cluster = Cluster::start_configured(1, &section(&tls));
    let (address, user) = (cluster.member_address(0), cluster.user_token());
    let metrics = cluster.cli.run(&["token", "create", "--role", "metrics"]).ok();
    let (user, metrics) = (user.as_str(), metrics.trim());
    let without = Tls { certificate: PathBuf::new(), key: PathBuf::new(), ..tls.clone() };
    for (files, path, token, expected) in [
        (&without, "/healthz", "", "200 ok"),
        (&without, "/readyz", "", "200 ready"),
        (&without, "/metrics", metrics, "401 "),
        (&without, "/v1/jobs", user, "401 "),
        (&tls, "/metrics", metrics, "200 "),
        (&tls, "/v1/jobs", metrics, "403 "),
        (&tls, "/v1/jobs", user, "200 "),
    ] {
        let answer = get(files, &address, path, token);
        assert!(answer.starts_with(expected), "{path} with {token:?}: {answer}");
    }
}

#[test]
fn tls_worker_reads_its_settings_after_sighup() {
    let Secured { dir: _dir, pki, tls } = secured();
    let mut cluster = Cluster::start_configured(1, &section(&tls));
    let config = cluster.file("worker.toml", &section(&tls));
    cluster.add_worker("w1", &["--config", &config, "--notice-sources", ""]);
    cluster.wait_workers(1);
    pki.issue_until(2100, "here", &[HERE]).unwrap();
    kill(cluster.agent("w1"), Signal::SIGHUP).unwrap();
    until("the line about SIGHUP", SOON, || {
        let log = std::fs::read_to_string(cluster.dir.path().join("w1.log")).unwrap_or_default();
        log.contains("SIGHUP: read the log level").then_some(()).ok_or(log)
    });
    until("the end of the renewed certificate", SOON, || {
        let worker = cluster.cli.json(&["worker", "show", "w1"])?;
        let ends = worker["certificate_ends"].as_str().unwrap_or_default();
        ends.starts_with("2100-01-01").then_some(()).ok_or_else(|| worker.to_string())
    });
    assert!(cluster.agent_ended("w1").is_none());
}

#[test]
fn tls_daemons_refuse_expired_certificates_with_the_date() {
    let Secured { dir, pki, .. } = secured();
    let cli = Cli { config_dir: dir.path().join("config") };
    let old = section(&pki.issue_until(2021, "old", &[HERE]).unwrap());
    let file = dir.path().join("c.toml");
    std::fs::write(&file, old).unwrap();
    let (file, data) = (file.display().to_string(), dir.path().join("d").display().to_string());
    let member = ["coordinator", "--config", &file, "--data-dir", &data, "--bootstrap"];
    let worker = ["worker", "--config", &file, "--data-dir", &data, "--join", "127.0.0.1:1"];
    for args in [&member[..], &worker[..]] {
        for check in [&["--check-config"][..], &[]] {
            let ran = cli.run(&[args, check].concat());
            let is_named = ran.stderr.contains("old.pem expired on 2021-01-01 00:00 UTC");
            assert!(ran.code == Some(1) && is_named && ran.stderr.contains("hint: "), "{}", ran.stderr);
        }
    }
    assert!(!Path::new(&data).exists());
}

#[test]
fn tls_client_errors_name_the_certificate_at_once() {
    let Secured { dir, tls, .. } = secured();
    let cluster = Cluster::start_configured(1, &section(&tls));
    let foreign = Pki::new(&dir.path().join("foreign")).unwrap().issue("x", &[HERE]).unwrap();
    let contexts = std::fs::read_to_string(cluster.cli.config_dir.join("contexts.toml")).unwrap();
    let (without, _) = contexts.split_once("[contexts.default.tls]").unwrap();
    let with_foreign = format!("{without}{}", section(&foreign).replace("[tls]", "[contexts.default.tls]"));
    for (name, text, expected) in [
        ("clear", without, "it uses TLS, but this machine has no certificates"),
        ("foreign", &with_foreign, "its certificate was not issued by the CA in"),
    ] {
        let cli = Cli { config_dir: cluster.dir.path().join(name) };
        std::fs::create_dir(&cli.config_dir).unwrap();
        std::fs::write(cli.config_dir.join("contexts.toml"), text).unwrap();
        let ran = cli.run(&["ps"]);
        let is_clear = ran.stderr.contains(expected) && ran.stderr.contains("hint: ");
        assert!(ran.code == Some(3) && is_clear, "{name}: {:?} {}", ran.code, ran.stderr);
    }
}

#[test]
fn tls_member_joins_with_the_printed_command() {
    let Secured { dir: _dir, tls, .. } = secured();
    let cluster = Cluster::start_configured(1, &section(&tls));
    let address = format!("127.0.0.1:{}", free_port());
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let token = path("new-token");
    let printed = cluster.cli.run(&["cluster", "add", &address, "--token-file", &token]).ok();
    // The directory and the place of the token depend on the machine.
    let place = |word: &str| match word {
        "/var/lib/muster/coordinator" => path("new"),
        "new-token" => token.clone(),
        word => word.to_owned(),
    };
    let command: Vec<String> = printed.split_whitespace().skip(1).map(place).collect();
    let _member = Daemon(cluster.cli.daemon(&command, &cluster.dir.path().join("new.log")));
    until("two voters", SOON, || {
        let status = cluster.status()?;
        (voters(&status) == 2).then_some(()).ok_or_else(|| status.to_string() + &cluster.logs())
    });
}

#[test]
fn tls_cluster_is_reachable_after_a_restore() {
    let Secured { dir: _dir, tls, .. } = secured();
    let mut cluster = Cluster::start_configured(1, &section(&tls));
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let (backup, data, config) = (path("b.backup"), path("restored"), path("coordinator.toml"));
    let log = cluster.dir.path().join("restored.log");
    let _ = cluster.cli.run(&["cluster", "backup", &backup]).ok();
    let old = cluster.status().unwrap()["cluster_id"].clone();
    cluster.kill_member(0);

    let address = format!("127.0.0.1:{}", free_port());
    let restore = ["cluster", "restore", &backup, "--data-dir", &data, "--listen", &address];
    let _ = cluster.cli.run(&[&restore[..], &["--take-over-store"]].concat()).ok();
    let start = ["coordinator", "--config", &config, "--data-dir", &data, "--listen", &address];
    let _member = Daemon(cluster.cli.daemon(&start, &log));
    until("the restored cluster", SOON, || {
        let status = cluster.status()?;
        (status["cluster_id"] != old && status["leader"].is_u64()).then_some(()).ok_or(status.to_string())
    });
}

#[test]
fn context_is_written_again_from_a_data_directory() {
    let cluster = Cluster::start(1, 0, &[]);
    let cli = Cli { config_dir: cluster.dir.path().join("lost") };
    let (dir, address) = (cluster.member_dir(0), cluster.member_address(0));
    let _ = cli.run(&["context", "create", "--from-data-dir", &dir, "--address", &address]).ok();
    assert_eq!(
        cli.json(&["cluster", "status"]).unwrap()["cluster_id"],
        cluster.status().unwrap()["cluster_id"]
    );
}

#[test]
fn cluster_without_an_admin_token_gets_its_admin_back() {
    let cluster = Cluster::start(3, 0, &[]);
    let cli = &cluster.cli;
    // The token of the new admin is lost at once.
    let create = ["token", "create", "--user", "ann", "--role", "admin", "--ttl", "none"];
    let _ = until("the token", SOON, || cli.json(&create));
    let _ = cli.run(&["user", "remove", "admin"]).ok();
    let refused = cli.run(&["user", "list"]);
    assert!(refused.code == Some(1) && refused.stderr.contains("--restore-admin"), "{refused:?}");

    // Each member is enough, also one that does not lead.
    let (dir, address) = (cluster.member_dir(2), cluster.member_address(2));
    let restore = ["context", "create", "--from-data-dir", &dir, "--restore-admin", "--address", &address];
    let restored = cli.run(&restore);
    assert!(restored.stderr.contains("user `admin` is an admin again"), "{restored:?}");
    assert!(restored.stderr.contains("warning: earlier copies of the token"), "{restored:?}");
    let users = cli.run(&["user", "list"]).ok();
    assert!(users.contains("admin") && users.contains("ann"), "{users}");
    let noted = cli.json(&["audit", "list", "--call", "RestoreAdmin"]).expect("the audit log").to_string();
    assert!(noted.contains("admin, admin"), "{noted}");
}
