//! The client's view of the calls on one job: the model with which [`crate::linearize`] checks
//! histories of jobs. One key is one request id and therefore one job.
//!
//! Internal events, such as the start of an attempt or an accepted result, are not calls of a
//! client and are not in the history; they become visible only through reads. The model therefore
//! records the *minimum* progress of the job, and every answer must match something that may have
//! happened since.
//!
//! pending → running → ended, with held in between. Only a rerun leads from ended to running, and
//! only a cancel leads to cancelled. The log assigns increasing job ids, so ids also show the order
//! of submission: [`out_of_order`].
//!
//! A refusal is not stored under its request id (the caller may correct the request and repeat it).
//! A call that was sent more than once and refused may therefore still take effect through a late
//! try. For this reason a history contains a refused mutation twice: as it was answered, and once
//! more without an answer ([`refused_may_come_again`]).

use crate::linearize::{Model, Operation};
use muster_model::jobs::job::JobState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A call on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobCall {
    /// A submission under the request id that is the key.
    Submit,
    /// A cancel of the whole job.
    Cancel,
    /// A cancel of one task or index.
    CancelPart,
    /// A rerun of the whole job or of a part; `Hold` and `Release` likewise.
    Rerun,
    Hold,
    Release,
    /// A read of the job's state.
    Status,
}

/// The answer to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobAnswer {
    /// The job's id, as the answer to a first or repeated submission.
    Job(u64),
    Accepted,
    /// `WRONG_STATE`: the job has ended (or, for a rerun, nothing in it failed).
    Refused,
    /// The answer to a read or a mutation that found no job.
    Absent,
    /// The answer to a read.
    Seen {
        job: u64,
        state: JobState,
    },
}

/// The model of a job.
#[derive(Debug, Clone, Copy)]
pub struct JobRegister;

/// The certain facts about a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum JobFacts {
    Absent,
    Present(Facts),
}

/// The certain facts about an existing job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Facts {
    /// `None` if no client has received the id yet.
    id: Option<u64>,
    /// Some part of the job has run, so the job is never pending again.
    started: bool,
    ended: Ended,
    cancel: Cancel,
}

/// Whether the job has ended. Only a rerun reverts this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Ended {
    /// Unknown.
    Unsaid,
    /// The job has ended in an unknown state.
    Somehow,
    In(JobState),
}

/// The accepted cancels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cancel {
    /// No cancel: the job cannot end as cancelled.
    Never,
    /// A cancel of a part, or of the whole job followed by a rerun: the job may end as cancelled.
    Partly,
    /// A cancel of the whole job: the job must end as cancelled.
    Wholly,
}

impl Model for JobRegister {
    type State = JobFacts;
    type Op = JobCall;
    type Output = JobAnswer;

    fn start() -> JobFacts {
        JobFacts::Absent
    }

    fn step(facts: &JobFacts, call: &JobCall, answer: Option<&JobAnswer>) -> Option<JobFacts> {
        use JobAnswer::{Accepted, Job, Refused, Seen};
        let JobFacts::Present(facts) = *facts else { return step_absent(*call, answer) };
        let has_ended = facts.ended != Ended::Unsaid;
        let after = match (call, answer) {
            (JobCall::Submit | JobCall::Status, None) => facts,
            (JobCall::Submit, Some(Job(job))) => named(facts, *job)?,
            (JobCall::Status, Some(Seen { job, state })) => named(seen(facts, *state)?, *job)?,
            (JobCall::Rerun, Some(Accepted) | None) => {
                let cancel = if facts.cancel == Cancel::Wholly { Cancel::Partly } else { facts.cancel };
                Facts { ended: Ended::Unsaid, cancel, ..facts }
            }
            // Nothing in the job failed, which is possible in any state.
            (JobCall::Rerun, Some(Refused)) => facts,
            (JobCall::Cancel, Some(Accepted) | None) if !has_ended => {
                Facts { cancel: Cancel::Wholly, ..facts }
            }
            (JobCall::CancelPart, Some(Accepted) | None) if !has_ended => {
                let cancel = if facts.cancel == Cancel::Never { Cancel::Partly } else { facts.cancel };
                Facts { cancel, ..facts }
            }
            (JobCall::Hold | JobCall::Release, Some(Accepted) | None) if !has_ended => facts,
            (JobCall::Cancel | JobCall::CancelPart | JobCall::Hold | JobCall::Release, Some(Refused)) => {
                Facts { ended: if has_ended { facts.ended } else { Ended::Somehow }, ..facts }
            }
            _ => return None,
        };
        Some(JobFacts::Present(after))
    }

    fn is_read(call: &JobCall) -> bool {
        *call == JobCall::Status
    }
}

fn step_absent(call: JobCall, answer: Option<&JobAnswer>) -> Option<JobFacts> {
    let new = |id| {
        let facts = Facts { id, started: false, ended: Ended::Unsaid, cancel: Cancel::Never };
        Some(JobFacts::Present(facts))
    };
    match (call, answer) {
        (JobCall::Submit, None) => new(None),
        (JobCall::Submit, Some(JobAnswer::Job(id))) => new(Some(*id)),
        (JobCall::Submit, _) => None,
        (_, Some(JobAnswer::Absent) | None) => Some(JobFacts::Absent),
        _ => None,
    }
}

/// Checks that the job has only one id.
fn named(facts: Facts, job: u64) -> Option<Facts> {
    facts.id.is_none_or(|id| id == job).then_some(Facts { id: Some(job), ..facts })
}

/// The certain facts after a read returned this state. `None` if that state is impossible.
fn seen(facts: Facts, state: JobState) -> Option<Facts> {
    let is_possible = match (facts.ended, state) {
        (Ended::In(before), now) if before != now => false,
        (Ended::In(_) | Ended::Somehow, now) if !now.is_terminal() => false,
        (_, JobState::Pending) if facts.started => false,
        (_, JobState::Cancelled) => facts.cancel != Cancel::Never,
        // After a cancel of the whole job, everything that waited has ended and running attempts
        // are being stopped, so the job is running until it is cancelled.
        (_, JobState::Succeeded | JobState::Failed | JobState::Pending | JobState::Held) => {
            facts.cancel != Cancel::Wholly
        }
        (_, JobState::Running) => true,
    };
    is_possible.then_some(match state {
        JobState::Running => Facts { started: true, ..facts },
        JobState::Pending | JobState::Held => facts,
        JobState::Succeeded | JobState::Failed | JobState::Cancelled => {
            Facts { ended: Ended::In(state), ..facts }
        }
    })
}

/// The second operation of a refused mutation: the same call without an answer. `None` for any
/// other operation.
#[must_use]
pub fn refused_may_come_again(
    operation: &Operation<JobCall, JobAnswer>,
) -> Option<Operation<JobCall, JobAnswer>> {
    let answer = operation.answered.as_ref().map(|a| a.output);
    let is_refusal = matches!(answer, Some(JobAnswer::Refused | JobAnswer::Absent));
    (is_refusal && operation.op != JobCall::Status).then(|| Operation { answered: None, ..operation.clone() })
}

/// Two submissions (as positions in the history) whose ids contradict their order: the first was
/// answered before the second was sent, but has the higher id. `None` if there are none.
#[must_use]
#[allow(clippy::type_complexity)] // (time, job id, position in the history)
pub fn out_of_order(history: &[Operation<JobCall, JobAnswer>]) -> Option<(usize, usize)> {
    // A repeated submission returns the old id, so only the first invocation and the first answer
    // of each key count.
    let mut keys: BTreeMap<&str, (usize, Option<(u64, u64, usize)>)> = BTreeMap::new();
    for (i, call) in history.iter().enumerate().filter(|(_, c)| c.op == JobCall::Submit) {
        let (first, answer) = keys.entry(&call.key).or_insert((i, None));
        if call.invoked < history[*first].invoked {
            *first = i;
        }
        if let Some(answered) = &call.answered
            && let JobAnswer::Job(id) = answered.output
            && answer.is_none_or(|(at, ..)| answered.at < at)
        {
            *answer = Some((answered.at, id, i));
        }
    }
    let mut begun: Vec<(u64, u64, usize)> = Vec::new();
    let mut answered: Vec<(u64, u64, usize)> = Vec::new();
    for (first, answer) in keys.into_values() {
        if let Some((at, id, i)) = answer {
            begun.push((history[first].invoked, id, first));
            answered.push((at, id, i));
        }
    }
    begun.sort_unstable();
    answered.sort_unstable();
    // The highest id that was answered before each invocation.
    let (mut highest, mut next) = (None::<(u64, usize)>, 0);
    for (invoked, id, i) in begun {
        while let Some((_, earlier, j)) = answered.get(next).copied().filter(|a| a.0 < invoked) {
            if highest.is_none_or(|(h, _)| earlier > h) {
                highest = Some((earlier, j));
            }
            next += 1;
        }
        if let Some((_, j)) = highest.filter(|(h, _)| *h >= id) {
            return Some((j, i));
        }
    }
    None
}
