//! Verbs for queues.

pub mod delete;
pub mod list;
pub mod namespace;
pub mod quota;
pub mod reservation;
pub mod set;
pub mod show;
pub(super) mod unknown;

use muster_documents::QueueChangeDoc;
use std::fmt::Write;

/// Shows the queues in which jobs wait, and changes their settings.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster queue list")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    List(list::Args),
    Show(show::Args),
    Set(Box<set::Args>),
    Delete(delete::Args),
}

/// What a change means for running tasks. `done` is what was done, unless the change was only calculated.
pub(super) fn effect(change: &QueueChangeDoc, done: &str) -> String {
    let subject = if change.queue.is_empty() { "all queues" } else { change.queue.as_str() };
    let done = if change.dry_run { "the change is possible" } else { done };
    let mut text = format!("{subject}: {done}");
    for borrowed in &change.borrowed {
        let jobs: Vec<String> = borrowed.jobs.iter().map(u64::to_string).collect();
        let tasks = format!("tasks of {} {}", if jobs.len() == 1 { "job" } else { "jobs" }, jobs.join(", "));
        let (queue, in_use, quota) = (&borrowed.queue, &borrowed.in_use, &borrowed.quota);
        let usage = format!("queue {queue} uses {in_use}, and its quota is {quota}");
        let _ = if jobs.is_empty() {
            write!(text, "\n{usage}: its tasks continue, because preemption is off")
        } else if borrowed.is_above_a_quota() {
            write!(text, "\n{usage}: {tasks} can be preempted")
        } else {
            write!(text, "\n{tasks} in queue {queue} can be preempted")
        };
    }
    for warning in &change.warnings {
        let _ = write!(text, "\nwarning: {warning}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::BorrowedDoc;

    #[test]
    fn queue_effect_names_only_a_quota_that_is_exceeded() {
        for quota in ["0 GPUs", "12 GPUs", "16 GPUs"] {
            let (queue, in_use) = ("lab".into(), "12 GPUs".into());
            let borrowed = vec![BorrowedDoc {
                queue,
                in_use,
                quota: quota.into(),
                exceeds_quota: Some(false),
                jobs: vec![9, 8],
            }];
            let change = QueueChangeDoc { borrowed, ..QueueChangeDoc::default() };
            let expected = "all queues: changed\ntasks of jobs 9, 8 in queue lab can be preempted";
            assert_eq!(effect(&change, "changed"), expected);
        }
    }

    #[test]
    fn queue_effect_names_the_jobs_that_can_be_preempted() {
        let borrowed = BorrowedDoc {
            queue: "lab".into(),
            in_use: "12 GPUs".into(),
            quota: "8 GPUs".into(),
            exceeds_quota: Some(true),
            jobs: vec![7, 5],
        };
        let without = BorrowedDoc { jobs: vec![], ..borrowed.clone() };
        let change =
            QueueChangeDoc { queue: "lab".into(), dry_run: true, borrowed: vec![without], warnings: vec![] };
        assert_eq!(
            effect(&change, "its settings are changed"),
            "lab: the change is possible\nqueue lab uses 12 GPUs, and its quota is 8 GPUs: its tasks continue, \
             because preemption is off"
        );
        let change =
            QueueChangeDoc { queue: "lab".into(), dry_run: true, borrowed: vec![borrowed], warnings: vec![] };
        assert_eq!(
            effect(&change, "its settings are changed"),
            "lab: the change is possible\nqueue lab uses 12 GPUs, and its quota is 8 GPUs: tasks of jobs 7, 5 \
             can be preempted"
        );
        let change = QueueChangeDoc { warnings: vec!["no such model".into()], ..QueueChangeDoc::default() };
        assert_eq!(effect(&change, "changed"), "all queues: changed\nwarning: no such model");
        let change = QueueChangeDoc::default();
        assert_eq!(effect(&change, "the defaults are changed"), "all queues: the defaults are changed");
    }
}
