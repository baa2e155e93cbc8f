//! The cost report by job for given months. A page covers a range of job IDs, which bounds its memory. The
//! state answers for jobs that run or whose records wait, and the store for all others.

use crate::service::Service;
use futures::StreamExt;
use muster_documents::CostDoc;
use muster_model::cost::month::Month;
use muster_model::cost::record::RecordFacts;
use muster_model::ids::JobId;
use muster_model::time::{Stamp, Wall};
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_node::store::records;
use muster_records::JobRecord;
use muster_records::files::RecordFile;
use muster_records::report::JobCosts;
use muster_security::access::call;
use muster_state::State;
use muster_state::cost::report::Query;
use muster_storage::util::clock::wall_ms;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of jobs from the state in a page. No log entry is applied while they are copied.
const UNWRITTEN_MAX: usize = 2_000;
/// Maximum number of ranges of 1,000 IDs whose files a page reads. Their rows are 5 MB of JSON.
const RANGES_MAX: usize = 10;
/// Number of files that are read in parallel.
const AT_ONCE: usize = 4;

/// The lowest ID of a page that begins with these files, newest first. 0 if it has room for all.
pub(super) fn lowest_of_page(files: &[RecordFile]) -> u64 {
    let mut ranges = files.chunk_by(|a, b| a.first_job == b.first_job);
    ranges.nth(RANGES_MAX).map_or(0, |beyond| beyond[0].jobs().end)
}

/// The newest jobs below an ID of which the state knows more than the store.
fn unwritten(state: &State, before: JobId, now: Stamp) -> BTreeMap<JobId, RecordFacts> {
    let waiting = state.waiting_records().range(..before).rev().map(|(id, _)| *id).take(UNWRITTEN_MAX);
    let spending = state.spending_jobs(before).map(|job| job.id).take(UNWRITTEN_MAX);
    let both: BTreeSet<JobId> = waiting.chain(spending).collect();
    state.record_facts(&Vec::from_iter(both.into_iter().rev().take(UNWRITTEN_MAX)), now)
}

impl Service {
    /// The page with the jobs below `before`, or for 0 the first one.
    pub(crate) async fn recorded_cost(&self, query: &Query, before: u64) -> Result<CostDoc, ApiError> {
        let before = if before == 0 { u64::MAX } else { before };
        // 1. Read the state before the store, so that a record that is written meanwhile is not missed.
        let wall = Wall(wall_ms());
        let own = self.forward.read_now(|state, tick| unwritten(state, JobId(before), Stamp { wall, tick }));
        let mut files = records::list(&self.store, |month| query.wants(month)).await?;
        // 2. End the page where either has more.
        files.retain(|file| file.first_job < before);
        let lowest_own = own.keys().next().filter(|_| own.len() == UNWRITTEN_MAX).map_or(0, |id| id.0);
        let lowest = lowest_of_page(&files).max(lowest_own);
        files.retain(|file| file.jobs().end > lowest);
        // 3. Sum the records.
        let is_shown =
            |record: &JobRecord| (lowest..before).contains(&record.job) && call::sees(&record.namespace);
        let mut costs = JobCosts::default();
        for (id, facts) in &own {
            costs.include(JobRecord::all_of(*id, facts), &|record| {
                is_shown(record) && Month::parse(&record.month).is_some_and(|month| query.wants(month))
            });
        }
        let reads: Vec<_> = files.iter().map(|file| records::read(&self.store, *file)).collect();
        let mut reads = futures::stream::iter(reads).buffered(AT_ONCE);
        while let Some(read) = reads.next().await {
            costs.include(read?, &|record| {
                let newer = own.get(&JobId(record.job));
                is_shown(record) && newer.is_none_or(|it| rfc3339(it.submitted.0) != record.submitted)
            });
        }
        Ok(CostDoc {
            from: query.from.map(|month| month.to_string()),
            to: query.to.map(|month| month.to_string()),
            next: (lowest > 0).then_some(lowest),
            ..costs.into_doc()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_record_pages_keep_the_months_of_ten_million_jobs_together() {
        let of_range = |range: u64| {
            [202_612, 202_611].map(|month| RecordFile { first_job: range * 1_000, month: Month(month) })
        };
        let files: Vec<RecordFile> = (0..10_000).rev().flat_map(of_range).collect();
        assert_eq!(lowest_of_page(&files), 9_990_000);
        assert_eq!(lowest_of_page(&files[files.len() - 20..]), 0);
    }
}
