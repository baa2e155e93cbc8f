//! The turn of a task that needs the GPUs of several attempts. Their slices end at different times, so
//! smaller tasks would take each part before the others are free. A large task that has waited for a slice
//! therefore also counts on attempts whose slices can end soon. `preempt` keeps their resources for it, and
//! the free ones that it needs.

use super::Slices;
use crate::victims::Victim;
use muster_model::ids::Token;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::queues::Slicing;
use muster_model::time::Tick;
use muster_model::training::lineage::saves;
use muster_state::LiveDelta;

/// Added to the cost of an attempt whose slice cannot end yet. It is above the cost of all that can stop now.
const LATER_COST: u64 = 1 << 56;
/// "Soon" is within this number of slices, or within [`SOON_MIN_MS`].
const SOON_SLICES: u64 = 2;
const SOON_MIN_MS: u64 = 60_000;

fn soon_ms(slicing: Slicing) -> u64 {
    slicing.slice_ms.saturating_mul(SOON_SLICES).max(SOON_MIN_MS)
}

/// Whether the slice of the attempt can soon end without a further commit, because it saves on its signal.
pub(super) fn ends_on_signal(slicing: Slicing, live: &LiveDelta, common: &TaskCommon, now: Tick) -> bool {
    slicing.may_end(&live.attempt, common, &live.kept, now.plus(soon_ms(slicing)))
}

/// Whether the slice of the attempt is expected to end soon. The last two checkpoints predict the next one.
/// An attempt that is long overdue no longer counts, so GPUs are not kept free for ever.
pub(super) fn ends_soon(slicing: Slicing, live: &LiveDelta, common: &TaskCommon, now: Tick) -> bool {
    let attempt = &live.attempt;
    if attempt.verdicts.loses_work_at_a_stop() {
        return false;
    }
    let runs = attempt.stop.is_none() && attempt.failed.is_none() && common.group.is_none();
    let mut complete = saves(&live.kept).rev().filter(|it| it.grade.doubt.is_none());
    let Some(newest) = complete.next().filter(|_| runs) else { return false };
    let began = attempt.started.unwrap_or(attempt.placed).tick;
    let last = if newest.saver() == attempt.token { newest.committed.tick } else { began };
    let interval_ms = complete.next().map_or(0, |before| newest.worked_ms.saturating_sub(before.worked_ms));
    let expected = last.plus(interval_ms).max(began.plus(slicing.slice_ms));
    expected.0.abs_diff(now.0) <= soon_ms(slicing) || ends_on_signal(slicing, live, common, now)
}

impl Victim {
    /// Whether its slice cannot end yet.
    pub(crate) fn ends_later(&self) -> bool {
        self.cost >= LATER_COST
    }
}

impl Slices {
    /// The cost of waiting for the end of an attempt's slice, for the index at position `taker`. `None` if
    /// the index does not wait for it.
    pub fn later_cost(&self, taker: Option<usize>, token: Token) -> Option<u64> {
        let (taker, (round, place)) = (taker?, *self.ending_soon.get(&token)?);
        let waits = &self.entries[taker];
        let cost = LATER_COST + (self.entries.len() - place) as u64;
        (waits.gathers && waits.round == round && taker < place).then_some(cost)
    }

    /// Those of the victims that stop now. While one of them cannot, the others continue, unless they can
    /// only stop at the checkpoint that they have just committed.
    pub fn stopping_now(&self, victims: &[Victim]) -> Vec<Token> {
        let are_ready = !victims.iter().any(Victim::ends_later);
        let tokens = victims.iter().map(|victim| victim.token);
        tokens.filter(|token| are_ready || self.at_commit.contains(token)).collect()
    }
}
