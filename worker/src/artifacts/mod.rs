//! Collects the outputs of an attempt that succeeded. Each output is packed and stored, or reported
//! as a broken contract.
//!
//! A finished result is never discarded because of the store: the upload is repeated until it
//! succeeds or the attempt is stopped.

pub(crate) mod begun;
pub(crate) mod earlier;
pub(crate) mod items;
mod outside_links;
pub(crate) mod places;
pub(crate) mod ranks;
pub(crate) mod remainder;
mod remarks;
pub(crate) mod remnants;
pub(crate) mod task_links;

use crate::container::program::Record;
use crate::logs::LogFile;
use muster_blobs::{BlobError, Packed, Store, Trouble, Warning, check_output, pack_output_in, upload};
use muster_failpoint::{Point, pass};
use muster_isolation::with_rights_of;
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::reuse::WITHOUT_TIMES;
use muster_model::artifacts::tree::EntryKind;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::BadOutput;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::flaw::{Flaw, Remnant};
use muster_model::values::backoff::Backoff;
use outside_links::TaskView;
use places::Places;
use remarks::Remarks;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Semaphore;

/// How often an output is packed if its files change while they are uploaded.
const PACKS_MAX: u32 = 4;
/// Some file systems count seconds, so files that changed shortly before count as changing too.
const COARSE: Duration = Duration::from_secs(2);
/// Pauses between two attempts to upload an output. They double from the first to the last, which is
/// short because the machine may be reclaimed soon after the store has returned.
const PAUSE_FIRST: Duration = Duration::from_millis(500);
const PAUSE_LAST: Duration = Duration::from_secs(1);

/// The stored outputs of an attempt.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Collected {
    pub artifacts: Vec<Artifact>,
    /// The outputs of which the store has every file, as paths below the output directory, or as absolute
    /// ones in the working directory. The others have files that are only on this machine.
    pub whole: Vec<String>,
    /// Their contents as those of rank 0, for the comparison with other ranks. A gang adds its merged outputs.
    pub contents: Vec<Remnant>,
    /// The entries of each artifact.
    pub trees: Vec<muster_model::artifacts::tree::Tree>,
    pub flaws: Vec<Flaw>,
}

/// Where the outputs of an attempt go. See [`collect`].
#[derive(Clone, Copy)]
pub(crate) struct Destination<'a> {
    pub attempt: &'a str,
    pub store: &'a Store,
    pub uploads: &'a Semaphore,
    pub stderr: &'a LogFile,
    /// How long an upload may fail before it is given up. `None` for no limit.
    pub patience: Option<Duration>,
    /// Whether a folder without files makes no output.
    pub skips_empty: bool,
}

impl<'a> Destination<'a> {
    pub fn new(attempt: &'a str, store: &'a Store, uploads: &'a Semaphore, stderr: &'a LogFile) -> Self {
        Self { attempt, store, uploads, stderr, patience: None, skips_empty: false }
    }

    /// Packs and stores one output, and adds it to `all`.
    async fn store(
        &self,
        places: &Places,
        (name, path): &(String, String),
        remarks: &mut Remarks<'_>,
        all: &mut Collected,
    ) -> Result<(), Outcome> {
        let started = SystemTime::now() - COARSE;
        let mut stored = packed(name, places, path, None).await?;
        let is_skipped = self.skips_empty && stored.tree.entries.iter().all(|it| it.kind == EntryKind::Dir);
        let mut packs = 1;
        while !is_skipped && let Err(error) = self.upload_until_stored(name, &stored).await {
            // A process that the task left behind may still write.
            if !error.is_change() || packs == PACKS_MAX {
                return Err(Outcome::Launch(
                    CauseKind::Launch.because(format!("cannot store output {name}: {error}")).by(&error),
                ));
            }
            packs += 1;
            stored = packed(name, places, path, Some(started)).await?;
        }
        remarks.add(name, &stored.warnings);
        if let Some(changed) = places.changed_files(path) {
            let covered = with_rights_of(&places.out, || changed.covered(&stored.warnings));
            all.whole.extend(covered.iter().map(|path| path.display().to_string()));
        } else if !stored.warnings.iter().any(Warning::is_loss) {
            let in_start = places.is_in_start(path).then(|| places.path(path).display().to_string());
            all.whole.push(in_start.unwrap_or_else(|| plain(path).to_owned()));
        }
        if let Some(Warning::BeyondLimit { names, .. }) = stored.warnings.first() {
            all.flaws.push(Flaw::BeyondLimit { output: name.clone(), files: names.clone() });
        }
        if is_skipped {
            return Ok(());
        }
        let (manifest, size) = (stored.manifest, stored.tree.size());
        let lacks = remnants::lacks(places.top(path), &stored.warnings);
        all.artifacts.push(Artifact { name: name.clone(), manifest, size, lacks, items: None });
        all.contents.extend(remnants::content(name, 0, &stored, places.is_in_start(path)));
        all.trees.push(std::mem::take(&mut stored.tree));
        Ok(())
    }

    /// Repeats the upload until the store has the output.
    ///
    /// # Errors
    /// The output cannot be read from this machine's disk any more, or the patience is over.
    async fn upload_until_stored(&self, name: &str, packed: &Packed) -> Result<(), BlobError> {
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LAST);
        let wait = self.store.waiting().output(self.attempt, name);
        let mut first_failure = None;
        loop {
            let permit = self.uploads.acquire().await;
            let Err(error) = upload(packed, self.store).await else { return Ok(()) };
            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            if error.trouble() == Trouble::Local || self.patience.is_some_and(|patience| waited >= patience) {
                return Err(error);
            }
            drop(permit);
            wait.failed(&error);
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }
}

/// Packs and stores `outputs` (name, path in `places`) of this `attempt`. `uploads` limits the
/// attempts that upload at the same time. It is not held during a pause, so that an outage of the
/// store blocks no other attempt. `stderr` gets a line about each entry that an output lacks.
///
/// # Errors
/// The attempt's outcome, which replaces the success. A promised output that is missing or cannot
/// be stored as a tree is an error of the task.
pub async fn collect(
    attempt: &str,
    places: &Places,
    outputs: &[(String, String)],
    store: &Store,
    uploads: &Semaphore,
    stderr: &LogFile,
) -> Result<Collected, Outcome> {
    // No byte is read before all outputs are known to be within the limits.
    for (name, path) in outputs.iter().filter(|(_, path)| places.changed_files(path).is_none()) {
        check(name, places, path).await?;
    }
    let to = Destination::new(attempt, store, uploads, stderr);
    let mut collected = Collected::default();
    let mut remarks = Remarks::new(stderr);
    for output in outputs {
        pass(Point::CollectBefore);
        to.store(places, output, &mut remarks, &mut collected).await?;
        pass(Point::CollectAfter);
    }
    Ok(collected)
}

/// Checks that a declared output exists, and is within the limits.
async fn check(name: &str, places: &Places, below: &str) -> Result<(), Outcome> {
    let check = |places: &Places, path: &str, view: &TaskView<'_>| {
        check_output(&places.out, places.top(path), path, &|link| view.target(link))
    };
    as_task(name, places, below, check).await
}

/// Packs an output. `changing_since` is the start of the first try, if its files have changed.
async fn packed(
    name: &str,
    places: &Places,
    below: &str,
    changing_since: Option<SystemTime>,
) -> Result<Packed, Outcome> {
    let has_times = plain(below) == below;
    let pack = move |places: &Places, path: &str, view: &TaskView<'_>| {
        let packed = match places.changed_files(path) {
            Some(changed) => changed.pack(changing_since, &|link| view.in_own_tmp(link)),
            None => {
                pack_output_in(&places.out, places.top(path), path, changing_since, &|link| view.target(link))
            }
        }?;
        if has_times { Ok(packed) } else { Ok(packed.without_times()?) }
    };
    as_task(name, places, below, pack).await
}

/// Runs `work` on an output with the rights and the view of its task.
async fn as_task<T: Send + 'static>(
    name: &str,
    places: &Places,
    below: &str,
    work: impl FnOnce(&Places, &str, &TaskView<'_>) -> Result<T, BlobError> + Send + 'static,
) -> Result<T, Outcome> {
    let places = places.clone();
    let path = plain(below).to_owned();
    // An output can be a link to any place. The bytes that are read later must have the same hash.
    let pack = move || {
        with_rights_of(&places.out, || {
            // The links of a task in a container mean the files that it saw there.
            let root = places.out.parent().unwrap_or(&places.out);
            let container = Record::of(root);
            if container.as_ref().is_some_and(|record| record.differs(&places.path(&path))) {
                return Err(Some(format!(
                    "{} is a link whose target differs outside the container; copy the target instead",
                    places.shown(&path, Path::new(&path))
                )));
            }
            let view = TaskView::new(root, &places.shown, container.as_ref());
            if view.hides(places.top(&path), &places.path(&path)) {
                return Err(Some(format!(
                    "{} is a link whose target differs outside the sandbox; copy the target instead",
                    places.shown(&path, Path::new(&path))
                )));
            }
            work(&places, &path, &view).map_err(|error| match error {
                BlobError::Absent { .. } => broken_link(&places, &path),
                error => Some(error.to_string()),
            })
        })
    };
    match muster_store::stoppable::blocking(pack).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(None)) => Err(Outcome::ContractOutput(BadOutput::Missing { output: name.to_owned() })),
        Ok(Err(Some(reason))) => {
            Err(Outcome::ContractOutput(BadOutput::Unstored { output: name.to_owned(), reason }))
        }
        Err(error) => Err(Outcome::Launch(CauseKind::Launch.because(format!("output {name}: {error}")))),
    }
}

/// The path of an output as in the job file.
pub(crate) fn plain(below: &str) -> &str {
    below.strip_prefix(WITHOUT_TIMES).unwrap_or(below)
}

/// Names the broken link that the output `below` is or lies behind. `None` if there is no such link.
fn broken_link(places: &Places, below: &str) -> Option<String> {
    Path::new(below).ancestors().find_map(|part| {
        let link = places.top(below).join(part);
        let target = std::fs::read_link(&link).ok().filter(|_| !link.exists())?;
        Some(format!("{} is a broken link to {}", places.shown(below, part), target.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::artifacts::tree::Tree;

    fn promised(name: &str, path: &str) -> [(String, String); 1] {
        [(name.to_owned(), path.to_owned())]
    }

    fn log(top: &Path) -> LogFile {
        LogFile::new(top.join("stderr.log"), 1 << 20)
    }

    #[tokio::test]
    async fn artifacts_are_stored_or_named_as_broken_contract() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let (uploads, log) = (Semaphore::new(1), log(top.path()));
        let out = top.path().join("out");
        std::fs::create_dir_all(out.join("dir")).unwrap();
        std::fs::write(out.join("dir/data.npz"), "12345").unwrap();
        std::os::unix::fs::symlink("dir/data.npz", out.join("latest")).unwrap();

        for (path, single) in
            [("dir", None), ("dir/data.npz", Some("data.npz")), ("latest", Some("data.npz"))]
        {
            let collected =
                collect("7.t-1", &Places::only(&out), &promised("data", path), &store, &uploads, &log)
                    .await
                    .unwrap();
            let artifacts = collected.artifacts;
            assert_eq!((artifacts.len(), artifacts[0].size), (1, 5), "{path}");
            let tree = Tree::decode(&store.get(artifacts[0].manifest).await.unwrap()).unwrap();
            assert_eq!(tree.single_name(), single, "{path}");
        }
        assert!(!log.path.exists(), "nothing is missing");
        std::os::unix::fs::symlink("/no/such/hosts", out.join("dir/hosts")).unwrap();
        collect("7.t-1", &Places::only(&out), &promised("data", "dir"), &store, &uploads, &log)
            .await
            .unwrap();
        let said = std::fs::read_to_string(&log.path).unwrap();
        assert!(
            said.starts_with("muster: output data: link ") && said.contains("/dir/hosts points outside"),
            "{said}"
        );
        let missing =
            collect("7.t-1", &Places::only(&out), &promised("data", "nothing"), &store, &uploads, &log).await;
        assert_eq!(missing, Err(Outcome::ContractOutput(BadOutput::of_message("data"))));
        let escaped =
            collect("7.t-1", &Places::only(&out), &promised("data", "../store"), &store, &uploads, &log)
                .await;
        assert!(
            matches!(&escaped, Err(Outcome::ContractOutput(what)) if what.to_string().contains("points outside")),
            "{escaped:?}"
        );
    }

    #[tokio::test]
    async fn link_to_a_readable_file_outside_is_stored_as_its_target() {
        let attempt = tempfile::tempdir().unwrap();
        let machine = tempfile::tempdir().unwrap();
        let out = attempt.path().join("out");
        std::fs::create_dir_all(out.join("model")).unwrap();
        std::fs::write(machine.path().join("vocab"), "12345").unwrap();
        std::os::unix::fs::symlink(machine.path().join("vocab"), out.join("model/vocab")).unwrap();
        let stored = packed("model", &Places::only(&out), "model", None).await.unwrap();
        assert_eq!((stored.tree.size(), remnants::lacks(&out, &stored.warnings)), (5, None));
    }

    #[tokio::test]
    async fn output_that_is_a_broken_link_is_named_with_its_target() {
        let out = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("gone", out.path().join("best")).unwrap();
        let reason = "model: $MUSTER_OUTPUT_DIR/best is a broken link to gone";
        for below in ["best", "best/model.pt"] {
            let failure = packed("model", &Places::only(out.path()), below, None).await.err();
            assert_eq!(failure, Some(Outcome::ContractOutput(BadOutput::of_message(reason))), "{below}");
        }
    }

    #[tokio::test]
    async fn output_of_a_container_is_never_another_file_of_the_machine() {
        use crate::container::program::Program;
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name);
        let (out, record) = (path("attempt/out"), path("attempt").join(crate::shim::engine::RECORD));
        std::fs::create_dir_all(&out).unwrap();
        std::fs::write(out.join("own"), "own").unwrap();
        let names = ["own", "missing", "same", "other", "image"];
        for name in &names[2..] {
            std::fs::write(path(name), "container").unwrap();
            std::os::unix::fs::symlink(path(name), out.join(name)).unwrap();
        }
        let outputs = names.iter().map(|name| out.join(name)).collect();
        let program = Program { record, outputs, ..Program::default() };
        std::fs::write(&program.record, Record::links(&program).join("\n")).unwrap();
        // The machine has another file in one place, and none in another.
        std::fs::write(path("new"), "machine").unwrap();
        std::fs::rename(path("new"), path("other")).unwrap();
        std::fs::remove_file(path("image")).unwrap();
        for name in ["own", "same"] {
            assert_eq!(packed("model", &Places::only(&out), name, None).await.err(), None, "{name}");
        }
        let missing = packed("model", &Places::only(&out), "missing", None).await.err();
        assert_eq!(missing, Some(Outcome::ContractOutput(BadOutput::of_message("model"))));
        for name in ["other", "image"] {
            let failure = packed("model", &Places::only(&out), name, None).await.err();
            assert!(
                matches!(&failure, Some(Outcome::ContractOutput(why)) if why.to_string().contains("outside the container")),
                "{name}: {failure:?}"
            );
        }
    }

    #[tokio::test]
    async fn output_within_the_attempt_is_the_same_for_a_container_and_a_process() {
        use crate::container::program::Program;
        let top = tempfile::tempdir().unwrap();
        let (out, record) = (top.path().join("out"), top.path().join(crate::shim::engine::RECORD));
        std::fs::create_dir(&out).unwrap();
        std::fs::write(top.path().join("file"), "own").unwrap();
        std::os::unix::fs::symlink("../file", out.join("relative")).unwrap();
        std::os::unix::fs::symlink(top.path().join("file"), out.join("absolute")).unwrap();
        std::os::unix::fs::symlink("../none", out.join("broken")).unwrap();
        for (name, is_stored) in
            [("relative", true), ("absolute", true), ("broken", false), ("missing", false)]
        {
            let of_process = packed("model", &Places::only(&out), name, None).await.err();
            assert_eq!(of_process.is_none(), is_stored, "{name}: {of_process:?}");
            let program =
                Program { record: record.clone(), outputs: vec![out.join(name)], ..Program::default() };
            std::fs::write(&record, Record::links(&program).join("\n")).unwrap();
            assert_eq!(packed("model", &Places::only(&out), name, None).await.err(), of_process, "{name}");
            std::fs::remove_file(&record).unwrap();
        }
    }

    #[tokio::test]
    async fn artifact_without_some_of_its_files_is_not_whole() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let out = top.path().join("out");
        for dir in ["a", "b"] {
            std::fs::create_dir_all(out.join(dir)).unwrap();
            std::fs::write(out.join(dir).join("model"), dir).unwrap();
        }
        // Even root cannot read a path that is too long.
        for _ in 0..17 {
            std::fs::create_dir(out.join("new")).unwrap();
            std::fs::rename(out.join("b"), out.join("new").join("x".repeat(250))).unwrap();
            std::fs::rename(out.join("new"), out.join("b")).unwrap();
        }
        let outputs = ["a", "b"].map(|name| (format!("the {name}"), name.to_owned()));
        let collected =
            collect("7.t-1", &Places::only(&out), &outputs, &store, &Semaphore::new(1), &log(top.path()))
                .await
                .unwrap();
        assert_eq!((collected.artifacts.len(), collected.whole), (2, vec!["a".to_owned()]));
    }

    /// An outage of the store delays the result and does not discard it.
    #[tokio::test]
    async fn outputs_are_stored_after_an_outage_of_the_store() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let out = top.path().join("out");
        std::fs::create_dir_all(&out).unwrap();
        std::fs::write(out.join("model"), "weights").unwrap();
        // A file in place of the directory makes every call fail.
        std::fs::remove_dir_all(top.path().join("store")).unwrap();
        std::fs::write(top.path().join("store"), "").unwrap();

        let (uploads, promised, log) = (Semaphore::new(1), promised("model", "model"), log(top.path()));
        let places = Places::only(&out);
        let mut collected = std::pin::pin!(collect("7.t-1", &places, &promised, &store, &uploads, &log));
        let early = tokio::time::timeout(Duration::from_millis(300), &mut collected).await;
        assert!(early.is_err(), "{early:?}");
        assert_eq!(uploads.available_permits(), 1, "others may upload during the pause");
        std::fs::remove_file(top.path().join("store")).unwrap();
        std::fs::create_dir(top.path().join("store")).unwrap();
        let artifacts = collected.await.unwrap().artifacts;
        assert!(store.exists(artifacts[0].manifest).await.unwrap());
    }
}
