//! Past use of a queue. It counts less with time: half after each half-life.

use super::in_use::InUse;
use crate::time::Tick;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// 1 in the fixed-point numbers of this file.
const ONE: u128 = 1 << 48;
/// ln(2)^k / k! for k = 1 to 7: the series of 2^-x. Its error is below 0.001 %.
const SERIES: [u128; 7] = [
    195_103_586_505_167,
    67_617_750_451_595,
    15_623_017_693_776,
    2_707_262_666_570,
    375_306_296_874,
    43_357_083_587,
    4_293_262_892,
];
/// 1 / ln(2).
const PER_LN_2: u128 = 406_082_553_034_800;
/// Use below this, in the units of [`PastUse`], is forgotten: an hour of a CPU or of a GPU.
const FORGOTTEN: u128 = 1_000 * 3_600_000;
/// Running tasks count for this much longer than they have run, ms. Otherwise, all tasks that start in the
/// same moment could belong to one queue.
const AHEAD_MS: u128 = 60_000;
/// A share of 1, see [`PastUse::share`].
pub const WHOLE_SHARE: u64 = 1_000_000_000_000;

/// The use of a queue until `at`, each resource multiplied by its time in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct PastUse {
    pub at: Tick,
    /// Thousandths of CPUs.
    pub cpu: u128,
    /// MiB.
    pub memory: u128,
    /// Thousandths of GPUs.
    pub gpu: u128,
}

/// 2^-x, where 1 is [`ONE`].
fn two_to_minus(x: u128) -> u128 {
    let (halves, x) = (x / ONE, x % ONE);
    let mut sum = ONE.cast_signed();
    let mut power = ONE;
    for (k, factor) in (1_u32..).zip(SERIES) {
        power = power * x / ONE;
        let term = (factor * power / ONE).cast_signed();
        sum += if k % 2 == 1 { -term } else { term };
    }
    if halves < 64 { sum.cast_unsigned() >> halves } else { 0 }
}

impl PastUse {
    /// The past use at `now`, if `in_use` was in use since [`Self::at`].
    #[must_use]
    pub fn after(&self, in_use: &InUse, now: Tick, half_life_ms: u64) -> Self {
        let ms = now.since(self.at);
        if ms == 0 {
            return *self;
        }
        let half_life = u128::from(half_life_ms.max(1));
        let kept = two_to_minus(u128::from(ms) * ONE / half_life);
        // The integral of 2^-x over the time since then.
        let counted_ms = (ONE - kept.min(ONE)) * half_life / ONE * PER_LN_2 / ONE;
        // The product of the first two is too inexact for short times.
        let counted_ms = if ms < half_life_ms / 1_000 { u128::from(ms) } else { counted_ms };
        let next = |past: u128, now: u64| past * kept / ONE + u128::from(now) * counted_ms;
        Self {
            at: now,
            cpu: next(self.cpu, in_use.cpu_milli),
            memory: next(self.memory, in_use.memory >> 20),
            gpu: next(self.gpu, in_use.gpu_milli),
        }
    }

    /// Adds the use of another queue at the same time.
    pub fn add(&mut self, other: &Self) {
        self.cpu += other.cpu;
        self.memory += other.memory;
        self.gpu += other.gpu;
    }

    /// Whether so little is left that it no longer matters.
    #[must_use]
    pub fn is_forgotten(&self) -> bool {
        self.cpu < FORGOTTEN && self.gpu < FORGOTTEN && self.memory < FORGOTTEN << 10
    }

    /// The part of the cluster that was in use, for the resource with the largest part. [`WHOLE_SHARE`] is
    /// all of it for a long time.
    #[must_use]
    pub fn share(&self, in_use: &InUse, capacity: &InUse, half_life_ms: u64) -> u64 {
        let whole_ms = u128::from(half_life_ms) * PER_LN_2 / ONE;
        let part = |past: u128, now: u64, all: u64| {
            let used = past + u128::from(now) * AHEAD_MS;
            let all = (u128::from(all) * whole_ms).max(1);
            u64::try_from(used * u128::from(WHOLE_SHARE) / all).unwrap_or(u64::MAX)
        };
        let cpu = part(self.cpu, in_use.cpu_milli, capacity.cpu_milli);
        let memory = part(self.memory, in_use.memory >> 20, capacity.memory >> 20);
        // Without GPUs in the cluster, their past use means nothing.
        let gpu =
            if capacity.gpu_milli > 0 { part(self.gpu, in_use.gpu_milli, capacity.gpu_milli) } else { 0 };
        cpu.max(memory).max(gpu)
    }
}

/// The part of the cluster that is in use now, for the resource with the largest part.
#[must_use]
pub fn share_now(in_use: &InUse, capacity: &InUse) -> u64 {
    let part = |used: u64, all: u64| {
        let part = u128::from(used) * u128::from(WHOLE_SHARE) / u128::from(all.max(1));
        u64::try_from(part).unwrap_or(u64::MAX)
    };
    let gpu = if capacity.gpu_milli > 0 { part(in_use.gpu_milli, capacity.gpu_milli) } else { 0 };
    part(in_use.cpu_milli, capacity.cpu_milli).max(part(in_use.memory, capacity.memory)).max(gpu)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::queue::HALF_LIFE_MS;

    fn gpus(milli: u64) -> InUse {
        InUse { gpu_milli: milli, ..InUse::default() }
    }

    /// Whether two numbers differ by at most 0.1 %.
    fn is_near(a: u128, b: u128) -> bool {
        a.abs_diff(b) <= a.max(b) / 1_000
    }

    #[test]
    fn past_use_counts_half_after_each_half_life() {
        let used = PastUse { gpu: 1_000_000_000_000, ..PastUse::default() };
        for (halves, expected) in [(0, 1_000_000_000_000), (1, 500_000_000_000), (3, 125_000_000_000)] {
            let later = used.after(&InUse::default(), Tick(halves * HALF_LIFE_MS), HALF_LIFE_MS);
            assert!(is_near(later.gpu, expected), "{halves}: {later:?}");
        }
        let half = used.after(&InUse::default(), Tick(HALF_LIFE_MS / 2), HALF_LIFE_MS);
        assert!(is_near(half.gpu, 707_106_781_187), "{half:?}");
        assert!(used.after(&InUse::default(), Tick(100 * HALF_LIFE_MS), HALF_LIFE_MS).is_forgotten());
    }

    #[test]
    fn past_use_does_not_depend_on_the_number_of_changes() {
        let end = 3 * HALF_LIFE_MS;
        let once = PastUse::default().after(&gpus(8_000), Tick(end), HALF_LIFE_MS);
        let mut often = PastUse::default();
        for step in 1..=3_000 {
            often = often.after(&gpus(8_000), Tick(end / 3_000 * step), HALF_LIFE_MS);
        }
        assert!(is_near(once.gpu, often.gpu), "{once:?} {often:?}");
        // An hour is an hour, and 7/8 of a long time are three half-lives.
        let hour = PastUse::default().after(&gpus(1_000), Tick(3_600_000), HALF_LIFE_MS);
        assert!(is_near(hour.gpu, 1_000 * 3_600_000 * 998 / 1_000), "{hour:?}");
        let capacity = InUse { cpu_milli: 1, memory: 1 << 20, ..gpus(8_000) };
        let share = once.share(&InUse::default(), &capacity, HALF_LIFE_MS);
        assert!(is_near(share.into(), u128::from(WHOLE_SHARE) * 7 / 8), "{share}");
    }

    #[test]
    fn share_is_that_of_the_scarcest_resource() {
        let capacity = InUse { cpu_milli: 100_000, memory: 100 << 30, gpu_milli: 8_000, ..InUse::default() };
        let in_use = InUse { cpu_milli: 10_000, memory: 5 << 30, gpu_milli: 4_000, ..InUse::default() };
        assert_eq!(share_now(&in_use, &capacity), WHOLE_SHARE / 2);
        let cpus = InUse { gpu_milli: 0, ..in_use };
        assert_eq!(share_now(&cpus, &capacity), WHOLE_SHARE / 10);
    }
}
