//! Takes the backup for a restore from the store: the newest one that verifies. Out of scope: the restore itself,
//! which gets a plain backup file.

use super::error::BackupError;
use super::read::Verified;
use super::restore::check_rows;
use super::sealed::{Opener, Sealed, Unusable};
use super::stored::{Listing, download};
use crate::store::daily_backup::FOLDER;
use muster_security::authority::vault::Key;
use muster_store::{Store, StoreError};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// A decrypted backup in the temporary directory. It is removed when it is dropped.
#[derive(Debug)]
pub struct Fetched {
    dir: TempDir,
    /// Its key in the store.
    pub name: String,
    pub verified: Verified,
    /// Where it was written, if that is not where it was found, as in a copy of the store.
    pub written_to: Option<String>,
}

impl Fetched {
    #[must_use]
    pub fn file(&self) -> PathBuf {
        file_in(&self.dir)
    }
}

fn file_in(dir: &TempDir) -> PathBuf {
    dir.path().join("backup")
}

/// Fetches the newest backup that the key opens and whose rows can be read, or only the one with this `name`.
/// `skipped` gets each object that may be a later backup, with the reason.
///
/// # Errors
/// [`BackupError::NoneInStore`], or the store or the local disk fails.
pub async fn fetch(
    url: &str,
    recovery: &Key,
    name: Option<&str>,
    mut skipped: impl FnMut(&str, &Unusable),
) -> Result<Fetched, BackupError> {
    let temporary = std::env::temp_dir();
    let dir = tempfile::Builder::new()
        .prefix("muster-restore-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(&temporary)
        .map_err(BackupError::io(&temporary))?;
    // `Store::open` would create a mistyped directory.
    let store = Store::open_for(url, "", dir.path())?.unguarded()?;
    let place = store.address_of(FOLDER);
    // 1. Choose the candidates by their labels.
    let mut listing = match Listing::read(&store, FOLDER, Opener::Recovery(recovery)).await {
        Err(StoreError::Unmounted { .. }) => return Err(BackupError::NoneInStore(place)),
        listed => listed?,
    };
    if let Some(name) = name {
        listing.backups.retain(|it| it.label.name().ends_with(name));
        listing.others.retain(|(other, _)| other.ends_with(name));
    }
    let Listing { backups, mut others } = candidates(listing, &place);
    others.sort_by(|a, b| time_in(&b.0).cmp(time_in(&a.0)));
    let mut others = others.iter().peekable();
    // 2. Take the first one that verifies.
    for sealed in backups {
        let name = sealed.label.name();
        while let Some((other, why)) = others.next_if(|(other, _)| time_in(other) >= time_in(&name)) {
            skipped(other, why);
        }
        match verify(&store, &sealed, recovery, &file_in(&dir)).await? {
            Ok(verified) => {
                let written_to = (sealed.label.place != place).then_some(sealed.label.place);
                return Ok(Fetched { dir, name, verified, written_to });
            }
            Err(why) => skipped(&name, &why),
        }
    }
    others.for_each(|(other, why)| skipped(other, why));
    Err(BackupError::NoneInStore(place))
}

/// The end of a name, which claims the time of the backup. It only decides which objects are reported.
fn time_in(name: &str) -> &str {
    name.rsplit_once('/').map_or(name, |(_, time)| time)
}

/// Orders the backups, the newest first. A store has those of several clusters after a restore. If any cluster has
/// written one into `place`, the clusters that never have are strangers there.
fn candidates(listing: Listing, place: &str) -> Listing {
    let Listing { backups, mut others } = listing;
    let at_home: BTreeSet<String> =
        backups.iter().filter(|it| it.label.place == place).map(|it| it.label.cluster_id.clone()).collect();
    let (mut backups, foreign): (Vec<Sealed>, Vec<Sealed>) =
        backups.into_iter().partition(|it| at_home.is_empty() || at_home.contains(&it.label.cluster_id));
    others.extend(foreign.into_iter().map(|Sealed { label, .. }| {
        (label.name(), Unusable::OtherStore { cluster_id: label.cluster_id, place: label.place })
    }));
    // Log entries order only the backups of one cluster, and the sort keeps that order.
    let mut last_ms: BTreeMap<String, i64> = BTreeMap::new();
    for Sealed { label, .. } in &backups {
        last_ms.entry(label.cluster_id.clone()).or_insert(label.created_ms);
    }
    backups.sort_by_key(|it| Reverse(last_ms[&it.label.cluster_id]));
    Listing { backups, others }
}

/// Decrypts a backup into the file `path`, and reads each row, as the restore will.
async fn verify(
    store: &Store,
    sealed: &Sealed,
    recovery: &Key,
    path: &Path,
) -> Result<Result<Verified, Unusable>, BackupError> {
    let mut file = File::create(path).map_err(BackupError::io(path))?;
    if let Err(why) = download(store, sealed, &mut file, path).await? {
        return Ok(Err(why));
    }
    match check_rows(path, path, Some(recovery), |_| ()) {
        Ok((verified, _)) => Ok(Ok(verified)),
        Err(error) if error.is_local() => Err(error),
        Err(error) => Ok(Err(Unusable::Unreadable(error.to_string()))),
    }
}
