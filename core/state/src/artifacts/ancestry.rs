//! Whether an output of an earlier job is made of a result whose loss has ended as NaN. The search follows the inputs
//! inside a job, and the pinned outputs of other jobs that still exist. It asks its caller for what is on disk.

use crate::{History, Job, PastJob, State};
use muster_model::artifacts::artifact_name::ArtifactName;
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::InputSpec;
use muster_model::training::guard::Divergence;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of steps from an output back to a producer.
const DEPTH_MAX: u32 = 100;
/// Maximum number of indices that are read for one output.
const INDICES_MAX: u32 = 1_000;

/// A task or index whose loss has ended as NaN or infinite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diverged {
    /// As in `16.train` or `16.sweep[5]`.
    pub task: String,
    pub loss: Divergence,
}

/// What the search needs from disk to continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    ArchivedJob(JobId),
    LastAttempt(IndexRef),
}

type Verdict = Result<Option<Diverged>, Wanted>;

/// The search for the inputs of one submission.
#[derive(Default)]
pub struct Ancestry {
    namespace: String,
    archived: BTreeMap<JobId, Option<Arc<PastJob>>>,
    attempts: BTreeMap<IndexRef, Option<History>>,
    verdicts: BTreeMap<IndexRef, Option<Diverged>>,
    /// The number of indices that were read for the current output.
    indices_read: u32,
}

impl Ancestry {
    #[must_use]
    pub fn new(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..Self::default() }
    }

    /// The diverged result that a pinned input is, or is made of. `None` if `reference` is no output of a job.
    ///
    /// # Errors
    /// What the caller must add before it asks again.
    pub fn find_diverged(&mut self, state: &State, reference: &str) -> Result<Option<Diverged>, Wanted> {
        let found = self.judge_reference(state, reference, 0)?;
        self.indices_read = 0;
        Ok(found)
    }

    pub fn add_job(&mut self, id: JobId, job: Option<Arc<PastJob>>) {
        self.archived.insert(id, job);
    }

    pub fn add_attempt(&mut self, at: IndexRef, last: Option<History>) {
        self.attempts.insert(at, last);
        self.indices_read += 1;
    }

    fn judge_reference(&mut self, state: &State, reference: &str, depth: u32) -> Verdict {
        let Ok(ArtifactName::Output { job, task, index, .. }) = ArtifactName::parse(reference) else {
            return Ok(None);
        };
        let id = JobId(job);
        let archived = match state.job(id) {
            Some(_) => None,
            None if self.is_beyond_limits(depth) => self.archived.get(&id).cloned().flatten(),
            None => self.archived.get(&id).ok_or(Wanted::ArchivedJob(id))?.clone(),
        };
        let job = archived.as_deref().map(PastJob::job).or_else(|| state.job(id));
        let Some(job) = job.filter(|job| state.namespace_of_job(job) == self.namespace) else {
            return Ok(None);
        };
        let Some(no) = job.spec.find(&task) else { return Ok(None) };
        let array = job.spec.tasks[no.0 as usize].array();
        let Some(position) = array.map_or(Some(0), |array| array.position(index?)) else { return Ok(None) };
        self.judge_index(state, job, IndexRef { job: id, task: no, index: position }, depth)
    }

    fn is_beyond_limits(&self, depth: u32) -> bool {
        depth > DEPTH_MAX || self.indices_read >= INDICES_MAX
    }

    fn judge_index(&mut self, state: &State, job: &Job, at: IndexRef, depth: u32) -> Verdict {
        if let Some(known) = self.verdicts.get(&at) {
            return Ok(known.clone());
        }
        if self.is_beyond_limits(depth) && !self.attempts.contains_key(&at) {
            return Ok(None);
        }
        let last = self.attempts.get(&at).ok_or(Wanted::LastAttempt(at))?;
        let found = match job.final_divergence(at.task, at.index, last.as_ref()) {
            Some(loss) => Some(Diverged { task: name_of(job, at), loss }),
            None => self.judge_inputs(state, job, at, depth + 1)?,
        };
        self.verdicts.insert(at, found.clone());
        Ok(found)
    }

    fn judge_inputs(&mut self, state: &State, job: &Job, at: IndexRef, depth: u32) -> Verdict {
        for input in job.spec.tasks[at.task.0 as usize].inputs() {
            let mut first = None;
            for index in positions_read(job, at, input) {
                let producer = IndexRef { task: input.task, index, ..at };
                // The reader of a sweep can pick, so one good result is enough.
                let found = self.judge_index(state, job, producer, depth)?;
                if found.is_none() {
                    first = None;
                    break;
                }
                first = first.or(found);
            }
            if first.is_some() {
                return Ok(first);
            }
        }
        for input in job.common(at.task).pinned_inputs() {
            if let Some(found) = self.judge_reference(state, &input.reference, depth)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

/// The positions of the producer whose results the index `at` has got through an input.
fn positions_read(job: &Job, at: IndexRef, input: &InputSpec) -> impl Iterator<Item = u32> + use<> {
    let indices = &job.task(input.task).indices;
    let only = |position: Option<u32>| -> Vec<(u32, u32)> {
        let position = position.filter(|i| indices.state(*i) == Some(IndexState::Succeeded));
        position.map(|i| (i, i)).into_iter().collect()
    };
    let ranges = if input.is_best {
        only(job.best_of(input))
    } else if let Some(index) = job.own_share(at.task, at.index, input).and_then(|share| share.index) {
        only(job.spec.tasks[input.task.0 as usize].array().and_then(|array| array.position(index)))
    } else {
        indices.ranges(IndexState::Succeeded)
    };
    ranges.into_iter().flat_map(|(first, last)| first..=last)
}

fn name_of(job: &Job, at: IndexRef) -> String {
    let task = &job.spec.tasks[at.task.0 as usize];
    match task.array().and_then(|array| array.index(at.index)) {
        Some(index) => format!("{}.{}[{index}]", at.job, task.name),
        None => format!("{}.{}", at.job, task.name),
    }
}
