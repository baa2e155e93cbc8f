//! Results of jobs over REST: the indices of an array, output that is read in parts, and stored
//! outputs.

use muster_tests::{Answer, Cluster, Http};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// The REST API of the first member.
struct Api<'a> {
    cluster: &'a Cluster,
    bearer: String,
}

impl<'a> Api<'a> {
    fn of(cluster: &'a Cluster) -> Self {
        Self { cluster, bearer: format!("Bearer {}", cluster.user_token()) }
    }

    fn ask(&self, path: &str) -> Http {
        Http::new(&self.cluster.member_address(0), "GET", path).header("authorization", &self.bearer)
    }

    fn get(&self, path: &str) -> Answer {
        self.ask(path).send()
    }

    fn submit(&self, tasks: &Value) -> u64 {
        let job = json!({ "name": "job", "tasks": tasks }).to_string();
        self.cluster.submit(&self.cluster.file("job.json", &job))
    }
}

#[test]
fn index_that_failed_is_found_by_its_state() {
    let cluster = Cluster::start(1, 1, &["--cpus", "8", "--notice-sources", ""]);
    let api = Api::of(&cluster);
    let job = api.submit(&json!({ "a": { "run": "test $MUSTER_INDEX != 3", "array": "0-9" } }));
    assert_eq!(cluster.finished(job, SOON)["state"], "failed", "{}", cluster.logs());
    let path = format!("/v1/jobs/{job}/tasks/a/indices");

    let failed = api.get(&format!("{path}?state=failed")).json();
    let attempt = &failed["indices"][0]["attempts"][0];
    assert_eq!(
        (&failed["indices"][0]["index"], &attempt["cause"]),
        (&json!(3), &json!("exit(1)")),
        "{failed}"
    );
    assert_eq!(failed["indices"].as_array().map(Vec::len), Some(1), "{failed}");
    assert_eq!(api.get(&format!("{path}?index=3")).json(), failed);

    let indices = |answer: &Answer| -> Vec<u64> {
        let doc = answer.json();
        doc["indices"].as_array().into_iter().flatten().filter_map(|index| index["index"].as_u64()).collect()
    };
    let first = api.get(&format!("{path}?state=succeeded&limit=4"));
    assert_eq!((indices(&first), first.header("link").is_empty()), (vec![0, 1, 2, 4], false));
    let rest = api.get(&format!("{path}?state=succeeded&after=4"));
    assert_eq!((indices(&rest), rest.header("link")), (vec![5, 6, 7, 8, 9], ""));
    assert_eq!(api.get(&format!("{path}?after=10")).problem(), (404, "INDEX_NOT_FOUND".to_owned()));
    assert_eq!(api.get(&path.replace("/a/", "/b/")).problem(), (404, "TASK_NOT_FOUND".to_owned()));
}

#[test]
fn log_that_is_polled_has_each_line_once() {
    let cluster = Cluster::start(2, 1, &["--cpus", "8", "--notice-sources", ""]);
    let api = Api::of(&cluster);
    // Two indices write to both streams, the first one without a line break at its end. They pause until
    // a part was read.
    let go = cluster.dir.path().join("go");
    let run = format!(
        "say() {{ for n in $@; do echo $MUSTER_INDEX out $n; sleep 0.03; echo $MUSTER_INDEX err $n >&2; \
         done; }}\n\
         say 1 2 3; until [ -e {} ]; do sleep 0.02; done; say 4 5 6 7 8 9\n\
         test $MUSTER_INDEX = 0 && printf end || echo end",
        go.display()
    );
    let job = api.submit(&json!({ "a": { "run": run, "array": "0-1" } }));
    let logs = format!("/v1/jobs/{job}/logs");

    // 1. Poll both members in turn.
    let (mut text, mut after, mut positions) = (String::new(), "0".to_owned(), Vec::new());
    while !after.is_empty() {
        let member = cluster.member_address(positions.len() % 2);
        let request = Http::new(&member, "GET", &format!("{logs}?after={after}&wait=5s"));
        let answer = request.header("authorization", &api.bearer).send();
        assert_eq!(answer.status, 200, "{}", answer.text());
        text += &answer.text();
        answer.header("muster-log-after").clone_into(&mut after);
        positions.push((after.clone(), text.len()));
        std::fs::write(&go, "").expect("write the file for which the task waits");
    }
    let of = |source: &str| -> Vec<&str> { text.lines().filter(|line| line.starts_with(source)).collect() };
    for source in ["0 out", "0 err", "1 out", "1 err"] {
        let expected: Vec<String> = (1..10).map(|n| format!("{source} {n}")).collect();
        assert_eq!(of(source), expected, "{text}");
    }
    assert_eq!((of("end").len(), text.lines().count(), text.ends_with('\n')), (2, 38, true), "{text}");

    // 2. Events have the same lines, and continue after the last received one.
    let events = |last: &str| {
        let request = api.ask(&format!("{logs}?follow=true")).header("accept", "text/event-stream");
        request.header("last-event-id", last).send()
    };
    let lines = |events: &str| -> usize {
        let data = events.lines().filter_map(|line| line.strip_prefix("data: "));
        let data = data.map(|data| serde_json::from_str::<Value>(data).expect("JSON"));
        let parts = data.flat_map(|data| data["output"].as_array().cloned().unwrap_or_default());
        parts.map(|part| part["text"].as_str().map_or(0, |text| text.lines().count())).sum()
    };
    let all = events("0").text();
    assert_eq!(lines(&all), 38, "{all}");
    let end = "id: end\nevent: end\ndata: {\"state\":\"succeeded\",\"exit_code\":0}\n\n";
    assert!(all.ends_with(end), "{all}");
    let (position, read) = &positions[0];
    assert_eq!(lines(&events(position).text()), text[*read..].lines().count(), "after {position}");
    assert_eq!((events("end").status, events("end").body.len()), (204, 0));
    let tail = api.ask(&format!("{logs}?follow=true&tail=5")).header("accept", "text/event-stream").send();
    assert_eq!(tail.status, 400);
    assert!(String::from_utf8_lossy(&tail.body).contains("`tail` cannot be combined with `Accept"));

    // 3. A position is only valid for its own request.
    let refused = api.get(&format!("{logs}?after={position}&stream=stdout"));
    assert_eq!(refused.problem(), (400, "BAD_REQUEST".to_owned()));
}

#[test]
fn outputs_are_listed_and_downloaded() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let api = Api::of(&cluster);
    let run = "cd $MUSTER_OUTPUT_DIR; echo hello > model.pt; mkdir logs; echo 0.5 > logs/loss.csv";
    let outputs = json!({ "model": { "path": "model.pt" }, "logs": { "path": "logs" } });
    let job = api.submit(&json!({ "train": { "run": run, "outputs": outputs } }));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded", "{}", cluster.logs());

    let doc = api.get(&format!("/v1/jobs/{job}/outputs")).json();
    let [logs, model] = [0, 1].map(|at| &doc["outputs"][at]);
    assert_eq!([&logs["id"], &model["id"]], ["train.logs", "train.model"], "{doc}");
    assert_eq!((&model["size"], model["hash"].as_str().map(str::len)), (&json!(6), Some(64)), "{doc}");
    let next = api.get(&format!("/v1/jobs/{job}/outputs?limit=1"));
    assert!(next.header("link").contains("after=train.logs"), "{}", next.header("link"));

    // 1. A file, as a whole and in part.
    let url = model["url"].as_str().expect("a path");
    let behind = api.ask(&format!("/v1/jobs/{job}/outputs")).header("x-forwarded-prefix", "/muster").send();
    assert_eq!(behind.json()["outputs"][1]["url"], format!("/muster{url}"));
    let file = api.get(url);
    assert_eq!((file.status, file.text(), file.header("content-length")), (200, "hello\n".to_owned(), "6"));
    assert_eq!(file.header("content-disposition"), "attachment; filename=\"model.pt\"");
    let part = api.ask(url).header("range", "bytes=1-3").send();
    assert_eq!(
        (part.status, part.text(), part.header("content-range")),
        (206, "ell".to_owned(), "bytes 1-3/6")
    );
    assert_eq!(api.ask(url).header("if-none-match", file.header("etag")).send().status, 304);

    // 2. A directory as an archive, and one of its files.
    let url = logs["url"].as_str().expect("a path");
    let archive = cluster.dir.path().join("logs.tar");
    std::fs::write(&archive, api.get(url).body).expect("write the archive");
    let listed = Command::new("tar").arg("-xOf").arg(&archive).arg("loss.csv").output().expect("tar");
    assert_eq!(String::from_utf8_lossy(&listed.stdout), "0.5\n", "{listed:?}");
    assert_eq!(api.get(&format!("{url}?path=loss.csv")).text(), "0.5\n");
    assert_eq!(api.get(&format!("{url}?path=x")).problem(), (404, "OUTPUT_NOT_FOUND".to_owned()));
    let detail = api.get(&format!("{url}?path=x")).json()["detail"].to_string();
    assert!(detail.contains("has no file") && !detail.contains("has no output"), "{detail}");

    // 3. Copies with readable names in the object store.
    let publish = |name: &str, body: &str| {
        let path = format!("/v1/jobs/{job}/outputs/train/{name}/publish");
        let request = Http::new(&cluster.member_address(0), "POST", &path);
        request.header("authorization", &api.bearer).body("application/json", body).send()
    };
    for (name, body, place, file, content) in [
        ("model", r#"{"to": "models/latest.pt"}"#, "models/latest.pt".to_owned(), "", "hello\n"),
        ("logs", "{}", format!("job/{job}/train/logs"), "/loss.csv", "0.5\n"),
    ] {
        let copy = publish(name, body).json();
        assert_eq!((&copy["files"], &copy["size"]), (&json!(1), &json!(content.len())), "{copy}");
        let at = copy["url"].as_str().and_then(|url| url.strip_prefix("file://")).expect("a directory");
        assert!(at.ends_with(&format!("/published/{place}")), "{copy}");
        assert_eq!(std::fs::read_to_string(format!("{at}{file}")).expect("a file"), content);
    }
    assert_eq!(publish("model", r#"{"to": "../x"}"#).problem(), (400, "BAD_REQUEST".to_owned()));
    assert_eq!(publish("other", "{}").problem(), (404, "OUTPUT_NOT_FOUND".to_owned()));
}

#[test]
fn job_that_is_polled_is_summarized_compressed_and_confirmed() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let api = Api::of(&cluster);
    let job = api.submit(&json!({ "a": { "run": "true", "array": "0-9" } }));
    let _ = cluster.finished(job, SOON);
    let path = format!("/v1/jobs/{job}");
    let summary = api.get(&format!("{path}?fields=summary")).json();
    assert_eq!((&summary["state"], &summary["tasks"]), (&json!("succeeded"), &json!([])), "{summary}");
    assert_eq!((&summary["counts"]["succeeded"], &summary["tasks_omitted"]), (&json!(10), &json!(1)));

    let whole = api.get(&path);
    let again = api.ask(&path).header("if-none-match", whole.header("etag")).send();
    assert_eq!((again.status, again.body.len()), (304, 0));
    let packed = api.ask(&path).header("accept-encoding", "gzip").send();
    assert_eq!((packed.header("content-encoding"), &packed.body[..2]), ("gzip", &[0x1f, 0x8b][..]));
    assert!(packed.body.len() * 3 < whole.body.len(), "{} {}", packed.body.len(), whole.body.len());
    // Measurements and ages are different at each call, so a tag would never match.
    for path in ["/v1/workers", "/v1/workers/w1", "/v1/devices", "/v1/cluster", "/v1/cost", "/metrics"] {
        assert_eq!(api.get(path).header("etag"), "", "{path}");
    }
}
