//! `stall:` of a job file: how long a task may make no progress, and what follows.

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::{DefaultsFile, TaskFile};
use crate::value::Texts;
use muster_model::training::stall::{Sign, StallAction, StallSpec};
use muster_model::training::vitals::VITALS_MS;
use muster_model::values::duration::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const AFTER_MS: u64 = 600_000;
/// The default of `start`, as a multiple of `after`.
const START_FACTOR: u64 = 3;

/// How long a task may make no progress, and what follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StallFile {
    /// Longest time without progress, at least 1s. Default: 10m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Millis>,
    /// Longest time until the first progress. Default: three times `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Millis>,
    /// What follows from a stall. Default: `restart`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<StallActionFile>,
    /// The signs of progress: `step`, `checkpoint`, `output`. Default: all, but output only until the
    /// first step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<Texts>,
    /// Whether clear evidence, such as a suspended process or a last traceback, is a stall before `after`.
    /// As the only field, it sets no limit for a pause. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early: Option<bool>,
}

/// What follows from a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(extend("x-enum-varnames" = ["STALL_RESTART", "STALL_REPORT", "STALL_FAIL"]))]
pub enum StallActionFile {
    /// The attempt ends, and another one follows.
    Restart,
    /// The attempt continues.
    Report,
    /// The task fails without a retry.
    Fail,
}

/// The setting of a task, merged by field with the default.
pub(crate) fn resolve(task: &TaskFile, defaults: &DefaultsFile, faults: &mut Faults) -> Option<StallSpec> {
    let own = task.stall.as_deref().or(defaults.stall.as_ref())?;
    let usual = defaults.stall.as_ref().unwrap_or(own);
    let (after, start) = (own.after.or(usual.after), own.start.or(usual.start));
    for (field, time) in [("stall.after", after), ("stall.start", start)] {
        if let Some(time) = time.filter(|time| time.get() < VITALS_MS) {
            let message = format!("`{field}` is {time}; the minimum is {}", Millis(VITALS_MS));
            faults.push_with(
                SpecCode::InvalidValue,
                field,
                message,
                "allow the longest pause of a healthy run",
            );
        }
    }
    let is_early = own.early.or(usual.early) == Some(true);
    // `muster init` sets it for programs whose pauses it does not know.
    let is_alone =
        [own, usual].iter().all(|it| **it == StallFile { early: it.early, ..StallFile::default() });
    let after_ms =
        after.map_or(if is_early && is_alone { StallSpec::NO_LIMIT_MS } else { AFTER_MS }, Millis::get);
    let mut retries = task.retry.as_deref().into_iter().chain(&defaults.retry);
    Some(StallSpec {
        after_ms,
        start_ms: start.map_or(after_ms.saturating_mul(START_FACTOR), Millis::get),
        action: match own.action.or(usual.action) {
            None | Some(StallActionFile::Restart) => StallAction::Restart,
            Some(StallActionFile::Report) => StallAction::Report,
            Some(StallActionFile::Fail) => StallAction::Fail,
        },
        on: own.on.as_ref().or(usual.on.as_ref()).map_or_else(Vec::new, |names| signs(&names.0, faults)),
        has_stated_attempts: retries.any(|retry| retry.attempts.is_some()),
        has_stated_start: start.is_some(),
        is_early,
    })
}

fn signs(names: &[String], faults: &mut Faults) -> Vec<Sign> {
    let sign = |name: &String| match name.as_str() {
        "step" | "steps" => Ok(Sign::Step),
        "checkpoint" | "checkpoints" => Ok(Sign::Checkpoint),
        "output" => Ok(Sign::Output),
        _ => Err(format!("unknown sign of progress {name:?}")),
    };
    let message = match names.iter().map(sign).collect::<Result<std::collections::BTreeSet<_>, _>>() {
        Ok(signs) if !signs.is_empty() => return signs.into_iter().collect(),
        Ok(_) => "`stall.on` is empty, so nothing would count as progress".to_owned(),
        Err(message) => message,
    };
    faults.push_with(
        SpecCode::InvalidValue,
        "stall.on",
        message,
        "the signs are step, checkpoint and output",
    );
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, SpecErrors, load};

    fn stall(own: &str) -> Result<Option<Box<StallSpec>>, SpecErrors> {
        let text = format!("defaults: {{stall: {{after: 5s}}}}\ntasks: {{a: {{run: x, stall: {{{own}}}}}}}");
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str])?;
        Ok(checked.spec.commons[0].process.stall.clone())
    }

    #[test]
    fn stall_of_a_task_is_merged_with_the_default() {
        let expected = StallSpec {
            after_ms: 5_000,
            start_ms: 15_000,
            action: StallAction::Fail,
            on: vec![Sign::Step],
            has_stated_attempts: false,
            has_stated_start: false,
            is_early: false,
        };
        assert_eq!(stall("action: fail, on: step").expect("a job").as_deref(), Some(&expected));
    }

    #[test]
    fn stall_with_nothing_but_early_has_no_limit() {
        let merged = stall("early: true").expect("a job").expect("a setting");
        assert!(merged.is_early && merged.after_ms == 5_000);
        let text = b"tasks: {a: {run: x, stall: {early: true}}}";
        let (_, checked) = load(text, Format::Yaml, "job.yaml", &[] as &[&str]).expect("a job");
        let alone = checked.spec.commons[0].process.stall.clone().expect("a setting");
        assert!(alone.is_early && !alone.has_limit());
    }

    #[test]
    fn stall_with_an_invalid_value_is_rejected() {
        for (own, message) in
            [("after: 0s", "the minimum is 1s"), ("on: []", "empty"), ("on: [gpu]", "\"gpu\"")]
        {
            let errors = stall(own).expect_err(own).to_string();
            assert!(errors.contains(message), "{errors}");
        }
    }
}
