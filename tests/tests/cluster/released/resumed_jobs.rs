//! Trainings and groups in released data continue with the settings and checkpoints of their release.

use super::{DataCopy, Release, V0_3, V0_4, WITHIN, start_dev};
use muster_tests::until;
use serde_json::Value;

/// Waits until the task at this position has succeeded, and returns the document of its job.
fn wait_success(copy: &DataCopy, job: &str, task: usize) -> Value {
    until(&format!("the success of task {task} of job {job}"), WITHIN, || {
        let doc = copy.cli.json(&["show", job])?;
        if doc["tasks"][task]["state"] == "succeeded" { Ok(doc) } else { Err(doc.to_string() + &copy.logs()) }
    })
}

#[test]
fn released_training_on_hold_resumes_after_its_stall() {
    check_training_on_hold(&V0_4);
}

#[test]
fn released_training_on_hold_of_0_3_resumes_after_its_stall() {
    check_training_on_hold(&V0_3);
}

fn check_training_on_hold(release: &Release) {
    let copy = start_dev(release);
    let training = "10";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", training]));

    // The first attempt saves step 4 and hangs, until its setting `stall` restarts it.
    wait_success(&copy, training, 0);
    let printed = copy.cli.run(&["logs", &format!("{training}.train")]).ok();
    assert!(printed.contains("resumed at 4"), "{printed}");
}

#[test]
fn released_checkpoint_dir_comes_back_in_a_rerun() {
    let copy = start_dev(&V0_4);
    let folder = "11";

    until("the rerun of the job", WITHIN, || copy.cli.json(&["rerun", folder, "--failed"]));

    // The task prints a file behind the link `latest`, and one beside the folder of the step.
    let doc = wait_success(&copy, folder, 0);
    assert_eq!(doc["tasks"][0]["attempts"][1]["resumed_step"], 9, "{doc:#}");
    assert_eq!(copy.cli.run(&["logs", folder]).ok(), "weights of 9\nbest of 6\n");
}

#[test]
fn released_group_on_hold_replaces_its_client_and_ends_with_it() {
    let copy = start_dev(&V0_4);
    let together = "12";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", together]));

    // The client fails once, and the server runs until its group stops it.
    wait_success(&copy, together, 1);
    let doc = wait_success(&copy, together, 0);
    let attempts = [0, 1].map(|task| doc["tasks"][task]["attempts"].as_array().map(Vec::len));
    assert_eq!(attempts, [Some(1), Some(2)], "{doc:#}");
}
