//! Start estimates in `muster explain` and `muster plan`, on `muster dev` with two workers of 8 GPUs.

use muster_model::values::rfc3339::parse_rfc3339;
use muster_tests::cluster::kill_all_under;
use muster_tests::{Cli, free_port, until};
use serde_json::{Value, json};
use std::process::Child;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

struct Dev {
    dir: tempfile::TempDir,
    cli: Cli,
    process: Child,
}

impl Dev {
    fn start() -> Self {
        let dir = tempfile::Builder::new().prefix("mu").tempdir().unwrap();
        let cli = Cli { config_dir: dir.path().join("config") };
        let data = dir.path().join("d").display().to_string();
        let listen = format!("127.0.0.1:{}", free_port());
        let args =
            ["dev", "--data-dir", &data, "--listen", &listen, "--gpus", "8xA100-40GB", "--workers", "2"];
        let args = args.map(str::to_owned).to_vec();
        let process = cli.daemon(&args, &dir.path().join("dev.log"));
        let dev = Self { dir, cli, process };
        until("two ready workers", SOON, || {
            let doc = dev.cli.json(&["workers"])?;
            let are_ready = doc["workers"][0]["state"] == "ready" && doc["workers"][1]["state"] == "ready";
            are_ready.then_some(()).ok_or(doc.to_string())
        });
        dev
    }

    fn file(&self, name: &str, tasks: &Value) -> String {
        let path = self.dir.path().join(format!("{name}.yaml"));
        std::fs::write(&path, json!({"name": name, "tasks": tasks}).to_string()).unwrap();
        path.display().to_string()
    }

    /// Submits a job, and waits until it runs.
    fn run(&self, name: &str, task: &Value) -> u64 {
        let id = self.cli.run(&["submit", &self.file(name, &json!({"t": task}))]).ok().trim().to_owned();
        until("a running attempt", SOON, || {
            let doc = self.cli.json(&["explain", &id])?;
            (doc["running"][0]["state"] == "running").then_some(()).ok_or(doc.to_string())
        });
        id.parse().unwrap()
    }

    /// The first answer that is as expected. On a busy machine, a member uses its last forecast again.
    fn answer(&self, args: &[&str], is_expected: impl Fn(&Value) -> bool) -> Value {
        until(&args.join(" "), SOON, || {
            let doc = self.cli.json(args)?;
            if is_expected(&doc) { Ok(doc) } else { Err(doc.to_string()) }
        })
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        kill_all_under(self.dir.path());
    }
}

fn gang() -> Value {
    json!({"run": "true", "workers": 2, "timeout": "1h", "resources": {"gpus": 8}})
}

#[test]
fn explain_names_the_holders_and_the_expected_start_of_a_gang() {
    let dev = Dev::start();
    let holder = json!({"run": "exec sleep 600", "timeout": "10h", "resources": {"gpus": 6}});
    let holders = [dev.run("one", &holder), dev.run("two", &holder)];
    let file = dev.file("gang", &json!({"train": gang(), "test": {"run": "true", "needs": ["train"]}}));
    let id = dev.cli.run(&["submit", &file]).ok().trim().to_owned();

    let why = dev.answer(&["explain", &id], |doc| doc["estimated_start"].is_string());
    let blockers = why["blockers"].as_array().unwrap();
    assert!(blockers.iter().any(|blocker| blocker["holders"] == json!(holders)), "{why}");
    let time = |value: &Value| parse_rfc3339(value.as_str().unwrap()).unwrap();
    let since = time(&dev.cli.json(&["explain", &holders[1].to_string()]).unwrap()["running"][0]["since"]);
    let [earliest, expected, latest] = ["earliest_start", "estimated_start", "latest_start"]
        .map(|field| (time(&why[field]) - since) / 60_000);
    assert!(earliest < expected && expected < latest, "{why}");
    assert!((55..=610).contains(&expected), "the holders end within their limit of 600 minutes: {why}");
    let text = dev.cli.run(&["explain", &id]).ok();
    assert!(text.contains("(jobs 1, 2)") && text.contains("estimated start: "), "{text}");
    let last = dev.cli.json(&["explain", &format!("{id}.test")]).unwrap();
    assert_eq!(last["chain"][0]["task"], "train", "{last}");
    assert!(time(&last["estimated_start"]) > time(&last["chain"][0]["estimated_start"]), "{last}");

    // The gang starts long before its range.
    let _ = dev.cli.run(&["cancel", "1", "2"]).ok();
    let _ = dev.cli.run(&["wait", &id]).ok();
    let doc = dev.cli.json(&["plan", &file]).unwrap();
    assert_eq!(doc["past_estimates"], json!({"starts": 2, "within_range": 0}), "{doc}");
}

#[test]
fn plan_says_where_and_when_a_job_would_start_and_submits_nothing() {
    let dev = Dev::start();
    let file = dev.file("gang", &json!({"train": gang()}));
    let doc = dev.answer(&["plan", &file], |doc| doc["starts_now"] == true);
    assert_eq!(doc["tasks"][0]["workers"].as_array().map(Vec::len), Some(2), "{doc}");
    assert!(doc["cost_usd"].is_number(), "{doc}");
    let text = dev.cli.run(&["plan", &file]).ok();
    assert!(text.starts_with("job gang would start now in queue default\npreempts: nothing\n"), "{text}");

    let one = dev.file("one", &json!({"t": {"run": "true"}}));
    let text = dev.cli.run(&["plan", &one, "--gpus", "8", "--array", "0-9", "--time", "30m"]).ok();
    assert!(text.contains("task t: 2 of 10 indices would start now, the first on "), "{text}");
    let doc = dev.cli.json(&["plan", &one, "--gpus", "8", "--workers", "2"]).unwrap();
    assert_eq!(doc["tasks"][0]["workers"].as_array().map(Vec::len), Some(2), "{doc}");

    let holder = dev.run("open", &json!({"run": "exec sleep 600", "resources": {"gpus": 1}}));
    assert_eq!(holder, 1, "a plan takes no ID");
    let doc = dev.answer(&["plan", &file], |doc| doc["starts_now"] == false);
    let note = doc["tasks"][0]["explanation"]["estimate_note"].as_str().unwrap_or_default();
    assert!(
        doc["estimated_start"].is_null() && note.contains("task t of job 1, which has no time limit"),
        "{doc}"
    );
    let _ = dev.cli.run(&["queue", "set", "--all", "--preemption", "on"]).ok();
    dev.answer(&["plan", &file, "--priority", "90"], |doc| doc["preempts"] == json!([1]));
    assert_eq!(dev.cli.json(&["show", "1"]).unwrap()["tasks"][0]["attempts"][0]["state"], "running");

    let large = dev.file("large", &json!({"t": {"run": "true", "resources": {"gpus": 16}}}));
    let refused = dev.cli.run(&["plan", &large]);
    assert!(refused.code == Some(1) && refused.stderr.contains("ask for at most 8 GPUs"), "{refused:?}");
}
