//! Tests of the way of results from one attempt to the next, with real directories and a directory as the store.

use super::manifest::{Document, RankKeys, ResultsManifest};
use super::{
    Captured, Recipient, ResultPlaces, ResultsCapturer, ResultsSnapshot, ResultsUploader, lost_results,
    store_list,
};
use crate::snapshot::PauseGate;
use crate::{CommitError, Manner, Whose};
use muster_blobs::Store;
use muster_grading::End;
use muster_host::attempt_processes::AttemptProcesses;
use muster_host::file_clock::changed_at;
use muster_host::task_paths::PLACED;
use muster_model::artifacts::file_key::FileKey;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::flaw::Flaw;
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::results::{RankResults, RankResultsOrder, ResultsId, StoredResults};
use muster_saving::results::CaptureOrder;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

const AT: IndexRef = IndexRef { job: JobId(7), task: TaskNo(0), index: 0 };
const KEYS: RankKeys = RankKeys { at: AT, rank: 0 };
const PATIENCE: Duration = Duration::from_secs(60);

/// A task with its workdir and its declared outputs.
struct Task {
    top: tempfile::TempDir,
    store: Store,
    shipped: Vec<&'static str>,
    places: ResultPlaces,
}

struct Attempt {
    whose: Whose,
    store: Store,
    capturer: ResultsCapturer,
    uploader: ResultsUploader,
    serial: u64,
}

/// A Python program in the output directory. It is killed with the test.
struct Program(Child);

impl Task {
    fn new(shipped: &[&'static str], declared: &[&str]) -> Self {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let outputs: Vec<_> = declared.iter().map(|path| (String::new(), (*path).to_owned())).collect();
        Self { top, store, shipped: shipped.to_vec(), places: ResultPlaces::new(outputs.iter(), true) }
    }

    fn attempt(&self, number: u32, rank: u32) -> Attempt {
        let root = self.top.path().join(format!("attempt-{number}-{rank}"));
        for dir in ["out", "work", "scratch"] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        for path in &self.shipped {
            write(&root.join("work").join(path), "shipped");
        }
        muster_host::shipped_folders::ShippedFolders::record(&root).unwrap();
        let mark = || {
            write(&root.join(PLACED), "name");
            changed_at(&root.join(PLACED).metadata().unwrap())
        };
        let copied = mark();
        while mark() == copied {}
        self.places.record_shipped(&root).unwrap();
        let whose = Whose {
            at: AT,
            attempt: number,
            token: Token(number.into()),
            rank,
            spec: CheckpointSpec::default(),
            resumed: None,
            highest_kept: None,
            outlasts_deadline: false,
            packing: muster_model::artifacts::pack::Packing::Packs,
            dir: root.join("ckpt"),
            root,
            processes: AttemptProcesses::default(),
            results: Some(self.places.clone()),
        };
        Attempt::of(whose, &self.store)
    }

    /// Rank 0 of an attempt that gets the results of these ranks, and the line for its log.
    async fn resume(&self, number: u32, ranks: &[Option<RankResults>]) -> (Attempt, Option<String>) {
        let attempt = self.attempt(number, 0);
        let orders: Vec<_> =
            (0..).zip(ranks).map(|(rank, results)| RankResultsOrder { rank, results: *results }).collect();
        let recipient = Recipient { at: AT, rank: 0, attempt: number, root: attempt.whose.root.clone() };
        let fetched = recipient.fetch(&self.store, &orders).await.unwrap();
        let line = fetched.and_then(|fetched| fetched.place(None, None).unwrap());
        (attempt, line)
    }

    /// The key of a file of rank 0.
    async fn key(&self, id: ResultsId, path: &str) -> String {
        let bytes = self.store.get_at(&KEYS.document(id, Document::Manifest)).await.unwrap();
        let manifest = ResultsManifest::decode(&bytes, KEYS, id, None).unwrap();
        manifest.files[path].object.clone().unwrap().key
    }

    /// The keys of the objects of rank 0.
    async fn objects(&self) -> Vec<String> {
        let all = self.store.list(&KEYS.prefix()).await.unwrap();
        all.into_iter().map(|(key, _)| key).filter(|key| KEYS.document_at(key).is_none()).collect()
    }
}

impl Attempt {
    fn of(whose: Whose, store: &Store) -> Self {
        let pauses = PauseGate::since(Instant::now().checked_sub(PATIENCE).unwrap());
        let capturer = ResultsCapturer::new(&whose, pauses);
        Self { uploader: ResultsUploader::new(&whose), capturer, whose, store: store.clone(), serial: 0 }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.whose.root.join(path)
    }

    fn write(&self, path: &str, text: &str) {
        write(&self.path(path), text);
    }

    fn append(&self, path: &str, text: &str) {
        let mut file = fs::File::options().append(true).create(true).open(self.path(path)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn read(&self, path: &str) -> Option<String> {
        fs::read_to_string(self.path(path)).ok()
    }

    fn capture_at(&mut self, end: Option<End>, is_urgent: bool) -> Captured {
        self.serial += 1;
        let order = CaptureOrder {
            serial: self.serial,
            saved_ms: crate::snapshot::scan::now_ms(),
            saved_before_ms: None,
            end,
            is_urgent,
        };
        self.capturer.capture(&order).unwrap()
    }

    /// As after a program that has ended by itself.
    fn capture(&mut self) -> Captured {
        self.capture_at(Some(End { manner: Manner::Finished, signalled_ms: None }), true)
    }

    fn snapshot(&mut self) -> Arc<ResultsSnapshot> {
        match self.capture() {
            Captured::Changed(snapshot) => snapshot,
            other => panic!("{other:?}"),
        }
    }

    async fn upload(&mut self, snapshot: &ResultsSnapshot) -> StoredResults {
        store_list(&self.store, &self.whose, snapshot).await.unwrap();
        self.uploader.upload(&self.store, snapshot).await.unwrap()
    }

    async fn save(&mut self) -> StoredResults {
        let snapshot = self.snapshot();
        self.upload(&snapshot).await
    }

    /// A capture of which the store gets only the list.
    async fn pending(&mut self) -> Option<RankResults> {
        let snapshot = self.snapshot();
        store_list(&self.store, &self.whose, &snapshot).await.unwrap();
        Some(RankResults::Pending(snapshot.id))
    }

    fn owed(&self) -> Option<(String, u32)> {
        lost_results(&self.whose).unwrap().map(|flaw| match flaw {
            Flaw::ResultsLost { files, attempt } => (files, attempt),
            other => panic!("{other:?}"),
        })
    }

    /// Returns when the program has printed a line.
    fn start(&self, program: &str) -> Program {
        let mut command = Command::new("python3");
        command
            .args(["-c", &format!("import os, time\nos.setsid()\n{program}")])
            .current_dir(self.path("out"));
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        self.whose.processes.on_start(child.id());
        Program(child)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn stored(results: StoredResults) -> Option<RankResults> {
    Some(RankResults::Stored(results))
}

#[test]
fn results_of_a_task_that_has_written_none_are_empty_and_leave_no_trace() {
    let task = Task::new(&["train.py", "old.csv"], &["rows.csv"]);
    let mut attempt = task.attempt(1, 0);
    attempt.write("work/undeclared", "x");
    let entries = fs::read_dir(&attempt.whose.root).unwrap().count();
    assert!(matches!(attempt.capture_at(None, false), Captured::Empty));
    assert_eq!(fs::read_dir(&attempt.whose.root).unwrap().count(), entries);
}

#[tokio::test]
async fn results_come_back_with_their_directories_modes_times_and_links() {
    let task = Task::new(&["train.py", "plots/logo"], &["rows.csv", "plots", "best"]);
    let mut first = task.attempt(1, 0);
    first.write("out/deep/run.sh", "echo");
    fs::set_permissions(first.path("out/deep/run.sh"), fs::Permissions::from_mode(0o750)).unwrap();
    fs::create_dir(first.path("out/empty")).unwrap();
    for path in ["work/rows.csv", "work/plots/a", "work/runs/9", "work/undeclared", "scratch/big"] {
        first.write(path, "1\n");
    }
    symlink("runs/9", first.path("work/best")).unwrap();
    symlink(first.path("scratch/big"), first.path("out/big")).unwrap();
    let saved = first.save().await;
    assert_eq!((saved.files, saved.size), (5, 12));

    let (second, line) = task.resume(2, &[stored(saved)]).await;
    let facts = |attempt: &Attempt, path: &str| {
        let found = attempt.path(path).metadata().unwrap();
        (found.permissions(), found.modified().unwrap(), attempt.read(path))
    };
    for path in
        ["out/deep/run.sh", "out/deep", "out/empty", "out/big", "work/rows.csv", "work/plots/a", "work/best"]
    {
        assert_eq!(facts(&second, path), facts(&first, path), "{path}");
    }
    assert_eq!(second.path("out/big").read_link().unwrap(), Path::new("../scratch/big"));
    assert_eq!(
        (second.read("work/undeclared"), second.read("work/plots/logo").as_deref()),
        (None, Some("shipped"))
    );
    assert_eq!((line, second.owed()), (None, None));
}

#[tokio::test]
async fn unchanged_results_are_sent_once_also_after_a_rename_a_resume_and_a_restart() {
    let task = Task::new(&[], &[]);
    let mut first = task.attempt(1, 0);
    first.write("out/steady", &"s".repeat(1 << 20));
    first.write("out/rows.csv", "1\n");
    first.save().await;
    assert!(matches!(first.capture(), Captured::Same));
    first.append("out/rows.csv", "2\n");
    fs::rename(first.path("out/steady"), first.path("out/renamed")).unwrap();
    let saved = first.save().await;
    assert_eq!(task.objects().await.len(), 3);

    let (mut second, _) = task.resume(2, &[stored(saved)]).await;
    second.write("out/new", "n");
    second.save().await;
    let mut restarted = Attempt { serial: second.serial, ..Attempt::of(second.whose.clone(), &task.store) };
    assert_eq!(restarted.save().await.files, 3);
    assert_eq!(task.objects().await.len(), 4);
}

#[tokio::test]
async fn changed_files_come_back_without_removed_ones_caches_and_credentials() {
    let task = Task::new(&["main.py", "todo/x", "todo/y", "batch/z", "edited"], &["."]);
    let mut first = task.attempt(1, 0);
    fs::create_dir(first.path("work/done")).unwrap();
    fs::rename(first.path("work/todo/x"), first.path("work/done/x")).unwrap();
    fs::rename(first.path("work/batch"), first.path("work/done/batch")).unwrap();
    for path in ["work/edited", "work/__pycache__/main.pyc", "work/.netrc"] {
        first.write(path, "new");
    }
    let (mut second, _) = task.resume(2, &[stored(first.save().await)]).await;
    let (third, _) = task.resume(3, &[stored(second.save().await)]).await;
    for attempt in [second, third] {
        let read = |path: &str| attempt.read(&format!("work/{path}")).unwrap_or_else(|| "-".to_owned());
        assert_eq!(["main.py", "todo/y", "done/x", "done/batch/z"].map(read), ["shipped"; 4]);
        assert_eq!(["todo/x", "batch/z", "__pycache__/main.pyc", ".netrc"].map(read), ["-"; 4]);
        assert_eq!(read("edited"), "new");
    }
}

#[tokio::test]
async fn shipped_output_that_the_program_has_removed_stays_removed() {
    let task = Task::new(&["rows.csv"], &["rows.csv"]);
    let mut first = task.attempt(1, 0);
    fs::remove_file(first.path("work/rows.csv")).unwrap();
    let (second, _) = task.resume(2, &[stored(first.save().await)]).await;
    assert_eq!(second.read("work/rows.csv"), None);
}

#[tokio::test]
async fn restore_writes_and_removes_nothing_through_a_link() {
    let task = Task::new(&[], &["plots"]);
    let mut first = task.attempt(1, 0);
    first.write("work/plots/a", "a");
    let orders = [RankResultsOrder { rank: 0, results: stored(first.save().await) }];
    let second = task.attempt(2, 0);
    let outside = task.top.path().join("outside");
    write(&outside.join("other"), "other");
    symlink(&outside, second.path("work/plots")).unwrap();
    let recipient = Recipient { at: AT, rank: 0, attempt: 2, root: second.whose.root.clone() };
    recipient.fetch(&task.store, &orders).await.unwrap().unwrap().place(None, None).unwrap();
    assert_eq!(second.read("work/plots/a").as_deref(), Some("a"));
    assert!(outside.join("other").exists() && !outside.join("a").exists());
}

#[tokio::test]
async fn results_of_a_fast_writer_are_of_one_moment() {
    let task = Task::new(&[], &[]);
    let mut first = task.attempt(1, 0);
    let _program = first.start(
        "rows = open('rows.csv', 'a', buffering=1)
for n in range(6000):
    with open('item.tmp', 'w') as item: item.write('x' * 1000)
    os.rename('item.tmp', f'item-{n}.bin')
    rows.write(f'{n}\\n')
    if n == 5: print(flush=True)
    time.sleep(0.01)",
    );
    let give_up = Instant::now() + PATIENCE;
    let mut number = 1;
    while number < 6 {
        assert!(Instant::now() < give_up, "no moment");
        let Captured::Changed(snapshot) = first.capture_at(None, false) else { continue };
        number += 1;
        let (next, _) = task.resume(number, &[stored(first.upload(&snapshot).await)]).await;
        let rows = next.read("out/rows.csv").unwrap().lines().count();
        let sizes = (0..).map_while(|n| next.read(&format!("out/item-{n}.bin"))).map(|text| text.len());
        let sizes: Vec<usize> = sizes.collect();
        assert!(
            sizes.iter().all(|size| *size == 1_000) && [rows, rows + 1].contains(&sizes.len()),
            "{rows} {sizes:?}"
        );
    }
}

#[tokio::test]
async fn half_of_a_result_does_not_come_back_and_a_table_has_its_whole_lines() {
    let task = Task::new(&[], &[]);
    let mut first = task.attempt(1, 0);
    let _program = first.start(
        "for n in range(4):
    with open(f'image-{n}.png', 'w') as image: image.write('x' * 1000)
half = open('image-4.png', 'w'); half.write('x' * 500); half.flush()
rows = open('rows.csv', 'a'); rows.write('1\\n2\\n3'); rows.flush()
print(flush=True)
time.sleep(60)",
    );
    let Captured::Changed(snapshot) = first.capture_at(None, true) else { panic!("no snapshot") };
    let (second, _) = task.resume(2, &[stored(first.upload(&snapshot).await)]).await;
    assert_eq!((second.read("out/image-3.png").is_some(), second.read("out/image-4.png")), (true, None));
    assert_eq!(second.read("out/rows.csv").as_deref(), Some("1\n2\n"));
}

#[tokio::test]
async fn large_result_that_changes_before_its_upload_is_captured_again() {
    let task = Task::new(&[], &[]);
    let mut first = task.attempt(1, 0);
    first.write("out/large", &"a".repeat(9 << 20));
    let snapshot = first.snapshot();
    first.write("out/large", &"b".repeat(10 << 20));
    let failed = first.uploader.upload(&task.store, &snapshot).await;
    assert!(matches!(failed, Err(CommitError::Changed { .. })), "{failed:?}");
    first.capturer.spoiled();
    assert_eq!(first.save().await.size, 10 << 20);
}

#[tokio::test]
async fn debts_of_unstored_results_travel_on_until_all_is_written_again() {
    let task = Task::new(&[], &["rows.csv", "model.pt"]);
    let mut first = task.attempt(1, 0);
    first.write("out/steady", "s");
    first.write("work/rows.csv", "1\n");
    first.save().await;
    first.append("work/rows.csv", "2\n");
    first.write("work/model.pt", "old");
    first.write("out/next.tmp", "t");

    let (mut second, line) = task.resume(2, &[first.pending().await]).await;
    assert!(line.unwrap().contains("attempt 1 have not come back whole: model.pt, rows.csv;"));
    assert_eq!((second.read("out/steady").as_deref(), second.read("work/rows.csv")), (Some("s"), None));
    second.write("work/model.pt", "new");
    second.append("work/rows.csv", "3\n4\n5\n");
    assert_eq!(second.owed(), Some(("rows.csv".to_owned(), 1)));

    let (third, _) = task.resume(3, &[stored(second.save().await)]).await;
    assert_eq!(third.owed(), Some(("rows.csv".to_owned(), 1)));
    third.write("work/rows.csv", "1\n2\n3\n");
    assert_eq!(third.owed(), None);
}

#[tokio::test]
async fn debts_name_a_lost_object_and_all_files_of_an_outdated_capture() {
    let task = Task::new(&[], &["a", "b"]);
    let mut first = task.attempt(1, 0);
    first.write("work/a", "a");
    first.write("work/b", "b");
    let saved = first.save().await;
    let key = task.key(saved.id, "work/a").await;
    let FileKey { object, packed } = FileKey::parse(&key);
    let mut pack = task.store.get_at(object).await.unwrap().to_vec();
    pack[packed.unwrap().range.start as usize] ^= 1;
    task.store.put_at(object, pack.into()).await.unwrap();
    let (second, _) = task.resume(2, &[stored(saved)]).await;
    assert_eq!((second.read("work/b").as_deref(), second.owed()), (Some("b"), Some(("a".to_owned(), 1))));

    first.write("work/b", "newer");
    let (third, _) = task.resume(3, &[Some(RankResults::Pending(first.snapshot().id))]).await;
    assert_eq!((third.read("work/b"), third.owed()), (None, Some(("a, b".to_owned(), 1))));
}

#[tokio::test]
async fn debt_of_unknown_files_is_paid_only_by_declared_files_that_are_written_whole() {
    for (declared, written, is_paid) in
        [("model.pt", "model.pt", true), ("model.pt", "other.pt", false), ("rows.csv", "rows.csv", false)]
    {
        let task = Task::new(&[], &[declared]);
        let (second, _) = task.resume(2, &[None]).await;
        second.write(&format!("out/{written}"), "1");
        assert_eq!(
            second.owed(),
            (!is_paid).then(|| ("unknown files".to_owned(), 1)),
            "{declared} {written}"
        );
    }
}

#[tokio::test]
async fn results_of_several_ranks_are_merged_and_a_conflict_is_a_debt() {
    let task = Task::new(&[], &["parts"]);
    let mut ranks = Vec::new();
    for rank in 0..2 {
        let mut attempt = task.attempt(1, rank);
        attempt.write(&format!("work/parts/{rank}"), &rank.to_string());
        attempt.write("work/parts/equal", "e");
        attempt.write("work/parts/conflict", &format!("of {rank}"));
        ranks.push(stored(attempt.save().await));
    }
    let (mut second, _) = task.resume(2, &ranks).await;
    let found =
        ["0", "1", "equal", "conflict"].map(|name| second.read(&format!("work/parts/{name}")).is_some());
    assert_eq!((found, second.owed()), ([true, true, true, false], Some(("parts/conflict".to_owned(), 1))));
    // The file of the other rank becomes an object of this one.
    let saved = second.save().await;
    assert_eq!(KEYS.capture_of(&task.key(saved.id, "work/parts/1").await), Some(saved.id));
}

#[tokio::test]
async fn collection_of_results_keeps_what_a_kept_capture_names() {
    let task = Task::new(&[], &[]);
    let mut first = task.attempt(1, 0);
    first.write("out/steady", &"s".repeat(1 << 20));
    let mut ids = Vec::new();
    for row in ["1\n", "2\n", "3\n"] {
        first.append("out/rows.csv", row);
        ids.push(first.save().await.id);
    }
    let key = KEYS.document(ids[1], Document::Manifest);
    let intact = task.store.get_at(&key).await.unwrap();
    task.store.put_at(&key, "{".into()).await.unwrap();
    let mut restarted = ResultsUploader::new(&first.whose);
    assert!(restarted.collect(&task.store, ids[2], &ids[1..]).await.is_err());
    assert_eq!(task.objects().await.len(), 4);

    task.store.put_at(&key, intact).await.unwrap();
    restarted.collect(&task.store, ids[2], &ids[1..]).await.unwrap();
    assert_eq!(task.objects().await.len(), 3);
    first.uploader.collect(&task.store, ids[2], &[]).await.unwrap();
    assert_eq!(
        task.objects().await,
        [task.key(ids[2], "out/steady").await, task.key(ids[2], "out/rows.csv").await]
    );
    assert_eq!(task.store.list(&KEYS.prefix()).await.unwrap().len(), 4, "with the list and the manifest");
}

#[tokio::test]
async fn results_leave_a_pack_that_is_mostly_unused() {
    let task = Task::new(&[], &[]);
    let mut first = task.attempt(1, 0);
    for number in 0..40 {
        first.write(&format!("out/{number}"), &format!("{number:1000}"));
    }
    let before = first.save().await;
    assert!(task.objects().await.len() < 4);
    for number in 2..40 {
        fs::remove_file(first.path(&format!("out/{number}"))).unwrap();
    }

    let saved = first.save().await;
    first.uploader.collect(&task.store, saved.id, &[]).await.unwrap();

    let objects = task.objects().await;
    assert!(objects.iter().all(|key| KEYS.capture_of(key) != Some(before.id)), "{objects:?}");
    let (second, _) = task.resume(2, &[stored(saved)]).await;
    assert_eq!((second.read("out/1"), second.owed()), (Some(format!("{:1000}", 1)), None));
}

#[tokio::test]
async fn manifest_of_results_is_refused_if_it_reaches_other_files_or_objects() {
    let task = Task::new(&[], &[]);
    let mut first = task.attempt(1, 0);
    first.write("out/dir/file", "f");
    symlink("dir", first.path("out/link")).unwrap();
    let saved = first.save().await;
    let bytes = task.store.get_at(&KEYS.document(saved.id, Document::Manifest)).await.unwrap();
    assert!(ResultsManifest::decode(&bytes, KEYS, saved.id, Some(saved.manifest)).is_ok());
    let text = String::from_utf8(bytes.to_vec()).unwrap();
    for (from, to) in [
        ("out/dir/file", "out/link/file"),
        ("out/dir/file", "out/dir/../../placed"),
        ("out/dir/file", "ckpt/file"),
        ("out/dir/file", "/out/file"),
        ("out/dir/file", "out/link"),
        ("\"key\":\"checkpoints/7/", "\"key\":\"checkpoints/8/"),
        ("\"capture\":\"checkpoints/7/", "\"capture\":\"checkpoints/8/"),
        ("\"sha256\"", "\"other\""),
        ("\"removed\":[]", "\"removed\":[\"work/../ckpt\"]"),
        ("\"version\":1", "\"version\":2"),
    ] {
        assert!(text.contains(from), "{from}");
        assert!(
            ResultsManifest::decode(text.replace(from, to).as_bytes(), KEYS, saved.id, None).is_err(),
            "{to}"
        );
    }
}
