//! A log is whole, also if it exceeds what its worker keeps.

use muster_tests::{Cluster, until};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);

fn rows(numbers: std::ops::RangeInclusive<u32>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

#[test]
fn whole_log_is_read_from_the_worker_and_the_store_across_a_restart_of_the_agent() {
    let mut cluster = Cluster::start(1, 1, &["--log-cap", "64KiB", "--notice-sources", ""]);
    let go = cluster.dir.path().join("go");
    let run = format!("seq 40000; until [ -e {} ]; do sleep 0.05; done; seq 40001 80000", go.display());
    let job = cluster.submit(&cluster.file("j.yaml", &format!("name: j\ntasks: {{t: {{run: '{run}'}}}}\n")));
    let logs =
        |cluster: &Cluster, more: &[&str]| cluster.cli.run(&[&["logs", "1", "--stdout"], more].concat());
    until("the first rows", WITHIN, || {
        let ran = logs(&cluster, &[]);
        assert!(!ran.stderr.contains("dropped"), "{}", ran.stderr);
        if ran.stdout == rows(1..=40_000) { Ok(()) } else { Err(format!("{} bytes", ran.stdout.len())) }
    });
    // The worker has fewer of the last lines.
    assert!(logs(&cluster, &["--tail", "20000"]).stdout == rows(20_001..=40_000));

    cluster.kill_agent("w1");
    std::fs::write(&go, "").unwrap();
    cluster.start_worker("w1");
    assert_eq!(cluster.finished(job, WITHIN)["state"], "succeeded", "{}", cluster.logs());
    cluster.kill_agent("w1");
    let ran = logs(&cluster, &[]);
    assert!(ran.stdout == rows(1..=80_000), "{} bytes: {}", ran.stdout.len(), ran.stderr);
    assert_eq!(logs(&cluster, &["--tail", "2"]).stdout, "79999\n80000\n");

    let folder = cluster.dir.path().join("store/logs/1/0/0/1.stdout.parts");
    std::fs::remove_file(std::fs::read_dir(folder).unwrap().flatten().map(|it| it.path()).min().unwrap())
        .unwrap();
    let said = logs(&cluster, &[]).stderr;
    assert!(said.contains("bytes of stdout of t were dropped here") && said.contains("--log-cap"), "{said}");
}
