//! Applies the time limits of a queue to a job that enters it or changes. This happens here and not in the
//! member that takes the call, so that two updates cannot pass each other. Burn-ins and replicas do not come
//! this way. Out of scope: rules, which that member evaluates.

use crate::apply::Apply;
use crate::jobs::job::Job;
use crate::queues::default_times::{fill_times, refill_times};
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::job_change::JobUpdate;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::reply::Rejection;
use std::sync::Arc;

impl Apply<'_> {
    /// A new job as its queue takes it.
    pub(crate) fn limited_job(&self, mut spec: JobSpec) -> Result<JobSpec, Rejection> {
        let specs = self.state.queues.specs();
        let limits = specs.time_limits(&spec.queue);
        if !self.state.rules().saves_get_their_time() {
            // A member of the last release drops this field.
            spec.commons.iter_mut().for_each(|common| common.stop.has_stated_grace = false);
        }
        fill_times(limits, &mut spec);
        limits.cut_graces(&mut spec);
        specs.fix_images(&mut spec);
        limits.fault(&spec, |_, _| true).map_or(Ok(spec), |fault| Err(Rejection::Queue(fault)))
    }

    /// The job after an update of `tasks`, which are in order, as its queue takes it.
    pub(crate) fn limited_update(
        &self,
        job: &Job,
        update: &JobUpdate,
        tasks: &[TaskNo],
    ) -> Result<JobSpec, Rejection> {
        let mut spec = update.applied_to(&job.spec, tasks);
        let specs = self.state.queues.specs();
        let limits = specs.time_limits(&spec.queue);
        let moves = spec.queue != job.spec.queue;
        if moves {
            specs.fix_images(&mut spec);
        }
        match update.timeout_ms {
            None if moves => refill_times(limits, &mut spec),
            None => return Ok(spec),
            Some(_) => {}
        }
        limits.cut_graces(&mut spec);
        if update.may_extend && matches!(update.timeout_ms, Some(Some(_))) {
            return Ok(spec);
        }
        // A job that is above the maximum, as after an extension, can still give time back.
        let is_checked = |no: TaskNo, new: &TaskCommon| {
            let old_ms = job.common(no).timeout_ms.unwrap_or(u64::MAX);
            tasks.binary_search(&no).is_ok() && (moves || new.timeout_ms.is_none_or(|ms| ms > old_ms))
        };
        limits.fault(&spec, is_checked).map_or(Ok(spec), |fault| Err(Rejection::Queue(fault)))
    }

    /// Binds the steps of a job that runs again to its image, because the rule may be newer than the job.
    pub(crate) fn fix_images(&mut self, id: JobId) {
        let specs = self.state.queues.specs();
        let old = &self.state.jobs[&id].spec;
        let is_fixed = specs.fixes_images(old);
        if old.commons.iter().any(|common| common.process.has_fixed_image != is_fixed) {
            let mut spec = JobSpec::clone(old);
            specs.fix_images(&mut spec);
            self.state.jobs.set_spec(id, Arc::new(spec));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState, whole};
    use muster_model::command::Command;
    use muster_model::jobs::job_change::JobChange;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::queues::queue::{QueueChange, QueueSetting};
    use muster_model::queues::site_limits::{OVERTIME_MS, Requirement};
    use muster_model::reply::Reply;

    fn set(test: &mut TestState, queue: &str, settings: Vec<QueueSetting>) {
        let change = Box::new(QueueChange::Set { queue: queue.to_owned(), settings });
        let request = test.request();
        test.apply(Command::ChangeQueue { request, change });
    }

    /// The queue `short` has a default of 2 s, a maximum of 5 s, and a rule for images.
    fn cluster() -> TestState {
        let mut test = TestState::new();
        let rule = Requirement { expression: "true".to_owned(), reads_images: true };
        let settings = vec![
            QueueSetting::Time(Some(2_000)),
            QueueSetting::MaxTime(Some(5_000)),
            QueueSetting::Require(Some(rule)),
        ];
        set(&mut test, "short", settings);
        test
    }

    /// The task of job 1 after the command. `None` if the queue refuses the command.
    fn task_after(test: &mut TestState, command: Command) -> Option<TaskCommon> {
        if let Reply::Rejected(rejection) = test.apply(command).reply {
            assert!(matches!(rejection, Rejection::Queue(_)), "{rejection}");
            return None;
        }
        Some(test.state.jobs[&JobId(1)].common(TaskNo(0)).clone())
    }

    fn submitted(job: TestJob, edit: fn(&mut JobSpec)) -> Option<TaskCommon> {
        submitted_to(cluster(), job, edit)
    }

    fn submitted_to(mut test: TestState, job: TestJob, edit: impl Fn(&mut JobSpec)) -> Option<TaskCommon> {
        let mut spec = job.queue("short").bytes().decode().expect("a job");
        edit(&mut spec);
        let spec = SpecBytes::encode(&spec);
        let request = test.request();
        task_after(&mut test, Command::Submit { request, spec, parts: 0, forecast_micro_usd: None })
    }

    fn task() -> TestJob {
        TestJob::new().task(&[])
    }

    #[test]
    fn site_limits_fill_and_bound_the_time_of_a_new_job() {
        for (job, expected) in [
            (task(), Some(2_000)),
            (task().timeout(5_000), Some(5_000)),
            (task().timeout(9_000).total_timeout(9_000), Some(5_000)),
            (task().timeout(5_001), None),
            (task().forever(), None),
        ] {
            assert_eq!(submitted(job, |_| ()).map(|it| it.timeout_ms), expected.map(Some));
        }
        assert_eq!(submitted(task(), |job| job.commons[0].stop.grace_ms = 2 * OVERTIME_MS), None);
    }

    #[test]
    fn site_limits_fix_the_image_of_a_script_for_slurm() {
        assert!(submitted(task(), |job| job.compat_slurm = true).expect("a job").process.has_fixed_image);
        assert!(!submitted(task(), |_| ()).expect("a job").process.has_fixed_image);
    }

    #[test]
    fn site_limits_hold_across_updates_and_moves() {
        let mut test = cluster();
        test.submit(&task());
        let to = |queue: &str| JobUpdate { queue: Some(queue.to_owned()), ..JobUpdate::default() };
        let time = |ms, may_extend| JobUpdate { timeout_ms: Some(ms), may_extend, ..JobUpdate::default() };
        for (update, expected) in [
            (to("short"), Some(2_000)),
            (time(Some(6_000), false), None),
            (time(None, true), None),
            (time(Some(9_000), true), Some(9_000)),
            (JobUpdate { priority: Some(1), ..JobUpdate::default() }, Some(9_000)),
            (time(Some(8_000), false), Some(8_000)),
            (time(Some(9_000), false), None),
            (to("default"), Some(8_000)),
            (to("short"), None),
        ] {
            let change = Box::new(JobChange::Update(update.clone()));
            let command = Command::ChangeJob { request: test.request(), target: whole(1), change };
            assert_eq!(
                task_after(&mut test, command).map(|it| it.timeout_ms),
                expected.map(Some),
                "{update:?}"
            );
        }
    }

    #[test]
    fn site_limits_cut_the_default_grace_and_refuse_a_longer_one() {
        for (timeout_ms, max_grace_ms, grace_ms, expected) in [
            (5_000, 2_000, 10_000, Some(2_000)),
            (1_000, 2_000, 10_000, Some(6_000)),
            (5_000, 60_000, 60_000, Some(60_000)),
            (5_000, 60_000, 60_001, None),
            (5_000, 2 * OVERTIME_MS, 2 * OVERTIME_MS, Some(2 * OVERTIME_MS)),
        ] {
            let mut test = cluster();
            set(&mut test, "short", vec![QueueSetting::MaxGrace(Some(max_grace_ms))]);
            let task =
                submitted_to(test, task().timeout(timeout_ms), |job| job.commons[0].stop.grace_ms = grace_ms);
            assert_eq!(task.map(|it| it.stop.grace_ms), expected, "{grace_ms} of {max_grace_ms}");
        }
    }

    #[test]
    fn site_limits_return_a_cut_grace_when_the_job_moves() {
        let mut test = cluster();
        set(&mut test, "short", vec![QueueSetting::MaxGrace(Some(2_000))]);
        let mut spec = task().timeout(5_000).queue("short").bytes().decode().expect("a job");
        spec.commons[0].stop.grace_ms = 10_000;
        let spec = SpecBytes::encode(&spec);
        let request = test.request();
        test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
        let graces = ["default", "short"].map(|queue| {
            let update = JobUpdate { queue: Some(queue.to_owned()), ..JobUpdate::default() };
            let change = Box::new(JobChange::Update(update));
            let command = Command::ChangeJob { request: test.request(), target: whole(1), change };
            task_after(&mut test, command).expect("a move").stop.grace_ms
        });
        assert_eq!(graces, [10_000, 2_000]);
    }

    #[test]
    fn site_limits_replace_a_default_time_when_the_job_moves() {
        for (job, expected) in
            [(task(), [Some(60_000), None, Some(2_000)]), (task().timeout(2_000), [Some(2_000); 3])]
        {
            let mut test = cluster();
            set(&mut test, "long", vec![QueueSetting::Time(Some(60_000))]);
            test.submit(&job.queue("short"));
            let limits = ["long", "default", "short"].map(|queue| {
                let update = JobUpdate { queue: Some(queue.to_owned()), ..JobUpdate::default() };
                let change = Box::new(JobChange::Update(update));
                let command = Command::ChangeJob { request: test.request(), target: whole(1), change };
                task_after(&mut test, command).expect("a move").timeout_ms
            });
            assert_eq!(limits, expected);
        }
    }
}
