//! Availability history of a type of spot instance, sampled every ten minutes. It takes a few
//! numbers, however long the history is.

/// Time between two samples, ms.
pub const LOOK_MS: u64 = 600_000;

/// Number of samples after which the weight of a sample has fallen to about a third: 12 hours.
const FADE: u64 = 72;
/// Expected availability before the first sample: 6 periods of availability per day. This counts as
/// much as a day of samples.
const PRIOR_SPELLS: u64 = 6;
const PRIOR_LOOKS: u64 = 144;
/// Weight of a new sample. Older samples have a fraction of it.
const ONE: u64 = 1 << 16;

/// The availability history of one type of spot instance.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct History {
    /// Whether an instance was available at the last sample.
    up: bool,
    /// Number of samples since the last change, including the last sample. 0 before the first one.
    age: u32,
    /// Weighted number of samples and of started periods of availability, in units of [`ONE`].
    looks: u64,
    spells: u64,
}

impl History {
    /// Adds a sample: whether an instance is available.
    pub fn look(&mut self, up: bool) {
        let begins = up && !self.up;
        let fade = |weight: u64| weight - weight / FADE;
        self.looks = fade(self.looks) + ONE;
        self.spells = fade(self.spells) + if begins { ONE } else { 0 };
        self.age = if up == self.up { self.age.saturating_add(1) } else { 1 };
        self.up = up;
    }

    /// Number of samples since availability had its current value `up`, including the current time;
    /// at least 1.
    #[must_use]
    pub fn age(&self, up: bool) -> u32 {
        if up == self.up { self.age.max(1) } else { 1 }
    }

    /// Expected number of periods of availability within this time, in thousandths.
    #[must_use]
    pub fn spells_milli(&self, within_ms: u64) -> u64 {
        let spells = u128::from(self.spells + PRIOR_SPELLS * ONE) * u128::from(within_ms) * 1_000;
        let looks = u128::from(self.looks + PRIOR_LOOKS * ONE) * u128::from(LOOK_MS);
        u64::try_from(spells / looks).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(looks: &[bool]) -> History {
        let mut history = History::default();
        looks.iter().for_each(|up| history.look(*up));
        history
    }

    #[test]
    fn spot_history_age_counts_equal_samples() {
        assert_eq!((seen(&[]).age(true), seen(&[]).age(false)), (1, 1));
        assert_eq!((seen(&[false; 3]).age(false), seen(&[false; 3]).age(true)), (3, 1));
        assert_eq!((seen(&[true, true, false]).age(false), seen(&[true, true, false]).age(true)), (1, 1));
        assert_eq!(seen(&[false, true, true]).age(true), 2);
    }

    #[test]
    fn spot_history_expects_six_periods_a_day_without_samples() {
        assert_eq!(seen(&[]).spells_milli(144 * LOOK_MS), 6_000);
        assert_eq!(seen(&[]).spells_milli(0), 0);
        assert_eq!(seen(&[]).spells_milli(u64::MAX), u64::MAX / 14_400, "no overflow");
    }

    #[test]
    fn spot_history_weights_recent_samples_more() {
        let restless = seen(&[true, false].repeat(72));
        let steady = seen(&[true; 144]);
        let day = 144 * LOOK_MS;
        assert!(restless.spells_milli(day) > 20_000, "{}", restless.spells_milli(day));
        assert!(steady.spells_milli(day) < 6_000, "{}", steady.spells_milli(day));
        let mut settled = restless.clone();
        (0..1_000).for_each(|_| settled.look(true));
        assert!(settled.spells_milli(day) < 6_000, "{}", settled.spells_milli(day));
    }
}
