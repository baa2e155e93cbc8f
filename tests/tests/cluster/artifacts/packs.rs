//! Small files of outputs and workdirs travel in packs.

use super::small_files::{objects_with, succeeded};
use crate::workers::WORKER;
use muster_tests::Cluster;

const MAKE: &str = r#"
name: small
tasks:
  make:
    run: mkdir $MUSTER_OUTPUT_DIR/d; cd $MUSTER_OUTPUT_DIR/d; for n in $(seq 0 299); do echo part-$n > $n; done
    cache: true
    outputs: {d: {path: d}}
"#;

#[test]
fn packed_output_reaches_inputs_and_own_elements() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let readers = r#"
  all:
    run: echo lines $(cat $MUSTER_INPUT_D/* | sort -u | grep -c part-)
    inputs: {d: make.d}
  own:
    array: 7-8
    run: cat $MUSTER_INPUT_D/*
    inputs: {d: {from: make.d, own: true}}
"#;
    let job = succeeded(&cluster, &cluster.file("job.yaml", &format!("{MAKE}{readers}")));
    let logs = cluster.cli.run(&["logs", &job]).ok();
    assert!(["lines 300", "part-7", "part-8"].iter().all(|line| logs.contains(line)), "{logs}");
    let objects = objects_with(&cluster, "blobs", "part-");
    assert!(objects.len() < 10, "{objects:?}");
}

#[test]
fn damaged_pack_is_named_and_its_cached_task_runs_again() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let file = cluster.file("job.yaml", MAKE);
    let get = |job: &str| {
        cluster.cli.run_in(cluster.dir.path(), &[], &["artifact", "get", &format!("{job}.make.d"), "got"])
    };
    let first = succeeded(&cluster, &file);
    let pack = objects_with(&cluster, "blobs", "\npart-").remove(0);
    let mut bytes = std::fs::read(&pack).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&pack, bytes).unwrap();

    let refused = get(&first);
    let name = pack.file_name().unwrap().to_str().unwrap();
    let is_named = refused.stderr.contains(name) && refused.stderr.contains("the pack with the file");
    assert!(refused.code != Some(0) && is_named, "{refused:?}");

    succeeded(&cluster, &file);
    let _ = get(&first).ok();
    assert_eq!(std::fs::read_to_string(cluster.dir.path().join("got/299")).unwrap(), "part-299\n");
}

#[test]
fn code_selects_files_from_the_packs_of_a_workdir() {
    let cluster = Cluster::start(1, 1, &WORKER);
    for folder in ["lib", "notes"] {
        std::fs::create_dir_all(cluster.dir.path().join("wd").join(folder)).unwrap();
        for n in 0..50 {
            cluster.file(&format!("wd/{folder}/{n}"), &format!("{folder}-{n}\n"));
        }
    }
    cluster.file("wd/one", "one-file\n");
    let text = r#"
workdir: .
tasks:
  many: {run: 'echo lines $(cat */* | sort -u | wc -l)', code: [lib/]}
  one: {run: cat one, code: [one]}
"#;
    let job = succeeded(&cluster, &cluster.file("wd/job.yaml", text));
    let logs = cluster.cli.run(&["logs", &job]).ok();
    assert!(logs.contains("lines 50") && logs.contains("one-file"), "{logs}");
}
