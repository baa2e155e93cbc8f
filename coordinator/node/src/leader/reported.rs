//! Tells readers of a job's output about reports before they are in the log. A worker forgets an attempt when
//! its end is committed, so a reader that asks only then has to look in the store.

use super::thread::Up;
use muster_model::ids::{JobId, Token};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Maximum number of hints that wait for a reader. Further ones are dropped, because events of the log follow.
const QUEUED: usize = 32;

/// An attempt, and its rank that has reported.
type Hint = (Token, u32);

/// The readers on this member. They only get hints while it leads.
#[derive(Clone, Default)]
pub struct Reported(Arc<Mutex<HashMap<JobId, mpsc::Sender<Hint>>>>);

impl Reported {
    /// The ranks of the job that report from now on. Only the newest reader of a job gets them.
    #[must_use]
    pub fn of(&self, job: JobId) -> mpsc::Receiver<Hint> {
        let (sender, receiver) = mpsc::channel(QUEUED);
        let mut readers = self.0.lock();
        readers.retain(|_, reader| !reader.is_closed());
        readers.insert(job, sender);
        receiver
    }

    pub(super) fn record(&self, ups: &[(u64, Up)]) {
        for (_, up) in ups {
            let Up::Reports(reports) = up else { continue };
            let readers = self.0.lock();
            for report in reports {
                if let Some(reader) = readers.get(&report.at.job) {
                    let _ = reader.try_send((report.token, report.rank));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::{Report, ReportKind};
    use muster_model::ids::{IndexRef, TaskNo};

    #[test]
    fn reader_hears_of_the_reports_of_its_job() {
        let reported = Reported::default();
        drop(reported.of(JobId(1)));
        let mut hints = reported.of(JobId(2));
        assert_eq!(reported.0.lock().len(), 1, "the reader that has left needs no memory");
        let of = |job| {
            let at = IndexRef::new(JobId(job), TaskNo(0), 0);
            Report { token: Token(job), rank: 0, at, kind: ReportKind::Running }
        };
        reported.record(&[(1, Up::Closed), (2, Up::Reports(vec![of(1), of(2)]))]);
        assert_eq!(hints.try_recv().ok(), Some((Token(2), 0)));
        assert!(hints.try_recv().is_err());
    }
}
