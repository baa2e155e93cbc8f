//! Cached tasks. In some runs, most jobs repeat an earlier one, with another environment in a few tasks. Such
//! a run has no more jobs than others, and fewer attempts.

use crate::options::Options;
use crate::rng::Rng;
use muster_model::jobs::job_spec::JobSpec;

/// The variable in which repeated tasks differ.
pub(crate) const VARIANT: &str = "VARIANT";

/// The users who submit the same job again and again.
pub(crate) struct Repeaters {
    /// `None` in a run without cached tasks.
    rng: Option<Rng>,
    first: Option<JobSpec>,
}

impl Repeaters {
    pub(crate) fn new(options: &Options) -> Self {
        Self { rng: options.cached.then(|| Rng::new(options.seed, "repeaters")), first: None }
    }

    /// The job to submit instead of `job`.
    pub(crate) fn repeat(&mut self, job: JobSpec) -> JobSpec {
        let Some(rng) = &mut self.rng else { return job };
        let first = self.first.get_or_insert_with(|| job.clone());
        if rng.chance(200) {
            return job;
        }
        let mut job = JobSpec { commons: first.commons.clone(), tasks: first.tasks.clone(), ..job };
        for common in &mut job.commons {
            common.env.insert(VARIANT.to_owned(), rng.pick(&["a", "a", "a", "b"]).to_owned());
            if rng.chance(900) {
                (common.reuse.is_cached, common.reuse.refreshes) = (true, rng.chance(100));
            }
        }
        job
    }
}
