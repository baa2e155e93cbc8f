//! Converts the state to rows, and rows to the state.

use crate::cluster_events::Seen;
use crate::jobs::job::indices::Indices;
use crate::jobs::job::{Job, JobFacts, Phase, TaskFacts, TaskRun, first_phase};
use crate::request_key::RequestKey;
use crate::rows::{EventsRow, JobRow, Row, TaskRow};
use crate::store::State;
use crate::stored;
use muster_model::access::audit::AuditHead;
use muster_model::compat::version::{CURRENT, ClusterVersion};
use muster_model::cost::accounting::Totals;
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::{CheckpointSpec, JobSpec};
use muster_model::jobs::placement::WHOLE;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::queues::queue::QueueSpec;
use muster_model::row_key::Key;
use muster_model::training::copies::Copies;
use muster_model::training::lineage::{self, DOUBTFUL_MAX, Quality};
use muster_model::workers::fleet::Fleet;
use muster_model::workers::worker::Worker;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why the rows on disk are not a valid state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("row {key:?} does not have the kind that its key names")]
    WrongKind { key: Key },
    #[error("row {key:?} belongs to job {job}, which has no row")]
    NoJob { key: Key, job: JobId },
    #[error(
        "the data has cluster version {version}, but this program supports only {CURRENT}: start a newer \
         program"
    )]
    NewerVersion { version: ClusterVersion },
    #[error("the specification of job {job} is unreadable: {reason}")]
    BadSpec { job: JobId, reason: String },
}

impl State {
    /// The value of a row after the last apply. `None` if the row does not exist.
    #[must_use]
    pub fn row(&self, key: &Key) -> Option<Row> {
        match key {
            Key::Meta => Some(Row::Meta(*self.meta)),
            Key::Spec(id) => self.jobs.get(id).map(|job| Row::Spec(SpecBytes::encode(&job.spec))),
            Key::Job(id) => self.jobs.get(id).map(|job| Row::Job(Box::new(job_row(job)))),
            Key::Task(id, no) => {
                let job = self.jobs.get(id).filter(|job| (no.0 as usize) < job.tasks().len())?;
                task_row(job, *no).map(|r| Row::Task(Box::new(r)))
            }
            Key::Block(id, no, number) => {
                self.jobs.get(id)?.tasks().get(no.0 as usize)?.indices.block_row(*number).map(Row::Block)
            }
            Key::Trial(id, no, i) => Some(Row::Trial(Box::new(self.jobs.get(id)?.trial(*no, *i)?.clone()))),
            Key::Artifacts(id, no, i) => {
                let artifacts = self.jobs.get(id)?.tasks().get(no.0 as usize)?.indices.artifacts(*i);
                (!artifacts.is_empty()).then(|| Row::Artifacts(artifacts.to_vec()))
            }
            Key::Worker(id) => self.workers.get(id).map(|it| Row::Worker(Box::new(it.clone()))),
            Key::Live(token) => self.live.get(token).map(|it| Row::Live(Box::new(it.clone()))),
            Key::Request(id) => {
                self.requests.get(&RequestKey::new(id.clone())).map(|row| Row::Request((**row).clone()))
            }
            Key::Part(id, n) => self.parts.get(&(id.clone(), *n)).cloned().map(Row::Part),
            Key::Members => Some(Row::Members((*self.members).clone())),
            Key::Device(uuid) => self.devices.get(uuid).map(|d| Row::Device(Box::new(d.clone()))),
            Key::Breaker(key) => self.breakers.get(key).map(|b| Row::Breaker(Box::new(b.clone()))),
            Key::Checkpoints(at) => self.checkpoints.get(at).cloned().map(Row::Checkpoints),
            Key::Pool(name) => self.pools.get(name).cloned().map(Row::Pool),
            Key::Fabric => (!self.fabric.is_empty()).then(|| Row::Fabric(self.fabric().clone())),
            Key::Fleet => {
                (*self.fleet != Fleet::default()).then(|| Row::Fleet(Box::new((*self.fleet).clone())))
            }
            Key::Scale(name) => self.scales.get(name).cloned().map(Row::Scale),
            Key::Ledger => {
                let totals: &Totals = &self.ledger.totals;
                (*totals != Totals::default()).then(|| Row::Ledger(Box::new(totals.clone())))
            }
            Key::Account(number) => {
                self.ledger.accounts.get(number).map(|account| Row::Account(Box::new(account.clone())))
            }
            Key::Meter(id) => self.ledger.meters.get(id).map(|meter| Row::Meter(Box::new(meter.clone()))),
            Key::Tab(token) => self.ledger.tabs.get(token).map(|tab| Row::Tab(Box::new(tab.clone()))),
            Key::Spent(id) => self.ledger.jobs.get(id).map(|books| Row::Spent(Box::new(books.clone()))),
            Key::WaitingRecord(id) => self.ledger.waiting_records.get(id).cloned().map(Row::WaitingRecord),
            Key::Budget(scope) => {
                self.ledger.budgets.get(scope).map(|row| Row::Budget(Box::new(row.clone())))
            }
            Key::RecordsKey => self.records_key.map(Row::RecordsKey),
            Key::Version => self.version.map(Row::Version),
            Key::RemovedWorker(key) => self.removed_workers.get(key).cloned().map(Row::RemovedWorker),
            Key::Events => (*self.events != EventsRow::default()).then(|| Row::Events(*self.events)),
            Key::Archived(id) => self.archived.get(id).map(|job| Row::Archived(Box::new(job.clone()))),
            Key::Identity(key) => self.identities.row(key).map(|row| Row::Identity(Box::new(row))),
            Key::Catalog(key) => self.catalog.row(key).map(Row::Catalog),
            Key::Notify(key) => self.notify.row(key).map(|row| Row::Notify(Box::new(row))),
            Key::User(name) => self.access.users.get(name).cloned().map(Row::User),
            Key::UserToken(id) => self.access.tokens.get(id).map(|t| Row::UserToken(Box::new(t.clone()))),
            Key::Namespace(queue) => self.access.namespaces.get(queue).cloned().map(Row::Namespace),
            Key::Audit => (*self.audit.head != AuditHead::default()).then(|| Row::Audit(*self.audit.head)),
            Key::SecretsKey => {
                (self.secrets.key.number > 0).then(|| Row::SecretsKey((*self.secrets.key).clone()))
            }
            Key::Secret(id) => self.secrets.all.get(id).map(|s| Row::Secret(Box::new(s.clone()))),
            Key::Cache(key) => self.cache_row(*key).map(|row| Row::Cache(Box::new(row))),
            Key::Routing(key) => self.routing.row(key).map(|row| Row::Routing(Box::new(row))),
            Key::Sharing(key) => self.sharing.row(key).map(|row| Row::Sharing(Box::new(row))),
            Key::Login(id) => self.access.logins.get(id).cloned().map(Row::Login),
            Key::Definition(key) => self.definitions.row(key).map(|row| Row::Definition(Box::new(row))),
            Key::Service(key) => self.services.row(key),
            Key::Queue(name) => self.queues.row(name).map(Row::Queue),
            Key::PastUse(name) => self.queues.past.get(name).copied().map(Row::PastUse),
            Key::Reservation(name) => {
                self.reservations.get(name).map(|found| Row::Reservation(Box::new(found.clone())))
            }
        }
    }

    /// The state with these rows, which must be in the order of their keys.
    ///
    /// # Errors
    /// The rows are inconsistent: the disk does not contain what was written.
    pub fn restore(rows: impl Iterator<Item = (Key, Row)>) -> Result<Self, RestoreError> {
        let mut state = Self::new();
        let mut specs = BTreeMap::new();
        for (key, row) in rows {
            match (key, stored::lift(row)) {
                (Key::Spec(id), Row::Spec(bytes)) => {
                    let spec = bytes
                        .decode()
                        .map_err(|e| RestoreError::BadSpec { job: id, reason: e.to_string() })?;
                    specs.insert(id, spec);
                }
                (Key::Job(id), Row::Job(row)) => {
                    let spec =
                        specs.remove(&id).ok_or(RestoreError::NoJob { key: Key::Spec(id), job: id })?;
                    state.jobs.insert(job_of(id, spec, *row));
                }
                (key, row) => state.restore_row(key, row)?,
            }
        }
        let ids: Vec<JobId> = state.jobs.keys().copied().collect();
        for id in ids {
            if let Some(job) = state.jobs.get_mut(id) {
                job.open = job.tasks().iter().filter(|t| t.outcome().is_none()).count() as u32;
            }
            state.rank_finished(id);
            if state.jobs[&id].waits_for_others()
                || (state.jobs[&id].open > 0 && state.jobs[&id].spec.has_late())
            {
                state.waiters.wake(id);
            }
        }
        // The restored rows are already stored.
        state.collect_changed(&mut Vec::new());
        state.seen = Seen::of(&state);
        Ok(state)
    }

    fn restore_row(&mut self, key: Key, row: Row) -> Result<(), RestoreError> {
        match (key.clone(), row) {
            (Key::Meta, Row::Meta(meta)) => *self.meta.edit() = meta,
            (Key::Task(id, no), Row::Task(row)) => {
                let job = self.job_of(&key, id, no)?;
                let TaskRow { phase, held, parents, reason, one } = *row;
                let reason = reason.map(String::into_boxed_str);
                *job.task_mut(no) = TaskFacts { phase, held, parents, reason };
                if let Some((index_state, memory)) = one {
                    job.set_index(no, 0, index_state);
                    if let Some(memory) = memory {
                        *job.remember(no, 0) = memory;
                    }
                }
            }
            (Key::Block(id, no, number), Row::Block(row)) => {
                self.job_of(&key, id, no)?.restore_block(no, number, row)
            }
            (Key::Trial(id, no, i), Row::Trial(row)) => *self.job_of(&key, id, no)?.trial_mut(no, i) = *row,
            (Key::Artifacts(id, no, i), Row::Artifacts(row)) => {
                self.job_of(&key, id, no)?.set_artifacts(no, i, row)
            }
            (Key::Worker(id), Row::Worker(worker)) => self.restore_worker(id, *worker),

            (Key::Live(_), Row::Live(attempt)) => self.restore_attempt(&key, *attempt)?,

            (Key::Request(id), Row::Request(row)) => {
                self.requests.insert(RequestKey::new(id), Box::new(row));
            }
            (Key::Part(id, n), Row::Part(row)) => {
                self.parts.insert((id, n), row);
            }
            (Key::Members, Row::Members(row)) => *self.members.edit() = row,
            (Key::Device(uuid), Row::Device(record)) => {
                self.devices.insert(uuid, *record);
            }
            (Key::Breaker(key), Row::Breaker(breaker)) => {
                self.breakers.insert(key, *breaker);
            }
            (Key::Checkpoints(at), Row::Checkpoints(kept)) => {
                self.job_of(&key, at.job, at.task)?;
                self.checkpoints.insert(at, kept);
            }
            (Key::Pool(name), Row::Pool(record)) => {
                self.pools.insert(name, record);
            }
            (Key::Fabric, Row::Fabric(tree)) => *self.fabric.edit() = tree,
            (Key::Fleet, Row::Fleet(fleet)) => *self.fleet.edit() = *fleet,

            (Key::Scale(name), Row::Scale(scale)) => {
                self.scales.insert(name, scale);
            }
            (Key::Ledger, Row::Ledger(totals)) => *self.ledger.totals.edit() = *totals,
            (Key::Account(number), Row::Account(account)) => self.ledger.restore_account(number, *account),
            (Key::Meter(id), Row::Meter(meter)) => {
                self.ledger.meters.insert(id, *meter);
            }
            (Key::Tab(token), Row::Tab(tab)) => {
                self.ledger.tabs.insert(token, *tab);
            }
            (Key::Spent(id), Row::Spent(books)) => {
                self.ledger.jobs.insert(id, *books);
            }
            (Key::WaitingRecord(id), Row::WaitingRecord(row)) => {
                self.ledger.waiting_records.insert(id, row);
            }
            (Key::Budget(scope), Row::Budget(row)) => {
                self.ledger.budgets.insert(scope, *row);
            }
            (Key::Version, Row::Version(version)) if version > CURRENT => {
                return Err(RestoreError::NewerVersion { version });
            }
            (Key::Version, Row::Version(version)) => self.set_version(version),
            (Key::RemovedWorker(key), Row::RemovedWorker(row)) => {
                self.removed_workers.insert(key, row);
            }
            (Key::RecordsKey, Row::RecordsKey(secret)) => *self.records_key.edit() = Some(secret),
            (Key::Events, Row::Events(row)) => *self.events.edit() = row,
            (Key::Archived(id), Row::Archived(job)) => self.insert_archived(id, *job),
            (Key::Identity(inner), Row::Identity(row)) => {
                if !self.identities.restore(inner, *row) {
                    return Err(RestoreError::WrongKind { key });
                }
            }
            (Key::Catalog(inner), Row::Catalog(row)) => {
                if !self.catalog.restore(inner, row) {
                    return Err(RestoreError::WrongKind { key });
                }
            }
            (Key::Cache(inner), Row::Cache(row)) => {
                if !self.restore_cache(inner, *row) {
                    return Err(RestoreError::WrongKind { key });
                }
            }
            (Key::Notify(inner), Row::Notify(row)) => {
                if !self.notify.restore(inner, *row) {
                    return Err(RestoreError::WrongKind { key });
                }
            }
            (Key::Routing(inner), Row::Routing(row)) => {
                if !self.routing.restore(*inner, *row) {
                    return Err(RestoreError::WrongKind { key });
                }
            }
            (Key::User(name), Row::User(user)) => {
                self.access.users.insert(name, user);
            }
            (Key::UserToken(id), Row::UserToken(token)) => {
                self.access.tokens.insert(id, *token);
            }
            (Key::Namespace(queue), Row::Namespace(namespace)) => self.move_queue(queue, namespace),
            (Key::Sharing(inner), Row::Sharing(row)) => {
                self.restore_sharing(*inner, *row).ok_or(RestoreError::WrongKind { key })?;
            }
            (Key::Audit, Row::Audit(head)) => *self.audit.head.edit() = head,
            (Key::SecretsKey, Row::SecretsKey(sealed)) => *self.secrets.key.edit() = sealed,
            (Key::Secret(id), Row::Secret(secret)) => {
                self.secrets.all.insert(id, *secret);
            }
            (Key::Login(id), Row::Login(login)) => {
                self.access.logins.insert(id, login);
            }
            (Key::Definition(inner), Row::Definition(row)) => {
                if !self.definitions.restore((*inner).clone(), *row) {
                    return Err(RestoreError::WrongKind { key: Key::Definition(inner) });
                }
            }
            (Key::Service(inner), row) => {
                self.services.restore(*inner, row).ok_or(RestoreError::WrongKind { key })?;
            }
            (Key::Queue(name), Row::Queue(settings)) => {
                self.queues.put(name, Some(Arc::new(QueueSpec::of(&settings))));
            }
            (Key::Reservation(name), Row::Reservation(reservation)) => {
                self.reservations.insert(name, *reservation);
            }
            (Key::PastUse(name), Row::PastUse(past)) => {
                self.queues.past.insert(name, past);
            }
            (key, _) => return Err(RestoreError::WrongKind { key }),
        }
        Ok(())
    }

    fn restore_worker(&mut self, id: WorkerId, worker: Worker) {
        self.names.insert(worker.spec.name.clone(), id);
        self.workers.insert(id, worker);
    }

    fn restore_attempt(&mut self, key: &Key, attempt: Attempt) -> Result<(), RestoreError> {
        let at = attempt.at;
        self.job_of(key, at.job, at.task)?.set_index(at.task, at.index, IndexState::Live);
        self.link(attempt);
        Ok(())
    }

    /// The job that a row belongs to, if it has the task.
    fn job_of(&mut self, key: &Key, id: JobId, no: TaskNo) -> Result<&mut Job, RestoreError> {
        let job = self.jobs.get_mut(id).filter(|job| (no.0 as usize) < job.tasks().len());
        job.ok_or_else(|| RestoreError::NoJob { key: key.clone(), job: id })
    }

    /// Checks that the derived maps and counters match the rows, and that no device is granted
    /// twice.
    ///
    /// # Errors
    /// A description of the first inconsistency.
    pub fn check(&self) -> Result<(), String> {
        let rows = self.keys().into_iter().filter_map(|k| self.row(&k).map(|r| (k, r)));
        let again = Self::restore(rows).map_err(|e| e.to_string())?;
        let kept: BTreeMap<_, _> = self.loads.iter().filter(|(_, load)| !load.tokens.is_empty()).collect();
        let is: BTreeMap<_, _> = again.loads.iter().collect();
        if kept != is {
            return Err(format!("load of workers: kept {kept:?}, is {is:?}"));
        }
        if self.queues != again.queues {
            return Err(format!("queues: kept {:?}, is {:?}", self.queues, again.queues));
        }
        if self.unfinished != again.unfinished {
            return Err(format!("unfinished jobs: kept {:?}, is {:?}", self.unfinished, again.unfinished));
        }
        if self.seen != again.seen {
            return Err(format!("facts for events: kept {:?}, is {:?}", self.seen, again.seen));
        }
        for (id, job) in &*self.jobs {
            let other = &again.jobs[id];
            if (job.open, job.live) != (other.open, other.live) {
                return Err(format!(
                    "job {id}: open {} live {}, is {} {}",
                    job.open, job.live, other.open, other.live
                ));
            }
            for (no, (run, back)) in job.tasks().iter().zip(other.tasks()).enumerate() {
                if run.phase != back.phase || run.indices.runs() != back.indices.runs() {
                    return Err(format!("job {id} task {no}: {:?} {:?}", run.phase, back.phase));
                }
            }
        }
        if self.services != again.services {
            return Err(format!("services: kept {:?}, is {:?}", self.services, again.services));
        }
        let has_ended = |job: JobId| self.job(job).is_none_or(|job| job.ended.is_some());
        if let Some((id, job)) = self.services.replicas.keys().find(|(_, job)| has_ended(*job)) {
            return Err(format!("job {job} has ended, but is a replica of {id:?}"));
        }
        if self.checkpoints != again.checkpoints {
            return Err(format!("checkpoints: kept {:?}, is {:?}", self.checkpoints, again.checkpoints));
        }
        let probes = self.breakers.values().filter_map(|b| b.probe);
        if let Some(token) = probes.into_iter().find(|token| !self.live.contains_key(token)) {
            return Err(format!("the probe of a breaker, token {token}, is not live"));
        }
        for (id, worker) in &self.workers {
            let (used, own) = (self.used(*id), self.used_after(*id, worker.former));
            let spec = &worker.spec;
            if own.cpu_milli > spec.cpu_milli || own.memory > spec.memory || own.disk > spec.disk {
                return Err(format!("worker {id} gives more than it has: {own:?}"));
            }
            if let Some((device, taken)) = used.devices.iter().find(|(_, taken)| taken.milli > WHOLE) {
                return Err(format!("worker {id}: {} thousandths of device {device} are taken", taken.milli));
            }
            for (device, taken) in &own.devices {
                let has = spec.devices.get(usize::from(*device)).map_or(0, |d| d.memory);
                if taken.memory > has {
                    return Err(format!("worker {id}: {} bytes of device {device} of {has}", taken.memory));
                }
            }
        }
        self.check_books()?;
        self.live.values().try_for_each(|attempt| self.check_gang(attempt))?;
        self.live.values().try_for_each(|attempt| self.check_progress(attempt))?;
        self.checkpoints.iter().try_for_each(|(at, kept)| self.check_kept(*at, kept))
    }

    /// Checks that the kept checkpoints of an index have growing steps, and are not more than
    /// requested.
    fn check_kept(&self, at: IndexRef, kept: &[Checkpoint]) -> Result<(), String> {
        let job = self.jobs.get(&at.job).ok_or_else(|| format!("{at:?} has checkpoints and no job"))?;
        let keep =
            job.common(at.task).checkpoint.as_deref().map_or(CheckpointSpec::default().keep, |c| c.keep);
        let line: Vec<&Checkpoint> = lineage::saves(kept).filter(|c| c.grade.doubt.is_none()).collect();
        let forwards =
            line.windows(2).all(|pair| pair[0].step < pair[1].step && pair[0].saver() <= pair[1].saver());
        let granted = kept.iter().all(|c| c.token <= self.last_token() && !c.parts.is_empty());
        // Local checkpoints pin two more: the newest stored one, and the next upload.
        let is_local = kept.iter().flat_map(|c| &c.parts).any(|part| part.copies != Copies::default());
        // So do ranks without bytes.
        let has_empty = kept.iter().flat_map(|c| &c.parts).any(|part| part.size == 0);
        // Doubtful files pin the newest exact one.
        let has_doubtful_file = kept.iter().any(|c| !c.grade.doubtful_files.is_empty());
        let keep = keep + 2 * u32::from(is_local) + 2 * u32::from(has_empty) + u32::from(has_doubtful_file);
        // The save before one that lacks its results stays too.
        let keep = keep + u32::from(kept.iter().any(Checkpoint::lacks_results));
        let unprotected =
            |quality| kept.iter().filter(|c| !c.is_protected() && c.quality() == quality).count();
        let rotating = unprotected(Quality::Complete);
        let has_few_doubtful = unprotected(Quality::Doubtful) <= keep as usize + DOUBTFUL_MAX
            && unprotected(Quality::OnlyLogs) <= 1;
        let has_extra = kept.iter().skip(1).flat_map(|c| &c.parts).all(|part| part.files == 0);
        let has_few = has_few_doubtful && rotating <= keep as usize + usize::from(has_extra);
        if kept.is_empty() || !has_few || !forwards || !granted {
            return Err(format!("checkpoints of {at:?}, of which {keep} are kept: {kept:?}"));
        }
        Ok(())
    }

    /// Checks that the newest step that an attempt committed is kept.
    fn check_progress(&self, attempt: &Attempt) -> Result<(), String> {
        let (token, progress) = (attempt.token, &attempt.progress);
        let newest = lineage::newest_save(self.checkpoints(attempt.at));
        let has = |step: u64| newest.is_some_and(|c| (c.step, c.token) == (step, token));
        let forwards = progress.committed.is_none() || progress.committed > progress.resumed;
        if !forwards || progress.committed.is_some_and(|step| !has(step)) {
            return Err(format!("token {token} has come to {progress:?} and the newest kept is {newest:?}"));
        }
        Ok(())
    }

    /// Checks that the ranks of an attempt are consistent with its seats and its state.
    fn check_gang(&self, attempt: &Attempt) -> Result<(), String> {
        let token = attempt.token;
        let workers: BTreeSet<WorkerId> = attempt.seats.iter().map(|s| s.worker).collect();
        let job = self.jobs.get(&attempt.at.job).ok_or_else(|| format!("token {token} has no job"))?;
        let common = job.common(attempt.at.task);
        if workers.len() != attempt.seats.len() || !common.takes_seats(workers.len()) {
            return Err(format!(
                "token {token} has {} seats on {} workers",
                attempt.seats.len(),
                workers.len()
            ));
        }
        let ranks = if common.gang.is_some() { attempt.seats.len() } else { 0 };
        if attempt.ranks.len() != ranks || (ranks > 0 && attempt.ranks.iter().all(|r| r.has_ended())) {
            return Err(format!("token {token} lives with ranks {:?}", attempt.ranks));
        }
        if attempt.failed.is_some()
            && !matches!(attempt.state, AttemptState::Stopping | AttemptState::Storing)
        {
            return Err(format!("token {token} continues although {:?}", attempt.failed));
        }
        Ok(())
    }
}

fn job_row(job: &Job) -> JobRow {
    JobRow {
        request: job.request.clone(),
        user: job.user.clone(),
        submitted: job.submitted,
        started: job.started,
        ended: job.ended,
        held: job.held,
        cancelled: job.cancelled,
        first_failure: job.first_failure.clone(),
        retried: job.retried,
        lost: job.lost,
        notes: job.notes.clone(),
        flaws: job.flaws.clone(),
        kept_by: job.kept_by.clone(),
    }
}

fn job_of(id: JobId, spec: JobSpec, row: JobRow) -> Job {
    let JobRow {
        request,
        user,
        submitted,
        started,
        ended,
        held,
        cancelled,
        first_failure,
        retried,
        lost,
        notes,
        flaws,
        kept_by,
    } = row;
    let mut job = Job::new(id, Arc::new(spec), request.clone(), user.clone(), submitted);
    *job.facts_mut() = JobFacts {
        request,
        user,
        submitted,
        started,
        ended,
        held,
        cancelled,
        first_failure,
        retried,
        lost,
        notes,
        flaws,
        kept_by,
    };
    job
}

/// The row of a task. `None` if the task still has its initial state from the specification. A live
/// index counts as pending here.
fn task_row(job: &Job, no: TaskNo) -> Option<TaskRow> {
    let run: &TaskRun = job.task(no);
    let one = match &run.indices {
        Indices::One(_) => {
            let state = match run.indices.state(0).unwrap_or(IndexState::Pending) {
                IndexState::Live => IndexState::Pending,
                state => state,
            };
            Some((state, run.indices.memory(0).cloned()))
        }
        Indices::Array(_) => None,
    };
    // A task that was free at its submission and waits after a rerun differs from its initial
    // state.
    let untouched = run.phase == Phase::Waiting
        && first_phase(&job.spec, &job.spec.tasks[no.0 as usize]) == Phase::Waiting
        && !run.held
        && run.parents == muster_model::jobs::dag::Parents::default()
        && run.reason.is_none()
        && one.as_ref().is_none_or(|(state, memory)| *state == IndexState::Pending && memory.is_none());
    (!untouched).then(|| TaskRow {
        phase: run.phase,
        held: run.held,
        parents: run.parents,
        reason: run.reason.as_deref().map(str::to_owned),
        one,
    })
}
