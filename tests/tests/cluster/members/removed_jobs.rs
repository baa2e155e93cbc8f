//! The results of jobs that the members have removed, across a failover and a restore.

use super::backups::Daemon;
use muster_tests::{Cli, Cluster, Http, Ran, free_port, until};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const TRAINING: &str = r#"
name: train
queue: research
env: {KEY: a-value-for-the-owner}
checkpoint: {keep: 1}
outputs: {model: {path: model.pt}}
run: |
  echo '{"step": 5, "loss": 0.25}' >> $MUSTER_METRICS_FILE
  echo "weights of $MUSTER_JOB_ID" | tee $MUSTER_CHECKPOINT_DIR/state $MUSTER_OUTPUT_DIR/model.pt
  muster checkpoint commit $MUSTER_CHECKPOINT_DIR --step 5
"#;

/// A submitter of one namespace.
struct Team<'a> {
    cli: &'a Cli,
    dir: &'a Path,
    token: &'a str,
    address: String,
    queue: &'static str,
}

impl Team<'_> {
    fn run(&self, line: &str) -> Ran {
        self.cli.run_in(self.dir, &[("MUSTER_TOKEN", self.token)], &line.split(' ').collect::<Vec<_>>())
    }

    fn page(&self, path: &str) -> (u16, String) {
        let request = Http::new(&self.address, "GET", path);
        let answer = request.header("authorization", &format!("Bearer {}", self.token)).send();
        (answer.status, answer.text())
    }

    fn submit(&self, fields: &str) -> Ran {
        std::fs::write(self.dir.join("job.yaml"), format!("queue: {}\n{fields}", self.queue)).unwrap();
        self.run("submit job.yaml --wait")
    }

    fn train(&self) -> u64 {
        std::fs::write(self.dir.join("train.yaml"), TRAINING).unwrap();
        let job = self.run("submit train.yaml").ok().trim().parse().unwrap();
        until("the removal", SOON, || {
            let ran = self.run(&format!("rerun {job} --failed"));
            ran.stderr.contains("has ended and was removed").then_some(()).ok_or(ran)
        });
        job
    }
}

/// Jobs that fail unless they get the results of `job`.
fn readers_of(job: u64) -> [String; 2] {
    let has_weights = format!("grep -r 'weights of {job}'");
    let inputs = format!("inputs: {{saved: 'checkpoint://{job}.main', model: {job}.main.model}}");
    [
        format!("{inputs}\nrun: {has_weights} $MUSTER_INPUT_SAVED && {has_weights} $MUSTER_INPUT_MODEL"),
        format!("from_checkpoint: {job}.main@5\nrun: {has_weights} $MUSTER_RESUME_FROM"),
    ]
}

fn assert_only_own_team_reads(job: u64, own: &Team<'_>, other: &Team<'_>) {
    let weights = format!("weights of {job}");
    let fetched = tempfile::tempdir().unwrap();
    let saved: PathBuf = fetched.path().join("saved");
    for (line, expected) in [
        (format!("show {job}"), "succeeded"),
        (format!("wait {job}"), ""),
        (format!("logs {job}"), &weights),
        (format!("compare {job}"), "0.25"),
        (format!("artifact get {job}.main.model -"), &weights),
        (format!("checkpoint list {job}"), "main"),
        (format!("checkpoint get {job} {}", saved.display()), ""),
    ] {
        let refused = other.run(&line);
        assert!(refused.code != Some(0) && refused.stderr.contains("no job"), "{line}: {refused:?}");
        let printed = own.run(&line).ok();
        assert!(printed.contains(expected), "{line}: {printed}");
    }
    assert_eq!(std::fs::read_to_string(saved.join("state")).unwrap().trim(), weights);
    for (path, expected) in [
        (format!("/jobs/{job}"), "model"),
        (format!("/jobs/{job}/tasks/main"), weights.as_str()),
        (format!("/v1/jobs/{job}/outputs/main/model"), weights.as_str()),
    ] {
        let (status, text) = own.page(&path);
        assert!(status == 200 && text.contains(expected), "{path}: {status} {text}");
        assert_eq!(other.page(&path).0, 404, "{path}");
    }
    assert!(other.run(&format!("rerun {job} --failed")).stderr.contains("no job"));
    for reader in readers_of(job) {
        let refused = other.submit(&reader);
        assert!(refused.stderr.contains("has no job"), "{refused:?}");
        let _ = own.submit(&reader).ok();
    }
}

#[test]
fn removed_job_keeps_its_results_and_its_namespace_across_a_failover_and_a_restore() {
    let mut old = Cluster::start_configured(3, "[coordinator]\nkeep_jobs = \"1s\"\n");
    old.add_worker("w1", &["--cpus", "4", "--notice-sources", ""]);
    let dir = old.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let tokens = [("research", "vision"), ("audio", "speech")].map(|(queue, namespace)| {
        let _ = old.cli.run(&["queue", "set", queue, "--namespace", namespace]).ok();
        let create = ["token", "create", "--user", queue, "--role", "submitter", "--namespace", namespace];
        (queue, old.cli.run(&create).ok().trim().to_owned())
    });
    let old_cli = old.cli.clone();
    let cli = Cli { config_dir: dir.join("config2") };
    let teams = |cli, address: &str| {
        tokens.each_ref().map(|(queue, token)| Team {
            cli,
            dir: &dir,
            token,
            address: address.to_owned(),
            queue,
        })
    };

    // 1. After the removal.
    let [own, other] = teams(&old_cli, &old.member_address(0));
    let first = own.train();
    assert_only_own_team_reads(first, &own, &other);
    let recorded = std::fs::read(dir.join(format!("store/jobs/000000000000/{first}"))).unwrap();
    assert!(!String::from_utf8_lossy(&recorded).contains("a-value-for-the-owner"));

    // 2. After a failover.
    let dead = old.leader().0;
    old.kill_member(dead);
    let [own, other] = teams(&old_cli, &old.member_address(old.leader().0));
    assert_only_own_team_reads(first, &own, &other);

    // 3. After the restore of a backup that lacks the second job, and the end of another one.
    let go = path("go");
    let waiting =
        format!("run: until test -e {go}; do sleep 0.05; done; echo late > $MUSTER_OUTPUT_DIR/result");
    let unfinished = old.submit(&old.file("waiting.yaml", &waiting)).to_string();
    let _ = old.cli.run(&["cluster", "backup", &path("backup")]).ok();
    std::fs::write(go, "").unwrap();
    let rows = dir.join(format!("store/jobs/000000000000/{unfinished}"));
    until("its rows in the store", SOON, || rows.exists().then_some(()).ok_or("none"));
    let second = own.train();
    (0..3).filter(|at| *at != dead).for_each(|at| old.kill_member(at));
    let address = format!("127.0.0.1:{}", free_port());
    let place = ["--data-dir", &path("new"), "--listen", &address];
    let restore = ["cluster", "restore", &path("backup"), "--take-over-store", "--workers-are-off"];
    let restored = cli.run(&[&restore[..], &place].concat());
    assert!(restored.stderr.contains(&format!("held job {unfinished}, which has ended")), "{restored:?}");
    let _member = Daemon(cli.daemon(&[&["coordinator"][..], &place].concat(), &dir.join("new.log")));
    until("the restored cluster", SOON, || cli.json(&["ps"]));
    let worker = ["worker", "--data-dir", &path("w2"), "--name", "w2", "--notice-sources", ""];
    let join = ["--join", &address, "--join-token-file", &path("new/join-token")];
    let _worker = Daemon(cli.daemon(&[&worker[..], &join].concat(), &dir.join("w2.log")));
    let [own, other] = teams(&cli, &address);
    assert_eq!(cli.json(&["show", &unfinished]).unwrap()["state"], "held");
    let _ = cli.run(&["artifact", "get", &format!("{unfinished}.main.output"), &path("late")]).ok();
    assert_eq!(std::fs::read_to_string(path("late/result")).unwrap(), "late\n");
    for job in [first, second] {
        assert_only_own_team_reads(job, &own, &other);
    }
}
