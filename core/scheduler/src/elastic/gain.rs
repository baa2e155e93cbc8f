//! Whether growth is worth its restart. The speed of a gang is assumed to follow its size.

use super::known::GrowthVerdict;
use muster_model::time::Tick;
use muster_model::training::lineage::newest_complete;
use muster_model::training::mobility::Mover;

/// The remaining run time above which the larger gang ends sooner: `cost + left × from ÷ to < left`.
fn break_even_ms(cost_ms: u64, from: usize, to: usize) -> u64 {
    cost_ms.saturating_mul(to as u64) / to.saturating_sub(from).max(1) as u64
}

/// Why growth to this size gains less than it costs. `total_left_ms`: what the attempt had left of
/// `total_timeout` at its start.
pub(super) fn lacking_gain(
    mover: &Mover<'_>,
    total_left_ms: Option<u64>,
    size: usize,
    now: Tick,
) -> Option<GrowthVerdict> {
    let estimate = mover.estimate(now);
    let needed_ms = break_even_ms(estimate.cost_ms, mover.attempt.seats.len(), size);
    let ran_ms = mover.attempt.started.map_or(0, |started| now.since(started.tick));
    let limit_ms = mover.limit_ms().into_iter().chain(total_left_ms).min();
    if limit_ms.is_some_and(|ms| ms.saturating_sub(ran_ms + estimate.free_in_ms) <= needed_ms) {
        return Some(GrowthVerdict::NearTimeLimit);
    }
    // A task of unknown length is expected to run as long again.
    let age_ms = newest_complete(mover.kept).map_or(0, |newest| newest.worked_ms).max(ran_ms);
    (age_ms < needed_ms).then(|| GrowthVerdict::TooYoung(now.plus(needed_ms - age_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_by_a_small_part_needs_a_long_run() {
        assert_eq!(break_even_ms(60_000, 2, 8), 80_000);
        assert_eq!(break_even_ms(60_000, 59, 60), 3_600_000);
    }
}
