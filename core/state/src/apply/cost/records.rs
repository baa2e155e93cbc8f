//! The changes of waiting records that are not the end of a job: their arrival in the store, the migration
//! that begins them, a move to another queue, and a restore.

use crate::apply::Apply;
use muster_model::cost::accounting::month::split;
use muster_model::cost::accounting::{Class, JobBooks, Owner};
use muster_model::cost::record::{MonthBooks, QueueBooks, RecordNews, RecordedCost, WrittenRecord};
use muster_model::ids::JobId;
use muster_model::reply::Reply;
use muster_model::time::Stamp;

impl Apply<'_> {
    pub(crate) fn note_records(&mut self, news: &RecordNews) -> Reply {
        match news {
            RecordNews::Written(all) => all.iter().for_each(|written| self.end_record_wait(*written)),
            RecordNews::Found(all) => all.iter().for_each(|cost| self.book_recorded(cost)),
            RecordNews::Key(_) if self.state.records_key.is_some() => {}
            RecordNews::Key(key) => *self.state.records_key.edit() = Some(*key),
        }
        Reply::Done
    }

    /// A job that has changed since the leader read it continues to wait.
    fn end_record_wait(&mut self, written: WrittenRecord) {
        let waiting = &mut self.state.ledger.waiting_records;
        if waiting.get(&written.job).is_some_and(|it| it.revision == written.revision) {
            waiting.remove(&written.job);
        }
    }

    fn book_recorded(&mut self, cost: &RecordedCost) {
        let job = cost.job.filter(|id| self.state.jobs.contains_key(id));
        let owner = Owner { job, ..Owner::of(&cost.account) };
        let ledger = &mut self.state.ledger;
        // The workers of the old cluster were there for that time.
        ledger.totals.edit().capacity += cost.amounts.total();
        for class in Class::ALL {
            ledger.post(&owner, class, cost.account.month, cost.amounts.of(class));
        }
        if !cost.cpus.is_none() {
            ledger.post_cpus(&owner, cost.account.month, cost.cpus);
        }
        ledger.post_energy(&owner, cost.account.month, cost.gpu_joules);
        // The job may have moved after the backup.
        let account = &cost.account;
        if let Some(id) = job
            && self.state.jobs[&id].spec.queue != account.queue
            && let Some(books) = self.state.ledger.jobs.get_mut(&id)
        {
            let part =
                QueueBooks { queue: account.queue.clone(), amount: cost.amounts.total(), cpus: cost.cpus };
            part.add_to(
                &mut MonthBooks::entry(&mut books.months, account.month, &account.pool).former_queues,
            );
        }
    }

    /// Leaves the cost that a job has had so far with the queue that it moves from. All of that cost is booked,
    /// because a job only moves while it has no live attempt.
    pub(crate) fn close_books_of_queue(&mut self, id: JobId, queue: &str) {
        if let Some(books) = self.state.ledger.jobs.get_mut(&id) {
            books.months.iter_mut().for_each(|month| month.leave(queue));
        }
    }

    /// Gives months and records to the jobs of data that has neither. A second call would count their cost twice.
    pub(crate) fn begin_records(&mut self) {
        let state = &mut *self.state;
        for job in state.jobs.values() {
            if let Some(books) = state.ledger.jobs.get_mut(&job.id) {
                spread_over_months(
                    books,
                    job.started.unwrap_or(job.submitted),
                    job.ended.unwrap_or(self.stamp),
                );
            }
        }
        for id in state.archived.keys().copied().collect::<Vec<JobId>>() {
            state.await_record(id, self.index);
        }
        self.await_all_records();
    }

    /// Has the rows of all finished jobs written, because their records from the last release lack them.
    pub(crate) fn await_rows_of_finished_jobs(&mut self) {
        let state = &mut *self.state;
        let in_memory = state.jobs().filter(|job| job.ended.is_some()).map(|job| job.id);
        for id in in_memory.chain(state.archived.keys().copied()).collect::<Vec<JobId>>() {
            state.await_rows(id, self.index);
        }
    }

    /// Has the records of all finished jobs in memory written.
    pub(crate) fn await_all_records(&mut self) {
        let finished = self.state.jobs().filter(|job| job.ended.is_some());
        for id in finished.map(|job| job.id).collect::<Vec<JobId>>() {
            self.state.await_record(id, self.index);
        }
    }
}

/// Divides cost that was booked without its month evenly over the run time.
fn spread_over_months(books: &mut JobBooks, start: Stamp, end: Stamp) {
    let ms = end.tick.since(start.tick);
    let JobBooks { amounts, cpus, months, .. } = books;
    for class in Class::ALL.into_iter().filter(|class| !amounts.of(*class).is_none()) {
        split(ms, amounts.of(class), end.wall, |month, part| {
            MonthBooks::entry(months, month, "").amounts.add(class, part);
        });
    }
    if let Some(cpus) = *cpus {
        split(ms, cpus, end.wall, |month, part| MonthBooks::entry(months, month, "").cpus += part);
    }
}
