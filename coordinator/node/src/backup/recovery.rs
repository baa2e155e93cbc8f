//! Whether a recovery key opens a backup. Each backup needs the key that the cluster had when it was made.

use super::error::BackupError;
use muster_model::access::identity::{Authority, IdentityKey, IdentityRow};
use muster_model::row_key;
use muster_security::authority::vault::Key;
use muster_state::Row;
use muster_storage::{Disk, RocksDisk, Table, keys, rows};
use std::path::Path;

/// Checks that the key, if there is one, opens the CA in an unpacked backup, and with it the secrets. Returns
/// whether the backup has a CA. `created`: the time of the backup.
///
/// # Errors
/// [`BackupError::RecoveryKey`], or the row is damaged.
pub(super) fn check(
    disk: &RocksDisk,
    file: &Path,
    created: &str,
    recovery: Option<&Key>,
) -> Result<bool, BackupError> {
    let Some(authority) = authority(disk, file)? else { return Ok(false) };
    match recovery.map(|key| key.unwrap(&authority.by_recovery)) {
        Some(Err(_)) => Err(BackupError::RecoveryKey { path: file.to_owned(), created: created.to_owned() }),
        Some(Ok(_)) | None => Ok(true),
    }
}

/// The CA in the rows of a backup. `None` if its cluster had none.
fn authority(disk: &RocksDisk, file: &Path) -> Result<Option<Authority>, BackupError> {
    let bad = |reason: String| BackupError::Unpack { path: file.to_owned(), reason };
    let key = keys::encode(&row_key::Key::Identity(IdentityKey::Authority));
    let Some(bytes) = disk.get(Table::Data, &key).map_err(|error| bad(error.to_string()))? else {
        return Ok(None);
    };
    let Row::Identity(row) = rows::decode::<Row>(&bytes).map_err(bad)? else {
        return Err(bad("the row of the CA has another kind".to_owned()));
    };
    match *row {
        IdentityRow::Authority(authority) => Ok(Some(authority)),
        _ => Err(bad("the row of the CA has another kind".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_security::{ClusterSecret, authority};
    use muster_storage::{Change, Kind};

    #[test]
    fn recovery_key_opens_only_the_backups_of_its_time() {
        let dir = tempfile::tempdir().expect("dir");
        let disk = RocksDisk::open(dir.path(), Kind::State).expect("open");
        let file = Path::new("a.backup");
        let (old, new) = (Key::generate(), Key::generate());
        let check = |key: Option<&Key>| check(&disk, file, "2026-12-24T00:00:00Z", key);
        assert!(matches!(check(Some(&old)), Ok(false)), "no CA");

        let secret = ClusterSecret::generate();
        let created = authority::Authority::create("c0ffee", &secret, &old, true).expect("created");
        let row = Row::Identity(Box::new(IdentityRow::Authority(created.record().clone())));
        let key = keys::encode(&row_key::Key::Identity(IdentityKey::Authority));
        disk.write(vec![Change::Put(Table::Data, key, rows::encode(&row))]).expect("written");
        for key in [Some(&old), None] {
            assert!(matches!(check(key), Ok(true)));
        }
        let wrong = check(Some(&new)).expect_err("a later key");
        assert!(wrong.to_string().contains("2026-12-24") && wrong.hint().contains("at that time"), "{wrong}");
    }
}
