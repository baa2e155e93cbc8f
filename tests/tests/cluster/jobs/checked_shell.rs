//! The checked shell on each way into a task. `worker/host` tests its verdicts.

use super::SOON;
use muster_tests::Cluster;

fn start() -> Cluster {
    Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""])
}

#[test]
fn checked_shell_names_the_failed_line_in_the_cause_and_the_log() {
    let cluster = start();
    let text = r##"tasks:
  text: {run: "echo a\n(exit 3) | cat\necho late"}
  list: {run: [bash, -c, "echo a\n(exit 3) | cat"]}
  command: {run: "sh -c 'echo a\n(exit 3) | cat'"}
  script: {run: "#!/bin/sh\n(exit 3) | cat"}
  nested: {run: "code=3\nsh -c \"(exit $code) | cat\"\necho late"}
  indices: {run: "echo a\n(exit 3) | grep -v {{ index }}", array: 0-0}
  resumed:
    run: echo 1 > $MUSTER_CHECKPOINT_DIR/1.pt; muster checkpoint commit $MUSTER_CHECKPOINT_DIR --step 1; exit 85
    checkpoint: {resume: "echo a\n(exit 3) | cat"}
  contract: {run: echo a > o, outputs: {o: {path: o, check: "echo\nfalse | cat"}}}
  harmless: {run: "yes | head -n 1; sh -c 'false; true' || true; ls -A"}
"##;
    let job = cluster.submit(&cluster.file("j.yaml", text));
    let doc = cluster.finished(job, SOON);
    let cause = |task: &serde_json::Value| {
        task["attempts"].as_array()?.last()?["cause_text"].as_str().map(String::from)
    };
    let causes: Vec<String> = doc["tasks"].as_array().unwrap().iter().filter_map(cause).collect();
    let named = "exited with code 3; line 2 failed";
    assert_eq!(causes[..4], [(); 4].map(|()| format!("{named}: `(exit 3) | cat`")), "{doc:#}");
    assert_eq!(causes[4], format!("{named}: `sh -c \"(exit $code) | cat\"`"));
    assert_eq!(causes[5], named);
    assert!(causes[6].starts_with(named), "{}", causes[6]);
    assert!(causes[7].contains("the check exited with code 1 in line 2"), "{}", causes[7]);
    assert_eq!(doc["tasks"][8]["state"], "succeeded");
    let script = cluster.file("train.sh", "echo $0 $1\n(exit 3) | cat\n");
    let ran = cluster.cli.run(&["run", "--", "bash", &script, "a"]);
    assert_eq!((ran.code, ran.stdout), (Some(3), format!("{script} a\n")));
    let log = cluster.cli.run(&["logs", &format!("{job}.text"), "--stderr"]);
    assert!(log.stdout.contains("[muster] line 2 failed: `(exit 3) | cat`"), "{log:?}");
}
