//! Tests of the watch with real files and a real directory store: which files the next attempt gets, and what the
//! log of the task says about the others. `muster_grading` has the tests of the grades.

use crate::checkpoint_test::{Rig, TOKEN, exit, stop, until};
use crate::writing::Writing;
use crate::{Manner, committed};
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::SaveAnswer;
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::grade::DoubtKind;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const SETTLE_MS: u64 = 300;

fn files(all: &[(&str, &str)]) -> BTreeMap<String, String> {
    all.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

fn spec(pattern: &str) -> CheckpointSpec {
    CheckpointSpec { watch: Some(pattern.into()), settle_ms: SETTLE_MS, ..CheckpointSpec::default() }
}

/// A running attempt whose saves settle quickly.
fn running(pattern: &str) -> Rig {
    let top = Arc::new(tempfile::tempdir().unwrap());
    fs::create_dir(top.path().join("ckpt")).unwrap();
    let rig = Rig::with(spec(pattern), top, Arc::default(), TOKEN, None);
    rig.saver.watch();
    rig
}

impl Rig {
    fn path(&self, path: &str) -> PathBuf {
        self.top.path().join("ckpt").join(path)
    }

    /// Writes one save, and waits for its commit as a stop does.
    async fn save(&self, all: &[(&str, &str)]) {
        all.iter().for_each(|(path, text)| self.write(path, text));
        self.saver.await_save(stop(false)).await;
    }

    /// Ends the attempt. Returns what its log says.
    async fn end(&self, manner: Manner) -> Option<String> {
        let ending = self.saver.finish(exit(manner)).await;
        assert!(ending.is_in_time);
        ending.why_not_committed(None)
    }

    /// The steps of the kept checkpoints, with their doubts.
    fn grades(&self) -> Vec<(u64, Option<DoubtKind>)> {
        self.log
            .lock()
            .kept
            .iter()
            .map(|it| (it.step, it.grade.doubt.as_ref().map(|doubt| doubt.kind)))
            .collect()
    }

    /// The next attempt, which has the newest checkpoint in `$MUSTER_RESUME_FROM`.
    async fn next_attempt(&self, pattern: &str) -> Self {
        let (step, _) = self.resume().await.unwrap();
        let top = Arc::new(tempfile::tempdir().unwrap());
        fs::create_dir(top.path().join("ckpt")).unwrap();
        for name in ["store", "resume"] {
            fs::rename(self.top.path().join(name), top.path().join(name)).unwrap();
        }
        let next = Self::with(spec(pattern), top, self.log.clone(), Token(18), Some(step));
        next.saver.watch();
        next
    }

    /// The task had these files open for writing when it got its last signal.
    fn signal(&self, open: &[&str]) {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let at = (i64::try_from(since.as_secs()).unwrap(), since.subsec_nanos());
        Writing { at, open: open.iter().map(|path| (*path).to_owned()).collect() }
            .record(self.top.path())
            .unwrap();
    }
}

#[tokio::test]
async fn watched_file_that_stays_open_is_doubtful_until_it_is_closed() {
    let rig = running("epoch-*.pkl");
    let script =
        "exec 3>epoch-10.pkl; printf half >&3; read go; printf ' and whole' >&3; exec 3>&-; read end";
    let mut program = Command::new("sh");
    program.args(["-c", script]).current_dir(rig.path(""));
    let mut program = program.stdin(Stdio::piped()).spawn().unwrap();
    until("the doubtful checkpoint", || rig.grades() == [(10, Some(DoubtKind::Open))]).await;
    writeln!(program.stdin.as_ref().unwrap()).unwrap();
    until("the complete checkpoint", || rig.grades() == [(10, None)]).await;
    assert_eq!(rig.resume().await.unwrap(), (10, files(&[("epoch-10.pkl", "half and whole")])));
    // A committed step that is written again is a newer checkpoint.
    rig.save(&[("epoch-10.pkl", "written again!")]).await;
    assert_eq!(rig.resume().await.unwrap(), (11, files(&[("epoch-10.pkl", "written again!")])));
    // The program ends directly after its last save.
    rig.write("epoch-30.pkl", "last");
    program.wait().unwrap();
    assert_eq!(rig.end(Manner::Finished).await, None);
    assert_eq!(rig.resume().await.unwrap(), (30, files(&[("epoch-30.pkl", "last")])));
}

#[tokio::test]
async fn watched_checkpoint_with_a_link_to_another_place_has_a_warning() {
    let rig = running("c-*");
    rig.write("c-1/a", "whole");
    symlink("/etc/passwd", rig.path("c-1/m")).unwrap();
    let lacks = rig.saver.finish(exit(Manner::Finished)).await.lacks.unwrap();
    assert!(
        lacks.starts_with("checkpoint 1 is not complete: link ") && lacks.contains("/etc/passwd"),
        "{lacks}"
    );
}

#[tokio::test]
async fn interrupted_save_is_kept_as_doubtful_and_the_one_before_is_resumed() {
    // A ZIP archive without its end.
    let torn = "PK\x03\x04half";
    for (text, open, manner, kind, why) in [
        ("gg", &[][..], Manner::Killed, DoubtKind::Lacks, "checkpoint 20 is doubtful, because "),
        ("gg", &["G_20.pth"], Manner::Killed, DoubtKind::Open, "G_20.pth"),
        (torn, &[], Manner::Finished, DoubtKind::Torn, "G_20.pth"),
    ] {
        let rig = running("*.pth");
        rig.save(&[("G_10.pth", "g"), ("D_10.pth", "d")]).await;
        rig.write("G_20.pth", text);
        rig.signal(open);
        let log = rig.end(manner).await.unwrap();
        assert!(log.contains(why), "{log}");
        assert_eq!(rig.grades(), [(10, None), (20, Some(kind))]);
        assert_eq!(rig.resume().await.unwrap(), (10, files(&[("D_10.pth", "d"), ("G_10.pth", "g")])));
    }
}

#[tokio::test]
async fn save_whose_writer_a_signal_has_ended_is_doubtful_although_the_script_exits_with_0() {
    let rig = running("step-*");
    rig.save(&[("step-1/w.bin", "one")]).await;
    rig.write("step-2/w.bin", "two");
    rig.signal(&["step-2/w.bin"]);
    Writing::read(rig.top.path()).unwrap().record_interrupted(rig.top.path()).unwrap();
    rig.end(Manner::Finished).await;
    assert_eq!(rig.grades(), [(1, None), (2, Some(DoubtKind::Open))]);
}

#[tokio::test]
async fn late_part_of_a_save_is_committed_and_a_copy_of_the_resumed_one_is_not() {
    let rig = running("checkpoint-*");
    rig.save(&[("checkpoint-5/model", "m")]).await;
    assert_eq!(rig.resume().await.unwrap(), (5, files(&[("model", "m")])));
    rig.write("checkpoint-5/optimizer", "o");
    rig.end(Manner::Finished).await;
    let (step, found) = rig.resume().await.unwrap();
    assert_eq!(found, files(&[("model", "m"), ("optimizer", "o")]));
    // The next attempt copies its checkpoint, and counts from 1 again.
    let next = rig.next_attempt("checkpoint-*").await;
    next.save(&[("checkpoint-0/model", "m"), ("checkpoint-0/optimizer", "o")]).await;
    assert_eq!(next.grades().last(), Some(&(step, None)));
    next.save(&[("checkpoint-1/model", "n"), ("checkpoint-1/optimizer", "p")]).await;
    assert_eq!(next.resume().await.unwrap(), (step + 1, files(&[("model", "n"), ("optimizer", "p")])));
}

#[tokio::test]
async fn watched_files_that_were_saved_together_are_resumed_together() {
    let rig = running("*.pt");
    rig.save(&[("last.pt", "m1"), ("best.pt", "o1")]).await;
    assert_eq!(rig.resume().await.unwrap(), (0, files(&[("last.pt", "m1"), ("best.pt", "o1")])));
    let objects = rig.objects().len();
    // The best model stays the same, and is not uploaded again.
    rig.save(&[("last.pt", "m22")]).await;
    assert_eq!(rig.resume().await.unwrap(), (1, files(&[("last.pt", "m22"), ("best.pt", "o1")])));
    assert_eq!(rig.objects().len(), objects + 2, "a file and a manifest");
    // Nothing is left to commit for the next agent.
    rig.end(Manner::Killed).await;
    let again = Rig::with(spec("*.pt"), rig.top.clone(), rig.log.clone(), TOKEN, None);
    assert_eq!(again.end(Manner::Finished).await, None);
    assert_eq!(again.resume().await.unwrap().0, 1);
    assert_eq!(fs::read_dir(rig.path("")).unwrap().count(), 2, "no copies are left");
}

#[tokio::test]
async fn watched_text_is_committed_with_the_file_that_it_names() {
    let rig = running("*");
    rig.save(&[("model_3.pth", "weights 3"), ("last_checkpoint", "model_3.pth")]).await;
    let saved = [
        ("best_checkpoint", "model_3.pth"),
        ("model_4.pth", "weights 4"),
        ("last_checkpoint", "model_4.pth"),
    ];
    rig.save(&saved).await;
    let (step, found) = rig.resume().await.unwrap();
    let names: Vec<&str> = found.keys().map(String::as_str).collect();
    assert_eq!((step, names), (4, vec!["best_checkpoint", "last_checkpoint", "model_3.pth", "model_4.pth"]));
}

#[tokio::test]
async fn watched_checkpoints_that_are_not_kept_count_as_left_files() {
    let rig = running("checkpoint-*");
    for step in 1..=4 {
        rig.save(&[(&format!("checkpoint-{step}/model"), "weights")]).await;
    }
    rig.end(Manner::Finished).await;
    let stored = committed::unchanged(rig.top.path(), &rig.path(""));
    assert_eq!(stored, ["checkpoint-2", "checkpoint-3", "checkpoint-4"], "three are kept");
}

#[tokio::test]
async fn watched_copy_of_a_file_is_resumed_but_not_uploaded() {
    let rig = running("*.ckpt");
    let weights = "weights".repeat(200_000);
    rig.write("step=5.ckpt", &weights);
    rig.write("last.ckpt", &weights);
    symlink("step=5.ckpt", rig.path("newest.ckpt")).unwrap();
    rig.end(Manner::Finished).await;
    let expected =
        [("last.ckpt", weights.as_str()), ("newest.ckpt", "-> step=5.ckpt"), ("step=5.ckpt", &weights)];
    assert_eq!(rig.resume().await.unwrap(), (5, files(&expected)));
    assert_eq!(rig.objects().len(), 2, "a file and a manifest");
}

#[tokio::test]
async fn done_beside_watched_directories_completes_their_saves() {
    // `step-2.done` is larger than the weights, so it gives the save its name.
    for (done, names) in [("DONE", ["DONE", "DONE"]), ("*.done", ["step-1.done", "step-2.done"])] {
        let top = Arc::new(tempfile::tempdir().unwrap());
        fs::create_dir(top.path().join("ckpt")).unwrap();
        let spec = CheckpointSpec { done: Some(done.into()), ..spec("step-*") };
        let rig = Rig::with(spec, top, Arc::default(), TOKEN, None);
        rig.saver.watch();
        rig.save(&[("step-1/w.bin", "one"), (names[0], "1")]).await;
        rig.save(&[("step-2/w.bin", "two"), (names[1], "step 2")]).await;
        assert_eq!(rig.grades(), [(1, None), (2, None)], "{done}");
        assert_eq!(rig.resume().await.unwrap(), (2, files(&[("w.bin", "two")])), "{done}");
    }
}

#[tokio::test]
async fn watched_directory_itself_is_one_checkpoint() {
    let rig = running(".");
    rig.save(&[("model.pt", "m"), ("tokenizer/vocab", "v")]).await;
    let (step, found) = rig.resume().await.unwrap();
    assert_eq!((step, found["model.pt"].as_str(), found["tokenizer/vocab"].as_str()), (0, "m", "v"));
}

#[tokio::test]
async fn attempt_without_a_complete_checkpoint_gets_the_reason_in_its_log() {
    for (pattern, saved, manner, expected) in [
        ("ckpt/*", "model.pt", Manner::Finished, Some("\"ckpt/*\" does not match what the task has saved")),
        ("*.pt", "model.pt", Manner::Killed, Some("checkpoint 0 is doubtful")),
        ("*.pt", "model.pt", Manner::Finished, None),
        (
            "*.pt",
            "model.pt.tmp",
            Manner::Finished,
            Some("model.pt.tmp was not committed: the task ended before"),
        ),
        ("[", "model.pt", Manner::Finished, Some("\"[\" is not a valid glob")),
        ("*.pt", "", Manner::Finished, Some("the task has saved nothing")),
    ] {
        let rig = Rig::watching(pattern);
        if !saved.is_empty() {
            rig.write(saved, "m");
        }
        let why = rig.end(manner).await;
        let is_expected = why.as_ref().map(|why| expected.is_some_and(|expected| why.contains(expected)));
        assert_eq!(is_expected, expected.map(|_| true), "{pattern} {saved}: {why:?}");
    }
}

#[tokio::test]
async fn stop_before_the_first_save_after_a_resume_is_named() {
    for expected in [Some("before its first save after it had resumed from checkpoint 5"), None] {
        let rig = Rig::watching("*.pt");
        let next = Rig::agent_of("*.pt", rig.top.clone(), rig.log.clone(), TOKEN, Some(5));
        if expected.is_some() {
            next.saver.set_stopped(SystemTime::now());
        }
        let why = next.end(Manner::Killed).await;
        let is_expected = why.as_ref().map(|why| expected.is_some_and(|expected| why.contains(expected)));
        assert_eq!(is_expected, expected.map(|_| true), "{why:?}");
    }
}

#[tokio::test]
async fn watched_rewrite_with_equal_size_and_time_is_committed_and_a_new_link_is_not() {
    for path in ["last.pkl", "last/last.pkl"] {
        let rig = running("last*");
        let save = |text: &str| {
            rig.write(path, text);
            File::open(rig.path(path)).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(7)).unwrap();
        };
        save("one");
        rig.save(&[]).await;
        fs::hard_link(rig.path(path), rig.top.path().join("link")).unwrap();
        rig.save(&[]).await;
        assert_eq!(rig.grades(), [(0, None)], "{path}");
        save("two");
        rig.end(Manner::Finished).await;
        assert_eq!(rig.resume().await.unwrap(), (1, files(&[("last.pkl", "two")])), "{path}");
    }
}

#[tokio::test]
async fn overwritten_save_of_an_outage_is_committed_if_the_next_one_is_interrupted() {
    let rig = running("last.pkl");
    rig.log.lock().is_silent = true;
    rig.write("last.pkl", "epoch 1");
    until("the first commit", || !rig.grades().is_empty()).await;
    // That commit waits for the coordinators.
    let has_copy = |text: &str| {
        let paths =
            walkdir::WalkDir::new(rig.top.path()).into_iter().flatten().map(walkdir::DirEntry::into_path);
        paths
            .filter(|path| *path != rig.path("last.pkl"))
            .any(|path| fs::read(path).is_ok_and(|it| it == text.as_bytes()))
    };
    for text in ["epoch 2", "epoch 3"] {
        rig.write("last.pkl", text);
        until("the copy", || has_copy(text)).await;
    }
    // A copy exists before it is checked against its original. Only then does it replace the one before.
    until("the end of the older copy", || !has_copy("epoch 2")).await;
    rig.write("last.pkl", "ep");
    rig.signal(&["last.pkl"]);
    let answer = async {
        let mut log = rig.log.lock();
        log.is_silent = false;
        rig.saver.answer(0, 0, SaveAnswer::Committed { kept: log.kept.clone() });
    };
    tokio::join!(biased; rig.end(Manner::Killed), answer);
    assert_eq!(rig.resume().await.unwrap(), (1, files(&[("last.pkl", "epoch 3")])));
}

#[tokio::test]
async fn file_of_done_completes_watched_files_although_it_does_not_match() {
    let top = Arc::new(tempfile::tempdir().unwrap());
    fs::create_dir(top.path().join("ckpt")).unwrap();
    let declared = CheckpointSpec { done: Some("DONE".into()), ..spec("*.pt") };
    let rig = Rig::with(declared, top, Arc::default(), TOKEN, None);
    rig.write("model.pt", "weights");
    rig.write("DONE", "1");
    rig.end(Manner::Killed).await;
    assert_eq!(rig.grades(), [(0, None)]);
    assert_eq!(rig.resume().await.unwrap(), (0, files(&[("DONE", "1"), ("model.pt", "weights")])));
}

#[tokio::test]
async fn stash_leaves_a_rest_that_a_restarted_agent_does_not_commit() {
    let rig = running("*.pt");
    rig.save(&[("model.pt", "m")]).await;
    rig.end(Manner::Finished).await;
    let before = rig.resume().await.unwrap();
    rig.savers.stash_saves(TOKEN, &|_| false);
    rig.write("rest.pt", "r");

    let restarted = Rig::with(spec("*.pt"), rig.top.clone(), rig.log.clone(), TOKEN, None);
    restarted.end(Manner::Finished).await;

    assert_eq!(restarted.resume().await.unwrap(), before);
}
