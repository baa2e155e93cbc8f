//! Checks `directory`, `after` and `slurm` of a submitted job against the cluster.

use crate::access::visible::sees_job;
use crate::service::Service;
use muster_model::jobs::after::Condition;
use muster_model::jobs::job_spec::JobSpec;
use muster_node::error::ApiError;
use muster_scheduler::{Shortfall, check_directory};
use muster_state::{State, index_state};

pub(crate) fn impossible(Shortfall { message, hint }: Shortfall) -> ApiError {
    ApiError::Impossible { message, hint }
}

impl Service {
    /// Rejects a job that could never start.
    ///
    /// # Errors
    /// No worker shares its directory, or it waits for a job that does not exist.
    pub(crate) async fn check_placing(&self, spec: &JobSpec) -> Result<(), ApiError> {
        if spec.after.is_empty() && !spec.is_batch() && spec.directory.is_none() {
            return Ok(());
        }
        if !spec.after.is_empty() {
            // The other job may have been submitted to another member a moment ago.
            self.forward.catch_up().await?;
        }
        self.forward
            .read(|state| check_directory(state, spec).and_then(|()| check_after(state, spec)))
            .map_err(impossible)
    }
}

fn check_after(state: &State, spec: &JobSpec) -> Result<(), Shortfall> {
    for condition in spec.after.clone().into_iter().flatten() {
        let Condition::Job { job: id, index, .. } = condition else { continue };
        let job = state.job(id);
        let missing = match index {
            _ if !sees_job(state, id) => format!("job {id}"),
            Some(index) if job.and_then(|job| index_state(job, index)).is_none() => {
                format!("index {index} of job {id}")
            }
            _ => continue,
        };
        let message = format!("the job waits for {missing}, which does not exist");
        return Err(Shortfall { message, hint: "`muster ps` lists the jobs".to_owned() });
    }
    Ok(())
}
