//! Uploads a snapshot of results: the files that the store lacks, and the manifest last. An upload may be dropped at
//! any moment, and the next one continues it.

use super::collect::Garbage;
use super::debts::Beginning;
use super::manifest::{Document, RankKeys, ResultsManifest, StoredObject};
use super::records::Record;
use super::snapshot::{Content, ResultsSnapshot};
use crate::known::KnownFile;
use crate::listing::{Held, Listing};
use crate::manifest::sha256;
use crate::packed::sparse_packs;
use crate::sending::{Sender, Wanted};
use crate::upload::blocking;
use crate::{CommitError, Whose};
use muster_blobs::{BlobError, Store};
use muster_failpoint::{Point, hit};
use muster_model::artifacts::file_key::FileKey;
use muster_model::artifacts::pack::Packing;
use muster_model::jobs::checkpoint::Sha256;
use muster_model::training::results::{ResultsId, StoredResults};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

/// Stored objects with their contents, as [`Record::Objects`] has them.
pub(super) type Objects = Vec<(Beginning, StoredObject)>;

#[derive(Debug)]
pub(crate) struct ResultsUploader {
    keys: RankKeys,
    root: PathBuf,
    packing: Packing,
    /// The objects of the last upload, or else of the restored results. `None` before the first upload.
    base: Option<Objects>,
    /// The keys of the files that were sent since. No collection removes them, because they are newer.
    sent: Mutex<HashSet<String>>,
    garbage: Garbage,
}

/// Stores the names of a snapshot, for the case that its upload never ends.
///
/// # Errors
/// An error of the store.
pub(crate) async fn store_list(
    store: &Store,
    whose: &Whose,
    snapshot: &ResultsSnapshot,
) -> Result<(), CommitError> {
    let keys = RankKeys { at: whose.at, rank: whose.rank };
    let files = snapshot.files.iter().map(|(path, file)| (path.clone(), file.facts.clone())).collect();
    let list = ResultsManifest::new(keys, snapshot.id, files, snapshot.layout.clone());
    let bytes = blocking(move || Ok(list.encode())).await?;
    Ok(store.put_at(&keys.document(snapshot.id, Document::List), bytes.into()).await?)
}

impl ResultsUploader {
    pub fn new(whose: &Whose) -> Self {
        let keys = RankKeys { at: whose.at, rank: whose.rank };
        Self {
            keys,
            root: whose.root.clone(),
            packing: whose.packing,
            base: None,
            sent: Mutex::default(),
            garbage: Garbage::new(keys),
        }
    }

    /// # Errors
    /// [`CommitError::Changed`] if the snapshot no longer has all its files, or an error of the store or the disk.
    pub async fn upload(
        &mut self,
        store: &Store,
        snapshot: &ResultsSnapshot,
    ) -> Result<StoredResults, CommitError> {
        hit(Point::ResultsFiles).map_err(CommitError::Failpoint)?;
        // 1. Find the files that the store lacks.
        if self.base.is_none() {
            let root = self.root.clone();
            let read = move || {
                Record::Objects.read(&root).map_err(|source| CommitError::Read { path: root, source })
            };
            self.base = Some(blocking(read).await?);
        }
        let (wanted, held) = self.lacking(snapshot)?;
        self.garbage.expect(snapshot);
        // 2. Send them. That frees their copies.
        let listing = Listing::held(&self.root, &self.root, held);
        let listing =
            Arc::new(listing.map_err(|source| CommitError::Read { path: self.root.clone(), source })?);
        let sent = &self.sent;
        let on_sent = |files: &[KnownFile]| {
            for known in files {
                sent.lock().insert(known.key.clone());
                *snapshot.files[&known.path].content.lock() = Content::Stored(StoredObject::of(known));
            }
        };
        let sender = Sender {
            store,
            listing: &listing,
            folder: self.keys.folder(snapshot.id),
            packing: self.packing,
            stored: Arc::default(),
            taken: None,
            on_sent: &on_sent,
        };
        let stored = sender.send(wanted).await?;
        on_sent(&stored);
        Box::pin(leave_sparse_packs(&sender, snapshot)).await?;
        drop(sender);
        drop(listing);
        // 3. Store the manifest.
        let manifest = self.manifest_of(snapshot)?;
        let objects: Objects =
            manifest.files.values().filter_map(|file| Some((file.content, file.object.clone()?))).collect();
        let size = manifest.size;
        let files = manifest.files_count;
        let encode = move || {
            let bytes = manifest.encode();
            Ok((sha256(&bytes), bytes))
        };
        let (digest, bytes) = blocking(encode).await?;
        hit(Point::ResultsManifest).map_err(CommitError::Failpoint)?;
        store.put_at(&self.keys.document(snapshot.id, Document::Manifest), bytes.into()).await?;
        // 4. Later uploads build on this one. No await follows, so that the record cannot lag behind.
        self.record(&objects)?;
        self.garbage
            .uploaded(snapshot.id, objects.iter().map(|(_, object)| object_of(&object.key)).collect());
        self.base = Some(objects);
        self.sent.get_mut().clear();
        Ok(StoredResults { id: snapshot.id, manifest: digest, size, files })
    }

    /// Removes the objects of this rank from before `reported` that neither it, nor a `kept` capture, nor the last
    /// upload names.
    ///
    /// # Errors
    /// Errors of the store. Nothing is removed if a manifest cannot be read.
    pub async fn collect(
        &mut self,
        store: &Store,
        reported: ResultsId,
        kept: &[ResultsId],
    ) -> Result<(), BlobError> {
        // Those of an unfinished upload, or of the restored results, may still get into a manifest.
        let mut needed = self.sent.get_mut().clone();
        needed.extend(self.base.iter().flatten().map(|(_, object)| object.key.clone()));
        if self.base.is_none() {
            let root = self.root.clone();
            let read = muster_proto::tasks::blocking(move || Record::Objects.read::<Objects>(&root)).await;
            let objects = read.unwrap_or_else(|error| Err(error.into()));
            let objects = objects.map_err(|source| BlobError::File {
                what: "read",
                path: self.root.clone(),
                source,
            })?;
            needed.extend(objects.into_iter().map(|(_, object)| object.key));
        }
        let needed: HashSet<String> = needed.iter().map(|key| object_of(key)).collect();
        self.garbage.collect(store, reported, kept, &needed).await
    }

    /// The files of a snapshot that are only on this machine, and their contents.
    fn lacking(&self, snapshot: &ResultsSnapshot) -> Result<(Vec<Wanted>, Held), CommitError> {
        let base = self.base.as_deref().unwrap_or_default();
        let by_content: HashMap<Beginning, &StoredObject> =
            base.iter().map(|(content, it)| (*content, it)).collect();
        let usable: HashSet<&str> = base.iter().map(|(_, object)| object.key.as_str()).collect();
        let sent = self.sent.lock();
        let mut wanted = Vec::new();
        let mut held = Held::default();
        let mut absent = None;
        for (path, file) in &snapshot.files {
            let mut content = file.content.lock();
            match &*content {
                Content::Stored(object)
                    if usable.contains(object.key.as_str()) || sent.contains(&object.key) => {}
                // A collection may have removed the object.
                Content::Stored(_) | Content::Absent => {
                    *content = Content::Absent;
                    absent = Some(path);
                }
                Content::Held(source) => {
                    // A file that was renamed or touched is compared, and not sent.
                    let alike = by_content.get(&file.facts.content);
                    let candidates = Vec::from_iter(alike.map(|it| known(path, it, source.stamp.size)));
                    wanted.push(Wanted { path: path.clone(), stamp: source.stamp, candidates });
                    held.files.insert(path.clone(), source.clone());
                }
            }
        }
        match absent {
            Some(path) => Err(CommitError::Changed { path: self.root.join(path) }),
            None => Ok((wanted, held)),
        }
    }

    fn manifest_of(&self, snapshot: &ResultsSnapshot) -> Result<ResultsManifest, CommitError> {
        let mut files = BTreeMap::new();
        for (path, file) in &snapshot.files {
            let Content::Stored(object) = file.content.lock().clone() else {
                return Err(CommitError::Changed { path: self.root.join(path) });
            };
            let mut facts = file.facts.clone();
            facts.object = Some(object);
            files.insert(path.clone(), facts);
        }
        Ok(ResultsManifest::new(self.keys, snapshot.id, files, snapshot.layout.clone()))
    }

    /// An outdated record would let a restarted agent name removed objects. Without one, it only uploads more.
    fn record(&self, objects: &Objects) -> Result<(), CommitError> {
        let recorded =
            Record::Objects.write(&self.root, objects).or_else(|_| Record::Objects.remove(&self.root));
        recorded.map_err(|source| CommitError::Read { path: self.root.clone(), source })
    }
}

/// Moves the files of a stored snapshot out of the packs that are mostly unused.
async fn leave_sparse_packs(sender: &Sender<'_>, snapshot: &ResultsSnapshot) -> Result<(), CommitError> {
    let mut files = Vec::new();
    for (path, file) in &snapshot.files {
        if let Content::Stored(object) = &*file.content.lock() {
            files.push(known(path, object, file.facts.content.size));
        }
    }
    let sparse = sparse_packs(files.iter().map(|file| file.key.as_str()));
    files.retain(|file| sparse.contains(FileKey::parse(&file.key).object));
    let moved = sender.relocate(files.clone()).await;
    if matches!(moved, Err(CommitError::Changed { .. })) {
        // The store has lost a pack, so the next capture reads the files.
        for file in &files {
            *snapshot.files[&file.path].content.lock() = Content::Absent;
        }
    }
    moved.map(drop)
}

fn object_of(key: &str) -> String {
    FileKey::parse(key).object.to_owned()
}

fn known(path: &str, object: &StoredObject, size: u64) -> KnownFile {
    KnownFile {
        path: path.to_owned(),
        size,
        stamp: None,
        sample: Sha256::default(),
        sha256: object.sha256,
        blake3: object.blake3,
        key: object.key.clone(),
    }
}
