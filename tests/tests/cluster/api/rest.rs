//! The REST API of real members over plain HTTP/1.1, compared with its OpenAPI document.

use crate::scaled;
use muster_tests::{Answer, Cluster, Http, in_checkout, until};
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Time limit for a state on a busy machine.
const SOON: Duration = Duration::from_secs(60);

/// The REST API of a member with a user's token.
struct Rest {
    address: String,
    token: String,
}

impl Rest {
    fn of(cluster: &Cluster, member: usize) -> Self {
        Self { address: cluster.member_address(member), token: cluster.user_token() }
    }

    fn ask(&self, method: &str, path: &str) -> Http {
        Http::new(&self.address, method, path).header("authorization", &format!("Bearer {}", self.token))
    }

    fn get(&self, path: &str) -> Answer {
        self.ask("GET", path).send()
    }

    fn post(&self, path: &str) -> Answer {
        self.ask("POST", path).send()
    }

    fn submit(&self, key: &str, media: &str, job: &str) -> Answer {
        self.ask("POST", "/v1/jobs").header("idempotency-key", key).body(media, job).send()
    }

    fn ended(&self, job: u64) -> Value {
        until(&format!("the end of job {job}"), SOON, || {
            let doc = self.get(&format!("/v1/jobs/{job}")).json();
            if doc["ended"].is_string() { Ok(doc) } else { Err(doc.to_string()) }
        })
    }
}

const HELLO: &str = r#"{"name": "hello", "params": {"who": "you"}, "tasks": {"greet": {"run": "echo hello {{ params.who }}; echo oops >&2"}}}"#;

#[test]
fn rest_api_submits_shows_and_changes_jobs_on_any_member() {
    let cluster = Cluster::start(3, 1, &["--cpus", "4", "--gpus", "2xH100-80GB"]);
    let (at, _) = cluster.leader();
    // A follower, which forwards changes to the leader.
    let rest = Rest::of(&cluster, (at + 1) % 3);

    // 1. Submissions: one job for each key, as JSON and as YAML, with parameters in the query.
    let made = rest.submit("k1", "application/json", HELLO);
    assert_eq!((made.status, made.json()["name"].as_str()), (201, Some("hello")), "{}", made.text());
    let job = made.json()["job"].as_u64().expect("an id");
    assert_eq!(made.json()["id"], job);
    assert_eq!(made.header("location"), format!("/v1/jobs/{job}"));
    assert_eq!(rest.submit("k1", "application/json", HELLO).json(), made.json());
    let other = rest.submit("k1", "application/json", &HELLO.replace("hello", "other"));
    assert_eq!(other.problem(), (422, "REQUEST_ID_REUSED".to_owned()));
    let held = rest.ask("POST", "/v1/jobs?hold=true").header("idempotency-key", "k1");
    let held = held.body("application/json", HELLO).send();
    assert_eq!(held.problem(), (422, "REQUEST_ID_REUSED".to_owned()), "the job is not on hold");
    let yaml = "name: yaml\nparams: {who: you}\ntasks:\n  greet: {run: 'echo hello {{ params.who }}'}\n";
    let second = rest.ask("POST", "/v1/jobs?param=who%3Dme").body("application/yaml", yaml).send();
    let second = second.json()["job"].as_u64().expect("an id");

    // 2. Results: the job, its tasks and its output.
    let doc = rest.ended(job);
    assert_eq!(
        (&doc["state"], &doc["tasks"][0]["attempts"][0]["cause"]),
        (&json!("succeeded"), &json!("exit(0)"))
    );
    assert_eq!(rest.get(&format!("/v1/jobs/{job}/tasks")).json()["tasks"], doc["tasks"]);
    rest.ended(second);
    let logs = |query: &str| rest.get(&format!("/v1/jobs/{job}/logs{query}")).text();
    assert_eq!((logs("?stream=stdout"), logs("?stream=stderr")), ("hello you\n".into(), "oops\n".into()));
    assert_eq!(rest.get(&format!("/v1/jobs/{second}/logs?tail=1")).text(), "hello me\n");

    // 3. Lists: each page names the next one, in the body and in a link.
    let page = rest.get("/v1/jobs?limit=1&state=succeeded&state=failed");
    assert_eq!(
        (page.json()["jobs"][0]["id"].as_u64(), page.json()["jobs"].as_array().map(Vec::len)),
        (Some(second), Some(1))
    );
    let link = page.header("link").strip_prefix('<').and_then(|link| link.split('>').next()).expect("a link");
    let by_field = format!("/v1/jobs?limit=1&state=succeeded&after={}", page.json()["next"]);
    for next in [link, by_field.as_str()] {
        let next = rest.get(next);
        assert_eq!((next.json()["jobs"][0]["id"].as_u64(), next.header("link")), (Some(job), ""));
        assert_eq!(next.json()["next"], Value::Null);
    }

    for (path, entries) in [("/v1/events", "events"), ("/v1/audit", "entries")] {
        let page = rest.get(&format!("{path}?since=2020-01-01T00:00:00Z&limit=1")).json();
        let next = page["next"].as_u64().unwrap_or_else(|| panic!("{path} has more than one page: {page}"));
        let second = rest.get(&format!("{path}?since=2020-01-01T00:00:00Z&limit=1&after={next}")).json();
        assert!(page[entries][0]["number"].as_u64() < second[entries][0]["number"].as_u64(), "{second}");
    }

    // 4. Changes: hold, explain, release and cancel.
    let two =
        r#"{"tasks": {"first": {"run": "exec sleep 600"}, "then": {"run": "true", "needs": ["first"]}}}"#;
    let long = rest.ask("POST", "/v1/jobs").body("application/json", two).send().json();
    let long = long["job"].as_u64().expect("an id");
    let then = || rest.get(&format!("/v1/jobs/{long}/tasks?after=first")).json()["tasks"][0]["state"].clone();
    let act = |target: &str, verb: &str| rest.post(&format!("/v1/jobs/{long}{target}/{verb}"));
    assert_eq!(act(".then", "hold").json(), json!({ "changed": 1 }));
    assert_eq!(then(), "held");
    let why = rest.get(&format!("/v1/jobs/{long}.then/explain")).json();
    assert!(why["blockers"].as_array().is_some_and(|blockers| !blockers.is_empty()), "{why}");
    assert_eq!(act(".then", "release").status, 200);
    assert_eq!(then(), "waiting");
    assert_eq!(act("", "cancel?discard_results=true").json(), json!({ "changed": 2 }));
    assert_eq!(rest.ended(long)["state"], "cancelled");
    let refused = act("", "hold");
    assert_eq!(refused.problem(), (409, "WRONG_STATE".to_owned()));
    assert_eq!(refused.json()["state"], "cancelled");

    // 5. Workers and devices: drain, undrain and notice.
    let worker = rest.get("/v1/workers/w1").json();
    let path = |verb: &str| format!("/v1/workers/{}/{verb}", worker["id"]);
    let drain = rest
        .ask("POST", &path("drain"))
        .body("application/json", r#"{"deadline_seconds": 60, "reason": "r"}"#);
    let changed = drain.send().json();
    assert_eq!((&changed["changed"], &changed["state_before"]), (&json!(0), &json!("ready")), "{changed}");
    assert!(["draining", "drained"].iter().any(|state| changed["state"] == *state), "{changed}");
    let drained = rest.get("/v1/workers").json();
    assert_eq!(drained["workers"][0]["drain_reason"], "r", "{drained}");
    for expected in [1, 0] {
        let changed = rest.post(&path("undrain")).json();
        assert_eq!(
            (&changed["changed"], &changed["state"]),
            (&json!(expected), &json!("ready")),
            "{changed}"
        );
    }
    let notice =
        rest.ask("POST", &path("notice")).body("application/json", r#"{"kind": "advice", "detail": "d"}"#);
    assert_eq!(notice.send().status, 200);
    assert_eq!(rest.get("/v1/workers/w1").json()["notice"]["source"], "operator");
    let uuid = worker["gpus"][1]["uuid"].as_str().expect("a device");
    assert_eq!(rest.get(&format!("/v1/devices/{uuid}")).json()["index"], 1);
    assert_eq!(rest.get(&format!("/v1/devices?after={uuid}")).json(), json!({ "devices": [], "next": null }));
    assert_eq!(rest.get("/v1/queues").json()["queues"][0]["name"], "default");
    assert_eq!(rest.get("/v1/cluster").json()["members"].as_array().map(Vec::len), Some(3));
    assert_eq!(rest.get("/v1/pools").json()["pools"][0]["name"], worker["pool"]);
    let cost = rest.get("/v1/cost?by=user").json();
    assert_eq!((&cost["by"], &cost["total"]["usd"]["total"]), (&json!("user"), &json!(0.0)), "{cost}");
    assert_eq!(rest.get("/v1/budgets").json(), json!({ "budgets": [] }));
    assert_eq!(rest.get(&format!("/v1/checkpoints?job={job}")).json()["checkpoints"], json!([]));

    metrics_are_what_prometheus_reads(&cluster, at);
}

/// Checks the metrics of the leader after the jobs of the first test.
fn metrics_are_what_prometheus_reads(cluster: &Cluster, leader: usize) {
    let rest = Rest::of(cluster, leader);
    let scrape = rest.get("/metrics");
    assert_eq!(scrape.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let text = scrape.text();
    let sample = |line: &str| {
        let value = text.lines().find_map(|l| l.strip_prefix(line)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {line} in {text}")).parse::<f64>().expect("a number")
    };
    let leases: f64 = sample("muster_leases");
    assert!(leases.abs() < f64::EPSILON, "{leases}");
    assert!((sample("muster_tasks{state=\"succeeded\",queue=\"default\"}") - 2.0).abs() < f64::EPSILON);
    assert!((sample("muster_raft_is_leader") - 1.0).abs() < f64::EPSILON);
    assert!(sample("muster_submit_to_start_seconds_count") >= 2.0);
    assert!(
        sample("muster_raft_commit_seconds_count") > 3.0
            && sample("muster_schedule_cycle_seconds_count") > 0.0
    );
    sample("muster_gpu_seconds_total{state=\"useful\"}");
    sample("muster_lost_work_gpu_seconds_total");
    sample("muster_evictions_total{cause=\"notice\"}");
    let open = rest.ask("GET", "/metrics").header("accept", "application/openmetrics-text").send();
    assert!(open.header("content-type").starts_with("application/openmetrics-text; version=1.0.0"));
    assert!(open.text().ends_with("# EOF\n") && open.text().contains("# TYPE muster_evictions counter\n"));

    let Some(promtool) = tool("MUSTER_PROMTOOL", "scripts/promtool.sh fetches it") else { return };
    let mut check = Command::new(promtool)
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("start promtool");
    check.stdin.take().expect("its input").write_all(text.as_bytes()).expect("write the metrics");
    let output = check.wait_with_output().expect("its end");
    let output = (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned());
    assert_eq!(output, (true, String::new()), "promtool");
}

/// The path of an optional program from an environment variable. `None` if it is not installed.
fn tool(variable: &str, hint: &str) -> Option<PathBuf> {
    let path = std::env::var_os(variable).filter(|path| !path.is_empty()).map(PathBuf::from);
    if path.is_none() {
        muster_tests::skip(format_args!(
            "{variable} is not set: {hint}, and `make test-system` sets it then"
        ));
    }
    path
}

#[test]
fn rest_api_waits_for_a_job_and_follows_its_output() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4"]);
    let rest = Rest::of(&cluster, 0);
    let go = cluster.dir.path().join("go");
    let run = format!("echo first; until [ -e {} ]; do sleep 0.05; done; echo last", go.display());
    let job = json!({ "tasks": { "main": { "run": run } } }).to_string();
    let job = rest.ask("POST", "/v1/jobs").body("application/json", &job).send().json();
    let path = format!("/v1/jobs/{}", job["job"]);
    until("the first line", SOON, || {
        let text = rest.get(&format!("{path}/logs")).text();
        if text == "first\n" { Ok(()) } else { Err(text) }
    });

    // 1. After the wait, the response is the job as it is.
    let running = rest.get(&format!("{path}?wait=1s"));
    assert_eq!((running.status, running.json()["state"].as_str()), (200, Some("running")));

    // 2. Both calls are answered when the job ends.
    let waiting = rest.ask("GET", &format!("{path}?wait=60s")).begin();
    let following = rest.ask("GET", &format!("{path}/logs?follow=true")).begin();
    assert!(following.arrived() > 0, "the response begins before the job ends");
    std::fs::write(&go, "").expect("write the file for which the task waits");
    assert_eq!(waiting.read().json()["state"], "succeeded");
    assert_eq!(following.read().text(), "first\nlast\n");
    assert_eq!(rest.get(&format!("{path}?wait=60s")).json()["state"], "succeeded");
}

#[test]
fn rest_api_submits_jobs_with_an_uploaded_workdir() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4"]);
    let rest = Rest::of(&cluster, 0);
    let dir = cluster.dir.path().join("project");
    std::fs::create_dir(&dir).expect("create a directory");
    std::fs::write(dir.join("hello.txt"), "hello\n").expect("write a file");
    let tar = Command::new("tar").arg("-C").arg(&dir).args(["-cf", "-", "."]).output().expect("tar");
    let tar = String::from_utf8(tar.stdout).expect("an archive of text is text");

    let stored = rest.ask("PUT", "/v1/workdirs").body("application/x-tar", &tar).send().json();
    assert_eq!((&stored["entries"], &stored["bytes"]), (&json!(1), &json!(6)), "{stored}");
    let id = stored["id"].as_str().expect("an ID");

    let submit = |query: &str| {
        let job = r#"{"workdir": ".", "tasks": {"main": {"run": "cat hello.txt"}}}"#;
        let made = rest.ask("POST", &format!("/v1/jobs?{query}")).body("application/json", job).send();
        made.json()["job"].as_u64().unwrap_or_else(|| panic!("{}", made.text()))
    };
    let first = submit(&format!("workdir={id}"));
    let second = submit(&format!("workdir_of={first}"));
    for job in [first, second] {
        assert_eq!(rest.ended(job)["state"], "succeeded");
        assert_eq!(rest.get(&format!("/v1/jobs/{job}/logs")).text(), "hello\n");
    }
}

#[test]
fn rest_api_jobs_belong_to_the_named_user_and_have_separate_lines_of_output() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let rest = Rest::of(&cluster, 0);
    let main = json!({ "run": "printf a >&2; printf b" });
    let job = json!({ "name": "two", "env": { "OUT": "pa$Word" }, "tasks": { "main": main } }).to_string();
    let submit = |user: &str| {
        rest.ask("POST", "/v1/jobs").header("muster-user", user).body("application/json", &job).send()
    };
    let made = submit("ann").json();
    assert_eq!(made["warnings"][0]["field"], "env.OUT", "{made}");
    assert_eq!(rest.ended(1)["user"], "ann");
    assert_eq!(submit("a b").problem(), (400, "BAD_REQUEST".to_owned()));

    // The two streams are written at the same time, so either can be the first.
    let text = rest.get("/v1/jobs/1/logs").text();
    assert!(["a\nb", "b\na"].contains(&text.as_str()), "{text:?}");

    // A job of another user is found by its name, but only changed by its number.
    let shown = cluster.cli.run(&["wait", "two"]);
    assert_eq!((shown.code, shown.stderr.as_str()), (Some(0), "`two` is job 1 of ann\n1 succeeded\n"));
    let refused = cluster.cli.run(&["cancel", "two"]);
    let expected = "has no job named \"two\"; job 1 belongs to ann\nhint: muster cancel 1\n";
    assert!(refused.code == Some(1) && refused.stderr.ends_with(expected), "{refused:?}");
}

#[test]
fn rest_api_refusals_are_problem_documents() {
    let cluster = Cluster::start(1, 0, &[]);
    let rest = Rest::of(&cluster, 0);
    let without = |method: &str, path: &str| Http::new(&rest.address, method, path);

    // 1. Two paths are public. All others require a token.
    assert_eq!(without("GET", "/healthz").send().text(), "ok\n");
    assert_eq!(without("GET", "/readyz").send().text(), "ready\n");
    let document = rest.get("/openapi.json").json();
    let paths = document["paths"].as_object().expect("paths");
    for (path, methods) in paths.iter().filter(|(path, _)| !path.ends_with('z')) {
        for method in methods.as_object().expect("methods").keys() {
            let (path, method) = (path.replace(['{', '}'], ""), method.to_uppercase());
            let refused = without(&method, &path).send();
            if path == "/v1/approvals/link" {
                // The signature of a link is its credential.
                assert_eq!(refused.problem(), (404, "APPROVAL_NOT_FOUND".to_owned()), "{method}");
                continue;
            }
            // A login needs an identity provider instead of a token.
            let code = if path.starts_with("/v1/login") { "LOGIN_REFUSED" } else { "UNAUTHENTICATED" };
            assert_eq!(refused.problem(), (401, code.to_owned()), "{method} {path}");
            assert_eq!(refused.header("www-authenticate"), "Bearer realm=\"muster\"");
            let foreign = without(&method, &path).header("authorization", "Bearer mu.admin.00").send();
            assert_eq!(foreign.status, 401, "{method} {path}");
        }
    }
    assert_eq!(without("GET", "/v1/nothing").send().status, 401);

    // 2. Invalid requests.
    let post = |media: &str, body: &str| rest.ask("POST", "/v1/jobs").body(media, body).send();
    let large = " ".repeat(70 << 10);
    for (answer, status, code) in [
        (rest.get("/v1/jobs/7"), 404, "JOB_NOT_FOUND"),
        (rest.get("/v1/jobs/7/logs"), 404, "JOB_NOT_FOUND"),
        (rest.get("/v1/jobs/x"), 400, "BAD_REQUEST"),
        (rest.get("/v1/jobs/7?wait=60s"), 404, "JOB_NOT_FOUND"),
        (rest.get("/v1/jobs/7?wait=301s"), 400, "BAD_REQUEST"),
        (rest.post("/v1/jobs/x/cancel"), 400, "BAD_TARGET"),
        (rest.post("/v1/jobs/7.a%5B0%5D%231/cancel"), 400, "BAD_TARGET"),
        (rest.get("/v1/jobs/7.a%231/explain"), 400, "BAD_TARGET"),
        (post("application/json", "tasks: {a: {run: x}}"), 400, "SYNTAX"),
        (rest.get("/v1/jobs?limit=0"), 400, "BAD_REQUEST"),
        (rest.get("/v1/jobs?limt=1"), 400, "BAD_REQUEST"),
        (rest.get("/v1/jobs?limit=1&limit=2"), 400, "BAD_REQUEST"),
        (rest.get("/v1/jobs?after="), 400, "BAD_REQUEST"),
        (rest.get("/v1/jobs/7/tasks?after="), 400, "BAD_REQUEST"),
        (rest.get("/v1/events?after=9223372036854775808"), 400, "BAD_REQUEST"),
        (rest.get("/v1/jobs/99999999999999999999"), 404, "JOB_NOT_FOUND"),
        (rest.get("/v1/jobs?state=gone"), 400, "BAD_REQUEST"),
        (rest.get("/v1/workers/w9"), 404, "WORKER_NOT_FOUND"),
        (rest.get("/v1/devices/GPU-x"), 404, "DEVICE_NOT_FOUND"),
        (rest.get("/v1/pools/h100"), 404, "POOL_NOT_FOUND"),
        (rest.get("/v1/autoscale?wait=61s"), 400, "BAD_REQUEST"),
        (rest.get("/v1/nothing"), 404, "PATH_NOT_FOUND"),
        (post("application/json", "{"), 400, "SYNTAX"),
        (post("application/json", r#"{"tasks": {"a": {"run": "true", "needs": ["a"]}}}"#), 422, "CYCLE"),
        (
            post("application/json", r#"{"workdir": ".", "tasks": {"a": {"run": "true"}}}"#),
            422,
            "WORKDIR_MISSING",
        ),
        (post("text/plain", "{}"), 415, "UNSUPPORTED_MEDIA_TYPE"),
        (post("application/json", "{\0}\0"), 400, "NOT_UTF8"),
        (
            rest.ask("POST", "/v1/jobs")
                .header("content-encoding", "gzip")
                .body("application/json", "x")
                .send(),
            415,
            "UNSUPPORTED_MEDIA_TYPE",
        ),
        (rest.ask("PUT", "/v1/workdirs").body("application/gzip", "x").send(), 400, "BAD_ARCHIVE"),
        (
            rest.ask("PUT", "/v1/workdirs").body("multipart/form-data; boundary=x", "--x").send(),
            415,
            "UNSUPPORTED_MEDIA_TYPE",
        ),
        (
            rest.ask("POST", "/v1/jobs/cancel").body("application/json", r#"{"label": ["team"]}"#).send(),
            400,
            "BAD_REQUEST",
        ),
        (rest.ask("POST", "/v1/jobs?workdir=x").body("application/json", HELLO).send(), 400, "BAD_REQUEST"),
        (
            rest.ask("POST", "/v1/jobs?workdir_of=7").body("application/json", HELLO).send(),
            404,
            "JOB_NOT_FOUND",
        ),
        (rest.ask("POST", "/v1/workers/w1/drain").body("application/json", &large).send(), 413, "TOO_LARGE"),
        (
            rest.ask("POST", "/v1/workers/w1/drain").body("application/json", "[null, null]").send(),
            400,
            "BAD_REQUEST",
        ),
        (rest.submit(&"k".repeat(129), "application/json", HELLO), 400, "BAD_REQUEST"),
        (rest.ask("DELETE", "/v1/jobs/7").send(), 405, "METHOD_NOT_ALLOWED"),
    ] {
        assert_eq!(answer.problem(), (status, code.to_owned()), "{}", answer.text());
    }
    assert_eq!(rest.ask("DELETE", "/v1/jobs").send().header("allow"), "GET,HEAD,POST");
    let options = rest.ask("OPTIONS", "/v1/jobs").send();
    assert_eq!((options.status, options.header("allow")), (204, "GET,HEAD,POST"));
    let hint = |answer: Answer| answer.json()["hint"].as_str().map(str::to_owned);
    let cancel = "to cancel it: POST /v1/jobs/7/cancel";
    assert_eq!(hint(rest.ask("DELETE", "/v1/jobs/7").send()).as_deref(), Some(cancel));
    // `curl -d @job.yaml` sends the file without its line ends.
    let one_line = hint(post("application/yaml", "name: xtasks:  a:    run: echo")).unwrap_or_default();
    assert!(one_line.contains("--data-binary @job.yaml"), "{one_line}");
    let flow = hint(post("application/yaml", "tasks: {a: {rnu: x}}"));
    assert_eq!(flow.as_deref(), Some("did you mean \"run\"?"));
    let slash = "write /v1/jobs, without a slash at the end";
    assert_eq!(hint(rest.get("/v1/jobs/")).as_deref(), Some(slash));
    let faults =
        post("application/json", r#"{"tasks": {"a": {"run": "true", "resources": {"cpu": 1}}}}"#).json();
    assert_eq!(faults["errors"][0]["code"], "UNKNOWN_FIELD", "{faults}");
    assert!(faults["hint"].as_str().is_some_and(|hint| hint.contains("cpus")), "{faults}");
}

#[test]
fn rest_api_streams_signals_and_reports_readiness() {
    let mut cluster = Cluster::start(2, 0, &[]);
    let (at, _) = cluster.leader();
    let rest = Rest::of(&cluster, at);

    // 1. Signals that the caller already has are not sent again, not even after a wait.
    let signals = until("signals", SOON, || {
        let answer = rest.get("/v1/autoscale");
        if answer.status == 200 { Ok(answer) } else { Err(answer.text()) }
    });
    assert_eq!(signals.json()["pools"], json!([]));
    let same =
        rest.ask("GET", "/v1/autoscale?wait=1s").header("if-none-match", signals.header("etag")).send();
    assert_eq!((same.status, same.body.len()), (304, 0));
    let old = rest.ask("GET", "/v1/autoscale?wait=2s&after=9999.1").send();
    assert_eq!((old.status, old.header("etag")), (200, signals.header("etag")));

    // 2. A stream begins with the current signals.
    let stream = rest.ask("GET", "/v1/autoscale").header("accept", "text/event-stream").first_chunk();
    assert_eq!(
        (stream.header("content-type"), stream.header("x-accel-buffering")),
        ("text/event-stream", "no")
    );
    let both =
        rest.ask("GET", "/v1/autoscale").header("accept", "application/json, text/event-stream").send();
    assert_eq!(both.header("content-type"), "application/json");
    let id = signals.header("etag").trim_matches('"');
    assert!(stream.text().starts_with(&format!("id: {id}\nevent: signals\ndata: {{")), "{}", stream.text());

    // 3. One of two members is no majority.
    cluster.kill_member(1 - at);
    let ready = until("a member that is not ready", SOON, || {
        let answer = rest.get("/readyz");
        if answer.status == 503 { Ok(answer) } else { Err(answer.text()) }
    });
    assert_eq!((ready.problem().1.as_str(), ready.header("retry-after")), ("NO_LEADER", "1"));
    assert_eq!(rest.get("/healthz").status, 200);
    assert_eq!(rest.get("/metrics").status, 200);
}

#[test]
fn openapi_document_is_valid_and_matches_the_members() {
    let hint = "scripts/python-env.sh api installs schemathesis";
    let Some(tools) = tool("MUSTER_API_CHECKS", hint) else { return };
    let rest_dir = in_checkout("tests/rest");
    let document = in_checkout("coordinator/openapi.json");
    let valid =
        Command::new(tools.join("openapi-spec-validator")).arg(document).output().expect("the validator");
    assert!(valid.status.success(), "{}", String::from_utf8_lossy(&valid.stdout));

    let mut cluster = Cluster::start(1, 1, &["--gpus", "1xH100-80GB"]);
    // The test generates random commands, so there must be no agent that runs them.
    cluster.kill_agent("w1");
    let rest = Rest::of(&cluster, 0);
    for name in ["one", "two"] {
        assert_eq!(rest.submit(name, "application/json", HELLO).status, 201);
    }
    let address = format!("http://{}/openapi.json", rest.address);
    let bearer = format!("Authorization: Bearer {}", rest.token);
    let examples = scaled(3, 200).to_string();
    let mut check = Command::new(tools.join("schemathesis"));
    check.arg("--config-file").arg(rest_dir.join("schemathesis.toml"));
    check.args(["run", &address, "-H", &bearer, "--max-examples", &examples, "--request-timeout", "30"]);
    // A fixed seed makes the same calls in every run, so that findings are reproducible.
    check.args(["--seed", "1", "--generation-deterministic"]).current_dir(cluster.dir.path());
    if !crate::is_full() {
        // The boundary values of each parameter, and chains of calls, take most of the time.
        check.args(["--phases", "examples,fuzzing"]);
    }
    check.env("SCHEMATHESIS_HOOKS", rest_dir.join("hooks.py"));
    let output = check.output().expect("schemathesis");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}\n{}", cluster.logs());
}

#[test]
fn rest_api_answers_http_1_and_http_2_equally() {
    if Command::new("curl").arg("--version").output().is_err() {
        muster_tests::skip("no curl on this machine");
        return;
    }
    let cluster = Cluster::start(1, 0, &[]);
    let rest = Rest::of(&cluster, 0);
    let curl = |version: &str| {
        let url = format!("http://{}/v1/cluster", rest.address);
        let bearer = format!("authorization: Bearer {}", rest.token);
        let out = Command::new("curl")
            .args(["-sS", "-m", "60", version, "-H", &bearer, &url, "-w", " %{http_version}"])
            .output();
        String::from_utf8_lossy(&out.expect("curl").stdout).into_owned()
    };
    let (one, two) = (curl("--http1.1"), curl("--http2-prior-knowledge"));
    assert!(one.ends_with("} 1.1") && two.ends_with("} 2"), "{one}\n{two}");
    assert!(one.contains("\"role\":\"leader\""), "{one}");
}

#[test]
fn rest_manages_users_tokens_and_secrets_with_roles_and_an_audit_trail() {
    let cluster = Cluster::start(1, 1, &[]);
    let admin = Rest::of(&cluster, 0);
    let post = |who: &Rest, path: &str, body: Value| {
        who.ask("POST", path).body("application/json", &body.to_string()).send()
    };
    let created = post(&admin, "/v1/tokens", json!({"user": "ann", "role": "submitter"})).json();
    let ann = Rest { token: created["token"].as_str().unwrap().to_owned(), ..Rest::of(&cluster, 0) };
    assert_eq!(admin.get("/v1/users").json(), cluster.cli.json(&["user", "list"]).unwrap());
    assert_eq!(post(&ann, "/v1/users/ann/grant", json!({"role": "admin"})).problem().0, 403);
    assert_eq!(post(&ann, "/v1/tokens", json!({"user": "ann", "role": "admin"})).problem().0, 403);
    assert_eq!(ann.post("/v1/backups").problem().0, 403);
    let tokens = ann.get("/v1/tokens").json();
    assert!(tokens["tokens"][0]["expires"].is_string(), "{tokens}");
    let bob =
        post(&admin, "/v1/tokens", json!({"user": "bob", "role": "submitter", "namespace": "va"})).json();
    let bob = Rest { token: bob["token"].as_str().unwrap().to_owned(), ..Rest::of(&cluster, 0) };
    assert_eq!(post(&bob, "/v1/secrets/OWN", json!({"value": "of-the-team"})).status, 200);
    assert_eq!(post(&admin, "/v1/members", json!({"address": ""})).status, 400);
    assert_eq!(post(&admin, "/v1/join-tokens", json!({"role": "worker"})).status, 200);
    let entry: u64 = admin.post("/v1/backups").header("muster-last-applied").parse().unwrap();
    for (entry, status) in [(entry + 9_999, 400), (entry, 200)] {
        let body = json!({"last_applied": entry, "bytes": 9, "checksum": "ab"});
        assert_eq!(post(&admin, "/v1/backups/confirm", body).status, status);
    }

    assert_eq!(post(&ann, "/v1/secrets/KEY", json!({"value": "only-an-example"})).json()["version"], 1);
    let job = "tasks: {t: {secrets: {KEY: env}, run: 'test ${#KEY} = 15'}}";
    assert_eq!(cluster.finished(cluster.submit(&cluster.file("j.yaml", job)), SOON)["state"], "succeeded");
    for text in [ann.get("/v1/secrets").text(), cluster.cli.run(&["audit", "export"]).ok()] {
        assert!(text.contains("KEY") && !text.contains("only-an-example"), "{text}");
    }
    let revoke = format!("/v1/tokens/{}", created["id"].as_str().unwrap());
    assert_eq!(admin.ask("DELETE", &revoke).send().json()["changed"], 1);
    assert_eq!(ann.get("/v1/secrets").problem().0, 401);
}
