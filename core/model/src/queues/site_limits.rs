//! The limits that a site sets for the jobs of a queue: run times and rules. A queue can only tighten those of
//! the queues above it. Out of scope: the evaluation of a rule (`muster_expr::rule`).

use super::queue::{ALL_QUEUES, QueueFault, QueueSpec};
use super::specs::Specs;
use crate::ids::TaskNo;
use crate::jobs::job_spec::{JobSpec, StopSpec, TaskCommon, TaskSpec};
use crate::values::duration::Millis;
use muster_format::Stored;

/// How far a grace period may reach beyond the longest time by default, ms. An hour is enough for a large save.
/// Without a bound, a task could ignore its signal and run on.
pub const OVERTIME_MS: u64 = 3_600_000;
/// The shortest default and maximum, ms. Slurm's commands show seconds.
const TIME_MIN_MS: u64 = 1_000;
/// Maximum length of the message of a rule, in characters.
const MESSAGE_MAX: usize = 1_000;

/// What a job has to satisfy.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct Requirement {
    /// CEL over `job`, `tasks` and `groups`.
    pub expression: String,
    /// Stored, because `apply` parses no expression.
    pub reads_images: bool,
}

/// A rule that holds in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueRule {
    pub requirement: Requirement,
    pub message: Option<String>,
}

/// The run times that hold in a queue, for each attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TimeLimits {
    /// For tasks without a `timeout`. It is set if `max_ms` is, and not longer.
    pub default_ms: Option<u64>,
    pub max_ms: Option<u64>,
    /// How far a grace period may reach beyond `max_ms`. `None` for [`OVERTIME_MS`].
    pub max_grace_ms: Option<u64>,
}

/// Whether a queue cuts a grace that is too long for it, instead of refusing the job. Most tasks have the default
/// grace without asking for it. A longer one is what a save needs, so only its user can shorten it.
fn has_plain_grace(common: &TaskCommon) -> bool {
    common.stop.grace_ms <= StopSpec::default().grace_ms
}

/// Whether time limits count for the task. They do not for services and plain approvals.
fn is_timed(job: &JobSpec, task: &TaskSpec) -> bool {
    job.replica.is_none() && job.common(task).deploy.is_none() && !task.is_only_a_gate()
}

/// Gives each timed task the limit that `new` returns for it, if any. Returns whether a task got one.
fn set_timeouts(job: &mut JobSpec, new: impl Fn(&TaskCommon) -> Option<u64>) -> bool {
    let of_task = |task: &TaskSpec| new(job.common(task)).filter(|_| is_timed(job, task));
    let limits: Vec<Option<u64>> = job.tasks.iter().map(of_task).collect();
    if limits.iter().all(Option::is_none) {
        return false;
    }
    job.edit_tasks(
        |no| limits[no.0 as usize],
        |ms, common| {
            common.timeout_ms = Some(*ms);
            common.process.has_no_end = false;
        },
    );
    true
}

impl TimeLimits {
    /// The limits for these settings. As in Slurm, the maximum stands in for a missing default.
    #[must_use]
    pub fn new(default_ms: Option<u64>, max_ms: Option<u64>) -> Self {
        Self { default_ms: default_ms.into_iter().chain(max_ms).min(), max_ms, max_grace_ms: None }
    }

    /// The longest time from the start of an attempt to the end of its grace.
    fn longest_ms(self) -> Option<u64> {
        self.max_ms.map(|ms| ms.saturating_add(self.max_grace_ms.unwrap_or(OVERTIME_MS)))
    }

    /// The grace that the queue leaves to a task, if it cuts it. An extended task and a service keep theirs.
    #[must_use]
    pub fn cut_grace_ms(self, common: &TaskCommon) -> Option<u64> {
        let timeout_ms =
            common.timeout_ms.filter(|ms| Some(*ms) <= self.max_ms && common.deploy.is_none())?;
        let left_ms = self.longest_ms()? - timeout_ms;
        (has_plain_grace(common) && left_ms < common.stop.grace_ms).then_some(left_ms)
    }

    /// Gives each task the result of [`Self::cut_grace_ms`], in place of the cut for an earlier queue or limit.
    pub fn cut_graces(self, job: &mut JobSpec) {
        for common in &mut job.commons {
            if let Some(ms) = common.uncut_grace_ms.take() {
                common.stop.grace_ms = ms.into();
            }
            if let Some(ms) = self.cut_grace_ms(common) {
                common.uncut_grace_ms = u16::try_from(common.stop.grace_ms).ok();
                common.stop.grace_ms = ms;
            }
        }
    }

    /// Gives a limit to the tasks that have asked for none.
    pub fn fill(self, job: &mut JobSpec) {
        if self.default_ms.is_none() {
            return;
        }
        set_timeouts(job, |common| match common.timeout_ms {
            None => self.default_ms.filter(|_| !common.process.has_no_end),
            // This limit only repeats `total_timeout`, which may span many attempts.
            Some(ms) if Some(ms) == common.total_timeout_ms => self.max_ms.filter(|max| *max < ms),
            Some(_) => None,
        });
    }

    /// Lowers the limits above the maximum to it. Returns whether there was one.
    pub fn shorten(self, job: &mut JobSpec) -> bool {
        let Some(max_ms) = self.max_ms else { return false };
        set_timeouts(job, |common| {
            (common.process.has_no_end || common.timeout_ms > Some(max_ms)).then_some(max_ms)
        })
    }

    /// The first task that could run for longer than the maximum, among those that `is_checked` selects.
    #[must_use]
    pub fn fault(
        self,
        job: &JobSpec,
        is_checked: impl Fn(TaskNo, &TaskCommon) -> bool,
    ) -> Option<QueueFault> {
        let max_ms = self.max_ms?;
        (0..).map(TaskNo).zip(&job.tasks).find_map(|(no, task)| {
            let common = job.common(task);
            let is_long = common.timeout_ms.is_none_or(|ms| ms > max_ms);
            let has_long_grace = !has_plain_grace(common) && common.longest_ms() > self.longest_ms();
            if !((is_long || has_long_grace) && is_timed(job, task) && is_checked(no, common)) {
                return None;
            }
            let queue = job.queue.clone();
            let task = task.name.to_string();
            Some(if is_long {
                QueueFault::TooLong { queue, task, timeout_ms: common.timeout_ms, max_ms }
            } else {
                QueueFault::LongGrace {
                    queue,
                    task,
                    grace_ms: common.stop.grace_ms,
                    max_ms,
                    max_grace_ms: self.max_grace_ms,
                }
            })
        })
    }
}

impl Specs {
    /// The settings of a queue, of those above it, and of all queues.
    fn levels<'a>(&'a self, queue: &str) -> impl Iterator<Item = &'a QueueSpec> + use<'a> {
        self.above(queue).map(|(_, spec)| spec).chain(self.get(ALL_QUEUES).map(|spec| &**spec))
    }

    /// The nearest default, and the shortest maximum and grace.
    #[must_use]
    pub fn time_limits(&self, queue: &str) -> TimeLimits {
        let max_ms = self.levels(queue).filter_map(|spec| spec.max_time_ms).min();
        let max_grace_ms = self.levels(queue).filter_map(|spec| spec.max_grace_ms).min();
        TimeLimits { max_grace_ms, ..TimeLimits::new(self.inherited(queue, |spec| spec.time_ms), max_ms) }
    }

    /// All rules that a job in the queue has to satisfy, the queue's own first.
    #[must_use]
    pub fn job_rules(&self, queue: &str) -> Vec<QueueRule> {
        let rule = |spec: &QueueSpec| {
            Some(QueueRule { requirement: spec.require.clone()?, message: spec.require_message.clone() })
        };
        self.levels(queue).filter_map(rule).collect()
    }

    /// Whether the steps of the job must keep to the image that a rule has seen.
    #[must_use]
    pub fn fixes_images(&self, job: &JobSpec) -> bool {
        job.compat_slurm
            && self.levels(&job.queue).filter_map(|spec| spec.require.as_ref()).any(|it| it.reads_images)
    }

    /// Tells the tasks the result of [`Self::fixes_images`].
    pub fn fix_images(&self, job: &mut JobSpec) {
        let is_fixed = self.fixes_images(job);
        job.commons.iter_mut().for_each(|common| common.process.has_fixed_image = is_fixed);
    }
}

impl QueueSpec {
    /// Why its times or its rule are invalid.
    pub(super) fn site_fault(&self) -> Option<String> {
        if let Some(ms) = self.time_ms.into_iter().chain(self.max_time_ms).find(|ms| *ms < TIME_MIN_MS) {
            return Some(format!("the time is {}; give at least 1s, or `none` for no limit", Millis(ms)));
        }
        if let Some((ms, max_ms)) = self.time_ms.zip(self.max_time_ms).filter(|(ms, max_ms)| ms > max_ms) {
            return Some(format!(
                "the default time of {} is longer than the maximum of {}; change --time or --max-time",
                Millis(ms),
                Millis(max_ms)
            ));
        }
        let message = self.require_message.as_deref()?;
        if self.require.is_none() {
            return Some("the queue has no rule of its own for this message; add --require".to_owned());
        }
        let is_bad = message.trim().is_empty()
            || message.chars().count() > MESSAGE_MAX
            || message.contains(char::is_control);
        is_bad.then(|| format!("invalid --require-message: write one line of 1 to {MESSAGE_MAX} characters"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::queue::QueueSetting::{
        self, MaxGrace, MaxTime, Parent, Require, RequireMessage, Time,
    };
    use std::sync::Arc;

    fn require(expression: &str) -> QueueSetting {
        Require(Some(Requirement { expression: expression.to_owned(), reads_images: false }))
    }

    #[test]
    fn site_limits_of_a_child_are_never_looser() {
        let mut specs = Specs::default();
        for (name, settings) in [
            (ALL_QUEUES, vec![MaxTime(Some(9_000)), MaxGrace(Some(500)), require("a")]),
            ("lab", vec![Time(Some(2_000)), MaxTime(Some(5_000))]),
            ("plain", vec![Parent("lab".into()), MaxGrace(Some(900))]),
            ("loose", vec![Parent("lab".into()), Time(Some(7_000)), MaxTime(Some(8_000)), require("b")]),
        ] {
            specs.put(name.to_owned(), Some(Arc::new(QueueSpec::of(&settings))));
        }
        for (queue, default_ms, max_ms) in
            [("new", 9_000, 9_000), ("plain", 2_000, 5_000), ("loose", 5_000, 5_000)]
        {
            let expected =
                TimeLimits { default_ms: Some(default_ms), max_ms: Some(max_ms), max_grace_ms: Some(500) };
            assert_eq!(specs.time_limits(queue), expected, "{queue}");
        }
        let rules = specs.job_rules("loose").into_iter().map(|rule| rule.requirement.expression);
        assert_eq!(rules.collect::<Vec<_>>(), ["b", "a"]);
    }

    #[test]
    fn site_limits_are_checked_and_restored() {
        let message = |text: &str| RequireMessage(Some(text.to_owned()));
        let all = [Time(Some(1_000)), MaxTime(Some(1_000)), MaxGrace(Some(0)), require("a"), message("why")];
        let mut spec = QueueSpec::of(&all);
        assert_eq!(spec.fault("lab"), None);
        assert_eq!(spec.settings(), all);
        spec.set(&require("b"));
        assert_eq!(spec.require_message, None, "the message was that of another rule");
        for bad in [
            vec![MaxTime(Some(0))],
            vec![Time(Some(2_000)), MaxTime(Some(1_000))],
            vec![message("why")],
            vec![require("a"), message("a\nb")],
        ] {
            assert!(QueueSpec::of(&bad).fault("lab").is_some(), "{bad:?}");
        }
    }
}
