//! Contracts of outputs: what stops a pipeline, what stays for inspection, and what a contract must not change.

use muster_tests::{Cluster, Http, until};
use serde_json::Value;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

fn cause<'a>(job: &'a Value, task: &str) -> &'a str {
    let tasks = job["tasks"].as_array().unwrap();
    let found = tasks.iter().find(|one| one["name"] == task).unwrap();
    found["attempts"][0]["cause"].as_str().unwrap_or_else(|| panic!("{task}: {job:#}"))
}

#[test]
fn contract_stops_the_children_and_keeps_the_output() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4"]);
    std::fs::create_dir(cluster.dir.path().join("wd")).unwrap();
    cluster.file("wd/row.json", r#"{"required": ["age"], "properties": {"age": {"minimum": 0}}}"#);
    let file = cluster.file(
        "wd/job.yaml",
        r#"
workdir: .
params: {age: 7}
tasks:
  make:
    run: printf 'name,age\nann,3\nbob,{{ params.age }}\n' > $MUSTER_OUTPUT_DIR/p.csv; rm row.json
    outputs: {people: {path: p.csv, schema: row.json, rows: 2, check: grep -q ann "$MUSTER_OUTPUT"}}
  read: {inputs: {people: make.people}, run: cat $MUSTER_INPUT_PEOPLE}
  after: {inputs: {people: make.people}, rule: always, run: 'test ! -f "$MUSTER_INPUT_PEOPLE" || echo got it'}
"#,
    );
    let good = cluster.submit(&file);
    assert_eq!(cluster.finished(good, LIMIT)["state"], "succeeded", "{}", cluster.logs());
    assert_eq!(cluster.cli.run(&["logs", &good.to_string(), "--task", "after"]).ok(), "got it\n");

    let id = (good + 1).to_string();
    let ran = cluster.cli.run(&["submit", "--wait", &file, "--param", "age=-1"]);
    let violation = "p.csv, row 2 (line 3), column \"age\": -1 is below the minimum 0";
    assert!(ran.code != Some(0) && ran.stderr.contains(violation), "{}", ran.stderr);
    let job = cluster.finished(good + 1, LIMIT);
    assert_eq!(cause(&job, "make"), format!("contract(output: people: violated: {violation})"));
    assert_eq!(job["tasks"][1]["state"], "skipped", "{job:#}");
    assert_eq!(cause(&job, "after"), "exit(0)");
    assert_eq!(cluster.cli.run(&["logs", &id, "--task", "after"]).ok(), "");
    assert!(cluster.cli.run(&["show", &id]).ok().contains(violation));
    let log = cluster.cli.run(&["logs", &id, "--task", "make", "--stderr"]);
    assert!(format!("{}{}", log.stdout, log.stderr).contains(violation));
    let (address, bearer) = (cluster.member_address(0), format!("Bearer {}", cluster.user_token()));
    let get = |path: &str| {
        Http::new(&address, "GET", &format!("/v1/jobs/{id}/{path}")).header("authorization", &bearer).send()
    };
    let listed = get("outputs").json();
    assert!(
        listed["outputs"][0]["id"] == "make.people" && listed["outputs"][0]["rejected"] == true,
        "{listed}"
    );
    assert_eq!(get("outputs/make/people").text(), "name,age\nann,3\nbob,-1\n");

    cluster.file("wd/row.json", r#"{"type": "row"}"#);
    assert!(cluster.cli.run(&["validate", &file]).stderr.contains("row.json is no JSON Schema"));
    // Only the member knows that the file was not shipped.
    cluster.file("wd/row.json", r#"{"type": "object"}"#);
    let ignoring =
        cluster.file("wd/b.yaml", &format!("ignore: [row.json]{}", std::fs::read_to_string(&file).unwrap()));
    assert!(
        cluster.cli.run(&["submit", &ignoring]).stderr.contains("the shipped workdir has no file row.json")
    );
}

#[test]
fn contract_changes_neither_exit_codes_nor_signals() {
    let cluster = Cluster::start(1, 1, &["--cpus", "8"]);
    let task = |name: &str, run: &str| {
        format!(
            "  {name}: {{run: {run}, outputs: {{o: {{path: o, check: 'echo looked; echo no good >&2; exit 4'}}}}}}\n"
        )
    };
    let cases = [
        ("code", "exit 7", "exit(7)"),
        ("signal", "kill -USR2 $$", "signal(12)"),
        ("absent", "[no-such-program]", "launch(program \"no-such-program\" not found)"),
        ("lazy", "'true'", "contract(output: o)"),
        (
            "check",
            "touch $MUSTER_OUTPUT_DIR/o",
            "contract(output: o: violated: the check exited with code 4: no good)",
        ),
    ];
    let tasks: String = cases.iter().map(|(name, run, _)| task(name, run)).collect();
    let job =
        cluster.finished(cluster.submit(&cluster.file("ends.yaml", &format!("tasks:\n{tasks}"))), LIMIT);
    for (name, _, expected) in cases {
        assert_eq!(cause(&job, name), expected);
    }

    let script =
        "'trap \"echo usr1\" USR1; trap \"echo term; exit 3\" TERM; echo up; while :; do sleep 0.05; done'";
    let id = cluster.submit(&cluster.file("traps.yaml", &format!("tasks:\n{}", task("t", script))));
    let name = id.to_string();
    let printed = |text: &str| {
        until(text, LIMIT, || {
            let log = cluster.cli.run(&["logs", &name]).stdout;
            if log.contains(text) { Ok(()) } else { Err(log) }
        });
    };
    printed("up\n");
    let _ = cluster.cli.run(&["signal", &name, "USR1"]).ok();
    printed("usr1\n");
    let _ = cluster.cli.run(&["cancel", &name]).ok();
    assert_eq!(cluster.finished(id, LIMIT)["state"], "cancelled");
    printed("term\n");
}
