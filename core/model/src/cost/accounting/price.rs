//! The price of a worker: its own label, else the configured price of its pool.

use super::amount::PER_MICRO_USD;
use crate::jobs::placement::{Seat, WHOLE};
use crate::workers::fleet::Fleet;
use crate::workers::worker::WorkerSpec;
use std::collections::BTreeMap;

/// The label with a worker's price in USD per hour, such as `19.8`. It overrides the price of the
/// pool.
pub const PRICE_LABEL: &str = "usd_per_hour";
/// Maximum price in USD per hour. A higher one is a mistake.
const USD_PER_HOUR_MAX: u64 = 1_000_000;
/// Milliseconds per hour.
const HOUR_MS: u128 = 3_600_000;

/// The worker's price in millionths of a USD per hour. `None` if it has none.
#[must_use]
pub fn price_of(spec: &WorkerSpec, fleet: &Fleet) -> Option<u64> {
    let own = spec.labels.get(PRICE_LABEL).and_then(|text| read(text));
    own.or_else(|| fleet.pools.get(&spec.pool)?.micro_usd_per_hour)
}

/// The price for estimates, in which a worker without one is free.
#[must_use]
pub fn micro_usd_per_hour(spec: &WorkerSpec, fleet: &Fleet) -> u64 {
    price_of(spec, fleet).unwrap_or(0)
}

/// The price of a seat on a worker with this price: its share of the GPUs, or else of the CPUs.
#[must_use]
pub fn price_of_seat(seat: &Seat, cpu_milli: u64, spec: &WorkerSpec, price: u64) -> u64 {
    let (own, all) = match seat.devices.iter().map(|share| u64::from(share.milli)).sum::<u64>() {
        0 => (cpu_milli, spec.cpu_milli),
        milli => (milli, spec.devices.len() as u64 * u64::from(WHOLE)),
    };
    price.saturating_mul(own) / all.max(own).max(1)
}

/// What this time costs, in millionths of a USD.
#[must_use]
pub fn cost_of_time(micro_usd_per_hour: u64, ms: u64) -> u64 {
    u64::try_from(u128::from(micro_usd_per_hour) * u128::from(ms) / HOUR_MS).unwrap_or(u64::MAX)
}

/// A warning if the worker's label is no price.
#[must_use]
pub fn label_warning(spec: &WorkerSpec) -> Option<String> {
    labels_warning(&spec.labels).map(|warning| format!("worker {}: {warning}", spec.name))
}

/// The same for the labels in a configuration.
#[must_use]
pub fn labels_warning(labels: &BTreeMap<String, String>) -> Option<String> {
    let text = labels.get(PRICE_LABEL).filter(|text| read(text).is_none())?;
    Some(format!(
        "the price {PRICE_LABEL}={text:?} is ignored; write USD per hour of the whole machine up to \
         {USD_PER_HOUR_MAX}, as in 19.8"
    ))
}

fn read(text: &str) -> Option<u64> {
    parse_micro(text).or_else(|| parse_typed(text))
}

/// Parses `$3.50/h`, `3,50 USD per hour` or `1,200.50`. `1,200` has two meanings, and is no price.
fn parse_typed(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let mut rest = text.trim();
    if let Some((amount, unit)) = rest.split_once('/').or_else(|| rest.split_once("per")) {
        rest = ["h", "hr", "hour"].contains(&unit.trim()).then_some(amount.trim())?;
    }
    for currency in ["usd", "us$", "$"] {
        rest = rest.strip_prefix(currency).or_else(|| rest.strip_suffix(currency)).unwrap_or(rest).trim();
    }
    match rest.split_once(',') {
        None => parse_micro(rest),
        Some((high, low)) if low.find('.') == Some(3) => parse_micro(&format!("{high}{low}")),
        Some((whole, part)) if part.len() != 3 || whole == "0" => parse_micro(&format!("{whole}.{part}")),
        Some(_) => None,
    }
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

    #[test]
    fn price_with_a_unit_is_read_and_any_other_text_is_named() {
        let of = |text: &str| {
            let mut spec = WorkerSpec::default();
            spec.labels.insert(PRICE_LABEL.to_owned(), text.to_owned());
            let is_named = label_warning(&spec).is_some_and(|warning| warning.contains(text));
            (price_of(&spec, &Fleet::default()), is_named)
        };
        for text in ["1200.5 USD", "1200.5/h", "$1,200.50 / hr", "USD 1200,5 per hour", "1200.5$"] {
            assert_eq!(of(text), (Some(1_200_500_000), false), "{text}");
        }
        for text in ["1,200", "3 EUR", "3/day", "-3", "1.200,5", "$", "free"] {
            assert_eq!(of(text), (None, true), "{text}");
        }
    }
}
