//! Which GPU model each task gets. The aim is the highest sum of speeds, each as a part of the best speed
//! of its task. Fast models therefore go to the tasks that gain the most.

use muster_model::jobs::job_spec::TaskCommon;
use muster_model::queues::queue_order::stated_speeds;
use muster_model::workers::resources::model_matches;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The value of the best model of a task.
const BEST: i64 = 10_000;
/// What a move has to gain for each running task that it stops: 2 %.
const STAYS: i64 = 200;
/// Maximum number of exchanges among equal tasks in a cycle.
const EXCHANGES_MAX: usize = 64;

/// What each model of the cluster is worth to a task.
#[derive(Debug, Clone)]
pub(super) struct Values {
    /// Up to [`BEST`]. 0 for models that the task does not accept.
    pub by_model: Arc<[i64]>,
    /// Whether the task states speeds. Otherwise it is placed as in other queues, and never moved.
    pub is_stated: bool,
}

impl Values {
    /// A model without a stated speed counts as the slowest stated one.
    pub fn new(common: &TaskCommon, models: &[String]) -> Self {
        let stated: Vec<(&str, u64)> = stated_speeds(common).collect();
        let slowest = stated.iter().map(|(_, speed)| *speed).min().unwrap_or(1);
        let speed = |model: &String| {
            let Some(request) = &common.resources.gpus else { return 0 };
            if !request.model.is_empty() && !request.model.iter().any(|wanted| model_matches(wanted, model)) {
                return 0;
            }
            // `A100-80GB` says more than `A100`.
            let matching = stated.iter().filter(|(wanted, _)| model_matches(wanted, model));
            matching.max_by_key(|(wanted, _)| wanted.len()).map_or(slowest, |(_, speed)| *speed).max(1)
        };
        let speeds: Vec<u128> = models.iter().map(|model| u128::from(speed(model))).collect();
        let best = speeds.iter().copied().max().unwrap_or(0).max(1);
        let by_model = speeds.iter().map(|speed| (speed * BEST as u128).div_ceil(best) as i64).collect();
        // A task with a deadline chooses its worker by other rules.
        Self { by_model, is_stated: !stated.is_empty() && common.deadline.is_none() }
    }
}

/// A task that gets GPUs.
pub(super) struct Want<'a> {
    pub priority: u8,
    /// Thousandths of GPUs.
    pub size: u64,
    pub values: &'a Values,
    /// The model that it runs on.
    pub model: Option<usize>,
    /// Whether it may get another model than the first one that it has or finds.
    pub may_change: bool,
}

impl Want<'_> {
    fn value(&self, model: usize) -> Option<i64> {
        let value = self.values.by_model[model];
        (value > 0).then_some(value + if self.model == Some(model) { STAYS } else { 0 })
    }
}

/// The model of each task. `wants` are in their order, and `free` has the thousandths of GPUs of each model
/// that all of them can use.
pub(super) fn assign(wants: &[Want<'_>], mut free: Vec<u64>) -> Vec<Option<usize>> {
    // 1. Running tasks stay, and the others take the best model that is left.
    let mut targets: Vec<Option<usize>> = wants.iter().map(|want| want.model).collect();
    for want in wants {
        if let Some(model) = want.model {
            free[model] = free[model].saturating_sub(want.size);
        }
    }
    for (want, target) in wants.iter().zip(&mut targets).filter(|(want, _)| want.model.is_none()) {
        let left = (0..free.len()).filter(|model| free[*model] >= want.size);
        let best = left.filter_map(|model| Some((want.value(model)?, Reverse(model)))).max();
        if let Some((_, Reverse(model))) = best {
            free[model] -= want.size;
            *target = Some(model);
        }
    }
    // 2. Tasks of the same priority and size exchange models with each other, or with free GPUs.
    let mut groups: BTreeMap<(Reverse<u8>, u64), Vec<usize>> = BTreeMap::new();
    for (number, want) in wants.iter().enumerate().filter(|(_, want)| want.may_change) {
        groups.entry((Reverse(want.priority), want.size)).or_default().push(number);
    }
    for ((_, size), group) in groups {
        for _ in 0..EXCHANGES_MAX {
            let Some(moves) = best_exchange(wants, &group, &targets, &free, size) else { break };
            let moves = moves.into_iter().filter_map(|(number, from, to)| Some((number?, from, to)));
            let moves: Vec<(usize, usize, usize)> = moves.collect();
            moves.iter().for_each(|(_, from, _)| free[*from] += size);
            for (number, _, to) in moves {
                free[to] -= size;
                targets[number] = Some(to);
            }
        }
    }
    targets
}

/// A task, or `None` for free GPUs, and the models from which and to which it goes.
type Move = (Option<usize>, usize, usize);

/// The exchange between two models that gains the most. `None` if none gains anything.
fn best_exchange(
    wants: &[Want<'_>],
    group: &[usize],
    targets: &[Option<usize>],
    free: &[u64],
    size: u64,
) -> Option<[Move; 2]> {
    let count = free.len();
    // The highest gain from each model to each other one, and its task.
    let mut gains: Vec<Option<(i64, Option<usize>)>> =
        (0..count * count).map(|pair| (free[pair / count] >= size).then_some((0, None))).collect();
    for number in group {
        let (want, Some(from)) = (&wants[*number], targets[*number]) else { continue };
        let Some(before) = want.value(from) else { continue };
        for to in 0..count {
            let gain = want.value(to).map(|after| (after - before, Some(*number)));
            let best = &mut gains[from * count + to];
            if gain.map(|(gain, _)| gain) > best.map(|(gain, _)| gain) {
                *best = gain;
            }
        }
    }
    let pairs = (0..count).flat_map(|one| (0..one).map(move |other| (one, other)));
    let exchanges = pairs.filter_map(|(one, other)| {
        let (there, back) = (gains[one * count + other]?, gains[other * count + one]?);
        Some((there.0 + back.0, [(there.1, one, other), (back.1, other, one)]))
    });
    exchanges.filter(|(gain, _)| *gain > 0).max_by_key(|(gain, _)| *gain).map(|(_, moves)| moves)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The models of tasks of one GPU, each with its value of the slow model 0 and its current model.
    fn assigned(tasks: &[(i64, Option<usize>)], free: [u64; 2]) -> Vec<Option<usize>> {
        let values = |(slow, _): &(i64, _)| Values { by_model: [*slow, BEST].into(), is_stated: true };
        let values: Vec<Values> = tasks.iter().map(values).collect();
        let wants = tasks.iter().zip(&values);
        let wants: Vec<Want<'_>> = wants
            .map(|((_, model), values)| Want {
                priority: 50,
                size: 1,
                values,
                model: *model,
                may_change: true,
            })
            .collect();
        assign(&wants, free.to_vec())
    }

    #[test]
    fn slice_models_go_to_the_tasks_that_gain_the_most() {
        let (slow, fast) = (Some(0), Some(1));
        assert_eq!(assigned(&[(9_000, None), (2_000, None)], [1, 1]), [slow, fast]);
        assert_eq!(assigned(&[(9_000, fast), (2_000, slow)], [1, 1]), [slow, fast]);
        assert_eq!(assigned(&[(9_000, slow), (2_000, slow)], [2, 1]), [slow, fast]);
        assert_eq!(assigned(&[(0, fast), (2_000, None)], [1, 1]), [fast, slow], "the first needs its model");
    }

    #[test]
    fn slice_models_stay_for_a_small_gain() {
        let (slow, fast) = (Some(0), Some(1));
        assert_eq!(assigned(&[(5_300, fast), (5_000, slow)], [1, 1]), [fast, slow]);
        assert_eq!(assigned(&[(9_900, slow)], [1, 1]), [slow]);
    }
}
