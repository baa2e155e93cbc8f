//! The MLflow run of an index, as the state stores it. Metrics are not part of it: the leader reads them from
//! the object store when it completes the run.

use crate::access::grants::DEFAULT_NAMESPACE;
use crate::ids::{IndexRef, JobId, TaskNo};
use crate::jobs::job::TaskOutcome;
use crate::time::Wall;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The variables with the server and the run. A task that sets one of them gets no run.
pub const VARIABLES: [&str; 2] = ["MLFLOW_TRACKING_URI", "MLFLOW_RUN_ID"];
/// The variable in which a task names its experiment.
pub const EXPERIMENT_NAME: &str = "MLFLOW_EXPERIMENT_NAME";
/// The variable from which further runs of a program, such as nested ones, learn their experiment.
pub const EXPERIMENT_ID: &str = "MLFLOW_EXPERIMENT_ID";
/// Time after which an attempt starts without its run, ms. With the start itself, it waits less than 5 s.
pub const AWAITED_MS: u64 = 4_000;
/// Sorts before each index.
pub const FIRST: IndexRef = IndexRef { job: JobId(0), task: TaskNo(0), index: 0 };

/// `mlflow` of a task, unless it has the default: one run that all attempts of an index continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub enum RunMode {
    /// Each attempt gets a child of the run of its index.
    Attempt,
    /// No run and no variables.
    Off,
}

/// The tracking server, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct MlflowServer {
    /// Without a slash at the end. Empty without `mlflow.url`.
    pub url: String,
    pub is_down: bool,
}

/// What a run needs next. It is part of the key, so the leader finds its work without a search.
///
/// ```text
/// placed ──▶ Awaited ──▶ Open ◀──▶ Due ──▶ Closed
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum RunPhase {
    /// The server has the end of the index.
    Closed,
    Open,
    /// An attempt starts when the server has opened the run.
    Awaited,
    /// The server lacks a change.
    Due,
}

/// The IDs that the server has chosen.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct RunIds {
    pub experiment: String,
    pub run: String,
    /// The name that the experiment had when the run was created.
    pub experiment_name: Option<String>,
    /// The run of the last attempt, with [`RunMode::Attempt`].
    pub child: Option<ChildRun>,
}

/// The run of one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct ChildRun {
    /// The fencing token of the attempt.
    pub token: u64,
    pub run: String,
}

/// Why the server has not taken a run.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RunRefusal {
    pub why: String,
    /// The cluster's login lacks a permission, so the run is never sent again.
    pub is_denial: bool,
}

/// The run of an index.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct MlflowRun {
    pub ids: Option<RunIds>,
    /// Counts the starts and ends.
    pub revision: u64,
    pub began: Wall,
    /// Time of the last start or end.
    pub changed: Wall,
    pub end: Option<TaskOutcome>,
    /// Price of the seats of the last attempt when it was placed.
    pub micro_usd_per_hour: u64,
    /// Sums of the ended attempts.
    pub micro_usd: u64,
    pub gpu_ms: u64,
    pub refusal: Option<RunRefusal>,
    /// An attempt has started before the server had opened the run.
    pub was_late: bool,
}

impl MlflowRun {
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.refusal.as_ref().is_some_and(|refusal| refusal.is_denial)
    }
}

/// The leader has sent this revision of a run.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RunSent {
    pub at: IndexRef,
    pub revision: u64,
    /// `None` if the server has refused the run.
    pub ids: Option<RunIds>,
    pub refusal: Option<RunRefusal>,
}

/// What MLflow means for the start of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Tracking {
    #[default]
    Off,
    Awaited,
    On(Box<OpenRun>),
}

/// A run that an attempt can continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRun {
    pub url: String,
    pub ids: RunIds,
}

impl OpenRun {
    /// Adds the variables of the run. `has_secret_name`: a secret sets [`EXPERIMENT_NAME`].
    pub fn add_to(&self, env: &mut BTreeMap<String, String>, has_secret_name: bool) {
        let run = self.ids.child.as_ref().map_or(&self.ids.run, |child| &child.run);
        env.extend(VARIABLES.map(str::to_owned).into_iter().zip([self.url.clone(), run.clone()]));
        // The client of MLflow fails if the name and the ID mean different experiments.
        let agrees = match (env.get_mut(EXPERIMENT_NAME), &self.ids.experiment_name) {
            (None, _) => !has_secret_name,
            (Some(_), None) => false,
            (Some(written), Some(name)) => {
                written.clone_from(name);
                true
            }
        };
        if agrees {
            env.insert(EXPERIMENT_ID.to_owned(), self.ids.experiment.clone());
        }
    }
}

/// The experiment for a name that a job of `namespace` has chosen. The leader writes to it with the login of
/// the cluster, so it is never below another one of the namespaces `all`.
#[must_use]
pub fn experiment_in<'a>(namespace: &str, wanted: &str, mut all: impl Iterator<Item = &'a String>) -> String {
    // Some servers read a name as a path.
    let parts = wanted.split_inclusive(['/', '\\']).map(|part| {
        let is_dots = matches!(part.trim_end_matches(['/', '\\']).trim(), "." | "..");
        if is_dots { part.replace('.', "_") } else { part.to_owned() }
    });
    let name: String = parts.collect();
    let is_own = if namespace == DEFAULT_NAMESPACE {
        let folder = name.trim_start_matches(|c: char| c.is_whitespace() || "/\\".contains(c));
        // Databases may ignore case, accents and invisible characters.
        folder.split_once(['/', '\\']).is_none_or(|(first, _)| {
            let is_plain = first.chars().all(|c| c == ' ' || c.is_ascii_graphic());
            is_plain && !all.any(|other| other != namespace && other.eq_ignore_ascii_case(first.trim()))
        })
    } else {
        name.strip_prefix(namespace).is_some_and(|rest| rest.starts_with('/'))
    };
    if is_own { name } else { format!("{namespace}/{name}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mlflow_experiment_is_never_below_another_namespace() {
        let all = ["speech", "vision"].map(str::to_owned);
        for (namespace, wanted, expected) in [
            ("speech", "a", "speech/a"),
            ("speech", "speech/a", "speech/a"),
            ("speech", "speechless/a", "speech/speechless/a"),
            ("speech", "vision/a", "speech/vision/a"),
            ("speech", "speech/../vision/a", "speech/__/vision/a"),
            ("default", "a", "a"),
            ("default", "/Users/ann/a", "/Users/ann/a"),
            ("default", "vision/a", "default/vision/a"),
            ("default", " /Vision/a", "default/ /Vision/a"),
            ("default", "visión/a", "default/visión/a"),
            ("default", "./vision/a", "_/vision/a"),
        ] {
            assert_eq!(experiment_in(namespace, wanted, all.iter()), expected);
        }
    }

    #[test]
    fn mlflow_variables_name_the_child_and_one_experiment() {
        let ids = RunIds {
            experiment: "7".to_owned(),
            run: "parent".to_owned(),
            experiment_name: Some("speech/a".to_owned()),
            child: Some(ChildRun { token: 1, run: "child".to_owned() }),
        };
        let mut env = BTreeMap::from([(EXPERIMENT_NAME.to_owned(), "a".to_owned())]);
        OpenRun { url: "http://m".to_owned(), ids }.add_to(&mut env, false);
        assert_eq!(env.into_values().collect::<Vec<_>>(), ["7", "speech/a", "child", "http://m"]);
    }
}
