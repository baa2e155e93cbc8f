//! Backups: a backup under load, damaged files, and a new cluster from a backup.

use muster_tests::{Cli, Cluster, free_port, job_ids, until};
use serde_json::Value;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(120);

/// A daemon of the second cluster. It ends with the test.
pub(super) struct Daemon(pub Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Damaged copies of a backup, each with the expected error message.
fn spoiled(whole: &[u8]) -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let flipped = |at: usize| {
        let mut bytes = whole.to_vec();
        bytes[at] ^= 1;
        bytes
    };
    let mut newer = whole.to_vec();
    newer[17] = 9;
    let mut longer = whole.to_vec();
    longer.push(0);
    vec![
        ("empty", Vec::new(), "not a backup"),
        ("foreign", b"-----BEGIN CERTIFICATE-----\nMIIB\n".to_vec(), "not a backup"),
        ("newer", newer, "format 9"),
        ("head", flipped(60), "checksum"),
        ("middle", flipped(whole.len() / 2), "checksum"),
        ("last", flipped(whole.len() - 1), "checksum"),
        ("half", whole[..whole.len() / 2].to_vec(), "the rest is missing"),
        ("short", whole[..whole.len() - 1].to_vec(), "the rest is missing"),
        ("longer", longer, "has extra data after the end of the backup"),
    ]
}

#[test]
fn backup_under_load_restores_to_a_working_cluster() {
    let mut old = Cluster::start(3, 1, &["--cpus", "16"]);
    let (go, tokens) = (old.dir.path().join("go"), old.dir.path().join("tokens"));
    // One task runs during the backup and after it. An attempt that starts beside another one leaves a
    // file.
    let (lock, overlap) = (old.dir.path().join("lock"), old.dir.path().join("overlap"));
    let text = format!(
        "name: long\ntasks: {{t: {{lease: 10s, run: 'exec 9>{}; flock -n 9 || touch {}; echo $MUSTER_ATTEMPT $MUSTER_FENCING_TOKEN >> {}; while ! test -e {}; do sleep 0.05; done'}}}}\n",
        lock.display(),
        overlap.display(),
        tokens.display(),
        go.display()
    );
    let long = old.submit(&old.file("long.yaml", &text));
    let granted = || -> Vec<(u64, u64)> {
        let text = std::fs::read_to_string(&tokens).unwrap_or_default();
        let number = |word: &str| word.parse::<u64>().ok();
        text.lines()
            .filter_map(|l| l.split_once(' '))
            .filter_map(|(a, t)| Some((number(a)?, number(t)?)))
            .collect()
    };
    until("its first attempt", WITHIN, || (granted().len() == 1).then_some(()).ok_or_else(|| old.logs()));
    let submissions = old.submissions(2);
    submissions.wait_more(10);
    let before = submissions.acknowledged();

    // 1. Make the backup during submissions.
    let file = old.dir.path().join("b.backup");
    let path = file.display().to_string();
    let made = old.cli.json(&["cluster", "backup", &path]).unwrap();
    let status = old.status().unwrap();
    assert_eq!(made["cluster_id"], status["cluster_id"]);
    assert!(
        made["last_applied"].as_u64().unwrap() > 0 && made["checksum"].as_str().unwrap().len() == 64,
        "{made}"
    );
    assert!(!old.dir.path().join("b.backup.partial").exists());
    let again = old.cli.run(&["cluster", "backup", &path]);
    assert!(again.code == Some(1) && again.stderr.contains("exists"), "{}", again.stderr);
    let after = submissions.end();
    assert!(after.len() > before.len());

    // 2. The backup is verified, and damaged copies are refused.
    let verified = old.cli.json(&["cluster", "restore", &path, "--verify-only"]).unwrap();
    assert_eq!(verified["checksum"], made["checksum"]);
    let cli = Cli { config_dir: old.dir.path().join("config2") };
    let data = old.dir.path().join("n1");
    let data_dir = data.display().to_string();
    let address = format!("127.0.0.1:{}", free_port());
    let whole = std::fs::read(&file).unwrap();
    for (name, bytes, expected) in spoiled(&whole) {
        let bad = old.dir.path().join(format!("{name}.backup"));
        std::fs::write(&bad, bytes).unwrap();
        let bad = bad.display().to_string();
        for args in [&["--verify-only"][..], &["--data-dir", &data_dir, "--listen", &address][..]] {
            let ran = cli.run(&[&["cluster", "restore", &bad], args].concat());
            assert_eq!(ran.code, Some(1), "{name}: {}", ran.stderr);
            let is_reported = ran.stderr.contains(expected) && ran.stderr.contains("hint:");
            assert!(is_reported, "{name}: {expected:?} is not in {}", ran.stderr);
            assert!(!data.exists() && nothing_begun(old.dir.path()), "{name}: something was written");
        }
    }

    // 3. While the old cluster runs, its store is not taken over.
    let restore = ["cluster", "restore", &path, "--data-dir", &data_dir, "--listen", &address];
    let used = old.dir.path().join("store/.muster-store-used");
    until("the note of use", WITHIN, || used.exists().then_some(()).ok_or_else(|| old.logs()));
    let refused = cli.run(&restore);
    let old_id = status["cluster_id"].as_str().unwrap();
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    for expected in [
        format!("the store belongs to cluster {old_id}, which last renewed its mark").as_str(),
        "--take-over-store",
    ] {
        assert!(refused.stderr.contains(expected), "{expected:?} is not in {}", refused.stderr);
    }
    assert!(!data.exists() && nothing_begun(old.dir.path()));

    // 4. The old cluster is stopped. The new one has everything that was acknowledged before the
    //   backup began.
    for at in 0..3 {
        old.kill_member(at);
    }
    let restore = [&restore[..], &["--take-over-store"]].concat();
    let made = cli.json(&restore).unwrap();
    assert_ne!(made["cluster_id"], status["cluster_id"]);
    assert!(made["store_used_seconds_ago"].as_u64().is_some_and(|ago| ago < 600), "{made}");
    let second = cli.run(&restore);
    assert!(second.code == Some(1) && second.stderr.contains("not empty"), "{}", second.stderr);
    let log = old.dir.path().join("n1.log");
    let _member = Daemon(cli.daemon(&["coordinator", "--data-dir", &data_dir, "--listen", &address], &log));
    until("the jobs of the backup", WITHIN, || {
        let ids = job_ids(&cli)?;
        let missing: Vec<&u64> = before.iter().filter(|id| !ids.contains(id)).collect();
        let all = missing.is_empty() && ids.contains(&long);
        all.then_some(()).ok_or_else(|| format!("{missing:?} of {ids:?}"))
    });

    // 5. A worker of the new cluster runs the old cluster's running task, with a token that fences
    //   the old one.
    old.kill_agent("w1");
    let worker_dir = old.dir.path().join("nw").display().to_string();
    let token = data.join("join-token").display().to_string();
    let join = ["worker", "--data-dir", &worker_dir, "--name", "nw", "--cpus", "16", "--join", &address];
    let args = [&join[..], &["--join-token-file", &token]].concat();
    let _worker = Daemon(cli.daemon(&args, &old.dir.path().join("nw.log")));
    until("the second attempt", WITHIN, || (granted().len() == 2).then_some(()).ok_or_else(granted));
    let [first, second] = granted()[..] else { panic!("{:?}", granted()) };
    assert_eq!((first.0, second.0), (1, 2));
    assert!(second.1 > first.1 + (1 << 32), "{second:?} after {first:?}");
    assert!(!overlap.exists(), "the second attempt started before the first one had ended");
    std::fs::write(&go, "").unwrap();
    let ended: Value = until("the end of the long task", WITHIN, || {
        let doc = cli.json(&["show", &long.to_string()])?;
        (doc["state"] == "succeeded").then_some(doc.clone()).ok_or(doc)
    });
    assert_eq!(ended["tasks"][0]["attempts"][0]["state"], "lost");

    // 6. The new cluster accepts members, and member ids continue to increase.
    let address2 = format!("127.0.0.1:{}", free_port());
    let data2 = old.dir.path().join("n2").display().to_string();
    let args = ["coordinator", "--data-dir", &data2, "--listen", &address2, "--join", &address];
    let _second = Daemon(cli.daemon(&args, &old.dir.path().join("n2.log")));
    until("two members", WITHIN, || {
        let status = cli.json(&["cluster", "status"])?;
        let members = status["members"].as_array().ok_or("no members")?;
        let ids: Vec<u64> = members.iter().filter_map(|member| member["id"].as_u64()).collect();
        let vote = members.iter().all(|m| m["role"] == "leader" || m["role"] == "follower");
        (ids == [1, 4] && vote).then_some(()).ok_or_else(|| status.to_string())
    });
    muster_tests::cluster::kill_all_under(old.dir.path());
}

#[test]
fn restore_with_workers_off_ends_the_running_attempts_at_once() {
    let mut old = Cluster::start(1, 1, &["--cpus", "4"]);
    let job = old.submit(&old.file("long.yaml", "name: long\ntasks: {t: {lease: 1h, run: sleep 600}}\n"));
    let attempt_is = |cli: &Cli, state: &str| {
        let doc = cli.json(&["show", &job.to_string()])?;
        (doc["tasks"][0]["attempts"][0]["state"] == state).then_some(()).ok_or_else(|| doc.to_string())
    };
    until("the attempt", WITHIN, || attempt_is(&old.cli, "running"));
    let dir = old.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let (backup, data, log) = (path("b.backup"), path("n1"), old.dir.path().join("n1.log"));
    let _ = old.cli.run(&["cluster", "backup", &backup]).ok();
    old.kill_member(0);
    old.kill_agent("w1");

    let cli = Cli { config_dir: old.dir.path().join("config2") };
    let address = format!("127.0.0.1:{}", free_port());
    // While the old worker may run, the user is told how long its tasks can do so: 1h + 1 % + 0.5 s.
    let restore = ["cluster", "restore", &backup, "--listen", &address, "--take-over-store", "--data-dir"];
    let (other, first) = (path("n0"), Cli { config_dir: old.dir.path().join("config0") });
    let made = first.json(&[&restore[..], &[other.as_str()]].concat()).unwrap();
    assert_eq!(made["old_tasks_run_for_seconds"], 3_637, "{made}");
    let made = cli.json(&[&restore[..], &[data.as_str(), "--workers-are-off"]].concat()).unwrap();
    assert_eq!(made["old_tasks_run_for_seconds"], 0, "{made}");
    let _member = Daemon(cli.daemon(&["coordinator", "--data-dir", &data, "--listen", &address], &log));
    until("the end of the attempt", WITHIN, || attempt_is(&cli, "lost"));
    muster_tests::cluster::kill_all_under(old.dir.path());
}

#[test]
fn recovery_key_opens_a_backup_and_its_secrets_from_the_start() {
    let old = Cluster::start(1, 0, &[]);
    let value = old.file("value", "hf_example");
    let _ = old.cli.run(&["secret", "set", "HF_TOKEN", "--from-file", &value]).ok();
    let path = |name: &str| old.dir.path().join(name).display().to_string();
    let (backup, key, next) = (path("b.backup"), path("c1/recovery-key"), path("next-key"));
    let _ = old.cli.run(&["cluster", "backup", &backup]).ok();
    let replaced = old.cli.run(&["cluster", "secure", "recovery-key", "--recovery-key", &next]);
    assert!(replaced.stderr.contains("earlier backups still need the previous"), "{}", replaced.stderr);

    // 1. Only the key of that time opens the backup.
    let verify =
        |key: &str| old.cli.run(&["cluster", "restore", &backup, "--verify-only", "--recovery-key", key]);
    assert!(verify(&key).stderr.contains("the recovery key opens its CA and its secrets"));
    let wrong = verify(&next);
    let is_named = wrong.stderr.contains("the recovery key does not open");
    assert!(wrong.code == Some(1) && is_named && wrong.stderr.contains("at that time"), "{}", wrong.stderr);

    // 2. The first answer of the restored cluster does not call the secrets lost.
    let cli = Cli { config_dir: old.dir.path().join("config2") };
    let (data, store) = (path("n1"), format!("file://{}", path("store2")));
    let address = format!("127.0.0.1:{}", free_port());
    let restore = ["cluster", "restore", &backup, "--data-dir", &data, "--listen", &address];
    let with_key = [&restore[..], &["--store-url", &store, "--recovery-key", &key]].concat();
    assert!(cli.json(&with_key).unwrap()["lost_secrets"].is_null());
    let log = old.dir.path().join("n1.log");
    let start = ["coordinator", "--data-dir", &data, "--listen", &address, "--store-url", &store];
    let _member = Daemon(cli.daemon(&start, &log));
    let listed = until("the secrets", WITHIN, || {
        let listed = cli.run(&["secret", "list"]);
        if listed.code == Some(0) { Ok(listed) } else { Err(listed) }
    });
    assert!(listed.stdout.contains("HF_TOKEN") && !listed.stderr.contains("recovery key"), "{listed:?}");
}

#[test]
fn restore_beside_the_running_cluster_leaves_its_context_selected() {
    let old = Cluster::start(1, 0, &[]);
    let path = |name: &str| old.dir.path().join(name).display().to_string();
    let (backup, store, data) = (path("b.backup"), format!("file://{}", path("store-test")), path("n1"));
    let _ = old.cli.run(&["cluster", "backup", &backup]).ok();
    let before = old.status().unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let restore = ["cluster", "restore", &backup, "--data-dir", &data, "--listen", &address];
    let made = old.cli.json(&[&restore[..], &["--store-url", &store]].concat()).unwrap();
    assert_eq!(made["context"], made["cluster_id"], "`default` belongs to the running cluster");
    assert_eq!(old.status().unwrap()["cluster_id"], before["cluster_id"]);
}

#[test]
fn restore_tells_a_copy_of_the_store_from_another_name_for_it() {
    let old = Cluster::start(1, 0, &[]);
    let path = |name: &str| old.dir.path().join(name).display().to_string();
    let (backup, data) = (path("b.backup"), path("n1"));
    let _ = old.cli.run(&["cluster", "backup", &backup]).ok();
    let used = old.dir.path().join("store/.muster-store-used");
    until("the note of use", WITHIN, || used.exists().then_some(()).ok_or_else(|| old.logs()));
    std::os::unix::fs::symlink(path("store"), path("link")).unwrap();
    std::fs::create_dir(path("copy")).unwrap();
    for name in [".muster-store", ".muster-store-used"] {
        std::fs::copy(path(&format!("store/{name}")), path(&format!("copy/{name}"))).unwrap();
    }
    let cli = Cli { config_dir: old.dir.path().join("config2") };
    let restore = |store: &str| {
        let url = format!("file://{}", path(store));
        cli.run(&["cluster", "restore", &backup, "--data-dir", &data, "--store-url", &url])
    };
    for name in ["store/", "link"] {
        let refused = restore(name);
        assert!(
            refused.code == Some(1) && refused.stderr.contains("--take-over-store"),
            "{name}: {refused:?}"
        );
    }
    let restored = restore("copy");
    assert!(restored.code == Some(0) && restored.stderr.contains("uses the data in"), "{restored:?}");
}

#[test]
fn restore_warns_if_the_store_is_missing() {
    let mut old = Cluster::start(1, 0, &[]);
    let dir = old.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let _ = old.cli.run(&["cluster", "backup", &path("b.backup")]).ok();
    old.kill_member(0);
    std::fs::remove_dir_all(path("store")).unwrap();
    let restored = old.cli.run(&["cluster", "restore", &path("b.backup"), "--data-dir", &path("n1")]);
    assert!(restored.code == Some(0) && restored.stderr.contains("was not found at file://"), "{restored:?}");
}

#[test]
fn backup_does_not_blame_the_member_for_a_full_temporary_directory() {
    let cluster = Cluster::start(1, 0, &[]);
    let (small, file) = (cluster.dir.path().join("small"), cluster.dir.path().join("b.backup"));
    let Some(_mount) = crate::members::disk::Mount::tmpfs(&small, 1) else { return };
    assert!(std::fs::write(small.join("filler"), vec![1; 2 << 20]).is_err());
    let env = [("TMPDIR", small.to_str().unwrap())];
    let failed = cluster.cli.run_in(cluster.dir.path(), &env, &["cluster", "backup", "b.backup"]);
    let is_named =
        failed.stderr.contains("could not be checked") && failed.stderr.contains("hint: set TMPDIR");
    assert!(failed.code == Some(1) && is_named && !file.exists(), "{failed:?}");
}

#[test]
fn backup_of_a_damaged_state_fails_and_keeps_the_old_backups() {
    let cluster = Cluster::start(1, 0, &[]);
    let dir = cluster.dir.path().join("backups");
    std::fs::create_dir(&dir).unwrap();
    let files =
        |dir: &Path| -> Vec<_> { std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect() };
    let backup = || cluster.cli.run(&["cluster", "backup", "--dir", dir.to_str().unwrap(), "--keep", "1"]);
    // The member reads the first and last rows itself, so the damage must be in others.
    let text =
        (0..3_000).fold("tasks:\n".to_owned(), |text, n| text + &format!("  t{n}: {{run: echo {n}}}\n"));
    let _ = cluster.submit(&cluster.file("large.yaml", &text));
    // This also writes the state into tables.
    let _ = backup().ok();
    let good = files(&dir);
    let state = files(&cluster.dir.path().join("c1/state"));
    let tables = state.iter().filter(|file| file.extension().is_some_and(|end| end == "sst"));
    let (bytes, largest) = tables.map(|file| (file.metadata().unwrap().len(), file)).max().unwrap();
    std::fs::File::options().write(true).open(largest).unwrap().write_all_at(b"damage", bytes / 2).unwrap();
    let failed = backup();
    assert!(failed.code == Some(1) && failed.stderr.contains("from member 1 cannot be read"), "{failed:?}");
    assert_eq!(files(&dir), good);
}

fn nothing_begun(dir: &Path) -> bool {
    std::fs::read_dir(dir).unwrap().flatten().all(|entry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        !name.ends_with(".restoring") && !name.ends_with(".verifying")
    })
}

#[test]
fn restore_lists_tokens_and_keys_and_revokes_them() {
    let old = Cluster::start(1, 0, &[]);
    let path = |name: &str| old.dir.path().join(name).display().to_string();
    let _ = old.cli.run(&["token", "create", "--user", "ann", "--role", "admin", "--ttl", "none"]).ok();
    let _ = old.cli.run(&["key", "create", "shop"]).ok();
    let (file, store) = (path("b.backup"), format!("file://{}", path("new-store")));
    let _ = old.cli.run(&["cluster", "backup", &file]).ok();
    let (address, dir) = (format!("127.0.0.1:{}", free_port()), path("new"));
    let cli = Cli { config_dir: old.dir.path().join("config2") };
    let place = ["--data-dir", &dir, "--listen", &address, "--store-url", &store];
    let restored =
        cli.json(&[&["cluster", "restore", &file, "--revoke-tokens"][..], &place].concat()).unwrap();
    assert!(restored["tokens"][0]["user"] == "ann" && restored["keys"][0]["name"] == "shop", "{restored}");
    let start: Vec<String> = ["coordinator"].into_iter().chain(place).map(str::to_owned).collect();
    let _member = Daemon(cli.daemon(&start, &old.dir.path().join("new.log")));
    let left = until("the new cluster", WITHIN, || cli.json(&["token", "list"]));
    assert_eq!(left["tokens"], serde_json::json!([]));
    assert!(!cli.run(&["key", "list"]).ok().contains("shop"));
}

#[test]
fn restore_keeps_later_revocations_and_revokes_all_with_a_copy_of_the_store() {
    let mut old = Cluster::start(3, 0, &[]);
    let dir = old.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let run = |line: &str| old.cli.run(&line.split(' ').collect::<Vec<_>>()).ok();
    let users = ["ann", "bob", "eva", "tia"];
    let tokens = users.map(|user| run(&format!("token create --user {user} --role operator")));
    run("key create shop");
    run("key create app");
    let backup = path("b.backup");
    run(&format!("cluster backup {backup}"));
    let copying = std::process::Command::new("cp").current_dir(&dir).args(["-a", "store", "copy"]).status();
    assert!(copying.unwrap().success());
    run(&format!("token revoke {}", tokens[0].split('.').nth(2).unwrap()));
    run("user remove bob");
    run("role revoke eva operator");
    run("key revoke shop");
    (0..3).for_each(|at| old.kill_member(at));

    let cli = Cli { config_dir: dir.join("config2") };
    let address = format!("127.0.0.1:{}", free_port());
    let restore = |data: &str, more: &[&str]| {
        let args =
            ["cluster", "restore", &backup, "--take-over-store", "--listen", &address, "--data-dir", data];
        cli.json(&[&args[..], more].concat()).unwrap()
    };
    let revoked =
        |made: &Value| ["tokens", "keys"].map(|kind| made["revoked"][kind].as_array().unwrap().len());

    // 1. The store is lost, and its copy takes its place.
    std::fs::rename(path("store"), path("original")).unwrap();
    std::fs::rename(path("copy"), path("store")).unwrap();
    assert_eq!(revoked(&restore(&path("n1"), &[])), [4, 2]);
    assert_eq!(revoked(&restore(&path("n2"), &["--keep-tokens"])), [0, 0]);

    // 2. The original knows each revocation, also at another path.
    let store = format!("file://{}", path("original"));
    let data = path("n3");
    assert_eq!(revoked(&restore(&data, &["--store-url", &store])), [2, 1]);
    let start = ["coordinator", "--data-dir", &data, "--listen", &address, "--store-url", &store];
    let _member = Daemon(cli.daemon(&start, &dir.join("n3.log")));
    let keys = until("the new cluster", WITHIN, || cli.json(&["key", "list"])).to_string();
    assert!(keys.contains("\"app\"") && !keys.contains("shop"), "{keys}");
    let works =
        |token: String| cli.run_in(&dir, &[("MUSTER_TOKEN", token.trim())], &["workers"]).code == Some(0);
    assert_eq!(tokens.map(works), [false, false, false, true]);
}

#[test]
fn revocation_warns_while_the_store_cannot_record_it() {
    let cluster = Cluster::start(1, 0, &[]);
    let dir = cluster.dir.path();
    let revoke = |name: &str| {
        let _ = cluster.cli.run(&["key", "create", name]).ok();
        let revoked = cluster.cli.run(&["key", "revoke", name]);
        assert_eq!(revoked.code, Some(0), "{}", revoked.stderr);
        revoked.stderr
    };
    assert!(!revoke("shop").contains("not yet recorded"));

    std::fs::rename(dir.join("store"), dir.join("store.away")).unwrap();

    let stderr = revoke("app");
    assert!(stderr.contains("not yet recorded"), "{stderr}");
}

#[test]
fn restore_stops_an_open_service_that_was_deleted_since() {
    let mut old = Cluster::start(1, 0, &[]);
    let dir = old.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    for name in ["gone", "stays"] {
        let job = format!("name: {name}\ntasks: {{t: {{run: 'sleep 600', service: {{auth: none}}}}}}");
        let _ = old.cli.run(&["submit", &old.file("open.yaml", &job)]).ok();
        until("the service", WITHIN, || old.cli.json(&["service", "show", name]));
    }
    let (backup, data) = (path("b.backup"), path("n1"));
    let _ = old.cli.run(&["cluster", "backup", &backup]).ok();
    let _ = old.cli.run(&["service", "delete", "gone", "--force"]).ok();
    old.kill_member(0);

    let cli = Cli { config_dir: dir.join("config2") };
    let address = format!("127.0.0.1:{}", free_port());
    let restore =
        ["cluster", "restore", &backup, "--take-over-store", "--data-dir", &data, "--listen", &address];
    let made = cli.json(&restore).unwrap();

    assert_eq!(
        made["access"]["closed"],
        serde_json::json!([{"object": "service:gone", "namespace": "default"}])
    );
}

#[test]
fn restore_adopts_later_checkpoints_skips_job_ids_and_holds() {
    let mut old = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let dir = old.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let job = "tasks: {t: {run: 'cd $MUSTER_CHECKPOINT_DIR; mkdir 7; echo 7 > 7/x; muster checkpoint commit 7 --step 7'}}";
    let (job, backup, data) = (old.file("save.yaml", job), path("b.backup"), path("n1"));
    let waits = old.file("waits.yaml", "tasks: {t: {constraints: [\"worker.name == 'none'\"], run: 'true'}}");
    for args in [
        &["submit", &job, "--hold"][..],
        &["submit", &waits],
        &["job", "put", &job],
        &["cluster", "backup", &backup],
        &["release", "1"],
        &["submit", &job, "--wait"],
        &["wait", "1"],
    ] {
        let _ = old.cli.run(args).ok();
    }
    old.kill_member(0);

    let (cli, address) = (Cli { config_dir: dir.join("config2") }, format!("127.0.0.1:{}", free_port()));
    let place = ["--data-dir", &data, "--listen", &address];
    let restore = ["cluster", "restore", &backup, "--take-over-store", "--hold"];
    let made = cli.json(&[&restore[..], &place].concat()).unwrap();
    assert_eq!(made["services_not_held"], serde_json::json!([]));
    assert_eq!(
        made["checkpoints"],
        serde_json::json!({"adopted": 1, "incomplete": [], "kept": ["checkpoints/3"], "pinned": [], "missing": 0})
    );
    let _member = Daemon(cli.daemon(&[&["coordinator"][..], &place].concat(), &dir.join("n1.log")));
    assert_eq!(until("the new cluster", WITHIN, || cli.json(&["show", "2"]))["state"], "held");
    assert_eq!(cli.json(&["schedule", "show", "save"]).unwrap()["definition"]["paused"], true);
    assert!(cli.run(&["notify", "deliveries"]).stderr.contains("paused all deliveries"));
    assert_eq!(cli.run(&["submit", &job]).ok().trim(), "4");
}
