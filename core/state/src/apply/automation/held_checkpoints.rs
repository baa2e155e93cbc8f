//! A stored job holds the checkpoints that it names with a step, until it is replaced or deleted. The hold is a
//! mark on the checkpoint, as a pin is. A step that is saved only later gets it with its commit.

use crate::State;
use crate::apply::Apply;
use muster_model::automation::definition::DefinitionId;
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin};
use muster_model::training::checkpoint_name::{CheckpointName, jobs_named_in, steps_named_in};
use muster_model::training::lineage::{Quality, named};
use std::collections::BTreeSet;

/// A checkpoint, and the index that lists it.
type Listed = (IndexRef, ObjectOrigin);

impl State {
    /// The checkpoint of this index that a name in a stored job means.
    fn meant_at(&self, id: &DefinitionId, name: &CheckpointName, at: IndexRef) -> Option<Listed> {
        let job = self.job(JobId(name.job)).filter(|job| job.id == at.job)?;
        let task = job.spec.task(at.task)?;
        let index = task.array().and_then(|array| array.index(at.index));
        let is_meant = name.task.as_ref().is_none_or(|wanted| **wanted == *task.name)
            && name.index.is_none_or(|wanted| Some(wanted) == index);
        // Its runs cannot read the checkpoints of another namespace, or those in a shared folder.
        let is_readable = self.namespace_of_id(job.id) == Some(id.namespace.as_str())
            && !job.spec.saves_in_shared_folder(job.common(at.task));
        if !is_meant || !is_readable {
            return None;
        }
        let found = named(self.checkpoints(at), name.step?, name.pick)?;
        (found.quality() > Quality::OnlyLogs).then(|| (at, ObjectOrigin::of(found)))
    }

    /// The same for all indices.
    fn meant(&self, id: &DefinitionId, name: &CheckpointName) -> Vec<Listed> {
        let of_step = self.checkpoints_of(JobId(name.job), None).filter(|(_, it)| Some(it.step) == name.step);
        of_step.filter_map(|(at, _)| self.meant_at(id, name, at)).collect()
    }

    /// The names in a stored job for which it holds no checkpoint.
    #[must_use]
    pub fn unheld_checkpoints(&self, id: &DefinitionId) -> Vec<&CheckpointName> {
        let names = self.definitions.heads.get(id).into_iter().flat_map(|head| &head.automation.checkpoints);
        names.filter(|name| self.meant(id, name).is_empty()).collect()
    }

    /// The jobs whose results stored jobs name, each with the namespace in which that name counts. No prune deletes
    /// their results.
    #[must_use]
    pub fn named_by_stored_jobs(&self) -> BTreeSet<(JobId, String)> {
        let mut all = BTreeSet::new();
        for (id, head) in self.definitions.heads() {
            let version = self.definitions.version(id, head.version);
            let written = version.map_or_else(Vec::new, |version| jobs_named_in(&version.file));
            let rendered = head.automation.checkpoints.iter().map(|name| JobId(name.job));
            all.extend(rendered.chain(written).map(|job| (job, id.namespace.clone())));
        }
        all
    }

    /// The steps that stored jobs name of jobs that have left memory. The namespace of a removed job is unknown, so
    /// each name of it counts.
    #[must_use]
    pub fn named_steps_of_past_jobs(&self) -> BTreeSet<(JobId, u64)> {
        let mut all = BTreeSet::new();
        for (id, head) in self.definitions.heads() {
            for name in &head.automation.checkpoints {
                let job = JobId(name.job);
                let has_left = job <= self.last_job() && self.job(job).is_none();
                if has_left && self.namespace_of_id(job).is_none_or(|own| own == id.namespace) {
                    all.extend(name.step.map(|step| (job, step)));
                }
            }
        }
        all
    }

    /// The names of the stored jobs that name a checkpoint of a job that has left memory. `past` has its rows.
    #[must_use]
    pub fn stored_jobs_naming(&self, past: &Self, at: IndexRef, checkpoint: &Checkpoint) -> Vec<String> {
        let listed = Some((at, ObjectOrigin::of(checkpoint)));
        let mut all = Vec::new();
        for (id, head) in self.definitions.heads() {
            let mut names =
                head.automation.checkpoints.iter().filter(|name| name.step == Some(checkpoint.step));
            if names.any(|name| past.meant_at(id, name, at) == listed) {
                all.push(id.name.clone());
            }
        }
        all
    }

    /// The stored jobs that hold this checkpoint.
    fn holders_mut(&mut self, (at, which): Listed) -> &mut Vec<DefinitionId> {
        let mut kept = self.checkpoints.get_mut(&at).into_iter().flatten();
        &mut kept.rfind(|it| ObjectOrigin::of(it) == which).expect("it was found before").stored_jobs
    }

    fn hold_for(&mut self, id: &DefinitionId, checkpoint: Listed) {
        let holders = self.holders_mut(checkpoint);
        if !holders.contains(id) {
            holders.push(id.clone());
        }
    }
}

impl Apply<'_> {
    /// Lets a stored job hold what its newest version names, and nothing else. `rendered`: the names of its
    /// templates. `before`: the names that it had.
    pub(super) fn renew_holds(
        &mut self,
        id: &DefinitionId,
        rendered: &[CheckpointName],
        before: &[CheckpointName],
    ) {
        if !self.state.rules().results_are_kept() {
            return;
        }
        // 1. Record the names. A deleted job has none.
        let all = &self.state.definitions;
        let version = all.heads.get(id).and_then(|head| all.version(id, head.version));
        let written = version.map_or_else(Vec::new, |version| steps_named_in(&version.file));
        let mut names: Vec<CheckpointName> = Vec::new();
        for name in written.iter().chain(rendered) {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        let wanted: BTreeSet<Listed> = names.iter().flat_map(|name| self.state.meant(id, name)).collect();
        if let Some(head) = self.state.definitions.heads.get_mut(id) {
            head.automation.checkpoints = names;
        }
        // 2. Hold the new ones first, because the rotation follows a release.
        wanted.iter().for_each(|checkpoint| self.state.hold_for(id, *checkpoint));
        let listed = before.iter().flat_map(|name| self.state.checkpoints_of(JobId(name.job), None));
        let held = listed.filter(|(_, it)| it.stored_jobs.contains(id));
        let held: BTreeSet<Listed> = held.map(|(at, it)| (at, ObjectOrigin::of(it))).collect();
        let mut indices = BTreeSet::new();
        for released in held.difference(&wanted) {
            self.state.holders_mut(*released).retain(|holder| holder != id);
            indices.insert(released.0);
        }
        indices.into_iter().for_each(|at| self.rotate_released(at));
    }

    /// Gives a new checkpoint to the stored jobs that name its step.
    pub(crate) fn hold_new_step(&mut self, at: IndexRef, step: u64) {
        let mut found = Vec::new();
        for (id, head) in self.state.definitions.heads() {
            let names = head.automation.checkpoints.iter().filter(|name| name.step == Some(step));
            found.extend(names.filter_map(|name| Some((id.clone(), self.state.meant_at(id, name, at)?))));
        }
        for (id, checkpoint) in found {
            self.state.hold_for(&id, checkpoint);
        }
    }

    /// Gives the stored jobs of an earlier version their holds.
    pub(crate) fn hold_for_stored_jobs(&mut self) {
        for id in self.state.definitions.heads.keys().cloned().collect::<Vec<_>>() {
            self.renew_holds(&id, &[], &[]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, at};
    use crate::training::test_training::Training;
    use muster_model::automation::definition::{Automation, DefinitionChange, Owner};
    use muster_model::command::Command;
    use muster_model::compat::version::{BASELINE, CURRENT};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::time::Tick;

    fn id(namespace: &str, name: &str) -> DefinitionId {
        DefinitionId { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    fn change(training: &mut Training, id: DefinitionId, change: DefinitionChange) {
        let request = training.test.request();
        training.test.apply(Command::ChangeDefinition { request, id, change: Box::new(change) });
    }

    /// A job that starts from `start`, and whose templates give `rendered`.
    fn put(start: &str, rendered: &[&str]) -> DefinitionChange {
        let checkpoints = rendered.iter().map(|name| CheckpointName::parse(name).expect("a name")).collect();
        DefinitionChange::Put {
            file: format!(r#"{{"from_checkpoint": "{start}"}}"#),
            workdir: None,
            owner: Owner::default(),
            automation: Automation { checkpoints, ..Automation::default() },
            backfill: Vec::new(),
            commit: None,
        }
    }

    #[test]
    fn stored_job_holds_its_checkpoints_and_their_job_until_it_is_replaced_or_deleted() {
        let mut training = Training::keeping_one();
        training.save(1..=1);
        change(&mut training, id("default", "a"), put("1@1", &["1@3"]));
        change(&mut training, id("default", "b"), put("1@1", &[]));
        let unheld = training.test.state.unheld_checkpoints(&id("default", "a"));
        assert_eq!(unheld.iter().map(|name| name.step).collect::<Vec<_>>(), [Some(3)]);
        training.amend(1);
        training.save(2..=5);
        training.test.end(training.token, at(1, 0, 0), Outcome::Exit(0));
        training.test.tick += 1;
        training.test.retire(Tick(training.test.tick));
        assert_eq!(training.kept(), [1, 3, 5]);
        assert_eq!(training.test.state.checkpoints(at(1, 0, 0))[0].id().revision, 0);

        change(&mut training, id("default", "b"), DefinitionChange::Delete);
        assert_eq!(training.kept(), [1, 3, 5]);
        change(&mut training, id("default", "a"), put("1@3", &[]));
        assert_eq!(training.kept(), [3, 5]);
        assert!(training.test.state.holds_checkpoints_of(JobId(1)));
        change(&mut training, id("default", "a"), DefinitionChange::Delete);
        assert_eq!(training.kept(), [5]);
        assert!(!training.test.state.holds_checkpoints_of(JobId(1)));
        assert_eq!(training.test.state.unswept_checkpoints(), [at(1, 0, 0)]);
    }

    #[test]
    fn stored_job_names_the_jobs_of_its_start_its_inputs_and_its_templates() {
        let mut training = Training::keeping_one();
        let inputs = r#"{"a": "3.fit.model", "b": {"from": "checkpoint://4.fit@best"}, "c": "models/x@5"}"#;
        let mut stored = put("", &["6@1"]);
        if let DefinitionChange::Put { file, .. } = &mut stored {
            *file = format!(r#"{{"from_checkpoint": "2", "tasks": {{"t": {{"inputs": {inputs}}}}}}}"#);
        }
        change(&mut training, id("vision", "a"), stored);
        let expected = [2, 3, 4, 6].map(|job| (JobId(job), "vision".to_owned()));
        assert_eq!(training.test.state.named_by_stored_jobs(), expected.into());
    }

    #[test]
    fn older_checkpoints_of_a_removed_job_are_free_unless_a_stored_job_names_a_step() {
        let mut training = Training::keeping_one();
        training.save(1..=1);
        let is_free = |training: &Training| {
            [1, 2].map(|job| training.test.state.frees_older_checkpoints_of(JobId(job), "default"))
        };
        training.test.end(training.token, at(1, 0, 0), Outcome::Exit(0));
        training.test.apply(training.test.state.all_records_written());
        assert_eq!(is_free(&training), [false, false], "one is in memory, and the other is unknown");
        training.test.tick += 1;
        training.test.retire(Tick(training.test.tick));
        change(&mut training, id("other", "a"), put("1@1", &[]));
        assert_eq!(is_free(&training), [true, false]);
        change(&mut training, id("default", "a"), put("1@1", &[]));
        assert_eq!(is_free(&training), [false, false]);
    }

    #[test]
    fn stored_job_holds_only_what_its_runs_would_read() {
        let job = TestJob::new().task(&[]).array(1, None).keep(1);
        let task = Training::start(&job).test.state.job(JobId(1)).expect("a job").spec.tasks[0].name.clone();
        for (namespace, name, holds) in [
            ("default", "1.TASK[0]#1@1", true),
            ("default", "1.TASK[1]@1", false),
            ("default", "1.TASK#2@1", false),
            ("default", "1.other@1", false),
            ("default", "2@1", false),
            ("default", "1", false),
            ("other", "1@1", false),
        ] {
            let mut training = Training::start(&job);
            change(&mut training, id(namespace, "a"), put(&name.replace("TASK", &task), &[]));
            training.save(1..=2);
            assert_eq!(training.kept().contains(&1), holds, "{namespace} {name}");
        }
    }

    #[test]
    fn stored_job_from_before_the_upgrade_holds_from_its_end_on() {
        let mut training = Training::keeping_one();
        training.test.state.set_version(BASELINE);
        training.save(1..=1);
        change(&mut training, id("default", "a"), put("1@1", &[]));
        assert!(!training.test.state.holds_checkpoints_of(JobId(1)));
        training.test.apply(Command::SetVersion { version: CURRENT });
        training.save(2..=3);
        assert_eq!(training.kept(), [1, 3]);
    }
}
