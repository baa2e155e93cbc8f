//! Uploads and downloads of artifacts: REST and the program store and read the same objects.

use muster_tests::http::Answer;
use muster_tests::{Cluster, Http};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

fn request(cluster: &Cluster, method: &str, query: &str) -> Http {
    Http::new(&cluster.member_address(0), method, &format!("/v1/artifacts/content?{query}"))
        .header("authorization", &format!("Bearer {}", cluster.user_token().trim()))
}

fn succeeded(answer: Answer) -> Answer {
    assert!(answer.status < 300, "{}", answer.text());
    answer
}

/// Runs a command in `dir`, and returns its stdout.
fn shell(dir: &Path, command: &str) -> Vec<u8> {
    let output = Command::new("sh").args(["-c", command]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    output.stdout
}

#[test]
fn archive_over_rest_is_stored_in_packs_that_each_download_reads() {
    let cluster = Cluster::start(1, 0, &[]);
    let top = cluster.dir.path();
    std::fs::create_dir_all(top.join("data/deep")).unwrap();
    for n in 0..600 {
        cluster.file(&format!("data/deep/{n}"), &format!("row {n}\n"));
    }
    shell(top, ": > data/empty && head -c 2500000 /dev/urandom > data/deep/300.large");
    let archive = shell(top, "tar c -C data .");

    succeeded(request(&cluster, "PUT", "name=sets/rows").bytes("application/x-tar", &archive).send());

    let objects = String::from_utf8(shell(top, "find store/blobs -type f")).unwrap();
    assert!(objects.lines().count() < 30, "{objects}");
    let _ = cluster.cli.run_in(top, &[], &["artifact", "get", "sets/rows", "got"]).ok();
    std::fs::write(top.join("rows.tar"), succeeded(request(&cluster, "GET", "name=sets/rows").send()).body)
        .unwrap();
    shell(top, "mkdir sent && tar xf rows.tar -C sent && diff -r data sent && diff -r data got");
    assert_eq!(request(&cluster, "GET", "name=sets/rows&path=deep/77").send().text(), "row 77\n");
    let again = cluster.cli.run_in(top, &[], &["artifact", "put", "sets/rows", "data"]);
    assert!(again.stderr.contains("has this content already"), "{again:?}");
}

#[test]
fn file_from_the_python_client_is_one_version_over_rest_and_through_the_program() {
    let cluster = Cluster::start(1, 0, &[]);
    let top = cluster.dir.path();
    cluster.file("step-9.pt", "weights");
    std::fs::set_permissions(top.join("step-9.pt"), std::fs::Permissions::from_mode(0o600)).unwrap();
    std::os::unix::fs::symlink("step-9.pt", top.join("best.pt")).unwrap();
    let upload = request(&cluster, "PUT", "name=models/a&file=best.pt");
    succeeded(upload.body("application/octet-stream", "weights").send());

    let again = cluster.cli.run_in(top, &[], &["artifact", "put", "models/a", "best.pt", "--as-rest"]);

    assert!(again.stderr.contains("has this content already"), "{again:?}");
}
