//! Collections of artifacts: `muster artifact`, `muster lineage`, their REST calls, and inputs from outside.

use muster_tests::{Cluster, Http, Ran};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Time limit for a job on a busy machine.
const SOON: Duration = Duration::from_secs(60);
/// The SHA-256 of `hello` and a line break.
const HELLO: &str = "5891b5b522d5df086d0ff0b110fbd9d21bb4fc7163af34d08286a2e846f6be03";

const INGEST: &str = r#"
params: {day: "2026-12-01", text: one}
tasks:
  fetch:
    run: cd $MUSTER_OUTPUT_DIR; mkdir d; echo {{ params.text }} > d/rows; touch d/empty; ln -s rows d/link
    outputs: {data: {path: d, publish: "datasets/raw@{{ params.day }}"}}
"#;
const TRAIN: &str = r#"
tasks:
  train:
    inputs: {data: "datasets/raw@2026-12-01", first: 1.fetch.data}
    run: cat $MUSTER_INPUT_DATA/rows $MUSTER_INPUT_FIRST/link > $MUSTER_OUTPUT_DIR/model.txt
    outputs: {model: {path: model.txt, publish: models/digits}}
"#;

/// Runs a command whose words have no blanks in the directory of the cluster.
fn muster(cluster: &Cluster, line: &str) -> Ran {
    let words: Vec<&str> = line.split(' ').collect();
    let output = cluster.cli.command(&words).current_dir(cluster.dir.path()).output().expect("the binary");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ran { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
}

fn document(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&muster(cluster, &format!("{line} --output json")).ok()).expect("JSON")
}

fn refused(cluster: &Cluster, line: &str, cause: &str) {
    let ran = muster(cluster, line);
    assert!(ran.code != Some(0) && ran.stderr.contains(cause), "{line}: {ran:?}");
}

fn submit(cluster: &Cluster, options: &str) -> u64 {
    muster(cluster, &format!("submit {options}")).ok().trim().parse().expect("an ID")
}

fn succeeds(cluster: &Cluster, job: u64) {
    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}");
}

fn read(cluster: &Cluster, path: &str) -> String {
    std::fs::read_to_string(cluster.dir.path().join(path)).expect(path)
}

fn ids(list: &Value) -> Vec<&str> {
    list.as_array().expect("a list").iter().filter_map(|entry| entry["id"].as_str()).collect()
}

#[test]
fn collections_are_published_pinned_kept_and_survive_a_restart() {
    let mut cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let _ = cluster.file("ingest.yaml", INGEST);
    let _ = cluster.file("train.yaml", TRAIN);
    refused(&cluster, "submit train.yaml", "has no collection \"datasets/raw\"");

    // 1. The same files for the same date add no version, although their times differ.
    for _ in 0..2 {
        succeeds(&cluster, submit(&cluster, "ingest.yaml"));
    }
    assert_eq!(ids(&document(&cluster, "artifact list datasets/raw")["artifacts"]), ["datasets/raw@1"]);

    // 2. A waiting job keeps its version when the alias moves, and protects it from the limits.
    let train = submit(&cluster, "train.yaml --hold --request-id once");
    succeeds(&cluster, submit(&cluster, "ingest.yaml --param text=two"));
    assert_eq!(submit(&cluster, "train.yaml --hold --request-id once"), train);
    assert_eq!(document(&cluster, "artifact keep datasets/raw --versions 1")["deleted"], 0);
    refused(&cluster, "artifact delete datasets/raw@1", "unfinished jobs read datasets/raw@1: 3");
    refused(&cluster, "artifact delete datasets/raw@2", "has an alias: 2026-12-01");
    let _ = muster(&cluster, "release 3").ok();
    succeeds(&cluster, train);
    let _ = muster(&cluster, "artifact get 3.train.model model").ok();
    assert_eq!(read(&cluster, "model"), "one\none\n");
    assert!(muster(&cluster, "artifact get models/digits model").stderr.contains("already here"));
    cluster.file("model", "mine");
    refused(&cluster, "artifact get models/digits model", "--force");

    // 3. Versions, aliases and lineage are durable.
    let _ = muster(&cluster, "artifact alias models/digits@1 prod").ok();
    let _ = muster(&cluster, "artifact keep datasets/raw --versions 1").ok();
    cluster.kill_member(0);
    cluster.restart_member(0);
    let _ = cluster.leader();
    let origin = &document(&cluster, "artifact show models/digits@prod")["origin"];
    assert_eq!((&origin["job"], &origin["attempt"]), (&json!(3), &json!(1)));
    assert_eq!(ids(&origin["inputs"]), ["datasets/raw@1", "1.fetch.data"]);
    let lineage = muster(&cluster, "lineage models/digits@prod").ok();
    assert!(lineage.contains("datasets/raw@1  (deleted)") && lineage.contains("1.fetch  (task"), "{lineage}");
    let _ = muster(&cluster, "artifact get datasets/raw@2026-12-01").ok();
    assert_eq!([read(&cluster, "raw/link"), read(&cluster, "raw/empty")], ["two\n", ""]);
}

#[test]
fn collections_are_the_same_for_rest_and_belong_to_a_namespace() {
    let cluster = Cluster::start(1, 0, &[]);
    let ask = |token: &str, method: &str, path: &str| {
        let call = Http::new(&cluster.member_address(0), method, &format!("/v1/artifacts{path}"));
        call.header("authorization", &format!("Bearer {token}"))
    };
    let admin = cluster.user_token();
    let long = "0123456789".repeat(250_000);
    for (version, content) in [(1, ""), (2, long.as_str())] {
        let sent = ask(&admin, "PUT", "/content?name=a/b&file=f.txt").body("text/plain", content).send();
        assert_eq!(sent.json()["version"], version, "{}", sent.text());
        let got = ask(&admin, "GET", "/content?name=a/b@latest").send();
        assert!(got.text() == content && got.header("muster-artifact") == format!("a/b@{version}"));
        let _ = muster(&cluster, "artifact get a/b --force").ok();
        assert!(read(&cluster, "f.txt") == content);
        assert_eq!(document(&cluster, "artifact put a/b f.txt")["is_new"], false);
    }
    let page = ask(&admin, "GET", "?collection=a/b&limit=1").send().json();
    assert_eq!((ids(&page["artifacts"]), &page["next"]), (vec!["a/b@2"], &json!("2")));

    let token = |options: &str| muster(&cluster, &format!("token create {options}")).ok().trim().to_owned();
    let other = token("--user bob --role submitter --namespace vision");
    assert_eq!(ask(&other, "GET", "").send().json()["artifacts"], json!([]));
    assert_eq!(ask(&other, "GET", "/info?name=a/b").send().problem().1, "ARTIFACT_NOT_FOUND");
    assert_eq!(ask(&other, "GET", "/content?name=a/b&namespace=default").send().status, 403);
    let alias = |token: &str| {
        let body = r#"{"name": "a/b@1", "alias": "prod", "namespace": "default"}"#;
        ask(token, "POST", "/alias").body("application/json", body).send().status
    };
    assert_eq!([alias(&other), alias(&token("--user eve --role viewer")), alias(&admin)], [403, 403, 200]);
    assert!(muster(&cluster, "audit list").ok().contains("artifact a/b@prod to 1"));
}

/// A bucket in which each object is `hello`. Returns its URL and the heads of the requests.
fn bucket() -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (seen, requests) = channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
            let (status, body) = if head.starts_with("HEAD") { (200, "") } else { (206, "hello\n") };
            let _ = seen.send(head);
            let _ = write!(
                stream,
                "HTTP/1.1 {status} OK\r\ncontent-length: 6\r\ncontent-range: bytes 0-5/6\r\netag: \"1\"\r\n\
                 last-modified: Tue, 01 Dec 2026 00:00:00 GMT\r\nconnection: close\r\n\r\n{body}"
            );
        }
    });
    (url, requests)
}

#[test]
fn input_from_a_bucket_needs_its_digest_and_never_gets_the_key_of_the_worker() {
    let (url, requests) = bucket();
    let mut cluster = Cluster::start(1, 0, &[]);
    let env = [("AWS_ENDPOINT_URL", &*url), ("AWS_ACCESS_KEY_ID", "WORKER"), ("AWS_SECRET_ACCESS_KEY", "w")];
    cluster.add_worker_with("w1", &["--cpus", "2", "--notice-sources", ""], &env);
    cluster.wait_workers(1);
    let run = |digest: &str, more: &str| {
        let input = format!("inputs: {{text: 's3://data/in/a.txt#sha256={digest}'}}");
        let task = format!("tasks: {{a: {{run: 'grep -x hello $MUSTER_INPUT_TEXT', {input}{more}}}}}");
        let doc = cluster.finished(cluster.submit(&cluster.file("job.yaml", &task)), SOON);
        (doc, requests.try_iter().collect::<Vec<_>>().join("\n"))
    };
    let (doc, heads) = run(HELLO, "");
    assert_eq!(doc["state"], "succeeded", "{doc:#}");
    assert!(heads.contains("GET /data/in/a.txt") && !heads.contains("authorization"), "{heads}");

    crate::access::secrets::set(&cluster, "AWS_SECRET_ACCESS_KEY", "t");
    let (doc, heads) = run(HELLO, ", env: {AWS_ACCESS_KEY_ID: TASK}, secrets: [AWS_SECRET_ACCESS_KEY]");
    assert_eq!(doc["state"], "succeeded", "{doc:#}");
    assert!(heads.contains("Credential=TASK/") && !heads.contains("WORKER"), "{heads}");

    let (doc, _) = run(&"0".repeat(64), "");
    assert!(doc["state"] == "failed" && doc.to_string().contains("not the pinned content"), "{doc:#}");
}

#[test]
fn object_with_a_digest_is_watched_and_waits_for_its_bucket() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", silent.local_addr().expect("an address"));
    let mut cluster = Cluster::start(1, 0, &[]);
    cluster.add_worker_with("w1", &["--cpus", "2", "--notice-sources", ""], &[("AWS_ENDPOINT_URL", &*url)]);
    cluster.wait_workers(1);
    let first_attempt = |more: &str| {
        let task = format!("{{run: 'true', inputs: {{text: 's3://data/a.txt#sha256={HELLO}'}}{more}}}");
        let job = cluster.submit(&cluster.file("job.yaml", &format!("tasks: {{a: {task}}}"))).to_string();
        muster_tests::until("the end of an attempt", SOON, || {
            let first = cluster.cli.json(&["show", &job])?["tasks"][0]["attempts"][0].take();
            if first["cause"].is_null() { Err(first.to_string()) } else { Ok(first) }
        })
    };
    let slow = first_attempt(", start_timeout: 3s");
    assert!(slow.to_string().contains("still fetching input text"), "{slow:#}");
    drop(silent);
    assert_eq!(first_attempt("")["cause_kind"], "outage");
}
