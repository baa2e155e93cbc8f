//! For how long an attempt has made no progress, and how long it may. Progress of one rank counts for all.
//! Out of scope: which rank is the culprit.

use super::stall::{Sign, StallSpec};
use super::vitals::{Rhythm, Vitals};

/// A process that is suspended for this long is no pause of a profiler, ms.
const SUSPENDED_MS: u64 = 10_000;
/// The learned limit is at least this multiple of the longest pause so far.
const PAUSES: u64 = 3;
/// The first evaluation has no earlier pause to learn from, so a pause may also last half as long as the
/// work before it, up to this time, ms.
const FIRST_PAUSE_MAX_MS: u64 = 15 * 60_000;
/// Output keeps arriving while it is younger than this, ms.
const PRINTS_MS: u64 = 30_000;
/// The lowest learned limit while output keeps arriving, ms.
const PRINTING_LIMIT_MS: u64 = 10 * 60_000;
/// The number of samples that make a rhythm of a sign, and the lowest learned limit, ms. Output proves
/// little, because programs print much before they compile.
const LEARNED: [(Sign, u64, u64); 3] =
    [(Sign::Step, 3, 60_000), (Sign::Checkpoint, 3, 120_000), (Sign::Output, 30, 600_000)];

/// The newest measurements of a rank that runs.
#[derive(Debug, Clone, Copy)]
pub struct Heard<'a> {
    pub vitals: &'a Vitals,
    /// Time since they arrived.
    pub age_ms: u64,
}

/// The current pause of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quiet {
    /// The time without progress that the measurements of all ranks cover.
    pub ms: u64,
    /// From this length on, it is a stall. `None` without a setting and a rhythm.
    pub limit_ms: Option<u64>,
}

impl Quiet {
    #[must_use]
    pub fn of(ranks: &[Heard<'_>], spec: Option<&StallSpec>) -> Self {
        let signs = signs(spec, ranks.iter().any(|rank| rank.vitals.steps.is_some()));
        let ages = ranks.iter().map(|rank| quiet_ms(rank.vitals, signs).saturating_add(rank.age_ms));
        let unknown_ms = ranks.iter().map(|rank| rank.age_ms).max().unwrap_or(0);
        let ms = ages.min().unwrap_or(0).saturating_sub(unknown_ms);
        let limit_ms = match spec {
            Some(spec) => Some(stated_limit(ranks, signs, spec)),
            None => learned_limit(ranks, signs, ms),
        };
        Self { ms, limit_ms }
    }

    #[must_use]
    pub fn is_stall(self) -> bool {
        self.limit_ms.is_some_and(|limit_ms| self.ms >= limit_ms)
    }

    /// Raises the limit while a rank prints, as in an evaluation. It may also repeat a warning, so a limit stays.
    pub fn allow_for_output(&mut self, ranks: &[Heard<'_>]) {
        if ranks.iter().any(|rank| rank.vitals.output.is_some_and(|it| it.age_ms < PRINTS_MS)) {
            self.limit_ms = self.limit_ms.map(|limit_ms| limit_ms.max(PRINTING_LIMIT_MS));
        }
    }
}

/// For how long a suspended process has held up its rank. `None` if that is short, or the rank works on.
#[must_use]
pub fn held_ms(vitals: &Vitals) -> Option<u64> {
    let ms = vitals.suspended_ms?.min(quiet_ms(vitals, signs(None, vitals.steps.is_some())));
    (ms >= SUSPENDED_MS).then_some(ms)
}

fn signs(spec: Option<&StallSpec>, has_steps: bool) -> &[Sign] {
    match spec {
        Some(spec) if !spec.on.is_empty() => &spec.on,
        // A program that hangs may still repeat a warning.
        _ if has_steps => &[Sign::Step, Sign::Checkpoint],
        _ => &[Sign::Checkpoint, Sign::Output],
    }
}

fn rhythm(vitals: &Vitals, sign: Sign) -> Option<Rhythm> {
    match sign {
        Sign::Step => vitals.steps,
        Sign::Checkpoint => vitals.checkpoints,
        Sign::Output => vitals.output,
    }
}

fn quiet_ms(vitals: &Vitals, signs: &[Sign]) -> u64 {
    signs.iter().filter_map(|sign| rhythm(vitals, *sign)).map(|it| it.age_ms).min().unwrap_or(vitals.ran_ms)
}

fn stated_limit(ranks: &[Heard<'_>], signs: &[Sign], spec: &StallSpec) -> u64 {
    let is_only_output = |rank: &Heard<'_>| {
        signs.iter().all(|sign| *sign == Sign::Output || rhythm(rank.vitals, *sign).is_none())
    };
    let limit_ms = limit_after_signs(ranks, signs, spec);
    if !spec.has_stated_start || !ranks.iter().all(is_only_output) {
        return limit_ms;
    }
    // Programs print while they load, and just before they compile. The pause may last until `start` is over.
    let printed_ms = ranks.iter().map(|rank| rank.vitals.ran_ms.saturating_sub(quiet_ms(rank.vitals, signs)));
    limit_ms.max(spec.start_ms.saturating_sub(printed_ms.max().unwrap_or(0)))
}

fn limit_after_signs(ranks: &[Heard<'_>], signs: &[Sign], spec: &StallSpec) -> u64 {
    let mut limit_ms = spec.start_ms;
    for rank in ranks {
        for sign in signs {
            let Some(seen) = rhythm(rank.vitals, *sign) else { continue };
            // What a program prints when it begins does not show that its start is over.
            let is_early =
                seen.count < 2 || rank.vitals.ran_ms.saturating_sub(seen.age_ms) < spec.after_ms / 4;
            if *sign != Sign::Output || !is_early || !spec.on.is_empty() {
                return spec.after_ms;
            }
            limit_ms = limit_ms.max(spec.after_ms);
        }
    }
    limit_ms
}

fn learned_limit(ranks: &[Heard<'_>], signs: &[Sign], quiet_ms: u64) -> Option<u64> {
    let of_sign = |(sign, samples, least_ms): (Sign, u64, u64)| {
        let known =
            ranks.iter().filter_map(|rank| rhythm(rank.vitals, sign)).filter(|it| it.count >= samples);
        Some(known.map(|it| it.longest_ms).max()?.saturating_mul(PAUSES).max(least_ms))
    };
    let limit_ms = LEARNED.into_iter().filter(|(sign, ..)| signs.contains(sign)).find_map(of_sign)?;
    let worked_ms = ranks.iter().map(|rank| rank.vitals.ran_ms).min()?.saturating_sub(quiet_ms);
    Some(limit_ms.max((worked_ms / 2).min(FIRST_PAUSE_MAX_MS)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::training::stall::StallAction;

    /// A rank after `ran_s`. A sign is its count, its age and its longest pause in seconds.
    fn rank(ran_s: u64, steps: [u64; 3], output: [u64; 3]) -> Vitals {
        let sign = |[count, age_s, longest_s]: [u64; 3]| {
            (count > 0).then_some(Rhythm { count, age_ms: age_s * 1_000, longest_ms: longest_s * 1_000 })
        };
        Vitals { ran_ms: ran_s * 1_000, steps: sign(steps), output: sign(output), ..Vitals::default() }
    }

    fn stalls(ranks: &[Vitals], spec: Option<&StallSpec>) -> bool {
        let heard: Vec<_> = ranks.iter().map(|vitals| Heard { vitals, age_ms: 0 }).collect();
        Quiet::of(&heard, spec).is_stall()
    }

    const NEVER: [u64; 3] = [0; 3];

    #[test]
    fn stall_without_a_setting_needs_a_broken_rhythm() {
        for (case, vitals, expected) in [
            ("silent", rank(90_000, NEVER, NEVER), false),
            ("compiles", rank(3_700, [1, 3_600, 0], [20, 3_600, 5]), false),
            ("evaluates first", rank(2_400, [1_800, 600, 1], NEVER), false),
            ("evaluates again", rank(20_000, [9_000, 4_000, 3_600], NEVER), false),
            ("hangs", rank(80, [20, 60, 1], NEVER), true),
            ("repeats a warning", rank(80, [20, 60, 1], [80, 0, 1]), true),
            ("prints no more", rank(700, NEVER, [100, 600, 1]), true),
        ] {
            assert_eq!(stalls(&[vitals], None), expected, "{case}");
        }
    }

    #[test]
    fn stall_with_a_setting_has_its_own_limit_for_the_start() {
        let spec = StallSpec {
            after_ms: 10_000,
            start_ms: 60_000,
            action: StallAction::Restart,
            on: Vec::new(),
            has_stated_attempts: false,
            has_stated_start: false,
            is_early: false,
        };
        for (case, ranks, expected) in [
            ("starts", vec![rank(59, NEVER, [1, 58, 0])], false),
            ("never starts", vec![rank(60, NEVER, NEVER)], true),
            ("hangs", vec![rank(11, [1, 10, 0], NEVER)], true),
            ("prints no more", vec![rank(15, NEVER, [5, 10, 1])], true),
            ("one prints", vec![rank(99, NEVER, [99, 0, 1]), rank(99, NEVER, NEVER)], false),
        ] {
            assert_eq!(stalls(&ranks, Some(&spec)), expected, "{case}");
        }
        let on = |sign| StallSpec { on: vec![sign], ..spec.clone() };
        assert!(stalls(&[rank(60, NEVER, [60, 0, 1])], Some(&on(Sign::Step))));
        assert!(!stalls(&[rank(60, [5, 55, 1], [60, 0, 1])], Some(&on(Sign::Output))));
        let stated = StallSpec { has_stated_start: true, ..spec.clone() };
        for (case, vitals, expected) in [
            ("compiles after two lines", rank(59, NEVER, [2, 54, 3]), false),
            ("its start is over", rank(60, NEVER, [2, 55, 3]), true),
            ("prints at the end of its start", rank(64, NEVER, [9, 9, 3]), false),
            ("hangs after a step", rank(15, [1, 10, 0], [2, 10, 3]), true),
        ] {
            assert_eq!(stalls(&[vitals], Some(&stated)), expected, "{case}");
        }
    }

    #[test]
    fn suspended_helper_of_a_working_rank_is_no_stall() {
        let held = |age_s| held_ms(&Vitals { suspended_ms: Some(20_000), ..rank(99, [9, age_s, 1], NEVER) });
        assert_eq!([held(0), held(30)], [None, Some(20_000)]);
    }
}
