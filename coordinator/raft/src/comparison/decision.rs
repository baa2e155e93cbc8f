//! What a member does after a comparison. It never gives up its state for that of a minority, unless its own
//! one comes from a migration and no majority has had it yet.

use super::Fingerprint;
use std::cmp::Reverse;

/// What a member has answered about one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub member: u64,
    pub fingerprint: Fingerprint,
    /// Whether its verdict is [`super::Verdict::Migrated`].
    pub is_unconfirmed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// A majority has the state of this member.
    Keep,
    /// Each of these members has the state that this one takes.
    TakeFrom(Vec<u64>),
    /// States differ, and none has a majority.
    NoMajority,
    /// Too few members have answered, or the others have yet to take the state of this one.
    Wait,
}

/// `reports` are those of the voters that have answered, with `own` if this member votes.
pub(crate) fn decide(own: &Report, reports: &[Report], voters: usize) -> Decision {
    let holders = |of: &Report| -> Vec<u64> {
        reports.iter().filter(|other| other.fingerprint == of.fingerprint).map(|other| other.member).collect()
    };
    let follow = |chosen: &Report| {
        if chosen.fingerprint == own.fingerprint { None } else { Some(Decision::TakeFrom(holders(chosen))) }
    };
    if let Some(common) = reports.iter().find(|report| holders(report).len() > voters / 2) {
        return follow(common).unwrap_or(Decision::Keep);
    }
    if own.is_unconfirmed {
        let best = reports.iter().max_by_key(|report| standing(report));
        return best.and_then(follow).unwrap_or(Decision::Wait);
    }
    let is_contradicted =
        reports.iter().any(|other| !other.is_unconfirmed && other.fingerprint != own.fingerprint);
    if is_contradicted { Decision::NoMajority } else { Decision::Wait }
}

/// After a migration, a state that a majority has had comes first. Then comes the one to which the earlier
/// release had applied most entries, because newer rules have judged the rest.
fn standing(report: &Report) -> (bool, Option<u64>, Reverse<u64>) {
    let migration = report.fingerprint.migration;
    (!report.is_unconfirmed, migration.map(|migration| migration.index), Reverse(report.member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::Migration;

    fn has(member: u64, digest: &str) -> Report {
        let fingerprint = Fingerprint { index: 200, digest: digest.to_owned(), migration: None };
        Report { member, fingerprint, is_unconfirmed: false }
    }

    fn migrated(member: u64, index: u64) -> Report {
        let mut report = Report { is_unconfirmed: true, ..has(member, "a") };
        report.fingerprint.migration = Some(Migration { index, member });
        report
    }

    fn decisions(reports: &[Report], voters: usize) -> Vec<Decision> {
        reports.iter().map(|own| decide(own, reports, voters)).collect()
    }

    #[test]
    fn comparison_repairs_only_a_member_that_differs_from_a_majority() {
        use Decision::{Keep, NoMajority, TakeFrom, Wait};
        assert_eq!(decisions(&[has(1, "a")], 1), [Keep]);
        assert_eq!(decisions(&[has(1, "a"), has(2, "a")], 3), [Keep, Keep]);
        assert_eq!(
            decisions(&[has(1, "b"), has(2, "a"), has(3, "a")], 3),
            [TakeFrom(vec![2, 3]), Keep, Keep]
        );
        assert_eq!(decisions(&[has(1, "a"), has(2, "b"), has(3, "c")], 3), vec![NoMajority; 3]);
        assert_eq!(decisions(&[has(1, "a"), has(2, "b")], 3), vec![NoMajority; 2]);
        assert_eq!(decisions(&[has(1, "a"), has(2, "b")], 2), vec![NoMajority; 2]);
        assert_eq!(decisions(&[has(1, "a"), has(2, "a"), has(3, "b")], 5), vec![NoMajority; 3]);
        assert_eq!(decisions(&[has(1, "a"), has(2, "a")], 5), [Wait, Wait]);
    }

    #[test]
    fn comparison_does_not_count_a_learner() {
        assert_eq!(decide(&has(4, "b"), &[has(1, "a"), has(2, "a")], 3), Decision::TakeFrom(vec![1, 2]));
        assert_eq!(decide(&has(4, "a"), &[has(1, "a")], 3), Decision::Wait);
    }

    #[test]
    fn migrated_members_take_the_state_that_had_applied_most() {
        use Decision::{TakeFrom, Wait};
        let reports = [migrated(1, 98), migrated(2, 100), migrated(3, 100)];
        assert_eq!(decisions(&reports, 3), [TakeFrom(vec![2]), Wait, TakeFrom(vec![2])]);
    }

    #[test]
    fn migrated_member_that_starts_late_takes_the_state_in_use() {
        let in_use = Report { is_unconfirmed: false, ..migrated(1, 98) };
        let reports = [in_use, migrated(3, 100)];
        assert_eq!(decisions(&reports, 3), [Decision::Wait, Decision::TakeFrom(vec![1])]);
    }
}
