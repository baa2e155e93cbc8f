//! The note of `muster explain` about holders that the caller may not see. It gives only their count.

use muster_model::ids::JobId;
use muster_scheduler::Blocker;
use std::collections::BTreeSet;

/// `None` if the caller sees all holders of these blockers.
pub(super) fn note(blockers: &[Blocker], is_visible: impl Fn(JobId) -> bool) -> Option<String> {
    let holders = blockers.iter().flat_map(|blocker| &blocker.holders).copied();
    let hidden: BTreeSet<JobId> = holders.filter(|id| !is_visible(*id)).collect();
    let jobs = match hidden.len() {
        0 => return None,
        1 => "1 job of another namespace that holds".to_owned(),
        count => format!("{count} jobs of other namespaces that hold"),
    };
    let bound = if blockers.iter().any(Blocker::may_omit_holders) { "at least " } else { "" };
    Some(format!("not listed: {bound}{jobs} resources"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explain_counts_each_hidden_holder_once() {
        for (last, expected) in [
            (1, None),
            (2, Some("not listed: 1 job of another namespace that holds resources")),
            (20, Some("not listed: at least 19 jobs of other namespaces that hold resources")),
        ] {
            let blocker =
                Blocker { reason: String::new(), count: 1, holders: (1..=last).map(JobId).collect() };
            assert_eq!(note(&[blocker.clone(), blocker], |id| id == JobId(1)).as_deref(), expected);
        }
    }
}
