//! The order of tasks within a queue, and what a task states for it. Out of scope: the time slices
//! themselves (`muster_scheduler`).

use crate::jobs::job_spec::TaskCommon;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// Default length of a time slice, ms.
pub const SLICE_MS: u64 = 360_000;
/// The shortest and the longest time slice, ms: a second and a week.
pub const SLICES_MS: std::ops::RangeInclusive<u64> = 1_000..=7 * 24 * 3_600_000;

/// The order of tasks with the same priority in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum QueueOrder {
    /// Older jobs first, without time slices.
    Age,
    /// Time slices: tasks that have had the least GPU time first.
    LeastAttained,
    /// Time slices: tasks with little expected time left first.
    LeastRemaining,
}

impl QueueOrder {
    /// The name in `muster queue set`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The order with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Age, Self::LeastAttained, Self::LeastRemaining].into_iter().find(|order| order.name() == name)
    }
}

/// The GPU models that the task names, and its speed on each in thousandths.
pub fn stated_speeds(common: &TaskCommon) -> impl Iterator<Item = (&str, u64)> {
    common.process.gpu_speeds.iter().map(|(model, speed)| (model.as_str(), *speed))
}

/// The run time that the task states, ms.
#[must_use]
pub fn stated_run_ms(common: &TaskCommon) -> Option<u64> {
    let of_deadline = common.deadline.as_ref().map(|deadline| deadline.work_ms);
    of_deadline.or(common.process.expected_ms)
}
