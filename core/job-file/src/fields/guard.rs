//! `guard:` of a job file: what happens when a metric becomes NaN or infinite.

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::TaskFile;
use muster_model::training::guard::{Guard, METRIC_NAME_MAX};
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

const ROLLBACKS: u32 = 3;
const ROLLBACKS_MAX: u32 = 1_000;

/// The word that accepts any value of the loss.
const NONE: &str = "none";

/// `none`, or a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuardChoice {
    None,
    Metric(GuardFile),
}

impl Serialize for GuardChoice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::None => serializer.serialize_str(NONE),
            Self::Metric(table) => table.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for GuardChoice {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = GuardChoice;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("none, or a table with metric, action and rollbacks")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<GuardChoice, E> {
                if text == NONE {
                    Ok(GuardChoice::None)
                } else {
                    Err(E::invalid_value(Unexpected::Str(text), &self))
                }
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<GuardChoice, A::Error> {
                GuardFile::deserialize(MapAccessDeserializer::new(map)).map(GuardChoice::Metric)
            }
        }
        deserializer.deserialize_any(V)
    }
}

/// Ends an attempt when one of its metrics becomes NaN or infinite.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GuardFile {
    /// Name of a metric in `$MUSTER_METRICS_FILE`, such as `loss`.
    pub metric: String,
    /// What follows. Default: `rollback`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<GuardActionFile>,
    /// Maximum number of rollbacks, after which the task fails. Default: 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollbacks: Option<u32>,
}

/// What follows when the metric of a guard is not finite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(extend("x-enum-varnames" = ["GUARD_ROLLBACK", "GUARD_FAIL"]))]
pub enum GuardActionFile {
    /// The next attempt resumes from the last checkpoint before that value.
    Rollback,
    /// The task fails without a retry.
    Fail,
}

pub(crate) fn resolve(task: &TaskFile, faults: &mut Faults) -> Option<Box<Guard>> {
    let GuardChoice::Metric(GuardFile { metric, action, rollbacks }) = task.guard.as_deref()? else {
        return None;
    };
    let mut wrong = |message: String, hint: &'static str| {
        faults.push_with(SpecCode::InvalidValue, "guard", message, hint);
    };
    if metric.trim().is_empty() || metric == "step" || metric.len() > METRIC_NAME_MAX {
        let hint = "name a metric of $MUSTER_METRICS_FILE in at most 128 bytes, as in `metric: loss`";
        wrong(format!("invalid metric {metric:?}"), hint);
    }
    if task.service.is_some() {
        wrong("a service cannot have a guard".to_owned(), "use `service.health` instead");
    }
    let fails = *action == Some(GuardActionFile::Fail);
    match rollbacks {
        Some(_) if fails => wrong("`rollbacks` has no effect with `action: fail`".to_owned(), "remove it"),
        Some(count) if !(1..=ROLLBACKS_MAX).contains(count) => {
            wrong(format!("`rollbacks` is {count}"), "write 1 to 1000, or `action: fail`");
        }
        _ => {}
    }
    let rollbacks = if fails { 0 } else { rollbacks.unwrap_or(ROLLBACKS) };
    Some(Box::new(Guard { metric: metric.clone(), rollbacks }))
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};

    #[test]
    fn guard_none_allows_a_loss_that_is_not_finite() {
        for (guard, expected) in [("none", Some(true)), ("{metric: loss}", Some(false)), ("loss", None)] {
            let text = format!("name: x\ntasks: {{a: {{run: x, guard: {guard}}}}}");
            let loaded = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str]).ok();
            assert_eq!(loaded.map(|(_, job)| job.spec.commons[0].allows_divergence), expected, "{guard}");
        }
    }

    #[test]
    fn guard_has_a_bounded_number_of_rollbacks() {
        for (guard, expected) in [
            ("{metric: loss}", Some(3)),
            ("{metric: loss, action: fail}", Some(0)),
            ("{metric: loss, action: rollback, rollbacks: 9}", Some(9)),
            ("{metric: loss, rollbacks: 0}", None),
            ("{metric: loss, action: fail, rollbacks: 2}", None),
            ("{metric: ''}", None),
            ("{action: fail}", None),
        ] {
            let text = format!("name: x\ntasks: {{a: {{run: x, guard: {guard}}}}}");
            let loaded = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str]).ok();
            let found = loaded.map(|(_, job)| job.spec.commons[0].process.guard.clone().expect(guard));
            assert_eq!(found.map(|it| it.rollbacks), expected, "{guard}");
        }
    }
}
