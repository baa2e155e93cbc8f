//! Whether the conditions in `after:` of a job hold, and when they have to be evaluated again.
//!
//! After each log entry, no waiting job could start or has a condition that can never hold. So an evaluation
//! too many changes nothing, and members need not agree on the contents of [`Waiters`].

use super::job::{Job, Phase};
use crate::store::State;
use muster_model::artifacts::cache_key::Digest;
use muster_model::artifacts::catalog::CatalogKey;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::after::{AfterWhen, Condition};
use muster_model::jobs::job::{IndexState, JobState};
use muster_model::row_key::Key;
use muster_model::time::Tick;
use std::collections::BTreeSet;

/// What a condition needs before it has to be evaluated again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wake {
    Job(JobId),
    /// A change of any index of the job.
    Index(JobId),
    /// A new version or alias in the collection whose ID has this digest.
    Collection(Digest),
    At(Tick),
}

/// The jobs that wait, by what they wait for. Derived, never stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waiters(BTreeSet<(Wake, JobId)>);

impl PartialEq for Waiters {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Waiters {}

impl Waiters {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, wake: Wake, waiter: JobId) {
        self.0.insert((wake, waiter));
    }

    pub fn remove(&mut self, wake: Wake, waiter: JobId) {
        self.0.remove(&(wake, waiter));
    }

    /// The job is evaluated at the end of the current entry, or of the next one.
    pub fn wake(&mut self, waiter: JobId) {
        self.add(Wake::At(Tick(0)), waiter);
    }

    /// Wakes the jobs that wait for one of these rows.
    pub fn changed<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        for key in keys {
            let wakes = match *key {
                Key::Job(id) => [Some(Wake::Job(id)), Some(Wake::Index(id))],
                Key::Task(id, _) | Key::Block(id, ..) => [Some(Wake::Index(id)), None],
                Key::Catalog(CatalogKey::Version(ref id, _) | CatalogKey::Alias(ref id, _)) => {
                    [Some(Wake::Collection(Digest::of(id))), None]
                }
                _ => continue,
            };
            for wake in wakes.into_iter().flatten() {
                let found: Vec<_> =
                    self.0.range((wake, JobId(0))..=(wake, JobId(u64::MAX))).copied().collect();
                for entry in found {
                    self.0.remove(&entry);
                    self.wake(entry.1);
                }
            }
        }
    }

    /// The first tick at which a job has to be evaluated.
    pub fn next(&self) -> Option<Tick> {
        match self.0.range((Wake::At(Tick(0)), JobId(0))..).next()? {
            (Wake::At(tick), _) => Some(*tick),
            _ => None,
        }
    }

    /// Removes the jobs that have to be evaluated now.
    pub fn take_due(&mut self, now: Tick) -> BTreeSet<JobId> {
        let range = (Wake::At(Tick(0)), JobId(0))..=(Wake::At(now), JobId(u64::MAX));
        let due: Vec<_> = self.0.range(range).copied().collect();
        due.into_iter().filter(|entry| self.0.remove(entry)).map(|(_, waiter)| waiter).collect()
    }
}

/// The state of a condition, or of all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Holds,
    /// With the reason for users.
    Waits(String),
    /// The conditions hold, but a worker has to read an input first.
    Unread(String),
    Never(String),
}

/// The tasks of a job that wait for its conditions: those without parents.
pub(crate) fn gated(job: &Job) -> impl Iterator<Item = TaskNo> {
    let tasks = (0..).map(TaskNo).zip(job.tasks().iter().zip(&job.spec.tasks));
    let tasks = tasks.take(if !job.spec.after.is_empty() { usize::MAX } else { 0 });
    tasks.filter(|(_, (run, task))| run.phase == Phase::Waiting && task.needs.is_empty()).map(|(no, _)| no)
}

impl Job {
    /// Whether the job waits for its conditions.
    #[must_use]
    pub fn waits_for_others(&self) -> bool {
        gated(self).next().is_some()
    }
}

impl State {
    /// What a job still waits for. `None` if its conditions hold.
    #[must_use]
    pub fn awaited(&self, job: &Job) -> Option<String> {
        match self.standing(job, &mut Vec::new()) {
            Standing::Waits(reason) | Standing::Unread(reason) => Some(reason),
            Standing::Holds | Standing::Never(_) => None,
        }
    }

    /// Evaluates all conditions. `wakes` gets everything that can change the result.
    pub(crate) fn standing(&self, job: &Job, wakes: &mut Vec<Wake>) -> Standing {
        let mut result = Standing::Holds;
        for group in &job.spec.after {
            let is_alone = group.len() == 1;
            let all: Vec<Standing> =
                group.iter().map(|one| self.condition(job, *one, is_alone, wakes)).collect();
            let waiting = all.iter().find(|one| matches!(one, Standing::Waits(_)));
            match (waiting, all.first()) {
                _ if all.contains(&Standing::Holds) => {}
                (Some(waits), _) if result == Standing::Holds => result = waits.clone(),
                (None, Some(never)) => return never.clone(),
                _ => {}
            }
        }
        if result == Standing::Holds
            && let Some((at, input)) = job.unread_inputs().first()
        {
            wakes.push(Wake::Index(job.id));
            return Standing::Unread(format!(
                "waits until a worker that can run {} has read {}, which the coordinator could not",
                job.spec.tasks[at.task.0 as usize].name, input.reference
            ));
        }
        result
    }

    fn condition(
        &self,
        waiter: &Job,
        condition: Condition,
        is_alone: bool,
        wakes: &mut Vec<Wake>,
    ) -> Standing {
        let submitted = waiter.submitted;
        let (due, reason) = match condition {
            Condition::Time(wall) => {
                let ms = u64::try_from(wall.saturating_sub(submitted.wall.0)).unwrap_or(0);
                (submitted.tick.plus(ms), "waits for its start time".to_owned())
            }
            Condition::Delay(ms) => (submitted.tick.plus(ms), "waits for its start time".to_owned()),
            Condition::Singleton => {
                let is_same =
                    |job: &&Job| job.open > 0 && job.user == waiter.user && job.spec.name == waiter.spec.name;
                let Some(earlier) = self.jobs_before(waiter.id).find(is_same) else { return Standing::Holds };
                wakes.push(Wake::Job(earlier.id));
                return Standing::Waits(format!("waits for singleton: job {} has the same name", earlier.id));
            }
            Condition::Job { job, index, when, delay_ms } => {
                let name = index.map_or_else(|| job.to_string(), |index| format!("{job}[{index}]"));
                let Some((start, end)) = self.progress_of(job, index, wakes) else {
                    // The job existed at the submission. If it had made this one fail, that would have happened.
                    return if is_alone {
                        Standing::Holds
                    } else {
                        Standing::Never(format!("job {name} is gone"))
                    };
                };
                let verb = match when {
                    AfterWhen::Started => "start",
                    AfterWhen::Succeeded => "succeed",
                    AfterWhen::Failed => "fail",
                    AfterWhen::Finished | AfterWhen::SameIndex => "end",
                };
                let reason = format!("waits for job {name} to {verb}");
                match (when, start, end) {
                    (AfterWhen::Started, Some(start), _) => {
                        (start.plus(delay_ms), format!("{reason}, plus its delay"))
                    }
                    (_, _, None) | (AfterWhen::Started, ..) => return Standing::Waits(reason),
                    (AfterWhen::Succeeded, _, Some(false)) | (AfterWhen::Failed, _, Some(true)) => {
                        return Standing::Never(format!("job {name} did not {verb}"));
                    }
                    _ => return Standing::Holds,
                }
            }
        };
        if due <= self.tick() {
            return Standing::Holds;
        }
        wakes.push(Wake::At(due));
        Standing::Waits(reason)
    }

    /// When a job started or ended without a start, and whether it or its index has succeeded. `None` if that
    /// is not known any more.
    fn progress_of(
        &self,
        id: JobId,
        index: Option<u32>,
        wakes: &mut Vec<Wake>,
    ) -> Option<(Option<Tick>, Option<bool>)> {
        let Some(job) = self.job(id) else {
            let old = self.archived().get(&id)?;
            wakes.push(Wake::Job(id));
            let has_succeeded = old.state == JobState::Succeeded;
            let start = old.started.unwrap_or(old.ended).tick;
            return (index.is_none() || has_succeeded).then_some((Some(start), Some(has_succeeded)));
        };
        wakes.push(if index.is_some() { Wake::Index(id) } else { Wake::Job(id) });
        let end = match index {
            None => (job.open == 0).then(|| job.state() == JobState::Succeeded),
            Some(index) => {
                let state = index_state(job, index)?;
                state.is_terminal().then_some(state == IndexState::Succeeded)
            }
        };
        Some((job.started.or(job.ended).map(|stamp| stamp.tick), end))
    }

    /// Whether the other jobs of `same_index` allow this index of a job to run.
    pub(crate) fn allows_index(&self, groups: &[Vec<Condition>], index: u32) -> bool {
        let allows = |condition: &Condition| match *condition {
            Condition::Job { job, when: AfterWhen::SameIndex, .. } => match self.job(job) {
                Some(job) => index_state(job, index).map_or_else(
                    || job.state() == JobState::Succeeded,
                    |state| state == IndexState::Succeeded,
                ),
                None => self.archived().get(&job).is_some_and(|old| old.state == JobState::Succeeded),
            },
            _ => true,
        };
        groups.iter().all(|group| group.iter().any(allows))
    }
}

/// The state of an index of the job's first task. `None` if there is no such index.
#[must_use]
pub fn index_state(job: &Job, index: u32) -> Option<IndexState> {
    job.tasks().first()?.indices.state(job.spec.tasks.first()?.array()?.position(index)?)
}
