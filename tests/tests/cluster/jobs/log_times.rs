//! The order and the times of captured output.

use muster_tests::{Cluster, Http};
use std::time::Duration;

/// Writes each line after the worker has read the one before.
const JOB: &str = r#"name: talk
tasks:
  t:
    run: |
      read_by_worker() { until grep -qs "$1" "$MUSTER_OUTPUT_DIR"/../std*.log; do sleep 0.01; done; }
      echo one; read_by_worker one
      echo two >&2; read_by_worker two
      echo three; read_by_worker three
      echo four >&2
"#;

#[test]
fn log_lines_of_both_streams_are_in_order_and_have_times() {
    let mut cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let job = cluster.submit(&cluster.file("talk.yaml", JOB));
    let doc = cluster.finished(job, Duration::from_secs(60));
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    let bearer = format!("Bearer {}", cluster.user_token());
    let logs = |cluster: &Cluster, query: &str| {
        let path = format!("/v1/jobs/{job}/logs{query}");
        Http::new(&cluster.member_address(0), "GET", &path).header("authorization", &bearer).send().text()
    };
    assert_eq!(logs(&cluster, ""), "one\ntwo\nthree\nfour\n");

    // The store has the same output with the same times.
    let dated = logs(&cluster, "?timestamps=true");
    cluster.kill_agent("w1");
    assert_eq!(logs(&cluster, "?timestamps=true"), dated);
    let times: Vec<&str> = dated.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(times.len() == 4 && times.is_sorted() && times[0].ends_with('Z'), "{dated}");

    let printed = cluster.cli.run(&["logs", &job.to_string(), "--timestamps"]);
    for (text, expected) in [(&printed.stdout, ["one", "three"]), (&printed.stderr, ["two", "four"])] {
        // A local time such as `2026-12-21 14:03:07 `.
        let lines: Vec<&str> = text.lines().filter_map(|line| line.get(20..)).collect();
        assert_eq!(lines, expected, "{text}");
    }
}

#[test]
pub(crate) fn log_of_a_progress_bar_has_the_time_of_its_last_state_in_a_pipe() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let file =
        "name: bar\ntasks: {t: {run: 'printf \"\\repoch 1\"; printf \"\\repoch 2\"; printf \"\\nend\"'}}\n";
    let job = cluster.submit(&cluster.file("bar.yaml", file));
    let doc = cluster.finished(job, Duration::from_secs(60));
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    let printed = cluster.cli.run(&["logs", &job.to_string(), "-t"]).ok();
    let lines: Vec<&str> = printed.lines().filter_map(|line| line.get(20..)).collect();
    assert_eq!(lines, ["epoch 2", "end"], "{printed:?}");
    assert_eq!(cluster.cli.run(&["logs", &job.to_string()]).ok(), "\repoch 1\repoch 2\nend");
}

#[test]
fn log_line_without_a_line_break_comes_before_the_output_of_later_tasks() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let file = "name: open\ntasks: {a: {run: 'printf one'}, b: {needs: [a], run: 'echo two'}}\n";
    let job = cluster.submit(&cluster.file("open.yaml", file));
    assert_eq!(cluster.finished(job, Duration::from_secs(60))["state"], "succeeded");
    assert_eq!(cluster.cli.run(&["logs", &job.to_string(), "--prefix"]).ok(), "a | one\nb | two\n");
}
