//! The current price of a machine: a fixed number, a number for the time of the day, or the
//! contents of a file.

use super::pool_config::{PoolConfig, USD_MAX, is_price, micro};
use muster_model::values::text_file;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// A price for a range of the day in UTC. The range passes midnight if `to` is not after `from`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PriceRange {
    /// For example `22:00`.
    pub from: String,
    pub to: String,
    pub usd_per_hour: f64,
}

impl PriceRange {
    pub(super) fn check(&self) -> Result<(), String> {
        for text in [&self.from, &self.to] {
            minute(text).ok_or_else(|| format!("{text:?} is not a time of day; write HH:MM"))?;
        }
        Ok(())
    }

    fn holds(&self, now: u32) -> bool {
        let (Some(from), Some(to)) = (minute(&self.from), minute(&self.to)) else { return false };
        if from < to { (from..to).contains(&now) } else { now >= from || now < to }
    }
}

/// Parses a time as the minute of the day.
fn minute(text: &str) -> Option<u32> {
    let (hours, minutes) = text.split_once(':')?;
    let (hours, minutes): (u32, u32) = (hours.parse().ok()?, minutes.parse().ok()?);
    (hours < 24 && minutes < 60).then_some(hours * 60 + minutes)
}

/// Maximum size of a price file in bytes.
const FILE_MAX: u64 = 1 << 20;

/// The time of the day, and prices from files.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Prices {
    minute: u32,
    /// The last valid price of each file in USD, by pool.
    files: BTreeMap<String, f64>,
}

impl Prices {
    /// Updates the prices for the Unix time `wall_ms`. If a file is unreadable or invalid, its last
    /// price stays, and the error is returned by pool.
    pub fn renew(&mut self, pools: &[PoolConfig], wall_ms: i64) -> BTreeMap<String, String> {
        self.minute = u32::try_from(wall_ms.rem_euclid(86_400_000) / 60_000).unwrap_or_default();
        let mut faults = BTreeMap::new();
        for pool in pools {
            let Some(path) = &pool.price_file else { continue };
            match price_in(path, &pool.name) {
                Ok(usd) => {
                    self.files.insert(pool.name.clone(), usd);
                }
                Err(reason) => {
                    let known = self.files.get(&pool.name);
                    let used = known.map_or_else(
                        || "`usd_per_hour` and `prices` apply".to_owned(),
                        |usd| format!("the last price of {usd} USD applies"),
                    );
                    let fault = format!("cannot read `price_file` {}: {reason}; {used}", path.display());
                    faults.insert(pool.name.clone(), fault);
                }
            }
        }
        faults
    }

    /// The current price in millionths of a USD per hour. `None` if unknown.
    #[must_use]
    pub fn of(&self, pool: &PoolConfig) -> Option<u64> {
        let in_file = self.files.get(&pool.name).copied();
        let by_time =
            pool.prices.iter().find(|range| range.holds(self.minute)).map(|range| range.usd_per_hour);
        in_file.or(by_time).or(pool.usd_per_hour).map(micro)
    }
}

fn price_in(path: &Path, pool: &str) -> Result<f64, String> {
    let size = std::fs::metadata(path).map_err(|error| error.to_string())?.len();
    if size > FILE_MAX {
        return Err(format!("the file has {size} bytes; the maximum is {FILE_MAX}"));
    }
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let text = text_file::decode(&bytes).map_err(|error| error.to_string())?;
    let text = text.trim();
    let usd = match serde_json::from_str::<Value>(text) {
        Ok(Value::Object(prices)) => number(prices.get(pool).ok_or("the file has no price for this pool")?),
        Ok(value) => number(&value),
        Err(_) if text.starts_with('{') => return Err("the file contains an invalid JSON object".to_owned()),
        Err(_) => amount(text),
    }?;
    if is_price(usd) {
        Ok(usd)
    } else {
        Err(format!("{usd} is not a valid price; write 0 to {USD_MAX} USD per hour"))
    }
}

/// The price in a JSON value. Programs such as the AWS CLI print it as text.
fn number(value: &Value) -> Result<f64, String> {
    match value {
        Value::Number(number) => number.as_f64().ok_or_else(|| format!("{number} is not a valid price")),
        Value::String(text) => amount(text),
        other => Err(format!("{other} is not a price: write a number of USD per hour")),
    }
}

/// Parses `17.5`, `$17.50`, `17.50 USD` or `17,5`. A comma before three digits may separate thousands,
/// so `1,234` is rejected.
fn amount(text: &str) -> Result<f64, String> {
    let refused = || format!("{text:?} is not a price: write a number of USD per hour, such as 17.5");
    let plain = text.trim().trim_matches(['"', '\'']).trim();
    let plain = plain.trim_start_matches('$').trim_end_matches('$');
    let plain = plain.strip_prefix("USD").or_else(|| plain.strip_suffix("USD")).unwrap_or(plain).trim();
    let decimal = match plain.split_once(',') {
        None => plain.to_owned(),
        Some((whole, cents)) if cents.len() != 3 && !whole.contains('.') => format!("{whole}.{cents}"),
        Some(_) => return Err(refused()),
    };
    if !decimal.starts_with(|c: char| c.is_ascii_digit() || ".-".contains(c)) {
        return Err(refused());
    }
    decimal.parse().map_err(|_| refused())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn pool(text: &str) -> PoolConfig {
        toml::from_str(&format!("name = \"a\"\nmax = 1\n{text}")).expect("a pool")
    }

    #[test]
    fn price_range_may_pass_midnight() {
        let pool = pool(
            r#"usd_per_hour = 20
            prices = [{ from = "22:00", to = "06:00", usd_per_hour = 12 }, { from = "12:00", to = "13:00", usd_per_hour = 30 }]"#,
        );
        let at = |hours: i64| {
            let mut prices = Prices::default();
            assert_eq!(
                prices.renew(std::slice::from_ref(&pool), 1_000 * 24 * HOUR + hours * HOUR),
                BTreeMap::new()
            );
            prices.of(&pool).map(|micro| micro / 1_000_000)
        };
        assert_eq!([at(21), at(22), at(0), at(5), at(6), at(12)], [20, 12, 12, 12, 20, 30].map(Some));
    }

    #[test]
    fn price_file_with_an_error_keeps_the_last_price() {
        let dir = tempfile::tempdir().expect("dir");
        let path = dir.path().join("prices.json");
        let pool = pool(&format!("price_file = {:?}", path.display().to_string()));
        let mut prices = Prices::default();
        let mut renew = |text: &str| {
            std::fs::write(&path, text).expect("write");
            let faults = prices.renew(std::slice::from_ref(&pool), 0).len();
            (prices.of(&pool), faults)
        };
        assert_eq!(renew("3.5\n"), (Some(3_500_000), 0));
        assert_eq!(renew(r#"{"a": 4, "b": 5}"#), (Some(4_000_000), 0));
        assert_eq!(renew(r#"{"b": 5}"#), (Some(4_000_000), 1));
        assert_eq!(renew("-1"), (Some(4_000_000), 1));
    }

    #[test]
    fn price_in_a_common_form_is_read() {
        let dir = tempfile::tempdir().expect("dir");
        let path = dir.path().join("prices.json");
        let read = |text: &str| {
            std::fs::write(&path, text).expect("write");
            price_in(&path, "a")
        };
        for text in [
            "\"17.500000\"\n",
            "\u{feff}17.5\r\n",
            "17,5",
            "\"17,50\"",
            "$17.50",
            "17.50 USD",
            "{\"a\": \"17.5\"}",
            "{\"a\": \"$17.50\"}",
        ] {
            assert_eq!(read(text), Ok(17.5), "{text}");
        }
        for text in ["1,234", "1,234.50", "cheap", "NaN", "", "[17.5]", "{\"b\": 1}", "{\"a\": null}"] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
