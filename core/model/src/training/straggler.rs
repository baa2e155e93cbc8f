//! Finds the one rank of a gang that is slower than all others at one moment. The leader decides whether
//! that lasts.

use super::evidence::{Evidence, Suspect};
use super::vitals::Vitals;

/// A straggler needs at least this much of the time of each other rank.
const SLOW_PERCENT: u64 = 150;
/// Number of samples with a new step from which on the time for a step is evidence.
const SAMPLES_MIN: u64 = 4;
/// A gang without progress for this long pauses or hangs, unless its steps are that slow.
const PAUSE_MS: u64 = 5_000;
/// A rank that holds up the others is busy for at least this share of its time, and for this much more than
/// each of them. The distance is six standard errors of the workers' samples.
const BUSY_PERMILLE: u64 = 650;
const DISTANCE_PERMILLE: u64 = 300;
/// The samples cannot tell smaller shares apart.
const RESOLUTION_PERMILLE: u64 = 50;

/// The straggler, if the evidence decides. The position in `ranks` is the rank.
#[must_use]
pub fn straggler(ranks: &[Option<&Vitals>]) -> Option<Suspect> {
    let ranks: Vec<&Vitals> = ranks.iter().copied().collect::<Option<_>>()?;
    if ranks.iter().any(|rank| rank.suspended_ms.is_some()) || !advances(&ranks) {
        return None;
    }
    let slowest = by_steps(&ranks).or_else(|| by_waits(&ranks))?;
    let percent = u32::try_from(slowest.percent).unwrap_or(u32::MAX);
    Some(Suspect::new(slowest.rank, Evidence::Slow { percent }))
}

/// Whether all ranks that report steps still do. Without steps, output counts.
fn advances(ranks: &[&Vitals]) -> bool {
    if ranks.iter().all(|rank| rank.steps.is_none()) {
        return ranks.iter().filter_map(|rank| rank.output).any(|output| output.age_ms < PAUSE_MS);
    }
    ranks.iter().all(|rank| {
        let two_steps_ms = rank.step_us.unwrap_or(0) / 500;
        rank.steps.is_none_or(|steps| steps.age_ms < PAUSE_MS.max(two_steps_ms))
    })
}

/// Ranks that do not wait for each other: the slow one falls behind.
fn by_steps(ranks: &[&Vitals]) -> Option<Slowest> {
    let time = |rank: &Vitals| rank.steps.filter(|steps| steps.count >= SAMPLES_MIN).and(rank.step_us);
    let slowest = Slowest::of(ranks, time)?;
    let step = ranks.get(slowest.rank as usize)?.step;
    (ranks.iter().filter(|rank| rank.step <= step).count() == 1).then_some(slowest)
}

/// Ranks that synchronise: all but the slow one wait.
fn by_waits(ranks: &[&Vitals]) -> Option<Slowest> {
    let busy = |rank: &Vitals| {
        Some(1_000_u64.saturating_sub(u64::from(rank.waits_permille?)).max(RESOLUTION_PERMILLE))
    };
    Slowest::of(ranks, busy).filter(|it| it.time >= BUSY_PERMILLE.max(it.next + DISTANCE_PERMILLE))
}

/// The rank with by far the highest time, and the next highest time.
struct Slowest {
    rank: u32,
    time: u64,
    next: u64,
    percent: u64,
}

impl Slowest {
    fn of(ranks: &[&Vitals], time_of: impl Fn(&Vitals) -> Option<u64>) -> Option<Self> {
        let times: Vec<(u64, u32)> = ranks
            .iter()
            .zip(0..)
            .map(|(vitals, rank)| Some((time_of(vitals)?, rank)))
            .collect::<Option<_>>()?;
        let (time, rank) = *times.iter().max()?;
        let (next, _) = *times.iter().filter(|(_, other)| *other != rank).max()?;
        let percent = time.saturating_mul(100).checked_div(next)?;
        (percent >= SLOW_PERCENT).then_some(Self { rank, time, next, percent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Token;
    use crate::training::vitals::Rhythm;

    /// Each rank has a step, its time in ms, and its waits.
    fn named(ranks: &[(u64, u64, Option<u16>)], age_ms: u64) -> Option<u32> {
        let vitals = |&(step, ms, waits_permille): &(u64, u64, Option<u16>)| Vitals {
            token: Token(1),
            ran_ms: 60_000,
            step: Some(step),
            step_us: Some(ms * 1_000),
            steps: Some(Rhythm { count: 20, age_ms, longest_ms: 1_000 }),
            checkpoints: None,
            output: None,
            suspended_ms: None,
            waits_permille,
            probe: None,
            curve: Default::default(),
            start: None,
            pace: None,
        };
        let all: Vec<Vitals> = ranks.iter().map(vitals).collect();
        straggler(&all.iter().map(Some).collect::<Vec<_>>()).map(|suspect| suspect.rank)
    }

    #[test]
    fn straggler_without_synchronisation_is_slow_and_behind() {
        let (fast, slow) = ((90, 100, None), (30, 300, None));
        assert_eq!(named(&[fast, slow, fast], 0), Some(1));
        assert_eq!(named(&[fast, slow, slow], 0), None);
        assert_eq!(named(&[fast, (90, 300, None)], 0), None);
        assert_eq!(named(&[slow], 0), None);
    }

    #[test]
    fn straggler_with_synchronisation_is_the_only_rank_that_does_not_wait() {
        for (waits, age_ms, expected) in [
            ([Some(900), Some(800), Some(20)], 0, Some(2)),
            ([Some(900), Some(800), Some(20)], 9_000, None),
            ([Some(900), None, Some(20)], 0, None),
            ([Some(900), Some(100), Some(20)], 0, None),
            ([Some(950), Some(950), Some(600)], 0, None),
        ] {
            assert_eq!(named(&waits.map(|waits| (30, 300, waits)), age_ms), expected, "{waits:?}");
        }
    }
}
