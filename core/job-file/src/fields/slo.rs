//! `slo:` of a job file, which `muster slo set` also sends for a queue.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::{SpecCode, SpecError};
use muster_model::artifacts::artifact_name::check_collection;
use muster_model::automation::slo::{ALL_RUNS, Measure, Objective};
use muster_model::values::duration::Millis;

/// Default window, ms.
const WINDOW_MS: u64 = 7 * 24 * 3_600_000;

/// Service level objectives. At least one of `queue_wait`, `duration`, `success_rate` and `freshness`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SloFile {
    /// Longest time from the submission of a run to its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_wait: Option<Millis>,
    /// Longest time from the start of a run to its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<Millis>,
    /// Part of the runs that have to meet `queue_wait` and `duration`, such as `95%`. Default: `100%`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Part of the runs that have to succeed, such as `95%`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub success_rate: Option<String>,
    /// Greatest age of the newest version of a collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freshness: Option<FreshnessFile>,
    /// How long a run counts. Default: 7d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Millis>,
}

/// The freshness of a collection of artifacts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FreshnessFile {
    /// Name of the collection, such as `models/digits`.
    pub collection: String,
    /// Greatest age of its newest version.
    pub within: Millis,
}

fn invalid(field: &str, message: String) -> SpecError {
    SpecError::at(SpecCode::InvalidValue, format!("slo{field}"), message)
}

/// Reads a text such as `99.5%` as hundredths of a per cent.
fn percent(field: &str, text: &str) -> Result<u32, Box<SpecError>> {
    let read = || {
        let number = text.strip_suffix('%')?.trim_end();
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = (fraction.len() <= 2).then(|| format!("{whole}{fraction:0<2}"))?;
        digits.parse().ok().filter(|target| (1..=ALL_RUNS).contains(target))
    };
    let hint = "write up to 100% with at most two decimals, as in 99.5%";
    read().ok_or_else(|| Box::new(invalid(field, format!("{text:?} is not a percentage")).hint(hint)))
}

impl SloFile {
    /// The objectives.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn resolve(&self) -> Result<Vec<Objective>, Box<SpecError>> {
        let within = self.freshness.as_ref().map(|freshness| freshness.within);
        let times = [
            (".queue_wait", self.queue_wait),
            (".duration", self.duration),
            (".window", self.window),
            (".freshness.within", within),
        ];
        if let Some((field, _)) = times.iter().find(|(_, time)| time.is_some_and(|time| time.get() < 1_000)) {
            return Err(invalid(field, format!("`{}` is at least 1s", &field[1..])).into());
        }
        let window_ms = self.window.map_or(WINDOW_MS, Millis::get);
        let target = self.target.as_deref().map_or(Ok(ALL_RUNS), |text| percent(".target", text))?;
        let timed = [
            self.queue_wait.map(|time| Measure::QueueWait(time.get())),
            self.duration.map(|time| Measure::Duration(time.get())),
        ];
        let mut all: Vec<Objective> =
            timed.into_iter().flatten().map(|measure| Objective { measure, target, window_ms }).collect();
        if all.is_empty() && self.target.is_some() {
            let error = invalid(".target", "`target` needs `queue_wait` or `duration`".to_owned());
            return Err(error.hint("`success_rate` has its own percentage").into());
        }
        if let Some(text) = &self.success_rate {
            let target = percent(".success_rate", text)?;
            all.push(Objective { measure: Measure::SuccessRate, target, window_ms });
        }
        if let Some(FreshnessFile { collection, within }) = &self.freshness {
            check_collection(collection)
                .map_err(|fault| invalid(".freshness.collection", fault.to_string()))?;
            let measure = Measure::Freshness { collection: collection.clone(), within_ms: within.get() };
            all.push(Objective { measure, target: ALL_RUNS, window_ms: 0 });
        }
        if all.is_empty() {
            let error = invalid("", "the service level has no objective".to_owned());
            return Err(error.hint("set `queue_wait`, `duration`, `success_rate` or `freshness`").into());
        }
        Ok(all)
    }
}

/// The objectives of a job. Adds errors in them to `faults`.
pub(crate) fn objectives(file: Option<&SloFile>, faults: &mut Vec<SpecError>) -> Vec<Objective> {
    file.and_then(|file| file.resolve().map_err(|error| faults.push(*error)).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slo_percentages_are_exact() {
        let read = ["100%", "99.95%", "99.5%", "5 %"].map(|text| percent("", text).ok());
        assert_eq!(read, [10_000, 9_995, 9_950, 500].map(Some));
        for bad in ["95", "0.95", "0%", "100.01%", "99.999%", "-5%", "%", "many%"] {
            assert!(percent("", bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn slo_needs_an_objective() {
        let only_target = SloFile { target: Some("95%".to_owned()), ..SloFile::default() };
        assert!(SloFile::default().resolve().is_err() && only_target.resolve().is_err());
        let valid = SloFile { duration: Some(Millis::from_secs(60)), ..only_target };
        assert_eq!(valid.resolve().expect("valid")[0].goal(), "95% of runs take at most 1m");
    }
}
