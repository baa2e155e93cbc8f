//! Working directories and outputs as users have them: with links, sockets, Muster's own data and
//! many small files.

use muster_tests::Cluster;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::time::{Duration, SystemTime};

#[test]
pub(crate) fn workdir_keeps_links_and_leaves_out_sockets_and_muster_data() {
    let cluster = Cluster::start(1, 1, &[]);
    let dir = cluster.dir.path().join("p");
    std::fs::create_dir_all(dir.join(".muster/workers")).unwrap();
    std::fs::create_dir_all(dir.join("tools/bin")).unwrap();
    std::fs::write(dir.join("train.py"), "").unwrap();
    std::fs::write(dir.join("old.ckpt"), "").unwrap();
    symlink("/bin/sh", dir.join("tools/bin/sh")).unwrap();
    symlink("/nowhere/data", dir.join("data")).unwrap();
    let _sockets = [".muster/workers/s", "s"].map(|name| UnixListener::bind(dir.join(name)).unwrap());

    let dir = dir.display().to_string();
    let script = "find . | LC_ALL=C sort; tools/bin/sh -c 'echo works'";
    let ran = cluster.cli.run(&["run", "--workdir", &dir, "--ignore", "*.ckpt", "--", "sh", "-c", script]);
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (Some(0), ".\n./data\n./tools\n./tools/bin\n./tools/bin/sh\n./train.py\nworks\n"),
        "{}",
        ran.stderr
    );
    for warning in ["data points outside the directory", "/s is a socket"] {
        assert!(ran.stderr.contains(warning), "{}", ran.stderr);
    }
    assert!(!ran.stderr.contains(".muster"), "{}", ran.stderr);
}

#[test]
fn workdir_with_many_files_arrives_completely() {
    let cluster = Cluster::start(1, 1, &[]);
    let dir = cluster.dir.path().join("p");
    // More files than one batch of the upload has.
    for n in 0..1_500 {
        let sub = dir.join(format!("d{}", n % 50));
        std::fs::create_dir_all(&sub).unwrap();
        std::fs::write(sub.join(n.to_string()), n.to_string()).unwrap();
    }
    let dir = dir.display().to_string();
    let script = "find . -type f | wc -l; cat d7/1257";
    let ran = cluster.cli.run(&["run", "--workdir", &dir, "--", "sh", "-c", script]);
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(0), "1500\n1257"), "{}", ran.stderr);
}

#[test]
pub(crate) fn workdir_keeps_modification_times() {
    let cluster = Cluster::start(1, 1, &[]);
    let dir = cluster.dir.path().join("p");
    std::fs::create_dir_all(dir.join("runs")).unwrap();
    // The order of the names and of the writes differs from that of the times.
    for (name, age) in [("runs/b", 100), ("runs/c", 300), ("runs/a", 200)] {
        std::fs::write(dir.join(name), name).unwrap();
        let time = SystemTime::now() - Duration::from_secs(age);
        std::fs::File::options().write(true).open(dir.join(name)).unwrap().set_modified(time).unwrap();
    }
    let dir = dir.display().to_string();
    let ran = cluster.cli.run(&["run", "--workdir", &dir, "--", "sh", "-c", "ls -t runs; ls -A"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(0), "b\na\nc\nruns\n"), "{}", ran.stderr);
}

#[test]
pub(crate) fn output_with_links_is_stored_and_passed_on() {
    let cluster = Cluster::start(1, 1, &[]);
    let job = cluster.file(
        "job.yaml",
        r"
name: tracked
tasks:
  train:
    run: |
      mkdir $MUSTER_OUTPUT_DIR/run
      cd $MUSTER_OUTPUT_DIR/run
      echo weights > model.pt
      ln -s $MUSTER_OUTPUT_DIR/run/model.pt latest
      mkdir $MUSTER_SCRATCH_DIR/epoch3
      echo best > $MUSTER_SCRATCH_DIR/epoch3/w.pt
      ln -s $MUSTER_SCRATCH_DIR/epoch3 best
      touch -d 2020-01-02 model.pt
    outputs: {run: {path: run}}
  evaluate:
    inputs: {run: train.run}
    run: |
      cat $MUSTER_INPUT_RUN/latest $MUSTER_INPUT_RUN/best/w.pt
      date -r $MUSTER_INPUT_RUN/model.pt +%F
",
    );
    let id = cluster.submit(&job);
    let doc = cluster.finished(id, Duration::from_secs(60));
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    let out = cluster.cli.run(&["logs", &id.to_string(), "--task", "evaluate"]).ok();
    assert_eq!(out, "weights\nbest\n2020-01-02\n");
}

#[test]
fn output_has_a_copy_of_a_linked_file_of_the_machine() {
    let cluster = Cluster::start(1, 1, &[]);
    let job = r"
tasks:
  train: {run: 'mkdir run; ln -s /etc/passwd run/log', outputs: {run: {path: run}}}
  evaluate: {inputs: {run: train.run}, run: stat -c %F $MUSTER_INPUT_RUN/log}
";
    let id = cluster.submit(&cluster.file("job.yaml", job));
    let doc = cluster.finished(id, Duration::from_secs(60));
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!(cluster.cli.run(&["logs", &id.to_string(), "--task", "evaluate"]).ok(), "regular file\n");
    let warned = cluster.cli.run(&["logs", &id.to_string(), "--task", "train"]).stderr;
    assert!(warned.contains("/log points outside") && warned.contains("a copy of it is stored"), "{warned}");
    assert_eq!(warned.matches("muster: output").count(), 1, "{warned}");
}
