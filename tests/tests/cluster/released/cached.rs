//! Results that a release has cached are reused. Its jobs have each setting for which it has added a
//! constraint, or another text, to the cache key.

use super::members::Members;
use super::{V0_6, WITHIN};
use muster_tests::documents::keeps;
use muster_tests::until;

#[test]
fn cached_tasks_of_0_6_are_reused() {
    let Some((mut all, recorded)) = Members::recorded(&V0_6, "cached") else { return };
    all.start_all();
    all.start_workers();
    all.wait_voters();

    let mut differences = Vec::new();
    for (name, reused) in recorded["reused"].as_object().unwrap() {
        let file = all.copy.path(&format!("jobs/{name}.yaml"));
        // That release had the other default.
        let is_strict = std::fs::read_to_string(&file).unwrap().contains("strict: true");
        let job = all.copy.cli.run(&["submit", &file, &format!("--strict={is_strict}")]).ok();
        let doc = until(&format!("the success of {name}"), WITHIN, || {
            let doc = all.copy.cli.json(&["show", job.trim()])?;
            if doc["state"] == "succeeded" { Ok(doc) } else { Err(doc.to_string() + &all.copy.logs()) }
        });
        let mut expected = reused.clone();
        if name == "metric" {
            // Its key in that release lacks the task that it needs, so the result may be stale.
            expected[1] = serde_json::json!({"name": "b", "reused": 0});
        }
        if let Err(difference) = keeps(&expected, &doc["tasks"]) {
            differences
                .push(format!("{name}: {difference}\n{}", all.copy.cli.run(&["explain", job.trim()]).ok()));
        }
    }

    assert!(differences.is_empty(), "cache keys have changed:\n{}", differences.join("\n"));
}
