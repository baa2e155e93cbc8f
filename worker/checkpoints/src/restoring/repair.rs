//! Checks the object of a file that a resume has not downloaded, and stores it again if need be. Later commits
//! name that object while the file is unchanged, so its loss would spoil them all.
//! Out of scope: damage that changes neither size nor time, which only a download shows.

use crate::fetch::{Fetcher, WHAT, WantedFile, ended, unwritten};
use crate::manifest::FileRow;
use muster_blobs::{BlobError, patiently};
use muster_model::jobs::attempt::Outcome;
use muster_store::{Hashes, StoreError};
use std::fs::File;
use std::path::Path;

impl Fetcher {
    /// `verified` has the content of `file`.
    pub async fn repair(&self, file: &WantedFile<'_>, verified: &Path) -> Result<(), Outcome> {
        let row = file.row;
        // Only rank 0 names the files of other ranks in its commits.
        let is_responsible = self.of.rank == 0 || row.is_uploaded_by(self.of.rank);
        // A local checkpoint resumes without the store.
        if file.near.is_some() || !is_responsible {
            return Ok(());
        }
        let looked = patiently(self.patience, WHAT, || self.is_as_committed(row)).await;
        if looked.map_err(|error| ended(self.of, &error))? {
            return Ok(());
        }
        tracing::warn!(
            file = row.path,
            "the store has lost or changed a checkpoint's file; storing it again"
        );
        let source = File::open(verified).map_err(|error| unwritten(&error))?;
        let stored = self.store.put_file(&row.key, source, row.size, Hashes::Blake3).await;
        stored.map(drop).map_err(|error| ended(self.of, &error))
    }

    async fn is_as_committed(&self, row: &FileRow) -> Result<bool, BlobError> {
        let found = self.store.look_at(&row.key).await?;
        let Some(object) = found.filter(|object| object.size == row.size) else { return Ok(false) };
        // A rank stores its manifest after its own files, but perhaps before those of other ranks.
        if !row.is_uploaded_by(self.of.rank) {
            return Ok(true);
        }
        let key = self.of.manifest_key();
        let look = || async { Ok::<_, StoreError>(self.store.look_at(&key).await?.map(|it| it.modified)) };
        let committed_at = *self.committed_at.get_or_try_init(look).await?;
        Ok(committed_at.is_none_or(|at| object.modified <= at))
    }
}
