//! The backups in the store: writes, lists, reads and rotates them. The store is the only list of them, and only
//! an authentic label counts, so a lost or forged object misleads neither the leader nor a restore.
//!
//! Out of scope: when one is written (`daily`), and which one a restore takes (`fetch`).

use super::sealed::{ClusterKeys, HEADER_BYTES_MAX, Label, Opener, Sealed, Unusable};
use super::stream::StateCopy;
use super::{BackupError, write};
use crate::core_machine::CoreMachine;
use crate::store::daily_backup::FOLDER;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_storage::RocksDisk;
use muster_storage::util::background;
use muster_store::{Store, StoreError};
use std::cmp::Reverse;
use std::io::{self, Write};
use std::path::Path;

/// Number of backups that a cluster keeps.
pub(super) const KEPT: usize = 7;

/// The objects in a folder of backups.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// With an authentic label, their own name and their whole length. The highest log entry comes first, because
    /// the clock of a leader can be wrong.
    pub backups: Vec<Sealed>,
    /// By name.
    pub others: Vec<(String, Unusable)>,
}

impl Listing {
    /// Reads the labels below `folder`.
    pub(super) async fn read(store: &Store, folder: &str, opener: Opener<'_>) -> Result<Self, StoreError> {
        let mut listing = Self::default();
        for (name, size) in store.list(folder).await? {
            let start = unless_passing(store.read_range(&name, 0, size.min(HEADER_BYTES_MAX)).await)?;
            match start.and_then(|start| identify(&name, size, &start, opener)) {
                Ok(sealed) => listing.backups.push(sealed),
                Err(why) => listing.others.push((name, why)),
            }
        }
        listing.backups.sort_by_key(|it| Reverse((it.label.index, it.label.created_ms)));
        Ok(listing)
    }

    /// What a cluster deletes from its own folder: nothing before it has [`KEPT`] backups for its current key, and
    /// then the older ones, also those that are damaged or have an earlier key.
    pub(super) fn surplus(&self) -> Vec<String> {
        let Some((kept, older)) = self.backups.split_at_checked(KEPT) else { return Vec::new() };
        let is_before_all = |name: &String| kept.iter().all(|it| *name < it.label.name());
        let former = self.others.iter().filter(|(name, why)| {
            matches!(why, Unusable::OtherKey | Unusable::Damaged(_) | Unusable::Length { .. })
                && is_before_all(name)
        });
        older.iter().map(|it| it.label.name()).chain(former.map(|(name, _)| name.clone())).collect()
    }
}

pub(super) fn folder_of(cluster_id: &str) -> String {
    format!("{FOLDER}/{cluster_id}")
}

fn identify(name: &str, size: u64, start: &[u8], opener: Opener<'_>) -> Result<Sealed, Unusable> {
    let sealed = Sealed::open(start, opener)?;
    if sealed.label.name() != name {
        return Err(Unusable::Renamed(sealed.label.name()));
    }
    if sealed.size() != size {
        return Err(Unusable::Length { found: size, expected: sealed.size() });
    }
    Ok(sealed)
}

/// Separates an outage, which says nothing about a backup, from the fault of one object.
fn unless_passing<T>(read: Result<T, StoreError>) -> Result<Result<T, Unusable>, StoreError> {
    match read {
        Ok(value) => Ok(Ok(value)),
        Err(error) if error.is_passing() => Err(error),
        Err(error) => Ok(Err(Unusable::Unreadable(error.to_string()))),
    }
}

/// Decrypts a backup into `file`, which is at `path`. Each part is authenticated before it is written.
pub(super) async fn download(
    store: &Store,
    sealed: &Sealed,
    file: &mut (impl Write + Send),
    path: &Path,
) -> Result<Result<(), Unusable>, BackupError> {
    let name = sealed.label.name();
    for number in 0..sealed.parts() {
        let range = sealed.range(number);
        let part = unless_passing(store.read_range(&name, range.start, range.end).await)?;
        match part.and_then(|part| sealed.open_part(number, &part)) {
            Ok(plain) => file.write_all(&plain).map_err(BackupError::io(path))?,
            Err(why) => return Ok(Err(why)),
        }
    }
    Ok(Ok(()))
}

/// Why the store did not get a backup.
#[derive(Debug, thiserror::Error)]
pub(super) enum UploadError {
    #[error("the state of the leader cannot be read: {0}")]
    State(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the new backup cannot be read back: {0}")]
    ReadBack(String),
}

/// Checks the copy, writes it into the store, and reads it back. It needs no space on the disk of the member.
pub(super) async fn upload(store: &Store, keys: &ClusterKeys, copy: StateCopy) -> Result<Label, UploadError> {
    // 1. The backup of a damaged disk must not take the place of a good one. An upload needs the exact size.
    let (copy, bytes) = background::run("muster-backup", move || {
        muster_raft::check_copy::<CoreMachine, RocksDisk>(&copy.files)?;
        let mut bytes = 0;
        write(&copy.files, copy.head.clone(), |_, chunk| {
            bytes += chunk.len() as u64;
            true
        })?;
        Ok((copy, bytes))
    })
    .await?;
    let label = Label {
        cluster_id: copy.head.cluster_id.clone(),
        index: copy.head.index,
        created_ms: parse_rfc3339(&copy.head.created).map_err(|error| io::Error::other(error.to_string()))?,
        place: store.address_of(FOLDER),
        bytes,
    };
    // 2. Write it.
    let (_, mut chunks) = copy.stream().await?;
    let (sealed, object) = Sealed::seal(label, keys, std::iter::from_fn(move || chunks.blocking_recv()))?;
    let name = sealed.label.name();
    store.put_from(&name, object, sealed.size()).await?;
    // 3. Read it back.
    let why = match download(store, &sealed, &mut io::sink(), Path::new(&name)).await {
        Ok(Ok(())) => return Ok(sealed.label),
        Ok(Err(why)) => why.to_string(),
        Err(error) => error.to_string(),
    };
    store.delete([name]).await?;
    Err(UploadError::ReadBack(why))
}
