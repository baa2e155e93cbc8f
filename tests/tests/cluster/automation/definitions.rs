//! Job definitions with real processes: versions and imports, triggers over the death of the leader,
//! backfills, webhooks and owners.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_tests::{Cluster, Http, until};
use ring::hmac;
use serde_json::Value;
use std::time::{Duration, UNIX_EPOCH};

const SOON: Duration = Duration::from_secs(60);
const WORKER: [&str; 4] = ["--cpus", "4", "--notice-sources", ""];

fn put(cluster: &Cluster, name: &str, text: &str) -> String {
    cluster.cli.run(&["job", "put", &cluster.file(&format!("{name}.yaml"), text)]).ok().trim().to_owned()
}

/// Waits until a definition has `count` runs, all in this state, and returns them, oldest first.
fn runs(cluster: &Cluster, name: &str, count: usize, state: &str, limit: Duration) -> Vec<Value> {
    until(&format!("{count} {state} runs of {name}"), limit, || {
        let doc = cluster.cli.json(&["schedule", "show", name])?;
        let runs: Vec<Value> = doc["runs"].as_array().into_iter().flatten().rev().cloned().collect();
        let is_done = runs.len() == count && runs.iter().all(|run| run["state"] == state);
        if is_done && doc["definition"]["waiting"] == 0 { Ok(runs) } else { Err(doc.to_string()) }
    })
}

fn output(cluster: &Cluster, run: &Value) -> String {
    cluster.cli.run(&["logs", &run["job"].to_string()]).ok().trim().to_owned()
}

#[test]
fn definition_keeps_its_versions_with_their_files_and_imports() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let cli = &cluster.cli;
    std::fs::create_dir(cluster.dir.path().join("code")).expect("a directory");
    cluster.file("lib.yaml", "tasks: {say: {run: 'echo $(cat word) {{ params.who }} {{ run.date }}'}}");
    let job = "params: {who: null}\nworkdir: code\nimports: {lib: lib.yaml}\ntasks: {t: {uses: lib.say}}";
    cluster.file("code/word", "hello");
    assert_eq!([put(&cluster, "greet", job), put(&cluster, "greet", job)], ["greet@1", "greet@1"]);
    cluster.file("code/word", "bye");
    assert_eq!(put(&cluster, "greet", job), "greet@2");
    for (name, text) in [("@greet@1", "hello ada 2026-01-31"), ("@greet", "bye ada 2026-01-31")] {
        let out = cli.run(&["submit", name, "-p", "who=ada", "--date", "2026-01-31", "--follow"]).ok();
        assert!(out.contains(text), "{out}");
    }
    for (args, part) in [
        (&["submit", "@greet"][..], "parameter \"who\" has no value"),
        (&["submit", "@greet@9"], "it has versions 1 to 2"),
        (&["submit", "@greet", "--queue", "other"], "only --param and --date"),
        (&["job", "delete", "greet@1"], "the whole definition"),
    ] {
        let refused = cli.run(args);
        assert!(refused.code != Some(0) && refused.stderr.contains(part), "{refused:?}");
    }
    let _ = cli.run(&["job", "delete", "greet"]).ok();
    assert!(cli.run(&["submit", "@greet"]).stderr.contains("no job definition \"greet\""));
}

#[test]
fn parameter_of_a_stored_job_or_a_rerun_does_not_name_the_original_code() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let code = cluster.dir.path().join("code");
    std::fs::create_dir(&code).expect("a directory");
    let param = format!("s={}", cluster.file("code/tool.sh", "true"));
    let (code, job) = (code.display().to_string(), "params: {s: tool.sh}\nrun: sh {{ params.s }}");
    put(&cluster, "sent", &format!("workdir: {code}\n{job}"));
    put(&cluster, "bare", job);
    let id = cluster.cli.run(&["submit", "@sent", "--wait"]).ok().trim().to_owned();
    for args in
        [&["submit", "@sent", "-p", &param][..], &["rerun", &id, "--workdir", &code, "--param", &param]]
    {
        let refused = cluster.cli.run(args);
        assert!(refused.code != Some(0) && refused.stderr.contains("write `tool.sh`,"), "{refused:?}");
    }
    let _ = cluster.cli.run(&["submit", "@bare", "-p", &param]).ok();
}

#[test]
fn backfill_and_its_triggers_fire_once_over_the_death_of_the_leader() {
    let mut cluster = Cluster::start(3, 1, &WORKER);
    let ingest = "schedule: {cron: '30 2 * * *', timezone: Europe/Madrid, overlap: allow}
tasks:
  t:
    run: echo {{ run.time }} > $MUSTER_OUTPUT_DIR/o
    outputs: {o: {path: o, publish: 'raw@{{ run.date }}'}}";
    let stored = cluster.cli.run(&["submit", &cluster.file("ingest.yaml", ingest)]);
    assert!(stored.stdout.trim() == "ingest@1" && stored.stderr.contains("runs next at"), "{stored:?}");
    // The test may run at the time of the schedule.
    let _ = cluster.cli.run(&["schedule", "pause", "ingest"]).ok();
    let reader =
        "on: [{artifact: raw}]\ntasks: {t: {inputs: {i: 'raw@{{ run.date }}'}, run: cat $MUSTER_INPUT_I}}";
    put(&cluster, "reader", reader);
    put(&cluster, "last", "on: [{job: reader}]\ntasks: {t: {run: 'true'}}");
    let cycle = cluster.file("ingest.yaml", &format!("on: [{{job: last}}]\n{ingest}"));
    let refused = cluster.cli.run(&["job", "put", &cycle]);
    assert!(refused.stderr.contains("ingest publishes raw, which starts reader"), "{refused:?}");

    let range = ["backfill", "ingest", "--from", "2026-03-28", "--to", "2026-03-31", "--max-running", "1"];
    let (leader, _) = cluster.leader();
    assert_eq!(cluster.cli.json(&range).expect("a backfill")["runs"], 4);
    cluster.kill_member(leader);
    runs(&cluster, "last", 4, "succeeded", SOON);
    let mut times: Vec<String> =
        runs(&cluster, "reader", 4, "succeeded", SOON).iter().map(|run| output(&cluster, run)).collect();
    times.sort();
    let expected = ["28T02:30:00+01:00", "29T03:00:00+02:00", "30T02:30:00+02:00", "31T02:30:00+02:00"];
    assert_eq!(times, expected.map(|time| format!("2026-03-{time}")));
    assert_eq!(cluster.cli.json(&range).expect("a backfill")["runs"], 0);
    assert_eq!(cluster.cli.json(&["ps"]).expect("jobs")["jobs"].as_array().map(Vec::len), Some(12));
}

#[test]
fn backfill_of_dates_that_read_the_previous_one_runs_in_order_and_stops_at_a_failure() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let cli = &cluster.cli;
    let _ = cli.run(&["artifact", "put", "sum@2026-02-28", &cluster.file("first", "0")]).ok();
    let backfill = |step: &str| {
        let job = "tasks:
  t:
    inputs: {i: 'sum@{{ run.previous }}'}
    run: echo $(($(cat $MUSTER_INPUT_I) + STEP)) | tee $MUSTER_OUTPUT_DIR/o | grep .
    outputs: {o: {path: o, publish: 'sum@{{ run.date }}'}}";
        put(&cluster, "sum", &job.replace("STEP", step));
        let started =
            cli.run(&["backfill", "sum", "--from", "2026-03-01", "--to", "2026-03-03", "--reprocess", "all"]);
        assert!(started.stderr.contains("one after the other"), "{started:?}");
    };
    for (step, count, sum) in [("1", 3, "3"), ("10", 6, "30")] {
        backfill(step);
        assert_eq!(output(&cluster, &runs(&cluster, "sum", count, "succeeded", SOON)[count - 1]), sum);
    }
    backfill("1 / 0");
    until("two refused dates", SOON, || {
        let shown = cli.run(&["schedule", "show", "sum"]).ok();
        let has = |day: &str| shown.contains(&format!("it reads the result of 2026-03-{day}"));
        if has("01") && has("02") { Ok(()) } else { Err(shown) }
    });
    let refused = cli.run(&["backfill", "sum", "--from", "2026-03-01", "--reverse"]);
    assert!(refused.stderr.contains("leave out --reverse"), "{refused:?}");
}

#[test]
fn schedule_show_lists_the_runs_that_wait() {
    // Without a worker, the first date never ends.
    let cluster = Cluster::start(1, 0, &[]);
    put(&cluster, "a", "schedule: {cron: '0 3 * * *'}\ntasks: {t: {run: 'true'}}");
    let _ = cluster.cli.run(&["schedule", "pause", "a"]).ok();
    let range = ["backfill", "a", "--from", "2026-03-01", "--to", "2026-03-03", "--max-running", "1"];
    let _ = cluster.cli.run(&range).ok();
    until("two waiting runs", SOON, || {
        let shown = cluster.cli.run(&["schedule", "show", "a"]).ok();
        let waits = |date: &str| shown.lines().any(|line| line.contains(date) && line.contains("waiting"));
        let found = ["2026-03-01", "2026-03-02", "2026-03-03"].map(waits);
        if found == [false, true, true] { Ok(()) } else { Err(shown) }
    });
}

#[test]
fn webhook_needs_a_fresh_signature_and_runs_need_their_owner() {
    const KEY: &str = "0123456789abcdef0123";
    let cluster = Cluster::start(1, 1, &WORKER);
    let cli = &cluster.cli;
    let token = cli.run(&["token", "create", "--user", "ada", "--role", "submitter"]).ok();
    let file = cluster.file("a.yaml", "on: [{webhook: new-data}]\ntasks: {t: {run: 'echo {{ run.event }}'}}");
    let stored =
        cli.command(&["job", "put", &file]).env("MUSTER_TOKEN", token.trim()).output().expect("muster");
    assert!(
        String::from_utf8_lossy(&stored.stderr).contains("muster secret set WEBHOOK_NEW_DATA"),
        "{stored:?}"
    );
    let key = std::fs::File::open(cluster.file("key", KEY)).expect("the key");
    assert!(
        cli.command(&["secret", "set", "WEBHOOK_NEW_DATA"])
            .stdin(key)
            .output()
            .expect("muster")
            .status
            .success()
    );
    let call = |id: &str, age: u64, key: &str| {
        let time = (UNIX_EPOCH.elapsed().expect("a clock").as_secs() - age).to_string();
        let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
        let signature = STANDARD.encode(hmac::sign(&key, format!("{id}.{time}.{{}}").as_bytes()));
        let call = Http::new(&cluster.member_address(0), "POST", "/v1/hooks/new-data");
        let call = call.header("webhook-id", id).header("webhook-timestamp", &time);
        call.header("webhook-signature", &format!("v1,{signature}"))
            .body("application/json", "{}")
            .send()
            .status
    };
    assert_eq!([call("old", 400, KEY), call("forged", 0, "another key of 20 b.")], [401, 401]);
    assert_eq!([call("one", 0, KEY), call("one", 1, KEY)], [200, 200]);
    let github = |id: &str, event: &str, body: &'static str| {
        let signature = "sha256=fb5d71e17cea2f7bf7b8ed869835ab28ba090bd48a5303d9dd4fde4809358391";
        let call = Http::new(&cluster.member_address(0), "POST", "/v1/hooks/new-data");
        let call = call.header("X-GitHub-Delivery", id).header("X-GitHub-Event", event);
        call.header("X-Hub-Signature-256", signature).body("application/json", body).send().status
    };
    assert_eq!(
        [github("one", "push", "{}"), github("a", "ping", "{}"), github("b", "push", "{ }")],
        [200, 200, 401]
    );
    let run = runs(&cluster, "a", 1, "succeeded", SOON).remove(0);
    assert_eq!(output(&cluster, &run), "new-data:one");
    assert_eq!(cli.json(&["show", &run["job"].to_string()]).expect("the job")["user"], "ada");

    let _ = cli.run(&["user", "remove", "ada"]).ok();
    assert_eq!(call("two", 0, KEY), 200);
    until("the refusal", SOON, || {
        let shown = cli.run(&["schedule", "show", "a"]).ok();
        if shown.contains("refused: the owner \"ada\" was removed") { Ok(()) } else { Err(shown) }
    });
}

#[test]
fn schedule_fires_at_the_next_minute() {
    if std::env::var("MUSTER_SCALE").as_deref() != Ok("full") {
        muster_tests::skip("it waits for up to a minute; set MUSTER_SCALE=full");
        return;
    }
    let cluster = Cluster::start(1, 1, &WORKER);
    put(
        &cluster,
        "a",
        "schedule: {cron: '* * * * *'}\ntasks: {t: {run: 'echo {{ run.trigger }} {{ run.time }}'}}",
    );
    let run = runs(&cluster, "a", 1, "succeeded", 2 * SOON).remove(0);
    assert_eq!(output(&cluster, &run), format!("schedule {}", run["time"].as_str().expect("a time")));
}

/// Stores a strict job, which a new cluster accepts once it has raised its version.
fn put_strict(cluster: &Cluster, name: &str, text: &str) {
    let file = cluster.file(&format!("{name}.yaml"), &format!("strict: true\n{text}"));
    until("the definition", SOON, || cluster.cli.json(&["job", "put", &file]));
}

#[test]
fn latest_outlasts_a_backfill_and_a_rerun_refuses_old_inputs() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let run = |line: &str| cluster.cli.run(&line.split(' ').collect::<Vec<_>>());
    let daily = "tasks: {t: {run: 'echo {{ run.date }} > $MUSTER_OUTPUT_DIR/o', outputs: {o: {path: o, publish: sales}}}}";
    put_strict(&cluster, "daily", daily);
    put_strict(&cluster, "reader", "tasks: {t: {inputs: {i: sales@latest}, run: cat $MUSTER_INPUT_I}}");
    for line in ["submit @daily --date 2025-06-20 --wait", "submit @reader --wait"] {
        let ran = run(line);
        assert!(ran.code == Some(0), "{ran:?}");
    }
    let _ = run("backfill daily --from 2025-06-01 --to 2025-06-01").ok();
    runs(&cluster, "daily", 2, "succeeded", SOON);
    let _ = run("artifact keep sales --versions 1").ok();
    assert_eq!(run("artifact get sales -").ok().trim(), "2025-06-20");
    let listed = cluster.cli.json(&["artifact", "list"]).expect("the collections");
    assert_eq!(listed["artifacts"][0]["version"], 1);
    let _ = run("artifact keep sales --versions 3").ok();
    let _ = run("submit @daily --date 2025-06-21 --wait").ok();
    let refused = run("rerun 2 --from t");
    assert!(refused.code != Some(0) && refused.stderr.contains("are outdated"), "{refused:?}");
    let again = run("rerun 2 --from t --old-inputs --wait").ok();
    assert_eq!(run(&format!("logs {}", again.trim())).ok().trim(), "2025-06-20");
}

#[test]
fn refused_runs_are_retried_and_resume_lists_skipped_ones() {
    let cluster = Cluster::start(1, 0, &[]);
    let upload =
        |name: &str| drop(cluster.cli.run(&["artifact", "put", name, &cluster.file("data", name)]).ok());
    put_strict(
        &cluster,
        "late",
        "on: [{artifact: raw}]\ntasks: {t: {inputs: {i: rates@latest}, run: 'true'}}",
    );
    upload("raw@2025-05-31");
    upload("raw@2025-06-01");
    runs(&cluster, "late", 2, "refused", SOON);
    upload("rates");
    runs(&cluster, "late", 2, "submitted", SOON);
    let _ = cluster.cli.run(&["schedule", "pause", "late"]).ok();
    upload("raw@2025-06-02");
    let resumed = cluster.cli.run(&["schedule", "resume", "late"]);
    assert!(resumed.stderr.contains("muster submit @late --date 2025-06-02"), "{resumed:?}");
}

#[test]
fn cached_task_without_inputs_runs_for_each_date_of_its_schedule() {
    let cluster = Cluster::start(1, 1, &WORKER);
    put(&cluster, "fetch", "schedule: {cron: '@yearly'}\ntasks: {t: {run: 'true', cache: true}}");
    for (job, date, reused) in [("1", "2025-01-01", 0), ("2", "2026-01-01", 0), ("3", "2026-01-01", 1)] {
        let _ = cluster.cli.run(&["submit", "@fetch", "--date", date, "--wait"]).ok();
        let doc = cluster.cli.json(&["show", job]).expect("the job");
        assert_eq!(doc["tasks"][0]["reused"], reused, "{doc:#}");
    }
}
