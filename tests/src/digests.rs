//! The digests of members' states, as their logs report them.

use crate::wait::until;
use std::collections::BTreeSet;
use std::time::Duration;

/// The digest of a member's rows after an entry of the Raft log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateDigest {
    pub index: u64,
    pub digest: String,
}

impl StateDigest {
    fn of(line: &str) -> Option<Self> {
        Some(Self { index: field(line, "index")?.parse().ok()?, digest: field(line, "digest")?.to_owned() })
    }
}

/// The value of a field in a line of a daemon's log, if it has no spaces.
#[must_use]
pub fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let value = line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))?;
    Some(value.trim_matches('"'))
}

/// The state that a member has read from its disk first, according to this log.
#[must_use]
pub fn at_start(log: &str) -> Option<StateDigest> {
    log.lines().filter(|line| line.contains("state read")).find_map(StateDigest::of)
}

/// The comparisons in which the member of this log has agreed with the majority.
fn agreements(log: &str) -> BTreeSet<StateDigest> {
    let agrees = |line: &&str| line.contains("states compared") && field(line, "verdict") == Some("agrees");
    log.lines().filter(agrees).filter_map(StateDigest::of).collect()
}

/// The last comparison at which all logs have the same digest.
fn last_agreement(logs: &[String]) -> Option<StateDigest> {
    let common = logs.iter().map(|log| agreements(log)).reduce(|all, next| &all & &next);
    common?.pop_last()
}

/// Waits until the members of these logs have the same digest at one comparison, and returns it.
///
/// # Panics
/// They have none within `limit`; the message contains their comparisons.
pub fn wait_agreement(limit: Duration, logs: impl Fn() -> Vec<String>) -> StateDigest {
    let comparisons = |log: &String| -> Vec<String> {
        log.lines()
            .filter(|line| line.contains("state") || line.contains("migrated"))
            .map(str::to_owned)
            .collect()
    };
    until("one digest on all members", limit, || {
        let logs = logs();
        last_agreement(&logs).ok_or_else(|| logs.iter().map(comparisons).collect::<Vec<_>>())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agreement_needs_one_digest_at_one_index_in_each_log() {
        let line = |index: u64, digest: &str, verdict: &str| {
            format!("INFO states compared index={index} digest={digest} verdict=\"{verdict}\"\n")
        };
        let first = line(5, "a1", "agrees") + &line(9, "b2", "agrees");
        let with = |other: String| last_agreement(&[first.clone(), other]).map(|it| (it.index, it.digest));

        assert_eq!(with(line(5, "c3", "differs") + &line(9, "b2", "agrees")), Some((9, "b2".to_owned())));
        assert_eq!(with(line(9, "c3", "agrees")), None);
        assert_eq!(with(line(7, "b2", "agrees")), None);
        assert_eq!(with(line(9, "b2", "no_majority")), None);
    }
}
