//! Ended attempts, archived jobs, events of the cluster and the audit log. They are stored as rows on
//! disk, not in memory, and read for `show`, `logs`, `events` and `audit`.

use muster_format::Decode;
use muster_model::access::audit::AuditRow;
use muster_model::automation::notify::JobEvent;
use muster_model::cluster_event::ClusterEvent;
use muster_model::ids::{JobId, TaskNo};
use muster_raft::Rows;
use muster_state::History;
use muster_state::jobs::archived_job::Archive;
use muster_storage::{keys, rows};
use serde::de::DeserializeOwned;
use std::io;
use std::sync::Arc;

/// Reads ended attempts, archived jobs and events.
#[derive(Clone)]
pub struct HistoryReader(Arc<dyn Rows>);

impl HistoryReader {
    #[must_use]
    pub fn new(rows: Arc<dyn Rows>) -> Self {
        Self(rows)
    }

    /// Visits the ended attempts of a job, of one of its tasks, or of one index, until `each`
    /// returns false. The order is by task, index and number. Blocks during disk reads.
    ///
    /// # Errors
    /// Disk errors, or an unreadable row.
    pub fn visit(
        &self,
        job: JobId,
        task: Option<TaskNo>,
        index: Option<u32>,
        each: &mut dyn FnMut(History) -> bool,
    ) -> io::Result<()> {
        self.scan(keys::history_range(job, task, index), each)
    }

    /// Visits the events of the cluster from this number on, until `each` returns false. Blocks
    /// during disk reads.
    ///
    /// # Errors
    /// Those of [`HistoryReader::visit`].
    pub fn visit_events(&self, first: u64, each: &mut dyn FnMut(ClusterEvent) -> bool) -> io::Result<()> {
        self.scan(keys::event_range(first), each)
    }

    /// As [`HistoryReader::visit_events`], for the events of jobs.
    ///
    /// # Errors
    /// Those of [`HistoryReader::visit`].
    pub fn visit_job_events(&self, first: u64, each: &mut dyn FnMut(JobEvent) -> bool) -> io::Result<()> {
        self.scan(keys::job_event_range(first), each)
    }

    /// Visits the entries of the audit log from this number on, until `each` returns false. Blocks
    /// during disk reads.
    ///
    /// # Errors
    /// Those of [`HistoryReader::visit`].
    pub fn visit_audit(&self, first: u64, each: &mut dyn FnMut(u64, AuditRow) -> bool) -> io::Result<()> {
        let (from, to) = keys::audit_range(first);
        let mut bad = None;
        self.0.scan(&from, Some(&to), &mut |key, value| {
            let number = keys::audit_number(key).ok_or_else(|| "its key has no number".to_owned());
            match number.and_then(|number| Ok((number, rows::decode::<AuditRow>(value)?))) {
                Ok((number, row)) => each(number, row),
                Err(reason) => {
                    bad = Some(reason);
                    false
                }
            }
        })?;
        bad.map_or(Ok(()), |reason| {
            Err(io::Error::other(format!("cannot read an entry of the audit log: {reason}")))
        })
    }

    fn scan<T: Decode + DeserializeOwned>(
        &self,
        (from, to): (Vec<u8>, Vec<u8>),
        each: &mut dyn FnMut(T) -> bool,
    ) -> io::Result<()> {
        let mut bad = None;
        self.0.scan(&from, Some(&to), &mut |_, value| match rows::decode::<T>(value) {
            Ok(row) => each(row),
            Err(reason) => {
                bad = Some(reason);
                false
            }
        })?;
        bad.map_or(Ok(()), |reason| {
            Err(io::Error::other(format!("cannot read a row of the history: {reason}")))
        })
    }

    /// All ended attempts that [`HistoryReader::visit`] would visit.
    ///
    /// # Errors
    /// Those of [`HistoryReader::visit`].
    pub fn all(&self, job: JobId, task: Option<TaskNo>, index: Option<u32>) -> io::Result<Vec<History>> {
        let mut found = Vec::new();
        self.visit(job, task, index, &mut |history| {
            found.push(history);
            true
        })?;
        Ok(found)
    }

    /// The rows of an archived job. `None` if it has none. Blocks during disk reads.
    ///
    /// # Errors
    /// Disk errors, or unreadable rows.
    pub fn archive(&self, job: JobId) -> io::Result<Option<Archive>> {
        let Some(bytes) = self.0.get(&keys::archive(job))? else { return Ok(None) };
        let bad = |reason: String| io::Error::other(format!("cannot read archived job {job}: {reason}"));
        rows::decode(&bytes).map(Some).map_err(bad)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core_machine::CoreMachine;
    use crate::leader::thread::LeaderHandle;
    use crate::memory_rows::MemoryRows;
    use crate::watch::Hub;
    use muster_job_file::{Format, load};
    use muster_model::command::{Batch, Command, Request, Target};
    use muster_model::compat::version::CURRENT;
    use muster_model::jobs::job::JobState;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::Stamp;
    use muster_raft::Machine;
    use muster_state::jobs::archive::IN_MEMORY_MAX;

    fn machine() -> CoreMachine {
        CoreMachine::new(Arc::new(Hub::default()), LeaderHandle::channel().0)
    }

    #[test]
    fn archived_job_is_read_from_its_rows() {
        let (_, checked) =
            load(b"name: fit\ntasks: {a: {run: x}}", Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let spec = SpecBytes::encode(&checked.spec);
        let request = |id: String| Request { id, user: "ann".to_owned() };
        let mut commands = vec![Command::Bootstrap { version: CURRENT }];
        for job in 1..=IN_MEMORY_MAX as u64 + 1 {
            let (submitted, cancelled) = (request(format!("s{job}")), request(format!("c{job}")));
            commands.push(Command::Submit {
                request: submitted,
                spec: spec.clone(),
                parts: 0,
                forecast_micro_usd: None,
            });
            let target = Target { job: JobId(job), task: None, index: None };
            commands.push(Command::Cancel { request: cancelled, target });
        }
        let (mut first, mut rows) = (machine(), MemoryRows::default());
        let applied = first.apply(1, &Batch { stamp: Stamp::default(), commands }, &rows);
        rows.write(applied.rows);
        assert_eq!(first.state().archived().keys().collect::<Vec<_>>(), [&JobId(1)]);

        let mut restarted = machine();
        restarted.restore(&rows, 1).expect("restored");
        assert_eq!(restarted.state().digest(), first.state().digest());
        let reader = HistoryReader::new(Arc::new(rows));
        let rows = reader.archive(JobId(1)).expect("read").expect("archived");
        let past = muster_state::PastJob::new(JobId(1), "default", rows).expect("a job");
        let job = past.job();
        assert_eq!((job.spec.name.as_str(), job.state()), ("fit", JobState::Cancelled));
        assert!(reader.archive(JobId(2)).expect("read").is_none());
    }
}
