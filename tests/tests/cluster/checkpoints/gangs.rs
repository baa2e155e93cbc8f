//! The parts of a gang's checkpoint: who saves them, who can read them, and what a rerun leaves behind.

use super::SOON;
use muster_tests::{Cluster, Http, until};

const WORKER: [&str; 4] = ["--cpus", "2", "--notice-sources", ""];
/// The first attempt commits a shard and a random state for each rank. The next one prints them.
const SHARDS: &str = r#"
    if [ -n "$MUSTER_RESUME_FROM" ]; then
        echo "own:" $(ls "$MUSTER_RESUME_FROM") "of $MUSTER_RESUME_RANKS"
        [ -z "$MUSTER_RESUME_ALL" ] || echo "all:" $(cd "$MUSTER_RESUME_ALL" && cat shard-* by-rank/*/rng)
        exit 0
    fi
    cd "$MUSTER_CHECKPOINT_DIR"; echo s$RANK > shard-$RANK; echo r$RANK > rng
    muster checkpoint commit "$MUSTER_CHECKPOINT_DIR" --step 100
    exec sleep 600"#;

fn submit(cluster: &Cluster, fields: &str, run: &str) -> u64 {
    let run = serde_json::Value::from(run);
    cluster.submit(&cluster.file("job.yaml", &format!("tasks: {{train: {{{fields}, run: {run}}}}}")))
}

fn muster(cluster: &Cluster, line: &str) -> String {
    cluster.cli.run(&line.split(' ').collect::<Vec<_>>()).ok()
}

fn prints(cluster: &Cluster, line: &str, expected: &str) {
    until(expected, SOON, || {
        let text = muster(cluster, line);
        text.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected).then_some(()).ok_or(text)
    });
}

#[test]
fn resume_all_and_checkpoint_get_have_the_parts_of_all_ranks() {
    let cluster = Cluster::start(1, 2, &WORKER);
    for is_merged in [true, false] {
        let job = submit(&cluster, &format!("workers: 2, checkpoint: {{resume_all: {is_merged}}}"), SHARDS);
        prints(&cluster, &format!("checkpoint list {job}"), "#1");
        muster(&cluster, &format!("requeue {job}"));
        assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
        let log = muster(&cluster, &format!("logs {job} --rank 1 --stdout"));
        assert!(log.contains("own: rng shard-1 of 2"), "{log}");
        assert_eq!(log.contains("all: s0 s1 r0 r1"), is_merged, "{log}");
    }
    let to = cluster.dir.path().join("saved");
    let get = |step: &str| cluster.cli.run(&["checkpoint", "get", "1", to.to_str().unwrap(), "--step", step]);
    assert!(get("7").stderr.contains("no checkpoint of step 7"));
    let _ = get("100").ok();
    let read = |name: &str| std::fs::read_to_string(to.join(name)).unwrap();
    assert_eq!(["shard-0", "shard-1", "by-rank/1/rng"].map(read), ["s0\n", "s1\n", "r1\n"]);
    assert!(get("100").stderr.contains("already here"));
    std::fs::write(to.join("shard-0"), "me\n").unwrap();
    assert!(get("100").stderr.contains("--force") && read("shard-0") == "me\n");
    let _ = cluster.cli.run(&["checkpoint", "get", "1@100", to.to_str().unwrap(), "--force"]).ok();
    assert_eq!(read("shard-0"), "s0\n");
    let rest = |query: &str| {
        let call = Http::new(&cluster.member_address(0), "GET", &format!("/v1/checkpoints{query}"));
        call.header("authorization", &format!("Bearer {}", cluster.user_token())).send()
    };
    let listed = rest("?job=1").json();
    let (task, token) =
        (listed["checkpoints"][0]["task"].as_str().unwrap(), &listed["checkpoints"][0]["token"]);
    let part = format!("/content?id=1.{task}&token={token}&step=100&rank=1");
    let manifest = rest(&part).json();
    assert_eq!(rest(&format!("{part}&key={}", manifest["files"][0]["key"].as_str().unwrap())).text(), "r1\n");
    assert_eq!(rest(&format!("{part}&key=logs/1")).status, 404);
}

#[test]
fn elastic_gang_that_shrinks_reads_all_parts_and_says_so() {
    let mut cluster = Cluster::start(1, 1, &WORKER);
    cluster.add_worker("leaving", &WORKER);
    cluster.wait_workers(2);
    let job = submit(&cluster, "elastic: {min: 1, max: 2}, checkpoint: {grace: 1s}", SHARDS);
    prints(&cluster, "checkpoint list 1", "#1");
    muster(&cluster, "worker notice leaving --in 5s");
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    prints(&cluster, "logs 1 --stdout", "all: s0 s1 r0 r1");
    for line in ["show 1", "logs 1 --stderr"] {
        prints(&cluster, line, "saved by 2 ranks and is resumed by 1");
    }
}

#[test]
fn gang_in_which_only_rank_0_saves_commits_with_single_and_is_told_without() {
    let cluster = Cluster::start(1, 2, &WORKER);
    let run = "[ $RANK != 0 ] || echo w > $MUSTER_CHECKPOINT_DIR/step-100.pt; exec sleep 600";
    for single in [false, true] {
        let fields = format!("workers: 2, checkpoint: {{watch: 'step-*', settle: 300ms, single: {single}}}");
        submit(&cluster, &fields, run);
    }
    prints(&cluster, "checkpoint list 2", "#1 100");
    for line in ["show 1", "logs 1 --rank 1 --stderr"] {
        prints(&cluster, line, "rank 1 has saved nothing; if only rank 0 saves");
    }
    assert!(!muster(&cluster, "show 2").contains("saved nothing"));
}

#[test]
fn rerun_with_changes_names_the_checkpoint_that_it_leaves_behind() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let run = "cd $MUSTER_CHECKPOINT_DIR; echo w > w; muster checkpoint commit $PWD/w --step 90000; exit 1";
    let job = submit(&cluster, "resources: {memory: 256MiB}", run);
    assert_eq!(cluster.finished(job, SOON)["state"], "failed");
    let said = cluster.cli.run(&["rerun", "1", "--memory", "512MiB"]).stderr;
    assert!(said.contains("without checkpoint 90000") && said.contains("muster update"), "{said}");
}

#[test]
fn links_by_rank_lead_to_their_shards() {
    let cluster = Cluster::start(1, 2, &WORKER);
    let run = "cd $MUSTER_CHECKPOINT_DIR; echo $RANK > s$RANK; ln -s s$RANK link; muster checkpoint commit $PWD --step 1";
    let job = submit(&cluster, "workers: 2", run);
    muster(&cluster, &format!("wait {job}"));
    let to = cluster.dir.path().join("saved");
    muster(&cluster, &format!("checkpoint get {job} {}", to.display()));
    assert_eq!(std::fs::read_to_string(to.join("by-rank/1/link")).unwrap(), "1\n");
}

#[test]
fn empty_checkpoints_warn_and_leave_the_last_one_with_files() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let run = "cd $MUSTER_CHECKPOINT_DIR; mkdir 1 2 3; echo w > 1/w; for s in 1 2 3; do muster checkpoint commit $s --step $s; done";
    let job = submit(&cluster, "checkpoint: {keep: 1}", run).to_string();
    muster(&cluster, &format!("wait {job}"));
    let kept = cluster.cli.json(&["checkpoint", "list", &job]).unwrap().to_string();
    assert_eq!([1, 2, 3].map(|step| kept.contains(&format!("\"step\":{step}"))), [true, false, true]);
    assert!(cluster.cli.run(&["logs", &job]).stderr.contains("step 2 has no files"));
}

#[test]
fn cancel_without_a_store_keeps_the_last_save() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let path = |name: &str| cluster.dir.path().join(name);
    let run = format!(
        "trap 'echo 1 > $MUSTER_CHECKPOINT_DIR/step-1.pt; exit 85' TERM; touch {}$0; sleep 600 & wait",
        path("up").display()
    );
    let line = ["--checkpoint", "*.pt", "--", "sh", "-c", &run];
    let _ = cluster.cli.run(&[&["run", "-d"][..], &line[..], &["1"][..]].concat()).ok();
    let _ = cluster.cli.run(&[&["run", "-d", "--strict=false"][..], &line[..], &["2"][..]].concat()).ok();
    until("both traps", SOON, || {
        (path("up1").exists() && path("up2").exists()).then_some(()).ok_or_else(String::new)
    });
    std::fs::rename(path("store"), path("away")).unwrap();
    muster(&cluster, "cancel 1 2");
    prints(&cluster, "show 1 --output json", "\"storing\"");
    prints(&cluster, "show 2 --output json", "\"storing\"");
    muster_tests::cluster::bring_store_back(&path("away"), &path("store"));
    prints(&cluster, "checkpoint list 1", "#1");
    prints(&cluster, "checkpoint list 2", "#1");
}

/// Each rank saves a shard, and rank 0 a common file too. The second attempt commits what it has got.
const FOLDER_SHARDS: &str = r#"
    if [ -z "$MUSTER_RESUME_FROM" ]; then
        mkdir -p out; echo s$RANK > out/rank$RANK.bin
        [ $RANK != 0 ] || echo common > out/config.bin
    fi
    echo "got:" $(cat out/*) "."
    [ "$MUSTER_RESUME_STEP" != 2 ] || exit 0
    muster checkpoint commit out --step $((${MUSTER_RESUME_STEP:-0} + 1))
    exec sleep 600"#;

#[test]
fn unmerged_folder_has_only_own_shards_and_stays_whole() {
    let cluster = Cluster::start(1, 2, &WORKER);
    let fields =
        "workers: 2, checkpoint: {dir: out, resume_all: false, done: none.txt, settle: 1s, grace: 1s}";
    let job = submit(&cluster, fields, FOLDER_SHARDS);
    for attempt in ["train#1", "train#2"] {
        prints(&cluster, "checkpoint list 1", attempt);
        muster(&cluster, "requeue 1");
    }
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    for rank in 0..2 {
        prints(
            &cluster,
            &format!("logs 1.train#3 --rank {rank} --stdout"),
            &format!("got: common s{rank} ."),
        );
    }
}

#[test]
fn stash_replaces_the_download_of_intact_files_and_is_freed() {
    // `b` changes after the commit, and keeps its size and time.
    const RUN: &str = r#"
        [ -z "$MUSTER_RESUME_FROM" ] || exec cat "$MUSTER_RESUME_FROM/a" "$MUSTER_RESUME_FROM/b"
        cd "$MUSTER_CHECKPOINT_DIR"; echo reused > a; echo intact > b; touch -r a b
        muster checkpoint commit "$MUSTER_CHECKPOINT_DIR" --step 1
        echo broken > b; touch -r a b; echo ready
        exec sleep 600"#;
    let entries = |dir: std::path::PathBuf| std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    let cluster = Cluster::start(1, 1, &WORKER);
    let job = submit(&cluster, "checkpoint: {grace: 1s}", RUN);
    prints(&cluster, "checkpoint list 1", "#1");
    prints(&cluster, "logs 1 --stdout", "ready");
    let attempt = entries(cluster.dir.path().join("store/checkpoints/1/0/0")).next().unwrap();
    let pack = entries(attempt.join("1/rank-0")).next().unwrap();
    let stored = std::fs::read(&pack).unwrap();
    let head = stored.strip_suffix(b"reused\nintact\n").unwrap();
    std::fs::write(&pack, [head, &b"LOST!!\nintact\n"[..]].concat()).unwrap();

    muster(&cluster, "requeue 1");

    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    prints(&cluster, "logs 1 --stdout", "reused intact");
    until("an empty stash", SOON, || {
        let left: Vec<_> = entries(cluster.dir.path().join("w1/stash")).collect();
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
}

#[test]
fn unmerged_folder_names_the_save_to_a_rank_without_the_file_of_done() {
    const RUN: &str = r#"
        [ -z "$MUSTER_RESUME_FROM" ] || exec echo "got:" $(cat "$(dirname "$MUSTER_RESUME_SAVE")"/*) "."
        mkdir -p out/step-1; echo s$RANK > out/step-1/rank$RANK.bin
        muster checkpoint commit out --step 1
        exec sleep 600"#;
    let cluster = Cluster::start(1, 2, &WORKER);
    let fields = "workers: 2, checkpoint: {dir: out, resume_all: false, done: 'step-*/rank0.bin', grace: 1s}";
    let job = submit(&cluster, fields, RUN);
    prints(&cluster, "checkpoint list 1", "#1");
    muster(&cluster, "requeue 1");
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    prints(&cluster, "logs 1 --rank 1 --stdout", "got: s1 .");
}
