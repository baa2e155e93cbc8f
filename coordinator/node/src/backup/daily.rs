//! The leader's daily backup into the store. The leader finds the time of the last one in the store, so a new leader
//! neither repeats nor skips a day, and a lost backup or a new recovery key leads to a new one.
//!
//! Out of scope: the calls of the store (`stored`).

use super::sealed::{ClusterKeys, Label, Opener};
use super::stored::{Listing, UploadError, folder_of, upload};
use super::stream::StateCopy;
use crate::error::ApiError;
use crate::forward::Forward;
use crate::membership::record::add_event;
use crate::store::{Store, StoreError};
use muster_documents::figures::size;
use muster_model::access::identity::Authority;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::values::backoff::Backoff;
use muster_security::Gate;
use muster_security::authority::vault::WrongKey;
use muster_storage::util::clock::wall_ms;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(24 * 3_600);
/// Age of a member's process from which a cluster without any backup gets one. The first seconds of a cluster have
/// nothing to keep. A confirmed copy of the recovery key ends this wait.
const FIRST_AFTER: Duration = Duration::from_secs(60);
/// The command that replaces the recovery key confirms its copy next. A backup between the two would lack that.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);
/// Interval between checks whether this member leads, and whether the key has changed.
const LOOK: Duration = Duration::from_secs(1);
/// Interval between checks that the store still has the last backup.
const LIST_EVERY: Duration = Duration::from_secs(3_600);
/// A backup that is dated further in the future does not count as the one of today.
const CLOCKS: Duration = Duration::from_secs(3_600);
/// Each try can read the whole state.
const RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(15 * 60));

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the state of the leader differs from that of other members")]
    Disputed,
    #[error("the store has no marker")]
    Unmarked,
    #[error("the leader cannot decrypt the data key of the cluster")]
    Key(#[from] WrongKey),
    #[error("the recovery key was replaced during the backup")]
    KeyReplaced,
    #[error(transparent)]
    Copy(#[from] ApiError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Upload(#[from] UploadError),
}

/// Writes the backups while this member leads.
pub async fn run(forward: Forward, store: Store, gate: Gate) {
    let started = Instant::now();
    let mut next = started;
    let mut retry = RETRY;
    let mut last_key = None;
    store.daily_backup().set_missing(None);
    loop {
        tokio::time::sleep(LOOK).await;
        let key = forward.read(|state| Some((state.authority()?.clone(), state.has_recovery_key_copy())));
        // A cluster without a recovery key has a fault of its own.
        let (Some(_), Some((authority, has_copy))) = (forward.led_term(), key) else {
            store.daily_backup().set_missing(None);
            last_key = None;
            continue;
        };
        let key = Some((authority.by_recovery.clone(), has_copy));
        if key == last_key && Instant::now() < next {
            continue;
        }
        let is_replaced = last_key.is_some() && last_key != key;
        last_key = key;
        if is_replaced && !has_copy {
            next = Instant::now() + CONFIRMED_WITHIN;
            continue;
        }
        let first_in = if has_copy { Duration::ZERO } else { FIRST_AFTER.saturating_sub(started.elapsed()) };
        let pause = match keep_current(&forward, &store, &gate, &authority, first_in).await {
            Ok(due_in) => {
                store.daily_backup().set_missing(inside_a_member(&store).await);
                retry = RETRY;
                due_in.min(LIST_EVERY)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot keep a current backup in the store; retrying");
                store.daily_backup().set_missing(Some(error.to_string()));
                retry.next_pause()
            }
        };
        next = Instant::now() + pause;
    }
}

/// Writes a backup if one is due, and deletes old ones. Returns the time until the next one. `first_in`: that time for
/// a cluster without any backup.
async fn keep_current(
    forward: &Forward,
    store: &Store,
    gate: &Gate,
    authority: &Authority,
    first_in: Duration,
) -> Result<Duration, Failure> {
    // 1. Find the last backup.
    let secrets = gate.secrets();
    let keys = ClusterKeys::of(authority, &secrets)?;
    let folder = folder_of(&secrets.cluster_id);
    store.check_owner().await?;
    let listing = Listing::read(store, &folder, Opener::Member(&keys)).await?;
    let wait = match listing.backups.first() {
        Some(newest) => {
            // Its writer may have stopped before the event.
            record(forward, &newest.label);
            due_in(&newest.label, wall_ms())
        }
        None if listing.others.is_empty() => first_in,
        None => Duration::ZERO,
    };
    if !wait.is_zero() {
        tracing::debug!(due_in_s = wait.as_secs(), "no backup is due");
        return Ok(wait);
    }
    // 2. Write one.
    if !store.is_marked() {
        return Err(Failure::Unmarked);
    }
    let copy = StateCopy::take(forward, &secrets.cluster_id, store.url()).await?;
    if !forward.node().leads_undisputed() {
        return Err(Failure::Disputed);
    }
    // One recovery key has to open both the backup and the CA in it.
    if !forward.read(|state| state.authority().is_some_and(|now| keys.are_of(now))) {
        return Err(Failure::KeyReplaced);
    }
    let label = upload(store, &keys, copy).await?;
    tracing::info!(name = label.name(), bytes = label.bytes, "wrote a backup into the store");
    record(forward, &label);
    // 3. Delete the oldest ones.
    if let Err(error) = rotate(store, &folder, &keys).await {
        tracing::warn!(%error, "cannot delete old backups from the store; retrying after the next backup");
    }
    Ok(EVERY)
}

/// Adds the event of a backup, unless the cluster knows of one since then.
fn record(forward: &Forward, label: &Label) {
    if forward.read(|state| state.last_backup()).is_none_or(|last| last.0 < label.created_ms) {
        let detail = format!("{} in the store", size(label.bytes));
        let event = Happened::new(ClusterEventKind::BackupWritten, label.index.to_string(), detail);
        add_event(forward, label.name(), event);
    }
}

async fn rotate(store: &Store, folder: &str, keys: &ClusterKeys) -> Result<(), StoreError> {
    let listing = Listing::read(store, folder, Opener::Member(keys)).await?;
    store.delete(listing.surplus()).await
}

/// The time until the backup after this one. Zero if it is due.
pub(super) fn due_in(newest: &Label, now_ms: i64) -> Duration {
    let apart = Duration::from_millis(now_ms.abs_diff(newest.created_ms));
    if newest.created_ms <= now_ms {
        EVERY.saturating_sub(apart)
    } else if apart <= CLOCKS {
        EVERY
    } else {
        Duration::ZERO
    }
}

/// The fault of a store in the data directory of a member, which is the default on loopback.
async fn inside_a_member(store: &Store) -> Option<String> {
    let dir = Path::new(store.url().strip_prefix("file://")?).parent()?;
    // An error shows no member.
    let is_member = tokio::fs::try_exists(dir.join("member.toml")).await.unwrap_or(false);
    is_member.then(|| format!("the store is inside {}, the data directory of a member", dir.display()))
}
