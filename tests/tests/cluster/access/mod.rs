//! Users with roles in a namespace, and the audit log. `coordinator/src/server/access_test.rs` makes every
//! call with every role.

mod any_call;
pub mod cluster_secret;
pub mod contexts;
pub mod join_tokens;
pub mod login;
pub mod machine_certificates;
mod marked_secret;
mod markers;
mod matrix;
pub mod secrets;
pub mod teams;
pub mod tls;

use muster_tests::{Cluster, Http, Ran, until};
use serde_json::Value;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Time within which all members reject a revoked token.
const REVOKED_WITHIN: Duration = Duration::from_secs(5);

/// Runs a command with this token instead of that of the context.
fn run_as(cluster: &Cluster, token: &str, args: &[&str]) -> Ran {
    let output = cluster.cli.command(args).env("MUSTER_TOKEN", token).output().expect("start the binary");
    Ran {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn entries(cluster: &Cluster, more: &[&str]) -> Vec<Value> {
    let doc = cluster.cli.json(&[&["audit", "list"], more].concat()).expect("the audit log");
    doc["entries"].as_array().expect("entries").clone()
}

#[test]
fn user_of_a_namespace_sees_only_its_jobs_until_the_token_is_revoked() {
    let cluster = Cluster::start(3, 1, &["--cpus", "2", "--notice-sources", ""]);
    let cli = &cluster.cli;
    let file = |queue: &str| {
        let text = format!("name: {queue}\nqueue: {queue}\ntasks: {{t: {{run: 'true'}}}}\n");
        cluster.file(&format!("{queue}.yaml"), &text)
    };
    let (own, other) = (file("research"), file("default"));
    let id = |ran: Ran| ran.ok().trim().to_owned();

    // 1. An admin gives bob a role in one namespace.
    let _ = cli.run(&["queue", "set", "research", "--namespace", "vision"]).ok();
    let create = ["token", "create", "--user", "bob", "--role", "submitter", "--namespace", "vision"];
    let bob = cli.run(&create).ok().trim().to_owned();
    let foreign = id(cli.run(&["submit", &other]));

    // 2. bob can use his queue, whatever his name is on this machine, and no other one.
    let job = id(run_as(&cluster, &bob, &["submit", &own]));
    let shown: Value =
        serde_json::from_str(&run_as(&cluster, &bob, &["show", &job, "-o", "json"]).ok()).unwrap();
    assert_eq!((&shown["user"], &shown["queue"]), (&"bob".into(), &"research".into()));
    let refused = run_as(&cluster, &bob, &["submit", &other]);
    assert!(refused.code == Some(1) && refused.stderr.contains("no queue \"default\""), "{refused:?}");
    for verb in ["show", "logs", "cancel", "explain"] {
        let refused = run_as(&cluster, &bob, &[verb, &foreign]);
        assert!(refused.code == Some(1) && refused.stderr.contains("no job"), "{verb}: {refused:?}");
    }
    let listed: Value = serde_json::from_str(&run_as(&cluster, &bob, &["ps", "-o", "json"]).ok()).unwrap();
    let listed: Vec<String> =
        listed["jobs"].as_array().unwrap().iter().map(|job| job["id"].to_string()).collect();
    assert_eq!(listed, [job.as_str()]);
    assert_eq!(run_as(&cluster, &bob, &["auth", "can-i", "submit"]).stdout, "yes\n");
    let drain = run_as(&cluster, &bob, &["auth", "can-i", "worker", "drain"]);
    assert!(
        drain.code == Some(1) && drain.stdout.starts_with("no: bob needs the role operator"),
        "{drain:?}"
    );
    assert_eq!(run_as(&cluster, &bob, &["worker", "drain", "w1"]).code, Some(1));

    // 3. The last admin stays.
    let last = cli.run(&["user", "remove", "admin"]);
    assert!(last.code == Some(1) && last.stderr.contains("would have no admin"), "{last:?}");

    // 4. All members reject a revoked token, and the output that it follows ends.
    let held = id(run_as(&cluster, &bob, &["submit", "--hold", &own]));
    let mut follower = cli.command(&["logs", "--follow", &held]);
    let follower = follower.env("MUSTER_TOKEN", &bob).stdout(Stdio::null()).stderr(Stdio::null());
    let mut follower = follower.spawn().expect("start the binary");
    let part = bob.split('.').nth(2).expect("the visible part");
    let _ = cli.run(&["token", "revoke", part]).ok();
    let revoked = Instant::now();
    for member in 0..3 {
        let request = Http::new(&cluster.member_address(member), "GET", "/v1/jobs");
        let request = request.header("authorization", &format!("Bearer {bob}"));
        until("a rejected token", REVOKED_WITHIN, || {
            let status = request.send().status;
            if status == 401 { Ok(()) } else { Err(status) }
        });
    }
    let ended = until("the end of the output", REVOKED_WITHIN, || follower.try_wait().unwrap().ok_or("open"));
    assert_eq!(ended.code(), Some(1));
    assert!(revoked.elapsed() < REVOKED_WITHIN);

    // 5. The audit log has all of it, on each member.
    let submitted = entries(&cluster, &["--user", "bob", "--call", "Submit"]);
    assert_eq!((&submitted[0]["object"], &submitted[0]["result"]), (&job.as_str().into(), &"done".into()));
    until("the denied calls", Duration::from_secs(60), || {
        let denied = entries(&cluster, &["--denied"]);
        let is_found = denied.iter().any(|entry| {
            entry["call"] == "Api/Submit"
                && entry["user"] == "bob"
                && entry["object"] == format!("token {part}")
        });
        if is_found { Ok(()) } else { Err(denied) }
    });
    let verified = cli.json(&["audit", "verify"]).expect("an unchanged log");
    let members = verified["members"].as_array().expect("members");
    assert!(members.len() == 3 && members.iter().all(|member| member["fault"].is_null()), "{verified}");
    let exported = cli.run(&["audit", "export"]).ok();
    let lines = exported.lines().map(|line| serde_json::from_str(line).expect("a JSON object on each line"));
    let mut lines: Vec<Value> = lines.collect();
    let head = lines.pop().expect("a signature at the end");
    assert!(head["signature"].is_string() && head["number"] == lines.len(), "{head}");
    for (number, entry) in (1_u64..).zip(&lines) {
        assert_eq!(entry["number"], number, "{entry}");
    }
}

#[test]
fn audit_log_is_compared_with_a_signed_export() {
    let cluster = Cluster::start(1, 0, &[]);
    let _ = cluster.cli.run(&["queue", "set", "research", "--namespace", "vision"]).ok();
    let export = cluster.cli.run(&["audit", "export"]).ok();
    let file = cluster.file("audit.jsonl", &export);
    let _ = cluster.cli.run(&["queue", "set", "speech", "--namespace", "vision"]).ok();
    let verify = || cluster.cli.run(&["audit", "verify", "--export", &file]);
    assert!(verify().ok().contains("are unchanged, as 1 earlier signature states"));

    let (entries, head) = export.trim_end().rsplit_once('\n').expect("entries and a signature");
    // Another text, a second entry with the same number, and a field that no hash covers.
    let without_first = entries.split_once('\n').map_or("", |(_, rest)| rest);
    for (forged, fault) in [
        (format!("{}\n{head}\n", entries.replace("research", "finance")), "was changed"),
        (format!("{entries}\n{}\n{head}\n", entries.replace("vision", "speech")), "has another entry"),
        (format!("{without_first}\n{}\n", head.replace('{', "{\"user\":\"bob\",")), "is neither an entry"),
    ] {
        cluster.file("audit.jsonl", &forged);
        let found = verify();
        assert_eq!((found.code, found.stdout.contains(fault)), (Some(1), true), "{found:?}");
    }

    // Another hash in the signed line, as a log that was written again would have.
    let mut head: Value = serde_json::from_str(head).unwrap();
    head["hash"] = "5a".repeat(32).into();
    cluster.file("audit.jsonl", &format!("{entries}\n{head}\n"));
    let changed = verify();
    assert_eq!(changed.code, Some(1), "{changed:?}");
    assert!(changed.stderr.contains("is not that of this cluster"), "{changed:?}");
}
