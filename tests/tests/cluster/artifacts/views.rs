//! Large workdirs and inputs reach attempts as views of the cache, or as reused copies. Programs see no difference.

use super::small_files::succeeded;
use crate::workers::isolation::isolated;
use crate::workers::{SOON, WORKER};
use muster_tests::cluster::mounts_under;
use muster_tests::{Cluster, until};

/// Fails if a file is not as it was submitted, and then changes all that it can. Unlike `mv`, Python does not copy
/// what it cannot rename.
const PROGRAM: &str = r#"
import mmap, os
out, data = os.environ["MUSTER_OUTPUT_DIR"], os.environ["MUSTER_INPUT_D"]
assert set(os.listdir(".")) - {"job.yaml"} == {"lib", "main.py", "model"}, os.listdir(".")
assert len(os.listdir("lib")) == 300 and open("lib/7").read() == "7"
assert open("model", "rb").read(1) == b"m" and open(data, "rb").read(1) == b"d"
assert {os.stat(path).st_uid for path in (".", "lib/7", "model", data)} == {os.getuid()}
with open("model", "r+b") as file:
    mmap.mmap(file.fileno(), 0)[0] = 0
with open(data, "r+b") as file:
    file.write(b"x")
os.link("model", out + "/model")
os.rename(data, "data")
os.rename("lib", out + "/lib")
os.chmod(out + "/lib/7", 0o600)
"#;

const JOB: &str = "
workdir: .
tasks:
  use:
    array: 0-1
    inputs: {d: data@latest}
    run: python3 main.py
    outputs: {lib: {path: lib}}
";

/// Returns the job file.
fn project(cluster: &Cluster, job: &str) -> String {
    std::fs::create_dir_all(cluster.dir.path().join("project/lib")).unwrap();
    for n in 0..300 {
        cluster.file(&format!("project/lib/{n}"), &n.to_string());
    }
    cluster.file("project/model", &"m".repeat(2 << 20));
    cluster.file("project/job.yaml", job)
}

fn await_no_mounts(cluster: &Cluster) {
    until("the end of all views", SOON, || {
        let mounts = mounts_under(cluster.dir.path());
        if mounts.is_empty() { Ok(()) } else { Err(format!("{mounts:?}")) }
    });
}

fn programs_change_only_their_own_files(cluster: &Cluster) {
    let data = cluster.file("data", &"d".repeat(9 << 20));
    let _ = cluster.cli.run(&["artifact", "put", "data", &data]).ok();
    let file = project(cluster, JOB);
    for edit in ["one", "two"] {
        cluster.file("project/main.py", &format!("{PROGRAM}print('edit {edit}')\n"));
        let job = succeeded(cluster, &file);
        let logs = cluster.cli.run(&["logs", &job]).ok();
        assert_eq!(logs.matches(&format!("edit {edit}")).count(), 2, "{logs}");
    }
    await_no_mounts(cluster);
}

#[test]
fn view_without_isolation_lets_programs_change_only_their_own_files() {
    let cluster = Cluster::start(1, 1, &[&["--isolation", "none"][..], &WORKER].concat());
    programs_change_only_their_own_files(&cluster);
}

#[test]
fn view_belongs_to_the_user_of_its_job() {
    for level in ["user", "sandbox"] {
        let Some(cluster) = isolated(level, &[]) else { return };
        programs_change_only_their_own_files(&cluster);
    }
}

#[test]
fn view_outlasts_its_agent_and_leaves_the_written_files() {
    let mut cluster = Cluster::start(1, 1, &[&["--isolation", "none"][..], &WORKER].concat());
    let [began, go] = ["began", "go"].map(|name| cluster.dir.path().join(name));
    let run = format!(
        "rm lib/1; touch {}; until test -e {}; do sleep 0.05; done; cat lib/7 > result; mv lib $MUSTER_OUTPUT_DIR",
        began.display(),
        go.display()
    );
    let text = format!("workdir: .\ntasks:\n  t:\n    run: {run:?}\n    outputs: {{lib: {{path: lib}}}}\n");
    let job = cluster.submit(&project(&cluster, &text));
    until("the start", SOON, || began.exists().then_some(()).ok_or_else(|| cluster.logs()));

    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    std::fs::write(&go, "").unwrap();

    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    let _ = cluster
        .cli
        .run_in(cluster.dir.path(), &[], &["artifact", "get", &format!("{job}.t.lib"), "got"])
        .ok();
    assert_eq!(std::fs::read_dir(cluster.dir.path().join("got")).unwrap().count(), 299);
    await_no_mounts(&cluster);
    let kept = cluster.dir.path().join(format!("w1/kept/{job}.t-1/workdir/result"));
    let result =
        until("the kept file", SOON, || std::fs::read_to_string(&kept).map_err(|error| error.to_string()));
    assert_eq!(result, "7");
}

#[test]
fn files_of_moved_folders_are_results_and_those_beside_a_written_one_are_not() {
    let cluster = Cluster::start(1, 1, &[&["--isolation", "none"][..], &WORKER].concat());
    // The larger folder gets a view.
    for (count, keep) in [(3, None), (300, None), (300, Some("final"))] {
        let top = cluster.dir.path().join(format!("moving-{count}-{}", keep.is_some()));
        let files = (0..count).map(|n| format!("lib/{n}")).chain(["a/deep/f", "best/w"].map(String::from));
        for path in files.map(|name| top.join(name)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, "old").unwrap();
        }
        let script = "mv a final; mv best previous; echo >previous/note; echo >lib/new";
        let how = keep.map_or(vec!["--here"], |path| vec!["--workdir", ".", "--keep", path]);
        let run = [&["run", "-d"][..], &how, &["--", "sh", "-c", script]].concat();
        let job = cluster.cli.run_in(&top, &[], &run).ok().trim().to_owned();
        let doc = cluster.finished(job.parse().unwrap(), SOON);
        assert_eq!(doc["state"], "succeeded", "{doc:#}");

        let _ = cluster.cli.run_in(&top, &[], &["artifact", "get", &job, "got"]).ok();
        let found = std::process::Command::new("find")
            .args(["got", "-type", "f", "-printf", "%f\\n"])
            .current_dir(&top)
            .output();
        let found = String::from_utf8(found.unwrap().stdout).unwrap();
        let mut got: Vec<&str> = found.lines().collect();
        got.sort_unstable();
        assert_eq!(got, if keep.is_some() { &["f"][..] } else { &["f", "new", "note", "w"] });
    }
}
