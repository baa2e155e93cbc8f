//! What the store got after a backup: the IDs of later jobs, and newer checkpoints; and what it has lost. The log that confirmed
//! these is lost, so a checkpoint counts if the manifests of all its ranks exist. A rank stores its
//! manifest last, and a worker verifies the files before it resumes.

use super::later_marks::LaterMarks;
use super::later_records::LaterRecords;
use super::later_results::{self, NamedCapture};
use crate::core_machine::CoreMachine;
use crate::store::removed_jobs::kept_mark;
use bytes::Bytes;
use muster_model::artifacts::file_key::FileKey;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::checkpoint::{
    Checkpoint, ObjectOrigin, Part, SaveId, Sha256, manifest_key, step_prefix,
};
use muster_model::jobs::kept_results::CheckpointResults;
use muster_model::time::{Stamp, Wall};
use muster_model::training::checkpoint_name::CheckpointName;
use muster_model::training::grade::{Doubt, Grade};
use muster_model::training::lineage::needed_pick;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_state::State;
use muster_store::Listed;
use muster_store::{Store, StoreError};
use parking_lot::RwLock;
use serde::Deserialize;
use sha2::Digest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

/// Number of checkpoints in one log entry.
const AT_ONCE: usize = 200;

/// The manifests of one attempt, by save and rank.
type Steps = BTreeMap<SaveId, BTreeMap<u32, Listed>>;

/// The findings in the store.
#[derive(Debug, Clone, Default)]
pub struct Later {
    /// The highest job ID, if the backup does not have it.
    pub last_job: Option<u64>,
    /// Newer checkpoints of jobs in the backup.
    pub adopted: Vec<(IndexRef, Checkpoint)>,
    /// Checkpoints of the backup that the old cluster has deleted since.
    pub missing: Vec<(IndexRef, ObjectOrigin)>,
    /// Names of the checkpoints that the adoption has pinned.
    pub pinned: Vec<String>,
    /// Folders of newer checkpoints that may lack a rank.
    pub incomplete: Vec<String>,
    /// Folders with the checkpoints of later jobs, and of past ones that a later stored job has named. The cluster
    /// never deletes them.
    pub kept: Vec<String>,
    /// Whether there are later jobs or files, which may have been published as versions.
    pub has_work: bool,
    pub records: LaterRecords,
    pub marks: LaterMarks,
}

/// The fields of a manifest that the log records.
#[derive(Deserialize)]
struct Manifest {
    attempt: u32,
    files: Vec<FileRow>,
    #[serde(default)]
    doubt: Option<Doubt>,
    #[serde(default)]
    results: Option<NamedCapture>,
}

#[derive(Deserialize)]
struct FileRow {
    size: u64,
    sha256: Option<serde::de::IgnoredAny>,
    key: String,
}

impl Later {
    /// Searches the store, and marks the checkpoints of later jobs as kept. `created`: the time of the backup.
    pub(super) async fn find(
        store: &Store,
        machine: &RwLock<CoreMachine>,
        created: &str,
    ) -> Result<Self, StoreError> {
        let known = machine.read().state().last_job().0;
        let numbers =
            |names: Vec<String>| names.iter().filter_map(|it| it.parse().ok()).collect::<Vec<u64>>();
        let saved = numbers(store.folders("checkpoints").await?);
        let logged = numbers(store.folders("logs").await?);
        let records = LaterRecords::find(store, machine).await?;
        let last_job =
            saved.iter().chain(&logged).chain(&records.last_job).copied().max().filter(|last| *last > known);
        let mut later = Self { last_job, records, ..Self::default() };
        let mut manifests = BTreeSet::new();
        for &job in &saved {
            let folder = format!("checkpoints/{job}");
            let is_in_state = machine.read().state().job(JobId(job)).is_some();
            if job > known {
                store.put_at(&kept_mark(JobId(job)), Bytes::new()).await?;
                later.kept.push(folder);
            } else if is_in_state {
                manifests.extend(later.adopt(store, machine, &folder).await?);
            }
        }
        later.find_missing(store, machine, &manifests).await?;
        later.marks = LaterMarks::find(store, machine, &later.adopted).await?;
        for job in saved {
            if job <= known && later.marks.past_jobs.contains(&JobId(job)) {
                store.put_at(&kept_mark(JobId(job)), Bytes::new()).await?;
                later.kept.push(format!("checkpoints/{job}"));
            }
        }
        later.has_work = last_job.is_some() || has_blob_after(store, created).await?;
        Ok(later)
    }

    /// Finds the checkpoints of the backup that lack a manifest. `manifests`: the keys of those of its own jobs.
    async fn find_missing(
        &mut self,
        store: &Store,
        machine: &RwLock<CoreMachine>,
        manifests: &BTreeSet<String>,
    ) -> Result<(), StoreError> {
        let mut unseen = Vec::new();
        {
            let machine = machine.read();
            let state = machine.state();
            let listed = state.jobs().flat_map(|job| state.checkpoints_of(job.id, None));
            for (at, checkpoint) in listed.filter(|(_, it)| it.is_stored()) {
                let Checkpoint { token, step, .. } = *checkpoint;
                let key = |(rank, part): (u32, &Part)| {
                    manifest_key(checkpoint.stored_at(at), token, step, rank, part.revision)
                };
                let key = (0..).zip(&checkpoint.parts).map(key).find(|key| !manifests.contains(key));
                unseen.extend(key.map(|key| (at, ObjectOrigin::of(checkpoint), key)));
            }
        }
        // The files may be those of a job that has left the state.
        for (at, checkpoint, key) in unseen {
            if !store.exists_at(&key).await? {
                self.missing.push((at, checkpoint));
            }
        }
        Ok(())
    }

    /// Adopts the newer checkpoints in the folder of a job. Returns the keys of all its manifests.
    async fn adopt(
        &mut self,
        store: &Store,
        machine: &RwLock<CoreMachine>,
        folder: &str,
    ) -> Result<Vec<String>, StoreError> {
        let mut attempts: BTreeMap<(IndexRef, Token), Steps> = BTreeMap::new();
        let objects = store.list_dated(folder).await?;
        let keys: BTreeSet<String> = objects.iter().map(|object| object.key.clone()).collect();
        for object in objects {
            if let Some((at, token, id, rank)) = manifest_of(&object.key) {
                attempts.entry((at, token)).or_default().entry(id).or_default().insert(rank, object);
            }
        }
        let tick = machine.read().state().tick();
        let own_files = format!("{folder}/");
        for ((at, token), steps) in attempts {
            let newest =
                machine.read().state().checkpoints(at).iter().max_by_key(|it| (it.token, it.id())).cloned();
            let ranks = ranks_of(machine.read().state(), at, &steps);
            let worked_ms = newest.as_ref().map_or(0, |it| it.worked_ms);
            for (id, manifests) in steps {
                // An older one that the backup does not list was dropped before it.
                let is_uploaded = |it: &Checkpoint| (it.token, it.id()) == (token, id) && !it.is_stored();
                if newest.as_ref().is_some_and(|it| (it.token, it.id()) >= (token, id))
                    && !machine.read().state().checkpoints(at).iter().any(is_uploaded)
                {
                    continue;
                }
                let SaveId { step, revision } = id;
                let mut grade = Grade::default();
                let mut captures = Vec::new();
                let (mut parts, mut attempt, mut written) = (Vec::new(), 0, UNIX_EPOCH);
                for rank in 0..ranks {
                    let Some(object) = manifests.get(&rank) else { break };
                    let bytes = store.get_at(&object.key).await?;
                    let Ok(read) = serde_json::from_slice::<Manifest>(&bytes) else { break };
                    // The old cluster may have stopped while it deleted the checkpoint.
                    let mut objects = read.files.iter().map(|file| FileKey::parse(&file.key).object);
                    if objects.any(|object| object.starts_with(&own_files) && !keys.contains(object)) {
                        break;
                    }
                    let size = read.files.iter().map(|file| file.size).fold(0, u64::saturating_add);
                    let manifest = Sha256(sha2::Sha256::digest(&bytes).into());
                    parts.push(Part {
                        manifest,
                        size,
                        files: read.files.len() as u32,
                        revision,
                        lacks_sha256: read.files.iter().any(|file| file.sha256.is_none()),
                        ..Part::default()
                    });
                    captures.push(read.results);
                    grade = grade.with(&Grade { doubt: read.doubt, ..Grade::default() });
                    (attempt, written) = (read.attempt, written.max(object.modified));
                }
                if parts.len() < ranks as usize {
                    self.incomplete.push(step_prefix(at, token, step));
                    continue;
                }
                let wall = Wall(written.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64);
                let committed = Stamp { wall, tick };
                let results = later_results::find(store, at, &captures, &keys).await?;
                self.adopted.push((
                    at,
                    Checkpoint {
                        step,
                        token,
                        attempt,
                        parts,
                        committed,
                        took_ms: 0,
                        grade,
                        worked_ms,
                        results: CheckpointResults::of(token, id, results.into_iter()),
                        ..Checkpoint::default()
                    },
                ));
            }
        }
        Ok(keys.into_iter().filter(|key| manifest_of(key).is_some()).collect())
    }

    /// The commands that record the findings. The missing checkpoints come first, so that they do not count for `keep`.
    /// The marks come twice: an adoption rotates the checkpoints of the backup, and lists the later ones.
    pub(super) fn commands(&self) -> Vec<Command> {
        let last_job = JobId(self.last_job.unwrap_or_default());
        let command = |checkpoints: &[_], missing: &[_], marks: &[_]| Command::AdoptStored {
            last_job,
            checkpoints: checkpoints.to_vec(),
            missing: missing.to_vec(),
            marks: marks.to_vec(),
        };
        let missing = self.missing.chunks(AT_ONCE).map(|missing| command(&[], missing, &[]));
        let marks = self.marks.marks.chunks(AT_ONCE).map(|marks| command(&[], &[], marks));
        let adopted = self.adopted.chunks(AT_ONCE).map(|adopted| command(adopted, &[], &[]));
        missing
            .chain(marks.clone())
            .chain(adopted)
            .chain(marks)
            .chain(self.last_job.map(|_| command(&[], &[], &[])))
            .chain(self.records.commands())
            .collect()
    }

    /// Notes what these commands have pinned.
    pub(super) fn note_pins(&mut self, state: &State) {
        let marked = self.marks.pins();
        let is_new = |at: IndexRef, it: &Checkpoint| {
            it.protection.is_pin_of_restore
                || (it.protection.is_pinned && marked.contains(&(at, ObjectOrigin::of(it))))
        };
        for job in state.jobs() {
            for (at, one) in state.checkpoints_of(job.id, None).filter(|(at, it)| is_new(*at, it)) {
                let task = job.spec.task(at.task);
                let name = CheckpointName {
                    job: job.id.0,
                    task: task.map(|task| task.name.to_string()),
                    index: task.and_then(|task| task.array()?.index(at.index)),
                    step: Some(one.step),
                    pick: needed_pick(state.checkpoints(at), one),
                    is_best: false,
                };
                self.pinned.push(name.to_string());
            }
        }
    }
}

/// Index, token, save and rank in the key of a manifest.
fn manifest_of(key: &str) -> Option<(IndexRef, Token, SaveId, u32)> {
    let names: Vec<&str> = key.split('/').collect();
    let [_, job, task, index, token, step, file] = names[..] else { return None };
    let part = file.strip_prefix("rank-")?.strip_suffix(".json")?;
    let (rank, revision) = part.split_once(".v").unwrap_or((part, "0"));
    let id = SaveId { step: step.parse().ok()?, revision: revision.parse().ok()? };
    let at = IndexRef::new(JobId(job.parse().ok()?), TaskNo(task.parse().ok()?), index.parse().ok()?);
    Some((at, Token(token.parse().ok()?), id, rank.parse().ok()?))
}

/// The number of parts in a complete checkpoint of an attempt. Of several steps, only the last one can be
/// interrupted. A single step is compared with the backup's checkpoint, or else with the whole gang.
fn ranks_of(state: &State, at: IndexRef, steps: &Steps) -> u32 {
    let seen = steps.values().flat_map(BTreeMap::keys).max().map_or(1, |rank| rank.saturating_add(1));
    if steps.len() > 1 {
        return seen;
    }
    let job = state.job(at.job).filter(|job| job.spec.task(at.task).is_some());
    let gang = job.and_then(|job| job.common(at.task).gang.as_deref()).map_or(1, |gang| gang.max);
    state.checkpoints(at).last().map_or(gang, |old| old.parts.len() as u32).max(seen)
}

async fn has_blob_after(store: &Store, time: &str) -> Result<bool, StoreError> {
    let Ok(ms) = parse_rfc3339(time) else { return Ok(false) };
    let time = UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs());
    for name in store.folders("blobs").await? {
        if store.list_dated(&format!("blobs/{name}")).await?.iter().any(|blob| blob.modified > time) {
            return Ok(true);
        }
    }
    Ok(false)
}
