//! Shares a passing fault of a server among the indices of an array on this worker. Those that need the server
//! at the same time end with the first one, free their GPUs, and send no requests of their own.

use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::Unstarted;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a fault counts for other indices, unless the server has asked for more.
const SHARED_FOR: Duration = Duration::from_secs(10);

struct LastOutage {
    /// The index that has met it. The leader paces that one, so it may always ask.
    index: u32,
    at: Instant,
    why: Unstarted,
}

impl LastOutage {
    fn asked(&self) -> Duration {
        Duration::from_millis(self.why.outage.as_ref().map_or(0, |outage| outage.wait_ms))
    }

    fn holds(&self) -> bool {
        self.at.elapsed() < self.asked().max(SHARED_FOR)
    }

    /// The cause for another index, with the rest of the asked wait.
    fn shared(&self) -> Unstarted {
        let mut why = self.why.clone();
        if let Some(outage) = &mut why.outage {
            outage.wait_ms = self.asked().as_secs().saturating_sub(self.at.elapsed().as_secs()) * 1_000;
        }
        why
    }
}

/// The last outage of each task.
#[derive(Clone)]
pub(super) struct ServerOutages(Arc<watch::Sender<BTreeMap<(JobId, TaskNo), LastOutage>>>);

impl ServerOutages {
    pub(super) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeMap::new())))
    }

    /// Runs the steps of a start that need servers, and gives their failure the form in which it is reported.
    pub(super) async fn watching<T>(
        &self,
        at: IndexRef,
        steps: impl Future<Output = Result<T, Outcome>>,
    ) -> Result<T, Outcome> {
        let task = (at.job, at.task);
        let done = tokio::select! {
            biased;
            why = self.of_other_index(at) => return Err(why.into()),
            done = steps => done,
        };
        let why = match done {
            Err(Outcome::Launch(why)) => why.reported(),
            Ok(value) => {
                self.0.send_if_modified(|all| all.remove(&task).is_some());
                return Ok(value);
            }
            Err(other) => return Err(other),
        };
        if why.outage.is_some() {
            self.0.send_modify(|all| {
                all.retain(|_, last| last.holds());
                all.insert(task, LastOutage { index: at.index, at: Instant::now(), why: why.clone() });
            });
        }
        Err(why.into())
    }

    async fn of_other_index(&self, at: IndexRef) -> Unstarted {
        let mut changes = self.0.subscribe();
        loop {
            let found = {
                let all = changes.borrow_and_update();
                let last = all.get(&(at.job, at.task));
                last.filter(|last| last.index != at.index && last.holds()).map(LastOutage::shared)
            };
            if let Some(why) = found {
                return why;
            }
            // `self` has the sender, so this never fails.
            let _ = changes.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::jobs::cause_kind::CauseKind;
    use std::future::ready;

    #[tokio::test]
    async fn server_outage_of_one_index_ends_the_others_until_it_has_passed() {
        let all = ServerOutages::new();
        let start = |job, index, result: Result<(), Outcome>| {
            all.watching(IndexRef::new(JobId(job), TaskNo(0), index), ready(result))
        };
        let why = CauseKind::Input.because("429").during_outage("hub", Some(Duration::from_secs(600)));
        assert!(start(1, 0, Err(why.into())).await.is_err());
        let shared = start(1, 1, Ok(())).await;
        assert!(matches!(shared, Err(Outcome::Launch(why)) if why.kind == CauseKind::Outage));
        for (job, index) in [(2, 1), (1, 0), (1, 1)] {
            assert_eq!(start(job, index, Ok(())).await, Ok(()));
        }
    }
}
