//! Reads a part from the nearest copy: this worker's disk, then another worker. What neither has intact,
//! the caller reads from the store.

use super::link::{Hello, Link, Unreceived};
use super::shelf::Shelf;
use crate::fetch::{ended, unwritten};
use crate::manifest::{FileRow, Of, sha256};
use crate::packed::{PackRead, Target, is_pack, pack_of, write_all};
use bytes::Bytes;
use muster_blobs::{BlobError, Store};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::Part;
use muster_model::training::copies::Question;
use muster_store::{Digest, StoreError};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// How long a resume waits for holders that are not lost, if the store lacks the part. A dead worker
/// counts as lost after a third of this time, and an agent restarts sooner.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

/// The copies of one part.
pub(crate) struct Nearest {
    shelf: Arc<Shelf>,
    of: Of,
    part: Part,
    own: Option<Store>,
    remote: Mutex<Remote>,
}

#[derive(Default)]
struct Remote {
    link: Option<Link>,
    is_given_up: bool,
}

#[derive(Clone, Copy)]
enum Wanted<'a> {
    Manifest,
    /// The key of its object.
    Pack(&'a str),
    /// With its destination.
    File(&'a FileRow, &'a Path),
}

impl Nearest {
    /// `None` if only the store has the part.
    pub fn of(shelf: Option<&Arc<Shelf>>, of: Of, part: &Part) -> Option<Self> {
        let shelf = shelf.filter(|_| part.copies.holders().next().is_some())?.clone();
        let own = if shelf.has(of) { shelf.open(of).ok() } else { None };
        Some(Self { shelf, of, part: *part, own, remote: Mutex::default() })
    }

    /// The committed manifest, if a worker has it.
    pub async fn manifest(&self) -> Option<Bytes> {
        if let Some(own) = &self.own
            && let Ok(bytes) = own.get_at(&self.of.manifest_key()).await
            && sha256(&bytes) == self.part.manifest
        {
            return Some(bytes);
        }
        Box::pin(self.read_remote(Wanted::Manifest)).await.ok()?.map(Bytes::from)
    }

    /// Writes verified files of the object of `row`. Returns whether a worker had them. A failure of this worker's
    /// disk is an error, because the store would report the part as missing, and the checkpoint would be dropped.
    pub async fn files(&self, row: &FileRow, files: &[Target<'_>]) -> Result<bool, Outcome> {
        if let Some(pack) = pack_of(files) {
            let Some(bytes) = self.pack(&pack).await? else { return Ok(false) };
            let contents = pack.cut(&bytes, 0).map_err(|error| ended(self.of, &BlobError::from(error)))?;
            return write_all(files, contents).await.map(|()| true).map_err(|error| ended(self.of, &error));
        }
        for file in files {
            if !self.file(row, file.digest, &file.to).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn pack(&self, pack: &PackRead) -> Result<Option<Bytes>, Outcome> {
        let object = pack.object.as_str();
        if let Some(own) = &self.own {
            match own.get_at(object).await {
                Ok(bytes) if is_pack(object, &bytes) => return Ok(Some(bytes)),
                Ok(_) => tracing::warn!(object, "a local checkpoint is damaged; trying other copies"),
                Err(error) => tracing::warn!(%error, "cannot read a local checkpoint; trying other copies"),
            }
        }
        let read = Box::pin(self.read_remote(Wanted::Pack(object))).await;
        read.map(|found| found.map(Bytes::from)).map_err(|error| unwritten(&error))
    }

    async fn file(&self, row: &FileRow, digest: Digest, to: &Path) -> Result<bool, Outcome> {
        if let Some(own) = &self.own {
            match muster_store::Store::get_file(own, &row.key, to, row.size, digest).await {
                Ok(()) => return Ok(true),
                Err(StoreError::Local { source, .. }) => return Err(unwritten(&source)),
                Err(error) => tracing::warn!(%error, "cannot read a local checkpoint; trying other copies"),
            }
        }
        let read = Box::pin(self.read_remote(Wanted::File(row, to))).await;
        read.map(|found| found.is_some()).map_err(|error| unwritten(&error))
    }

    async fn read_remote(&self, wanted: Wanted<'_>) -> io::Result<Option<Vec<u8>>> {
        let mut remote = self.remote.lock().await;
        if let Some(link) = &mut remote.link
            && let Some(bytes) = self.read(link, wanted).await?
        {
            return Ok(Some(bytes));
        }
        remote.link = None;
        let mut waited = Duration::ZERO;
        while !remote.is_given_up {
            let answer = self.shelf.ask(Question::Sources(self.of.into())).await;
            // The time without a leader does not count.
            let since = Instant::now();
            let hello = Hello { from: answer.own.worker, of: self.of, is_push: false };
            for peer in &answer.peers {
                let Ok(mut link) = Link::dial(&self.shelf.key, peer, hello).await else { continue };
                if let Some(bytes) = self.read(&mut link, wanted).await? {
                    // The files may follow much later, and the peer limits its connections.
                    remote.link =
                        (!matches!(wanted, Wanted::Manifest) && self.part.files > 1).then_some(link);
                    return Ok(Some(bytes));
                }
            }
            if answer.peers.is_empty() || waited >= PATIENCE || self.is_stored().await {
                remote.is_given_up = true;
            } else {
                sleep(PAUSE).await;
                waited += since.elapsed();
            }
        }
        Ok(None)
    }

    /// The bytes of the manifest or a pack, or none for a file. `None` if the peer has failed.
    async fn read(&self, link: &mut Link, wanted: Wanted<'_>) -> io::Result<Option<Vec<u8>>> {
        let received = match wanted {
            Wanted::Manifest => {
                return Ok(link
                    .manifest(self.of)
                    .await
                    .ok()
                    .filter(|bytes| sha256(bytes) == self.part.manifest));
            }
            Wanted::Pack(object) => link.pack(object).await.map_err(Unreceived::Peer),
            Wanted::File(row, to) => link.file(row, to).await.map(|_| Vec::new()),
        };
        match received {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Unreceived::Disk(error)) => Err(error),
            Err(Unreceived::Peer(error)) => {
                tracing::info!(%error, "cannot read a checkpoint from another worker; trying other copies");
                Ok(None)
            }
        }
    }

    async fn is_stored(&self) -> bool {
        let key = self.of.manifest_key();
        !self.part.copies.is_pending
            || matches!(timeout(PAUSE, self.shelf.store.exists_at(&key)).await, Ok(Ok(true)))
    }
}
