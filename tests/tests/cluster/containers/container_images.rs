//! Images from a registry, and containers that cannot start.

use crate::access::secrets::set;
use crate::containers::{IMAGE, contained, podman, wait_no_container};
use crate::workers::SOON;
use muster_tests::{Cluster, until};
use serde_json::{Value, json};
use std::process::Command;

const REGISTRY: &str = include_str!("registry.py");

fn submit(cluster: &Cluster, container: &Value) -> u64 {
    let job = json!({"tasks": {"t": {"container": container, "run": "test $OF_IMAGE = yes"}}});
    cluster.submit(&cluster.file("job.json", &job.to_string()))
}

/// Checks that a task with this container does not start, and that its cause has this text.
fn assert_refused(cluster: &Cluster, container: &Value, text: &str) {
    let job = submit(cluster, container).to_string();
    until(text, SOON, || {
        let doc = cluster.cli.json(&["show", &job])?;
        let cause = doc["tasks"][0]["attempts"][0]["cause"].as_str().unwrap_or_default();
        cause.contains(text).then_some(()).ok_or_else(|| format!("{doc:#}{}", cluster.logs()))
    });
    let _ = cluster.cli.run(&["cancel", &job]);
}

#[test]
fn container_image_is_pulled_with_a_login() {
    let Some(cluster) = contained("none") else { return };
    let dir = cluster.dir.path().join("registry");
    let pushed = podman(&cluster, &["push", "--quiet", IMAGE, &format!("dir:{}", dir.display())]);
    assert!(pushed.status.success() && podman(&cluster, &["rmi", IMAGE]).status.success(), "{pushed:?}");
    // If the test fails, the cluster kills the registry: its command line has the directory.
    let script = cluster.file("registry.py", REGISTRY);
    let mut registry = Command::new("python3").arg(script).arg(&dir).spawn().unwrap();
    let port = until("the registry", SOON, || std::fs::read_to_string(dir.join("port")));
    let image = |name: &str| format!("127.0.0.1:{port}/{name}:1");

    assert_refused(&cluster, &json!({"image": image("absent")}), "the registry has no image");
    assert_refused(&cluster, &json!({"image": image("private")}), "its registry needs a login");
    set(&cluster, "registry", "ann:secret");
    let job = submit(&cluster, &json!({"image": image("private"), "login": "registry"}));
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    let digest = podman(&cluster, &["image", "inspect", "--format={{.Digest}}", &image("private")]).stdout;
    assert_eq!(doc["tasks"][0]["image_digest"], String::from_utf8_lossy(&digest).trim(), "{doc:#}");
    registry.kill().unwrap();
    registry.wait().unwrap();
}

#[test]
fn container_image_follows_its_tag_and_outlasts_its_registry() {
    let Some(cluster) = contained("none") else { return };
    let dir = cluster.dir.path().join("registry");
    let pushed = podman(&cluster, &["push", "--quiet", IMAGE, &format!("dir:{}", dir.display())]);
    assert!(pushed.status.success(), "{pushed:?}");
    let script = cluster.file("registry.py", REGISTRY);
    let mut registry = Command::new("python3").arg(script).arg(&dir).spawn().unwrap();
    let port = until("the registry", SOON, || std::fs::read_to_string(dir.join("port")));
    let image = format!("127.0.0.1:{port}/private:1");
    let file = cluster.dir.path().join("image.tar").display().to_string();
    let old = podman(&cluster, &["import", "--quiet", "--change", "ENV=OF_IMAGE=old", &file, &image]);
    assert!(old.status.success(), "{old:?}");
    set(&cluster, "registry", "ann:secret");
    let run = |container: Value| cluster.finished(submit(&cluster, &container), SOON);

    assert_eq!(run(json!({"image": image, "login": "registry", "pull": "missing"}))["state"], "failed");
    let fresh = run(json!({"image": image, "login": "registry"}));
    assert!(fresh["state"] == "succeeded" && !fresh.to_string().contains("may be outdated"), "{fresh:#}");
    registry.kill().unwrap();
    registry.wait().unwrap();
    let local = run(json!({"image": image}));
    assert_eq!(local["state"], "succeeded", "{local:#}");
    let shown = cluster.cli.run(&["show", "3"]).ok();
    assert!(shown.contains("may be outdated"), "{shown}");
}

#[test]
fn container_image_that_is_built_again_is_used_by_the_next_job() {
    let Some(cluster) = contained("none") else { return };
    let run = || cluster.cli.run(&["run", "--container", IMAGE, "--", "sh", "-c", "echo $OF_IMAGE"]).ok();
    // After two jobs, the worker asks podman only if its images have changed.
    assert_eq!([run(), run()], ["yes\n", "yes\n"]);
    let file = cluster.dir.path().join("image.tar").display().to_string();
    let built = podman(&cluster, &["import", "--quiet", "--change", "ENV=OF_IMAGE=new", &file, IMAGE]);
    assert!(built.status.success(), "{built:?}");
    assert_eq!(run(), "new\n");
    // Each job has the version that it has used.
    let id = String::from_utf8_lossy(&built.stdout).trim().to_owned();
    let shown = |job: &str| cluster.cli.run(&["show", job, "--full"]).ok();
    assert!(shown("3").contains(&format!("\nimage {IMAGE} ({id})\n")), "{id}: {}", shown("3"));
    assert!(shown("2.main").contains(&format!("\nimage {IMAGE} (sha256:")) && !shown("2").contains(&id));
}

#[test]
fn container_image_of_a_revision_stays_when_its_tag_moves() {
    let Some(cluster) = contained("none") else { return };
    // It never listens, so the second replica follows the cancel of the first one.
    let task = json!({"container": {"image": IMAGE}, "run": "echo is $OF_IMAGE; sleep 600", "service": {}});
    let _ =
        cluster.submit(&cluster.file("job.json", &json!({"name": "m", "tasks": {"t": task}}).to_string()));
    let output = |job: &str| {
        until("the output of a replica", SOON, || {
            let text = cluster.cli.run(&["logs", job]).stdout;
            if text.contains("is ") { Ok(text) } else { Err(cluster.logs()) }
        })
    };
    assert_eq!(output("2"), "is yes\n");
    let file = cluster.dir.path().join("image.tar").display().to_string();
    let built = podman(&cluster, &["import", "--quiet", "--change", "ENV=OF_IMAGE=new", &file, IMAGE]);
    assert!(built.status.success(), "{built:?}");

    let _ = cluster.cli.run(&["cancel", "2"]).ok();

    assert_eq!(output("3"), "is yes\n");
    let _ = cluster.cli.run(&["cancel", "1"]).ok();
    wait_no_container(&cluster);
}

#[test]
fn container_mount_that_isolation_does_not_allow_has_a_cause() {
    let Some(cluster) = contained("user") else { return };
    let mount = cluster.dir.path().join("image").display().to_string();
    assert_refused(&cluster, &json!({"image": IMAGE, "mounts": [mount]}), "`isolation.writable`");
    wait_no_container(&cluster);
}

#[test]
fn container_that_cannot_start_has_a_cause_and_leaves_nothing() {
    let Some(cluster) = contained("none") else { return };
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    // An archive without files is two blocks of zeros.
    std::fs::write(path("empty.tar"), [0_u8; 1024]).unwrap();
    for args in [
        &["import", "--quiet", "--arch=s390x", &path("image.tar"), "localhost/other:1"][..],
        &["import", "--quiet", &path("empty.tar"), "localhost/empty:1"],
    ] {
        let imported = podman(&cluster, args);
        assert!(imported.status.success(), "{imported:?}");
    }
    for (container, text) in [
        (json!({"image": "localhost/other:1"}), "is for s390x"),
        (json!({"image": "localhost/empty:1"}), "\"/bin/sh\" is not in the image"),
        (json!({"image": IMAGE, "mounts": [path("absent")]}), "does not exist on this worker"),
    ] {
        assert_refused(&cluster, &container, text);
    }
    wait_no_container(&cluster);
}
