//! Tests of the end of a gang whose ranks have saved different steps. Each rank has its own worker.

use crate::checkpoint_test::{exit, stop};
use crate::saver::Whose;
use crate::{Exit, Manner, Report, Savers};
use muster_blobs::Store;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::checkpoint::{Checkpoint, SaveAnswer, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::time::Stamp;
use parking_lot::Mutex;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};
use tokio::task::JoinSet;
use tokio::time::Instant;

const TOKEN: Token = Token(17);

/// One rank, as the leader sees it.
struct Rank {
    savers: Weak<Savers>,
    offer: Option<Saved>,
    has_ended: bool,
}

/// The leader's rules for the steps of a gang.
#[derive(Default)]
struct Gang {
    ranks: Vec<Rank>,
    kept: Vec<Checkpoint>,
}

impl Gang {
    fn stored(&mut self, rank: usize, saved: Saved) {
        let step = saved.step;
        let mut grade = saved.grade.clone();
        self.ranks[rank].offer = Some(saved);
        self.ranks[rank].answer(step, SaveAnswer::Waits);
        if self.ranks.iter().all(|rank| rank.offer.as_ref().is_some_and(|offer| offer.step == step)) {
            // The doubt of one part is that of the checkpoint.
            grade.doubt = self.ranks.iter().find_map(|rank| rank.offer.as_ref()?.grade.doubt.clone());
            let parts = self.ranks.iter_mut().filter_map(|rank| rank.offer.take()).map(|offer| offer.part);
            self.kept.push(Checkpoint {
                step,
                token: TOKEN,
                attempt: 1,
                parts: parts.collect(),
                committed: Stamp::default(),
                took_ms: 1,
                worked_ms: 0,
                origin: None,
                grade,
                protection: Default::default(),
                ..Checkpoint::default()
            });
            for rank in &self.ranks {
                rank.answer(step, SaveAnswer::Committed { kept: self.kept.clone() });
            }
        }
        self.refuse_hopeless();
    }

    /// The step of the next attempt. A rank that ends after another one has announced a save adds its last files to
    /// it, but a resume prefers a complete checkpoint to such a doubtful one.
    fn newest_complete(&self) -> Option<u64> {
        self.kept
            .iter()
            .rfind(|checkpoint| checkpoint.grade.doubt.is_none())
            .map(|checkpoint| checkpoint.step)
    }

    fn ended(&mut self, rank: usize) {
        self.ranks[rank].has_ended = true;
        self.refuse_hopeless();
    }

    /// Refuses steps that another rank has passed, or has ended without.
    fn refuse_hopeless(&self) {
        for rank in &self.ranks {
            let Some(step) = rank.offer.as_ref().map(|offer| offer.step) else { continue };
            let lacks = |other: &Rank| {
                let theirs = other.offer.as_ref().map(|offer| offer.step);
                theirs > Some(step) || (other.has_ended && theirs != Some(step))
            };
            if self.ranks.iter().any(lacks) {
                rank.answer(step, SaveAnswer::Refused(format!("step {step} is incomplete")));
            }
        }
    }
}

impl Rank {
    fn answer(&self, step: u64, verdict: SaveAnswer) {
        if let Some(savers) = self.savers.upgrade() {
            savers.answer(TOKEN, step, 0, verdict);
        }
    }
}

/// Saves a step of a rank under this name, where `*` is the step.
fn save(top: &Path, rank: usize, name: &str, step: u64) {
    let path = top.join(format!("rank-{rank}/ckpt")).join(name.replace('*', &step.to_string()));
    fs::create_dir_all(&path).unwrap();
    fs::write(path.join("model"), format!("{rank} {step}")).unwrap();
}

/// The workers of a gang whose ranks have saved these steps.
fn start(top: &Path, name: &str, saved: &[&[u64]], settle_ms: u64) -> (Arc<Mutex<Gang>>, Vec<Arc<Savers>>) {
    let store = Store::open(&format!("file://{}/store", top.display())).unwrap();
    let gang: Arc<Mutex<Gang>> = Arc::default();
    let mut workers = Vec::new();
    for (rank, steps) in saved.iter().enumerate() {
        let root = top.join(format!("rank-{rank}"));
        let dir = root.join("ckpt");
        fs::create_dir_all(&dir).unwrap();
        steps.iter().for_each(|step| save(top, rank, name, *step));
        fs::write(root.join("hostfile"), "").unwrap();
        let leader = gang.clone();
        let tell = move |_, report| {
            if let Report::Saved(saved) = report {
                leader.lock().stored(rank, saved);
            }
        };
        let savers = Arc::new(Savers::new(store.clone(), root.join("tasks.sock"), Box::new(tell)));
        let spec = CheckpointSpec { watch: Some(name.into()), settle_ms, ..CheckpointSpec::default() };
        let (at, number) = (IndexRef::new(JobId(42), TaskNo(1), 0), u32::try_from(rank).unwrap());
        savers
            .add(Whose {
                at,
                attempt: 1,
                token: TOKEN,
                rank: number,
                spec,
                resumed: None,
                highest_kept: None,
                root,
                dir,
                processes: muster_host::attempt_processes::AttemptProcesses::of(std::process::id()),
                outlasts_deadline: false,
                packing: muster_model::artifacts::pack::Packing::Packs,
                results: None,
            })
            .watch();
        gang.lock().ranks.push(Rank { savers: Arc::downgrade(&savers), offer: None, has_ended: false });
        workers.push(savers);
    }
    (gang, workers)
}

/// Ends a gang whose ranks have saved these steps under this name, where `*` is the step. Returns
/// the step of the next attempt.
async fn resumed_after(name: &str, saved: &[&[u64]]) -> Option<u64> {
    let top = tempfile::tempdir().unwrap();
    let (gang, workers) = start(top.path(), name, saved, CheckpointSpec::default().settle_ms);
    let mut ends = JoinSet::new();
    for (rank, savers) in workers.iter().enumerate() {
        let (saver, leader) = (savers.get(TOKEN).unwrap(), gang.clone());
        ends.spawn(async move {
            saver.finish(exit(Manner::Finished)).await;
            leader.lock().ended(rank);
        });
    }
    while let Some(end) = ends.join_next().await {
        end.unwrap();
    }
    gang.lock().newest_complete()
}

#[tokio::test]
async fn gang_resumes_from_the_newest_step_that_all_ranks_have_saved() {
    let cases: [(&[&[u64]], Option<u64>); 9] = [
        (&[&[30, 60, 73], &[30, 60, 80]], Some(60)),
        (&[&[30, 60], &[30, 60]], Some(60)),
        (&[&[73, 80], &[60, 73]], Some(73)),
        (&[&[10, 20, 30, 50], &[20, 30, 40], &[10, 30, 40, 50]], Some(30)),
        // A rank that keeps only its newest step.
        (&[&[30, 60, 80], &[80]], Some(80)),
        (&[&[30, 60, 80], &[73]], None),
        (&[&[30], &[60]], None),
        // A rank that has saved nothing, or whose worker is lost.
        (&[&[30, 60], &[]], None),
        (&[&[30, 60], &[30, 60], &[]], None),
    ];
    for (saved, step) in cases {
        let resumed =
            tokio::time::timeout(Duration::from_secs(60), resumed_after("checkpoint-*", saved)).await;
        assert_eq!(resumed, Ok(step), "{saved:?}");
    }
}

/// Saves a file of a rank that was last changed so many seconds ago.
fn save_before(top: &Path, rank: usize, name: &str, seconds: u64) {
    let path = top.join(format!("rank-{rank}/ckpt")).join(name);
    fs::write(&path, name).unwrap();
    let saved = SystemTime::now() - Duration::from_secs(seconds);
    fs::File::options().write(true).open(&path).unwrap().set_modified(saved).unwrap();
}

#[tokio::test]
async fn gang_rank_that_has_failed_leaves_its_part_and_does_not_wait_for_the_others() {
    let top = tempfile::tempdir().unwrap();
    let (gang, workers) = start(top.path(), "epoch-*.pkl", &[&[], &[]], 2_000);
    save_before(top.path(), 0, "epoch-1.pkl", 10);
    let saver = workers[0].get(TOKEN).unwrap();
    assert!(saver.finish(Exit { has_failed: true, ..exit(Manner::Killed) }).await.is_in_time);
    let gang = gang.lock();
    assert_eq!(gang.ranks[0].offer.as_ref().map(|offer| offer.step), Some(1));
    assert!(gang.kept.is_empty());
}

#[tokio::test]
async fn gang_keeps_the_save_of_a_failed_rank_and_doubts_it_if_another_rank_lacks_it() {
    for is_lacking in [true, false] {
        let top = tempfile::tempdir().unwrap();
        let (gang, workers) = start(top.path(), "epoch-*", &[&[10], &[10]], 100);
        crate::checkpoint_test::until("step 10", || !gang.lock().kept.is_empty()).await;
        for rank in [1, 0] {
            if rank == 1 || !is_lacking {
                save(top.path(), rank, "epoch-*", 20);
            }
            let saver = workers[rank].get(TOKEN).unwrap();
            assert!(saver.finish(Exit { has_failed: true, ..exit(Manner::Stopped) }).await.is_in_time);
            gang.lock().ended(rank);
        }
        let newest = gang.lock().kept.pop().unwrap();
        assert_eq!((newest.step, newest.grade.doubt.is_some()), (20, is_lacking));
    }
}

/// The leases ended while the coordinators were away, so no rank was asked to stop.
#[tokio::test]
async fn gang_commits_the_steps_that_it_saved_during_an_outage_of_the_coordinators() {
    let top = tempfile::tempdir().unwrap();
    let (gang, workers) = start(top.path(), "epoch-*.pkl", &[&[], &[]], 2_000);
    for (rank, last) in [(0, 8_u64), (1, 7)] {
        for epoch in 1..=last {
            save_before(top.path(), rank, &format!("epoch-{epoch}.pkl"), (9 - epoch) * 7);
        }
    }
    let end = async |rank: usize| {
        let saver = workers[rank].get(TOKEN).unwrap();
        let ending = saver.finish(exit(Manner::Stopped)).await;
        assert!(ending.is_in_time);
        gang.lock().ended(rank);
        ending.why_not_committed(None)
    };
    let (first, second) = tokio::join!(end(0), end(1));
    let gang = gang.lock();
    assert_eq!(gang.newest_complete(), Some(7), "{first:?} {second:?}");
    if gang.kept.iter().all(|checkpoint| checkpoint.step < 8) {
        let why = first.unwrap();
        assert!(why.starts_with("epoch-8.pkl was not committed: step 8 is incomplete"), "{why}");
    }
    // Rank 1 knows of step 8 only if that was committed before its end.
    assert!(second.as_ref().is_none_or(|why| why.starts_with("checkpoint 8 is doubtful")), "{second:?}");
}

#[tokio::test]
async fn gang_never_combines_saves_without_a_step_in_their_names() {
    // One rank is slower, so the watches have seen different saves.
    let saves: [[&[u64]; 2]; 2] = [[&[40], &[120]], [&[40], &[40]]];
    for name in ["state", "shard-1"] {
        for saved in saves {
            assert_eq!(resumed_after(name, &saved).await, None, "{name} {saved:?}");
        }
    }
}

#[tokio::test]
async fn gang_rank_that_is_not_saving_waits_for_the_save_of_another_one() {
    let top = tempfile::tempdir().unwrap();
    let (gang, workers) = start(top.path(), "epoch-*", &[&[10], &[]], 100);
    let has_stopped = AtomicBool::new(false);
    let end = Instant::now() + Duration::from_secs(60);
    let stopped = async |rank: usize| {
        workers[rank].get(TOKEN).unwrap().await_save(stop(true)).await;
        has_stopped.store(true, Ordering::Relaxed);
    };
    // The second rank begins its save when the first one has stored its part.
    let program = async {
        while gang.lock().ranks[0].offer.is_none() {
            tokio::task::yield_now().await;
        }
        assert!(!has_stopped.load(Ordering::Relaxed), "a rank was stopped before its save");
        save(top.path(), 1, "epoch-*", 10);
    };
    tokio::join!(stopped(0), stopped(1), program);
    assert!(Instant::now() < end, "the stop waits only for one checkpoint");
    assert_eq!(gang.lock().kept.last().map(|newest| newest.step), Some(10));
}
