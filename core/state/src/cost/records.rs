//! The jobs whose records wait for the store, and the facts of these records. The end of a job only adds
//! a mark. Its facts are copied if it leaves memory before the leader has written them.

use crate::jobs::archived_job::ArchivedJob;
use crate::rows::sort_keys;
use crate::{Job, State};
use muster_model::access::owner::{ObjectKind, SharingKey};
use muster_model::command::Command;
use muster_model::cost::accounting::{Amount, Amounts};
use muster_model::cost::record::{
    AttemptSize, MonthBooks, RecordFacts, RecordNews, WaitingRecord, WrittenRecord,
};
use muster_model::ids::JobId;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::row_key::Key;
use muster_model::time::Stamp;
use std::collections::BTreeMap;

impl State {
    /// The jobs whose records the store lacks, or has in an older form.
    #[must_use]
    pub fn waiting_records(&self) -> &BTreeMap<JobId, WaitingRecord> {
        &self.ledger.waiting_records
    }

    /// The unfinished jobs below an ID that may have a cost, newest first.
    pub fn spending_jobs(&self, before: JobId) -> impl Iterator<Item = &Job> {
        self.jobs_before(before).filter(|job| {
            job.live > 0
                || (job.ended.is_none()
                    && self.ledger.jobs.get(&job.id).is_some_and(|it| !it.months.is_empty()))
        })
    }

    /// The facts of those jobs that the state knows. Live attempts count until `now`.
    #[must_use]
    pub fn record_facts(&self, ids: &[JobId], now: Stamp) -> BTreeMap<JobId, RecordFacts> {
        let mut all: BTreeMap<JobId, RecordFacts> =
            ids.iter().filter_map(|id| Some((*id, self.booked_facts(*id)?))).collect();
        if ids.iter().filter_map(|id| self.job(*id)).all(|job| job.live == 0) {
            return all;
        }
        self.visit_open(now, &mut |owner, month, class, amount| {
            if let Some(facts) = owner.job.and_then(|job| all.get_mut(&job)) {
                MonthBooks::entry(&mut facts.months, month, owner.pool).amounts.add(class, amount);
            }
        });
        self.visit_open_cpus(now, &mut |owner, month, amount| {
            if let Some(facts) = owner.job.and_then(|job| all.get_mut(&job)) {
                MonthBooks::entry(&mut facts.months, month, owner.pool).cpus += amount;
            }
        });
        all
    }

    fn booked_facts(&self, id: JobId) -> Option<RecordFacts> {
        let kept = || self.waiting_records().get(&id)?.facts.as_deref().cloned();
        let archived = || self.archived.get(&id).map(|job| self.facts_of_archived(job));
        self.job(id).map(|job| self.facts_of_job(job)).or_else(kept).or_else(archived)
    }

    fn facts_of_job(&self, job: &Job) -> RecordFacts {
        let spec = &job.spec;
        RecordFacts {
            name: spec.name.clone(),
            user: job.user.clone(),
            queue: spec.queue.clone(),
            namespace: self.namespace_of_job(job).to_owned(),
            priority: spec.priority,
            labels: spec.labels.clone(),
            submitted: job.submitted.wall,
            started: job.started.map(|time| time.wall),
            ended: job.ended.map(|time| time.wall),
            state: job.state(),
            exit_code: job.exit_code(),
            failure: job.first_failure.clone(),
            indices: job.counts().total,
            size: job.largest_request(),
            months: self.ledger.jobs.get(&job.id).map(|books| books.months.clone()).unwrap_or_default(),
            is_partial: false,
        }
    }

    fn facts_of_archived(&self, job: &ArchivedJob) -> RecordFacts {
        RecordFacts {
            name: job.name.clone(),
            user: job.user.clone(),
            queue: job.queue.clone(),
            namespace: job
                .kept_by
                .clone()
                .unwrap_or_else(|| self.access().namespace_of(&job.queue).to_owned()),
            priority: job.priority,
            labels: job.labels.clone(),
            submitted: job.submitted.wall,
            started: job.started.map(|time| time.wall),
            ended: Some(job.ended.wall),
            state: job.state,
            exit_code: Some(job.exit_code),
            failure: job.failure.clone(),
            indices: job.total.into(),
            size: AttemptSize::default(),
            months: Vec::new(),
            is_partial: true,
        }
    }

    /// The command with which a leader without a store, as in a simulation, confirms all waiting records.
    #[must_use]
    pub fn all_records_written(&self) -> Command {
        let all =
            self.waiting_records().iter().map(|(job, it)| WrittenRecord { job: *job, revision: it.revision });
        Command::NoteRecords(RecordNews::Written(all.collect()))
    }

    /// The key that encrypts the rows of ended jobs in the store.
    #[must_use]
    pub fn records_key(&self) -> Option<[u8; 32]> {
        *self.records_key
    }

    /// Marks the finished jobs whose record has one of the changed `keys`, and adds the marks to them.
    pub(crate) fn await_changed_records(&mut self, index: u64, keys: &mut Vec<Key>) {
        let has_rows = self.rules().results_are_kept();
        for key in keys.iter() {
            match key {
                Key::Job(id) | Key::Spent(id) if self.has_ended(*id) => self.await_record(*id, index),
                _ if has_rows => {
                    let is_finished = |id: &JobId| self.has_ended(*id) || self.archived.contains_key(id);
                    if let Some(id) = job_of_row(key).filter(is_finished) {
                        self.await_rows(id, index);
                    }
                }
                _ => {}
            }
        }
        let count = keys.len();
        self.ledger.waiting_records.collect_changed(keys, Key::WaitingRecord);
        if keys.len() > count {
            sort_keys(keys);
        }
    }

    pub(crate) fn await_record(&mut self, id: JobId, index: u64) {
        let new = WaitingRecord { since: self.tick(), ..WaitingRecord::default() };
        let waiting = self.ledger.waiting_records.entry(id).or_insert(new);
        waiting.revision = index;
        waiting.is_booked = false;
    }

    /// Marks a job whose rows have changed, but not its result or its cost.
    pub(crate) fn await_rows(&mut self, id: JobId, index: u64) {
        let new = WaitingRecord { since: self.tick(), is_booked: true, ..WaitingRecord::default() };
        self.ledger.waiting_records.entry(id).or_insert(new).revision = index;
    }

    fn has_ended(&self, id: JobId) -> bool {
        self.job(id).is_some_and(|job| job.ended.is_some())
    }

    /// Copies the facts of a job that is about to be archived or removed, if its record still waits.
    pub(crate) fn keep_record_facts(&mut self, id: JobId) {
        if self.waiting_records().get(&id).is_some_and(|waiting| waiting.facts.is_none()) {
            let facts = self.booked_facts(id).map(Box::new);
            self.ledger.waiting_records.entry(id).or_default().facts = facts;
        }
    }

    /// Checks that the months of each job sum to its cost, and that each waiting record can be written.
    pub(crate) fn check_records(&self) -> Result<(), String> {
        for (id, books) in &self.ledger.jobs {
            let mut amounts = Amounts::default();
            let mut cpus = Amount::default();
            for part in &books.months {
                amounts.add_all(&part.amounts);
                cpus += part.cpus;
            }
            if amounts != books.amounts || cpus != books.cpus.unwrap_or_default() {
                return Err(format!("the months of job {id} do not sum to its cost: {books:?}"));
            }
        }
        for (id, waiting) in self.waiting_records() {
            if waiting.facts.is_none() && !self.jobs.contains_key(id) && !self.archived.contains_key(id) {
                return Err(format!("the record of job {id} is lost"));
            }
        }
        Ok(())
    }
}

/// The job of a row that can change after the job's end.
fn job_of_row(key: &Key) -> Option<JobId> {
    match key {
        Key::Task(id, _) | Key::Block(id, ..) | Key::Artifacts(id, ..) | Key::Trial(id, ..) => Some(*id),
        Key::Checkpoints(at) => Some(at.job),
        Key::Sharing(key) => match &**key {
            SharingKey::Owner(object) if object.kind == ObjectKind::Job => {
                object.name.parse().ok().map(JobId)
            }
            _ => None,
        },
        _ => None,
    }
}

impl Job {
    /// The request of its largest attempt or group. The indices of a group may share workers, so it has the
    /// least number of them.
    #[must_use]
    pub fn largest_request(&self) -> AttemptSize {
        let spec = &self.spec;
        let groups = spec.groups.iter().map(|group| {
            let mut sum = AttemptSize::default();
            for task in group.tasks.iter().filter_map(|no| spec.task(*no)) {
                let one = attempt_size(spec.common(task));
                let with_all =
                    |sum: u64, each: u64| sum.saturating_add(each.saturating_mul(task.count().into()));
                sum = AttemptSize {
                    gpu_milli: with_all(sum.gpu_milli, one.gpu_milli),
                    cpu_milli: with_all(sum.cpu_milli, one.cpu_milli),
                    memory: with_all(sum.memory, one.memory),
                    workers: sum.workers.max(one.workers),
                };
            }
            sum
        });
        spec.tasks.iter().map(|task| attempt_size(spec.common(task))).chain(groups).max().unwrap_or_default()
    }
}

fn attempt_size(task: &TaskCommon) -> AttemptSize {
    let workers = task.gang.as_ref().map_or(1, |gang| gang.min);
    let gpus = task.resources.gpus.as_ref();
    let gpu_milli = gpus.map_or(0, |gpus| u64::from(gpus.amount.devices()) * u64::from(gpus.amount.milli()));
    let on_all = |each: u64| each.saturating_mul(workers.into());
    AttemptSize {
        gpu_milli: on_all(gpu_milli),
        cpu_milli: on_all(task.resources.cpu_milli),
        memory: on_all(task.resources.memory),
        workers,
    }
}
