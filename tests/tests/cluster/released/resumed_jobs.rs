//! Trainings and groups in released data continue with the settings and checkpoints of their release.

use super::{DataCopy, V0_3, V0_4, V0_5, V0_6, WITHIN, start_dev};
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
fn released_jobs_continue() {
    let copy = start_dev(&V0_6);
    check_jobs_of_0_5(&copy);
    check_jobs_from_a_checkpoint(&copy);
    check_job_with_components(&copy);
}

#[test]
fn released_jobs_of_0_5_continue() {
    check_jobs_of_0_5(&start_dev(&V0_5));
}

#[test]
fn released_jobs_of_0_4_continue() {
    check_jobs_of_0_4(&start_dev(&V0_4));
}

#[test]
fn released_jobs_of_0_3_continue() {
    check_training_on_hold(&start_dev(&V0_3));
}

/// The data of each release has the jobs of the one before, with the same IDs.
fn check_jobs_of_0_4(copy: &DataCopy) {
    check_training_on_hold(copy);
    check_checkpoint_dir(copy);
    check_group_on_hold(copy);
}

fn check_jobs_of_0_5(copy: &DataCopy) {
    check_jobs_of_0_4(copy);
    check_save_with_a_marker(copy);
    check_elastic_gang(copy);
}

/// A training on hold resumes after its stall.
fn check_training_on_hold(copy: &DataCopy) {
    let training = "10";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", training]));

    // The first attempt saves step 4 and hangs, until its setting `stall` restarts it.
    wait_success(copy, training, 0);
    let printed = copy.cli.run(&["logs", &format!("{training}.train")]).ok();
    assert!(printed.contains("resumed at 4"), "{printed}");
}

/// A `checkpoint.dir` comes back in a rerun.
fn check_checkpoint_dir(copy: &DataCopy) {
    let folder = "11";

    until("the rerun of the job", WITHIN, || copy.cli.json(&["rerun", folder, "--failed"]));

    // The task prints a file behind the link `latest`, and one beside the folder of the step.
    let doc = wait_success(copy, folder, 0);
    assert_eq!(doc["tasks"][0]["attempts"][1]["resumed_step"], 9, "{doc:#}");
    assert_eq!(copy.cli.run(&["logs", folder]).ok(), "weights of 9\nbest of 6\n");
}

/// A group on hold replaces its client, and ends with it.
fn check_group_on_hold(copy: &DataCopy) {
    let together = "12";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", together]));

    // The client fails once, and the server runs until its group stops it.
    wait_success(copy, together, 1);
    let doc = wait_success(copy, together, 0);
    let attempts = [0, 1].map(|task| doc["tasks"][task]["attempts"].as_array().map(Vec::len));
    assert_eq!(attempts, [Some(1), Some(2)], "{doc:#}");
}

/// A save with a marker goes to the command `resume`.
fn check_save_with_a_marker(copy: &DataCopy) {
    let marked = "13";

    until("the rerun of the job", WITHIN, || copy.cli.json(&["rerun", marked, "--failed"]));

    // The command prints the folder of the save, and the hash of a file that is stored without SHA-256.
    wait_success(copy, marked, 0);
    let hash = "2fb628c76ca147cbef4920b8abfb3246f8cecebca368f2dc284371cd04358a5d";
    assert_eq!(copy.cli.run(&["logs", marked]).ok(), format!("step-3\n{hash}  weights\n"));
}

/// An elastic gang on hold starts with its segments.
fn check_elastic_gang(copy: &DataCopy) {
    let fabric = "14";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", fabric]));

    let doc = wait_success(copy, fabric, 0);
    let top = &doc["tasks"][0]["attempts"][0]["domains"][0];
    assert_eq!(top["names"][0], "top", "{doc:#}");
}

/// One job on hold starts from a pinned checkpoint with 300 files, and one has it as an input.
fn check_jobs_from_a_checkpoint(copy: &DataCopy) {
    let (branch, reads) = ("16", "17");

    for job in [branch, reads] {
        until("the release of the job", WITHIN, || copy.cli.json(&["release", job]));
    }

    // The task prints the hash of the sorted lines of its workdir and its checkpoint.
    wait_success(copy, branch, 0);
    let hash = "e158e58268755efd125dc7e3f16552282774fa1538a42794fb377154a7bd1eba";
    assert_eq!(copy.cli.run(&["logs", branch]).ok(), format!("{hash}  -\n"));
    wait_success(copy, reads, 0);
    assert_eq!(copy.cli.run(&["logs", reads]).ok(), "300\n");
}

/// A script for Slurm with two components starts a step in the second one, which has two tasks.
fn check_job_with_components(copy: &DataCopy) {
    let parts = "18";

    until("the release of the job", WITHIN, || copy.cli.json(&["release", parts]));

    wait_success(copy, parts, 0);
    let printed = copy.cli.run(&["logs", parts]).ok();
    assert_eq!(printed.matches("actor").count(), 2, "{printed}");
}
