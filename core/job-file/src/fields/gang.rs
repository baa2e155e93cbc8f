//! `workers:`, `elastic:` and `topology:` of a job file, and their combination.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::{DefaultsFile, TaskFile};
use crate::value::Texts;
use muster_model::jobs::gang::{Gang, RANKS_MAX};
use muster_model::training::seating::SPARES_MAX;

/// Minimum and maximum number of workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ElasticFile {
    /// Minimum number of workers.
    pub min: u32,
    /// Maximum number of workers.
    pub max: u32,
}

/// How close together the workers of a gang must be: labels with equal values.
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
        wrong(name, format!("{field} is 0; a task needs at least one worker"));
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
    is_gang.then_some(Gang { min, max, require, prefer, spares, ..Gang::default() })
}
