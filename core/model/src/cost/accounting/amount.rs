//! Amounts of time and money, in units so small that every sum is exact.
//!
//! Time is counted in thousandths of a GPU × milliseconds. 10,000 workers with 8 GPUs use 2.5e18 of
//! them in a year. A `u64` would overflow after seven years, so the type is `u128`.
//!
//! Money is counted in attoUSD (1e-18). The price of a thousandth of a device for a millisecond is
//! then a whole number, and the rounding error is less than a USD in a hundred years of a machine.
//! The whole fleet at 100 USD per hour costs 9e27 attoUSD a year; a `u128` holds 3e38.

use super::class::Class;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::ops::{AddAssign, SubAssign};

/// Thousandths of a GPU × ms in one GPU-second.
pub const PER_GPU_SECOND: u128 = 1_000_000;
/// AttoUSD in one microUSD.
pub const PER_MICRO_USD: u128 = 1_000_000_000_000;
/// The value of [`Amount::unpriced`] for a whole worker during one millisecond.
pub const PER_WORKER_MS: u128 = 1_000_000_000_000;

/// An amount of time, and its cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Amount {
    /// Thousandths of a GPU × ms. 0 on a worker without GPUs.
    pub time: u128,
    /// Cost in attoUSD.
    pub money: u128,
    /// Time of workers without a price, see [`PER_WORKER_MS`].
    #[serde(skip)]
    pub unpriced: u128,
}

impl Amount {
    /// Whether all parts are zero.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.time == 0 && self.money == 0 && self.unpriced == 0
    }

    /// The fraction `of` / `whole` of the amount, rounded down.
    #[must_use]
    pub fn part(&self, of: u128, whole: u128) -> Self {
        let part = |n: u128| n.checked_mul(of).map_or(n / whole.max(1) * of, |n| n / whole.max(1));
        Self { time: part(self.time), money: part(self.money), unpriced: part(self.unpriced) }
    }

    /// The time in GPU-seconds, for API documents.
    #[must_use]
    pub fn gpu_seconds(&self) -> f64 {
        self.time as f64 / PER_GPU_SECOND as f64
    }

    /// The time without a price in seconds of a whole worker, for API documents.
    #[must_use]
    pub fn unpriced_seconds(&self) -> f64 {
        (self.unpriced as f64 / PER_WORKER_MS as f64).round() / 1e3
    }

    /// The cost in USD, for API documents.
    #[must_use]
    pub fn usd(&self) -> f64 {
        (self.money / PER_MICRO_USD) as f64 / 1e6
    }

    /// The cost in millionths of a USD, rounded down.
    #[must_use]
    pub fn micro_usd(&self) -> u64 {
        u64::try_from(self.money / PER_MICRO_USD).unwrap_or(u64::MAX)
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        self.time = self.time.saturating_add(other.time);
        self.money = self.money.saturating_add(other.money);
        self.unpriced = self.unpriced.saturating_add(other.unpriced);
    }
}

impl SubAssign for Amount {
    fn sub_assign(&mut self, other: Self) {
        self.time = self.time.saturating_sub(other.time);
        self.money = self.money.saturating_sub(other.money);
        self.unpriced = self.unpriced.saturating_sub(other.unpriced);
    }
}

/// One amount for each class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Amounts([Amount; 8]);

impl Amounts {
    /// The amount of a class.
    #[must_use]
    pub fn of(&self, class: Class) -> Amount {
        self.0[class as usize]
    }

    /// Adds an amount to a class.
    pub fn add(&mut self, class: Class, amount: Amount) {
        self.0[class as usize] += amount;
    }

    /// Moves an amount from `useful` to `lost`, at most what is there. Returns what it has moved.
    pub fn lose(&mut self, mut amount: Amount) -> Amount {
        let mut lacking = amount;
        lacking -= self.of(Class::Useful);
        amount -= lacking;
        self.0[Class::Useful as usize] -= amount;
        self.add(Class::Lost, amount);
        amount
    }

    /// Takes at most `wanted` out of the classes, in their order.
    #[must_use]
    pub fn take(&mut self, mut wanted: Amount) -> Self {
        let mut taken = Self::default();
        for (own, part) in self.0.iter_mut().zip(&mut taken.0) {
            *part = *own;
            *own -= wanted;
            *part -= *own;
            wanted -= *part;
        }
        taken
    }

    /// Adds all amounts of `other`.
    pub fn add_all(&mut self, other: &Self) {
        Class::ALL.into_iter().for_each(|class| self.add(class, other.of(class)));
    }

    /// The sum of all classes.
    #[must_use]
    pub fn total(&self) -> Amount {
        let mut total = Amount::default();
        self.0.iter().for_each(|amount| total += *amount);
        total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amount_part_does_not_overflow() {
        let amount = Amount { time: 7, money: u128::MAX / 2, unpriced: 0 };
        assert_eq!(amount.part(1, 2), Amount { time: 3, money: u128::MAX / 4, unpriced: 0 });
        assert!(amount.part(999, 1_000).money <= amount.money);
        assert_eq!(amount.part(0, 0), Amount::default());
    }

    #[test]
    fn amount_converts_to_gpu_seconds_and_usd() {
        let amount = Amount { time: 3_600 * PER_GPU_SECOND, money: 19_800_000 * PER_MICRO_USD, unpriced: 0 };
        assert_eq!((amount.gpu_seconds(), amount.usd(), amount.micro_usd()), (3_600.0, 19.8, 19_800_000));
    }
}
