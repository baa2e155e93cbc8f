//! What a task reads from outside of its job, and what it publishes. Released formats have no field for it,
//! so it is JSON in a reserved variable of the task's settings.
//!
//! The check of a job file stores the names as written. The member that gets the submission renders their
//! templates and pins each input, so `apply` only reads finished names.

use super::artifact::InputOrder;
use super::artifact_name::{ArtifactName, ObjectName, Selector};
use super::blob::BlobId;
use crate::ids::TaskNo;
use crate::jobs::job_spec::{JobSpec, TaskCommon};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The variable. Its value also has names that do not affect what the task computes, so a hash of the task
/// uses [`TaskCommon::pinned_inputs`] instead.
pub const ARTIFACTS_VARIABLE: &str = "MUSTER_ARTIFACTS";

/// The external inputs and the publications of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskArtifacts {
    /// The namespace of the queue at the submission. The job keeps it if it or its queue moves.
    pub namespace: String,
    pub inputs: Vec<PinnedInput>,
    pub outputs: Vec<Publication>,
}

/// An input from a collection, another job or a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PinnedInput {
    /// The input's name in the job file.
    pub name: String,
    /// The source in the job file, which may be a template.
    pub written: String,
    /// The rendered source, as in `datasets/raw@2026-12-01`.
    pub source: String,
    /// What the source meant at the submission, as in `datasets/raw@3`, `41.prepare.data` or
    /// `s3://bucket/key`. Empty until it is pinned.
    pub reference: String,
    /// Identifies the content: the manifest, or `sha256:…` for an object of a bucket.
    pub digest: String,
}

/// An output that becomes a version of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Publication {
    pub output: String,
    /// The name in the job file, which may be a template.
    pub written: String,
    /// The rendered name: one for all indices, or one for each position.
    pub names: Vec<String>,
}

impl Publication {
    /// `COLLECTION` or `COLLECTION@ALIAS` for the index at this position.
    #[must_use]
    pub fn name(&self, position: u32) -> Option<&str> {
        let position = if self.names.len() == 1 { 0 } else { position as usize };
        self.names.get(position).map(String::as_str)
    }
}

impl PinnedInput {
    /// The files in the cluster's store. `None` for an object of a bucket.
    #[must_use]
    pub fn manifest(&self) -> Option<BlobId> {
        self.digest.parse().ok()
    }

    /// The collection and the number, if the input is a version.
    #[must_use]
    pub fn version(&self) -> Option<(String, u64)> {
        match ArtifactName::parse(&self.reference) {
            Ok(ArtifactName::Version { collection, selector: Some(Selector::Number(number)) }) => {
                Some((collection, number))
            }
            _ => None,
        }
    }

    /// The object, if the input is one of a bucket.
    #[must_use]
    pub fn object(&self) -> Option<ObjectName> {
        match ArtifactName::parse(&self.source) {
            Ok(ArtifactName::Object(object)) => Some(object),
            _ => None,
        }
    }

    /// The input of a start order. `None` for an object of a bucket.
    #[must_use]
    pub fn order(&self) -> Option<InputOrder> {
        Some(InputOrder {
            name: self.name.clone(),
            from_array: false,
            manifests: vec![(0, self.manifest()?)],
        })
    }
}

impl TaskArtifacts {
    /// The value of the variable. It has no `{{`, because the leader renders all variables.
    #[must_use]
    pub fn write(&self) -> String {
        serde_json::to_string(self).unwrap_or_default().replace("{{", "\\u007b\\u007b")
    }

    /// Reads the value of the variable.
    #[must_use]
    pub fn read(value: &str) -> Option<Self> {
        serde_json::from_str(value).ok()
    }

    /// Reads the variable in the environment of a start order.
    #[must_use]
    pub fn of_order(env: &[(String, String)]) -> Option<Self> {
        env.iter().find(|(name, _)| name == ARTIFACTS_VARIABLE).and_then(|(_, value)| Self::read(value))
    }
}

impl TaskCommon {
    /// The external inputs and the publications. `None` if the task has neither.
    #[must_use]
    pub fn artifacts(&self) -> Option<TaskArtifacts> {
        TaskArtifacts::read(self.env.get(ARTIFACTS_VARIABLE)?)
    }

    /// The inputs from collections, other jobs and buckets, by name. `name` and `digest` determine what the
    /// task reads.
    #[must_use]
    pub fn pinned_inputs(&self) -> Vec<PinnedInput> {
        self.artifacts().map_or_else(Vec::new, |artifacts| artifacts.inputs)
    }
}

impl JobSpec {
    /// Whether a task has external inputs or publishes.
    #[must_use]
    pub fn uses_catalog(&self) -> bool {
        self.commons.iter().any(|common| common.env.contains_key(ARTIFACTS_VARIABLE))
    }

    /// Sets the variable of these tasks. Tasks with equal settings still share them.
    pub fn set_artifacts(&mut self, of_tasks: &BTreeMap<TaskNo, TaskArtifacts>) {
        if of_tasks.is_empty() {
            return;
        }
        let old = std::mem::take(&mut self.commons);
        let mut known: BTreeMap<(u32, Option<String>), u32> = BTreeMap::new();
        for (no, task) in (0..).map(TaskNo).zip(&mut self.tasks) {
            let key = (task.common, of_tasks.get(&no).map(TaskArtifacts::write));
            task.common = *known.entry(key).or_insert_with_key(|(number, value)| {
                let mut common = old[*number as usize].clone();
                common.env.extend(value.clone().map(|value| (ARTIFACTS_VARIABLE.to_owned(), value)));
                self.commons.push(common);
                self.commons.len() as u32 - 1
            });
        }
    }
}

/// The part of `MUSTER_INPUT_<NAME>` for an input.
pub fn variable(input: &str) -> String {
    input.to_ascii_uppercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::plain_text::is_template;

    #[test]
    fn artifacts_variable_keeps_templates_without_being_one() {
        let written = "raw@{{ params.day }}{{{".to_owned();
        let outputs = vec![Publication { output: "data".into(), written, names: Vec::new() }];
        let artifacts = TaskArtifacts { outputs, ..TaskArtifacts::default() };
        assert!(!is_template(&artifacts.write()));
        assert_eq!(TaskArtifacts::read(&artifacts.write()), Some(artifacts));
    }
}
