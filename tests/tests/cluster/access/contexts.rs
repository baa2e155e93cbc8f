//! Contexts that members write for the user who starts them.

use muster_tests::{Cluster, free_port, until};
use std::time::Duration;

#[test]
fn contexts_of_two_clusters_are_kept_apart() {
    let cluster = Cluster::start(1, 0, &[]);
    let path = |name: &str| cluster.dir.path().join(name);
    let data = path("other").display().to_string();
    let listen = format!("127.0.0.1:{}", free_port());
    let args = ["coordinator", "--data-dir", &data, "--listen", &listen, "--bootstrap"];
    // The second start is a restart of the same cluster.
    for (log, done) in [("first.log", "was written"), ("second.log", "has the address of this member")] {
        let mut other = cluster.cli.daemon(&args, &path(log));
        let line = format!("context `default-2` {done}; `default`, another cluster, stays selected");
        until("the line about the context", Duration::from_secs(60), || {
            let said = std::fs::read_to_string(path(log)).unwrap_or_default();
            said.contains(&line).then_some(()).ok_or(said)
        });
        other.kill().unwrap();
        other.wait().unwrap();
    }
    let status = cluster.status().unwrap().to_string();
    assert!(status.contains(&cluster.member_address(0)) && !status.contains(&listen), "{status}");
}

#[test]
fn rejected_token_error_names_the_address_and_the_variable() {
    let cluster = Cluster::start(1, 0, &[]);
    let ran = cluster.cli.command(&["ps"]).env("MUSTER_TOKEN", "mu.ada.00").output().unwrap();
    let said = String::from_utf8_lossy(&ran.stderr);
    let error = format!("error: {} rejected the token in MUSTER_TOKEN\nhint: ", cluster.member_address(0));
    assert!(ran.status.code() == Some(1) && said.contains(&error), "{said}");
}
