//! Lines about reused results in `muster show` and `muster explain`.

use muster_core::api_types::{ReuseDoc, TaskDoc};

/// From where a task has its results. `None` if it has reused none.
pub fn origin(task: &TaskDoc) -> Option<String> {
    let jobs: Vec<String> = task.reused_from.iter().map(u64::to_string).collect();
    let from = match jobs.as_slice() {
        [] => return None,
        [job] => format!("reused from job {job}"),
        jobs => format!("reused from jobs {}", jobs.join(", ")),
    };
    let is_all = task.selected.is_some() || task.reused == task.counts.total;
    Some(if is_all { from } else { format!("{} {from}", task.reused) })
}

/// A line for each reason.
pub fn reasons(all: &[ReuseDoc]) -> String {
    let line = |doc: &ReuseDoc| {
        let part = if doc.total > 1 {
            format!(" ({} of {} indices)", doc.indices, doc.total)
        } else {
            String::new()
        };
        let not = if doc.reused { "" } else { "not " };
        format!("{}{part} was {not}reused: {}\n", doc.task, doc.reason)
    };
    all.iter().map(line).collect()
}
