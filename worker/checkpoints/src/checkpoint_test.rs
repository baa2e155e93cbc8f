//! Tests of commits from a task's directory through a real directory store into a small log, and of
//! downloads. Commits are interrupted, damaged and requested in any order.

use crate::fetch::fetch_within;
use crate::manifest::Of;
use crate::protocol::{Answer, Commit, Request};
use crate::saver::Whose;
use crate::{Exit, Manner, Report, Saver, Savers, StopWait, socket};
use muster_blobs::{STORE_PATIENCE, Store};
use muster_host::clock::boot_ms;
use muster_model::artifacts::pack::Packing;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::{Checkpoint, SaveAnswer, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_saving::Failure;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

pub(crate) const TOKEN: Token = Token(17);

/// The log's checkpoints of the index.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) kept: Vec<Checkpoint>,
    /// The log sends no verdicts.
    pub(crate) is_silent: bool,
    /// The next verdict is that other ranks are missing.
    waits: bool,
    told: Vec<Saved>,
}

impl Log {
    fn take(&mut self, token: Token, saved: Saved) -> Option<SaveAnswer> {
        self.told.push(saved.clone());
        let Saved { step, part, grade, .. } = saved;
        let newest = self.kept.last();
        if newest.is_none_or(|n| (n.token, n.step, n.parts[0]) != (token, step, part)) {
            if part.revision > 0 {
                self.kept.pop_if(|newest| newest.step == step);
            } else if newest.is_some_and(|newest| newest.step >= step) {
                return Some(SaveAnswer::Refused(format!("step {step} is not new")));
            }
            let parts = vec![part];
            self.kept.push(Checkpoint {
                step,
                token,
                attempt: 2,
                parts,
                took_ms: 1,
                grade,
                ..Checkpoint::default()
            });
            let drop = self.kept.len().saturating_sub(2);
            self.kept.drain(..drop);
        }
        (!self.is_silent).then(|| SaveAnswer::Committed { kept: self.kept.clone() })
    }
}

/// A worker with one attempt. Its directories survive its agent.
pub(crate) struct Rig {
    pub(crate) top: Arc<tempfile::TempDir>,
    store: Store,
    pub(crate) log: Arc<Mutex<Log>>,
    pub(crate) savers: Arc<Savers>,
    pub(crate) saver: Arc<Saver>,
}

fn at() -> IndexRef {
    IndexRef::new(JobId(42), TaskNo(1), 3)
}

pub(crate) fn commit(path: &str, step: u64) -> Commit {
    Commit { path: path.into(), step, single: false, timeout: None }
}

/// The end of a program, now.
pub(crate) fn exit(manner: Manner) -> Exit {
    let wall_ms = crate::snapshot::scan::now_ms();
    Exit { manner, wall_ms, is_success: false, has_failed: false, patience_ms: 60_000 }
}

/// A stop that can wait for a minute.
pub(crate) fn stop(is_fatal: bool) -> StopWait {
    let until = boot_ms() + 60_000;
    StopWait { until, latest: until, is_fatal }
}

impl Saver {
    async fn commit_step(&self, commit: Commit) -> Result<u64, Failure> {
        self.commit(commit).await.map(|committed| committed.step)
    }
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::watching("checkpoint-*")
    }

    /// A worker that watches this pattern.
    pub(crate) fn watching(pattern: &str) -> Self {
        let top = Arc::new(tempfile::tempdir().unwrap());
        fs::create_dir(top.path().join("ckpt")).unwrap();
        Self::agent_of(pattern, top, Arc::default(), TOKEN, None)
    }

    /// Starts an agent in the directories of an earlier one.
    fn agent(top: Arc<tempfile::TempDir>, log: Arc<Mutex<Log>>, token: Token, resumed: Option<u64>) -> Self {
        Self::agent_of("checkpoint-*", top, log, token, resumed)
    }

    /// The same with another pattern.
    pub(crate) fn agent_of(
        pattern: &str,
        top: Arc<tempfile::TempDir>,
        log: Arc<Mutex<Log>>,
        token: Token,
        resumed: Option<u64>,
    ) -> Self {
        let spec = CheckpointSpec { watch: Some(pattern.into()), ..CheckpointSpec::default() };
        Self::with(spec, top, log, token, resumed)
    }

    /// The same with all settings.
    pub(crate) fn with(
        spec: CheckpointSpec,
        top: Arc<tempfile::TempDir>,
        log: Arc<Mutex<Log>>,
        token: Token,
        resumed: Option<u64>,
    ) -> Self {
        Self::with_packing(Packing::Packs, spec, top, log, token, resumed)
    }

    /// A worker of a cluster whose upgrade is not finished.
    pub(crate) fn without_packs() -> Self {
        let top = Arc::new(tempfile::tempdir().unwrap());
        fs::create_dir(top.path().join("ckpt")).unwrap();
        Self::with_packing(Packing::Single, CheckpointSpec::default(), top, Arc::default(), TOKEN, None)
    }

    fn with_packing(
        packing: Packing,
        spec: CheckpointSpec,
        top: Arc<tempfile::TempDir>,
        log: Arc<Mutex<Log>>,
        token: Token,
        resumed: Option<u64>,
    ) -> Self {
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let all: Arc<OnceLock<Weak<Savers>>> = Arc::default();
        let (answers, decides) = (all.clone(), log.clone());
        let tell = move |token, report| {
            let Report::Saved(saved) = report else { return };
            let step = saved.step;
            let revision = saved.part.revision;
            let Some(savers) = answers.get().and_then(Weak::upgrade) else { return };
            let mut log = decides.lock();
            if std::mem::take(&mut log.waits) {
                savers.answer(token, step, revision, SaveAnswer::Waits);
            }
            if let Some(verdict) = log.take(token, saved) {
                savers.answer(token, step, revision, verdict);
            }
        };
        let savers = Arc::new(Savers::new(store.clone(), top.path().join("tasks.sock"), Box::new(tell)));
        all.set(Arc::downgrade(&savers)).unwrap();
        let (root, dir) = (top.path().to_owned(), top.path().join("ckpt"));
        let saver = savers.add(Whose {
            at: at(),
            attempt: 2,
            token,
            rank: 0,
            spec,
            resumed,
            highest_kept: resumed,
            root,
            dir,
            processes: muster_host::attempt_processes::AttemptProcesses::of(std::process::id()),
            outlasts_deadline: false,
            packing,
            results: None,
        });
        Self { top, store, log, savers, saver }
    }

    /// The next attempt, which has resumed from the newest checkpoint.
    pub(crate) async fn resumed(&self) -> Self {
        fs::write(self.top.path().join("sent"), "").unwrap();
        let newest = self.log.lock().kept.last().cloned().unwrap();
        let next = Self::agent(self.top.clone(), self.log.clone(), Token(99), Some(newest.step));
        let order = muster_model::workers::instruction::ResumeOrder {
            step: newest.step,
            token: newest.token,
            rank: 0,
            part: newest.parts[0],
            parts: Vec::new(),
            origin: None,
            doubt: None,
            totals: None,
            origin_index: None,
        };
        next.savers.fetch(Token(99), at(), &order, &self.top.path().join("resume")).await.unwrap();
        next
    }

    fn restarted(&self) -> Self {
        Self::agent(self.top.clone(), self.log.clone(), TOKEN, None)
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = self.top.path().join("ckpt").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    async fn code(&self, ask: Commit) -> &'static str {
        self.saver.commit_step(ask).await.map_or_else(|error| error.code, |_| "done")
    }

    /// The step and the files with which an attempt would start now.
    pub(crate) async fn resume(&self) -> Result<(u64, BTreeMap<String, String>), Outcome> {
        self.resume_within(Duration::ZERO).await
    }

    async fn resume_within(&self, patience: Duration) -> Result<(u64, BTreeMap<String, String>), Outcome> {
        let kept = self.log.lock().kept.clone();
        let newest = kept.iter().max_by_key(|it| it.grade.doubt.is_none()).unwrap();
        let of = Of {
            at: at(),
            token: newest.token,
            rank: 0,
            step: newest.step,
            revision: newest.parts[0].revision,
        };
        let to = self.top.path().join("resume");
        fetch_within(patience, &self.store, of, &newest.parts[0], &to).await?;
        Ok((newest.step, read(&to)))
    }

    /// The objects in the store, without those that are being written.
    pub(crate) fn objects(&self) -> Vec<PathBuf> {
        let walk = walkdir::WalkDir::new(self.top.path().join("store/checkpoints")).sort_by_file_name();
        let files = walk.into_iter().flatten().filter(|entry| entry.file_type().is_file());
        files.map(walkdir::DirEntry::into_path).collect()
    }
}

/// Paths with the content of files, the targets of links and the modes of directories.
pub(crate) fn read(top: &Path) -> BTreeMap<String, String> {
    let walk = walkdir::WalkDir::new(top).min_depth(1).into_iter().map(Result::unwrap);
    walk.map(|entry| {
        let kind = entry.file_type();
        let what = if kind.is_dir() {
            format!("{:o}", entry.metadata().unwrap().permissions().mode() & 0o777)
        } else if kind.is_symlink() {
            format!("-> {}", fs::read_link(entry.path()).unwrap().display())
        } else {
            fs::read_to_string(entry.path()).unwrap()
        };
        (entry.path().strip_prefix(top).unwrap().display().to_string(), what)
    })
    .collect()
}

/// Waits until a condition holds. The collection of old objects runs in parallel to the commits.
pub(crate) async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    for _ in 0..1_000 {
        if is_so() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{what} did not happen");
}

#[tokio::test]
async fn checkpoint_round_trips_and_unchanged_files_are_sent_once() {
    let rig = Rig::new();
    rig.write("s/frozen", "the same for ever");
    rig.write("s/sub/weights", "one");
    fs::create_dir(rig.top.path().join("ckpt/s/empty")).unwrap();
    symlink("sub/weights", rig.top.path().join("ckpt/s/latest")).unwrap();
    fs::set_permissions(rig.top.path().join("ckpt/s/frozen"), fs::Permissions::from_mode(0o640)).unwrap();
    assert_eq!(rig.saver.commit_step(commit("s", 10)).await.unwrap(), 10);
    let expected = read(&rig.top.path().join("ckpt/s"));
    assert_eq!(rig.resume().await.unwrap(), (10, expected));
    let mode = fs::metadata(rig.top.path().join("resume/frozen")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
    for path in ["frozen", "sub/weights", "sub", "empty"] {
        let time = |top: &str| fs::metadata(rig.top.path().join(top).join(path)).unwrap().modified().unwrap();
        assert_eq!(time("resume"), time("ckpt/s"), "{path}");
    }
    assert_eq!(rig.objects().len(), 2, "a pack and a manifest");

    // A new directory in which one file is unchanged.
    rig.write("t/frozen", "the same for ever");
    rig.write("t/sub/weights", "two");
    rig.saver.commit_step(commit("t", 20)).await.unwrap();
    assert_eq!(rig.objects().len(), 4, "{:?}", rig.objects());
    assert_eq!(rig.resume().await.unwrap().1["sub/weights"], "two");
    rig.write("t/sub/weights", "six");
    rig.saver.commit_step(commit("t", 30)).await.unwrap();
    // Two checkpoints are kept, and with them the frozen file of the first one.
    until("the collection", || rig.objects().len() == 5).await;
    assert_eq!(rig.resume().await.unwrap().1["frozen"], "the same for ever");

    // The next attempt knows the checkpoint from which it resumed.
    let next = rig.resumed().await;
    assert_eq!(next.code(commit("t", 30)).await, "STEP_BACK");
    let before = next.objects().len();
    next.saver.commit_step(commit("t", 31)).await.unwrap();
    until("the collection", || next.objects().len() == before - 1).await;
    assert_eq!(next.resume().await.unwrap().0, 31);
    // A single file, then an empty directory.
    next.saver.commit_step(commit("t/frozen", 32)).await.unwrap();
    assert_eq!(
        next.resume().await.unwrap().1,
        BTreeMap::from([("frozen".into(), "the same for ever".into())])
    );
    next.saver.commit_step(commit("s/empty", 33)).await.unwrap();
    assert_eq!(next.resume().await.unwrap().1, BTreeMap::new());
    until("the collection", || next.objects().len() == 3).await;
}

#[tokio::test]
async fn checkpoint_of_many_small_files_and_a_large_one_is_verified() {
    let rig = Rig::new();
    for n in 0..300 {
        rig.write(&format!("s/{n}"), &n.to_string());
    }
    let large = "x".repeat(2 << 20);
    rig.write("s/large", &large);
    rig.saver.commit_step(commit("s", 1)).await.unwrap();
    let objects = rig.objects().len();
    assert!(objects < 10, "{objects}");
    rig.write("s/7", "new");
    rig.saver.commit_step(commit("s", 2)).await.unwrap();
    assert_eq!(rig.objects().len(), objects + 2, "one file and one manifest are new");
    assert!(rig.resume().await.unwrap() == (2, read(&rig.top.path().join("ckpt/s"))));
    // The large file keeps its hash in the next checkpoint, and the small ones have none.
    let manifest = rig.objects().into_iter().find(|object| object.ends_with("2/rank-0.json")).unwrap();
    assert_eq!(fs::read_to_string(manifest).unwrap().matches("blake3").count(), 1);
    let object = rig.objects().into_iter().find(|object| fs::metadata(object).unwrap().len() == 2 << 20);
    fs::write(object.unwrap(), large.replacen('x', "y", 1)).unwrap();
    let resumed = rig.resume().await.map(drop);
    assert!(matches!(&resumed, Err(Outcome::BadCheckpoint { reason, .. }) if reason.contains("BLAKE3")));
}

#[tokio::test]
async fn large_file_has_only_blake3() {
    let rig = Rig::new();
    rig.write("s/small", "1");
    rig.write("s/large", &"2".repeat(300_000));
    rig.saver.commit_step(commit("s", 5)).await.unwrap();
    let manifest = rig.objects().into_iter().find(|object| object.ends_with("5/rank-0.json")).unwrap();
    let text = fs::read_to_string(manifest).unwrap();
    assert_eq!(["sha256", "blake3"].map(|hash| text.matches(hash).count()), [1, 1], "{text}");
    assert!(rig.resume().await.unwrap() == (5, read(&rig.top.path().join("ckpt/s"))));
}

#[tokio::test]
async fn checkpoint_steps_only_increase_and_never_change_content() {
    let rig = Rig::new();
    rig.write("s/a", "one");
    rig.saver.commit_step(commit("s", 5)).await.unwrap();
    assert_eq!(rig.code(commit("s", 4)).await, "STEP_BACK");
    assert_eq!(rig.saver.commit_step(commit("s", 5)).await.unwrap(), 5, "the same once more");
    assert_eq!(rig.restarted().saver.commit_step(commit("s", 5)).await.unwrap(), 5, "and by the next agent");
    assert_eq!(rig.restarted().code(commit("s", 3)).await, "STEP_BACK");
    rig.write("s/a", "two");
    assert_eq!(rig.code(commit("s", 5)).await, "STEP_TAKEN");
    assert_eq!(rig.restarted().code(commit("s", 5)).await, "STEP_TAKEN");
    assert_eq!(rig.resume().await.unwrap().1["a"], "one");
    assert_eq!(rig.code(commit("s", 6)).await, "done");
    // The end of the attempt ends its commits.
    rig.savers.remove(TOKEN);
    assert_eq!(rig.code(commit("s", 7)).await, "OVER");
}

#[tokio::test]
async fn commit_after_a_missing_verdict_reuses_only_safe_files() {
    let rig = Rig::new();
    rig.write("s/a", "one");
    rig.write("s/b", "two");
    rig.saver.commit_step(commit("s", 1)).await.unwrap();
    rig.log.lock().is_silent = true;
    rig.write("s/a", "new");
    let soon = Commit { timeout: Some(1), ..commit("s", 2) };
    let late = rig.saver.commit_step(soon).await.unwrap_err();
    assert_eq!(
        late.to_string(),
        "the checkpoint was not committed within 1 s: the coordinators have not answered yet"
    );
    // Step 2 may be the newest kept one. Step 3 therefore reuses only `b`, which both earlier steps
    // name.
    rig.log.lock().is_silent = false;
    rig.log.lock().waits = true;
    let before = rig.objects().len();
    rig.saver.commit_step(commit("s", 3)).await.unwrap();
    until("the collection", || rig.objects().len() == before + 1).await;
    assert_eq!(rig.log.lock().told.iter().map(|saved| saved.step).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(rig.resume().await.unwrap().0, 3);
}

/// Interrupts the agent after more and more turns of its runtime in a commit. An upload in progress may complete
/// or not.
#[test]
fn commit_interrupted_anywhere_keeps_the_previous_checkpoint() {
    let run = |work: &mut dyn FnMut(&tokio::runtime::Runtime)| {
        // The runtime is dropped with all its tasks.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        work(&runtime);
    };
    for round in 0..5 {
        let mut cut = 0;
        loop {
            let rig = Rig::new();
            rig.write("s/frozen", "the same");
            for n in 0..4 {
                rig.write(&format!("s/{n}"), "one");
            }
            run(&mut |runtime| {
                assert_eq!(runtime.block_on(rig.saver.commit_step(commit("s", 1))).unwrap(), 1)
            });
            for n in 0..4 {
                rig.write(&format!("s/{n}"), &format!("two {round}"));
            }
            let mut is_over = false;
            run(&mut |runtime| {
                runtime.block_on(async {
                    let agent = rig.restarted();
                    let turns = async {
                        for _ in 0..cut {
                            tokio::task::yield_now().await;
                        }
                    };
                    tokio::select! {
                        biased;
                        done = agent.saver.commit_step(commit("s", 2)) => is_over = done.unwrap() == 2,
                        () = turns => {}
                    }
                });
            });
            // An attempt can resume from the checkpoint in the log, whatever the store contains.
            run(&mut |runtime| {
                runtime.block_on(async {
                    let (step, files) = rig.resume().await.unwrap();
                    assert!(step == 2 || !is_over);
                    assert_eq!(files["3"], if step == 2 { format!("two {round}") } else { "one".into() });
                    let agent = rig.restarted();
                    assert_eq!(agent.saver.commit_step(commit("s", 2)).await.unwrap(), 2, "cut at {cut}");
                    let (step, files) = agent.resume().await.unwrap();
                    assert_eq!((step, files.len()), (2, 5));
                    assert_eq!(files["0"], format!("two {round}"));
                    agent.saver.commit_step(commit("s/frozen", 3)).await.unwrap();
                    agent.saver.commit_step(commit("s/frozen", 4)).await.unwrap();
                    until("the collection", || agent.objects().len() == 3).await;
                });
            });
            if is_over {
                break;
            }
            cut += 1 + cut / 4;
        }
        // The number of turns depends on the scheduling of the threads that read files.
        assert!(cut > 3, "{cut}");
    }
}

#[tokio::test]
async fn checkpoint_with_damaged_or_missing_objects_is_rejected() {
    let rig = Rig::without_packs();
    rig.write("s/a", "0123456789");
    rig.write("s/b", "");
    rig.write("s/c", "another file");
    rig.saver.commit_step(commit("s", 10)).await.unwrap();
    let is_bad = async |what: String| match rig.resume().await {
        Err(Outcome::BadCheckpoint { step: 10, .. }) => {}
        other => panic!("{what}: {other:?}"),
    };
    for object in rig.objects() {
        let bytes = fs::read(&object).unwrap();
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1 << (at % 8);
            fs::write(&object, bad).unwrap();
            is_bad(format!("byte {at} of {}", object.display())).await;
        }
        fs::write(&object, [&bytes[..], b"x"].concat()).unwrap();
        is_bad("a byte too many".into()).await;
        if let Some((_, less)) = bytes.split_last() {
            fs::write(&object, less).unwrap();
            is_bad("a byte too few".into()).await;
        }
        fs::remove_file(&object).unwrap();
        is_bad(format!("{} is gone", object.display())).await;
        fs::write(&object, bytes).unwrap();
    }
    assert_eq!(rig.resume().await.unwrap().1.len(), 3);
    // A manifest that was committed for another index, token, rank or step.
    let newest = rig.log.lock().kept[0].clone();
    let to = rig.top.path().join("resume");
    let of = Of { at: at(), token: newest.token, rank: 0, step: 10, revision: 0 };
    let other = IndexRef { index: 4, ..at() };
    for of in
        [Of { at: other, ..of }, Of { token: Token(18), ..of }, Of { rank: 1, ..of }, Of { step: 11, ..of }]
    {
        let key = rig.top.path().join("store").join(of.manifest_key());
        fs::create_dir_all(key.parent().unwrap()).unwrap();
        fs::copy(rig.objects().into_iter().find(|o| o.ends_with("17/10/rank-0.json")).unwrap(), &key)
            .unwrap();
        let fetched = fetch_within(Duration::ZERO, &rig.store, of, &newest.parts[0], &to).await;
        assert!(
            matches!(&fetched, Err(Outcome::BadCheckpoint { reason, .. }) if reason.contains("belongs to")),
            "{fetched:?}"
        );
        fs::remove_file(key).unwrap();
    }
}

#[tokio::test]
async fn resume_waits_for_a_store_that_is_away_for_minutes() {
    let rig = Rig::new();
    rig.write("s/a", "one");
    rig.saver.commit_step(commit("s", 1)).await.unwrap();
    let (there, away) = (rig.top.path().join("store"), rig.top.path().join("away"));
    fs::rename(&there, &away).unwrap();
    fs::write(&there, "no directory").unwrap();
    tokio::time::pause();
    let returns = async {
        tokio::time::sleep(STORE_PATIENCE / 2).await;
        fs::remove_file(&there).unwrap();
        fs::rename(&away, &there).unwrap();
    };
    let (resumed, ()) = tokio::join!(rig.resume_within(STORE_PATIENCE), returns);
    assert_eq!(resumed.unwrap().0, 1);
}

#[tokio::test]
async fn commit_waits_for_an_unreachable_store() {
    let rig = Rig::new();
    rig.write("s/a", "one");
    rig.saver.commit_step(commit("s", 1)).await.unwrap();
    let (there, away) = (rig.top.path().join("store"), rig.top.path().join("away"));
    fs::rename(&there, &away).unwrap();
    fs::write(&there, "no directory").unwrap();
    let soon = rig.saver.commit_step(Commit { timeout: Some(1), ..commit("s", 2) }).await.unwrap_err();
    assert_eq!(soon.code, "TIMEOUT");
    assert!(
        soon.to_string()
            .starts_with("the checkpoint was not committed within 1 s: the checkpoint was not stored"),
        "{soon}"
    );
    let resumed = rig.resume().await;
    assert!(
        matches!(&resumed, Err(Outcome::Launch(why)) if why.kind == CauseKind::StoreSilent),
        "{resumed:?}"
    );
    let saver = rig.saver.clone();
    let began = std::time::Instant::now();
    let waiting = tokio::spawn(async move { saver.commit_step(commit("s", 3)).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!waiting.is_finished());
    fs::remove_file(&there).unwrap();
    fs::rename(&away, &there).unwrap();
    assert_eq!(waiting.await.unwrap().unwrap(), 3);
    assert_eq!(rig.resume().await.unwrap().0, 3);
    // An eviction skips a save that takes too long. The outage, with at least one pause of 200 ms,
    // is not a part of the save.
    let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap();
    let took_ms: Vec<u64> = rig.log.lock().told.iter().map(|saved| saved.took_ms).collect();
    assert!(took_ms[1] <= took_ms[0].max(waited_ms - 200), "{took_ms:?} of {waited_ms} ms");
}

#[tokio::test]
async fn attempt_end_waits_for_commits_and_complete_directories() {
    let rig = Rig::new();
    rig.write("checkpoint-500/a", "one");
    rig.saver.watch();
    // The directory has not settled and the task was killed, so it may be incomplete.
    assert!(rig.saver.is_busy());
    rig.saver.finish(exit(Manner::Killed)).await;
    assert!(rig.log.lock().kept[0].grade.doubt.is_some() && !rig.saver.is_busy());

    let rig = Rig::new();
    rig.saver.watch();
    rig.write("checkpoint-60/a", "old");
    rig.write("checkpoint-500/a", "one");
    // The target is removed with the attempt.
    rig.write("shared/w.pt", "weights");
    symlink("../shared/w.pt", rig.top.path().join("ckpt/checkpoint-500/w.pt")).unwrap();
    rig.saver.finish(exit(Manner::Finished)).await;
    let files = [("a", "one"), ("w.pt", "weights")].map(|(name, text)| (name.to_owned(), text.to_owned()));
    assert_eq!(rig.resume().await.unwrap(), (500, BTreeMap::from(files)));

    let rig = Rig::new();
    rig.write("s/a", "one");
    rig.log.lock().is_silent = true;
    let saver = rig.saver.clone();
    let asked = tokio::spawn(async move { saver.commit_step(commit("s", 7)).await });
    until("the commit at the log", || !rig.log.lock().told.is_empty()).await;
    assert!(rig.saver.is_busy());
    let kept = rig.log.lock().kept.clone();
    let answer = async { rig.saver.answer(7, 0, SaveAnswer::Committed { kept }) };
    // The verdict arrives while `finish` is waiting.
    tokio::join!(biased; rig.saver.finish(exit(Manner::Killed)), answer);
    assert_eq!((asked.await.unwrap().unwrap(), rig.log.lock().kept.len()), (7, 1));
}

#[tokio::test]
async fn task_socket_answers_valid_and_invalid_requests() {
    let rig = Rig::new();
    rig.write("s/a", "one");
    let listener = socket::listen(rig.savers.socket()).unwrap();
    tokio::spawn(socket::serve(listener, rig.savers.clone(), std::sync::Arc::new(|_, _| {})));
    let ask = async |lines: &[u8]| {
        let mut stream = tokio::net::UnixStream::connect(rig.savers.socket()).await.unwrap();
        // The server may close the connection before it has read everything.
        let _ = stream.write_all(lines).await;
        let _ = stream.shutdown().await;
        let mut answers = Vec::new();
        let mut read = BufReader::new(stream).lines();
        while let Ok(Some(line)) = read.next_line().await {
            answers.push(serde_json::from_str::<Answer>(&line).unwrap());
        }
        answers
    };
    let request =
        |token, path: &str, step| serde_json::to_vec(&Request { token, commit: commit(path, step) }).unwrap();
    let codes = |answers: Vec<Answer>| {
        let code = |answer| match answer {
            Answer::Done { step, .. } => format!("step {step}"),
            Answer::Failed { error } => error.code,
        };
        answers.into_iter().map(code).collect::<Vec<_>>()
    };
    let several = [request(17, "s", 1), request(17, "s", 1), request(17, "gone", 2), request(18, "s", 3)];
    assert_eq!(
        codes(ask(&[several.join(&b'\n'), b"\n".to_vec()].concat()).await),
        ["step 1", "step 1", "NOT_FOUND", "NO_ATTEMPT"]
    );
    for (line, answers) in [
        (&b""[..], vec![]),
        (b"\n\n", vec!["BAD_REQUEST", "BAD_REQUEST"]),
        (b"GET / HTTP/1.1\r\n", vec!["BAD_REQUEST"]),
        (b"\xff\x00\xfe\n", vec!["BAD_REQUEST"]),
        (b"{\"token\": 17", vec!["BAD_REQUEST"]),
    ] {
        assert_eq!(codes(ask(line).await), answers, "{line:?}");
    }
    let long = vec![b'x'; crate::protocol::LINE_MAX + 2];
    let answers = ask(&long).await;
    assert!(answers.is_empty() || codes(answers) == ["BAD_REQUEST"]);
    assert_eq!(codes(ask(&[request(17, &"y".repeat(4_000), 4), b"\n".to_vec()].concat()).await).len(), 1);
}

#[test]
fn task_socket_has_a_path_for_long_directories() {
    let top = tempfile::tempdir().unwrap();
    assert_eq!(socket::place(top.path()).unwrap(), top.path().join("tasks.sock"));
    let deep = top.path().join("x".repeat(120));
    let place = socket::place(&deep).unwrap();
    assert!(place.as_os_str().len() <= 107 && place.ends_with("tasks.sock"), "{place:?}");
    assert_eq!(socket::place(&deep).unwrap(), place, "the next agent finds it");
    fs::remove_dir(place.parent().unwrap()).unwrap();
}
