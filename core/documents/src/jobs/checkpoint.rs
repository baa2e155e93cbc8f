//! API documents for committed checkpoints.

use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::training::checkpoint_name::{CheckpointName, SavePick, step_suffix};
use muster_model::values::figures;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Output of `muster checkpoint list ID`: by task and index, oldest first for each index.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointsDoc {
    pub checkpoints: Vec<CheckpointDoc>,
    /// Number of further checkpoints that are not listed.
    #[serde(default)]
    pub omitted: u64,
}

/// A committed checkpoint.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointDoc {
    pub job: u64,
    pub task: String,
    /// Index of the array. `null` for a task without an array.
    pub index: Option<u32>,
    /// The task's own progress counter, unless `step_source` names another source.
    pub step: u64,
    /// Number and fencing token of the attempt that made the checkpoint.
    pub attempt: u32,
    pub token: u64,
    /// Total size of the files in bytes.
    pub size: u64,
    pub files: u64,
    /// Number of ranks that stored a part.
    pub ranks: u64,
    /// RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub committed: String,
    /// Duration of the upload in seconds, for the slowest rank.
    pub took_seconds: f64,
    /// How long the program worked on between the save and its commit. The checkpoint lacks that work.
    #[serde(default)]
    pub lag_seconds: f64,
    /// Number of the last attempt that resumed from the checkpoint.
    pub resumed_by: Option<u32>,
    /// Numbers of all attempts that resumed from the checkpoint.
    #[serde(default)]
    pub resumed_by_all: Vec<u32>,
    /// The upload of a local checkpoint has not ended, so it is lost with both holders of a part.
    #[serde(default)]
    pub local_only: bool,
    /// Number of workers that have the part with the fewest local copies. Lost workers do not count.
    #[serde(default)]
    pub copies: u64,
    /// The workers that have a local copy of any part.
    #[serde(default)]
    pub holders: Vec<String>,
    /// Above 0 if the checkpoint has replaced an earlier one of its step.
    #[serde(default)]
    pub revision: u32,
    /// Why the save may be incomplete. A resume takes it only if no complete checkpoint is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
    /// It has no save, but only logs and descriptions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_logs: bool,
    /// A metric was NaN or infinite when it was saved, so it is probably useless.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_finite: bool,
    /// Some of the files that changed while they were copied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub doubtful_files: Vec<String>,
    /// `program`, `metrics` (approximate) or `counter` (counted by Muster). Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_source: Option<String>,
    /// A resume has skipped it, so only `muster rerun --from-step` continues from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    /// Those of `resumed_by_all` whose programs are not known to have read the checkpoint.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored_for: Vec<u32>,
    /// The most important file of the save, as the program has named it. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A user has pinned it, so it stays with its job until it is unpinned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// It is one of the older checkpoints that stay besides `keep`. No attempt resumes from it by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub older: bool,
    /// The jobs that have it as their start or as an input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_for: Vec<u64>,
    /// The name that selects only this checkpoint, as in `42.train#3@500`.
    #[serde(default)]
    pub id: String,
    /// The name without an attempt, as in `42.train@500`, means another checkpoint of this step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shadowed: bool,
    /// The job that has saved it, if that is another one. This job has only started from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_from: Option<u64>,
    /// It has the best `validation` of its index, and `JOB.TASK@best` names it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub best: bool,
    /// Its value of the validation metric. Absent if it has none, or no finite one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validation: Option<ValidationDoc>,
    /// The stored jobs that name it. It stays until they are replaced or deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_jobs: Vec<String>,
    /// A restore has pinned it, because the old cluster had kept it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned_by_restore: bool,
    /// Of the best one: the value of the checkpoint from which the job has started, if that is better.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub better_start: Option<f64>,
}

/// The validation of a checkpoint.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ValidationDoc {
    pub metric: String,
    pub value: f64,
    /// The lowest value is the best one.
    pub lowest: bool,
}

impl CheckpointsDoc {
    /// The warning for one of these checkpoints, if it is the best one and the start of its job was better.
    #[must_use]
    pub fn better_start_warning(&self, best: &CheckpointDoc) -> Option<String> {
        let (value, own) = (best.better_start?, best.validation.as_ref()?);
        let mut of_index =
            self.checkpoints.iter().filter(|it| it.task == best.task && it.index == best.index);
        let start = of_index.find(|it| it.inherited_from.is_some())?;
        Some(format!(
            "warning: checkpoint {} has {} {}, but the job has started from a better one with {}; if both were \
             validated on the same data, use '{}'",
            best.step,
            own.metric,
            figures::metric(own.value),
            figures::metric(value),
            start.full_name()
        ))
    }

    /// The name with a step that `@best` means, if this is the list of `target`.
    ///
    /// # Errors
    /// No task or index of the list has a best checkpoint, or several have one.
    pub fn best_name(&self, target: &str) -> Result<CheckpointName, ArtifactFault> {
        let all: Vec<&CheckpointDoc> = self.checkpoints.iter().filter(|doc| doc.best).collect();
        let loss = |doc: &CheckpointDoc| {
            doc.validation.as_ref().map_or(f64::INFINITY, |it| if it.lowest { it.value } else { -it.value })
        };
        let of_first_task = all.iter().filter(|doc| doc.task == all[0].task);
        let Some(found) = of_first_task.min_by(|a, b| loss(a).total_cmp(&loss(b))) else {
            let message =
                format!("{target} has no best checkpoint, because none has a value of a validation metric");
            let hint = format!(
                "report a metric such as `val_loss` with each save, or name a step from `muster checkpoint list \
                 '{target}'`"
            );
            return Err(ArtifactFault::unknown(message, hint));
        };
        let name = CheckpointName {
            job: found.job,
            task: Some(found.task.clone()),
            index: found.index,
            step: Some(found.step),
            pick: found.shadowed.then(|| found.pick()),
            is_best: false,
        };
        if all.len() > 1 || self.omitted > 0 {
            let message = format!("each task or index of {target} has its own best checkpoint");
            return Err(ArtifactFault::invalid(message, format!("name one, as in '{}@best'", name.target())));
        }
        Ok(name)
    }
}

/// The words for a step with this source if it is not the program's own.
#[must_use]
pub fn step_remark(source: Option<&str>) -> Option<&'static str> {
    match source? {
        "metrics" => Some("approximate, from the metrics"),
        "counter" => Some("counted by Muster"),
        _ => None,
    }
}

/// A step, with `~` before it if it is not the program's own.
#[must_use]
pub fn marked_step(step: u64, source: Option<&str>) -> String {
    format!("{}{step}", if step_remark(source).is_some() { "~" } else { "" })
}

/// As in `step 30`, or `save 4` if the number only counts the saves.
#[must_use]
pub fn save_name(step: u64, source: Option<&str>) -> String {
    match source {
        Some("counter") => format!("save {step}"),
        _ => format!("step {}", marked_step(step, source)),
    }
}

/// The checkpoint for a download: the one with this step and pick, or else the job's own save that a resume prefers.
/// `all` is sorted by age.
#[must_use]
pub fn preferred_checkpoint(
    all: &[CheckpointDoc],
    step: Option<u64>,
    pick: Option<SavePick>,
) -> Option<&CheckpointDoc> {
    let Some(step) = step else {
        let own = all.iter().filter(|doc| doc.inherited_from.is_none());
        return own.max_by_key(|doc| (!doc.only_logs, !(doc.skipped || doc.older), doc.doubt.is_none()));
    };
    let is_meant = |doc: &&CheckpointDoc| pick.is_none_or(|pick| pick.allows(doc.attempt, doc.revision));
    let suffix = step_suffix(step, pick);
    all.iter()
        .filter(|doc| doc.step == step)
        .filter(is_meant)
        .max_by_key(|doc| (doc.id.ends_with(&suffix), !doc.shadowed, !doc.only_logs, doc.doubt.is_none()))
}

impl CheckpointDoc {
    /// Selects it among the saves of its step, also after a revision.
    #[must_use]
    pub fn pick(&self) -> SavePick {
        let of_attempt = SavePick { attempt: self.attempt, revision: None };
        let exact = SavePick { revision: Some(self.revision), ..of_attempt };
        if self.id.ends_with(&step_suffix(self.step, Some(exact))) { exact } else { of_attempt }
    }

    /// Its `id`, which a member of the last release does not send.
    #[must_use]
    pub fn full_name(&self) -> String {
        let index = self.index.map(|index| format!("[{index}]")).unwrap_or_default();
        format!("{}.{}{index}{}", self.job, self.task, step_suffix(self.step, Some(self.pick())))
    }

    /// What is unusual about the checkpoint, for a table. Empty if nothing is.
    #[must_use]
    pub fn remarks(&self) -> String {
        let mut all = Vec::new();
        // It comes first, because a narrow terminal cuts the end.
        all.extend(self.not_finite.then(|| "NaN or infinite metric".to_owned()));
        if self.only_logs {
            all.push("no save, only logs".to_owned());
        } else if let Some(doubt) = &self.doubt {
            all.push(format!("doubtful, because {doubt}"));
        }
        if !self.doubtful_files.is_empty() {
            let files: Vec<String> = self.doubtful_files.iter().map(|file| format!("{file:?}")).collect();
            all.push(format!("doubtful files: {}", files.join(", ")));
        }
        all.extend(self.inherited_from.map(|job| format!("saved by job {job}")));
        all.extend(self.skipped.then(|| "skipped".to_owned()));
        if self.best
            && let Some(ValidationDoc { metric, value, lowest }) = &self.validation
        {
            let end = if *lowest { "lowest" } else { "highest" };
            all.push(format!("best: {end} {metric} {}", figures::metric(*value)));
            all.extend(
                self.better_start.map(|start| format!("the start was better: {}", figures::metric(start))),
            );
        }
        if self.pinned_by_restore {
            all.push("pinned by a restore".to_owned());
        } else if self.pinned {
            all.push("pinned".to_owned());
        } else if self.older && !self.best && self.stored_jobs.is_empty() {
            all.push("older".to_owned());
        }
        let stored = self.stored_jobs.iter().map(|name| format!("stored job {name}"));
        let jobs: Vec<String> = self.kept_for.iter().map(|job| format!("job {job}")).chain(stored).collect();
        if !jobs.is_empty() {
            all.push(format!("kept for {}", crate::task_names(&jobs)));
        }
        all.extend(step_remark(self.step_source.as_deref()).map(|remark| format!("step {remark}")));
        all.join("; ")
    }

    /// Where the checkpoint is, for a table.
    #[must_use]
    pub fn place(&self) -> &'static str {
        match (self.local_only, self.copies) {
            (false, 0) => "store",
            (false, _) => "store and local",
            (true, 0) => "lost",
            (true, 1) => "1 local copy",
            (true, _) => "2 local copies",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn download_takes_the_named_save_and_no_inherited_one_as_the_newest() {
        let doc = |id: &str, attempt, revision, shadowed| CheckpointDoc {
            id: id.to_owned(),
            step: 30,
            attempt,
            revision,
            shadowed,
            ..CheckpointDoc::default()
        };
        let all = [doc("1.a#1@30", 1, 0, false), doc("1.a#1@30.2", 1, 2, true), doc("1.a#3@30", 3, 0, true)];
        for one in &all {
            assert_eq!(preferred_checkpoint(&all, Some(30), Some(one.pick())), Some(one));
        }
        assert_eq!(preferred_checkpoint(&all, Some(30), None), Some(&all[0]));
        assert_eq!(preferred_checkpoint(&all, None, None), Some(&all[2]));
        let start = [CheckpointDoc { inherited_from: Some(1), ..doc("2.a#0@30", 0, 0, false) }];
        assert_eq!(preferred_checkpoint(&start, None, None), None);
        assert_eq!(preferred_checkpoint(&start, Some(30), None), Some(&start[0]));
    }

    #[test]
    fn older_checkpoint_of_a_stored_job_is_listed_as_kept() {
        let doc =
            CheckpointDoc { older: true, stored_jobs: vec!["ev".to_owned()], ..CheckpointDoc::default() };
        assert_eq!(doc.remarks(), "kept for stored job ev");
    }

    #[test]
    fn best_checkpoint_has_a_name_if_only_one_index_has_one() {
        let doc = |index, value, best| CheckpointDoc {
            job: 2,
            task: "fit".to_owned(),
            index: Some(index),
            step: 30,
            best,
            validation: Some(ValidationDoc { metric: "val_acc".to_owned(), value, lowest: false }),
            ..CheckpointDoc::default()
        };
        let name = |checkpoints| CheckpointsDoc { checkpoints, omitted: 0 }.best_name("2");
        assert_eq!(name(vec![doc(0, 0.5, true), doc(0, 0.4, false)]).unwrap().to_string(), "2.fit[0]@30");
        assert!(name(vec![doc(0, 0.5, false)]).unwrap_err().is_unknown());
        let several = name(vec![doc(0, 0.5, true), doc(1, 0.7, true)]).unwrap_err();
        assert_eq!(several.hint, "name one, as in '2.fit[1]@best'");
        assert_eq!(doc(0, 0.5, true).remarks(), "best: highest val_acc 0.5");

        let best = CheckpointDoc { better_start: Some(0.9), ..doc(0, 0.5, true) };
        assert_eq!(best.remarks(), "best: highest val_acc 0.5; the start was better: 0.9");
        let start = CheckpointDoc { inherited_from: Some(1), step: 7, ..doc(0, 0.9, false) };
        let list = CheckpointsDoc { checkpoints: vec![start, best.clone()], omitted: 0 };
        assert!(list.better_start_warning(&best).unwrap().ends_with("use '2.fit[0]#0@7'"));
    }
}
