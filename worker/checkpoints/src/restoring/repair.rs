//! Checks the object of a file that a resume has not downloaded, and stores it again if need be. Later commits
//! name that object while the file is unchanged, so its loss would spoil them all.
//! Out of scope: damage that changes neither size nor time, which only a download shows.

use crate::fetch::{Fetcher, WHAT, WantedFile, ended, unwritten};
use crate::manifest::FileRow;
use muster_blobs::{BlobError, patiently};
use muster_model::artifacts::file_key::FileKey;
use muster_model::jobs::attempt::Outcome;
use muster_store::{Hashes, StoreError};
use std::fs::File;
use std::io::Read;
use std::path::Path;

impl Fetcher {
    /// `files` are of one object, and `dir` has their verified contents.
    pub async fn repair(&self, files: &[WantedFile<'_>], dir: &Path) -> Result<(), Outcome> {
        let file = files[0];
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
        let FileKey { object, packed } = FileKey::parse(&row.key);
        tracing::warn!(
            file = row.path,
            object,
            "the store has lost or changed a checkpoint's file; storing it again"
        );
        if let Some(packed) = packed {
            return self.repair_pack(object, packed.pack_bytes, files, dir).await;
        }
        let source = File::open(dir.join(&row.path)).map_err(|error| unwritten(&error))?;
        let stored = self.store.put_file(&row.key, source, row.size, Hashes::Blake3).await;
        stored.map(drop).map_err(|error| ended(self.of, &error))
    }

    /// Writes the files into what is left of their pack. Other checkpoints and ranks may need its other ranges, and
    /// this worker does not have those. Readers of the store verify only their ranges, and never read the head.
    async fn repair_pack(
        &self,
        object: &str,
        size: u64,
        files: &[WantedFile<'_>],
        dir: &Path,
    ) -> Result<(), Outcome> {
        let left = match patiently(self.patience, WHAT, || self.store.get_at(object)).await {
            Ok(bytes) => bytes.to_vec(),
            Err(BlobError::Missing { .. }) => Vec::new(),
            Err(error) => return Err(ended(self.of, &error)),
        };
        let mut pack = left.clone();
        pack.resize(size as usize, 0);
        for file in files {
            let Some(packed) = FileKey::parse(&file.row.key).packed else { continue };
            let Some(place) = pack.get_mut(packed.range.start as usize..packed.range.end as usize) else {
                continue;
            };
            let read = File::open(dir.join(&file.row.path)).and_then(|mut source| source.read_exact(place));
            read.map_err(|error| unwritten(&error))?;
        }
        if pack == left {
            return Ok(());
        }
        self.store.put_at(object, pack.into()).await.map_err(|error| ended(self.of, &error))
    }

    async fn is_as_committed(&self, row: &FileRow) -> Result<bool, BlobError> {
        let FileKey { object, packed } = FileKey::parse(&row.key);
        let size = packed.map_or(row.size, |packed| packed.pack_bytes);
        let found = self.store.look_at(object).await?;
        let Some(object) = found.filter(|object| object.size == size) else { return Ok(false) };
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
