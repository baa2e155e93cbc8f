//! Trainings and groups in released data continue with the settings and checkpoints of their release.

use super::{DataCopy, Release, V0_3, V0_4, V0_5, WITHIN, start_dev};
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
    check_training_on_hold(&V0_5);
}

#[test]
fn released_training_on_hold_of_0_4_resumes_after_its_stall() {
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
    check_checkpoint_dir(&V0_5);
}

#[test]
fn released_checkpoint_dir_of_0_4_comes_back_in_a_rerun() {
    check_checkpoint_dir(&V0_4);
}

fn check_checkpoint_dir(release: &Release) {
    let copy = start_dev(release);
    let folder = "11";

    until("the rerun of the job", WITHIN, || copy.cli.json(&["rerun", folder, "--failed"]));

    // The task prints a file behind the link `latest`, and one beside the folder of the step.
    let doc = wait_success(&copy, folder, 0);
    assert_eq!(doc["tasks"][0]["attempts"][1]["resumed_step"], 9, "{doc:#}");
    assert_eq!(copy.cli.run(&["logs", folder]).ok(), "weights of 9\nbest of 6\n");
}

#[test]
fn released_group_on_hold_replaces_its_client_and_ends_with_it() {
    check_group_on_hold(&V0_5);
}

#[test]
fn released_group_on_hold_of_0_4_replaces_its_client_and_ends_with_it() {
    check_group_on_hold(&V0_4);
}

fn check_group_on_hold(release: &Release) {
    let copy = start_dev(release);
    let together = "12";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", together]));

    // The client fails once, and the server runs until its group stops it.
    wait_success(&copy, together, 1);
    let doc = wait_success(&copy, together, 0);
    let attempts = [0, 1].map(|task| doc["tasks"][task]["attempts"].as_array().map(Vec::len));
    assert_eq!(attempts, [Some(1), Some(2)], "{doc:#}");
}

#[test]
fn released_save_with_a_marker_goes_to_the_resume_command() {
    let copy = start_dev(&V0_5);
    let marked = "13";

    until("the rerun of the job", WITHIN, || copy.cli.json(&["rerun", marked, "--failed"]));

    // The command prints the folder of the save, and the hash of a file that is stored without SHA-256.
    wait_success(&copy, marked, 0);
    let hash = "2fb628c76ca147cbef4920b8abfb3246f8cecebca368f2dc284371cd04358a5d";
    assert_eq!(copy.cli.run(&["logs", marked]).ok(), format!("step-3\n{hash}  weights\n"));
}

#[test]
fn released_elastic_gang_on_hold_starts_with_its_segments() {
    let copy = start_dev(&V0_5);
    let fabric = "14";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", fabric]));

    let doc = wait_success(&copy, fabric, 0);
    let top = &doc["tasks"][0]["attempts"][0]["domains"][0];
    assert_eq!(top["names"][0], "top", "{doc:#}");
}
