//! Tests of saves that had not settled when their task was stopped or died: which one the next
//! attempt gets, and what the log of the task tells about the others.

use crate::checkpoint_test::{Rig, TOKEN};
use crate::watch::When;
use crate::watch_test::why;
use crate::writing::Writing;
use muster_host::clock::wall_ms;
use muster_model::artifacts::tree::times::Modified;
use muster_model::jobs::checkpoint::Verdict;
use muster_model::jobs::job_spec::CheckpointSpec;
use std::fs::{self, File};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

const PATIENCE: Duration = Duration::from_secs(60);

/// Writes a file that was last changed this long ago.
fn write(rig: &Rig, path: &str, ago: Duration) {
    save(rig, path, path, ago);
}

/// The same with a text.
fn save(rig: &Rig, path: &str, text: &str, ago: Duration) {
    rig.write(path, text);
    let file = File::options().write(true).open(rig.top.path().join("ckpt").join(path)).unwrap();
    file.set_modified(SystemTime::now() - ago).unwrap();
}

fn since_1970(time: SystemTime) -> Modified {
    let since = time.duration_since(UNIX_EPOCH).unwrap();
    (i64::try_from(since.as_secs()).unwrap(), since.subsec_nanos())
}

/// The task had these files open for writing when it got its last signal.
fn signal(rig: &Rig, open: &[&str]) {
    let open = open.iter().map(|path| (*path).to_owned()).collect();
    Writing { at: since_1970(SystemTime::now()), open }.record(rig.top.path()).unwrap();
}

fn steps(rig: &Rig) -> Vec<u64> {
    rig.log.lock().kept.iter().map(|checkpoint| checkpoint.step).collect()
}

#[tokio::test]
async fn watched_save_that_the_signal_cannot_have_interrupted_is_committed() {
    let files: [(&str, &str, u64, &[&str], bool); 9] = [
        // Only one file can match, so nothing is missing.
        ("state.pkl", "state.pkl", 100, &[], true),
        ("state.pkl", "state.pkl", 100, &["state.pkl"], false),
        // The program was writing the next one.
        ("state.pkl", "state.pkl", 100, &["s.tmp"], true),
        // Other files may follow in a first save.
        ("*.pkl", "state.pkl", 100, &[], false),
        ("*.pkl", "state.pkl", 2_500, &[], true),
        ("*.pkl", "state.pkl", 2_500, &["s.tmp"], false),
        ("step-*", "step-0/model", 2_500, &[], true),
        ("step-*", "step-0/model", 2_500, &["step-0/optimizer"], false),
        ("step-*", "step-0/model.tmp", 2_500, &[], false),
    ];
    for (pattern, path, ago_ms, open, is_committed) in files {
        let rig = Rig::watching(pattern);
        rig.saver.watch();
        write(&rig, path, Duration::from_millis(ago_ms));
        signal(&rig, open);
        assert!(rig.saver.finish(false, PATIENCE).await);
        let why = rig.saver.why_not_committed(None).await;
        assert_eq!(steps(&rig).len(), usize::from(is_committed), "{pattern} {ago_ms} {open:?}: {why:?}");
        assert_eq!(why.is_none(), is_committed, "{why:?}");
    }
}

#[tokio::test]
async fn watched_save_before_an_interrupted_one_is_committed() {
    let rig = Rig::watching("step-*");
    rig.saver.watch();
    write(&rig, "step-25/model", Duration::from_secs(3));
    write(&rig, "step-30/model", Duration::ZERO);
    signal(&rig, &["step-30/model"]);
    assert!(rig.saver.finish(false, PATIENCE).await);
    assert_eq!(steps(&rig), [25]);
    assert_eq!(
        why(&rig).await,
        "step-30 was not committed: the task was still writing step-30/model when it was stopped; the newest \
         one is checkpoint 25; the last line names the place of the files"
    );
}

#[tokio::test]
async fn save_that_a_signal_has_closed_is_committed_only_if_its_writer_survived() {
    // Whether the signal killed the writer, and whether the exit of the task looks like a complete save.
    for (is_killed, complete, expected) in
        [(true, false, &[1][..]), (true, true, &[1]), (false, false, &[1]), (false, true, &[1, 2])]
    {
        let rig = Rig::watching("step-*");
        rig.saver.watch();
        rig.saver.unwatched.cancel();
        write(&rig, "step-1/w.bin", Duration::from_secs(60));
        rig.saver.commit_watched(When::Ended { complete: true }).await;
        write(&rig, "step-2/w.bin", Duration::from_secs(20));
        signal(&rig, &["step-2/w.bin"]);
        if is_killed {
            Writing::read(rig.top.path()).unwrap().record_interrupted(rig.top.path()).unwrap();
        }
        // The file is closed, but an engine or a wrapper still runs, for longer than `settle`.
        tokio::time::pause();
        for _ in 0..2 {
            rig.saver.commit_watched(When::Running).await;
            tokio::time::advance(Duration::from_secs(6)).await;
        }
        tokio::time::resume();
        assert_eq!(steps(&rig), [1], "{is_killed} {complete}");
        assert!(rig.saver.finish(complete, PATIENCE).await);
        let why = rig.saver.why_not_committed(None).await;
        assert_eq!(steps(&rig), expected, "{is_killed} {complete}: {why:?}");
        let is_named = why.is_some_and(|why| why.contains("still writing step-2/w.bin when it was stopped"));
        assert_eq!(is_named, expected.len() == 1, "{is_killed} {complete}");
    }
}

#[tokio::test]
async fn scratch_file_that_is_older_than_the_committed_save_is_not_reported() {
    for is_older in [true, false] {
        let rig = Rig::watching("state.pkl");
        rig.saver.watch();
        let log = rig.top.path().join("scratch/l");
        fs::create_dir_all(rig.top.path().join("scratch")).unwrap();
        fs::write(&log, "epoch 1").unwrap();
        // Some file systems do not know when a file was created.
        let Ok(created) = log.metadata().unwrap().created() else { return };
        *rig.saver.unfinished.lock() = Some(log);
        let step = Duration::from_nanos(1_000);
        rig.write("state.pkl", "saved");
        let file = File::options().write(true).open(rig.top.path().join("ckpt/state.pkl")).unwrap();
        file.set_modified(if is_older { created + step } else { created - step }).unwrap();
        drop(file);
        // A save is complete only if it is older than the signal by a tick of the file system's clock.
        while created.elapsed().unwrap_or_default() < Duration::from_millis(110) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        signal(&rig, &[]);
        assert!(rig.saver.finish(false, PATIENCE).await);
        assert_eq!(steps(&rig).len(), 1);
        let why = rig.saver.why_not_committed(None).await;
        let is_reported = why.as_ref().is_some_and(|why| why.starts_with("scratch/l was not committed"));
        assert_eq!((why.is_none(), is_reported), (is_older, !is_older), "{why:?}");
    }
}

#[tokio::test]
async fn gang_names_the_reason_why_its_last_save_is_not_committed() {
    for (open, why) in [
        (&[][..], "it may be incomplete, because the task ended less than 5s (`settle`) after"),
        (&["epoch-10.pkl"], "the task was still writing it when it was stopped"),
    ] {
        let rig = Rig::watching("epoch-*.pkl");
        fs::write(rig.top.path().join("hostfile"), "").unwrap();
        rig.saver.watch();
        // The save began after the last look of the watch.
        write(&rig, "epoch-10.pkl", Duration::ZERO);
        signal(&rig, open);
        assert!(rig.saver.finish(false, PATIENCE).await);
        let log = rig.saver.why_not_committed(None).await.unwrap();
        assert!(log.starts_with(&format!("epoch-10.pkl was not committed: {why}")), "{log}");
    }
}

#[tokio::test]
async fn watched_save_that_settled_while_no_agent_ran_is_committed() {
    for (ago, is_committed) in [(Duration::from_secs(10), true), (Duration::from_secs(1), false)] {
        let rig = Rig::watching("*.pt");
        write(&rig, "step-5.pt", ago);
        // The new agent learns of the end only.
        rig.saver.watch();
        let (seconds, nanos) = since_1970(SystemTime::now());
        let ended = u64::try_from(seconds).unwrap() * 1_000 + u64::from(nanos / 1_000_000);
        rig.saver.set_ended(ended);
        assert!(rig.saver.finish(false, PATIENCE).await);
        assert_eq!(steps(&rig).len(), usize::from(is_committed), "{ago:?}");
    }
}

#[tokio::test]
async fn stop_waits_until_the_last_save_is_committed() {
    let top = Arc::new(tempfile::tempdir().unwrap());
    fs::create_dir(top.path().join("ckpt")).unwrap();
    let spec = CheckpointSpec { watch: Some("*.pt".into()), settle_ms: 300, ..CheckpointSpec::default() };
    let rig = Rig::with(spec, top, Arc::default(), TOKEN, None);
    rig.saver.watch();
    // Nothing is saved yet.
    rig.saver.await_save(Instant::now() + PATIENCE).await;
    rig.write("step-5.pt", "weights");
    rig.saver.await_save(Instant::now() + PATIENCE).await;
    assert_eq!(steps(&rig), [5]);
    // A save that cannot settle in time is not waited for.
    rig.write("step-6.pt", "weights");
    rig.saver.await_save(Instant::now()).await;
    assert_eq!(steps(&rig), [5]);
}

#[tokio::test]
async fn stop_before_the_first_save_after_a_resume_is_named() {
    for (is_stopped, expected) in
        [(true, Some("before its first save after it had resumed from checkpoint 5")), (false, None)]
    {
        let rig = Rig::watching("*.pt");
        let next = Rig::agent_of("*.pt", rig.top.clone(), rig.log.clone(), TOKEN, Some(5));
        next.saver.watch();
        if is_stopped {
            next.saver.set_stopped(SystemTime::now());
        }
        assert!(next.saver.finish(false, PATIENCE).await);
        let why = next.saver.why_not_committed(None).await;
        let is_expected = why.as_ref().map(|why| expected.is_some_and(|expected| why.contains(expected)));
        assert_eq!(is_expected, expected.map(|_| true), "{why:?}");
    }
}

#[tokio::test]
async fn stop_waits_for_a_save_that_began_during_the_last_commit() {
    let top = Arc::new(tempfile::tempdir().unwrap());
    fs::create_dir(top.path().join("ckpt")).unwrap();
    let spec = CheckpointSpec { watch: Some("*.pt".into()), settle_ms: 300, ..CheckpointSpec::default() };
    let rig = Rig::with(spec, top, Arc::default(), TOKEN, None);
    rig.saver.watch();
    rig.write("step-5.pt", "weights");
    // The program saves again during the upload.
    let upload = rig.top.path().join("ckpt/.muster-group");
    let program = async {
        while !upload.exists() && steps(&rig).is_empty() {
            tokio::task::yield_now().await;
        }
        rig.write("step-6.pt", "weights");
    };
    tokio::join!(rig.saver.await_save(Instant::now() + PATIENCE), program);
    assert_eq!(steps(&rig), [5, 6]);
}

/// Waits for a state of the files or of the log.
async fn until(mut is_so: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < end);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn overwritten_save_of_an_outage_is_committed_if_the_next_one_is_interrupted() {
    let top = Arc::new(tempfile::tempdir().unwrap());
    fs::create_dir(top.path().join("ckpt")).unwrap();
    let spec = CheckpointSpec { watch: Some("last.pkl".into()), settle_ms: 300, ..CheckpointSpec::default() };
    let rig = Rig::with(spec, top, Arc::default(), TOKEN, None);
    rig.log.lock().is_silent = true;
    rig.saver.watch();
    rig.write("last.pkl", "epoch 1");
    until(|| !rig.log.lock().kept.is_empty()).await;
    // The commit of the first save waits for the coordinators.
    let copy = rig.top.path().join("ckpt/.muster-spare/last.pkl");
    for text in ["epoch 2", "epoch 3"] {
        rig.write("last.pkl", text);
        until(|| fs::read_to_string(&copy).is_ok_and(|copied| copied == text)).await;
    }
    // The task ends while it is writing the next one.
    rig.write("last.pkl", "ep");
    signal(&rig, &["last.pkl"]);
    let answer = async {
        let kept = {
            let mut log = rig.log.lock();
            log.is_silent = false;
            log.kept.clone()
        };
        rig.saver.answer(0, Verdict::Committed { kept });
    };
    let (is_in_time, ()) = tokio::join!(biased; rig.saver.finish(false, PATIENCE), answer);
    assert!(is_in_time);
    let (step, files) = rig.resume().await.unwrap();
    assert_eq!((step, files["last.pkl"].as_str()), (1, "epoch 3"));
}

#[tokio::test]
async fn save_that_was_given_up_names_the_store() {
    let rig = Rig::watching("epoch-*.pkl");
    rig.saver.watch();
    write(&rig, "epoch-15.pkl", Duration::from_secs(10));
    write(&rig, "epoch-16.pkl", Duration::ZERO);
    signal(&rig, &["epoch-16.pkl"]);
    let [store, away] = ["store", "away"].map(|name| rig.top.path().join(name));
    fs::rename(&store, away).unwrap();
    fs::write(store, "no directory").unwrap();
    // During an outage of the store, a cancel does not wait for the save.
    let cancel = async {
        until(|| rig.saver.is_held_up()).await;
        rig.saver.end();
    };
    tokio::join!(rig.saver.finish(false, PATIENCE), cancel);
    let why = rig.saver.why_not_committed(None).await.unwrap();
    assert!(why.starts_with("epoch-15.pkl was not committed: the checkpoint was not stored: "), "{why}");
}

#[tokio::test]
async fn overwritten_save_is_committed_after_a_crash_of_the_agent_if_it_is_whole() {
    // The files that the program has written since the crash and how many ms ago, those that it had open
    // at the end, and whether the last save is whole.
    type Written = &'static [(&'static str, u64)];
    let saves: [(Written, &[&str], bool); 4] = [
        (&[("model.pkl", 1_100), ("optim.pkl", 1_000)], &[], true),
        (&[("model.pkl", 1_100), ("optim.pkl", 1_000)], &["optim.pkl"], false),
        (&[("model.pkl", 100)], &[], false),
        // The second file is from the save before.
        (&[("model.pkl", 100), ("optim.pkl", 1_000)], &[], false),
    ];
    for (files, open, is_whole) in saves {
        let rig = Rig::watching("*.pkl");
        rig.saver.watch();
        rig.saver.unwatched.cancel();
        for (path, ago) in [("model.pkl", 9_100), ("optim.pkl", 9_000)] {
            save(&rig, path, "epoch 4", Duration::from_millis(ago));
        }
        rig.saver.commit_watched(When::Ended { complete: true }).await;
        assert_eq!(steps(&rig), [0]);
        for (path, ago) in files {
            save(&rig, path, "epoch 13", Duration::from_millis(*ago));
        }
        signal(&rig, open);
        let next = Rig::agent_of("*.pkl", rig.top.clone(), rig.log.clone(), TOKEN, None);
        next.saver.watch();
        next.saver.set_ended(wall_ms());
        next.saver.set_killed();
        assert!(next.saver.finish(false, PATIENCE).await);
        let why = next.saver.why_not_committed(None).await;
        let (_, resumed) = next.resume().await.unwrap();
        let expected = if is_whole { "epoch 13" } else { "epoch 4" };
        assert!(resumed.len() == 2 && resumed.values().all(|text| text == expected), "{resumed:?} {why:?}");
        assert_eq!(why.is_none(), is_whole, "{why:?}");
    }
}

#[tokio::test]
async fn last_save_of_a_killed_task_is_committed_if_it_was_closed_or_has_its_end() {
    // What `pickle.dumps({"epoch": 13})` writes.
    let pickle = b"\x80\x02}q\0X\x05\0\0\0epochq\x01K\rs.";
    // The size of the last save, whether a look has found it closed, and whether a signal ended the task.
    for (size, is_seen, is_killed, is_committed) in [
        (pickle.len(), false, true, true),
        (pickle.len() - 1, false, true, false),
        (pickle.len() - 1, true, true, true),
        // Also after an error of the program, which can have interrupted its save.
        (pickle.len(), false, false, true),
        (pickle.len() - 1, true, false, false),
    ] {
        let rig = Rig::watching("*.pkl");
        rig.saver.watch();
        rig.saver.unwatched.cancel();
        write(&rig, "last.pkl", Duration::from_secs(9));
        rig.saver.commit_watched(When::Ended { complete: true }).await;
        let path = rig.top.path().join("ckpt/last.pkl");
        fs::write(&path, &pickle[..size]).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        // A look at the commit above must not count as one after this save.
        let age = Duration::from_secs(u64::from(is_seen));
        file.set_modified(SystemTime::now() - age).unwrap();
        drop(file);
        if is_seen {
            rig.saver.commit_watched(When::Running).await;
        }
        if is_killed {
            rig.saver.set_killed();
        }
        assert!(rig.saver.finish(false, PATIENCE).await);
        let what = format!("{size} {is_seen} {is_killed}");
        assert_eq!(steps(&rig).len(), 1 + usize::from(is_committed), "{what}");
    }
}

#[tokio::test]
async fn pickle_without_its_end_never_replaces_a_whole_one() {
    // What `pickle.dumps({"epoch": 13})` writes.
    let pickle = b"\x80\x02}q\0X\x05\0\0\0epochq\x01K\rs.";
    let rig = Rig::watching("last.pkl");
    rig.saver.watch();
    rig.saver.unwatched.cancel();
    let path = rig.top.path().join("ckpt/last.pkl");
    fs::write(&path, pickle).unwrap();
    rig.saver.commit_watched(When::Ended { complete: true }).await;
    assert_eq!(steps(&rig), [0]);
    // The program crashed while it was saving, and the script continues.
    for size in [0, 5, pickle.len() - 1] {
        fs::write(&path, &pickle[..size]).unwrap();
        for when in [When::Running, When::Ended { complete: true }] {
            rig.saver.commit_watched(when).await;
            assert_eq!(steps(&rig), [0], "{size} {when:?}");
        }
    }
    fs::write(&path, [&pickle[..], &pickle[..]].concat()).unwrap();
    rig.saver.commit_watched(When::Ended { complete: true }).await;
    assert_eq!(steps(&rig), [0, 1]);
}

#[tokio::test]
async fn save_with_the_committed_content_is_not_called_lost() {
    let rig = Rig::watching("*.pkl");
    rig.saver.watch();
    rig.saver.unwatched.cancel();
    for text in ["epoch 13", "epoch 13", "epoch 14"] {
        rig.write("last.pkl", text);
        if steps(&rig).is_empty() {
            rig.saver.commit_watched(When::Ended { complete: true }).await;
            continue;
        }
        signal(&rig, &["last.pkl"]);
        rig.saver.commit_watched(When::Ended { complete: false }).await;
        let why = rig.saver.why_not_committed(None).await;
        assert_eq!((steps(&rig).len(), why.is_some()), (1, text == "epoch 14"), "{why:?}");
    }
}
