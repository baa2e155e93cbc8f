//! With `watch`, no rank proposes a step. Each one stores a save under the step in its names, so that the same saves
//! meet in the log.

use super::facts::{HeldSave, LogRules, RankFacts};
use super::identity::SaveId;
use super::step::{Content, Decision, Refusal};

pub(super) fn answer(rank: &RankFacts, save: &HeldSave, number_before: Option<u64>) -> Decision {
    if rank.has_failed && !is_best_part(rank, save) {
        return Decision::Decline(Refusal::Failed);
    }
    let id = &save.id;
    match id.step_in_name.or_else(|| risen_number(id, number_before)) {
        Some(step) if Some(step) > rank.steps.used() => Decision::paired(Content::Requested(step)),
        Some(_) if id.step_in_name.is_some() => Decision::Decline(Refusal::StepPassed),
        None if id.number.is_some() && id.serial <= 1 => Decision::Decline(Refusal::FirstNumber),
        _ => Decision::Decline(Refusal::NoStep),
    }
}

/// A number without a word such as `step` is one if it grows from save to save.
fn risen_number(id: &SaveId, before: Option<u64>) -> Option<u64> {
    let before = before?;
    id.number.filter(|number| *number > before)
}

/// A failed rank does not wait for the others, and the log keeps only one part of it. That is its newest complete
/// save, or else a doubtful one if no other part waits.
fn is_best_part(rank: &RankFacts, save: &HeldSave) -> bool {
    let is_best = if save.is_doubtful {
        rank.steps.tried <= rank.steps.newest
    } else {
        rank.held.iter().all(|later| later.is_doubtful)
    };
    is_best && rank.rules == LogRules::KeepsParts
}
