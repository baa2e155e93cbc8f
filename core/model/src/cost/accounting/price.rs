//! The price of a worker: its own label, else the configured price of its pool, else zero.

use super::amount::PER_MICRO_USD;
use crate::workers::fleet::Fleet;
use crate::workers::worker::WorkerSpec;

/// The label with a worker's price in USD per hour, such as `19.8`. It overrides the price of the
/// pool.
pub const PRICE_LABEL: &str = "usd_per_hour";
/// Maximum price in USD per hour. A higher one is a mistake.
const USD_PER_HOUR_MAX: u64 = 1_000_000;
/// Milliseconds per hour.
const HOUR_MS: u128 = 3_600_000;

/// The worker's price in millionths of a USD per hour.
#[must_use]
pub fn micro_usd_per_hour(spec: &WorkerSpec, fleet: &Fleet) -> u64 {
    let own = spec.labels.get(PRICE_LABEL).and_then(|text| parse_micro(text));
    own.or_else(|| fleet.pools.get(&spec.pool)?.micro_usd_per_hour).unwrap_or(0)
}

/// Price in attoUSD for one of `units` equal parts of the worker per millisecond, rounded down.
#[must_use]
pub fn rate(micro_usd_per_hour: u64, units: u64) -> u128 {
    u128::from(micro_usd_per_hour) * PER_MICRO_USD / HOUR_MS / u128::from(units.max(1))
}

/// Parses a decimal number of USD into millionths, and ignores further digits. `None` if the text
/// is not such a number.
#[must_use]
pub fn parse_micro(text: &str) -> Option<u64> {
    let (whole, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(fraction) || (whole.is_empty() && fraction.is_empty()) {
        return None;
    }
    let usd: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let micro = fraction.bytes().chain(std::iter::repeat(b'0')).take(6);
    let micro = micro.fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
    (usd <= USD_PER_HOUR_MAX).then(|| usd * 1_000_000 + micro)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workers::fleet::PoolSpec;

    #[test]
    fn price_parses_decimal_numbers() {
        for (text, micro) in [
            ("19.8", Some(19_800_000)),
            (" 3 ", Some(3_000_000)),
            (".5", Some(500_000)),
            ("0.0000019", Some(1)),
            ("", None),
            (".", None),
            ("-1", None),
            ("1e3", None),
            ("1.5.2", None),
            ("99999999", None),
        ] {
            assert_eq!(parse_micro(text), micro, "{text:?}");
        }
    }

    #[test]
    fn price_label_overrides_the_pool() {
        let pool = PoolSpec { micro_usd_per_hour: Some(7), ..PoolSpec::default() };
        let mut fleet = Fleet::default();
        fleet.pools.insert("a".to_owned(), pool);
        let mut spec = WorkerSpec { pool: "a".to_owned(), ..WorkerSpec::default() };
        assert_eq!(micro_usd_per_hour(&spec, &fleet), 7);
        spec.labels.insert(PRICE_LABEL.to_owned(), "nonsense".to_owned());
        assert_eq!(micro_usd_per_hour(&spec, &fleet), 7);
        spec.labels.insert(PRICE_LABEL.to_owned(), "2".to_owned());
        assert_eq!(micro_usd_per_hour(&spec, &fleet), 2_000_000);
        assert_eq!(micro_usd_per_hour(&WorkerSpec::default(), &fleet), 0);
    }

    #[test]
    fn price_per_unit_sums_to_the_price_of_the_worker() {
        // 19.8 USD per hour over 8 devices with a thousand units each: the rounding error in an
        // hour is less than a millionth of a USD.
        let units = 8_000;
        let hour = rate(19_800_000, units) * u128::from(units) * HOUR_MS;
        assert!(19_800_000 * PER_MICRO_USD - hour < PER_MICRO_USD, "{hour}");
    }
}
