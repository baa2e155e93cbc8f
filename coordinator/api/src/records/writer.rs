//! The loop in which the leader writes records. It remembers nothing that matters: a record waits in the
//! state until the store has it, and a repeated write changes nothing.

use super::rows::Reading;
use crate::automation::definitions::firings::next_look;
use crate::service::Service;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use muster_failpoint::{Point, pass};
use muster_model::command::Command;
use muster_model::cost::accounting::account::MONTHS_MAX;
use muster_model::cost::month::Month;
use muster_model::cost::record::{RecordFacts, RecordNews, WrittenRecord};
use muster_model::ids::JobId;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_node::store::past_jobs;
use muster_node::store::records::{StagedFile, fence};
use muster_records::JobRecord;
use muster_records::files::{JOBS_PER_FILE, JobIdentity, RecordFile, first_of};
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause after a round grows with the bytes that it has written, because each new record rewrites its
/// file. The jobs that end meanwhile share one write and one log entry.
const BYTES_PER_SECOND: usize = 20_000;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long workers have to store the measurements of a job, after its end or an outage of the store.
const MEASURED_WITHIN_MS: u64 = 60_000;
/// A record that waits longer is a finding of `muster cluster check`.
const LATE_MS: u64 = 300_000;
/// Number of jobs whose details are read in parallel.
const AT_ONCE: usize = 8;
/// Number of staged jobs that get their names in parallel. In a bucket, each needs two requests.
const RENAMES_AT_ONCE: usize = 64;

/// The number of records that have waited for too long. `None` if there is none.
pub(crate) fn late_records(state: &State, now: Tick) -> Option<u64> {
    let late = state.waiting_records().values().filter(|waiting| now.since(waiting.since) > LATE_MS);
    Some(late.count() as u64).filter(|count| *count > 0)
}

/// Runs until the member stops.
pub async fn run(service: Service) {
    let mut continued_in = None;
    let mut last_failure = Tick(0);
    let mut is_failing = false;
    let mut with_rows = BTreeMap::new();
    while next_look(&service).await {
        let Some(term) = service.forward.led_term() else { continue };
        let month = Month::of(Wall(wall_ms()));
        let mut round =
            Round { service: &service, term, month, last_failure, with_rows: &mut with_rows, bytes: 0 };
        match round.write_all(continued_in != Some(month)).await {
            Ok(()) => {
                continued_in = Some(month);
                is_failing = false;
            }
            Err(error) => {
                last_failure = service.forward.read_now(|_, now| now);
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%error, "cannot write the records of jobs; the members keep them and retry");
                }
            }
        }
        let pause = Duration::from_secs((round.bytes / BYTES_PER_SECOND) as u64);
        tokio::time::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// A job whose record waits.
struct DueJob {
    written: WrittenRecord,
    since: Tick,
    is_booked: bool,
}

/// One pass over the records that are due.
struct Round<'a> {
    service: &'a Service,
    term: u64,
    month: Month,
    last_failure: Tick,
    /// The revisions whose rows the store has, of the jobs that still wait for their measurements.
    with_rows: &'a mut BTreeMap<JobId, u64>,
    /// The size of the files that it has written.
    bytes: usize,
}

impl Round<'_> {
    async fn write_all(&mut self, is_new_month: bool) -> Result<(), ApiError> {
        if self
            .service
            .forward
            .read(|state| state.rules().results_are_kept() && state.records_key().is_none())
        {
            self.service
                .forward
                .one_in(self.term, Command::NoteRecords(RecordNews::Key(rand::random())))
                .await?;
        }
        let mut from = 0;
        while let Some(job) = self.next_waiting(from) {
            self.write_waiting(first_of(job)).await?;
            from = first_of(job) + JOBS_PER_FILE;
        }
        if is_new_month { self.write_continued().await } else { Ok(()) }
    }

    fn next_waiting(&self, from: u64) -> Option<u64> {
        self.service
            .forward
            .read(|state| state.waiting_records().range(JobId(from)..).next().map(|(id, _)| id.0))
    }

    /// Writes the waiting records of the jobs that share their files with `first_job`.
    async fn write_waiting(&mut self, first_job: u64) -> Result<(), ApiError> {
        let service = self.service;
        // 1. Use the store first, so that a round during an outage costs nothing.
        fence(&service.store).await?;
        // 2. Read the revisions before the facts. A job that changes in between then waits again.
        let mut due: Vec<DueJob> = service.forward.read(|state| {
            let waiting = state.waiting_records().range(JobId(first_job)..JobId(first_job + JOBS_PER_FILE));
            waiting
                .map(|(job, it)| DueJob {
                    written: WrittenRecord { job: *job, revision: it.revision },
                    since: it.since,
                    is_booked: it.is_booked,
                })
                .collect()
        });
        let ids: Vec<JobId> = due.iter().filter(|it| !it.is_booked).map(|it| it.written.job).collect();
        let jobs = self.facts(&ids);
        let reads: Vec<_> = jobs.iter().map(|(id, facts)| service.detailed_records(*id, facts)).collect();
        let detailed: Vec<_> = futures::stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
        // 3. Write all records. Those without their measurements wait a while, and are written again.
        let unmeasured: BTreeSet<JobId> =
            detailed.iter().filter(|it| it.lacks_measurements).map(|it| it.job).collect();
        let records: Vec<JobRecord> = detailed.into_iter().flat_map(|it| it.records).collect();
        for month in self.months(&jobs) {
            self.replace(RecordFile { first_job, month }, &jobs, &records).await?;
        }
        pass(Point::RecordsWritten);
        // 4. Write their rows, which have no measurements. A job that was archived meanwhile waits for the next round.
        let lacks_rows = |it: &&DueJob| self.with_rows.get(&it.written.job) != Some(&it.written.revision);
        let moved = self.write_rows(due.iter().filter(lacks_rows).map(|it| it.written.job).collect()).await?;
        due.retain(|it| !moved.contains(&it.written.job));
        let now = service.forward.read_now(|_, now| now);
        due.retain(|it| {
            let waits = unmeasured.contains(&it.written.job)
                && now.since(it.since.max(self.last_failure)) <= MEASURED_WITHIN_MS;
            if waits {
                self.with_rows.insert(it.written.job, it.written.revision);
            } else {
                self.with_rows.remove(&it.written.job);
            }
            !waits
        });
        if !due.is_empty() {
            let news = RecordNews::Written(due.iter().map(|it| it.written).collect());
            // If the term is over, the next leader finds the same records waiting.
            service.forward.one_in(self.term, Command::NoteRecords(news)).await?;
        }
        Ok(())
    }

    /// Writes the rows of the ended ones among these jobs. Returns those that have to be read again.
    async fn write_rows(&self, ids: Vec<JobId>) -> Result<BTreeSet<JobId>, ApiError> {
        let service = self.service;
        let Some(secret) = service.forward.read(State::records_key) else {
            // The key comes in the next round, unless the upgrade has not ended.
            let has_rows = service.forward.read(|state| state.rules().results_are_kept());
            return Ok(if has_rows { ids.into_iter().collect() } else { BTreeSet::new() });
        };
        let mut moved = BTreeSet::new();
        let mut objects = Vec::new();
        let mut expiries = Vec::new();
        for id in ids {
            match service.sealed_rows(id, secret).await? {
                Reading::Sealed { bytes, expiry } => {
                    objects.push((past_jobs::key_of(id), bytes));
                    expiries.extend(expiry.map(|it| (it.key(), Bytes::new())));
                }
                Reading::Moved => _ = moved.insert(id),
                Reading::Nothing => {}
            }
        }
        if objects.is_empty() {
            return Ok(moved);
        }
        service.store.put_all(expiries).await?;
        let staged = StagedFile::write_all(&service.store, objects).await?;
        self.confirm_term().await?;
        let renames: Vec<_> = staged.into_iter().map(|it| it.publish(&service.store)).collect();
        futures::stream::iter(renames).buffer_unordered(RENAMES_AT_ONCE).try_collect::<()>().await?;
        Ok(moved)
    }

    /// A majority confirms the leader after a file was staged, so a later leader finds and deletes that file.
    async fn confirm_term(&self) -> Result<(), ApiError> {
        self.service.forward.catch_up().await?;
        if self.service.forward.led_term() != Some(self.term) {
            return Err(ApiError::Stopped("another member leads now".to_owned()));
        }
        Ok(())
    }

    /// Writes the past months of unfinished jobs, so that their files are complete while a service runs on.
    async fn write_continued(&mut self) -> Result<(), ApiError> {
        let mut by_file: BTreeMap<u64, Vec<JobId>> = BTreeMap::new();
        self.service.forward.read(|state| {
            for job in state.spending_jobs(JobId(u64::MAX)) {
                if job.ended.is_none() && Month::of(job.submitted.wall) < self.month {
                    by_file.entry(first_of(job.id.0)).or_default().push(job.id);
                }
            }
        });
        for (first_job, ids) in by_file {
            fence(&self.service.store).await?;
            let jobs = self.facts(&ids);
            let records: Vec<JobRecord> =
                jobs.iter().flat_map(|(id, facts)| JobRecord::all_of(*id, facts)).collect();
            for month in self.months(&jobs) {
                if month < self.month {
                    self.replace(RecordFile { first_job, month }, &jobs, &records).await?;
                }
            }
        }
        Ok(())
    }

    fn facts(&self, ids: &[JobId]) -> BTreeMap<JobId, RecordFacts> {
        self.service
            .forward
            .read_now(|state, tick| state.record_facts(ids, Stamp { wall: Wall(wall_ms()), tick }))
    }

    /// The months in which the jobs have records, or had some before a rerun or a restore. The oldest is
    /// written first, so that no job has two ends at any moment.
    fn months(&self, jobs: &BTreeMap<JobId, RecordFacts>) -> BTreeSet<Month> {
        let first = jobs.values().map(|job| Month::of(job.submitted)).min().unwrap_or(self.month);
        let past = std::iter::successors(Some(self.month), |month| Some(month.before())).take(MONTHS_MAX);
        let mut months: BTreeSet<Month> = past.filter(|month| *month >= first).collect();
        for job in jobs.values() {
            months.extend(job.months.iter().map(|books| books.month).chain(job.ended.map(Month::of)));
        }
        months
    }

    /// Replaces the lines of the jobs in a file by their records of its month.
    async fn replace(
        &mut self,
        file: RecordFile,
        jobs: &BTreeMap<JobId, RecordFacts>,
        records: &[JobRecord],
    ) -> Result<(), ApiError> {
        let service = self.service;
        let jobs: BTreeSet<JobIdentity> = jobs
            .iter()
            .map(|(id, it)| JobIdentity { job: id.0, submitted: rfc3339(it.submitted.0) })
            .collect();
        let month = file.month.to_string();
        let records: Vec<JobRecord> = records.iter().filter(|it| it.month == month).cloned().collect();
        let Some(staged) = StagedFile::write(&service.store, file, &jobs, &records).await? else {
            return Ok(());
        };
        pass(Point::RecordsStaged);
        self.confirm_term().await?;
        self.bytes += staged.size;
        Ok(staged.publish(&service.store).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_state::test_state::{TestJob, TestState, whole};

    #[test]
    fn job_record_is_late_after_five_minutes() {
        let mut test = TestState::new();
        let target = whole(test.submit(&TestJob::new().task(&[])));
        let request = test.request();
        test.apply(Command::Cancel { request, target });
        assert_eq!([300_000, 300_001].map(|now| late_records(&test.state, Tick(now))), [None, Some(1)]);
    }
}
