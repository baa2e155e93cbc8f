//! The rank of each task in a queue with time slices. Lower ranks run first.

use muster_model::queues::queue_order::QueueOrder;

/// The time of this number of CPUs counts as that of a GPU, for tasks without GPUs.
const CPUS_PER_GPU: u64 = 16;
/// A task is long if it needs more than the time that all tasks need, divided by this number.
const LONG_PARTS: u128 = 3;

/// What the order knows about a task.
#[derive(Debug, Clone, Copy)]
pub(super) struct Standing {
    pub gpu_milli: u64,
    pub cpu_milli: u64,
    /// Its run time so far, ms.
    pub worked_ms: u64,
    /// The run time that it states, ms.
    pub expected_ms: Option<u64>,
}

impl Standing {
    fn attained(&self) -> u64 {
        let units = if self.gpu_milli > 0 { self.gpu_milli } else { self.cpu_milli / CPUS_PER_GPU };
        self.worked_ms.saturating_mul(units.max(1))
    }

    /// The time that it still needs, ms. Estimates are often too low, and any user can state a low one, so
    /// this is never less than the time that it has had.
    fn remaining_ms(&self) -> u64 {
        self.expected_ms.unwrap_or(0).saturating_sub(self.worked_ms).max(self.worked_ms)
    }
}

/// The ranks of `tasks`, followed by those of `fixed`. These are the other tasks of the queue, and `usable`
/// are the thousandths of GPUs beside theirs.
pub(super) fn ranks(
    order: QueueOrder,
    tasks: &[Standing],
    fixed: &[Standing],
    usable: u64,
) -> Vec<(bool, u64)> {
    if order != QueueOrder::LeastRemaining {
        return tasks.iter().chain(fixed).map(|task| (false, task.attained())).collect();
    }
    let gpus = u128::from(usable) + fixed.iter().map(|task| u128::from(task.gpu_milli)).sum::<u128>();
    let work = |task: &Standing| u128::from(task.remaining_ms()) * u128::from(task.gpu_milli);
    let all_ms = tasks.iter().chain(fixed).map(work).sum::<u128>().checked_div(gpus);
    // Short tasks come first, the shortest first. Of the long ones the longest is first, so that it does not
    // run alone at the end.
    let rank = |task: &Standing| {
        let ms = task.remaining_ms();
        let is_long = all_ms.is_some_and(|all_ms| u128::from(ms) * LONG_PARTS > all_ms);
        (is_long, if is_long { u64::MAX - ms } else { ms })
    };
    tasks.iter().chain(fixed).map(rank).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The positions of these tasks in their order on two GPUs: GPUs, worked and expected time.
    fn ordered(order: QueueOrder, tasks: &[(u64, u64, Option<u64>)]) -> Vec<usize> {
        let standing = |&(gpus, worked_ms, expected_ms): &(u64, u64, Option<u64>)| Standing {
            gpu_milli: gpus * 1_000,
            cpu_milli: 1_000,
            worked_ms,
            expected_ms,
        };
        let ranks = ranks(order, &tasks.iter().map(standing).collect::<Vec<_>>(), &[], 2_000);
        let mut positions: Vec<usize> = (0..tasks.len()).collect();
        positions.sort_by_key(|at| ranks[*at]);
        positions
    }

    #[test]
    fn slice_rank_counts_the_time_of_all_gpus() {
        let tasks = [(2, 40, None), (1, 60, Some(1)), (1, 0, Some(900))];
        assert_eq!(ordered(QueueOrder::LeastAttained, &tasks), [2, 1, 0]);
    }

    #[test]
    fn slice_rank_has_short_tasks_first_and_then_the_longest() {
        // The third task has outlived its estimate. All need 915 on two GPUs, so a long one needs over 305.
        let tasks = [(1, 0, Some(700)), (1, 0, Some(1_000)), (1, 100, Some(10)), (1, 10, Some(40))];
        assert_eq!(ordered(QueueOrder::LeastRemaining, &tasks), [3, 2, 1, 0]);
    }
}
