//! The way from a job to its results: `show`, `artifact get JOB`, `cp`, the completion and its cost.

use crate::workers::{SOON, WORKER};
use muster_tests::Cluster;
use std::path::Path;

const JOB: &str = r#"
name: digits
tasks:
  train:
    run: cd $MUSTER_OUTPUT_DIR; mkdir a b plots; echo a > a/m.pt; echo b > b/m.pt; echo 1 > plots/p; echo w > w.bin
    outputs: {a: {path: a/m.pt}, b: {path: b/m.pt}, plots: {path: plots}, weights: {path: w.bin}}
  fit:
    array: 2-3
    run: echo score $MUSTER_INDEX > $MUSTER_OUTPUT_DIR/score.txt
    outputs: {score: {path: score.txt}}
"#;

fn finished_job() -> Cluster {
    let cluster = Cluster::start(1, 1, &WORKER);
    let job = cluster.submit(&cluster.file("job.yaml", JOB));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    cluster
}

#[test]
fn artifact_get_fetches_all_outputs_of_a_job_and_replaces_nothing() {
    let cluster = finished_job();
    let dir = cluster.dir.path();
    let run = |args: &[&str]| cluster.cli.run_in(dir, &[], args);
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    for said in [run(&["show", "1"]).ok(), run(&["wait", "1"]).stderr] {
        assert!(
            said.contains("`muster artifact get 1` fetches its outputs") && said.contains("train.weights"),
            "{said}"
        );
    }
    assert_eq!(run(&["artifact", "get", "1.fit[3]"]).ok(), "job-1/fit/3/score.txt\n");
    assert_eq!(run(&["artifact", "get", "last"]).ok().lines().count(), 6);
    let names = ["train/a/m.pt", "train/b/m.pt", "train/plots/p", "train/w.bin", "fit/2/score.txt"];
    assert_eq!(names.map(|name| read(&format!("job-1/{name}"))), ["a\n", "b\n", "1\n", "w\n", "score 2\n"]);
    assert_eq!(run(&["artifact", "get", "digits.fit", "all"]).ok(), "all/2/score.txt\nall/3/score.txt\n");
    assert_eq!(run(&["artifact", "get", "1.fit[2]", "-"]).ok(), "score 2\n");

    std::fs::write(dir.join("job-1/train/w.bin"), "x\n").unwrap();
    let refused = run(&["artifact", "get", "digits"]);
    assert!(refused.code == Some(1) && refused.stderr.contains("w.bin exists, and differs"), "{refused:?}");
    assert_eq!(read("job-1/train/w.bin"), "x\n");
    for name in ["p", "own"] {
        std::fs::write(dir.join("job-1/train/plots").join(name), "x\n").unwrap();
    }
    assert!(run(&["artifact", "get", "1.train.plots", "job-1/train/plots"]).stderr.contains("--force"));
    let _ = run(&["artifact", "get", "1", "--force"]).ok();
    let names = ["w.bin", "plots/p", "plots/own"];
    assert_eq!(names.map(|name| read(&format!("job-1/train/{name}"))), ["w\n", "1\n", "x\n"]);

    let _ = run(&["artifact", "put", "digits", "job.yaml"]).ok();
    assert_eq!(run(&["artifact", "get", "digits", "-"]).ok(), JOB, "the collection wins");
    let hint = run(&["cp", "1.train:w.bin", "."]).stderr;
    assert!(hint.contains("`muster artifact get 1.train.weights`"), "{hint}");

    let chunk = muster_model::artifacts::blob::BlobId::of(b"score 2\n");
    std::fs::remove_file(dir.join("store").join(chunk.store_key())).unwrap();
    let list = run(&["artifact", "list", "1"]).ok();
    let lost: Vec<&str> = list.lines().filter(|line| line.ends_with("lost")).collect();
    assert!(matches!(lost[..], [line] if line.starts_with("1.fit[2].score")), "{list}");
    let partial = run(&["artifact", "get", "1.fit", "rest"]);
    assert_eq!((partial.code, partial.stdout.as_str()), (Some(1), "rest/3/score.txt\n"), "{partial:?}");

    let _ = run(&["run", "--", "sh", "-c", "echo 1 > model.pt"]).ok();
    let none = run(&["artifact", "get", "last"]).stderr;
    assert!(none.contains("job 2 has no stored outputs") && none.contains("muster cp '2.main#1:'"), "{none}");
    let cost = cluster.cli.json(&["cost", "report", "--job", "digits"]).unwrap();
    assert!(cost["rows"].as_array().unwrap().len() == 1 && cost["rows"][0]["key"] == "1", "{cost}");
    assert!(cost["total"]["cpu_seconds"].as_f64().unwrap() > 0.0, "{cost}");
    assert!(run(&["cost", "report", "--job", "9"]).stderr.contains("no job 9"));
}

#[test]
fn completion_knows_the_names_of_the_cluster_and_gives_up_without_one() {
    let cluster = finished_job();
    let script = cluster.file("completion", &cluster.cli.run(&["completions", "bash"]).ok());
    let program = cluster.cli.command(&[""; 0]).get_program().to_str().unwrap().to_owned();
    let ask = r#". "$0"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _muster muster; echo "${COMPREPLY[*]}""#;
    let complete = |words: &[&str]| {
        let line = [&["-c", ask, &script, &program], words].concat();
        String::from_utf8(cluster.cli.command_of(Path::new("bash"), &line).output().unwrap().stdout).unwrap()
    };
    for (words, expected) in [
        (&["show", ""][..], "1 last digits"),
        (&["logs", "1.f"], r"1.fit 1.fit\[2\] 1.fit\[3\]"),
        (&["logs", "'last.fit[3]#"], "last.fit[3]#1"),
        (&["artifact", "get", "1.train.w"], "1.train.weights"),
        (&["worker", "drain", ""], "w1"),
    ] {
        // A busy machine can miss the second.
        muster_tests::until(expected, SOON, || {
            let found = complete(words);
            if found.trim() == expected { Ok(()) } else { Err(found) }
        });
    }
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let since = std::time::Instant::now();
    let ran = cluster.cli.run(&["completions", "bash", "--", "--address", &address, "show", ""]);
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(0), ""));
    assert!(since.elapsed().as_secs() < 5);
}
