//! Tests of the watch with a real directory store: which files the next attempt gets.

use crate::checkpoint_test::{Rig, TOKEN};
use crate::committed;
use crate::watch::When;
use muster_model::ids::Token;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::time::Duration;

const ENDED: When = When::Ended { complete: true };

fn files(all: &[(&str, &str)]) -> BTreeMap<String, String> {
    all.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

/// Looks at the files, and lets more than `settle` pass.
async fn look_and_pass(rig: &Rig) {
    rig.saver.commit_watched(When::Running).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(6)).await;
    tokio::time::resume();
}

/// Waits until this number of checkpoints is committed.
async fn until_committed(rig: &Rig, count: usize) {
    for _ in 0..20 {
        if rig.log.lock().kept.len() == count {
            return;
        }
        look_and_pass(rig).await;
    }
    panic!("nothing was committed");
}

/// Why the last save is not committed, without the time of that save.
pub(crate) async fn why(rig: &Rig) -> String {
    let why = rig.saver.why_not_committed(None).await.unwrap();
    let (begin, rest) = why.split_once("; it was saved at ").unwrap();
    let (at, end) = rest.split_once("Z; ").unwrap();
    assert_eq!(at.len(), "2026-12-21T14:03:07.000".len(), "{why}");
    format!("{begin}; {end}")
}

#[tokio::test]
async fn watched_file_does_not_settle_while_it_is_open_for_writing() {
    let rig = Rig::watching("epoch-*.pkl");
    rig.saver.watch();
    rig.saver.unwatched.cancel();
    let mut file = File::create(rig.top.path().join("ckpt/epoch-10.pkl")).unwrap();
    file.write_all(b"half").unwrap();
    for _ in 0..7 {
        look_and_pass(&rig).await;
    }
    assert!(rig.log.lock().kept.is_empty());
    file.write_all(b" and whole").unwrap();
    drop(file);
    until_committed(&rig, 1).await;
    assert_eq!(rig.resume().await.unwrap(), (10, files(&[("epoch-10.pkl", "half and whole")])));
    // A committed step that is written again is a newer checkpoint.
    rig.write("epoch-10.pkl", "again");
    until_committed(&rig, 2).await;
    assert_eq!(rig.resume().await.unwrap(), (11, files(&[("epoch-10.pkl", "again")])));
    // The program ends directly after its last save.
    rig.write("epoch-30.pkl", "last");
    rig.saver.commit_watched(ENDED).await;
    assert_eq!(rig.resume().await.unwrap(), (30, files(&[("epoch-30.pkl", "last")])));
}

#[tokio::test]
async fn watched_checkpoint_with_a_link_to_another_place_has_a_warning() {
    let rig = Rig::watching("c-*");
    rig.saver.watch();
    rig.saver.unwatched.cancel();
    std::fs::create_dir(rig.top.path().join("ckpt/c-1")).unwrap();
    rig.write("c-1/a", "whole");
    std::os::unix::fs::symlink("/etc/passwd", rig.top.path().join("ckpt/c-1/m")).unwrap();
    until_committed(&rig, 1).await;
    let lacks = rig.saver.lacks().unwrap();
    assert!(
        lacks.starts_with("checkpoint 1 is not complete: link ") && lacks.contains("/etc/passwd"),
        "{lacks}"
    );
}

#[tokio::test]
async fn watched_file_that_was_open_when_the_program_died_is_not_committed() {
    let rig = Rig::watching("epoch-*.pkl");
    rig.saver.watch();
    rig.saver.unwatched.cancel();
    rig.write("epoch-10.pkl", "whole");
    until_committed(&rig, 1).await;
    let mut file = File::create(rig.top.path().join("ckpt/epoch-20.pkl")).unwrap();
    file.write_all(b"half").unwrap();
    look_and_pass(&rig).await;
    drop(file);
    assert!(rig.saver.finish(false, Duration::from_secs(60)).await);
    assert_eq!(rig.resume().await.unwrap(), (10, files(&[("epoch-10.pkl", "whole")])));
    assert_eq!(
        why(&rig).await,
        "epoch-20.pkl was not committed: the task ended while it was being saved; the newest one is \
         checkpoint 10; the last line names the place of the files"
    );
}

#[tokio::test]
async fn watched_checkpoint_is_committed_whenever_it_was_saved_again() {
    let rig = Rig::watching("checkpoint-*");
    rig.saver.watch();
    rig.write("checkpoint-5/model", "m");
    rig.saver.commit_watched(ENDED).await;
    assert_eq!(rig.resume().await.unwrap(), (5, files(&[("model", "m")])));
    // The rest of the same checkpoint follows later.
    rig.write("checkpoint-5/optimizer", "o");
    for _ in 0..2 {
        rig.saver.commit_watched(ENDED).await;
        assert_eq!(rig.resume().await.unwrap(), (6, files(&[("model", "m"), ("optimizer", "o")])));
    }
    // The next attempt copies its checkpoint, and counts from 1 again.
    let next = Rig::agent_of("checkpoint-*", rig.top.clone(), rig.log.clone(), Token(18), Some(6));
    next.saver.watch();
    next.write("checkpoint-0/model", "m");
    next.write("checkpoint-0/optimizer", "o");
    next.saver.commit_watched(ENDED).await;
    assert_eq!(next.resume().await.unwrap().0, 6);
    next.write("checkpoint-1/model", "n");
    next.write("checkpoint-1/optimizer", "p");
    next.saver.commit_watched(ENDED).await;
    assert_eq!(next.resume().await.unwrap(), (7, files(&[("model", "n"), ("optimizer", "p")])));
}

#[tokio::test]
async fn watched_files_that_were_saved_together_are_resumed_together() {
    let rig = Rig::watching("*.pt");
    rig.saver.watch();
    rig.write("last.pt", "m1");
    rig.write("best.pt", "o1");
    rig.saver.commit_watched(ENDED).await;
    assert_eq!(rig.resume().await.unwrap(), (0, files(&[("last.pt", "m1"), ("best.pt", "o1")])));
    let objects = rig.objects().len();
    // The best model stays the same, and is not uploaded again.
    rig.write("last.pt", "m22");
    rig.saver.commit_watched(ENDED).await;
    assert_eq!(rig.resume().await.unwrap(), (1, files(&[("last.pt", "m22"), ("best.pt", "o1")])));
    assert_eq!(rig.objects().len(), objects + 2, "a file and a manifest");
    // Nothing is left to commit, also for the next agent.
    rig.saver.commit_watched(ENDED).await;
    let again = Rig::agent_of("*.pt", rig.top.clone(), rig.log.clone(), TOKEN, None);
    again.saver.watch();
    again.saver.commit_watched(ENDED).await;
    assert_eq!(again.resume().await.unwrap().0, 1);
    assert_eq!(fs::read_dir(rig.top.path().join("ckpt")).unwrap().count(), 2, "no links are left");

    // The next attempt copies both files, and then saves again.
    ["committed", "saves"].iter().for_each(|name| fs::remove_file(rig.top.path().join(name)).unwrap());
    let next = Rig::agent_of("*.pt", rig.top.clone(), rig.log.clone(), Token(18), Some(1));
    next.saver.watch();
    next.saver.commit_watched(ENDED).await;
    assert_eq!(next.resume().await.unwrap().0, 1);
    next.write("best.pt", "o22");
    next.saver.commit_watched(ENDED).await;
    assert_eq!(next.resume().await.unwrap(), (2, files(&[("last.pt", "m22"), ("best.pt", "o22")])));
}

#[tokio::test]
async fn watched_torn_file_is_never_committed() {
    // A ZIP archive without its end.
    let torn = "PK\x03\x04half";
    let rig = Rig::watching("*.pt");
    rig.saver.watch();
    rig.write("step-1.pt", "whole");
    rig.saver.commit_watched(ENDED).await;
    rig.write("step-2.pt", torn);
    rig.saver.commit_watched(ENDED).await;
    assert_eq!(rig.resume().await.unwrap(), (1, files(&[("step-1.pt", "whole")])));
    assert_eq!(
        why(&rig).await,
        "step-2.pt was not committed: it is incomplete, because the task ended while it was being saved; the \
         newest one is checkpoint 1; the last line names the place of the files"
    );

    // The last file is usable without the copy of it that the program was writing.
    let rig = Rig::watching("*.pt");
    rig.saver.watch();
    rig.write("last.pt", "whole");
    rig.write("best.pt", torn);
    rig.saver.commit_watched(ENDED).await;
    assert_eq!(rig.resume().await.unwrap(), (0, files(&[("last.pt", "whole")])));
    // Later, it would replace the best model of the last checkpoint.
    rig.write("best.pt", "better");
    rig.saver.commit_watched(ENDED).await;
    rig.write("last.pt", "newer");
    rig.write("best.pt", torn);
    rig.saver.commit_watched(ENDED).await;
    assert_eq!(rig.resume().await.unwrap(), (1, files(&[("best.pt", "better"), ("last.pt", "whole")])));
}

#[tokio::test]
async fn watched_save_that_the_end_interrupted_is_not_committed() {
    let rig = Rig::watching("*.pth");
    rig.saver.watch();
    rig.write("G_10.pth", "g");
    rig.write("D_10.pth", "d");
    rig.saver.commit_watched(ENDED).await;
    rig.write("G_20.pth", "gg");
    assert!(rig.saver.finish(true, Duration::from_secs(60)).await);
    assert_eq!(rig.resume().await.unwrap(), (10, files(&[("D_10.pth", "d"), ("G_10.pth", "g")])));
    assert_eq!(
        why(&rig).await,
        "G_20.pth was not committed: the checkpoint is incomplete, because the task ended before it saved a \
         new file like D_10.pth; the newest one is checkpoint 10; the last line names the place of the files"
    );
}

#[tokio::test]
async fn watched_text_is_committed_only_with_the_file_that_it_names() {
    let save = |rig: &Rig, number: u32, named: &str| {
        rig.write(&format!("model_{number}.pth"), &format!("weights {number}"));
        rig.write("last_checkpoint", named);
    };
    let gone = |rig: &Rig, number: u32| {
        fs::remove_file(rig.top.path().join(format!("ckpt/model_{number}.pth"))).unwrap();
    };
    let rig = Rig::watching("*");
    rig.saver.watch();
    save(&rig, 1, "model_1.pth");
    rig.saver.commit_watched(ENDED).await;
    let first = files(&[("last_checkpoint", "model_1.pth"), ("model_1.pth", "weights 1")]);
    assert_eq!(rig.resume().await.unwrap(), (1, first.clone()));
    // The text names a file that the program has removed, or that it has not written yet.
    for named in ["model_1.pth", "model_3.pth"] {
        save(&rig, 2, named);
        let _ = fs::remove_file(rig.top.path().join("ckpt/model_1.pth"));
        rig.saver.commit_watched(ENDED).await;
        assert_eq!(rig.resume().await.unwrap(), (1, first.clone()), "{named}");
    }
    save(&rig, 3, "model_3.pth");
    gone(&rig, 2);
    rig.saver.commit_watched(ENDED).await;
    let third = files(&[("last_checkpoint", "model_3.pth"), ("model_3.pth", "weights 3")]);
    assert_eq!(rig.resume().await.unwrap(), (3, third.clone()));
    // An older file belongs to the save if a text names it.
    rig.write("best_checkpoint", "model_3.pth");
    save(&rig, 4, "model_4.pth");
    rig.saver.commit_watched(ENDED).await;
    let (step, found) = rig.resume().await.unwrap();
    let names: Vec<&str> = found.keys().map(String::as_str).collect();
    assert_eq!((step, names), (4, vec!["best_checkpoint", "last_checkpoint", "model_3.pth", "model_4.pth"]));

    // The next attempt copies only the text.
    ["committed", "saves"].iter().for_each(|name| fs::remove_file(rig.top.path().join(name)).unwrap());
    fs::remove_dir_all(rig.top.path().join("ckpt")).unwrap();
    let next = Rig::agent_of("*", rig.top.clone(), rig.log.clone(), Token(18), Some(4));
    next.saver.watch();
    next.write("last_checkpoint", "model_4.pth ");
    next.saver.commit_watched(ENDED).await;
    assert_eq!(next.resume().await.unwrap().0, 4);
    save(&next, 5, "model_5.pth");
    next.write("best_checkpoint", "model_5.pth");
    next.saver.commit_watched(ENDED).await;
    assert_eq!(next.resume().await.unwrap().0, 5);
}

#[tokio::test]
async fn watched_file_that_never_settled_is_named_with_the_next_step() {
    let rig = Rig::watching("*.pth");
    rig.saver.watch();
    rig.saver.unwatched.cancel();
    for text in ["aa", "b"] {
        rig.write("last.pth", text);
        rig.saver.commit_watched(When::Running).await;
    }
    assert!(rig.saver.finish(false, Duration::from_secs(60)).await);
    assert_eq!(
        why(&rig).await,
        "last.pth was not committed: it was never unchanged for 5s (`settle`), and may be incomplete; if the \
         program saves that often, set a \
         shorter `settle`, or write a new file for each save; the task has no checkpoint; the last line \
         names the place of the files"
    );
}

#[tokio::test]
async fn watched_checkpoint_does_not_settle_after_the_end_of_its_program() {
    let rig = Rig::watching("checkpoint-*");
    rig.saver.watch();
    rig.saver.unwatched.cancel();
    rig.write("checkpoint-5/model", "half");
    rig.saver.commit_watched(When::Running).await;
    tokio::time::pause();
    let killed = When::Ended { complete: false };
    // The end has to wait for another upload.
    let upload = rig.saver.watched.lock().await;
    let uploaded = async {
        tokio::time::advance(Duration::from_secs(60)).await;
        drop(upload);
    };
    tokio::join!(biased; rig.saver.commit_watched(killed), uploaded);
    assert!(rig.log.lock().kept.is_empty());
    // The program ends only now.
    tokio::time::resume();
    rig.saver.commit_watched(killed).await;
    assert_eq!(rig.resume().await.unwrap().0, 5);
}

#[tokio::test]
async fn watched_checkpoints_that_are_not_kept_count_as_left_files() {
    let rig = Rig::watching("checkpoint-*");
    rig.saver.watch();
    for step in 1..=4 {
        rig.write(&format!("checkpoint-{step}/model"), "weights");
        rig.saver.commit_watched(ENDED).await;
    }
    assert!(rig.saver.finish(true, Duration::from_secs(60)).await);
    let stored = committed::unchanged(rig.top.path(), &rig.top.path().join("ckpt"));
    assert_eq!(stored, ["checkpoint-2", "checkpoint-3", "checkpoint-4"], "three are kept");
}

#[tokio::test]
async fn watched_copy_of_a_file_is_resumed_but_not_uploaded() {
    let rig = Rig::watching("*.ckpt");
    rig.saver.watch();
    let weights = "weights".repeat(200_000);
    rig.write("step=5.ckpt", &weights);
    rig.write("last.ckpt", &weights);
    symlink("step=5.ckpt", rig.top.path().join("ckpt/newest.ckpt")).unwrap();
    rig.saver.commit_watched(ENDED).await;
    let expected = [
        ("last.ckpt", weights.as_str()),
        ("newest.ckpt", "-> step=5.ckpt"),
        ("step=5.ckpt", weights.as_str()),
    ];
    assert_eq!(rig.resume().await.unwrap(), (5, files(&expected)));
    assert_eq!(rig.objects().len(), 2, "a file and a manifest");
}

#[tokio::test]
async fn watched_directory_itself_is_one_checkpoint() {
    let rig = Rig::watching(".");
    rig.saver.watch();
    rig.saver.commit_watched(ENDED).await;
    assert!(rig.log.lock().kept.is_empty());
    rig.write("model.pt", "m");
    rig.write("tokenizer/vocab", "v");
    rig.saver.commit_watched(ENDED).await;
    let (step, found) = rig.resume().await.unwrap();
    assert_eq!((step, found["model.pt"].as_str(), found["tokenizer/vocab"].as_str()), (0, "m", "v"));
}

#[tokio::test]
async fn attempt_without_a_checkpoint_gets_the_reason_in_its_log() {
    for (pattern, saved, complete, expected) in [
        ("ckpt/*", "model.pt", true, Some("\"ckpt/*\" does not match what the task has saved")),
        ("*.pt", "model.pt", false, Some("model.pt was not committed: it may be incomplete")),
        ("*.pt", "model.pt", true, None),
        ("*.pt", "model.pt.tmp", true, Some("model.pt.tmp was not committed: the task ended before it gave")),
        ("[", "model.pt", true, Some("\"[\" is not a valid glob")),
        ("*.pt", "", true, Some("the task has saved nothing")),
    ] {
        let rig = Rig::watching(pattern);
        if !saved.is_empty() {
            rig.write(saved, "m");
        }
        rig.saver.watch();
        assert!(rig.saver.finish(complete, Duration::from_secs(60)).await);
        let why = rig.saver.why_not_committed(None).await;
        let is_expected = match expected {
            Some(expected) => why.as_ref().is_some_and(|why| why.contains(expected)),
            None => why.is_none(),
        };
        assert!(is_expected, "{pattern} {saved}: {why:?}");
    }
}

#[tokio::test]
async fn watched_rewrite_with_equal_size_and_time_is_committed_and_a_new_link_is_not() {
    for path in ["last.pkl", "last/last.pkl"] {
        let rig = Rig::watching("last*");
        rig.saver.watch();
        rig.saver.unwatched.cancel();
        let file = rig.top.path().join("ckpt").join(path);
        let save = |text: &str| {
            rig.write(path, text);
            File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH + Duration::from_secs(7)).unwrap();
        };
        save("one");
        until_committed(&rig, 1).await;
        let changed = || std::os::unix::fs::MetadataExt::ctime_nsec(&file.metadata().unwrap());
        fs::hard_link(&file, rig.top.path().join("link")).unwrap();
        for _ in 0..3 {
            look_and_pass(&rig).await;
        }
        assert_eq!(rig.log.lock().kept.len(), 1, "{path}");
        let before = changed();
        while changed() == before {
            save("two");
        }
        rig.saver.commit_watched(ENDED).await;
        assert_eq!(rig.resume().await.unwrap(), (1, files(&[("last.pkl", "two")])), "{path}");
    }
}
