//! Checkpoints whose small files are in packs.

use super::SOON;
use muster_tests::{Cluster, Http, until};
use std::path::{Path, PathBuf};

/// The first attempt commits two saves of 200 files. The next one prints the last file of the save that it has got.
const RUN: &str = r#"
    [ -z "$MUSTER_RESUME_FROM" ] || exec cat "$MUSTER_RESUME_FROM/200"
    cd "$MUSTER_CHECKPOINT_DIR"
    for step in 1 2; do
        mkdir $step
        for n in $(seq 200); do echo "file $n of step $step" > $step/$n; done
        muster checkpoint commit "$MUSTER_CHECKPOINT_DIR/$step" --step $step
        # The worker would resume from its own files.
        rm -r $step
    done
    echo ready
    exec sleep 600"#;

fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn packed_save_is_read_by_all_clients_and_a_lost_pack_falls_back() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let text =
        format!("tasks: {{train: {{checkpoint: {{grace: 1s}}, run: {}}}}}", serde_json::Value::from(RUN));
    let job = cluster.submit(&cluster.file("job.yaml", &text));
    let id = job.to_string();
    let prints = |expected: &str| {
        until(expected, SOON, || {
            let log = cluster.cli.run(&["logs", &id, "--stdout"]).stdout;
            log.contains(expected).then_some(()).ok_or(log)
        });
    };
    prints("ready");
    let attempt = entries(&cluster.dir.path().join(format!("store/checkpoints/{job}/0/0"))).remove(0);
    let objects = entries(&attempt.join("2/rank-0"));
    assert!(objects.len() < 10, "{objects:?}");

    // 1. The CLI gets all files, and REST one of them by its key.
    let to = cluster.dir.path().join("got");
    let _ = cluster.cli.run(&["checkpoint", "get", &id, to.to_str().unwrap()]).ok();
    assert_eq!(entries(&to).len(), 200);
    assert_eq!(std::fs::read_to_string(to.join("77")).unwrap(), "file 77 of step 2\n");
    let token = attempt.file_name().unwrap().to_str().unwrap();
    let rest = |query: &str| {
        let path = format!("/v1/checkpoints/content?id={job}.train&token={token}&step=2{query}");
        let call = Http::new(&cluster.member_address(0), "GET", &path);
        call.header("authorization", &format!("Bearer {}", cluster.user_token())).send()
    };
    let manifest = rest("").json();
    let key = manifest["files"][1]["key"].as_str().unwrap();
    assert_eq!(rest(&format!("&key={key}&offset=5")).text(), "10 of step 2\n");

    // 2. Without a pack, the download names it, and the next attempt gets the save before.
    let name_of = |object: &Path| object.file_name().unwrap().to_str().unwrap().to_owned();
    let pack = objects.iter().find(|object| name_of(object).starts_with("pack-")).unwrap();
    std::fs::remove_file(pack).unwrap();
    let again = cluster.dir.path().join("again");
    let failed = cluster.cli.run(&["checkpoint", "get", &id, again.to_str().unwrap()]);
    assert!(failed.stderr.contains(&name_of(pack)), "{}", failed.stderr);
    let _ = cluster.cli.run(&["requeue", &id]).ok();
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    prints("file 200 of step 1");
}
