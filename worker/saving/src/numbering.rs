//! Gives a snapshot its place among the checkpoints: a new step, or a new revision of the newest one.
//!
//! A revision replaces a checkpoint, so that what follows a save uses up neither a step of the program nor `keep`.
//! It never replaces a better one: a complete one by a doubtful one, or an exact one by one with a doubtful file.

use crate::Snapshot;
use muster_grading::CandidateKind;
use muster_grading::names::STEP_MAX;
pub(crate) use muster_grading::pairing::Address;
use muster_model::training::grade::{Doubt, DoubtKind, Grade, StepSource};
use serde::{Deserialize, Serialize};

/// How well a checkpoint is known to be complete, the best last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Quality {
    OnlyLogs,
    Doubtful,
    WithDoubtfulFile,
    Exact,
}

impl Quality {
    fn of(doubt: Option<&Doubt>, has_doubtful_file: bool) -> Self {
        match doubt.map(|doubt| doubt.kind) {
            Some(DoubtKind::NoSave) => Self::OnlyLogs,
            Some(_) => Self::Doubtful,
            None if has_doubtful_file => Self::WithDoubtfulFile,
            None => Self::Exact,
        }
    }
}

/// The newest checkpoint that this attempt has made or resumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestCommit {
    pub address: Address,
    pub(crate) quality: Quality,
    pub(crate) is_resumed: bool,
    /// The serial of its save. The grader of the next agent knows it as 0.
    #[serde(skip)]
    pub(crate) serial: u64,
}

impl NewestCommit {
    pub(crate) fn resumed(step: u64, doubt: Option<&Doubt>) -> Self {
        Self {
            address: Address { step, revision: 0 },
            quality: Quality::of(doubt, false),
            is_resumed: true,
            serial: 0,
        }
    }

    pub(crate) fn is_own_save(self) -> bool {
        !self.is_resumed && self.quality > Quality::OnlyLogs
    }

    pub(crate) fn of(snapshot: &Snapshot, grade: &Grade, address: Address, is_resumed: bool) -> Self {
        let quality = Quality::of(grade.doubt.as_ref(), !grade.doubtful_files.is_empty());
        Self { address, quality, is_resumed, serial: snapshot.save.serial }
    }
}

/// What decides about the place of a snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotFacts {
    pub kind: CandidateKind,
    pub quality: Quality,
    pub serial: u64,
    /// The step in its names, the step of the metrics, and another number in its names.
    pub step_in_name: Option<u64>,
    pub reported: Option<u64>,
    pub number: Option<u64>,
}

impl SnapshotFacts {
    pub fn quality_of(snapshot: &Snapshot) -> Quality {
        Quality::of(snapshot.doubt.as_ref(), !snapshot.doubtful_files.is_empty())
    }
}

/// The steps that exist already.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct UsedSteps {
    pub newest: Option<NewestCommit>,
    /// The highest address that is committed, or that a commit has tried.
    pub tried: Option<Address>,
    /// The highest step of all kept checkpoints, also of those that this attempt has skipped.
    pub highest_kept: Option<u64>,
    pub has_revisions: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Placement {
    pub address: Address,
    pub source: StepSource,
    pub is_amendment: bool,
}

pub(crate) fn place(facts: SnapshotFacts, used: UsedSteps) -> Placement {
    let tried = used.tried.map(|address| address.step);
    let revise = |step: u64, is_amendment: bool| Placement {
        address: Address { step, revision: used.tried.map_or(0, |it| it.revision) + 1 },
        source: source_of(step, facts),
        is_amendment,
    };
    let newest = used.newest.filter(|it| used.has_revisions && Some(it.address.step) == tried);
    if let Some(newest) = newest.filter(|newest| replaces(facts, *newest)) {
        let keeps_grade = newest.is_resumed || newest.quality > Quality::Doubtful;
        return revise(newest.address.step, facts.kind == CandidateKind::Amendment && keeps_grade);
    }
    // The program's step stays its own after a commit that has failed.
    let is_free = used.has_revisions && used.newest.is_some_and(|newest| Some(newest.address.step) < tried);
    if let Some(step) = facts.step_in_name.filter(|step| is_free && Some(*step) == tried) {
        return revise(step, false);
    }
    let reported = facts.reported.map(|reported| caught_up(reported, facts.number, tried));
    // The metrics of an addition are not those of a new save.
    let reported = reported.filter(|_| facts.step_in_name.is_none() || facts.step_in_name > tried);
    let own = [facts.step_in_name, reported, facts.number]
        .into_iter()
        .flatten()
        .find(|it| Some(*it) > tried && *it <= STEP_MAX);
    let step =
        own.unwrap_or_else(|| tried.max(used.highest_kept).map_or(0, |highest| highest.saturating_add(1)));
    Placement { address: Address { step, revision: 0 }, source: source_of(step, facts), is_amendment: false }
}

fn replaces(facts: SnapshotFacts, newest: NewestCommit) -> bool {
    if newest.is_resumed {
        return facts.kind == CandidateKind::Amendment
            && facts.serial == 0
            && facts.quality == Quality::Exact;
    }
    let has_later_step = facts.step_in_name.or(facts.reported).or(facts.number) > Some(newest.address.step);
    let is_same_save = facts.serial == newest.serial && facts.step_in_name <= Some(newest.address.step);
    // The log drops a doubtful checkpoint for a complete one anyway, so it must not use up the program's step.
    let reclaims_step = newest.quality == Quality::Doubtful
        && facts.quality > Quality::Doubtful
        && facts.step_in_name.or(facts.number) == Some(newest.address.step);
    facts.quality >= newest.quality
        && (is_same_save || reclaims_step || (newest.quality == Quality::OnlyLogs && !has_later_step))
}

fn source_of(step: u64, facts: SnapshotFacts) -> StepSource {
    if facts.step_in_name.or(facts.number) == Some(step) {
        StepSource::Program
    } else if facts.reported == Some(step) {
        StepSource::Metrics
    } else {
        StepSource::Counter
    }
}

/// The step of the metrics, or the `number` in the name if they only lag behind it: event files are written
/// late. They have then come at least half of the way from the `newest` step.
fn caught_up(reported: u64, number: Option<u64>, newest: Option<u64>) -> u64 {
    let come = reported.saturating_sub(newest.unwrap_or(0));
    // They can also be a little ahead, because the program goes on before a scan finds its save.
    let is_near =
        |number: &u64| number.abs_diff(reported) <= if *number > reported { come } else { come / 4 };
    number.filter(is_near).unwrap_or(reported)
}

#[cfg(test)]
mod tests {
    use super::*;
    use CandidateKind::{Amendment, Save};
    use Quality::{Doubtful, Exact, OnlyLogs, WithDoubtfulFile};

    fn facts(kind: CandidateKind, quality: Quality, serial: u64, step_in_name: Option<u64>) -> SnapshotFacts {
        SnapshotFacts { kind, quality, serial, step_in_name, reported: None, number: None }
    }

    /// Step 10 is committed with this quality, from the save with serial 1.
    fn after(quality: Quality) -> UsedSteps {
        let address = Address { step: 10, revision: 0 };
        let newest = NewestCommit { address, quality, is_resumed: false, serial: 1 };
        UsedSteps { newest: Some(newest), tried: Some(address), highest_kept: None, has_revisions: true }
    }

    #[test]
    fn revision_never_replaces_a_better_checkpoint() {
        for (facts, newest, expected) in [
            (facts(Amendment, Exact, 1, Some(10)), Exact, (10, 1, true)),
            (facts(Amendment, WithDoubtfulFile, 1, Some(10)), Exact, (11, 0, false)),
            (facts(Save, Doubtful, 1, Some(10)), Exact, (11, 0, false)),
            (facts(Save, Exact, 1, Some(10)), Doubtful, (10, 1, false)),
            (facts(Amendment, Exact, 1, Some(10)), Doubtful, (10, 1, false)),
            (facts(Save, Exact, 2, Some(10)), Doubtful, (10, 1, false)),
            (facts(Save, Doubtful, 2, None), Doubtful, (11, 0, false)),
            (facts(Save, Exact, 2, Some(10)), Exact, (11, 0, false)),
            (facts(Save, Exact, 2, Some(20)), Exact, (20, 0, false)),
            (facts(Save, Exact, 2, None), OnlyLogs, (10, 1, false)),
        ] {
            let Placement { address, is_amendment, .. } = place(facts, after(newest));
            assert_eq!(
                (address.step, address.revision, is_amendment),
                expected,
                "{facts:?} after {newest:?}"
            );
        }
    }

    #[test]
    fn only_an_exact_addition_to_its_save_replaces_the_resumed_checkpoint() {
        let resumed = UsedSteps { newest: Some(NewestCommit::resumed(10, None)), ..after(Exact) };
        for (facts, expected) in [
            (facts(Amendment, Exact, 0, None), (10, 1)),
            (facts(Amendment, WithDoubtfulFile, 0, None), (11, 0)),
            (facts(Amendment, Exact, 1, None), (11, 0)),
            (facts(Save, Exact, 0, None), (11, 0)),
        ] {
            let Address { step, revision } = place(facts, resumed).address;
            assert_eq!((step, revision), expected, "{facts:?}");
        }
    }

    #[test]
    fn step_is_of_the_names_or_the_metrics_or_a_count() {
        let unnamed = facts(Save, Exact, 2, None);
        let skipped = UsedSteps { highest_kept: Some(12), ..after(Exact) };
        for (reported, number, expected) in [
            (Some(23), None, (23, StepSource::Metrics)),
            (Some(18), Some(20), (20, StepSource::Program)),
            (Some(21), Some(20), (20, StepSource::Program)),
            (Some(900), Some(11), (900, StepSource::Metrics)),
            (Some(4), None, (13, StepSource::Counter)),
        ] {
            let placed = place(SnapshotFacts { reported, number, ..unnamed }, skipped);
            assert_eq!((placed.address.step, placed.source), expected, "{reported:?} {number:?}");
        }
    }
}
