//! Judges flaws. The first one fails a strict task; for another task, the job records them as warnings.

use crate::apply::Apply;
use crate::jobs::job::{Job, Phase};
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::artifact_name::publication;
use muster_model::artifacts::catalog::CollectionId;
use muster_model::artifacts::late::LastMetrics;
use muster_model::artifacts::undeclared::free_name;
use muster_model::command::Report;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::cause_kind::{BadOutput, CauseKind};
use muster_model::jobs::flaw::{ABANDONED_MAX, Flaw, JobFlaw, Remnant, WRITTEN_MAX, listed};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::TaskSpec;
use muster_model::training::guard::Course;
use muster_model::workers::worker::KeptJob;
use std::borrow::Cow;
use std::path::Path;

/// Maximum number of flaws in the row of a job. The history has those of each attempt.
const RECORDED_MAX: usize = 100;
/// Maximum number of indices of a task with the same flaw in it, so that an array displaces no other task.
const ALIKE_MAX: usize = 4;
/// Maximum number of jobs with kept files in the row of a worker.
const KEPT_JOBS_MAX: usize = 16;
/// The indices of an array change that row at most once in this time.
const KEPT_EVERY_MS: u64 = 60_000;

impl Apply<'_> {
    /// Keeps what a rank has left until its attempt ends. Returns its artifacts with their final names.
    pub(crate) fn gather<'r>(
        &mut self,
        report: &Report,
        artifacts: &'r [Artifact],
        remnants: &[Remnant],
    ) -> Cow<'r, [Artifact]> {
        let mut artifacts = Cow::Borrowed(artifacts);
        if artifacts.is_empty() && remnants.is_empty() {
            return artifacts;
        }
        let task = self.state.jobs.get(&report.at.job).and_then(|job| job.spec.task(report.at.task));
        let mut parts = Vec::new();
        if report.rank > 0 && self.state.rules().results_are_kept() {
            // The ranks that have run the steps of a batch script are stopped after its success.
            let has_succeeded =
                self.state.attempt(report.token).is_some_and(|it| it.failed == Some(Cause::Exit(0)));
            for part in artifacts.to_mut() {
                part.set_rank(report.rank);
                parts.push(if has_succeeded { part.clone().accepted() } else { part.clone() });
            }
        } else {
            for output in task.into_iter().flat_map(|task| task.outputs()).filter(|output| output.is_per_rank)
            {
                if let Some(part) = artifacts.to_mut().iter_mut().find(|part| *part.output() == *output.name)
                {
                    part.set_rank(report.rank);
                    parts.extend((report.rank > 0).then(|| part.clone()));
                }
            }
        }
        if let Some(attempt) = self.state.live.get_mut(&report.token) {
            attempt.remnants.extend_from_slice(remnants);
            for remnant in attempt.remnants.iter_mut().rev().take(remnants.len()) {
                if let Remnant::Failure(failure) = remnant {
                    (failure.rank, failure.reported) = (report.rank, self.stamp.tick);
                    failure.gave_cause = attempt.failed.is_none() && attempt.stop.is_none();
                }
            }
            attempt.artifacts.extend(parts);
        }
        self.note_last_divergence(report.token, remnants);
        self.note_last_resume(report.token, remnants);
        for remnant in remnants {
            if let Remnant::Kept(files) = remnant {
                self.note_kept(report, files.hours);
            } else if let Remnant::Pace(pace) = remnant {
                self.note_pace(report.token, **pace);
            } else if let Remnant::SaveScores(scores) = remnant {
                self.note_scores(report.token, scores);
            }
        }
        artifacts
    }

    /// Records the job in the row of the rank's worker, so that a scale-in can report the loss of its files.
    fn note_kept(&mut self, report: &Report, hours: u64) {
        let seat =
            self.state.attempt(report.token).and_then(|attempt| attempt.seats.get(report.rank as usize));
        let Some(worker) = seat.and_then(|seat| self.state.worker(seat.worker)) else { return };
        let (id, job, until) = (worker.id, report.at.job, self.stamp.tick.plus(hours.min(8_760) * 3_600_000));
        let is_known = worker.kept.iter().any(|old| old.job == job && until.since(old.until) < KEPT_EVERY_MS);
        if !is_known
            && self.state.fleet.pools.contains_key(&worker.spec.pool)
            && let Some(worker) = self.state.workers.get_mut(&id)
        {
            worker.kept.retain(|old| old.job != job);
            if worker.kept.len() >= KEPT_JOBS_MAX {
                worker.kept.remove(0);
            }
            worker.kept.push(KeptJob { job, until });
        }
    }

    /// The cause and the artifacts with which an attempt ends. Its flaws join its remnants.
    pub(crate) fn judge_end<'r>(
        &mut self,
        token: Token,
        cause: Cause,
        artifacts: &'r [Artifact],
    ) -> (Cause, Cow<'r, [Artifact]>) {
        if cause != Cause::GroupEnded {
            self.track_written(token, cause == Cause::Exit(0));
        } else if let Some(at) = self.state.attempt(token).map(|attempt| attempt.at) {
            // It stores no outputs, so they lack no files of earlier attempts.
            let is_void = |one: &JobFlaw| {
                one.task == at.task
                    && one.index == Some(at.index)
                    && matches!(one.flaw, Flaw::Abandoned { .. })
            };
            self.job_mut(at.job).facts_mut().flaws.retain(|one| !is_void(one));
        }
        let attempt = self.state.live.get(&token);
        let Some(attempt) = attempt.filter(|it| !(it.remnants.is_empty() && artifacts.is_empty())) else {
            return (cause, Cow::Borrowed(artifacts));
        };
        let (at, mut flaws, mut artifacts) = (attempt.at, Vec::new(), artifacts.to_vec());
        if attempt.seats.len() > 1 {
            // The order in which the ranks end must not change the cache key of a reader.
            artifacts.sort_by(|a, b| a.name.cmp(&b.name));
        }
        let keeps_results = self.state.rules().results_are_kept();
        let mut diverged = None;
        if cause == Cause::Exit(0) {
            let reported = attempt.remnants.iter().filter_map(|remnant| match remnant {
                Remnant::Flaw(flaw) => Some(flaw),
                _ => None,
            });
            diverged = self.divergence_cause(at, reported, &self.last_metrics(token));
            flaws = of_ranks(&attempt.remnants);
            super::guard::drop_unguarded(attempt, &mut flaws);
            let spec = self.state.jobs.get(&at.job).and_then(|job| job.common(at.task).checkpoint.as_deref());
            let needs_all =
                attempt.seats.len() > 1 && spec.is_some_and(|it| it.watch.is_some() && !it.is_single);
            if !needs_all || attempt.progress.step().is_some() {
                flaws.retain(|flaw| !matches!(flaw, Flaw::Uncommitted { .. }));
            }
            for flaw in &flaws {
                if let Flaw::OtherRank { output, .. } | Flaw::RankConflict { output, .. } = flaw
                    && let Some(artifact) = artifacts.iter_mut().find(|artifact| artifact.name == *output)
                {
                    artifact.lacks.get_or_insert_with(|| match flaw {
                        Flaw::RankConflict { files, .. } if keeps_results => {
                            format!("a common version of {files}; a folder has that of each rank in by-rank/")
                        }
                        _ => "the files of the ranks above 0".to_owned(),
                    });
                }
            }
            let task = self.state.jobs.get(&at.job).and_then(|job| job.spec.task(at.task));
            if keeps_results && let Some(task) = task {
                mark_abandoned(task, &flaws, &mut artifacts);
            }
            let is_named = |output: &str| {
                flaws.iter().any(|flaw| flaw.kind() == CauseKind::OutputDropped && flaw.subject() == output)
            };
            let mut more = self.incomplete(at, &artifacts, &flaws);
            more.retain(|flaw| !is_named(flaw.subject()));
            flaws.extend(more.into_iter().chain(self.unpublished(at, &artifacts)));
        }
        let failure = self.judge_flaws(at, &flaws).or(diverged);
        // A group needs to know whether its memory ran out before the success of `ends_with`.
        let is_timed = cause == Cause::Oom;
        if let Some(attempt) = self.state.live.get_mut(&token) {
            let has_failed = super::gang::may_be_of_victim(&cause) || (is_timed && attempt.seats.len() == 1);
            attempt.remnants.retain(|remnant| {
                matches!(remnant, Remnant::Kept(_) | Remnant::Disk(_) | Remnant::FailedLine(_))
                    || (has_failed && remnant.failure().is_some())
            });
            attempt.remnants.extend(flaws.into_iter().map(Remnant::Flaw));
        }
        match failure {
            Some(failure) => (failure, artifacts.into_iter().map(Artifact::rejected).collect()),
            None => (cause, Cow::Owned(artifacts)),
        }
    }

    /// Remembers the output files of an attempt from which another one will resume, unless they travel with its
    /// save. Those that the last attempt has not written again become its flaw.
    fn track_written(&mut self, token: Token, is_success: bool) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        if !is_success && attempt.progress.committed.is_none() {
            return;
        }
        let (at, has_resumed) = (attempt.at, attempt.progress.resumed.is_some());
        let come_back = self.state.carries_results(attempt, 0);
        let written = attempt.remnants.iter().find_map(|remnant| match remnant {
            Remnant::Written(files) => Some(files.clone()),
            _ => None,
        });
        let (written, mut files) = (written.unwrap_or_default(), Vec::new());
        let is_own = |one: &JobFlaw| {
            (one.task, one.index) == (at.task, Some(at.index)) && matches!(one.flaw, Flaw::Abandoned { .. })
        };
        let place = self.state.jobs.get(&at.job).and_then(|job| job.flaws.iter().position(is_own));
        let earlier = place.map(|place| self.job_mut(at.job).facts_mut().flaws.remove(place).flaw);
        // A full list may lack files that were written.
        if has_resumed
            && written.len() < WRITTEN_MAX
            && let Some(Flaw::Abandoned { files: earlier }) = earlier
        {
            files.extend(earlier.into_iter().filter(|file| !written.contains(file)));
        }
        if !is_success && !come_back {
            files.extend(written);
            files.truncate(ABANDONED_MAX);
        }
        if files.is_empty() {
            return;
        }
        if !is_success {
            self.job_mut(at.job).record_flaw(at.task, Some(at.index), Flaw::Abandoned { files });
        } else if let Some(attempt) = self.state.live.get_mut(&token) {
            attempt.remnants.push(Remnant::Flaw(Flaw::Abandoned { files }));
        }
    }

    /// Judges an earlier result that an index gets. Returns whether the index has failed. A result that a
    /// rerun keeps is not published again.
    pub(crate) fn fails_with_reused(
        &mut self,
        at: IndexRef,
        artifacts: &[Artifact],
        mut flaws: Vec<Flaw>,
        metrics: &LastMetrics,
        is_kept: bool,
    ) -> bool {
        let unpublished = if is_kept { Vec::new() } else { self.unpublished(at, artifacts) };
        let incomplete = self.incomplete(at, artifacts, &flaws);
        flaws.extend(incomplete.into_iter().chain(unpublished));
        let diverged = self.divergence_cause(at, flaws.iter(), metrics);
        let Some(cause) = self.judge_flaws(at, &flaws).or(diverged) else { return false };
        if !self.job_mut(at.job).tolerates(at.task, &cause) {
            self.note_failure(at.job, &cause);
        }
        let job = self.job_mut(at.job);
        job.set_index(at.task, at.index, IndexState::Failed);
        job.remember(at.task, at.index).cause = Some(cause);
        // No attempt has the cause.
        for flaw in flaws {
            job.record_flaw(at.task, Some(at.index), flaw);
        }
        true
    }

    /// Judges the inputs of a task that may run now. Returns whether its waiting indices have failed; the
    /// caller then closes the task.
    pub(crate) fn fails_without_input(&mut self, id: JobId, no: TaskNo) -> bool {
        let Some(job) = self.state.jobs.get(&id) else { return false };
        let mut lost = job.lost_inputs(no);
        lost.extend(self.state.incomplete_inputs(job.common(no)));
        if lost.is_empty() {
            return false;
        }
        let job = self.job_mut(id);
        for (flaw, _) in &lost {
            job.record_flaw(no, None, flaw.clone());
        }
        let waits = |state: IndexState| matches!(state, IndexState::Pending | IndexState::Held);
        let first = job.task(no).indices.runs().into_iter().find(|run| waits(run.2));
        let needed = lost.iter().find(|(_, is_optional)| !is_optional && job.common(no).process.is_strict);
        let (Some((first, ..)), Some((flaw, _))) = (first, needed) else { return false };
        let cause = Cause::Launch(flaw.kind().because(flaw.to_string()));
        job.remember(no, first).cause = Some(cause.clone());
        job.set_indices(no, IndexState::Failed, waits);
        let task = job.task_mut(no);
        (task.phase, task.reason) = (Phase::Waiting, Some(flaw.to_string().into()));
        self.note_failure(id, &cause);
        true
    }

    /// The failure of a strict task. For another one, the flaws are recorded.
    fn judge_flaws(&mut self, at: IndexRef, flaws: &[Flaw]) -> Option<Cause> {
        if flaws.is_empty() {
            return None;
        }
        let job = self.state.jobs.get_mut(at.job)?;
        let is_strict = job.common(at.task).process.is_strict;
        // Another attempt would resume from the same save, so this flaw comes before those that allow a retry.
        let lost = flaws.iter().find(|flaw| matches!(flaw, Flaw::ResultsLost { .. }));
        if let Some(first) = lost.or_else(|| flaws.iter().find(|flaw| is_strict && !flaw.only_warns())) {
            return Some(Cause::Contract(BadOutput::Flawed(Box::new(first.clone()))));
        }
        for flaw in flaws {
            job.record_by_course(at, flaw.clone());
        }
        None
    }

    /// The outputs that lack files for which the job has asked. It has not asked for undeclared ones, nor for changed
    /// files beyond the limit unless it passes their output on. Other `flaws` name those.
    fn incomplete(&self, at: IndexRef, artifacts: &[Artifact], flaws: &[Flaw]) -> Vec<Flaw> {
        let Some(job) = self.state.jobs.get(&at.job) else { return Vec::new() };
        let is_declared = |artifact: &Artifact| {
            !self.state.rules().results_are_kept()
                || job.spec.task(at.task).is_some_and(|task| task.declares(artifact))
        };
        let is_full = |name: &str| {
            flaws.iter().any(|flaw| matches!(flaw, Flaw::BeyondLimit { output, .. } if output == name))
        };
        let incomplete = artifacts.iter().filter_map(|artifact| {
            let lacks = artifact.lacks.clone()?;
            let is_spare = is_full(&artifact.name) && !job.passes_on(at.task, &artifact.name);
            (is_declared(artifact) && !is_spare)
                .then(|| Flaw::Incomplete { lacks, output: artifact.name.clone() })
        });
        incomplete.collect()
    }

    /// The outputs with `publish` that these artifacts would not publish now.
    fn unpublished(&self, at: IndexRef, artifacts: &[Artifact]) -> Vec<Flaw> {
        let Some(job) = self.state.jobs.get(&at.job) else { return Vec::new() };
        let Some(wanted) = job.common(at.task).artifacts.as_deref() else { return Vec::new() };
        let flaws = wanted.outputs.iter().filter_map(|output| {
            let artifact = artifacts.iter().find(|artifact| artifact.name == output.output)?;
            let (collection, alias) = publication(output.name(at.index)?).ok()?;
            let id = CollectionId::new(&wanted.namespace, collection);
            let output = output.output.clone();
            if let Some(why) = self.state.why_unpublished(job, &id, alias, artifact.manifest) {
                return Some(Flaw::Unpublished { output, why });
            }
            if self.state.rules().names_are_stable() {
                return None;
            }
            let number = self.state.later_choice(job.id, &id, alias?, artifact.manifest)?;
            Some(Flaw::Replaced { output, collection: id.name, alias: alias?.to_owned(), number })
        });
        flaws.collect()
    }
}

/// Marks the undeclared results of rank 0 as incomplete if an earlier attempt has written others.
fn mark_abandoned(task: &TaskSpec, flaws: &[Flaw], artifacts: &mut [Artifact]) {
    let Some(Flaw::Abandoned { files }) = flaws.iter().find(|it| matches!(it, Flaw::Abandoned { .. })) else {
        return;
    };
    let is_declared = |file: &str| task.outputs().iter().any(|it| Path::new(file).starts_with(&*it.path));
    let files = listed(files.iter().filter(|file| !is_declared(file.as_str())).cloned());
    let declared: Vec<&str> = task.outputs().iter().map(|it| &*it.name).collect();
    let name = free_name(&declared);
    if !files.is_empty()
        && let Some(artifact) = artifacts.iter_mut().find(|it| it.name == name)
    {
        artifact.lacks.get_or_insert_with(|| format!("{files} (written by an earlier attempt)"));
    }
}

fn course(flaw: &Flaw) -> Option<Course> {
    if let Flaw::NotFinite(found) = flaw { Some(found.course) } else { None }
}

/// Whether the text of one flaw may stand for the other. "It has recovered" must not stand for a lasting NaN.
fn is_equally_grave(one: &Flaw, other: &Flaw) -> bool {
    match (one, other) {
        (Flaw::StartedOver(one), Flaw::StartedOver(other)) => one.loses_work() == other.loses_work(),
        _ => one.is_like(other) && course(one) == course(other),
    }
}

/// The flaws that the ranks have reported, and the outputs in which a rank differs from rank 0. Each is there
/// once.
fn of_ranks(remnants: &[Remnant]) -> Vec<Flaw> {
    let mut flaws: Vec<Flaw> = Vec::new();
    for remnant in remnants {
        let flaw = match remnant {
            // Another rank may have a value, so `end_trial` decides.
            Remnant::Flaw(Flaw::Unscored { .. }) => continue,
            Remnant::Flaw(flaw) => flaw.clone(),
            Remnant::Content { output, .. } if super::rank_outputs::is_merged(remnants, output) => continue,
            Remnant::Content { output, rank, digest, files, is_in_workdir } => {
                let is_stored = |first: &Remnant| matches!(first, Remnant::Content { rank: 0, digest: stored, .. } if stored == digest);
                let is_taken = |first: &Remnant| matches!(first, Remnant::Content { rank: 0, output: name, is_in_workdir: true, .. } if name == output);
                if remnants.iter().any(is_stored) || (*is_in_workdir && !remnants.iter().any(is_taken)) {
                    continue;
                }
                Flaw::OtherRank { output: output.clone(), rank: *rank, files: files.clone() }
            }
            Remnant::Scores(_)
            | Remnant::Failure(_)
            | Remnant::LastMetrics(_)
            | Remnant::Resume(_)
            | Remnant::SaveScores(_)
            | Remnant::Pace(_)
            | Remnant::Disk(_)
            | Remnant::FailedLine(_)
            | Remnant::Merged(_)
            | Remnant::Rejected(_)
            | Remnant::Unwritten(_)
            | Remnant::Unsaved(_)
            | Remnant::Kept(_)
            | Remnant::Written(_) => continue,
        };
        if !flaws.iter().any(|known| known.is_like(&flaw)) {
            flaws.push(flaw);
        }
    }
    flaws
}

impl Job {
    /// Whether the job publishes this output of a task, or another task reads it.
    fn passes_on(&self, no: TaskNo, output: &str) -> bool {
        let mut published = self.common(no).artifacts.iter().flat_map(|all| &all.outputs);
        let mut inputs = self.spec.tasks.iter().flat_map(|task| task.inputs());
        published.any(|it| it.output == output) || inputs.any(|it| it.task == no && *it.output == *output)
    }

    /// Whether this flaw is new, and the row has room for it.
    pub(crate) fn takes_flaw(&self, task: TaskNo, index: Option<u32>, flaw: &Flaw) -> bool {
        // A file that is written again is no longer abandoned, but may be partial. So one cannot stand for the other.
        let is_partial = |flaw: &Flaw| matches!(flaw, Flaw::Partial { .. });
        let is_alike = |known: &Flaw| known.is_like(flaw) && is_partial(known) == is_partial(flaw);
        let alike = || self.flaws.iter().filter(|known| known.task == task && is_alike(&known.flaw));
        let is_new = alike().count() < ALIKE_MAX && alike().all(|known| known.index != index);
        // The result of a strict search depends on this one, so other warnings must not crowd it out.
        let is_decisive = matches!(flaw, Flaw::Unscored { .. }) && alike().next().is_none();
        is_new && (is_decisive || self.flaws.len() < RECORDED_MAX)
    }

    pub(crate) fn record_flaw(&mut self, task: TaskNo, index: Option<u32>, flaw: Flaw) {
        if self.takes_flaw(task, index, &flaw) {
            self.facts_mut().flaws.push(JobFlaw { task, index, flaw });
        }
    }

    /// As `record_flaw`, but metrics that have recovered do not crowd out one that has not.
    pub(crate) fn record_by_course(&mut self, at: IndexRef, flaw: Flaw) {
        if course(&flaw).is_none() {
            return self.record_flaw(at.task, Some(at.index), flaw);
        }
        let of_task = || self.flaws.iter().filter(|known| known.task == at.task);
        let is_known = of_task().any(|known| known.index == Some(at.index) && known.flaw.is_like(&flaw));
        let alike = of_task().filter(|known| is_equally_grave(&known.flaw, &flaw)).count();
        if !is_known && alike < ALIKE_MAX && self.flaws.len() < RECORDED_MAX {
            self.facts_mut().flaws.push(JobFlaw { task: at.task, index: Some(at.index), flaw });
        }
    }

    /// Forgets the flaws of an index that runs again. The inputs of its task are judged again too.
    pub(crate) fn forget_flaws(&mut self, no: TaskNo, i: u32) {
        let is_own = |known: &JobFlaw| known.task == no && known.index.is_none_or(|index| index == i);
        if self.flaws.iter().any(is_own) {
            self.facts_mut().flaws.retain(|known| !is_own(known));
        }
    }

    /// The recorded flaws, each once for its task, with whether other indices have it too.
    pub fn distinct_flaws(&self) -> impl Iterator<Item = (&JobFlaw, bool)> {
        let counts = move |one: &JobFlaw| {
            !matches!(one.flaw, Flaw::Abandoned { .. } | Flaw::Partial { .. })
                || one.index.and_then(|i| self.tasks().get(one.task.0 as usize)?.indices.state(i))
                    == Some(IndexState::Succeeded)
        };
        self.flaws.iter().enumerate().filter(move |(_, one)| counts(one)).filter_map(move |(n, one)| {
            let is_like = |other: &JobFlaw| {
                other.task == one.task && is_equally_grave(&other.flaw, &one.flaw) && counts(other)
            };
            let (earlier, later) = (&self.flaws[..n], &self.flaws[n + 1..]);
            (!earlier.iter().any(is_like)).then_some((one, later.iter().any(is_like)))
        })
    }

    /// The text of the event `succeeded`. It is stored, so all members have to write the same.
    pub(crate) fn success_text(&self) -> String {
        self.distinct_flaws().fold("succeeded".to_owned(), |text, (one, _)| {
            format!("{text}; warning: task {}: {}", self.spec.tasks[one.task.0 as usize].name, one.flaw)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState};
    use muster_model::artifacts::blob::BlobId;

    #[test]
    fn undeclared_output_lacks_the_files_of_an_earlier_attempt() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]));
        let task = &test.state.job(JobId(1)).expect("a job").spec.tasks[0];
        let mut artifacts = [Artifact {
            name: "output".into(),
            manifest: BlobId([1; 32]),
            size: 1,
            lacks: None,
            items: None,
        }];
        mark_abandoned(task, &[Flaw::Abandoned { files: vec!["a.csv".into()] }], &mut artifacts);
        assert_eq!(artifacts[0].lacks.as_deref(), Some("a.csv (written by an earlier attempt)"));
    }
}
