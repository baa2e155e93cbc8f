//! Checks the object of a file that a resume has not downloaded, and stores it again if need be. Later commits
//! name that object while the file is unchanged, so its loss would spoil them all.
//! Out of scope: damage that changes neither size nor time, which only a download shows.

use crate::fetch::{Fetcher, WHAT, WantedFile, ended, unwritten};
use crate::known::Base;
use crate::manifest::FileRow;
use crate::packed::is_pack;
use muster_blobs::{BlobError, patiently};
use muster_model::artifacts::file_key::FileKey;
use muster_model::artifacts::pack::joined;
use muster_model::jobs::attempt::Outcome;
use muster_store::{Hashes, StoreError};
use std::collections::BTreeMap;
use std::fs::File;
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

    /// Stores a pack again if these files and what is left of it give all of it. Then each writer has the same bytes,
    /// whereas a part could replace what another rank has just repaired.
    async fn repair_pack(
        &self,
        object: &str,
        size: u64,
        files: &[WantedFile<'_>],
        dir: &Path,
    ) -> Result<(), Outcome> {
        let left = match patiently(self.patience, WHAT, || self.store.get_at(object)).await {
            Ok(bytes) if is_pack(object, &bytes) => return Ok(()),
            Ok(bytes) => bytes.to_vec(),
            Err(BlobError::Missing { .. }) => Vec::new(),
            Err(error) => return Err(ended(self.of, &error)),
        };
        let mut contents = BTreeMap::new();
        for file in files {
            let Some(packed) = FileKey::parse(&file.row.key).packed else { continue };
            let content = std::fs::read(dir.join(&file.row.path)).map_err(|error| unwritten(&error))?;
            contents.insert(packed.range.start as usize, content);
        }
        let Some(pack) = whole_pack(object, size as usize, left, &contents) else {
            tracing::warn!(object, "this worker has only a part of the pack; the next save stores its files");
            self.lost_packs.lock().insert(object.to_owned());
            return Ok(());
        };
        self.store.put_at(object, pack.into()).await.map_err(|error| ended(self.of, &error))
    }

    /// What later commits may name of the restored files in `dir`. Blocks.
    pub fn base_of(&self, rows: &[FileRow], dir: &Path) -> Result<Base, Outcome> {
        let lost = self.lost_packs.lock();
        let stored = rows.iter().filter(|row| !lost.contains(FileKey::parse(&row.key).object));
        Base::of_restored(self.of, stored, dir).map_err(|error| unwritten(&error))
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

/// The verified pack from its remains and from contents by their offsets. `None` if something is in neither.
fn whole_pack(
    object: &str,
    size: usize,
    mut left: Vec<u8>,
    contents: &BTreeMap<usize, Vec<u8>>,
) -> Option<Vec<u8>> {
    left.resize(size, 0);
    for (start, content) in contents {
        left.get_mut(*start..start + content.len())?.copy_from_slice(content);
    }
    // Only all contents together give a lost head.
    let built = joined(&contents.values().map(Vec::as_slice).collect::<Vec<_>>());
    [left, built].into_iter().find(|bytes| is_pack(object, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::known::KnownFile;
    use crate::manifest::{Of, sha256};
    use crate::packed::NewObjects;
    use bytes::Bytes;
    use muster_blobs::{Packing, Store};
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
    use std::time::Duration;

    #[tokio::test]
    async fn pack_is_stored_again_only_whole_and_is_otherwise_not_named_again() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let of =
            Of { at: IndexRef::new(JobId(1), TaskNo(0), 0), token: Token(5), rank: 0, step: 1, revision: 0 };
        let contents = ["a", "b", "c"].map(|name| {
            std::fs::write(top.path().join(name), name).unwrap();
            (KnownFile::small(name.to_owned(), 1, sha256(name.as_bytes())), Bytes::from(name))
        });
        let NewObjects { files, objects } = NewObjects::of("saved", Packing::Packs, contents.into());
        let [(object, whole)] = &objects[..] else { panic!("{objects:?}") };
        let row = |KnownFile { path, size, sha256, blake3, key, .. }| FileRow {
            path,
            size,
            mode: 0o644,
            sha256,
            blake3,
            key,
        };
        let rows: Vec<FileRow> = files.into_iter().map(row).collect();
        let wanted: Vec<_> = rows.iter().map(|row| WantedFile { row, modified: None, near: None }).collect();
        let cut = whole.slice(..whole.len() - 1);

        for (left, own, expected) in [
            (None, 0..3, Some(whole)),
            (None, 0..2, None),
            (Some(&cut), 2..3, Some(whole)),
            (Some(&cut), 0..2, Some(&cut)),
        ] {
            match left {
                Some(left) => store.put_at(object, left.clone()).await.unwrap(),
                None => store.delete(vec![object.clone()]).await.unwrap(),
            }
            let fetcher = Fetcher::plain(Duration::ZERO, &store, of);
            fetcher.repair(&wanted[own], top.path()).await.unwrap();
            assert_eq!(store.get_at(object).await.ok().as_ref(), expected);
            let named = fetcher.base_of(&rows, top.path()).unwrap().files().count();
            assert_eq!(named, if expected == Some(whole) { 3 } else { 0 });
        }
    }
}
