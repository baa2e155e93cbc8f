//! I14: the answers to all clients about a job, by any member, have one order that explains them,
//! and job ids follow the order of submission. The check runs once, at the end, on the answers that
//! the clients received and their times.

use crate::linearize::{Answered, Finding, Operation, Verdict, check};
use crate::register::{JobAnswer, JobCall, JobRegister, out_of_order, refused_may_come_again};
use crate::world::World;
use muster_model::command::{Command, Target};
use muster_model::reply::{Rejection, Reply};
use std::collections::BTreeSet;

type Told = Operation<JobCall, JobAnswer>;

/// Checks the history at the end of the run.
pub(crate) fn check_all(world: &mut World) {
    let history = history(world);
    for Finding { verdict, words, key } in check::<JobRegister>(&history) {
        let what = match verdict {
            Verdict::TooLarge { steps } => format!("undecided after {steps} steps"),
            _ => words.join("; "),
        };
        world.violate(format!("I14: the calls of request {key} are not linearizable: {what}"));
        let now = world.now;
        for told in history.iter().filter(|t| t.key == key) {
            world.trace.note(now, "history", told.invoked, told.client, || format!("{told:?}"));
        }
    }
    if let Some((first, second)) = out_of_order(&history) {
        let what = format!(
            "I14: job IDs are not in the order of the calls: {:?}, then {:?}",
            history[first], history[second]
        );
        world.violate(what);
    }
}

/// Every call of every client on a job, by the request id of the job.
fn history(world: &World) -> Vec<Told> {
    let mut all = Vec::with_capacity(world.clients.ops.len() + world.reads.all.len());
    for (client, op) in world.clients.ops.iter().enumerate().filter(|(_, op)| !op.reuses && op.tries > 0) {
        let Some((call, key)) = call_of(world, &op.command) else { continue };
        // A cancel that changed nothing does not end a job that only stores its results.
        let is_idle = call == JobCall::Cancel && matches!(op.reply, Some(Reply::Changed { indices: 0 }));
        let call = if is_idle { JobCall::CancelPart } else { call };
        let answer = match &op.reply {
            None => None,
            Some(reply) => match answer_of(reply) {
                Some(answer) => Some(answer),
                None => continue,
            },
        };
        // A call that would change a job which has left memory is answered with `NoJob`.
        if answer == Some(JobAnswer::Absent) && world.oracle.retired.contains_key(&key) {
            continue;
        }
        let answered = answer.map(|output| Answered { at: op.answered, output });
        let told = Told { client: client as u64, key, op: call, invoked: op.invoked, answered };
        all.extend(refused_may_come_again(&told));
        all.push(told);
    }
    for (client, read) in world.reads.all.iter().enumerate().filter(|(_, read)| read.tries > 0) {
        all.push(Told {
            client: 1_000_000 + client as u64,
            key: read.request.clone(),
            op: JobCall::Status,
            invoked: read.invoked,
            answered: read.answered.map(|(at, output)| Answered { at, output }),
        });
    }
    let of_clients = world.clients.ops.iter().filter_map(|op| call_of(world, &op.command));
    let of_clients: BTreeSet<String> =
        of_clients.filter(|(call, _)| *call == JobCall::Submit).map(|(_, key)| key).collect();
    let of_cluster = world.oracle.requests.values().filter(|key| !of_clients.contains(*key));
    all.extend(of_cluster.map(|key| submitted_by_the_cluster(key)));
    all
}

/// A schedule, a trigger or a service has submitted the job, at a time that no client knows.
fn submitted_by_the_cluster(key: &str) -> Told {
    Told { client: u64::MAX, key: key.to_owned(), op: JobCall::Submit, invoked: 0, answered: None }
}

fn call_of(world: &World, command: &Command) -> Option<(JobCall, String)> {
    let of = |call, target: &Target| Some((call, world.oracle.requests.get(&target.job)?.clone()));
    match command {
        Command::Submit { request, .. } | Command::SubmitHeld { request, .. } => {
            Some((JobCall::Submit, request.id.clone()))
        }
        Command::Cancel { target, .. } | Command::CancelAndDiscard { target, .. }
            if target.task.is_none() =>
        {
            of(JobCall::Cancel, target)
        }
        Command::Cancel { target, .. } | Command::CancelAndDiscard { target, .. } => {
            of(JobCall::CancelPart, target)
        }
        Command::Rerun { target, .. } => of(JobCall::Rerun, target),
        Command::Hold { target, .. } => of(JobCall::Hold, target),
        Command::Release { target, .. } => of(JobCall::Release, target),
        _ => None,
    }
}

/// `None` if the answer contains nothing about the job (it names a task that does not exist).
fn answer_of(reply: &Reply) -> Option<JobAnswer> {
    match reply {
        Reply::Submitted { job, .. } => Some(JobAnswer::Job(job.0)),
        Reply::Rejected(Rejection::WrongState { .. }) => Some(JobAnswer::Refused),
        Reply::Rejected(Rejection::NoJob(_)) => Some(JobAnswer::Absent),
        Reply::Rejected(_) => None,
        _ => Some(JobAnswer::Accepted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_of_a_triggered_job_is_linearizable() {
        let answered = Some(Answered { at: 6, output: JobAnswer::Accepted });
        let mut history =
            vec![Told { client: 1, key: "a".to_owned(), op: JobCall::Release, invoked: 5, answered }];
        assert_eq!(check::<JobRegister>(&history).len(), 1);
        history.push(submitted_by_the_cluster("a"));
        assert!(check::<JobRegister>(&history).is_empty());
    }
}
