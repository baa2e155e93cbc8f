//! No container runs without a lease, whichever process of its worker is killed. A kernel lock verifies
//! this: the first attempt holds it until it is killed, and the second one must get it at once.

use crate::containers::{add_worker, contained, wait_no_container, wait_output, with_programs};
use crate::scaled;
use crate::workers::SOON;
use crate::workers::shims::signal_shims;
use muster_tests::Cluster;
use muster_tests::cluster::pids_with;
use nix::sys::signal::{Signal, kill};
use serde_json::json;

/// What the first attempt does with SIGTERM.
const IGNORES: &str = "";
const EXITS: &str = "exit 0";

/// A cluster whose worker `w1` runs the first attempt of a job, and that job. `None` if this machine has no
/// containers.
fn holding(on_term: &str, lease: &str) -> Option<(Cluster, u64)> {
    if !std::path::Path::new("/usr/bin/flock").exists() {
        muster_tests::skip("there is no flock(1) here (util-linux)");
        return None;
    }
    let cluster = contained("none")?;
    let lock = cluster.file("lock", "");
    // The shell holds the lock, and so does each process that it starts.
    let run = json!(format!(
        "exec 9<{lock}; /usr/bin/flock -n 9 || exit 99; test $MUSTER_ATTEMPT -gt 1 && exit 0; \
         trap '{on_term}' TERM; echo holding; while :; do sleep 0.1; done"
    ));
    let container = with_programs(&[std::path::Path::new(&lock)]);
    let text = format!("tasks: {{t: {{lease: {lease}, retry: {{attempts: 2}}, run: {run}, {container}}}}}\n");
    let job = cluster.submit(&cluster.file("job.yaml", &text));
    wait_output(&cluster, job, "holding");
    Some((cluster, job))
}

/// Sends a signal to the `podman run` of `w1`.
fn signal_engine(cluster: &Cluster, signal: Signal) {
    let mut found = pids_with(&cluster.dir.path().join("w1").display().to_string());
    found.retain(|pid| {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "podman\n")
    });
    assert_eq!(found.len(), 1, "{}", cluster.logs());
    kill(found[0], signal).unwrap();
}

/// Checks that the first attempt has ended in this state, and that the second one got the lock.
fn assert_replaced(cluster: &Cluster, job: u64, state: &str) {
    let doc = cluster.finished(job, SOON);
    let attempts = doc["tasks"][0]["attempts"].as_array().unwrap();
    let states: Vec<&str> = attempts.iter().filter_map(|attempt| attempt["state"].as_str()).collect();
    assert_eq!(states, [state, "succeeded"], "{doc:#}{}", cluster.logs());
}

/// The engine hangs in every second round, so the shim alone must stop the container.
#[test]
fn container_ends_with_its_lease_after_sigkill_of_the_agent() {
    for round in 0..scaled(1, 20) {
        let Some((mut cluster, job)) = holding(IGNORES, "10s") else { return };
        if round.is_multiple_of(2) {
            signal_engine(&cluster, Signal::SIGSTOP);
        }
        cluster.kill_agent("w1");
        add_worker(&mut cluster, "w2", "none");
        assert_replaced(&cluster, job, "lost");
        // The next agent removes what the engine has left.
        cluster.start_worker("w1");
        wait_no_container(&cluster);
    }
}

/// A program that exits with 0 when it is stopped has not done its work, so it must not succeed.
#[test]
fn container_ends_after_sigkill_of_the_engine() {
    for on_term in [EXITS, IGNORES].into_iter().cycle().take(scaled(1, 20) as usize) {
        let Some((cluster, job)) = holding(on_term, "60s") else { return };
        signal_engine(&cluster, Signal::SIGKILL);
        assert_replaced(&cluster, job, "failed");
        wait_no_container(&cluster);
    }
}

#[test]
fn container_ends_after_sigkill_of_the_shim() {
    for _ in 0..scaled(1, 20) {
        let Some((cluster, job)) = holding(IGNORES, "60s") else { return };
        signal_shims(&cluster, "w1", Signal::SIGKILL);
        assert_replaced(&cluster, job, "lost");
        wait_no_container(&cluster);
    }
}

#[test]
fn container_ends_after_sigkill_of_the_agent_and_the_shim() {
    for _ in 0..scaled(1, 20) {
        let Some((mut cluster, job)) = holding(IGNORES, "60s") else { return };
        cluster.kill_agent("w1");
        signal_shims(&cluster, "w1", Signal::SIGKILL);
        // No process of the worker is left that could stop the container.
        let lock = std::fs::File::open(cluster.dir.path().join("lock")).unwrap();
        muster_tests::until("the end of the container", SOON, || lock.try_lock());
        drop(lock);
        cluster.start_worker("w1");
        assert_replaced(&cluster, job, "lost");
        wait_no_container(&cluster);
    }
}
