//! `workers:`, `elastic:` and `topology:` of a job file, and their combination.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::{DefaultsFile, TaskFile};
use crate::value::Texts;
use muster_model::jobs::gang::{Gang, RANKS_MAX};
use muster_model::training::seating::SPARES_MAX;

/// Minimum and maximum number of workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ElasticFile {
    /// Minimum number of workers.
    pub min: u32,
    /// Maximum number of workers.
    pub max: u32,
    /// Whether the running gang takes free workers, with a restart at a save. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grow: Option<bool>,
    /// The only numbers of workers on which it runs: `[2, 4, 8]`. Default: all from `min` to `max`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(inner(range(min = 1)))]
    pub sizes: Option<Vec<u32>>,
}

/// How close together the workers of a gang must be: labels with equal values, or levels of the cluster's tree,
/// from `fabric_1` upwards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopologyFile {
    /// Labels that should have the same value on as many workers as possible, the narrowest
    /// topology first: `[rack, block]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefer: Option<Texts>,
    /// Label that must have the same value on all workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// Number of consecutive ranks that must share an NVLink clique, or else the lowest level of the tree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment: Option<u32>,
}

/// The gang. `None` for a task with exactly one worker.
pub(crate) fn resolve(task: &TaskFile, defaults: &DefaultsFile, faults: &mut Faults) -> Option<Gang> {
    let mut wrong = |field: &str, message: String| faults.push(SpecCode::InvalidValue, field, message);
    let (min, max) = match (task.workers, &task.elastic) {
        (Some(workers), Some(_)) => {
            wrong(
                "elastic",
                format!("`elastic` and `workers: {workers}` cannot be combined: keep one of them"),
            );
            return None;
        }
        (None, Some(elastic)) => (elastic.min, elastic.max),
        (own, None) => {
            let workers = own.or(defaults.workers).unwrap_or(1);
            (workers, workers)
        }
    };
    let field = if task.elastic.is_some() { "elastic" } else { "workers" };
    if min == 0 {
        let name = if task.elastic.is_some() { "elastic.min" } else { "workers" };
        wrong(name, format!("{name} is 0; a task needs at least one worker"));
    }
    if min > max {
        wrong(field, format!("`min` is {min}, which is above `max` ({max})"));
    }
    if max > RANKS_MAX {
        wrong(field, format!("{max} workers: a task has at most {RANKS_MAX}"));
    }
    let topology = task.topology.as_deref().or(defaults.topology.as_ref());
    let prefer: Vec<String> = topology.and_then(|t| t.prefer.clone()).map(|t| t.0).unwrap_or_default();
    let require = topology.and_then(|t| t.require.clone());
    if prefer.iter().chain(&require).any(String::is_empty) {
        wrong("topology", "empty label name".to_owned());
    }
    let is_gang = task.elastic.is_some() || max > 1;
    let spares = task.spares.unwrap_or(0);
    if spares > SPARES_MAX {
        wrong("spares", format!("spares is {spares}; allowed are 0 to {SPARES_MAX}"));
    } else if spares > 0 && task.service.is_some() {
        wrong("spares", "a service has no spares: raise its `replicas` instead".to_owned());
    } else if spares > 0 && !is_gang {
        wrong("spares", format!("`spares: {spares}` needs a gang: set `workers` to 2 or more, or remove it"));
    }
    // A segment in `defaults` is meant for the gangs of the job.
    let segment = topology.and_then(|t| t.segment).filter(|_| is_gang || task.topology.is_some());
    if segment == Some(0) {
        wrong("topology.segment", "`segment` is 0; a segment has at least one worker".to_owned());
    }
    let segment = segment.unwrap_or(0);
    let grow = task.elastic.as_deref().is_some_and(|elastic| elastic.grow == Some(true));
    let sizes = task.elastic.as_deref().map_or_else(Vec::new, |elastic| sizes(elastic, segment, faults));
    let gang = narrowed(Gang { min, max, require, prefer, spares, segment, grow, sizes }, faults);
    is_gang.then_some(gang)
}

/// The permitted sizes in ascending order. Empty if all are permitted, or after an error.
fn sizes(elastic: &ElasticFile, segment: u32, faults: &mut Faults) -> Vec<u32> {
    let ElasticFile { min, max, sizes: Some(sizes), .. } = elastic else { return Vec::new() };
    let message = if sizes.is_empty() {
        "`sizes` is empty".to_owned()
    } else if let Some(size) = sizes.iter().find(|size| !(*min..=*max).contains(*size)) {
        format!("the size {size} is not between `min` ({min}) and `max` ({max})")
    } else if let Some(size) = sizes.iter().find(|size| !size.is_multiple_of(segment.max(1))) {
        format!("`segment: {segment}` does not divide the size {size}")
    } else {
        return sizes.iter().copied().collect::<BTreeSet<u32>>().into_iter().collect();
    };
    let hint = "list the numbers of workers on which the task can run, or remove `sizes`";
    faults.push_with(SpecCode::InvalidValue, "elastic.sizes", message, hint);
    Vec::new()
}

/// Moves `min` and `max` to possible sizes, because quotas, reservations and pools count with them.
fn narrowed(gang: Gang, faults: &mut Faults) -> Gang {
    if let Some(narrow) = gang.clone().narrowed() {
        return narrow;
    }
    let Gang { min, max, segment, .. } = gang;
    // An invalid range has its own error.
    if (min..=RANKS_MAX).contains(&max) {
        let size =
            if min == max { format!("`workers: {max}`") } else { format!("any size from {min} to {max}") };
        let message = format!("`segment: {segment}` does not divide {size}");
        let hint = format!("ask for a multiple of {segment} workers, or change the segment");
        faults.push_with(SpecCode::InvalidValue, "topology.segment", message, &hint);
    }
    gang
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, load};

    fn gang(fields: &str) -> Result<Gang, String> {
        let text = format!("tasks: {{a: {{run: x, {fields}}}}}");
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str])
            .map_err(|errors| errors.to_string())?;
        let common = &checked.spec.commons[0];
        Ok(common.gang.as_deref().unwrap().clone())
    }

    #[test]
    fn segments_and_sizes_narrow_a_gang() {
        let range = |min, max| Gang { min, max, ..Gang::default() };
        for (fields, expected) in [
            ("workers: 32, topology: {segment: 16}", Gang { segment: 16, ..range(32, 32) }),
            ("elastic: {min: 2, max: 9}, topology: {segment: 4}", Gang { segment: 4, ..range(4, 8) }),
            ("elastic: {min: 1, max: 9, sizes: [8, 2, 2]}", Gang { sizes: vec![2, 8], ..range(2, 8) }),
            ("elastic: {min: 2, max: 8, grow: true}", Gang { grow: true, ..range(2, 8) }),
        ] {
            assert_eq!(gang(fields), Ok(expected));
        }
    }

    #[test]
    fn growth_is_refused_with_one_size_and_warned_without_all_parts() {
        let text = "tasks: {a: {run: x, elastic: {min: 2, max: 2, grow: true}}}";
        let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).unwrap_err();
        assert!(errors.first().message.contains("only one size"), "{errors}");
        for (max, more, count) in
            [(4, "", 1), (4, ", checkpoint: {resume_all: false}", 1), (4, ", checkpoint: {keep: 3}", 0)]
        {
            let text = format!("tasks: {{a: {{run: x, elastic: {{min: 2, max: {max}, grow: true}}{more}}}}}");
            let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).unwrap();
            assert_eq!(
                checked.warnings.iter().filter(|it| it.field.contains("grow")).count(),
                count,
                "{text}"
            );
        }
    }

    #[test]
    fn segments_and_sizes_that_cannot_be_met_are_errors() {
        for (fields, expected) in [
            ("workers: 6, topology: {segment: 4}", "does not divide `workers: 6`"),
            ("topology: {segment: 4}", "does not divide `workers: 1`"),
            ("workers: 2, topology: {segment: 0}", "`segment` is 0"),
            ("elastic: {min: 5, max: 7}, topology: {segment: 4}", "any size from 5 to 7"),
            ("elastic: {min: 2, max: 8, sizes: []}", "`sizes` is empty"),
            ("elastic: {min: 2, max: 8, sizes: [2, 16]}", "the size 16 is not between"),
            ("elastic: {min: 2, max: 8, sizes: [2, 3]}, topology: {segment: 2}", "the size 3"),
        ] {
            let error = gang(fields).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
