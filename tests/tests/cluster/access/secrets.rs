//! Secrets: their tasks get them, and the values are in no other process and on no disk.

use crate::monitoring::traces::collector;
use muster_tests::cluster::pids_with;
use muster_tests::{Cluster, Http, until};
use rand::distr::{Alphanumeric, SampleString};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Time limit for a state on a busy machine.
const SOON: Duration = Duration::from_secs(60);
/// Length of the pieces of a value that are searched for: compression may cut a value once or twice.
const PIECE: usize = 10;

/// Sets a secret. The value comes from stdin.
pub(crate) fn set(cluster: &Cluster, name: &str, value: &str) {
    let mut command = cluster.cli.command(&["secret", "set", name]);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut process = command.spawn().expect("start the binary");
    process.stdin.take().expect("stdin").write_all(value.as_bytes()).expect("the whole value");
    let ended = process.wait_with_output().expect("the end");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}

/// The environment of each process that has one of these texts in it.
fn environments_with(texts: &[&str]) -> Vec<String> {
    let processes = std::fs::read_dir("/proc").expect("/proc").flatten();
    let environments = processes.filter_map(|entry| std::fs::read(entry.path().join("environ")).ok());
    let texts = |all: &String| texts.iter().any(|text| all.contains(text));
    environments.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).filter(texts).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_is_in_its_task_and_nowhere_else() {
    let (collector, spans) = collector().await;
    let config = format!("[traces]\nendpoint = \"http://{collector}\"\n[audit]\nreads = true\n");
    let mut cluster = Cluster::start_configured(2, &config);
    cluster.add_worker("w1", &["--cpus", "4", "--notice-sources", ""]);
    cluster.wait_workers(1);
    let cli = cluster.cli.clone();
    let [old, new] = [(); 2].map(|()| Alphanumeric.sample_string(&mut rand::rng(), 4 * PIECE));
    let go = cluster.dir.path().join("go");
    let text = "name: train
tasks:
  use:
    secrets: {HF_TOKEN: env, key.pem: file}
    run: 'echo $$ $MUSTER_SECRETS_DIR; until [ -e GO ]; do sleep 0.05; done'
  other: {run: 'until [ -e GO ]; do sleep 0.05; done'}
";
    let file = cluster.file("train.yaml", &text.replace("GO", &go.display().to_string()));

    // 1. A missing secret is refused with the command that sets it.
    let refused = cli.run(&["submit", &file]);
    assert!(refused.code == Some(1) && refused.stderr.contains("muster secret set HF_TOKEN"), "{refused:?}");

    // 2. An attempt gets the values at its start, not those at the submission.
    let key = format!("{old}\n{new}\n");
    set(&cluster, "HF_TOKEN", &old);
    set(&cluster, "key.pem", &key);
    let job = cli.run(&["submit", "--hold", &file]).ok().trim().to_owned();
    set(&cluster, "HF_TOKEN", &format!("{new}\n"));
    let _ = cli.run(&["release", &job]).ok();
    let (pid, dir) = until("the start of the task", SOON, || {
        let output = cli.run(&["logs", &job, "--task", "use"]).stdout;
        let words = output.split_once('\n').and_then(|(line, _)| line.split_once(' '));
        let words = words.map(|(pid, dir)| (pid.to_owned(), PathBuf::from(dir)));
        words.ok_or_else(|| output + &cluster.logs())
    });
    let environment = std::fs::read_to_string(format!("/proc/{pid}/environ")).expect("the environment");
    assert!(environment.split('\0').any(|variable| variable == format!("HF_TOKEN={new}")));
    assert_eq!(std::fs::read_to_string(dir.join("key.pem")).expect("the file"), key);

    // 3. No other process has a value.
    let others = environments_with(&[&old, &new]);
    assert!(others.iter().all(|one| one.split('\0').any(|variable| variable == "MUSTER_TASK=use")));
    assert_eq!([pids_with(&old), pids_with(&new)], [vec![], vec![]]);

    // 4. Secrets in use are kept, and their key can be replaced.
    let refused = cli.run(&["secret", "delete", "HF_TOKEN"]);
    assert!(
        refused.code == Some(1) && refused.stderr.contains(&format!("use the secret: {job}")),
        "{refused:?}"
    );
    let rotated = cli.run(&["secret", "rotate-key"]);
    assert!(
        rotated.code == Some(0) && rotated.stderr.contains("2 secrets encrypted with a new key"),
        "{rotated:?}"
    );
    let listed = cli.json(&["secret", "list"]).expect("the secrets");
    let token = &listed["secrets"][0];
    assert!(token["name"] == "HF_TOKEN" && token["version"] == 2, "{listed}");
    assert_eq!(token["jobs"][0].to_string(), job, "{listed}");

    // 5. The files end with the task, even without an agent.
    cluster.kill_agent("w1");
    std::fs::write(&go, "").expect("a file");
    until("the removal of the secrets", SOON, || if dir.exists() { Err(cluster.logs()) } else { Ok(()) });
    cluster.start_worker("w1");
    let ended = cluster.finished(job.parse().expect("an ID"), SOON);
    assert_eq!(ended["state"], "succeeded", "{ended}");
    let length = ["run", "--secret", "HF_TOKEN", "--", "sh", "-c", "wc -c <$MUSTER_SECRETS_DIR/HF_TOKEN"];
    assert_eq!(cli.run(&length).ok().trim(), new.len().to_string());

    // The members record who has read them, and the output.
    until("the recorded reads", SOON, || {
        let reads = cli.json(&["audit", "list", "--reads", "--object", &job])?.to_string();
        let objects = ["output of", "secrets HF_TOKEN, key.pem of"].map(|what| format!("{what} {job}.use"));
        let is_complete = objects.iter().all(|object| reads.contains(object));
        if is_complete { Ok(()) } else { Err(reads) }
    });

    // 6. No file of the cluster has a value: data, logs, documents, traces, a backup, a support bundle.
    let keep = |name: &str, text: &str| drop(cluster.file(&format!("kept-{name}"), text));
    let commands: [&[&str]; 4] = [&["show", &job], &["events"], &["audit", "list"], &["secret", "list"]];
    for (number, command) in commands.iter().enumerate() {
        keep(&number.to_string(), &cli.run(&[*command, &["-o", "json"]].concat()).ok());
    }
    let authorization = format!("Bearer {}", cluster.user_token());
    for (name, path) in [("job", format!("/v1/jobs/{job}")), ("metrics", "/metrics".to_owned())] {
        let request = Http::new(&cluster.member_address(0), "GET", &path);
        let answer = request.header("authorization", &authorization).send();
        assert_eq!(answer.status, 200, "{path}");
        keep(name, &answer.text());
    }
    let sent = until("a trace", SOON, || {
        let spans = spans.lock().expect("not poisoned");
        if spans.is_empty() { Err("none") } else { Ok(format!("{spans:?}")) }
    });
    keep("traces", &sent);
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let _ = cli.run(&["cluster", "backup", &path("backup")]).ok();
    let _ = cli.run(&["support-bundle", &path("bundle.tar.gz"), "--log", &path("w1.log")]).ok();
    let unpack = ["-xzf", &path("bundle.tar.gz"), "-C", &path("")];
    assert!(Command::new("tar").args(unpack).status().expect("tar").success());
    let values = format!("{old}{new}");
    let pieces = values.as_bytes().chunks(PIECE).map(|piece| String::from_utf8_lossy(piece));
    let pieces = pieces.flat_map(|piece| ["-e".to_owned(), piece.into_owned()]);
    let mut search = Command::new("grep");
    let found = search.args(["-rlaF", "-D", "skip"]).args(pieces).arg(path("")).output().expect("grep");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}

#[test]
fn printed_secret_is_masked_across_writes_a_rotation_and_a_restart() {
    let mut cluster = Cluster::start_configured(1, "");
    cluster.add_worker("w1", &["--cpus", "2", "--notice-sources", ""]);
    cluster.wait_workers(1);
    let cli = cluster.cli.clone();
    let short = cli.run(&["secret", "set", "PIN", "--from-file", &cluster.file("pin", "1234567\n")]);
    assert!(short.code == Some(0) && short.stderr.contains("not masked in logs"), "{short:?}");
    set(&cluster, "KEY", "canary-first");
    set(&cluster, "LABEL", "accuracy");
    set(&cluster, "pem", "canary line 1\ncanary line 2\n");
    let go = cluster.dir.path().join("go");
    let text = r#"
tasks:
  t:
    secrets: {KEY: env, LABEL: env, pem: file}
    metrics: {pattern: 'accuracy (?P<score>\S+)'}
    outputs: {o: {path: o, check: 'cat "$MUSTER_OUTPUT"; exit 3'}}
    run: |
      echo "$KEY" > "$MUSTER_OUTPUT_DIR/o"
      echo "$LABEL 0.625"
      sed 's/^/> /' "$MUSTER_SECRETS_DIR/pem"
      printf 'key %.9s' "$KEY"
      until [ -e GO ]; do sleep 0.05; done
      echo "${KEY#?????????}"
      printf 'last %.4s' "$KEY" >&2
"#;
    let job = cluster.submit(&cluster.file("job.yaml", &text.replace("GO", &go.display().to_string())));
    let id = job.to_string();
    let first = "******** 0.625\n> *************\n> *************\nkey ";
    until("the output before the pause", SOON, || {
        let output = cli.run(&["logs", &id]).stdout;
        if output.trim_end() == first.trim_end() { Ok(()) } else { Err(output) }
    });

    set(&cluster, "KEY", "second-value");
    cluster.kill_agent("w1");
    std::fs::write(&go, "").expect("a file");
    cluster.start_worker("w1");

    let ended = cluster.finished(job, SOON).to_string();
    assert!(ended.contains("the check exited with code 3"), "{ended}");
    assert!(ended.contains(": ************") && !ended.contains("canary"), "{ended}");
    let logs = cli.run(&["logs", &id]);
    let all = logs.stdout + &logs.stderr;
    assert!(
        all.contains("key ************\n") && all.contains("last cana") && !all.contains("canary"),
        "{all}"
    );
    until("the metric", SOON, || {
        let usage = cli.json(&["show", &id, "--usage"])?.to_string();
        if usage.contains("0.625") { Ok(()) } else { Err(usage) }
    });
}

#[test]
fn secrets_come_from_the_program_of_the_operator() {
    let script = "test $MUSTER_SECRET != lost || exit 3; echo $MUSTER_NAMESPACE/$MUSTER_SECRET";
    let config = format!("[secrets]\ncommand = [\"/bin/sh\", \"-c\", \"{script}\"]\n");
    let mut cluster = Cluster::start_configured(1, &config);
    cluster.add_worker("w1", &["--cpus", "2", "--notice-sources", ""]);
    cluster.wait_workers(1);
    let cli = &cluster.cli;
    let print = ["run", "--secret", "HF_TOKEN=env", "--", "sh", "-c", "echo $HF_TOKEN | tr / :"];
    assert_eq!(cli.run(&print).ok(), "default:HF_TOKEN\n");
    // These secrets also keep a queue from moving to another namespace.
    let text = "tasks: {a: {secrets: {HF_TOKEN: env}, run: 'echo $HF_TOKEN | tr / :'}}\n";
    let moved = cli.run(&["submit", "--hold", &cluster.file("moved.yaml", text)]).ok().trim().to_owned();
    let move_queue = || cli.run(&["queue", "set", "default", "--namespace", "vision"]);
    assert!(move_queue().stderr.contains("use secrets"));
    let _ = cli.run(&["release", &moved]).ok();
    let _ = cluster.finished(moved.parse().expect("an ID"), SOON);
    let _ = move_queue().ok();
    assert_eq!(cli.run(&print).ok(), "vision:HF_TOKEN\n");
    // The reason of a failure has the exit code.
    let job = cli.run(&["run", "--detach", "--secret", "lost", "--", "true"]).ok().trim().to_owned();
    until("the reason of the failure", SOON, || {
        let shown = cli.run(&["show", &job, "-o", "json"]).stdout;
        if shown.contains("the command /bin/sh failed: exit status: 3") { Ok(()) } else { Err(shown) }
    });
}
