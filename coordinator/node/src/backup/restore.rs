//! Creates a new cluster with one member from a backup. The cluster has a new ID and a new secret.
//! It keeps the old cluster's jobs, but not its members, leases or tokens.
//!
//! Everything is created beside the data directory and then moved into place with one rename. An
//! interrupted restore therefore leaves no directory that can be started.

use super::credentials::{Credentials, TokenPolicy, find_record};
use super::error::BackupError;
use super::format::Head;
use super::later::Later;
use super::later_jobs::LaterJobs;
use super::read::{Verified, unpack};
use super::recovery;
use super::revocations::{self, Revocations};
use crate::core_machine::CoreMachine;
use crate::store::{Store, StoreError};
use crate::stored;
use muster_model::access::identity::Authority as Record;
use muster_model::command::{Batch, Command, Request, Target};
use muster_model::ids::JobId;
use muster_model::jobs::job::JobState;
use muster_model::time::{Stamp, Wall};
use muster_model::values::rfc3339::parse_rfc3339;
use muster_model::workers::lease::{LEASE_MS, leader_lease_ms};
use muster_model::workers::worker::Worker;
use muster_raft::{MembershipError, Node, Role, adopt};
use muster_security::authority::vault::Key;
use muster_security::authority::{Authority, Files};
use muster_security::{SecretError, Secrets, write_private};
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use muster_storage::{Checkpoint, DirLock, Disk, Kind, RocksDisk, StorageError, Table};
use muster_store::Marker;
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The ID of the single member. It cannot conflict with an ID of the old cluster, because the new
/// cluster has a different ID.
const MEMBER: u64 = 1;
/// A file that marks a directory as an unfinished restore.
const UNFINISHED: &str = "restore-unfinished";
/// How long to wait for the object store. The new member needs it only later.
const STORE_WITHIN: Duration = Duration::from_secs(10);
/// How long to wait until a stopped member has closed its databases.
const CLOSE_WITHIN: Duration = Duration::from_secs(20);

/// The parameters of a restore.
#[derive(Debug, Clone)]
pub struct Restore {
    pub file: PathBuf,
    /// The new data directory. It must be missing or empty.
    pub data_dir: PathBuf,
    /// The address at which others will reach the member.
    pub address: String,
    /// URL of the object store. `None` for the one in the backup.
    pub store_url: Option<String>,
    /// The old cluster is gone, so the new one takes over its store at once.
    pub take_over_store: bool,
    /// Nothing of the old cluster runs any more, so its attempts end at once.
    pub workers_are_off: bool,
    pub tokens: TokenPolicy,
    /// Keeps the CA of the old cluster. Without it, the new one gets another CA.
    pub recovery_key: Option<Key>,
    /// Holds all jobs, and pauses all definitions and deliveries.
    pub hold: bool,
}

/// The new cluster.
#[derive(Debug, Clone)]
pub struct Restored {
    pub backup: Verified,
    pub cluster_id: String,
    pub member: u64,
    pub user_token: String,
    pub store_url: String,
    /// Whether the store of the old cluster, or a copy, was found there. `None` if that cannot be told.
    pub has_old_store: Option<bool>,
    pub join_token_file: PathBuf,
    /// Time after the end of the old cluster in which tasks that it started after the backup can still
    /// run, s. The new cluster does not know these attempts. 0 if there can be none.
    pub old_tasks_run_for_s: u64,
    /// How long ago the old cluster used the store that this one takes over, s. `None` if that was long ago
    /// or is not known.
    pub store_used_s_ago: Option<u64>,
    /// What is lost without the recovery key: the CA, and this number of secrets. `None` if nothing is.
    pub lost_secrets: Option<usize>,
    /// Those of the backup. They are valid, unless the restore has revoked them.
    pub credentials: Credentials,
    pub revocations: Revocations,
    /// What the store got after the backup. `None` if the store was not found.
    pub later: Option<Later>,
    /// The jobs that are held, because they have ended with this result since the backup.
    pub ended_jobs: Vec<(JobId, JobState)>,
    /// The services, as `NAMESPACE/NAME`. A hold does not apply to them.
    pub services: Vec<String>,
}

/// Verifies a backup and creates the data directory. `progress` receives the number of bytes read.
///
/// # Errors
/// Those of [`BackupError`]. No data directory exists after an error.
pub async fn restore(
    wanted: Restore,
    progress: impl FnMut(u64) + Send + 'static,
) -> Result<Restored, BackupError> {
    let dir = std::path::absolute(&wanted.data_dir).unwrap_or_else(|_| wanted.data_dir.clone());
    // 1. Check the target, so that no existing member is changed, and create the new one beside it.
    empty(&dir)?;
    no_mount(&dir)?;
    let staging = staging(&dir)?;
    let made = fill(&wanted, &dir, &staging, progress).await;
    // 2. Move the complete result into place, or remove everything.
    let io = BackupError::io(&dir);
    match made {
        Ok(restored) => {
            fs::remove_file(staging.join(UNFINISHED)).map_err(&io)?;
            File::open(&staging).and_then(|dir| dir.sync_all()).map_err(&io)?;
            // The mark of an unfinished restore is already removed. A directory that cannot be
            // moved must be removed too, or it would block the next attempt.
            fs::rename(&staging, &dir).inspect_err(|_| drop(fs::remove_dir_all(&staging))).map_err(&io)?;
            if let Some(parent) = dir.parent() {
                File::open(parent).and_then(|parent| parent.sync_all()).map_err(&io)?;
            }
            Ok(restored)
        }
        Err(error) => {
            if let Err(left) = fs::remove_dir_all(&staging) {
                tracing::warn!(
                    path = %staging.display(), error = %left,
                    "cannot remove the directory of the failed restore; remove it manually"
                );
            }
            Err(error)
        }
    }
}

/// Unpacks a backup beside `beside` and reads every row. The checksums of the file cannot show
/// whether the source disk was intact. Also checks that `recovery` opens the CA, if it is given. Returns the
/// metadata, and whether the backup has a CA.
///
/// # Errors
/// Those of [`BackupError`].
pub fn check_rows(
    file: &Path,
    beside: &Path,
    recovery: Option<&Key>,
    progress: impl FnMut(u64),
) -> Result<(Verified, bool), BackupError> {
    let mut name = beside.file_name().unwrap_or_default().to_owned();
    name.push(".verifying");
    let dir = beside.with_file_name(name);
    match private_dir(&dir) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            return Err(BackupError::BeingChecked(dir));
        }
        made => made.and_then(|()| fs::create_dir(dir.join("files"))).map_err(BackupError::io(&dir))?,
    }
    let checked = unpack(file, dir.join("files"), progress).and_then(|(verified, files)| {
        complete(&files, file)?;
        let disk = RocksDisk::open(files.path(), Kind::State)?;
        read_all(&disk, file)?;
        let has_authority = recovery::check(&disk, file, &verified.head.created, recovery)?;
        Ok((verified, has_authority))
    });
    fs::remove_dir_all(&dir).map_err(BackupError::io(&dir))?;
    checked
}

fn empty(dir: &Path) -> Result<(), BackupError> {
    match fs::read_dir(dir) {
        Ok(mut entries) => match entries.next() {
            Some(_) => Err(BackupError::NotEmpty(dir.to_owned())),
            None => Ok(()),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(BackupError::Io { path: dir.to_owned(), error }),
    }
}

/// Rejects a mount point, because a directory from another file system cannot be moved into its
/// place.
fn no_mount(dir: &Path) -> Result<(), BackupError> {
    use std::os::unix::fs::MetadataExt;
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    match (device(dir), dir.parent().and_then(device)) {
        (Some(own), Some(above)) if own != above => Err(BackupError::MountPoint(dir.to_owned())),
        _ => Ok(()),
    }
}

/// Creates a new directory beside `dir`. Removes the remains of an interrupted restore.
fn staging(dir: &Path) -> Result<PathBuf, BackupError> {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(".restoring");
    let staging = dir.with_file_name(name);
    let io = BackupError::io(&staging);
    if staging.exists() {
        if !staging.join(UNFINISHED).exists() {
            return Err(BackupError::InTheWay(staging));
        }
        fs::remove_dir_all(&staging).map_err(&io)?;
    }
    if let Some(parent) = staging.parent() {
        fs::create_dir_all(parent).map_err(&io)?;
    }
    private_dir(&staging).map_err(&io)?;
    File::create_new(staging.join(UNFINISHED)).map_err(&io)?;
    Ok(staging)
}

pub(super) fn private_dir(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    fs::DirBuilder::new().mode(0o700).create(path)
}

async fn fill(
    wanted: &Restore,
    dir: &Path,
    staging: &Path,
    progress: impl FnMut(u64) + Send + 'static,
) -> Result<Restored, BackupError> {
    let secrets = Secrets::generate();
    // 1. Unpack the files, with every byte verified before its use, and read all rows.
    let (file, copy) = (wanted.file.clone(), staging.join("copy"));
    private_dir(&copy).map_err(BackupError::io(&copy))?;
    let (cluster, address) = (secrets.cluster_id.clone(), wanted.address.clone());
    let key = wanted.recovery_key.clone();
    let unpacked = tokio::task::spawn_blocking(move || {
        let (verified, files) = unpack(&file, copy, progress)?;
        let disk = RocksDisk::open(files.path(), Kind::State)?;
        read_all(&disk, &file)?;
        recovery::check(&disk, &file, &verified.head.created, key.as_ref())?;
        adopt(&disk, &cluster, MEMBER, &address).map_err(BackupError::io(files.path()))?;
        stored::migrate_backup(disk, &cluster, files.path())?;
        Ok::<_, BackupError>((verified, files))
    });
    let (backup, files) = unpacked.await.map_err(|error| BackupError::Io {
        path: staging.to_owned(),
        error: std::io::Error::other(error),
    })??;
    let store_url = wanted.store_url.clone().unwrap_or_else(|| backup.head.store_url.clone());
    let taken = takes_over(wanted, &backup.head, &store_url, &secrets.cluster_id, staging).await?;
    let has_old_store = has_old_marker(&store_url, &backup.head, staging).await;
    // 2. Start a member with this state. No other member can reach it yet.
    let token = secrets.cluster.member_token();
    let config = muster_raft::Config::new(staging, &secrets.cluster_id, MEMBER, token.as_str());
    let machine = Arc::new(RwLock::new(CoreMachine::unwatched()));
    let node = Node::start(config, machine.clone()).await?;
    node.install(files).await?;
    let mut status = node.status();
    let leads = status.wait_for(|status| matches!(status.role, Role::Leader | Role::Stopped)).await;
    if !leads.is_ok_and(|status| status.role == Role::Leader) {
        return Err(
            MembershipError::Fatal { reason: "the new member did not become the leader".to_owned() }.into()
        );
    }
    let old_authority = machine.read().state().authority().cloned();
    let is_lost = old_authority.is_some() && wanted.recovery_key.is_none();
    let lost_secrets = is_lost.then(|| machine.read().state().secrets().len());
    // 3. Propose a first entry that marks the workers of the old cluster as lost and invalidates its
    //    fencing tokens. The attempts end when their leases are over, unless their end is confirmed.
    let stamp = Stamp { wall: Wall(wall_ms()), tick: machine.read().state().tick() };
    node.propose(&Batch { stamp, commands: vec![Command::Restored] }).await?;
    if wanted.workers_are_off {
        let commands = end_all(machine.read().state());
        if !commands.is_empty() {
            node.propose(&Batch { stamp, commands }).await?;
        }
    }
    let services: Vec<String> =
        machine.read().state().services().map(|(id, _)| format!("{}/{}", id.namespace, id.name)).collect();
    let credentials = Credentials::of(machine.read().state(), stamp.wall);
    let revocations = revoke(&node, wanted, &backup.head, &secrets.cluster_id, stamp).await?;
    let mut ended_jobs = Vec::new();
    let mut later = match marked_store(&store_url, &backup.head, staging).await {
        Some(store) => {
            ended_jobs = follow_later_jobs(&node, &store, &backup.head, stamp, staging).await?;
            Some(Later::find(&store, &machine, &backup.head.created).await?)
        }
        None => None,
    };
    let mut commands = later.as_ref().map(Later::commands).unwrap_or_default();
    commands.extend(wanted.hold.then_some(Command::HoldRestored));
    for command in commands {
        node.propose(&Batch { stamp, commands: vec![command] }).await?;
    }
    if let Some(later) = &mut later {
        later.note_pins(machine.read().state());
    }
    let old_tasks_run_for_s =
        if wanted.workers_are_off { 0 } else { longest_lease_s(machine.read().state()) };
    node.shutdown().await;
    drop((node, machine));
    closed(staging).await?;
    // 4. Write the identity.
    secrets.store(staging)?;
    let authority = match old_authority {
        Some(old) => Some(own_authority(old, wanted.recovery_key.as_ref(), &secrets, staging)?),
        None => None,
    };
    write_private(&staging.join("store-url"), &store_url)?;
    muster_store::inherit_store(staging, &backup.head.cluster_id, taken.confirmed.as_deref())
        .map_err(BackupError::io(staging))?;
    // A store that the operator names may be a new one. The member takes it over at its first start, and
    // reports any error.
    if let Some(url) = &wanted.store_url {
        let _ = tokio::time::timeout(STORE_WITHIN, create_store(url, &secrets.cluster_id, staging)).await;
    }
    let now = u64::try_from(wall_ms() / 1_000).unwrap_or_default();
    secrets.write_join_token(staging, now, authority.map(|authority| authority.hash()))?;
    Ok(Restored {
        backup,
        member: MEMBER,
        user_token: secrets.user_token(),
        cluster_id: secrets.cluster_id,
        store_url,
        has_old_store,
        join_token_file: dir.join("join-token"),
        old_tasks_run_for_s,
        store_used_s_ago: taken.used_ago.map(|ago| ago.as_secs()),
        lost_secrets,
        credentials,
        revocations,
        later,
        ended_jobs,
        services,
    })
}

/// Adds the attempts of later jobs, and holds the jobs that have ended since the backup. Returns those.
async fn follow_later_jobs(
    node: &Node<CoreMachine>,
    store: &muster_store::Store,
    head: &Head,
    stamp: Stamp,
    dir: &Path,
) -> Result<Vec<(JobId, JobState)>, BackupError> {
    let created = parse_rfc3339(&head.created)
        .map_err(|error| BackupError::io(dir)(std::io::Error::other(error.to_string())))?;
    let Some(later) = LaterJobs::of(node.machine().read().state(), Wall(created)) else {
        return Ok(Vec::new());
    };
    // No decision reads the history, and other members get it with their first snapshot, so it needs no log entry.
    let attempts = later.attempts(store).await?;
    let [state, _] = node.disks();
    state.write(attempts).and_then(|()| state.sync()).map_err(BackupError::io(dir))?;
    let ended = later.ended(store).await?;
    let hold = |(job, _): &(JobId, JobState)| Command::Hold {
        request: Request { id: format!("{}-{job}", stamp.wall.0), user: "restore".to_owned() },
        target: Target { job: *job, task: None, index: None },
    };
    if !ended.is_empty() {
        node.propose(&Batch { stamp, commands: ended.iter().map(hold).collect() }).await?;
    }
    Ok(ended)
}

/// Withdraws what the old cluster has revoked since the backup, or may have revoked.
async fn revoke(
    node: &Node<CoreMachine>,
    wanted: &Restore,
    head: &Head,
    cluster: &str,
    stamp: Stamp,
) -> Result<Revocations, BackupError> {
    let urls = [wanted.store_url.as_ref().unwrap_or(&head.store_url), &head.store_url];
    let stores = urls.map(|url| as_old_cluster(url, head, &wanted.data_dir)?.unguarded());
    let record = find_record(stores, head).await;
    let (revocations, commands) =
        revocations::plan(node.machine().read().state(), &record, wanted.tokens, cluster, stamp.wall);
    node.propose(&Batch { stamp, commands }).await?;
    Ok(revocations)
}

/// The store at `url` if a cluster has used it. After an earlier restore, that is not the backup's cluster.
async fn marked_store(url: &str, head: &Head, dir: &Path) -> Option<muster_store::Store> {
    let store = as_old_cluster(url, head, dir).ok()?.unguarded().ok()?;
    let marker = tokio::time::timeout(STORE_WITHIN, store.marker()).await.ok()?.ok()?;
    (marker != Marker::Missing || head.version == "0.1.0").then_some(store)
}

/// The CA of the new cluster: the old one if the recovery key opens it, else another one. The
/// leader puts it into the state.
fn own_authority(
    old: Record,
    recovery: Option<&Key>,
    secrets: &Secrets,
    dir: &Path,
) -> Result<Authority, SecretError> {
    let files = Files::new(dir);
    let Some(recovery) = recovery else { return files.create(secrets, old.is_required, old.isolates) };
    let recovered = Authority::recover(old, recovery, &secrets.cluster_id, &secrets.cluster);
    let recovered = recovered.map_err(|error| SecretError::Authority { path: files.ca(), error })?;
    files.store(&recovered)?;
    Ok(recovered)
}

/// The longest lease that a new attempt of an unfinished job can have, in seconds, as the leader counts
/// it. 0 if all jobs are finished.
fn longest_lease_s(state: &State) -> u64 {
    let unfinished = state.jobs().filter(|job| !job.state().is_terminal());
    let wishes: BTreeSet<(&str, Option<u64>)> = unfinished
        .flat_map(|job| job.spec.commons.iter().map(|common| (job.spec.queue.as_str(), common.lease_ms)))
        .collect();
    let longest = |(queue, wish_ms)| {
        // The empty name stands for pools without settings.
        let pools = state.fleet().leases.keys().map(String::as_str).chain([""]);
        pools.map(|pool| state.lease_ms(queue, wish_ms, std::iter::once(pool))).max().unwrap_or(LEASE_MS)
    };
    wishes.into_iter().map(longest).max().map_or(0, |ms| leader_lease_ms(ms).div_ceil(1_000))
}

/// Commands that end all attempts on the lost workers.
fn end_all(state: &State) -> Vec<Command> {
    let end = |worker: &Worker| Command::EndLeases {
        worker: worker.id,
        incarnation: worker.incarnation.clone(),
        tokens: state.tokens_of(worker.id),
    };
    state.workers().filter(|worker| !state.tokens_of(worker.id).is_empty()).map(end).collect()
}

/// The store of the new cluster.
#[derive(Debug, Default)]
struct Taken {
    /// Its URL if the new cluster can take it over at once: the operator says so, or names another place than
    /// that of the old cluster.
    confirmed: Option<String>,
    /// How long ago the old cluster used it, if it may still run.
    used_ago: Option<Duration>,
}

/// Decides about the store. Fails if the old cluster may still use it, unless the operator says that it is
/// gone.
async fn takes_over(
    wanted: &Restore,
    head: &Head,
    url: &str,
    cluster: &str,
    dir: &Path,
) -> Result<Taken, BackupError> {
    // An invalid URL is reported by the start of the member, which can have another one.
    let Ok(store) = Store::open_for(url, cluster, dir) else { return Ok(Taken::default()) };
    let has_other_url =
        Store::open_for(&head.store_url, cluster, dir).is_ok_and(|old| old.url() != store.url());
    let confirmed = (wanted.take_over_store || has_other_url).then(|| store.url().to_owned());
    // The start checks it again. The store may not be reachable from here.
    let unused = tokio::time::timeout(STORE_WITHIN, store.check_unused(&head.cluster_id)).await;
    let Ok(Err(error @ StoreError::InUse { ago, .. })) = unused else {
        return Ok(Taken { confirmed, used_ago: None });
    };
    // A fresh copy looks used too.
    if has_other_url {
        let copied = tokio::time::timeout(STORE_WITHIN, is_copy(url, head, dir)).await;
        if matches!(copied, Ok(Ok(true))) {
            return Ok(Taken { confirmed, used_ago: None });
        }
    }
    if wanted.take_over_store { Ok(Taken { confirmed, used_ago: Some(ago) }) } else { Err(error.into()) }
}

/// Whether the store at `url` is certainly not that of the backup.
async fn is_copy(url: &str, head: &Head, dir: &Path) -> Result<bool, StoreError> {
    let original = as_old_cluster(&head.store_url, head, dir)?;
    as_old_cluster(url, head, dir)?.is_apart_from(&original).await
}

/// Whether the store at `url` has the marker of the backup's cluster. `None` for version 0.1.0, which has none.
async fn has_old_marker(url: &str, head: &Head, dir: &Path) -> Option<bool> {
    if head.version == "0.1.0" {
        return None;
    }
    let read = async { as_old_cluster(url, head, dir)?.marker().await };
    let marker = tokio::time::timeout(STORE_WITHIN, read).await;
    Some(matches!(marker, Ok(Ok(Marker::Of(id))) if id == head.cluster_id))
}

/// Opens a store without a data directory, so that the new member remembers nothing of it.
fn as_old_cluster(url: &str, head: &Head, dir: &Path) -> Result<Store, StoreError> {
    Store::open_for(url, &head.cluster_id, &dir.join("absent"))
}

async fn create_store(url: &str, cluster: &str, dir: &Path) -> Result<(), StoreError> {
    let store = Store::open_for(url, cluster, dir)?;
    store.create().await?;
    store.mark_unnamed().await
}

/// Compares the digest of the rows with the stored one. A copy with missing rows is rejected.
pub(super) fn complete(files: &Checkpoint, file: &Path) -> Result<(), BackupError> {
    muster_raft::check_copy::<CoreMachine, RocksDisk>(files)
        .map_err(|error| BackupError::Unpack { path: file.to_owned(), reason: error.to_string() })
}

/// Reads every row, including the history. This finds blocks that were damaged on the disk of the
/// backup's source, before the data is needed.
fn read_all(disk: &RocksDisk, file: &Path) -> Result<(), BackupError> {
    disk.scan(Table::Data, &[], None, &mut |_, _| true)
        .map_err(|error| BackupError::Unpack { path: file.to_owned(), reason: error.to_string() })
}

/// Waits until the stopped member has closed its databases. It releases the lock after that.
async fn closed(dir: &Path) -> Result<(), BackupError> {
    let deadline = Instant::now() + CLOSE_WITHIN;
    loop {
        match DirLock::take(dir) {
            Ok(_) => return Ok(()),
            Err(StorageError::Locked { .. }) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
