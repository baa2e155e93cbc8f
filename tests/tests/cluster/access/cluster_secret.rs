//! The secret of the cluster is replaced while work runs. Tokens that follow from the previous one are valid
//! until an operator ends it.

use crate::access::secrets::set;
use muster_tests::{Cluster, Http, until};
use std::time::Duration;

/// Time limit for a state on a busy machine.
const SOON: Duration = Duration::from_secs(60);
const MEMBERS: usize = 3;

/// The statuses with which the members answer a call with this token.
fn answers(cluster: &Cluster, token: &str) -> Vec<u16> {
    let ask = |at| {
        let request = Http::new(&cluster.member_address(at), "GET", "/v1/jobs");
        request.header("authorization", &format!("Bearer {token}")).send().status
    };
    (0..MEMBERS).map(ask).collect()
}

/// Waits until all members answer.
fn wait_members(cluster: &Cluster) {
    until("all members", SOON, || {
        let status = cluster.status()?;
        (status["answering"] == MEMBERS).then_some(()).ok_or_else(|| status.to_string() + &cluster.logs())
    });
}

fn worker_token(cluster: &Cluster) -> String {
    let identity = std::fs::read_to_string(cluster.dir.path().join("w1/worker.toml")).expect("an identity");
    let identity: toml::Table = identity.parse().expect("TOML");
    identity["token"].as_str().expect("a token").to_owned()
}

#[test]
fn cluster_secret_is_replaced_while_work_runs() {
    let mut cluster = Cluster::start(MEMBERS, 1, &["--cpus", "4", "--notice-sources", ""]);
    set(&cluster, "KEY", "canary");
    let go = cluster.dir.path().join("go");
    let text = format!("tasks: {{a: {{run: 'until [ -e {} ]; do sleep 0.05; done'}}}}\n", go.display());
    let job = cluster.submit(&cluster.file("job.yaml", &text));
    let (old, old_of_worker) = (cluster.user_token(), worker_token(&cluster));

    // 1. All members and the worker use the next secret, and accept the previous one.
    let key = cluster.dir.path().join("next-recovery-key").display().to_string();
    let replace = ["cluster", "secure", "cluster-secret", "--recovery-key", &key];
    let known = cluster.cli.json(&replace).expect("replaced");
    assert_eq!(known["steps"][4]["name"], "previous-secret", "{known}");
    let again = cluster.cli.run(&replace);
    assert!(again.stderr.contains("exists already, so nothing was replaced"), "{again:?}");
    // The repetition of a call whose answer was lost changes nothing.
    std::fs::rename(&key, format!("{key}.pending")).expect("renamed");
    let known = cluster.cli.json(&replace).expect("continued");
    assert_eq!(known["steps"][4]["name"], "previous-secret", "{known}");
    let new = until("the token in the context", SOON, || {
        Some(cluster.user_token()).filter(|token| *token != old).ok_or_else(|| cluster.logs())
    });
    until("the token of the worker", SOON, || {
        if worker_token(&cluster) == old_of_worker { Err(cluster.logs()) } else { Ok(()) }
    });
    assert_eq!([answers(&cluster, &old), answers(&cluster, &new)], [vec![200; MEMBERS], vec![200; MEMBERS]]);
    let listed = cluster.cli.run(&["cluster", "secure"]);
    assert!(listed.stderr.contains("ends with previous-secret: user admin, last used"), "{listed:?}");

    // 2. A member restarts before the previous secret ends, and another one afterwards.
    cluster.kill_member(1);
    cluster.restart_member(1);
    wait_members(&cluster);
    let _ = cluster.cli.run(&["cluster", "secure", "previous-secret"]).ok();
    until("the end of the previous secret", SOON, || {
        let answers = answers(&cluster, &old);
        if answers == [401; MEMBERS] { Ok(()) } else { Err(answers) }
    });
    cluster.kill_member(2);
    cluster.restart_member(2);
    wait_members(&cluster);

    // 3. The worker registers again, its task has run on, and secrets can be read.
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    std::fs::write(&go, "").expect("a file");
    let ended = cluster.finished(job, SOON);
    assert_eq!(ended["state"], "succeeded", "{ended}");
    assert_eq!(ended["tasks"][0]["attempts"].as_array().map(Vec::len), Some(1), "{ended}");
    let print = ["run", "--secret", "KEY=env", "--", "sh", "-c", "echo ${#KEY}"];
    assert_eq!(cluster.cli.run(&print).ok(), "6\n");
    let audit = cluster.cli.run(&["audit", "list", "--call", "Secure"]).ok();
    for object in ["the secret of the cluster", "the previous secret of the cluster"] {
        assert!(audit.contains(object), "{audit}");
    }
}

#[test]
fn cluster_secret_lists_stopped_workers_until_the_previous_one_ends() {
    let mut cluster = Cluster::start(1, 2, &["--notice-sources", ""]);
    set(&cluster, "KEY", "canary");
    cluster.kill_agent("w2");
    let old = cluster.user_token();
    let key = cluster.dir.path().join("next-recovery-key").display().to_string();
    let _ = cluster.cli.run(&["cluster", "secure", "cluster-secret", "--recovery-key", &key]).ok();
    until("the token in the context", SOON, || {
        if cluster.user_token() == old { Err(cluster.logs()) } else { Ok(()) }
    });
    let listed = until("the new token of w1", SOON, || {
        let ran = cluster.cli.run(&["cluster", "secure"]);
        if ran.code == Some(0) && !ran.stderr.contains("worker w1, not seen") {
            Ok(ran.stderr)
        } else {
            Err(ran.stderr)
        }
    });
    assert!(listed.contains("ends with previous-secret: worker w2, not seen"), "{listed}");
    assert!(listed.contains("--role metrics") && !listed.contains("renewed"), "{listed}");
    let ended = cluster.cli.run(&["cluster", "secure", "previous-secret"]);
    assert!(ended.stderr.contains("warning: ended with the previous secret: worker w2"), "{ended:?}");
    assert!(ended.stderr.contains("remove its data directory"), "{ended:?}");
}
