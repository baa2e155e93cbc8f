//! A worker removes the images that it has pulled, and no others.

use crate::access::secrets::set;
use crate::containers::{IMAGE, contained, podman};
use crate::workers::SOON;
use muster_tests::until;
use serde_json::json;
use std::process::Command;

const REGISTRY: &str = include_str!("registry.py");
const FOREIGN: &str = "localhost/foreign:1";

#[test]
fn container_image_that_the_worker_pulled_is_removed_after_a_restart() {
    let Some(mut cluster) = contained("none") else { return };
    let top = cluster.dir.path().to_owned();
    let path = |name: &str| top.join(name).display().to_string();
    for args in [
        &["push", "--quiet", IMAGE, &format!("dir:{}", path("registry"))][..],
        &["rmi", IMAGE],
        &["import", "--quiet", &path("image.tar"), FOREIGN],
    ] {
        let done = podman(&cluster, args);
        assert!(done.status.success(), "{done:?}");
    }
    // If the test fails, the cluster kills the registry: its command line has the directory.
    let script = cluster.file("registry.py", REGISTRY);
    let mut registry = Command::new("python3").arg(script).arg(path("registry")).spawn().unwrap();
    let port = until("the registry", SOON, || std::fs::read_to_string(path("registry/port")));
    let pulled = format!("127.0.0.1:{port}/private:1");
    set(&cluster, "registry", "ann:secret");
    for container in [json!({"image": FOREIGN}), json!({"image": pulled, "login": "registry"})] {
        let job = json!({"tasks": {"t": {"container": container, "run": "test 1"}}});
        let doc = cluster.finished(cluster.submit(&cluster.file("job.json", &job.to_string())), SOON);
        assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    }
    registry.kill().unwrap();
    registry.wait().unwrap();
    assert!(podman(&cluster, &["image", "exists", &pulled]).status.success());

    // The same worker, with another setting.
    cluster.kill_agent("w1");
    cluster.start_worker_with("w1", &["--image-keep", "1s"]);
    until("the removal of the image", SOON, || {
        let code = podman(&cluster, &["image", "exists", &pulled]).status.code();
        if code == Some(1) { Ok(()) } else { Err(cluster.logs()) }
    });
    // This one has been unused for longer, so it would have been the first.
    assert!(podman(&cluster, &["image", "exists", FOREIGN]).status.success());
}
