//! The daily backup in the store: its faults, and a new cluster from the store and the recovery key alone.

use crate::access::tls::get;
use crate::members::backups::Daemon;
use muster_proto::channel::Tls;
use muster_tests::{Cli, Cluster, free_port, until};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const TLS: &str = "[tls]\non_loopback = true\n";
const KEY_FAULT: &str = "the recovery key may exist only on a member";

/// The backups of the clusters that have used the store, the oldest first.
fn backups(store: &Path) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    let files = entries(store.join("backups")).flat_map(entries);
    let mut all: Vec<_> = files.filter(|file| file.extension().is_some_and(|it| it == "backup")).collect();
    all.sort_by_key(|file| file.file_name().map(ToOwned::to_owned));
    all
}

fn wait_for_backups(cluster: &Cluster, count: usize) {
    until("the backup", SOON, || {
        let events = cluster.cli.run(&["events"]).stdout;
        (events.matches(" in the store").count() == count).then_some(()).ok_or(events + &cluster.logs())
    });
}

#[test]
fn stored_backup_and_the_recovery_key_bring_back_a_cluster_without_members() {
    let mut old = Cluster::start_configured(3, TLS);
    let dir = old.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let secure =
        |step: &str, file: &str| old.cli.run(&["cluster", "secure", step, "--recovery-key", &path(file)]);
    let faults = |cli: &Cli| cli.run(&["cluster", "check"]).stderr;

    // 1. The key is a fault until a copy outside the members is confirmed. The first backup follows.
    let in_place = secure("key-copy", "c1/recovery-key");
    assert!(in_place.code == Some(1) && in_place.stderr.contains("data directory"), "{in_place:?}");
    old.file("wrong-key", &"7".repeat(64));
    assert!(secure("key-copy", "wrong-key").stderr.contains("not the current recovery key"));
    std::fs::rename(path("c1/recovery-key"), path("first-key")).unwrap();
    assert!(faults(&old.cli).contains(KEY_FAULT));
    let _ = secure("key-copy", "first-key").ok();
    assert!(!faults(&old.cli).contains(KEY_FAULT));
    wait_for_backups(&old, 1);

    // 2. A new key gets a backup at once. It has a secret, a job and two tokens, of which one is revoked later.
    let _ = old.cli.run(&["secret", "set", "HF", "--from-file", &old.file("value", "hf_example")]).ok();
    let job = "tasks: {t: {secrets: {HF: env}, env: {A: plain-word}, run: 'test $HF = hf_example'}}\n";
    let job = old.submit(&old.file("job.yaml", job));
    let [ann, bob] =
        ["ann", "bob"].map(|user| old.cli.run(&["token", "create", "--user", user, "--role", "viewer"]).ok());
    let _ = secure("recovery-key", "key").ok();
    wait_for_backups(&old, 2);
    let _ = old.cli.run(&["user", "remove", "bob"]).ok();
    let usage = old.cli.json(&["store", "usage"]).unwrap();
    let counted = usage["kinds"].as_array().unwrap().iter().find(|it| it["kind"] == "backups");
    assert_eq!(counted.unwrap()["objects"], 2, "{usage}");
    let store = dir.join("store");
    let newest = backups(&store).pop().unwrap();
    let bytes = std::fs::read(&newest).unwrap();
    assert!(!bytes.windows(10).any(|part| part == b"plain-word"));

    // 3. All members and their disks are lost. A worker has left a copy with a later date.
    std::fs::copy(path("c1/tls/ca.pem"), path("ca.pem")).unwrap();
    for at in 0..3 {
        old.kill_member(at);
        std::fs::remove_dir_all(old.member_dir(at)).unwrap();
    }
    std::fs::write(newest.with_file_name("2999-01-01T000000.000Z.backup"), bytes).unwrap();

    // 4. The commands of the manual.
    let cli = Cli { config_dir: dir.join("config2") };
    let (url, data, key) = (format!("file://{}", store.display()), path("n1"), path("key"));
    let address = format!("127.0.0.1:{}", free_port());
    let restore = |key: &str| {
        let source = ["cluster", "restore", "--from-store", &url, "--recovery-key", key];
        cli.run(&[&source[..], &["--data-dir", &data, "--listen", &address, "--take-over-store"]].concat())
    };
    let refused = restore(&path("wrong-key"));
    assert!(refused.code == Some(1) && refused.stderr.contains("has no backup that"), "{refused:?}");
    let restored = restore(&key);
    for expected in [
        "000Z.backup: it is a copy of",
        "using the backup of 2",
        newest.file_name().unwrap().to_str().unwrap(),
    ] {
        assert!(restored.code == Some(0) && restored.stderr.contains(expected), "{expected}: {restored:?}");
    }
    let config = old.file("tls.toml", TLS);
    let member =
        ["coordinator", "--data-dir", &data, "--listen", &address, "--store-url", &url, "--config", &config];
    let _member = Daemon(cli.daemon(&member, &dir.join("n1.log")));
    let (worker_dir, token) = (path("w1"), path("n1/join-token"));
    let worker =
        ["worker", "--data-dir", &worker_dir, "--name", "w1", "--notice-sources", "", "--config", &config];
    let worker = [&worker[..], &["--join", &address, "--join-token-file", &token]].concat();
    let _worker = Daemon(cli.daemon(&worker, &dir.join("w1.log")));

    // 5. The job gets its secret, and users keep their CA and their tokens.
    until("the job of the backup", SOON, || {
        let doc = cli.json(&["show", &job.to_string()])?;
        (doc["state"] == "succeeded").then_some(()).ok_or(doc.to_string())
    });
    let person = Tls { ca: dir.join("ca.pem"), ..Tls::default() };
    for (token, status) in [(ann, "200 "), (bob, "401 ")] {
        let answer = get(&person, &address, "/v1/jobs", token.trim());
        assert!(answer.starts_with(status), "{answer}");
    }
    // 6. The new cluster writes its own backups for the same key, and leaves the old ones.
    until("a backup of the new cluster", SOON, || {
        let found = backups(&store);
        if found.len() == 4 { Ok(()) } else { Err(found) }
    });
    until("the end of the fault", SOON, || {
        let found = faults(&cli);
        if found.contains(KEY_FAULT) { Err(found) } else { Ok(()) }
    });
    muster_tests::cluster::kill_all_under(&dir);
}

#[test]
fn stored_backup_that_fails_is_a_fault_and_a_new_leader_writes_it_once() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let store = cluster.dir.path().join("store");
    std::fs::write(store.join("backups"), "in the way").unwrap();
    let key = cluster.dir.path().join("key").display().to_string();
    let _ = cluster.cli.run(&["cluster", "secure", "recovery-key", "--recovery-key", &key]).ok();
    until("the fault", SOON, || {
        let faults = cluster.cli.run(&["cluster", "check"]).stderr;
        faults.contains("warning: no current backup is known").then_some(()).ok_or(faults)
    });

    cluster.kill_member(0);
    std::fs::remove_file(store.join("backups")).unwrap();
    cluster.restart_member(0);
    wait_for_backups(&cluster, 1);
    assert!(!cluster.cli.run(&["cluster", "check"]).stderr.contains("backup"));

    cluster.kill_member(0);
    cluster.restart_member_with(0, &[("MUSTER_LOG_LEVEL", "info,muster_node::backup=debug")]);
    until("the look at the store", SOON, || {
        let log = cluster.member_log(0);
        log.contains("no backup is due").then_some(()).ok_or(log)
    });
    assert_eq!(backups(&store).len(), 1);
}
