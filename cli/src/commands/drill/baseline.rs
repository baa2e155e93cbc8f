//! The state before the drill, and the observations since then.

use super::fault::{Fault, device};
use super::outcome::{Commits, Held, Outcome, outcome};
use super::resume::Resume;
use muster_client::Client;
use muster_client::failure::Failure;
use muster_client::pages::{self, List, Trust};
use muster_documents::{
    CheckpointsDoc, DeviceDoc, DeviceNoteDoc, JobDoc, JobSummary, JobsDoc, LeaseDoc, WorkersDoc,
};
use muster_model::values::rfc3339::parse_rfc3339;
use muster_proto::api::{GetRequest, ListJobsRequest};
use muster_proto::convert::TargetName;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Jobs in one page of the list.
const PAGE: u32 = 1_000;

/// State of the cluster before the fault.
#[derive(Debug, Default)]
pub struct Baseline {
    /// Attempts that the fault affects.
    pub hit: Vec<Held>,
    /// The jobs of these attempts, as in `42 (train)`.
    pub hit_jobs: Vec<String>,
    /// All other live attempts. The fault must not affect them.
    pub others: Vec<Held>,
    /// Jobs that were not final, with their number of indices.
    pub jobs: BTreeMap<u64, u64>,
    /// Earlier events of the device: time and text.
    notes: BTreeSet<(String, String)>,
}

/// Latest observations.
#[derive(Debug, Default)]
pub struct Observations {
    workers: WorkersDoc,
    jobs: BTreeMap<u64, JobDoc>,
    commits: Commits,
    device: Option<DeviceDoc>,
    noted_ms: Option<i64>,
}

impl Baseline {
    /// Records the state before `fault`.
    ///
    /// # Errors
    /// No coordinator is reachable.
    pub async fn before(client: &mut Client, fault: &Fault) -> Result<Self, Failure> {
        let mut baseline = Self::default();
        if let Fault::Xid { uuid, .. } = fault {
            let history = device(client, uuid).await?.history;
            baseline.notes = history.into_iter().map(|note| (note.time, note.event)).collect();
        }
        let mut tokens = BTreeSet::new();
        let workers = workers(client).await?.workers;
        let is_hit = |worker: &str, lease: &LeaseDoc| match fault {
            Fault::Notice { worker: hit, .. } | Fault::Silence { worker: hit, .. } => worker == hit,
            Fault::Xid { uuid, .. } => lease.devices.contains(uuid),
            Fault::LeaderDeath { .. } => false,
        };
        let leases = || workers.iter().flat_map(|w| w.leases.iter().map(|lease| (w.name.as_str(), lease)));
        // A gang has a lease on each of its workers, so a fault on any of them affects it.
        let hit: BTreeSet<u64> =
            leases().filter(|(worker, lease)| is_hit(worker, lease)).map(|(_, lease)| lease.token).collect();
        for (_, lease) in leases().filter(|(_, lease)| lease.state != "stopping") {
            let Ok(name) = TargetName::with_attempt(&lease.attempt) else { continue };
            if tokens.insert(lease.token) {
                let held = Held { attempt: lease.attempt.clone(), name, token: lease.token };
                if hit.contains(&lease.token) { baseline.hit.push(held) } else { baseline.others.push(held) }
            }
        }
        let states = ["pending", "running", "held"].map(str::to_owned).to_vec();
        let open = jobs(client, states).await?;
        let hit_ids: BTreeSet<u64> = baseline.hit.iter().map(|held| held.name.job).collect();
        let hit_jobs = open.iter().rev().filter(|job| hit_ids.contains(&job.id));
        baseline.hit_jobs = hit_jobs.map(|job| format!("{} ({})", job.id, job.name)).collect();
        baseline.jobs = open.iter().map(|job| (job.id, job.tasks.total)).collect();
        Ok(baseline)
    }

    /// Number of jobs that disappeared, plus the indices that other jobs lost.
    ///
    /// # Errors
    /// No coordinator is reachable.
    pub async fn missing(&self, client: &mut Client) -> Result<u64, Failure> {
        let now: BTreeMap<u64, u64> =
            jobs(client, Vec::new()).await?.iter().map(|job| (job.id, job.tasks.total)).collect();
        let missing = |(id, total): (&u64, &u64)| now.get(id).map_or(1, |now| total.saturating_sub(*now));
        Ok(self.jobs.iter().map(missing).sum())
    }

    /// Outcomes of the attempts that the fault should not affect: whether they lost their lease,
    /// and whether an index was granted twice.
    ///
    /// # Errors
    /// No coordinator is reachable.
    pub async fn others(&self, client: &mut Client) -> Result<Vec<Outcome>, Failure> {
        let mut docs: BTreeMap<u64, Option<JobDoc>> = BTreeMap::new();
        let mut outcomes = Vec::new();
        for held in &self.others {
            let doc = match docs.entry(held.name.job) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(job(client, held.name.job).await?),
            };
            outcomes.extend(doc.as_ref().and_then(|doc| outcome(doc, held, &Commits::default())));
        }
        Ok(outcomes)
    }
}

impl Observations {
    /// Updates the observations.
    ///
    /// # Errors
    /// No coordinator is reachable.
    pub async fn look(
        &mut self,
        client: &mut Client,
        fault: &Fault,
        baseline: &Baseline,
    ) -> Result<(), Failure> {
        self.workers = workers(client).await?;
        let ids: BTreeSet<u64> = baseline.hit.iter().map(|held| held.name.job).collect();
        for id in ids {
            // Read the checkpoints first: some may be deleted before the next look.
            if let Some(doc) = checkpoints(client, id).await {
                self.commits.add(id, doc);
            }
            if let Some(doc) = job(client, id).await? {
                self.jobs.insert(id, doc);
            }
        }
        if let Fault::Xid { uuid, code } = fault {
            let doc = device(client, uuid).await?;
            let is_new = |note: &&DeviceNoteDoc| {
                note.event == format!("xid {code}")
                    && !baseline.notes.contains(&(note.time.clone(), note.event.clone()))
            };
            if let Some(note) = doc.history.iter().find(is_new) {
                self.noted_ms = parse_rfc3339(&note.time).ok();
            }
            self.device = Some(doc);
        }
        Ok(())
    }

    /// Outcomes of the affected attempts, as far as they are known.
    #[must_use]
    pub fn outcomes(&self, baseline: &Baseline) -> Vec<Outcome> {
        let of = |held: &Held| outcome(self.jobs.get(&held.name.job)?, held, &self.commits);
        baseline.hit.iter().filter_map(of).collect()
    }

    /// How the work of the attempt with this token has gone on.
    #[must_use]
    pub fn resume(&self, baseline: &Baseline, token: u64) -> Resume {
        // An attempt that has ended just before the fault is not affected.
        let Some(held) = baseline.hit.iter().find(|held| held.token == token) else { return Resume::Ended };
        let known = self.jobs.get(&held.name.job).and_then(|doc| outcome(doc, held, &self.commits));
        known.map_or(Resume::Pending, |it| it.resume)
    }

    #[must_use]
    pub fn worker_state(&self, name: &str) -> Option<&str> {
        self.workers.workers.iter().find(|w| w.name == name).map(|w| w.state.as_str())
    }

    /// Time of the event in the device's history, ms since 1970.
    #[must_use]
    pub fn noted_ms(&self) -> Option<i64> {
        self.noted_ms
    }

    #[must_use]
    pub fn is_noted(&self) -> bool {
        self.noted_ms.is_some()
    }

    /// Whether the device is quarantined.
    #[must_use]
    pub fn is_out(&self) -> bool {
        self.device.as_ref().is_some_and(|device| device.health == "quarantined")
    }
}

async fn workers(client: &mut Client) -> Result<WorkersDoc, Failure> {
    Ok(pages::fetch(client, List::Workers, Trust::MayBeStale).await?.1)
}

/// `None` if the job does not exist any more.
async fn job(client: &mut Client, id: u64) -> Result<Option<JobDoc>, Failure> {
    match crate::commands::jobs::get(client, id).await {
        Ok((_, doc)) => Ok(Some(doc)),
        Err(failure) if failure.code == "JOB_NOT_FOUND" => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// `None` if the checkpoints cannot be read.
async fn checkpoints(client: &mut Client, id: u64) -> Option<CheckpointsDoc> {
    let ask = GetRequest { id: id.to_string() };
    let read = client.document(async |api| api.list_checkpoints(ask.clone()).await).await;
    read.ok().map(|(_, doc)| doc)
}

/// All jobs in one of these states, or all jobs if `states` is empty.
async fn jobs(client: &mut Client, states: Vec<String>) -> Result<Vec<JobSummary>, Failure> {
    let mut request = ListJobsRequest { states, limit: PAGE, ..ListJobsRequest::default() };
    let mut all = Vec::new();
    loop {
        let page: JobsDoc = client.document(async |api| api.list_jobs(request.clone()).await).await?.1;
        let is_last = page.jobs.len() < PAGE as usize;
        request.before = page.jobs.last().map_or(0, |job| job.id);
        all.extend(page.jobs);
        if is_last {
            return Ok(all);
        }
    }
}
