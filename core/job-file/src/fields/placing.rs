//! The fields of a job that say where and when it starts: `directory`, `after` and `slurm`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::{SpecCode, SpecError};
use crate::file::JobFile;
use crate::slurm::components;
use muster_model::ids::JobId;
use muster_model::jobs::after::{AfterWhen, CONDITIONS_MAX, Condition};
use muster_model::jobs::batch::Batch;
use muster_model::jobs::directory::{HAS_FEATURES, SHARES, has_features};
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::stored::constraints::{WORKER_0_6, add_if_missing};
use muster_model::training::components::{COMPONENTS_MAX, task_name};
use muster_model::values::duration::Millis;
use muster_model::values::rfc3339::parse_rfc3339;

/// Maximum length of a directory, in bytes.
const PATH_BYTES: usize = 4_096;
/// Maximum size of the settings of a batch job, which include the arguments of its script.
const BATCH_BYTES: usize = 1 << 20;

/// Something that a job waits for: `job`, `singleton`, `time`, or only `delay`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AfterFile {
    /// The ID of another job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<u64>,
    /// One index of that job's array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// What has to happen to that job. Default: `succeeded`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<AfterWhen>,
    /// Time after the start of that job, with `when: started`. Without a job, time after the submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Millis>,
    /// Waits for the end of all earlier jobs of the same user with the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton: Option<bool>,
    /// A time in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Whether this entry is an alternative to the one before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub or: Option<bool>,
}

impl AfterFile {
    fn condition(&self) -> Result<Condition, String> {
        let (when, delay_ms) = (self.when.unwrap_or_default(), self.delay.map_or(0, Millis::get));
        let is_of_job = self.index.is_some() || self.when.is_some();
        match (self.job, self.singleton == Some(true), &self.time, self.delay) {
            (Some(_), false, None, Some(_)) if when != AfterWhen::Started => {
                Err("`delay` counts from the start of the job, so it needs `when: started`".to_owned())
            }
            (Some(job), false, None, _) => {
                Ok(Condition::Job { job: JobId(job), index: self.index, when, delay_ms })
            }
            (None, true, None, None) if !is_of_job => Ok(Condition::Singleton),
            (None, false, None, Some(_)) if !is_of_job => Ok(Condition::Delay(delay_ms)),
            (None, false, Some(time), None) if !is_of_job => {
                parse_rfc3339(time).map(Condition::Time).map_err(|error| error.to_string())
            }
            _ => Err("an entry is {job: 41, when: succeeded}, {singleton: true}, {time: …} or {delay: 1h}"
                .to_owned()),
        }
    }
}

/// Writes the fields into the job.
///
/// # Errors
/// The first invalid field.
pub(crate) fn resolve(file: &JobFile, spec: &mut JobSpec) -> Result<(), SpecError> {
    after(file, spec)?;
    let mut constraints = Vec::new();
    if let Some(directory) = &file.directory {
        check_directory(file, directory)?;
        spec.directory = Some(directory.clone());
        constraints.push(format!("{SHARES}{directory}"));
    }
    if let Some(batch) = file.slurm.as_deref() {
        check_batch(batch, spec).map_err(|message| invalid("slurm", message))?;
        if !batch.components.is_empty() && file.groups != components::group(spec.tasks.len()) {
            let error = invalid("slurm.components", "the tasks of the components are not one group");
            return Err(error.hint("submit the script with `sbatch`, or with `muster submit --compat slurm`"));
        }
        spec.compat_slurm = true;
        spec.batch.clone_from(&file.slurm);
    }
    for common in &mut spec.commons {
        common.constraints.extend(constraints.iter().cloned());
        let dir = common.checkpoint.as_deref().and_then(|checkpoint| checkpoint.dir.as_deref());
        let shared = dir.and_then(super::checkpoint_dir::shared_part).map(|dir| format!("{SHARES}{dir}"));
        let is_shared = shared.is_some() || (dir.is_some() && file.directory.is_some());
        if is_shared && common.process.guard.as_ref().is_some_and(|guard| guard.rollbacks > 0) {
            let message = "`guard` cannot roll back, because `checkpoint.dir` is on a shared file system, where \
                           Muster restores nothing";
            return Err(
                invalid("guard", message).hint("write `action: fail`, or save in a folder of a workdir")
            );
        }
        common.constraints.extend(shared);
    }
    if let Some(batch) = file.slurm.as_deref() {
        add_features(batch, spec);
    }
    Ok(())
}

/// Gives the task of a batch job, or that of each component, the constraint for its features.
fn add_features(batch: &Batch, spec: &mut JobSpec) {
    let further = batch.components.iter().map(|component| &component.constraint);
    let features: Vec<&Option<String>> = std::iter::once(&batch.constraint).chain(further).collect();
    spec.edit_tasks(
        |no| features.get(no.0 as usize).copied()?.as_ref(),
        |features, common| common.constraints.push(format!("{HAS_FEATURES}{features}")),
    );
    if spec.is_heterogeneous() {
        spec.commons.iter_mut().for_each(|common| add_if_missing(common, WORKER_0_6));
    }
}

fn invalid(field: &str, message: impl Into<String>) -> SpecError {
    SpecError::at(SpecCode::InvalidValue, field, message)
}

fn after(file: &JobFile, spec: &mut JobSpec) -> Result<(), SpecError> {
    if file.after.len() > CONDITIONS_MAX {
        let message = format!("the job has {} conditions; the maximum is {CONDITIONS_MAX}", file.after.len());
        return Err(
            SpecError::at(SpecCode::TooLarge, "after", message).hint("submit the other jobs as one array")
        );
    }
    let mut groups: Vec<Vec<Condition>> = Vec::new();
    for (at, entry) in file.after.iter().enumerate() {
        let field = format!("after[{at}]");
        let mut condition = entry.condition().map_err(|message| invalid(&field, message))?;
        let has_array =
            spec.tasks.iter().filter(|task| task.needs.is_empty()).all(|task| task.array().is_some());
        if let Condition::Job { when: when @ AfterWhen::SameIndex, .. } = &mut condition
            && !has_array
        {
            // As for Slurm.
            *when = AfterWhen::Succeeded;
        }
        match (entry.or == Some(true), groups.last_mut()) {
            (true, Some(group)) => group.push(condition),
            (true, None) => {
                return Err(invalid(&field, "the first entry has no alternative before it; remove `or`"));
            }
            (false, _) => groups.push(vec![condition]),
        }
    }
    spec.after = groups;
    Ok(())
}

fn check_directory(file: &JobFile, directory: &str) -> Result<(), SpecError> {
    let is_plain = !directory.contains(char::is_control) && directory.split('/').all(|part| part != "..");
    if !directory.starts_with('/') || !is_plain || directory.len() > PATH_BYTES {
        let error = invalid("directory", format!("{directory:?} is not an absolute path without `..`"));
        return Err(error.hint("write the path that the workers have, as in /shared/project"));
    }
    if file.workdir.is_some() {
        let error = invalid("directory", "a job has `directory` or `workdir`, not both");
        return Err(error.hint("keep `directory` if the workers share it; `workdir` ships a copy"));
    }
    let default = file.defaults.as_ref().and_then(|defaults| defaults.cache);
    match file.tasks.iter().find(|(_, task)| task.cache.or(default) == Some(true)) {
        Some((name, _)) => {
            let message =
                "a task in a shared `directory` has no known code or inputs, so it cannot be cached";
            Err(invalid(&format!("tasks.{name}.cache"), message).hint("set cache: false, or use `workdir`"))
        }
        None => Ok(()),
    }
}

fn check_batch(batch: &Batch, spec: &JobSpec) -> Result<(), String> {
    let text = serde_json::to_string(batch).unwrap_or_default();
    let is_component =
        |(offset, task): (u32, &TaskSpec)| *task.name == task_name(offset) && task.array().is_none();
    if batch.components.is_empty() && spec.tasks.len() != 1 {
        Err(format!("a batch job has one task, but this one has {}", spec.tasks.len()))
    } else if spec.tasks.len() != batch.components.len() + 1 || spec.tasks.len() > COMPONENTS_MAX {
        Err(format!("a heterogeneous job has one task for each component, and at most {COMPONENTS_MAX}"))
    } else if !batch.components.is_empty() && !(0..).zip(&spec.tasks).all(is_component) {
        Err("the tasks of components are no arrays, and have the names het-0, het-1 and so on".to_owned())
    } else if text.len() > BATCH_BYTES || batch.arguments.iter().any(|word| word.contains('\0')) {
        Err("the arguments of the script are larger than 1 MiB, or have a NUL byte".to_owned())
    } else {
        check_sizes(batch)?;
        batch.components.iter().try_for_each(|component| check_sizes(&component.over(batch)))
    }
}

fn check_sizes(batch: &Batch) -> Result<(), String> {
    if [batch.ntasks, batch.ntasks_per_node, batch.cpus_per_task].contains(&Some(0)) {
        Err("a number of tasks or CPUs is 0".to_owned())
    } else if batch.constraint.as_ref().is_some_and(|features| has_features(features, &|_| true).is_none()) {
        Err("`constraint` is no list of features such as a&(b|c)".to_owned())
    } else {
        Ok(())
    }
}
