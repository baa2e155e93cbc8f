//! Tests of the backups in a store that others can write: what counts, what a restore takes, and what is deleted.

use super::daily::due_in;
use super::sealed::{ClusterKeys, Label, Opener, PART_BYTES, Sealed, Unusable};
use super::stored::{KEPT, Listing, download, folder_of, upload};
use super::stream::StateCopy;
use super::{BackupError, Head, fetch};
use crate::store::daily_backup::FOLDER;
use bytes::Bytes;
use muster_model::values::rfc3339::rfc3339;
use muster_security::Secrets;
use muster_security::authority::Authority;
use muster_security::authority::vault::Key;
use muster_storage::{Disk, Kind, RocksDisk};
use muster_store::Store;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

const DAY_MS: i64 = 24 * 3_600_000;

/// A store, and the keys of a cluster.
struct Site {
    dir: tempfile::TempDir,
    store: Store,
    recovery: Key,
    keys: ClusterKeys,
}

fn keys_for(recovery: &Key) -> ClusterKeys {
    let secrets = Secrets::generate();
    let authority = Authority::create("a", &secrets.cluster, recovery, true).expect("a CA");
    ClusterKeys::of(authority.record(), &secrets).expect("its keys")
}

fn label(cluster: &str, day: i64, bytes: u64) -> Label {
    let index = day.unsigned_abs();
    Label { cluster_id: cluster.to_owned(), index, created_ms: day * DAY_MS, place: String::new(), bytes }
}

/// The object of a backup with this content.
fn object(label: &Label, keys: &ClusterKeys, content: &[u8]) -> Vec<u8> {
    let chunks = content.chunks(700_000).map(|chunk| Ok(Bytes::copy_from_slice(chunk)));
    let (sealed, mut reader) = Sealed::seal(label.clone(), keys, chunks).expect("sealed");
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).expect("read");
    assert_eq!(bytes.len() as u64, sealed.size());
    bytes
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("dir");
        let store = Store::open(&format!("file://{}/store", dir.path().display())).expect("a store");
        let recovery = Key::generate();
        Self { dir, store, keys: keys_for(&recovery), recovery }
    }

    async fn put(&self, name: &str, bytes: Vec<u8>) {
        self.store.put_at(name, bytes.into()).await.expect("written");
    }

    async fn get(&self, name: &str) -> Vec<u8> {
        self.store.get_at(name).await.expect("read").to_vec()
    }

    /// Uploads the backup of an empty state into `store`, and returns its name.
    async fn back_up(&self, store: &Store, cluster: &str, index: u64, day: i64) -> String {
        // A thread may still be deleting the copy of an earlier state.
        let dir = self.dir.path().join(format!("state-{cluster}-{index}-{day}"));
        let disk = RocksDisk::open(&dir, Kind::State).expect("open");
        let created = rfc3339(day * DAY_MS);
        let head = Head { cluster_id: cluster.to_owned(), index, created, ..Head::default() };
        let copy = StateCopy { files: disk.checkpoint().expect("a copy"), head };
        upload(store, &self.keys, copy).await.expect("uploaded").name()
    }

    /// The content of the only backup, as a restore reads it.
    async fn content(&self) -> Result<Vec<u8>, Unusable> {
        let listing = Listing::read(&self.store, FOLDER, Opener::Recovery(&self.recovery)).await;
        let Listing { backups, mut others } = listing.expect("listed");
        let Some(sealed) = backups.first() else { return Err(others.remove(0).1) };
        let mut content = Vec::new();
        download(&self.store, sealed, &mut content, Path::new("")).await.expect("read")?;
        Ok(content)
    }

    /// The name that a restore takes, and those that it reports.
    async fn fetched(&self, name: Option<&str>) -> (Result<String, BackupError>, Vec<String>) {
        let mut skipped = Vec::new();
        let fetched =
            fetch(self.store.url(), &self.recovery, name, |name, _| skipped.push(name.to_owned())).await;
        (fetched.map(|it| it.name), skipped)
    }
}

#[tokio::test]
async fn stored_backup_reveals_nothing_and_opens_only_unchanged() {
    let site = Site::new();
    let content = b"a token in clear text ".repeat(100_000);
    let label = label("a", 1, content.len() as u64);
    let whole = object(&label, &site.keys, &content);
    assert!(!whole.windows(5).take(50_000).any(|part| part == b"token"));
    site.put(&label.name(), whole.clone()).await;
    assert!(site.content().await.is_ok_and(|found| found == content));

    let sealed = Sealed::open(&whole, Opener::Member(&site.keys)).expect("its label");
    let [first, second] = [0, 1].map(|number| sealed.range(number).start as usize);
    let third = sealed.range(1).end as usize;
    for at in 0..first {
        let mut changed = whole[..first].to_vec();
        changed[at] ^= 1;
        for opener in [Opener::Member(&site.keys), Opener::Recovery(&site.recovery)] {
            assert!(Sealed::open(&changed, opener).is_err(), "byte {at}");
        }
    }
    let mut flipped = whole.clone();
    flipped[third + 20] ^= 1;
    let swapped = [&whole[..first], &whole[second..third], &whole[first..second], &whole[third..]].concat();
    let spliced = [&whole[..second], &object(&label, &site.keys, &content)[second..]].concat();
    let expected = whole.len() as u64;
    for (bytes, why) in [
        (flipped, Unusable::Damaged(third as u64)),
        (swapped, Unusable::Damaged(first as u64)),
        (spliced, Unusable::Damaged(second as u64)),
        (whole[..third].to_vec(), Unusable::Length { found: third as u64, expected }),
        (object(&label, &keys_for(&Key::generate()), &content), Unusable::OtherKey),
        (Vec::new(), Unusable::NotABackup),
    ] {
        site.put(&label.name(), bytes).await;
        assert_eq!(site.content().await.err(), Some(why));
    }

    let exact = vec![7; PART_BYTES as usize];
    site.put(&label.name(), object(&Label { bytes: PART_BYTES, ..label.clone() }, &site.keys, &exact)).await;
    assert!(site.content().await.is_ok_and(|found| found == exact));
}

#[tokio::test]
async fn stored_backups_rotate_only_by_seven_authentic_ones() {
    let site = Site::new();
    let name = |day| label("a", day, 1).name();
    let put = async |cluster: &str, day: i64, keys: &ClusterKeys| {
        let label = label(cluster, day, 1);
        site.put(&label.name(), object(&label, keys, b"x")).await;
    };
    let surplus = async || {
        let listing = Listing::read(&site.store, &folder_of("a"), Opener::Member(&site.keys)).await;
        listing.expect("listed").surplus()
    };
    // The cluster before a restore, an earlier key, and a file of an operator.
    let other_keys = keys_for(&Key::generate());
    put("before", 1, &site.keys).await;
    put("a", 2, &other_keys).await;
    site.put("backups/a/0-notes", b"notes".to_vec()).await;
    for day in 3..9 {
        put("a", day, &site.keys).await;
    }
    // Junk, copies and forgeries with later dates.
    for day in 20..20 + KEPT as i64 {
        site.put(&name(day), b"junk".to_vec()).await;
        site.put(&name(day + 10), site.get(&name(8)).await).await;
        put("a", day + 20, &other_keys).await;
    }
    assert_eq!(surplus().await, [""; 0]);
    put("a", 9, &site.keys).await;
    assert_eq!(surplus().await, [name(2)]);
    put("a", 10, &site.keys).await;
    assert_eq!(surplus().await, [name(3), name(2)]);
}

#[tokio::test]
async fn stored_backup_for_a_restore_is_the_newest_that_verifies() {
    let site = Site::new();
    assert!(matches!(site.fetched(None).await.0, Err(BackupError::NoneInStore(_))));
    // The clock was a year ahead at first. Cluster b was restored from the first backup of a.
    let first = site.back_up(&site.store, "a", 10, 400).await;
    let second = site.back_up(&site.store, "a", 20, 2).await;
    assert_eq!(site.fetched(None).await.0.ok().as_ref(), Some(&second));
    let restored = site.back_up(&site.store, "b", 12, 3).await;
    let damaged = site.back_up(&site.store, "b", 13, 4).await;
    let mut bytes = site.get(&damaged).await;
    *bytes.last_mut().expect("a byte") ^= 1;
    site.put(&damaged, bytes).await;
    // The test of a restore has the same keys, and another store.
    let other = Store::open(&format!("{}-test", site.store.url())).expect("a store");
    let foreign = site.back_up(&other, "test", 99, 5).await;
    site.put(&foreign, other.get_at(&foreign).await.expect("read").to_vec()).await;
    let redated = label("a", 6, 0).name();
    site.put(&redated, site.get(&second).await).await;

    let (taken, skipped) = site.fetched(None).await;
    assert_eq!((taken.ok(), skipped), (Some(restored), vec![redated, foreign, damaged]));
    assert_eq!(site.fetched(Some(&first)).await.0.ok(), Some(first));
}

#[test]
fn stored_backup_is_due_after_a_day_or_if_the_last_one_is_from_the_future() {
    let last = label("a", 10, 1);
    for (hours_later, due_in_hours) in [(0, 24), (23, 1), (24, 0), (100, 0), (-1, 24), (-2, 0)] {
        let due = due_in(&last, last.created_ms + hours_later * 3_600_000);
        assert_eq!(due, Duration::from_secs(due_in_hours * 3_600), "{hours_later}");
    }
}
