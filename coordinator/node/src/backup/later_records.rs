//! The records that the store got after a backup. The restored ledger books their cost, so that the records
//! of a month still add up to its report.

use crate::core_machine::CoreMachine;
use crate::store::records;
use muster_model::command::Command;
use muster_model::cost::accounting::account::bounded;
use muster_model::cost::accounting::{AccountKey, Amounts, Class};
use muster_model::cost::month::Month;
use muster_model::cost::record::{MonthBooks, RecordNews, RecordedCost};
use muster_model::ids::JobId;
use muster_model::time::{Stamp, Wall};
use muster_model::values::rfc3339::rfc3339;
use muster_records::JobRecord;
use muster_records::files::RecordFile;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use muster_store::{Store, StoreError};
use parking_lot::RwLock;
use std::collections::BTreeMap;

/// Number of costs in one log entry.
const AT_ONCE: usize = 500;

/// What the records have beyond the backup.
#[derive(Debug, Clone, Default)]
pub struct LaterRecords {
    /// The highest job ID, if the backup does not have it.
    pub last_job: Option<u64>,
    /// The error for each file whose cost is left out. A restore must not fail for it.
    pub damaged: Vec<String>,
    costs: BTreeMap<(Option<JobId>, AccountKey), RecordedCost>,
}

impl LaterRecords {
    pub(super) async fn find(store: &Store, machine: &RwLock<CoreMachine>) -> Result<Self, StoreError> {
        let mut later = Self::default();
        for file in records::list(store, |_| true).await? {
            if !may_have_changed(machine.read().state(), file) {
                continue;
            }
            match records::read(store, file).await {
                Ok(records) => later.compare(machine.read().state(), file.month, &records),
                Err(error @ StoreError::Damaged { .. }) => later.damaged.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        Ok(later)
    }

    fn compare(&mut self, state: &State, month: Month, records: &[JobRecord]) {
        let ids: Vec<JobId> =
            records.iter().map(|it| JobId(it.job)).filter(|id| state.job(*id).is_some()).collect();
        let known = state.record_facts(&ids, Stamp { wall: Wall(wall_ms()), tick: state.tick() });
        for record in records {
            let id = JobId(record.job);
            if id > state.last_job() {
                self.last_job = self.last_job.max(Some(record.job));
                self.book(None, record, &record.books(month));
            } else if let Some(facts) =
                known.get(&id).filter(|it| rfc3339(it.submitted.0) == record.submitted)
            {
                // Both sides are records, so that they are rounded alike.
                let own = JobRecord::all_of(id, facts).into_iter().find(|own| own.month == record.month);
                self.book(Some(id), record, &lost_since(&own.unwrap_or_default(), record, month));
            }
        }
    }

    fn book(&mut self, job: Option<JobId>, record: &JobRecord, books: &MonthBooks) {
        // The cost counts even if its labels cannot be read.
        let labels: BTreeMap<String, String> = serde_json::from_str(&record.labels).unwrap_or_default();
        // A record has the sums by class and by queue, but not the classes of each queue.
        let mut amounts = books.amounts;
        // Nor does it divide its energy, so the first queue gets all.
        let mut gpu_joules = books.gpu_joules;
        for part in books.by_queue(&record.queue).into_iter().filter(|part| !part.is_none()) {
            let account = AccountKey {
                month: books.month,
                pool: books.pool.clone(),
                queue: part.queue,
                user: record.user.clone(),
                labels: bounded(&labels),
            };
            let cost = self.costs.entry((job, account.clone())).or_insert(RecordedCost {
                job,
                account,
                ..RecordedCost::default()
            });
            cost.amounts.add_all(&amounts.take(part.amount));
            cost.cpus += part.cpus;
            cost.gpu_joules = cost.gpu_joules.saturating_add(std::mem::take(&mut gpu_joules));
        }
    }

    /// The commands that book the costs.
    pub(super) fn commands(&self) -> Vec<Command> {
        let costs: Vec<RecordedCost> = self.costs.values().cloned().collect();
        costs.chunks(AT_ONCE).map(|part| Command::NoteRecords(RecordNews::Found(part.to_vec()))).collect()
    }
}

/// Only later jobs and those in memory can have run since the backup.
fn may_have_changed(state: &State, file: RecordFile) -> bool {
    let end = JobId(file.jobs().end);
    end > state.last_job() || state.jobs_before(end).next().is_some_and(|job| job.id.0 >= file.first_job)
}

/// What a job of the backup has spent since. It is lost work, because the new cluster lacks its results.
fn lost_since(own: &JobRecord, record: &JobRecord, month: Month) -> MonthBooks {
    let booked = own.books(month);
    let mut recorded = record.books(month);
    let mut lost = recorded.amounts.total();
    lost -= booked.amounts.total();
    recorded.amounts = Amounts::default();
    recorded.amounts.add(Class::Lost, lost);
    recorded.cpus -= booked.cpus;
    recorded.gpu_joules = recorded.gpu_joules.saturating_sub(booked.gpu_joules);
    let known = booked.by_queue(&own.queue);
    for part in &mut recorded.former_queues {
        if let Some(before) = known.iter().find(|before| before.queue == part.queue) {
            part.subtract(before);
        }
    }
    recorded
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_records::QueueCost;

    /// A record with these GPU-hours in each queue. The job is in the last one.
    fn record(hours: &[(&str, f64)]) -> JobRecord {
        let mut record = JobRecord::default();
        for (queue, gpu_hours) in hours.iter().copied() {
            queue.clone_into(&mut record.queue);
            record.gpu_seconds_by_class.useful += gpu_hours * 3_600.0;
            record.cost_by_queue.push(QueueCost {
                queue: queue.to_owned(),
                gpu_hours,
                ..QueueCost::default()
            });
        }
        record
    }

    #[test]
    fn job_record_after_a_backup_is_booked_in_each_queue() {
        let recorded = record(&[("short", 3.0), ("long", 4.0)]);
        let books = lost_since(&record(&[("short", 1.0)]), &recorded, Month(202_611));
        let mut later = LaterRecords::default();
        later.book(Some(JobId(1)), &recorded, &books);
        let hours = |cost: &RecordedCost| cost.amounts.of(Class::Lost).gpu_seconds() / 3_600.0;
        let costs: Vec<_> = later.costs.values().map(|it| (it.account.queue.as_str(), hours(it))).collect();
        assert_eq!(costs, [("long", 4.0), ("short", 2.0)]);
    }
}
