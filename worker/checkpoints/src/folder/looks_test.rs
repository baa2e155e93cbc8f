//! Tests of what the looks of a rank above 0 hold, with the files that the `Trainer` writes there.

use super::hold::Hold;
use super::judge::Moment;
use super::place::{Place, Start, committed_files};
use super::tracker::Tracker;
use crate::Savers;
use crate::saver::{Saver, Whose};
use muster_blobs::Store;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::checkpoint::Saved;
use muster_model::jobs::job_spec::CheckpointSpec;
use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Rank 1 of a gang. None of its saves is unchanged for `settle`.
fn second_rank(root: &Path) -> Arc<Saver> {
    let dir = root.join("ckpt");
    fs::create_dir(&dir).unwrap();
    let start = Start {
        place: Place { path: root.join("work/out"), is_shared: false, ranks: 2, user: None },
        entries: Default::default(),
        own: Default::default(),
        strangers: super::trace::processes().map(|(id, _)| id).collect(),
        history: Default::default(),
    };
    start.write(root).unwrap();
    let store = Store::open(&format!("file://{}/store", root.display())).unwrap();
    let savers = Savers::new(store, root.join("tasks.sock"), Box::new(|_: Token, _: Saved| {}));
    savers.add(Whose {
        at: IndexRef::new(JobId(42), TaskNo(1), 0),
        attempt: 1,
        token: Token(17),
        rank: 1,
        spec: CheckpointSpec { dir: Some("out".into()), settle_ms: 600_000, ..CheckpointSpec::default() },
        resumed: None,
        root: root.to_owned(),
        dir,
    })
}

/// Saves steps 5 and 10, each between two looks. Returns the oldest hold.
async fn save_twice(saver: &Arc<Saver>) -> Arc<Hold> {
    for step in [5, 10] {
        let dir = saver.whose.root.join(format!("work/out/checkpoint-{step}"));
        fs::create_dir_all(&dir).unwrap();
        for process in [2, 3] {
            fs::write(dir.join(format!("rng_state_{process}.pth")), "random state").unwrap();
        }
        saver.look_at_folder(Moment::Running { until: None }).await;
    }
    let status = saver.folder.status.lock();
    status.holds.front().cloned().expect("a hold")
}

#[tokio::test]
async fn folder_rank_holds_its_first_save_although_the_second_is_complete() {
    let top = tempfile::tempdir().unwrap();
    let hold = save_twice(&second_rank(top.path())).await;
    assert_eq!(hold.id.told, Some(5));
    let paths: Vec<&str> = hold.listing.entries.iter().map(|entry| entry.path.as_str()).collect();
    assert!(paths.contains(&"checkpoint-5/rng_state_3.pth"), "{paths:?}");
    assert!(!paths.iter().any(|path| path.starts_with("checkpoint-10/")), "{paths:?}");
}

#[tokio::test]
async fn folder_files_count_as_committed_until_they_change() {
    let top = tempfile::tempdir().unwrap();
    let saver = second_rank(top.path());
    let hold = save_twice(&saver).await;
    assert!(committed_files(top.path()).is_empty());
    saver.on_commit(&hold, 5, Ok(())).await;
    let file = |process: u32| top.path().join(format!("work/out/checkpoint-5/rng_state_{process}.pth"));
    assert_eq!(committed_files(top.path()), HashSet::from([file(2), file(3)]));
    fs::write(file(2), "another random state").unwrap();
    assert_eq!(committed_files(top.path()), HashSet::from([file(3)]));
}

#[test]
fn folder_first_save_has_the_step_from_before_it_settled() {
    let top = tempfile::tempdir().unwrap();
    let mut tracker = Tracker::new(&second_rank(top.path()).whose).unwrap();
    fs::create_dir_all(top.path().join("work/out")).unwrap();
    fs::write(top.path().join("work/out/model.bin"), "weights").unwrap();
    tracker.look(false).unwrap();
    tracker.round.since -= crate::watch::group::PAUSE;
    for step in [20, 24] {
        fs::write(top.path().join("metrics.jsonl"), format!("{{\"step\": {step}}}\n")).unwrap();
        tracker.note_first_step();
    }
    tracker.accept();
    assert_eq!(tracker.save.unwrap().reported, Some(20));
}

#[test]
fn folder_look_that_finds_a_save_is_followed_soon() {
    let took = Duration::from_secs(3);
    assert_eq!(super::looks::rest(took, Some(Duration::ZERO)), Duration::from_secs(15));
    assert_eq!(super::looks::rest(took, Some(took)), Duration::from_secs(60));
}
