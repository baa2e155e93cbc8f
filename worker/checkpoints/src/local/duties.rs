//! Uploads and removes copies as members advise. This runs beside the attempts and after their end. A
//! worker without copies asks nothing.

use super::shelf::{Shelf, remove};
use crate::collect::Garbage;
use crate::fetch::FILES_AT_ONCE;
use crate::known::has_digest;
use crate::manifest::{FileRow, Manifest, Of};
use crate::packed::is_pack;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use muster_blobs::BlobError;
use muster_model::jobs::checkpoint::Sha256;
use muster_model::training::copies::{Duty, News, PartId, Question};
use muster_proto::tasks;
use muster_store::{Digest, Hashes};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// Interval between two questions, and so between two tries of an upload.
const EVERY: Duration = Duration::from_secs(2);
/// Maximum number of parts that are uploaded in parallel.
const UPLOADS_MAX: usize = 8;

impl Shelf {
    /// Runs until the future is dropped.
    pub async fn tend(self: Arc<Self>) {
        let mut uploads: BTreeMap<PartId, AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            let held = self.list();
            if held.is_empty() {
                self.changed.notified().await;
                continue;
            }
            uploads.retain(|_, upload| !upload.is_finished());
            let duties = self.ask(Question::Duties(held.clone())).await.duties;
            for (id, duty) in held.into_iter().zip(duties) {
                let Duty::Upload(digest) = duty else {
                    drop(uploads.remove(&id));
                    if duty == Duty::Remove {
                        remove(self.dir(id.into())).await;
                    }
                    continue;
                };
                // One step after another, so that all ranks of a gang complete the same one first.
                let is_busy = uploads.keys().any(|other| (other.at, other.rank) == (id.at, id.rank));
                if !is_busy && uploads.len() < UPLOADS_MAX {
                    uploads
                        .insert(id, AbortOnDropHandle::new(tasks::spawn(self.clone().deliver(id, digest))));
                }
            }
            let _ = tokio::time::timeout(EVERY, self.changed.notified()).await;
        }
    }

    /// Uploads a committed part, and has the result recorded.
    async fn deliver(self: Arc<Self>, part: PartId, digest: Sha256) {
        let (token, step) = (part.token, part.step);
        let news = match self.upload(part.into(), digest).await {
            Ok(true) => News::Stored,
            Ok(false) => {
                tracing::error!(%token, step, "the copy of a checkpoint is damaged; check the disk");
                News::Damaged
            }
            Err(error) => {
                tracing::warn!(%token, step, %error,
                    "cannot upload a local checkpoint; it stays on its workers; retrying");
                return;
            }
        };
        let kept = self.ask(Question::Tell { part, news }).await.kept;
        self.changed.notify_one();
        tasks::spawn(async move {
            if let Err(error) = Garbage::default().collect(&self.store, part.at, &kept).await {
                tracing::debug!(%token, %error, "old checkpoints stay until the next upload");
            }
        });
    }

    /// Uploads the files of a copy, and then its manifest. Returns `false` if the copy is damaged.
    pub(super) async fn upload(&self, of: Of, digest: Sha256) -> Result<bool, BlobError> {
        let (dir, key) = (self.dir(of), of.manifest_key());
        let Some(bytes) = readable(tokio::fs::read(dir.join(&key)).await, &dir)? else { return Ok(false) };
        let Ok(manifest) = Manifest::decode(&bytes, of, Some(digest)) else { return Ok(false) };
        // The other holder may have been faster. During an outage, this fails before any file is read.
        match self.store.get_at(&key).await {
            Ok(stored) if stored == bytes => return Ok(true),
            Ok(_) | Err(BlobError::Missing { .. }) => {}
            Err(error) => return Err(error),
        }
        let mut sending = Vec::new();
        for (file, row) in manifest.objects() {
            sending.push(match file.packed {
                Some(_) => self.upload_pack(&dir, file.object).left_future(),
                None => self.upload_file(&dir, row).right_future(),
            });
        }
        let intact: Vec<bool> = stream::iter(sending).buffer_unordered(FILES_AT_ONCE).try_collect().await?;
        if intact.contains(&false) {
            return Ok(false);
        }
        self.store.put_at(&key, bytes.into()).await?;
        Ok(true)
    }

    /// As [`Self::upload_file`].
    async fn upload_pack(&self, dir: &Path, object: &str) -> Result<bool, BlobError> {
        let Some(bytes) = readable(tokio::fs::read(dir.join(object)).await, dir)? else { return Ok(false) };
        if !is_pack(object, &bytes) {
            return Ok(false);
        }
        self.store.put_at(object, bytes.into()).await?;
        Ok(true)
    }

    /// Verifies the file first, so that a damaged one never replaces the upload of the other holder.
    async fn upload_file(&self, dir: &Path, row: &FileRow) -> Result<bool, BlobError> {
        let path = dir.join(&row.key);
        let size = row.size;
        let digest = row.digest();
        let verify = move || -> io::Result<Option<File>> {
            let file = File::open(path)?;
            Ok(has_digest(&file, size, digest)?.then_some(file))
        };
        let verified = tasks::blocking(verify).await.map_err(|_| BlobError::Stopped)?;
        let Some(file) = readable(verified, dir)?.flatten() else { return Ok(false) };
        Ok(match digest {
            Digest::Blake3(hash) => {
                self.store.put_file(&row.key, file, size, Hashes::Blake3).await?.blake3 == hash
            }
            Digest::Sha256(hash) => {
                self.store.put_file(&row.key, file, size, Hashes::Both).await?.sha256 == Some(hash)
            }
        })
    }
}

/// `None` if the file is lost for good. Other errors, such as too many open files, may pass.
fn readable<T>(read: io::Result<T>, dir: &Path) -> Result<Option<T>, BlobError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EIO)) => Ok(None),
        Err(source) => Err(BlobError::File { what: "read", path: dir.to_owned(), source }),
    }
}
