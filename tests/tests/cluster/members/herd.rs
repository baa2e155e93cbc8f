//! Three members with the simulated workers of `muster bench herd`, which use the sessions of real ones.

use muster_tests::Cli;
use std::collections::BTreeMap;

/// The figures of a short run, rounded down.
fn herd(options: &str) -> BTreeMap<String, u64> {
    let dir = tempfile::tempdir().unwrap();
    let cli = Cli { config_dir: dir.path().to_owned() };
    let common = "bench herd --small 0 --samples 0 --lease default --skip rest,views,busy,follower";
    let args: Vec<&str> = common.split(' ').chain(options.split(' ')).collect();
    let report = cli.json(&args).unwrap();
    let figures = report["figures"].as_array().unwrap().iter();
    figures.filter_map(|it| Some((it["name"].as_str()?.to_owned(), it["value"].as_f64()? as u64))).collect()
}

#[test]
fn sessions_spread_after_the_restart_of_a_member() {
    // So many connections also reach the threads for sessions.
    let figures = herd("--workers 180 --failovers 1 --spread");
    assert!(figures["sessions_spread"] < 60, "{figures:?}");
    assert_eq!([figures["tasks_lost"], figures["sessions_broken"]], [0, 0], "{figures:?}");
}

#[test]
fn herd_resumes_its_gang_over_shared_connections() {
    let figures = herd("--workers 150 --gpus 1 --connections 2 --failovers 0 --gang 130 --gang-within 60s");
    let names = ["gangs_started", "gangs_resumed", "gang_losses", "sessions_broken"];
    assert_eq!(names.map(|name| figures[name]), [1, 1, 0, 0], "{figures:?}");
    assert!((1..4_096).contains(&figures["gang_resume_bytes"]), "{figures:?}");
}
