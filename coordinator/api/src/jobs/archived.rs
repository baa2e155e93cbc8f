//! Jobs that are not in memory: archived ones are read from disk, and forgotten ones have an error
//! that says so.

use crate::access::visible::check_job;
use crate::service::{Service, find_in};
use muster_model::command::Target;
use muster_model::ids::JobId;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_proto::convert::TargetName;
use muster_security::access::call;
use muster_state::{Job, State};
use std::sync::Arc;

/// The target of a read, and its job if that is archived.
pub(crate) struct Found {
    pub target: Target,
    pub archived: Option<Arc<Job>>,
}

impl Found {
    /// The job, from `state` if it is in memory.
    ///
    /// # Errors
    /// The job was removed from memory in the meantime.
    pub fn job<'a>(&'a self, state: &'a State) -> Result<&'a Job, ApiError> {
        let id = self.target.job;
        self.archived.as_deref().or_else(|| state.job(id)).ok_or_else(|| missing(state, id))
    }
}

impl Service {
    /// Finds the job, task or index with the name `text`, in memory or on disk. First waits until
    /// this member knows everything that was acknowledged.
    ///
    /// # Errors
    /// The name is invalid or does not exist, or there is no leader.
    pub(crate) async fn find(&self, text: &str) -> Result<Found, ApiError> {
        self.find_named(text.parse()?).await
    }

    /// As [`Service::find`] for a parsed name. The attempt in it has no effect.
    ///
    /// # Errors
    /// The name does not exist, or there is no leader.
    pub(crate) async fn find_named(&self, name: TargetName) -> Result<Found, ApiError> {
        self.forward.catch_up().await?;
        let id = JobId(name.job);
        // Memory comes first, because a job can be archived at any time, and never returns.
        let in_memory = self.forward.read(|state| {
            let job = state.job(id)?;
            Some(check_job(state, id, &job.spec.queue).and_then(|()| find_in(job, name.clone())))
        });
        if let Some(target) = in_memory {
            return Ok(Found { target: target?, archived: None });
        }
        match self.archived(id).await? {
            Some(job) => {
                self.forward.read(|state| check_job(state, id, &job.spec.queue))?;
                Ok(Found { target: find_in(&job, name)?, archived: Some(job) })
            }
            None => Err(self.forward.read(|state| missing(state, id))),
        }
    }

    /// Reads a job from disk. `None` if it is not archived.
    ///
    /// # Errors
    /// The disk cannot be read, or there is no leader.
    pub(crate) async fn archived(&self, id: JobId) -> Result<Option<Arc<Job>>, ApiError> {
        if !self.forward.read(|state| state.archived().contains_key(&id)) {
            return Ok(None);
        }
        // The rows are written shortly after the state has changed.
        self.forward.catch_up().await?;
        let history = self.history.clone();
        let read = on_thread(move || history.archived(id));
        Ok(read.await??.map(Arc::new))
    }

    /// Whether attempts of a forgotten job are still in the history, so that their output may be in
    /// the object store.
    pub(crate) async fn has_history(&self, id: JobId) -> Result<bool, ApiError> {
        let history = self.history.clone();
        let read = on_thread(move || {
            let mut any = false;
            history.visit(id, None, None, &mut |_| {
                any = true;
                false
            })?;
            Ok::<_, std::io::Error>(any)
        });
        Ok(read.await??)
    }
}

/// The error for a job that is neither in memory nor archived. The namespace of a forgotten job is unknown.
pub(crate) fn missing(state: &State, id: JobId) -> ApiError {
    let is_forgotten = (1..=state.last_job().0).contains(&id.0) && call::sees_all();
    if is_forgotten { ApiError::Forgotten(id.0) } else { ApiError::NoJob(id.0) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Request};
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::{Stamp, Tick};
    use muster_state::Entry;

    #[test]
    fn forgotten_job_is_told_from_one_that_never_existed() {
        let (_, checked) =
            load(b"tasks: {a: {run: x}}", Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let request = |id: &str| Request { id: id.to_owned(), user: "ann".to_owned() };
        let commands = [
            Command::Submit {
                request: request("r1"),
                spec: SpecBytes::encode(&checked.spec),
                parts: 0,
                forecast_micro_usd: None,
            },
            Command::Cancel {
                request: request("r2"),
                target: Target { job: JobId(1), task: None, index: None },
            },
            Command::Retire { before: Tick(1) },
        ];
        let mut state = State::new();
        for (index, command) in (1..).zip(&commands) {
            state.apply(Entry { index, stamp: Stamp::default(), command });
        }
        assert!(missing(&state, JobId(1)).to_string().starts_with("job 1 ended and was deleted"));
        assert_eq!(missing(&state, JobId(2)).to_string(), "no job 2");
        assert_eq!(missing(&state, JobId(0)).to_string(), "no job 0");
    }
}
