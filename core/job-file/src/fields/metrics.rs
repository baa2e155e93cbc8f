//! `metrics:` of a job file: where a program writes metrics besides `$MUSTER_METRICS_FILE`.

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::TaskFile;
use muster_model::jobs::process::PATTERN_COMPILED_MAX;
use muster_model::training::guard::METRIC_NAME_MAX;
use regex::bytes::RegexBuilder;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Further sources of metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MetricsFile {
    /// Directory with event files, such as `runs` or `$MUSTER_OUTPUT_DIR/logs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tensorboard: Option<String>,
    /// Regular expression for a line of output. Each named group is a metric, and `step` is their step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<String>,
}

const PATTERN_MAX: usize = 4_096;
const PATTERN_HINT: &str = r"name each number, in single quotes: 'iter (?P<step>\d+): loss (?P<loss>[\d.]+)'";
const DUPLICATE_HINT: &str = r"use each name once, and put `|` around what differs: 'iter (?P<step>\d+): (?:loss (?P<loss>\S+)|accuracy (?P<accuracy>\S+))'";

pub(crate) fn pattern(task: &TaskFile, faults: &mut Faults) -> Option<Box<str>> {
    let metrics = task.metrics.as_deref()?;
    if metrics.pattern.is_none() && metrics.tensorboard.is_none() {
        let message = "`metrics` names no source".to_owned();
        faults.push_with(SpecCode::InvalidValue, "metrics", message, "set `pattern` or `tensorboard`");
    }
    let text = metrics.pattern.as_deref()?;
    let Some(why) = fault_of(text) else { return Some(text.into()) };
    let message = format!("invalid pattern '{:.80}': {why}", text.replace(char::is_control, " "));
    // The library has no type for this error.
    let hint = if why.contains("duplicate capture group name") { DUPLICATE_HINT } else { PATTERN_HINT };
    faults.push_with(SpecCode::InvalidValue, "metrics.pattern", message, hint);
    None
}

fn fault_of(text: &str) -> Option<String> {
    if text.len() > PATTERN_MAX {
        return Some(format!("it has more than {PATTERN_MAX} bytes"));
    }
    if text.contains("{{") {
        return Some(r"it is no template; write \{ for a brace".to_owned());
    }
    if text.contains(['\n', '\r']) {
        return Some("it has a line break, but each line is matched alone".to_owned());
    }
    let pattern = match RegexBuilder::new(text).size_limit(PATTERN_COMPILED_MAX).build() {
        Ok(pattern) => pattern,
        // The lines before the last one repeat the pattern.
        Err(error) => {
            return Some(error.to_string().lines().last().unwrap_or_default().replace("error: ", ""));
        }
    };
    match pattern.capture_names().flatten().map(str::len).max() {
        None => Some("it has no named group".to_owned()),
        Some(longest) => {
            (longest > METRIC_NAME_MAX).then(|| format!("a name has over {METRIC_NAME_MAX} bytes"))
        }
    }
}

pub(crate) fn resolve(task: &TaskFile, faults: &mut Faults) -> Option<Box<str>> {
    let dir = task.metrics.as_deref()?.tensorboard.as_deref()?;
    let hint = if dir.contains("{{") {
        "put the template into a variable of `env`, and write `$NAME` here"
    } else if dir.trim().is_empty() || dir.len() > 4_096 || dir.contains(['\0', '*']) || dir.contains("://") {
        "name one directory on the worker, as in `runs`; its subdirectories are read too"
    } else if dir.starts_with('~') {
        "write `$HOME` in place of `~`"
    } else {
        return Some(dir.into());
    };
    faults.push_with(
        SpecCode::InvalidValue,
        "metrics.tensorboard",
        format!("invalid directory {dir:?}"),
        hint,
    );
    None
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};

    #[test]
    fn pattern_is_checked_at_the_submission() {
        for (pattern, error) in [
            (r"loss (?P<loss>[\d.]+)", None),
            (r"loss ([\d.]+)", Some("no named group")),
            (r"loss (?P<loss>[\d.]+", Some("unclosed group")),
            (r"(?<=loss )(?P<loss>\d+)", Some("look-around")),
        ] {
            let text = format!("name: x\ntasks: {{a: {{run: x, metrics: {{pattern: '{pattern}'}}}}}}");
            let loaded = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str]);
            let message = loaded.err().map(|errors| errors.first().message.clone());
            assert_eq!(message.is_some(), error.is_some(), "{pattern}: {message:?}");
            assert!(message.unwrap_or_default().contains(error.unwrap_or_default()), "{pattern}");
        }
    }

    #[test]
    fn tensorboard_names_one_local_directory() {
        for dir in ["$MUSTER_OUTPUT_DIR/tb", "", "s3://b/runs", "runs/*", "~/runs", "r/{{ index }}"] {
            let text = format!("name: x\ntasks: {{a: {{run: x, metrics: {{tensorboard: '{dir}'}}}}}}");
            let loaded = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str]);
            assert_eq!(loaded.is_ok(), dir.starts_with('$'), "{dir}");
        }
    }
}
