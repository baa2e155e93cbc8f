//! Results of unchanged programs, which save in their working directory, and the files that a project ships.

use crate::workers::isolation::isolated;
use muster_tests::{Cluster, until};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

fn start(workers: usize) -> Cluster {
    Cluster::start(1, workers, &["--cpus", "4", "--notice-sources", ""])
}

/// A folder with these files, each with its text.
fn project(cluster: &Cluster, files: &[(&str, &str)]) -> PathBuf {
    let dir = cluster.dir.path().join("project");
    for (name, text) in files {
        let path = dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    dir
}

/// Runs each command of the lines with `mark` as a user would paste it into a shell.
fn paste(cluster: &Cluster, dir: &Path, said: &str, mark: &str) {
    for line in said.lines().filter(|line| line.contains(mark)) {
        let arguments = line.split('`').nth(1).and_then(|command| command.strip_prefix("muster ")).unwrap();
        let split = Command::new("sh").args(["-c", &format!("printf '%s\\n' {arguments}")]).output().unwrap();
        let words = String::from_utf8(split.stdout).unwrap();
        let _ = cluster.cli.run_in(dir, &[], &words.lines().collect::<Vec<_>>()).ok();
    }
}

fn read(dir: &Path, name: &str) -> String {
    std::fs::read_to_string(dir.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn keep_stores_and_downloads(cluster: &Cluster) {
    let dir = project(cluster, &[("model.pt", "old\n")]);
    let line = "echo new > model.pt; mkdir plots; echo 1 > plots/a; echo 2 > \"it's [1].txt\"; echo 3 > log";
    let keep = ["--keep", "model.pt", "--keep", "./plots/", "--keep", "it's [1].txt"];
    let ran = cluster.cli.run_in(
        &dir,
        &[],
        &[&["run", "--workdir", "."], &keep[..], &["--", "sh", "-c", line]].concat(),
    );
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.stderr.contains("new files are not stored: workdir/log;"), "{ran:?}");
    paste(cluster, &dir, &ran.stderr, "download it with");
    paste(cluster, &dir, &ran.stderr, "fetch their folder");
    let names = ["model.pt", "job-1/model.pt", "plots/a", "it's [1].txt", "job-1/workdir/log"];
    assert_eq!(names.map(|name| read(&dir, name)), ["old\n", "new\n", "1\n", "2\n", "3\n"]);
    assert!(cluster.cli.run(&["artifact", "list", "last"]).ok().contains("1.main.plots"));
}

#[test]
fn keep_stores_what_a_program_wrote_and_prints_commands_that_work() {
    keep_stores_and_downloads(&start(1));
}

#[test]
fn keep_works_in_a_sandbox() {
    if let Some(cluster) = isolated("sandbox", &[]) {
        keep_stores_and_downloads(&cluster);
    }
}

#[test]
fn output_in_the_workdir_is_new_checked_and_complete() {
    let cluster = start(2);
    let job = r#"
strict: true
workdir: .
tasks:
  shipped: {run: 'true', outputs: {m: {path: shipped}}}
  good: {run: echo good > m, outputs: {m: {path: m, check: 'grep good $MUSTER_OUTPUT'}}}
  bad: {run: echo bad > m, outputs: {m: {path: m, check: 'grep good $MUSTER_OUTPUT'}}}
  shards: {workers: 2, run: echo $MUSTER_RANK > m, outputs: {m: {path: m}}}
  copied:
    workers: 2
    run: echo $MUSTER_RANK > m; test $MUSTER_RANK = 1 || cp m $MUSTER_OUTPUT_DIR
    outputs: {m: {path: m}}
  parts: {array: 3-4, run: echo $MUSTER_INDEX > m, outputs: {m: {path: m}}}
"#;
    let dir = project(&cluster, &[("job.yaml", job), ("shipped", "old")]);
    let said = cluster.cli.run_in(&dir, &[], &["submit", "--wait", "job.yaml"]).stderr;
    let job = cluster.cli.json(&["show", "1"]).unwrap_or_else(|error| panic!("{error}: {said}"));
    let kinds = ["output_missing", "success", "contract", "output_dropped", "success", "success"];
    for (task, kind) in kinds.iter().enumerate() {
        assert_eq!(job["tasks"][task]["attempts"][0]["cause_kind"], *kind, "{task}: {job:#}");
    }
    for (name, text) in [("1.good.m", "good\n"), ("1.copied.m", "0\n"), ("1.parts[4].m", "4\n")] {
        assert_eq!(cluster.cli.run(&["artifact", "get", name, "-"]).ok(), text);
    }
}

#[test]
fn output_in_a_shared_directory_stays_there_and_is_never_an_older_file() {
    let cluster = start(1);
    let dir = project(&cluster, &[("earlier", "old")]);
    let tasks = "
  new: {run: echo new > m, outputs: {m: {path: m}}}
  earlier: {run: 'true', outputs: {m: {path: earlier}}}
  parts: {array: 0-1, run: echo $MUSTER_INDEX > part, outputs: {m: {path: part}}}
  again: {run: '! test -e once && echo 1 > once && exit 1; true', retry: {attempts: 2}, outputs: {m: {path: once}}}";
    let file = cluster.file("job.yaml", &format!("directory: {}\ntasks:{tasks}", dir.display()));
    let said = cluster.cli.run(&["submit", "--wait", &file]).stderr;
    let job = cluster.cli.json(&["show", "1"]).unwrap_or_else(|error| panic!("{error}: {said}"));
    let states = [0, 1, 2, 3].map(|task: usize| job["tasks"][task]["state"].as_str().unwrap());
    assert_eq!(states, ["succeeded", "failed", "failed", "succeeded"], "{job:#}");
    assert_eq!(cluster.cli.run(&["artifact", "get", "1.new.m", "-"]).ok(), "new\n");
    assert_eq!(read(&dir, "m"), "new\n");
}

#[test]
fn output_that_an_earlier_attempt_saved_in_its_checkpoint_folder_is_stored() {
    let cluster = start(1);
    let go = cluster.dir.path().join("go");
    let job = format!(
        "
workdir: .
tasks:
  train:
    run: test -e out/best && exit; mkdir out; echo best > out/best; until test -e {}; do sleep 0.05; done; exit 1
    retry: {{attempts: 2}}
    checkpoint: {{dir: out, settle: 1s}}
    outputs: {{best: {{path: out/best, check: 'grep best $MUSTER_OUTPUT'}}}}",
        go.display()
    );
    let dir = project(&cluster, &[("job.yaml", &job)]);
    let id = cluster.submit(dir.join("job.yaml").to_str().unwrap());
    until("a checkpoint", SOON, || {
        let doc = cluster.cli.json(&["checkpoint", "list", &id.to_string()])?;
        doc["checkpoints"].get(0).map(drop).ok_or_else(|| doc.to_string())
    });
    std::fs::write(go, "").unwrap();
    let doc = cluster.finished(id, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}");
    assert_eq!(cluster.cli.run(&["artifact", "get", "last.train.best", "-"]).ok(), "best\n");
}

#[test]
fn ignored_data_is_named_until_the_job_ships_it() {
    let cluster = start(1);
    let files = [
        (".gitignore", "input.txt\n__pycache__\n"),
        ("data/input.txt", "mine\n"),
        ("__pycache__/a.pyc", ""),
        ("train.sh", "cat data/input.txt"),
    ];
    let dir = project(&cluster, &files);
    let run = |line: &str| cluster.cli.run_in(&dir, &[], &line.split(' ').collect::<Vec<_>>());
    for line in ["init", "validate job.yaml", "submit job.yaml", "run --workdir . -- true"] {
        let said = run(line).stderr;
        assert!(
            said.contains("do not get them: data/input.txt;") && said.contains("!/data/input.txt"),
            "{said}"
        );
    }
    let job = read(&dir, "job.yaml").replace("ignore: []", "ignore: [\"!/data/input.txt\"]");
    std::fs::write(dir.join("job.yaml"), job).unwrap();
    let ran = run("submit job.yaml --wait");
    assert!(!ran.stderr.contains("warning"), "{ran:?}");
    assert_eq!(run("logs last").ok(), "mine\n");
    // A rerun with other files has the choices of its job.
    for option in ["--gitignore=false", "--ignore !input.txt"] {
        assert_eq!(run(&format!("run --workdir . {option} -- sh train.sh")).ok(), "mine\n");
        let again = run("rerun last --workdir . --from main --wait");
        assert!(again.code == Some(0) && !again.stderr.contains("git ignores"), "{again:?}");
    }
}
