//! Reads a setting of `scontrol update` as the option of a script, so that it has the same forms and limits.

use super::placing::impossible;
use crate::service::{Service, find};
use muster_job_file::fields::batch::Submitter;
use muster_job_file::{RunOptions, SpecErrors, check, script};
use muster_model::jobs::after::Condition;
use muster_model::jobs::batch_change::BatchUpdate;
use muster_model::jobs::directory::IN_PARTITION;
use muster_model::jobs::job_change::{JobChange, JobUpdate};
use muster_model::jobs::job_spec::JobSpec;
use muster_node::error::ApiError;
use muster_proto::convert::TargetName;
use muster_scheduler::resolve_batch;

/// Maximum size of a setting in bytes.
const SETTING_BYTES: usize = 16 << 10;

/// A job with this option of `sbatch`.
fn sample(setting: &str, is_array: bool) -> Result<JobSpec, ApiError> {
    let invalid = |errors: SpecErrors| ApiError::BadRequest(errors.first().message.clone());
    let mut options = vec![format!("--{setting}")];
    options.extend(is_array.then(|| "--array=0".to_owned()));
    let (flags, here) = (RunOptions::default(), Submitter { options, ..Submitter::default() });
    let script = script::parse_submitted(b"true", "update", true, &flags, &here).map_err(invalid)?;
    Ok(check(&script.job, None).map_err(invalid)?.spec)
}

/// Gives a sample the time that selects among the partitions of a job. A default follows the new queue instead.
fn copy_stated_time(job: &JobSpec, sample: &mut JobSpec) {
    for (old, new) in job.commons.iter().zip(&mut sample.commons) {
        new.timeout_ms = old.timeout_ms.filter(|_| !old.has_default_time);
        new.process.has_no_end = old.process.has_no_end;
    }
}

impl Service {
    /// The change of a batch job for a setting such as `job-name=fit`.
    ///
    /// # Errors
    /// The job does not exist, or the setting is invalid.
    pub async fn batch_change(&self, name: &str, setting: &str) -> Result<JobChange, ApiError> {
        let name: TargetName = name.parse()?;
        self.forward.catch_up().await?;
        let id = self.forward.read(|state| find(state, name))?.job;
        let refused = |why: &str| ApiError::BadRequest(format!("cannot update job {id}: {why}"));
        let job = self.forward.read(|state| state.job(id).map(|job| (job.spec.clone(), job.user.clone())));
        let (old, user) = job.ok_or_else(|| refused("it has ended"))?;
        let parts = setting.split_once('=').filter(|_| setting.len() <= SETTING_BYTES);
        let (key, value) = parts.ok_or_else(|| refused("write NAME=VALUE with at most 16 KiB"))?;
        let is_array = old.tasks.iter().any(|task| task.array().is_some());
        let (written, mut queue) = (value.to_owned(), None);
        let update = match (key, value) {
            ("comment", _) => BatchUpdate::Comment(written),
            ("dependency", "" | "0") => BatchUpdate::Dependency { written: String::new(), after: Vec::new() },
            (_, "") => return Err(refused(&format!("{key:?} needs a value"))),
            ("job-name", _) => BatchUpdate::Name { written, name: sample(setting, is_array)?.name },
            ("throttle", _) => BatchUpdate::Throttle(
                value.parse().map_err(|_| refused(&format!("invalid limit {value:?}; write a number")))?,
            ),
            ("dependency", _) => {
                let new = sample(setting, is_array)?;
                self.check_placing(&new).await?;
                if new.after.iter().flatten().any(|it| matches!(it, Condition::Job { job, .. } if *job == id))
                {
                    return Err(refused("it would wait for itself; name another job"));
                }
                BatchUpdate::Dependency { written, after: new.after }
            }
            ("partition", _) => {
                let mut new = sample(setting, is_array)?;
                copy_stated_time(&old, &mut new);
                let unknown = self.forward.read(|state| resolve_batch(state, &mut new, &user));
                if !unknown.map_err(impossible)?.is_empty() {
                    return Err(refused(&format!("there is no partition {value:?}; `sinfo` lists them")));
                }
                // The job leaves a queue that its old partition has selected.
                let before = old.batch.as_deref().and_then(|batch| batch.partition.as_deref());
                let leaves = before.is_some_and(|names| names.split(',').any(|name| name == old.queue));
                queue = Some(new.queue).filter(|queue| *queue != old.queue && (leaves || queue != "default"));
                let mut constraints = new.commons.iter().flat_map(|common| &common.constraints);
                BatchUpdate::Partition {
                    written: new.batch.and_then(|batch| batch.partition).unwrap_or(written),
                    has_workers: constraints.any(|it| it.starts_with(IN_PARTITION)),
                }
            }
            _ => return Err(refused(&format!("unknown setting {key:?}"))),
        };
        Ok(JobChange::Update(JobUpdate { queue, batch: Some(Box::new(update)), ..JobUpdate::default() }))
    }
}
