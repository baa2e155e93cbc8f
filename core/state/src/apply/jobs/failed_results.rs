//! The results of attempts that fail: which attempts store them, and which of them an index keeps. They are
//! rejected, so no task, cache or collection finds them. Out of scope: the cause (`final_cause`).

use crate::apply::training::stall;
use crate::jobs::job::Job;
use crate::rows::History;
use crate::store::State;
use muster_model::artifacts::artifact::Artifact;
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::retry::{ChargedEnd, RetryPolicy};

impl State {
    /// The retry policy of a live attempt, with the attempts that its index has left. `None` while workers store
    /// only the declared outputs of a success.
    pub(crate) fn retries_left(&self, attempt: &Attempt) -> Option<Box<RetryPolicy>> {
        if !self.rules().results_are_kept() {
            return None;
        }
        let job = self.job(attempt.at.job)?;
        let policy = &job.common(attempt.at.task).retry;
        let attempts = policy.attempts.saturating_sub(charged(job, attempt));
        Some(Box::new(RetryPolicy { attempts, ..policy.clone() }))
    }

    /// Whether the ranks of an attempt are stopped, and probably no other attempt follows. A wrong guess only costs
    /// an upload.
    pub(crate) fn is_stopped_for_good(&self, attempt: &Attempt) -> bool {
        if attempt.stop.is_none() && attempt.failed.is_none() {
            return false;
        }
        let (Some(job), Some(left)) = (self.job(attempt.at.job), self.retries_left(attempt)) else {
            return false;
        };
        let has_total_timeout = job.common(attempt.at.task).total_timeout_ms.is_some();
        let end = match (attempt.stop, &attempt.failed) {
            (Some(StopReason::Cancel), _) => return stores_results_after_cancel(job, attempt),
            (Some(StopReason::Timeout), _) if has_total_timeout => return true,
            (Some(StopReason::Timeout | StopReason::IdleTooLong), _) => ChargedEnd::Timeout,
            (Some(StopReason::Stalled), _) => {
                return !stall::restarts(job, attempt, charged(job, attempt) + 1);
            }
            // The script of a batch job has succeeded, and the other ranks have run its steps.
            (None, Some(Cause::Exit(0))) => return true,
            (None, Some(Cause::Exit(code))) => ChargedEnd::Exit(*code),
            (None, Some(Cause::Signal(signal))) => ChargedEnd::Signal(*signal),
            (None, Some(Cause::Oom)) => ChargedEnd::Oom,
            (None, Some(Cause::Contract(_))) => ChargedEnd::Contract,
            _ => return false,
        };
        !left.tries_again(end, 1)
    }
}

impl History {
    /// The artifacts that the attempt has stored without a success.
    pub fn rejected(&self) -> impl Iterator<Item = &Artifact> {
        self.remnants.iter().filter_map(|remnant| match remnant {
            Remnant::Rejected(artifact) => Some(&**artifact),
            _ => None,
        })
    }
}

/// Whether a cancelled attempt stores its results. Those of a replica or a pruned trial have no use.
fn stores_results_after_cancel(job: &Job, attempt: &Attempt) -> bool {
    let is_given_up = attempt.verdicts.is_discarded() || attempt.is_outdated();
    !is_given_up
        && job.spec.replica.is_none()
        && !job.has_pruned(attempt.at, attempt.number, &Cause::Cancelled)
}

/// The number of earlier failures that count for `retry.attempts`.
fn charged(job: &Job, attempt: &Attempt) -> u32 {
    job.task(attempt.at.task).indices.memory(attempt.at.index).map_or(0, |memory| memory.charged)
}

/// The rejected artifacts that an index keeps of an attempt after which it has this `state`. A worker has removed
/// its copy of a rejected one, so that stays also if another attempt follows.
pub(super) fn rejected_results(state: IndexState, artifacts: &[Artifact]) -> Vec<Artifact> {
    let are_kept = match state {
        IndexState::Succeeded => false,
        IndexState::Failed | IndexState::Cancelled => true,
        _ => artifacts.iter().any(Artifact::is_rejected),
    };
    if are_kept { artifacts.iter().cloned().map(Artifact::rejected).collect() } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState, at, whole};
    use muster_model::artifacts::blob::BlobId;
    use muster_model::command::{Command, Report, ReportKind};
    use muster_model::ids::{JobId, TaskNo, Token};
    use muster_model::jobs::attempt::Outcome;

    fn artifact(name: &str) -> Artifact {
        Artifact { name: name.into(), manifest: BlobId([1; 32]), size: 1, lacks: None, items: None }
    }

    /// The rank runs on the worker after its number.
    fn end(test: &mut TestState, token: u64, rank: u32, code: i32, artifacts: &[Artifact]) {
        let outcome = Outcome::Exit(code);
        let kind =
            ReportKind::Ended { outcome, artifacts: artifacts.to_vec(), ran_ms: 5, remnants: Vec::new() };
        test.report(u64::from(rank) + 1, Report { token: Token(token), rank, at: at(1, 0, 0), kind });
    }

    fn names(test: &TestState) -> Vec<&str> {
        let stored = test.state.job(JobId(1)).expect("a job").task(TaskNo(0)).indices.artifacts(0);
        let mut names: Vec<&str> = stored.iter().map(|artifact| artifact.name.as_str()).collect();
        names.sort_unstable();
        names
    }

    fn gang(job: &TestJob) -> (TestState, u64) {
        let mut test = TestState::with_worker(0);
        test.register("second", 0, "b", &[]);
        test.submit(job);
        let token = test.gang(at(1, 0, 0), &[1, 2]).expect("placed");
        (test, token)
    }

    #[test]
    fn rejected_results_stay_until_a_success() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]).retry(2, 0));
        let first = test.place(at(1, 0, 0), &[]).expect("placed");
        end(&mut test, first, 0, 1, &[artifact("output").rejected()]);
        assert_eq!(names(&test), ["output!rejected"]);

        let second = test.place(at(1, 0, 0), &[]).expect("placed");
        let attempt = test.state.attempt(Token(second)).expect("live");
        assert_eq!(test.state.retries_left(attempt).map(|left| left.attempts), Some(1));
        end(&mut test, second, 0, 0, &[]);
        assert_eq!((test.job_state(1), names(&test)), ("succeeded", vec![]));
    }

    #[test]
    fn rejected_results_of_a_gang_have_the_files_of_each_rank() {
        let (mut test, token) = gang(&TestJob::new().task(&[]).workers(2, 2));
        end(&mut test, token, 1, 1, &[artifact("output").rejected()]);
        assert!(test.state.is_stopped_for_good(test.state.attempt(Token(token)).expect("live")));
        end(&mut test, token, 0, 0, &[artifact("output")]);
        assert_eq!(names(&test), ["output!rejected", "output-rank1!rejected"]);
    }

    #[test]
    fn rejected_results_of_a_cancelled_gang_include_those_of_a_rank_that_exits_with_0() {
        let (mut test, token) = gang(&TestJob::new().task(&[]).workers(2, 2).retry(2, 0));
        let request = test.request();
        test.apply(Command::Cancel { request, target: whole(1) });
        assert!(test.state.is_stopped_for_good(test.state.attempt(Token(token)).expect("live")));
        end(&mut test, token, 0, 0, &[artifact("output")]);
        end(&mut test, token, 1, 143, &[artifact("output").rejected()]);
        assert_eq!(test.job_state(1), "cancelled");
        assert_eq!(names(&test), ["output!rejected", "output-rank1!rejected"]);
    }

    #[test]
    fn rejected_results_are_not_asked_of_a_gang_with_a_retry() {
        let (mut test, token) = gang(&TestJob::new().task(&[]).workers(2, 2).retry(2, 0));
        end(&mut test, token, 1, 1, &[]);
        assert!(!test.state.is_stopped_for_good(test.state.attempt(Token(token)).expect("live")));
    }

    #[test]
    fn rejected_results_of_a_rank_are_dropped_if_its_gang_succeeds() {
        let (mut test, token) = gang(&TestJob::new().task(&[]).workers(2, 2));
        end(&mut test, token, 1, 0, &[artifact("model").rejected(), artifact("output")]);
        end(&mut test, token, 0, 0, &[]);
        assert_eq!((test.job_state(1), names(&test)), ("succeeded", vec!["output-rank1"]));
    }
}
