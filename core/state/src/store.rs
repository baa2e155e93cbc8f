//! The tables of the state and their queries.

use crate::access::Access;
use crate::access::audit::Audit;
use crate::access::identity::Identities;
use crate::access::owners::Sharing;
use crate::access::secret::Secrets;
use crate::artifacts::cache::Cache;
use crate::artifacts::catalog::Catalog;
use crate::automation::definitions::Definitions;
use crate::automation::notify::Notifications;
use crate::cluster_events::Seen;
use crate::jobs::archived_job::{ArchivedJob, Ranked};
use crate::jobs::job::{Job, Jobs};
use crate::jobs::unfinished::Unfinished;
use crate::queues::Queues;
use crate::request_key::RequestKey;
use crate::rows::{Admission, EventsRow, MembersRow, Meta, PartRow, RequestRow, Row, sort_keys};
use crate::services::Services;
use crate::services::routing::Routing;
use muster_format::Writer;
use muster_model::access::audit::AuditHead;
use muster_model::change_tracking::{Single, Table};
use muster_model::compat::version::{CURRENT, ClusterVersion, Rules};
use muster_model::cost::accounting::{Ledger, Totals};
use muster_model::fabric::FabricTree;
use muster_model::ids::{IndexRef, JobId, MemberId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_model::jobs::checkpoint::{Checkpoint, preferred_resume};
use muster_model::jobs::kept_results::with_results;
use muster_model::queues::reservation::Reservation;
use muster_model::row_key::Key;
use muster_model::time::Tick;
use muster_model::training::lineage::newest_save;
use muster_model::workers::breaker::{Breaker, BreakerKey};
use muster_model::workers::device_record::DeviceRecord;
use muster_model::workers::fleet::{Fleet, PoolScale};
use muster_model::workers::pool::PoolRecord;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::{RemovedWorker, Worker, WorkerState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The replicated state. Stored tables record their own changes, so that every change of a row is
/// written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    pub(crate) meta: Single<Meta>,
    pub(crate) jobs: Jobs,
    pub(crate) workers: Table<WorkerId, Worker>,
    pub(crate) live: Table<Token, Attempt>,
    pub(crate) requests: Table<RequestKey, Box<RequestRow>>,
    pub(crate) parts: Table<(String, u32), PartRow>,
    pub(crate) members: Single<MembersRow>,
    pub(crate) devices: Table<String, DeviceRecord>,
    pub(crate) breakers: Table<BreakerKey, Breaker>,
    /// Kept checkpoints of each index, oldest first. The lists are never empty.
    pub(crate) checkpoints: Table<IndexRef, Vec<Checkpoint>>,
    /// Observations by pool name.
    pub(crate) pools: Table<String, PoolRecord>,
    pub(crate) fleet: Single<Fleet>,
    pub(crate) fabric: Single<Arc<FabricTree>>,
    /// Progress of the scaling by pool name.
    pub(crate) scales: Table<String, PoolScale>,
    /// The ledger of time and cost.
    pub(crate) ledger: Ledger,
    /// `None` until the first command of a cluster has recorded it.
    pub(crate) version: Single<Option<ClusterVersion>>,
    /// Workers that an operator removed, by name and data directory.
    pub(crate) removed_workers: Table<String, RemovedWorker>,
    /// Numbers of the cluster's events.
    pub(crate) events: Single<EventsRow>,
    pub(crate) archived: Table<JobId, ArchivedJob>,
    pub(crate) records_key: Single<Option<[u8; 32]>>,
    pub(crate) identities: Identities,
    pub(crate) access: Access,
    pub(crate) audit: Audit,
    pub(crate) cache: Cache,
    pub notify: Notifications,
    pub secrets: Secrets,
    pub(crate) routing: Routing,
    pub(crate) sharing: Sharing,
    pub(crate) catalog: Catalog,
    pub(crate) queues: Queues,
    pub(crate) definitions: Definitions,
    pub services: Services,
    pub(crate) reservations: Table<String, Reservation>,
    // Derived maps, never stored.
    pub(crate) names: BTreeMap<String, WorkerId>,
    pub(crate) by_index: BTreeMap<IndexRef, Token>,
    pub(crate) loads: BTreeMap<WorkerId, Load>,
    pub(crate) seen: Seen,
    pub(crate) waiters: crate::jobs::after::Waiters,
    pub(crate) unfinished: Unfinished,
    /// Finished jobs in memory, and archived ones.
    pub(crate) finished: Ranked,
    pub(crate) archived_ranks: Ranked,
}

/// The live attempts of a worker, and the resources that they use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Load {
    pub used: Used,
    pub tokens: BTreeSet<Token>,
}

impl State {
    /// The empty state of a new cluster.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The version that all members and workers support.
    #[must_use]
    pub fn version(&self) -> ClusterVersion {
        self.version.unwrap_or(CURRENT)
    }

    /// Whether the cluster still waits for [`muster_model::command::Command::Bootstrap`].
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.version.is_none()
    }

    /// What holds in this version.
    #[must_use]
    pub fn rules(&self) -> Rules {
        self.version().rules()
    }

    /// The kept checkpoints of an index, oldest first.
    #[must_use]
    pub fn checkpoints(&self, at: IndexRef) -> &[Checkpoint] {
        self.checkpoints.get(&at).map_or(&[], Vec::as_slice)
    }

    /// All indices that have checkpoints, with these.
    pub fn checkpoint_lists(&self) -> impl Iterator<Item = (IndexRef, &[Checkpoint])> {
        self.checkpoints.iter().map(|(at, kept)| (*at, kept.as_slice()))
    }

    /// The checkpoint from which the next attempt of an index resumes.
    #[must_use]
    pub fn next_resume(&self, at: IndexRef) -> Option<&Checkpoint> {
        self.preferred_resume(at).map(|chosen| with_results(self.checkpoints(at), chosen))
    }

    /// The one that it would be if all checkpoints had their results.
    pub(crate) fn preferred_resume(&self, at: IndexRef) -> Option<&Checkpoint> {
        let task = self.jobs.get(&at.job).and_then(|job| job.tasks().get(at.task.0 as usize));
        let memory = task.and_then(|task| task.indices.memory(at.index));
        let cause = memory.and_then(|memory| memory.cause.as_ref());
        preferred_resume(self.checkpoints(at), cause, self.has_dir(at))
    }

    /// Whether the task of an index has `checkpoint.dir`.
    pub(crate) fn has_dir(&self, at: IndexRef) -> bool {
        let spec = self.jobs.get(&at.job).and_then(|job| job.common(at.task).checkpoint.as_deref());
        spec.is_some_and(|spec| spec.dir.is_some())
    }

    /// The kept checkpoints of a job by task and index, oldest first for each index.
    pub fn checkpoints_of(
        &self,
        job: JobId,
        task: Option<TaskNo>,
    ) -> impl Iterator<Item = (IndexRef, &Checkpoint)> {
        let from = IndexRef::new(job, task.unwrap_or(TaskNo(0)), 0);
        let to = IndexRef::new(job, task.unwrap_or(TaskNo(u32::MAX)), u32::MAX);
        let found = self.checkpoints.range(from..=to);
        found.flat_map(|(at, kept)| kept.iter().map(|checkpoint| (*at, checkpoint)))
    }

    /// The newest committed checkpoint of each index of a task.
    pub fn newest_checkpoints(&self, job: JobId, task: TaskNo) -> impl Iterator<Item = &Checkpoint> {
        let range = IndexRef::new(job, task, 0)..=IndexRef::new(job, task, u32::MAX);
        self.checkpoints.range(range).filter_map(|(_, kept)| newest_save(kept))
    }

    /// Observations of each pool's workers, by pool name.
    #[must_use]
    pub fn pools(&self) -> &BTreeMap<String, PoolRecord> {
        &self.pools
    }

    /// The tree of the fabric. It is empty until an import.
    #[must_use]
    pub fn fabric(&self) -> &Arc<FabricTree> {
        &self.fabric
    }

    /// The configuration of the pools.
    #[must_use]
    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// The progress of each pool's scaling, by pool name.
    #[must_use]
    pub fn scales(&self) -> &BTreeMap<String, PoolScale> {
        &self.scales
    }

    /// The tick of the last entry.
    #[must_use]
    pub fn tick(&self) -> Tick {
        self.meta.tick
    }

    /// The highest fencing token granted so far.
    #[must_use]
    pub fn last_token(&self) -> Token {
        Token(self.meta.last_token)
    }

    /// The last assigned job ID. A job with a lower ID that is neither in memory nor archived was
    /// removed.
    #[must_use]
    pub fn last_job(&self) -> JobId {
        JobId(self.meta.last_job)
    }

    /// The last assigned member ID. A member with a lower ID that is not in the membership was
    /// removed.
    #[must_use]
    pub fn last_member(&self) -> MemberId {
        self.members.last
    }

    /// Members that have an ID but no vote yet.
    #[must_use]
    pub fn admissions(&self) -> &BTreeMap<MemberId, Admission> {
        &self.members.admissions
    }

    /// Jobs in memory, oldest first.
    pub fn jobs(&self) -> impl DoubleEndedIterator<Item = &Job> {
        self.jobs.values()
    }

    /// Jobs in memory with a lower ID than this one, newest first.
    pub fn jobs_before(&self, id: JobId) -> impl Iterator<Item = &Job> {
        self.jobs.range(..id).rev().map(|(_, job)| job)
    }

    /// The job with this ID. `None` if it is not in memory.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id)
    }

    /// Number of jobs in memory in each queue that has any.
    #[must_use]
    pub fn queues(&self) -> &BTreeMap<String, u32> {
        self.jobs.queues()
    }

    /// All workers that registered and were not removed.
    pub fn workers(&self) -> impl Iterator<Item = &Worker> + Clone {
        self.workers.values()
    }

    /// The workers with this ID or a higher one.
    pub fn workers_from(&self, first: WorkerId) -> impl Iterator<Item = &Worker> {
        self.workers.range(first..).map(|(_, worker)| worker)
    }

    #[must_use]
    pub fn worker(&self, id: WorkerId) -> Option<&Worker> {
        self.workers.get(&id)
    }

    #[must_use]
    pub fn worker_named(&self, name: &str) -> Option<&Worker> {
        self.workers.get(self.names.get(name)?)
    }

    /// Resources that the worker's live attempts use.
    #[must_use]
    pub fn used(&self, id: WorkerId) -> Used {
        self.used_ref(id).cloned().unwrap_or_default()
    }

    /// As [`Self::used`], without a copy. May be `None` for a worker without live attempts.
    pub fn used_ref(&self, id: WorkerId) -> Option<&Used> {
        self.loads.get(&id).map(|load| &load.used)
    }

    /// Resources that the worker's live attempts with tokens above `after` use.
    pub(crate) fn used_after(&self, id: WorkerId, after: Token) -> Used {
        let mut used = Used::default();
        for token in self.tokens_of(id).into_iter().filter(|t| *t > after) {
            let attempt = &self.live[&token];
            let (Some(job), Some((_, seat))) = (self.jobs.get(&attempt.at.job), attempt.seat_on(id)) else {
                continue;
            };
            used.take_seat(attempt, &job.common(attempt.at.task).resources, seat);
        }
        used
    }

    /// Live attempts by token.
    pub fn live(&self) -> impl Iterator<Item = &Attempt> {
        self.live.values()
    }

    /// Live attempts of one job.
    pub fn live_of_job(&self, job: JobId) -> impl Iterator<Item = &Attempt> {
        let from = IndexRef::new(job, TaskNo(0), 0);
        let to = IndexRef::new(job, TaskNo(u32::MAX), u32::MAX);
        self.by_index.range(from..=to).map(|(_, token)| &self.live[token])
    }

    /// Live attempts of one task.
    pub fn live_of_task(&self, job: JobId, task: TaskNo) -> impl Iterator<Item = &Attempt> {
        let range = IndexRef::new(job, task, 0)..=IndexRef::new(job, task, u32::MAX);
        self.by_index.range(range).map(|(_, token)| &self.live[token])
    }

    /// Tokens of the live attempts on a worker.
    #[must_use]
    pub fn tokens_of(&self, worker: WorkerId) -> Vec<Token> {
        self.loads.get(&worker).map(|load| load.tokens.iter().copied().collect()).unwrap_or_default()
    }

    #[must_use]
    pub fn attempt(&self, token: Token) -> Option<&Attempt> {
        self.live.get(&token)
    }

    /// Whether a worker of this live attempt cannot report on it. The attempt may still run until its
    /// lease is over.
    #[must_use]
    pub fn is_unreachable(&self, attempt: &Attempt) -> bool {
        attempt.seats.iter().any(|seat| self.is_unreachable_on(attempt, seat.worker))
    }

    /// Whether the worker cannot report on its rank of this live attempt: it is lost, or another
    /// incarnation of it has registered since.
    #[must_use]
    pub fn is_unreachable_on(&self, attempt: &Attempt, id: WorkerId) -> bool {
        let is_gone = |w: &Worker| w.state == WorkerState::Lost || w.replaced(attempt.token).is_some();
        // The search among the ranks comes last, because callers ask for each of them.
        self.workers.get(&id).is_some_and(is_gone) && attempt.lives_on(id)
    }

    /// Whether the worker was drained and no longer answers, so its machine was probably switched
    /// off as planned. No task is affected, and starting the worker again is enough for its return.
    #[must_use]
    pub fn is_off(&self, worker: &Worker) -> bool {
        worker.state == WorkerState::Lost && worker.drain.is_some() && self.tokens_of(worker.id).is_empty()
    }

    /// When the last lease of a live attempt ends whose workers have registered again without it, ms since
    /// 1970. `None` if one of them is lost or knows the attempt.
    #[must_use]
    pub fn replaced_until(&self, attempt: &Attempt) -> Option<i64> {
        let open = attempt.seats.iter().filter(|seat| self.is_unreachable_on(attempt, seat.worker));
        let ends = open.map(|seat| {
            let worker = self.workers.get(&seat.worker).filter(|worker| worker.state != WorkerState::Lost)?;
            Some(worker.replaced(attempt.token)?.lease_end(attempt.lease_ms).wall.0)
        });
        ends.collect::<Option<Vec<i64>>>()?.into_iter().max()
    }

    /// Live attempts that this worker cannot report on.
    pub fn unreachable_on(&self, id: WorkerId) -> impl Iterator<Item = &Attempt> {
        let worker = self.workers.get(&id);
        let has_any = worker.is_some_and(|w| w.state == WorkerState::Lost || !w.earlier.replaced.is_empty());
        let tokens = if has_any { self.tokens_of(id) } else { Vec::new() };
        let attempts = tokens.into_iter().filter_map(move |token| self.live.get(&token));
        attempts.filter(move |attempt| self.is_unreachable_on(attempt, id))
    }

    /// The live attempt of this index.
    #[must_use]
    pub fn attempt_of(&self, at: IndexRef) -> Option<&Attempt> {
        self.live.get(self.by_index.get(&at)?)
    }

    /// Devices with a record, by UUID, including those of removed workers.
    #[must_use]
    pub fn devices(&self) -> &BTreeMap<String, DeviceRecord> {
        &self.devices
    }

    #[must_use]
    pub fn is_quarantined(&self, uuid: &str) -> bool {
        self.devices.get(uuid).is_some_and(|record| record.quarantine().is_some())
    }

    /// Breakers of workers and commands with recent failures.
    #[must_use]
    pub fn breakers(&self) -> &BTreeMap<BreakerKey, Breaker> {
        &self.breakers
    }

    /// A digest of all rows. Equal on replicas that applied the same log.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        for key in self.keys() {
            let row: Option<Row> = self.row(&key);
            hasher.update(&Writer::append(Vec::new(), &(key, row)));
        }
        *hasher.finalize().as_bytes()
    }

    /// Keys of all rows, in order.
    #[must_use]
    pub fn keys(&self) -> BTreeSet<Key> {
        let mut keys = BTreeSet::from([Key::Meta]);
        keys.extend(self.jobs.values().flat_map(Job::keys));
        keys.extend(self.workers.keys().map(|id| Key::Worker(*id)));
        keys.extend(self.live.keys().map(|t| Key::Live(*t)));
        keys.extend(self.requests.keys().map(|r| Key::Request(r.text.clone())));
        keys.extend(self.parts.keys().map(|(r, n)| Key::Part(r.clone(), *n)));
        keys.extend((*self.members != MembersRow::default()).then_some(Key::Members));
        keys.extend(self.devices.keys().map(|uuid| Key::Device(uuid.clone())));
        keys.extend(self.breakers.keys().map(|key| Key::Breaker(*key)));
        keys.extend(self.checkpoints.keys().map(|at| Key::Checkpoints(*at)));
        keys.extend(self.pools.keys().map(|name| Key::Pool(name.clone())));
        keys.extend((*self.fleet != Fleet::default()).then_some(Key::Fleet));
        keys.extend((!self.fabric.is_empty()).then_some(Key::Fabric));
        keys.extend(self.scales.keys().map(|name| Key::Scale(name.clone())));
        keys.extend((*self.ledger.totals != Totals::default()).then_some(Key::Ledger));
        keys.extend(self.ledger.accounts.keys().map(|number| Key::Account(*number)));
        keys.extend(self.ledger.meters.keys().map(|id| Key::Meter(*id)));
        keys.extend(self.ledger.tabs.keys().map(|token| Key::Tab(*token)));
        keys.extend(self.ledger.jobs.keys().map(|id| Key::Spent(*id)));
        keys.extend(self.ledger.waiting_records.keys().map(|id| Key::WaitingRecord(*id)));
        keys.extend(self.ledger.budgets.keys().map(|scope| Key::Budget(scope.clone())));
        keys.extend(self.version.map(|_| Key::Version));
        keys.extend(self.removed_workers.keys().cloned().map(Key::RemovedWorker));
        keys.extend((*self.events != EventsRow::default()).then_some(Key::Events));
        keys.extend(self.archived.keys().map(|id| Key::Archived(*id)));
        keys.extend(self.records_key.map(|_| Key::RecordsKey));
        keys.extend(self.identities.keys().map(Key::Identity));
        keys.extend(self.access.keys());
        keys.extend(self.notify.keys().into_iter().map(Key::Notify));
        keys.extend((*self.audit.head != AuditHead::default()).then_some(Key::Audit));
        keys.extend(self.cache.keys());
        keys.extend(self.secrets.keys());
        keys.extend(self.routing.keys());
        keys.extend(self.sharing.keys());
        keys.extend(self.catalog.keys());
        keys.extend(self.definitions.keys());
        keys.extend(self.services.keys());
        keys.extend(self.queues.keys());
        keys.extend(self.reservations.keys().cloned().map(Key::Reservation));
        keys
    }

    /// Adds the rows that may have changed since the last call. Afterwards, `keys` is sorted and has no
    /// duplicates.
    pub(crate) fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.meta.collect_changed(keys, || Key::Meta);
        self.jobs.collect_changed(keys);
        self.workers.collect_changed(keys, Key::Worker);
        self.live.collect_changed(keys, Key::Live);
        self.requests.collect_changed(keys, |key| Key::Request(key.text));
        self.parts.collect_changed(keys, |(request, number)| Key::Part(request, number));
        self.members.collect_changed(keys, || Key::Members);
        self.devices.collect_changed(keys, Key::Device);
        self.breakers.collect_changed(keys, Key::Breaker);
        self.checkpoints.collect_changed(keys, Key::Checkpoints);
        self.pools.collect_changed(keys, Key::Pool);
        self.fleet.collect_changed(keys, || Key::Fleet);
        self.fabric.collect_changed(keys, || Key::Fabric);
        self.scales.collect_changed(keys, Key::Scale);
        self.ledger.totals.collect_changed(keys, || Key::Ledger);
        self.ledger.accounts.collect_changed(keys, Key::Account);
        self.ledger.meters.collect_changed(keys, Key::Meter);
        self.ledger.tabs.collect_changed(keys, Key::Tab);
        self.ledger.jobs.collect_changed(keys, Key::Spent);
        self.ledger.waiting_records.collect_changed(keys, Key::WaitingRecord);
        self.ledger.budgets.collect_changed(keys, Key::Budget);
        self.version.collect_changed(keys, || Key::Version);
        self.removed_workers.collect_changed(keys, Key::RemovedWorker);
        self.events.collect_changed(keys, || Key::Events);
        self.archived.collect_changed(keys, Key::Archived);
        self.records_key.collect_changed(keys, || Key::RecordsKey);
        self.identities.collect_changed(keys);
        self.access.collect_changed(keys);
        self.notify.collect_changed(keys);
        self.audit.head.collect_changed(keys, || Key::Audit);
        self.cache.collect_changed(keys);
        self.secrets.collect_changed(keys);
        self.routing.collect_changed(keys);
        self.sharing.collect_changed(keys);
        self.catalog.collect_changed(keys);
        self.definitions.collect_changed(keys);
        self.services.collect_changed(keys);
        self.queues.collect_changed(keys);
        self.reservations.collect_changed(keys, Key::Reservation);
        sort_keys(keys);
    }

    pub(crate) fn link(&mut self, attempt: Attempt) {
        self.queues.count(&attempt, &self.jobs, &self.workers, true);
        if let Some(job) = self.jobs.get_mut(attempt.at.job) {
            job.live += 1;
            let resources = &job.common(attempt.at.task).resources;
            for seat in &attempt.seats {
                let Load { used, tokens } = self.loads.entry(seat.worker).or_default();
                used.take_seat(&attempt, resources, seat);
                tokens.insert(attempt.token);
            }
        }
        self.by_index.insert(attempt.at, attempt.token);
        self.live.insert(attempt.token, attempt);
    }

    pub(crate) fn unlink(&mut self, token: Token) -> Option<Attempt> {
        let attempt = self.live.remove(&token)?;
        self.queues.count(&attempt, &self.jobs, &self.workers, false);
        self.by_index.remove(&attempt.at);
        if let Some(job) = self.jobs.get_mut(attempt.at.job) {
            job.live -= 1;
            let resources = &job.common(attempt.at.task).resources;
            for seat in &attempt.seats {
                let Load { used, tokens } = self.loads.entry(seat.worker).or_default();
                used.give_back_seat(&attempt, resources, seat);
                tokens.remove(&token);
            }
        }
        Some(attempt)
    }

    /// Marks an attempt as storing, which frees everything except its disk space.
    pub(crate) fn set_storing(&mut self, token: Token) {
        if let Some(attempt) = self.unlink(token) {
            self.link(Attempt { state: AttemptState::Storing, ..attempt });
        }
    }
}
