//! Lists, moves and deletes the objects below a folder of the store.

use crate::StoreError;
use crate::calls::Operation;
use crate::limits::{CALL_WITHIN, DELETE_WITHIN, LIST_WITHIN};
use crate::open::Backend;
use crate::store::Store;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStoreExt};
use percent_encoding::percent_decode_str;
use std::time::{Duration, SystemTime};

/// An object in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// The last time that it was written, by the clock of the store.
    pub modified: SystemTime,
}

impl Listed {
    /// Zero for a time in the future, which is one of a clock that is ahead.
    pub(crate) fn age(&self) -> Duration {
        self.modified.elapsed().unwrap_or_default()
    }
}

impl Store {
    /// Keys and sizes of all objects below the folder `prefix`, sorted by key.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        Ok(self.list_dated(prefix).await?.into_iter().map(|found| (found.key, found.size)).collect())
    }

    /// All objects below the folder `prefix`, sorted by key.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn list_dated(&self, prefix: &str) -> Result<Vec<Listed>, StoreError> {
        let listed = self.call(Operation::List, prefix, LIST_WITHIN, async {
            let found = self.objects(prefix)?.list(Some(&self.path(prefix))).try_collect::<Vec<_>>().await;
            found.map_err(|error| StoreError::of(prefix, &error))
        });
        let listed = self.told(prefix, listed.await).await?;
        let mut all: Vec<_> = listed.iter().map(|meta| self.listed(meta)).collect();
        // An empty folder looks like a missing one, and a missing directory may be a missing disk.
        if all.is_empty() {
            self.admit(prefix).await?;
        }
        all.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        Ok(all)
    }

    /// A text that tells an object from its copies, also from one that has replaced it. `None` if there is no such
    /// object.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn identity_of(&self, key: &str) -> Result<Option<String>, StoreError> {
        if let Backend::Local(local) = &self.0.backend {
            return local.inode_of(&self.path(key), key).await;
        }
        let Some(found) = self.look_at(key).await? else { return Ok(None) };
        // A replica of a bucket keeps the times, but has another name.
        let written = found.modified.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Ok(Some(format!("{} {}", self.address_of(key), written.as_millis())))
    }

    pub(crate) fn listed(&self, meta: &ObjectMeta) -> Listed {
        Listed { key: self.key_of(&meta.location), size: meta.size, modified: meta.last_modified.into() }
    }

    /// Names of the folders directly below the folder `prefix`, sorted.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.admit(prefix).await?;
        let listed = self.call(Operation::List, prefix, LIST_WITHIN, async {
            let found = self.objects(prefix)?.list_with_delimiter(Some(&self.path(prefix))).await;
            found.map_err(|error| StoreError::of(prefix, &error))
        });
        let folders = listed.await?.common_prefixes;
        let names = folders.iter().filter_map(Key::filename);
        let mut names: Vec<_> =
            names.map(|name| percent_decode_str(name).decode_utf8_lossy().into_owned()).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Moves an object, and replaces the one at `to`. Readers see the old or the new one.
    ///
    /// # Errors
    /// [`StoreError::Missing`] if `from` does not exist, or another error of the store.
    pub async fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        self.admit(to).await?;
        self.call(Operation::Write, to, CALL_WITHIN, async {
            let moved = self.objects(to)?.rename(&self.path(from), &self.path(to)).await;
            moved.map_err(|error| StoreError::of(from, &error))
        })
        .await
    }

    /// Deletes all objects below the folder `prefix` and returns their number. In a directory, it
    /// also deletes incomplete uploads.
    ///
    /// # Errors
    /// An error of the store. Some objects may remain.
    pub async fn remove_below(&self, prefix: &str) -> Result<usize, StoreError> {
        let keys = self.list(prefix).await?;
        let count = keys.len();
        self.delete(keys.into_iter().map(|(key, _)| key)).await?;
        if let Backend::Local(local) = &self.0.backend {
            local.remove_folder(&self.path(prefix), prefix).await?;
        }
        Ok(count)
    }

    /// Deletes objects. A missing object is not an error.
    ///
    /// # Errors
    /// The first error of the store, after an attempt to delete every object.
    pub async fn delete(&self, keys: impl IntoIterator<Item = String>) -> Result<(), StoreError> {
        let paths: Vec<_> = keys.into_iter().map(|key| self.path(&key)).collect();
        let Some(first) = paths.first().map(|path| self.key_of(path)) else { return Ok(()) };
        self.admit(&first).await?;
        let time = CALL_WITHIN + DELETE_WITHIN * u32::try_from(paths.len()).unwrap_or(u32::MAX);
        self.call(Operation::Delete, &first, time, async {
            let paths = futures::stream::iter(paths).map(Ok).boxed();
            let mut deleted = self.objects(&first)?.delete_stream(paths);
            let mut failed = None;
            while let Some(done) = deleted.next().await {
                match done {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => {
                        failed.get_or_insert(StoreError::of(&first, &error));
                    }
                }
            }
            failed.map_or(Ok(()), Err)
        })
        .await
    }
}
