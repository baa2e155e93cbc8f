//! The work at risk, and the warning that a folder changes without a complete checkpoint. The warning needs a real
//! minute; `muster_grading` has the tests of its rule.

use muster_tests::{Cluster, until};
use serde_json::Value;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const WARNED: Duration = Duration::from_secs(180);

/// Saves each second. It writes the marker `DONE` only while the file of its argument exists.
const PROGRAM: &str = r#"
rank=${NODE_RANK:-0}
for step in $(seq 1000); do
    mkdir -p "out/step-$step"
    head -c 10000 /dev/zero > "out/step-$step/model-rank$rank.pt"
    sleep 0.1
    echo "$step" > "out/step-$step/rank$rank.json"
    [ ! -e "$1" ] || [ "$rank" != 0 ] || echo "$step" > "out/step-$step/DONE"
    sleep 1
done
"#;

fn shown(cluster: &Cluster, job: u64) -> Result<Value, String> {
    Ok(cluster.cli.json(&["show", &job.to_string()])?["tasks"][0].clone())
}

/// Waits for a document of the task that meets the condition.
fn task_when(cluster: &Cluster, job: u64, limit: Duration, is_met: fn(&Value) -> bool) -> Value {
    until("the state of the task", limit, || {
        let task = shown(cluster, job)?;
        if is_met(&task) { Ok(task) } else { Err(format!("{task:#}")) }
    })
}

fn is_warned(task: &Value) -> bool {
    task["attempts"][0]["at_risk_warning"].is_string()
}

#[test]
fn at_risk_warning_names_a_done_that_fits_and_lasts_until_a_checkpoint() {
    let mut cluster = Cluster::start(3, 2, &["--cpus", "4", "--notice-sources", ""]);
    let program = cluster.file("save.sh", PROGRAM);
    let marker = cluster.dir.path().join("write-the-marker");
    let submit = |fields: &str| {
        let text = format!(
            "tasks:\n  t:\n    run: [sh, {program}, {}]\n    checkpoint: {{dir: out, done: step-*/DONE}}\n    {fields}\n",
            marker.display()
        );
        cluster.submit(&cluster.file("job.yaml", &text))
    };
    let jobs = [submit(""), submit("workers: 2")];
    // 1. All views have the reason, and the file that the program writes last.
    let advice = "no new file matches `checkpoint.done` (\"step-*/DONE\"); set `done: step-*/rank0.json`";
    for job in jobs {
        let task = task_when(&cluster, job, WARNED, is_warned);
        assert_eq!(task["attempts"][0]["suggested_done"], "step-*/rank0.json", "{task:#}");
        assert!(task["at_risk_seconds"].is_u64(), "{task:#}");
        let text = cluster.cli.run(&["show", &job.to_string()]).ok();
        assert_eq!(text.matches(advice).count(), 1, "{text}");
        assert!(text.contains(" s at risk") && !text.contains("% effective"), "{text}");
    }
    let check = cluster.cli.run(&["cluster", "check"]);
    assert_eq!((check.code, check.stderr.matches(advice).count()), (Some(0), 2), "{}", check.stderr);
    // 2. The log has the verdict, so neither a new leader nor a new agent forgets or repeats it.
    let (leader, _) = cluster.leader();
    cluster.kill_member(leader);
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    for job in jobs {
        task_when(&cluster, job, SOON, is_warned);
    }
    // 3. A complete checkpoint ends it.
    std::fs::write(&marker, "").unwrap();
    for job in jobs {
        task_when(&cluster, job, SOON, |task| {
            let is_recent = task["at_risk_seconds"].as_u64().is_some_and(|seconds| seconds < 20);
            is_recent && !is_warned(task) && task["attempts"][0]["state"] == "running"
        });
    }
    assert!(!cluster.cli.run(&["cluster", "check"]).stderr.contains("at risk"));
    let events = cluster.cli.run(&["events"]).ok();
    assert_eq!(events.matches(advice).count(), 2, "{events}");
    // 4. A task that does not run has no work at risk.
    for job in jobs {
        let _ = cluster.cli.run(&["cancel", &job.to_string()]).ok();
        assert!(!cluster.finished(job, SOON).to_string().contains("at_risk"));
    }
}
