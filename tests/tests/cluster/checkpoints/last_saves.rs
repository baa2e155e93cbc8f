//! The save of a task that is asked to stop: the time that it gets, and its fate on a worker that outlives its notice.

use muster_tests::cluster::bring_store_back;
use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Writes what it finds to `start-N`. On SIGTERM, it saves for `$2` fifths of a second.
const SCRIPT: &str = r#"
mkdir -p out
found=$(tail -n 1 out/state 2>/dev/null || echo nothing)
save() { echo "$1" >>out/state.tmp && mv out/state.tmp out/state; }
slowly() {
    for _ in $(seq "$1"); do head -c 100000 /dev/zero; echo; sleep 0.2; done >out/state.tmp
    save last
    exit 85
}
trap "slowly $2" TERM
[ "$MUSTER_ATTEMPT" = 1 ] && save first
echo "$found" >"$1/started.tmp" && mv "$1/started.tmp" "$1/start-$MUSTER_ATTEMPT"
while :; do sleep 0.2; done
"#;

fn cluster() -> Cluster {
    Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""])
}

/// Submits the script, and waits for its first checkpoint.
fn submit(cluster: &Cluster, fifths: u32) -> String {
    let script = cluster.file("train.sh", SCRIPT);
    let home = cluster.dir.path().display();
    let text =
        format!("run: [sh, '{script}', '{home}', '{fifths}']\ncheckpoint: {{dir: out, settle: 300ms}}\n");
    let job = cluster.submit(&cluster.file("train.yaml", &text)).to_string();
    assert_eq!(found_by(cluster, 1), "nothing");
    let copy = format!("{home}/first");
    until("the first checkpoint", SOON, || {
        let ran = cluster.cli.run(&["checkpoint", "get", &format!("{job}.main"), &copy]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
    job
}

/// The save that an attempt has found.
fn found_by(cluster: &Cluster, attempt: u32) -> String {
    let file = cluster.dir.path().join(format!("start-{attempt}"));
    until("the start", SOON, || std::fs::read_to_string(&file).map_err(|_| cluster.logs())).trim().to_owned()
}

fn succeeds(cluster: &Cluster, args: &[&str]) {
    let ran = cluster.cli.run(args);
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
}

#[test]
fn save_that_outlasts_the_default_grace_and_a_withdrawn_deadline_is_finished() {
    let cluster = cluster();
    // The grace period and the time until SIGKILL are 12 s.
    let job = submit(&cluster, 63);

    succeeds(&cluster, &["worker", "notice", "w1", "--in", "14s"]);
    until("the stop", SOON, || {
        let shown = cluster.cli.run(&["show", &job]).stdout;
        if shown.contains("was asked to stop") { Ok(()) } else { Err(shown) }
    });
    succeeds(&cluster, &["worker", "notice", "w1", "--withdraw"]);

    assert_eq!(found_by(&cluster, 2), "last");
    succeeds(&cluster, &["cancel", "--discard-results", &job]);
}

#[test]
fn slow_first_save_of_a_program_without_a_handler_is_finished_after_its_time_limit() {
    let cluster = cluster();
    let script =
        "mkdir out; for _ in $(seq 40); do head -c 999 /dev/zero; sleep 0.2; done >out/model.bin; sleep 600";
    let text = format!("run: {script}\ntimeout: 2s\ncheckpoint: {{dir: out, settle: 300ms}}\n");
    let job = cluster.submit(&cluster.file("train.yaml", &text));

    let _ = cluster.finished(job, SOON);

    let copy = cluster.dir.path().join("last");
    succeeds(&cluster, &["checkpoint", "get", &format!("{job}.main"), copy.to_str().unwrap()]);
    assert_eq!(copy.join("model.bin").metadata().unwrap().len(), 40 * 999);
}

#[test]
fn last_save_outlasts_the_deadline_of_a_worker_that_stays() {
    let cluster = cluster();
    let job = submit(&cluster, 1);
    let [store, away] = ["store", "away"].map(|name| cluster.dir.path().join(name));
    std::fs::rename(&store, &away).unwrap();
    // Root may write anywhere, so only a store that is no directory refuses writes.
    std::fs::write(&store, "").unwrap();

    succeeds(&cluster, &["worker", "notice", "w1", "--in", "5s"]);
    let after_deadline = std::time::Instant::now() + Duration::from_secs(6);
    until("an upload that outlasts the deadline", SOON, || {
        let shown = cluster.cli.run(&["show", &job]).stdout;
        let is_storing = shown.contains("stores its last save");
        if is_storing && std::time::Instant::now() > after_deadline { Ok(()) } else { Err(shown) }
    });
    std::fs::remove_file(&store).unwrap();
    bring_store_back(&away, &store);
    succeeds(&cluster, &["worker", "notice", "w1", "--withdraw"]);

    assert_eq!(found_by(&cluster, 2), "last");
    succeeds(&cluster, &["cancel", "--discard-results", &job]);
}
