//! Keeps the work on a large answer from delaying other calls, elections and leases, which share its runtime.
//! Out of scope: reads of the state, which come in slices.

use muster_documents::TaskDoc;
use muster_node::large_json::SMALL_BYTES_MAX;
use muster_raft::long_work::aside;

/// Tasks, needs and attempts of a small answer. Their JSON takes about a millisecond.
const SMALL_ROWS_MAX: usize = 1_000;

/// Whether a pass over an answer is long work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerSize {
    Small,
    Large,
}

impl AnswerSize {
    /// The size of a document with these tasks.
    #[must_use]
    pub fn of_tasks<'a>(tasks: impl IntoIterator<Item = &'a TaskDoc>) -> Self {
        let mut rows = 0;
        for task in tasks {
            rows += 1 + task.needs.len() + task.attempts.len();
            if rows > SMALL_ROWS_MAX {
                return Self::Large;
            }
        }
        Self::Small
    }

    /// The size of an encoded answer.
    #[must_use]
    pub fn of_body(body: &[u8]) -> Self {
        if body.len() > SMALL_BYTES_MAX { Self::Large } else { Self::Small }
    }

    /// Does work on the answer. It stays on this thread, so it knows the caller and whether the read is stale.
    /// The last work should own the document, because freeing it is a pass too.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        match self {
            Self::Small => work(),
            Self::Large => aside(work),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_node::stale;
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn answer_with_many_tasks_is_large() {
        let task = TaskDoc::default();
        let size = |count| AnswerSize::of_tasks(std::iter::repeat_n(&task, count));
        assert_eq!(size(SMALL_ROWS_MAX), AnswerSize::Small);
        assert_eq!(size(SMALL_ROWS_MAX + 1), AnswerSize::Large);
    }

    #[test]
    fn large_answer_stops_no_other_task_and_keeps_its_stale_mark() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let call = runtime.spawn(stale::allow(true, async {
            assert!(stale::accept(|| None));
            let (beat, beats) = mpsc::channel();
            tokio::spawn(async move { beat.send(()) });
            AnswerSize::Large.run(|| {
                assert_eq!(beats.recv_timeout(Duration::from_secs(30)), Ok(()));
                stale::current()
            })
        }));
        assert!(runtime.block_on(call).unwrap().is_some());
    }
}
