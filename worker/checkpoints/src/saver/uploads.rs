//! The files of the saves of one attempt: those that its snapshots hold, and those that the store has and later
//! uploads can use again. A restarted agent continues an upload from `attempts/TOKEN/sent`.

use super::task::Equipment;
use super::{CaptureNamer, Whose};
use crate::CommitError;
use crate::collect::Garbage;
use crate::folder::{CommitFacts, Scanned, SnapshotFiles};
use crate::known::Base;
use crate::listing::{Entry, Kind, Listing};
use crate::local::Shelf;
use crate::manifest::Of;
use crate::sent::Sent;
use crate::upload::{Have, Stored, What, store_checkpoint};
use muster_blobs::Store;
use muster_grading::pairing::Address;
use muster_model::jobs::checkpoint::{Checkpoint, Sha256};
use muster_saving::{Content, Failure, NewestCommit, ScanReport, Snapshot, Upload, UploadOrder};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Time limit for removing unneeded objects after a commit. The next commit continues the removal.
pub(super) const COLLECT_PATIENCE: Duration = Duration::from_secs(60);
/// The user hears of old saves on a rank's disk from this number on.
const PILED_UP: usize = 3;

pub(super) struct Uploads {
    whose: Arc<Whose>,
    store: Store,
    shelf: Option<Arc<Shelf>>,
    namer: CaptureNamer,
    /// The files of each snapshot that the machine still has.
    held: Vec<(Weak<Snapshot>, Arc<SnapshotFiles>)>,
    /// What the next snapshot needs to know.
    pub facts: CommitFacts,
    /// An upload adds to it.
    sent: Arc<Mutex<Sent>>,
    /// The newest kept checkpoint, if known, and those without a verdict.
    bases: Arc<Vec<Base>>,
    /// Identifies the files of the last upload.
    pub mark: Sha256,
    /// The uploads since the last commit. Those that do not become the next one leave objects.
    begun: BTreeSet<Address>,
    has_failed: bool,
    /// A collection has it.
    garbage: Arc<tokio::sync::Mutex<Garbage>>,
    has_warned: bool,
}

fn is_dir(entry: &Entry) -> bool {
    matches!(entry.kind, Kind::Dir { .. })
}

/// The address of a checkpoint of this attempt.
fn own_address(whose: &Whose, base: &Base) -> Option<Address> {
    (base.token == whose.token).then_some(Address { step: base.step, revision: base.revision })
}

impl Uploads {
    pub fn new(with: &Equipment, sent: Sent) -> Self {
        Self {
            whose: with.whose.clone(),
            store: with.store.clone(),
            shelf: with.shelf.clone(),
            namer: CaptureNamer::new(with),
            held: Vec::new(),
            facts: CommitFacts::default(),
            sent: Arc::new(Mutex::new(sent)),
            bases: Arc::default(),
            mark: Sha256::default(),
            begun: BTreeSet::new(),
            has_failed: false,
            garbage: Arc::default(),
            has_warned: false,
        }
    }

    pub fn begin_from(&mut self, resumed: Base) {
        self.bases = Arc::new(vec![resumed]);
    }

    pub fn on_scanned(&mut self, Scanned { report, files, restored }: Scanned) -> ScanReport {
        self.held.extend(report.snapshots.iter().map(Arc::downgrade).zip(files.into_iter().map(Arc::new)));
        self.facts.stored = restored.or(self.facts.stored.take());
        report
    }

    /// Removes the copies that only dropped snapshots have.
    pub fn release_unused(&mut self) {
        let unused: Vec<_> = self.held.extract_if(.., |(snapshot, _)| snapshot.strong_count() == 0).collect();
        if !unused.is_empty() {
            tokio::task::spawn_blocking(move || drop(unused));
        }
    }

    fn files_of(&self, snapshot: &Arc<Snapshot>) -> Arc<SnapshotFiles> {
        let held = self.held.iter().find(|(held, _)| held.as_ptr() == Arc::as_ptr(snapshot));
        held.expect("each snapshot is that of a scan").1.clone()
    }

    /// A hint, once, if the saves that rank 0 has removed pile up on the disk of this rank.
    pub fn warning_of_old_saves(&mut self, order: &UploadOrder) -> Option<String> {
        let Content::Snapshot { snapshot, without: Some(rotation), .. } = &order.content else { return None };
        let files = self.files_of(snapshot);
        let saved = files.content.entries.iter().filter(|entry| matches!(entry.kind, Kind::File { .. }));
        let saves: BTreeSet<&str> = saved.filter_map(|entry| rotation.dropped(&entry.path, false)).collect();
        let example = saves.first().filter(|_| saves.len() >= PILED_UP && !self.has_warned)?;
        self.has_warned = true;
        Some(format!(
            "warning: rank 0 removes its older saves, but those of rank {} pile up on its disk, such as {example:?}; \
             checkpoints leave them out; let each worker remove its own before the disk is full",
            self.whose.rank
        ))
    }

    /// The path to commit, or else the files of a snapshot.
    fn source(&self, content: Content) -> Result<(PathBuf, Option<Arc<Listing>>), CommitError> {
        let (snapshot, doubt, without) = match content {
            Content::Path(path) => return Ok((path.into(), None)),
            Content::Snapshot { snapshot, doubt, without } => (snapshot, doubt, without),
        };
        let mut held = self.files_of(&snapshot).content.clone();
        held.doubt = doubt;
        if let Some(rotation) = without {
            held.entries.retain(|entry| !rotation.drops(&entry.path, is_dir(entry)));
        }
        let shown = Path::new(self.whose.spec.dir.as_deref().unwrap_or_default());
        let listing = Listing::held(&self.whose.root, shown, held);
        let listing = listing.map_err(|source| CommitError::Read { path: shown.into(), source })?;
        Ok((PathBuf::new(), Some(Arc::new(listing))))
    }

    /// One try to store a part.
    pub fn upload(
        &mut self,
        order: UploadOrder,
    ) -> impl Future<Output = Result<Stored, CommitError>> + use<> {
        let Address { step, revision } = order.address;
        self.begun.insert(order.address);
        self.sent.lock().begin(step);
        let source = self.source(order.content);
        let Self { whose, store, shelf, namer, sent, bases, .. } = self;
        let (whose, store, shelf) = (whose.clone(), store.clone(), shelf.clone());
        let (namer, sent) = (namer.clone(), sent.clone());
        // The store may never get the files of an earlier local checkpoint.
        let bases = if whose.spec.is_local { Arc::default() } else { bases.clone() };
        async move {
            let (path, held) = source?;
            let what = What {
                of: Of { at: whose.at, token: whose.token, rank: whose.rank, step, revision },
                attempt: whose.attempt,
                dir: &whose.dir,
                path: &path,
                held: held.as_ref(),
                results: Some(&namer),
                packing: whose.packing,
            };
            match shelf {
                Some(shelf) => Box::pin(shelf.save(what, &sent)).await,
                None => Box::pin(store_checkpoint(&store, what, Have { sent: &sent, bases: &bases })).await,
            }
        }
    }

    pub fn on_uploaded(&mut self, stored: Result<Stored, CommitError>) -> Result<Upload, Failure> {
        let Stored { part, mark, base, warnings } = stored.map_err(|error| {
            tracing::warn!(token = %self.whose.token, %error, "cannot upload a checkpoint to the store");
            self.has_failed |= !error.is_transient();
            if matches!(error, CommitError::Changed { .. }) {
                self.facts.stored = None;
                self.facts.copies_all = true;
            }
            Failure::from(error)
        })?;
        self.mark = mark;
        // From its report on, it may be the newest kept one.
        let address = own_address(&self.whose, &base);
        if self.bases.iter().all(|known| own_address(&self.whose, known) != address) {
            Arc::make_mut(&mut self.bases).push(base);
        }
        Ok(Upload { part, warnings })
    }

    pub fn forget(&mut self, address: Address) {
        Arc::make_mut(&mut self.bases).retain(|base| own_address(&self.whose, base) != Some(address));
    }

    /// The log has this checkpoint.
    pub fn settle(&mut self, address: Address, is_new: bool, kept: Vec<Checkpoint>) {
        Arc::make_mut(&mut self.bases).retain(|base| own_address(&self.whose, base) >= Some(address));
        if is_new {
            self.sent.lock().commit(address.step);
        }
        // Rank 0 removes old checkpoints for all ranks. After a local commit, the upload does.
        if self.whose.rank == 0 && kept.last().is_none_or(Checkpoint::is_stored) {
            let has_left =
                std::mem::take(&mut self.has_failed) || self.begun.first().is_some_and(|it| *it < address);
            self.collect(kept, has_left || self.whose.spec.is_local);
        }
        self.begun.retain(|begun| *begun > address);
    }

    /// Removes old checkpoints in parallel to the commits, but never an object that a commit needs. `has_left`: objects
    /// were stored that no checkpoint has.
    fn collect(&self, kept: Vec<Checkpoint>, has_left: bool) {
        let Whose { at, token, .. } = *self.whose;
        let (garbage, store) = (self.garbage.clone(), self.store.clone());
        muster_proto::tasks::spawn(async move {
            let mut garbage = garbage.lock().await;
            if has_left {
                garbage.left();
            }
            match tokio::time::timeout(COLLECT_PATIENCE, garbage.collect(&store, at, &kept)).await {
                Ok(Ok(objects)) => tracing::debug!(%token, objects, "old checkpoints removed"),
                Ok(Err(error)) => tracing::warn!(%token, %error,
                    "cannot remove old checkpoints yet; retrying later"),
                Err(_) => tracing::warn!(%token, "some old checkpoints are not removed yet; retrying later"),
            }
        });
    }

    /// A snapshot is committed, so the next ones need no copies of its files. Returns the work that records it.
    pub fn record(
        &mut self,
        snapshot: &Arc<Snapshot>,
        newest: NewestCommit,
        is_complete: bool,
    ) -> impl FnOnce() + use<> {
        let files = self.files_of(snapshot);
        let base = self.bases.iter().find(|base| own_address(&self.whose, base) == Some(newest.address));
        self.facts.stored =
            base.filter(|_| !self.whose.spec.is_local).map(|base| Arc::new(files.stored_in(base)));
        let whose = self.whose.clone();
        move || files.record(&whose.root, newest, is_complete)
    }
}
