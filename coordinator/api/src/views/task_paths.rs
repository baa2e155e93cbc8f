//! The note about an attempt that has other paths than the one before it.

use super::convert::attempt_name;
use muster_model::ids::TaskNo;
use muster_state::{History, Job, State};
use std::collections::BTreeMap;

/// The note about the last such attempt of a task, among those that run and the `ended` ones.
pub(super) fn note<'a>(
    state: &State,
    job: &Job,
    no: TaskNo,
    ended: impl Iterator<Item = &'a History>,
) -> Option<String> {
    let ended =
        ended.filter(|it| it.started.is_some()).map(|it| ((it.at.index, it.number), it.paths.clone()));
    let live = state.live_of_task(job.id, no).filter(|it| it.number > 1 && it.started.is_some());
    let live = live.map(|it| ((it.at.index, it.number), state.task_paths(it)));
    let all: BTreeMap<(u32, u32), Vec<String>> = ended.chain(live).collect();
    let mut pairs = all.iter().rev().skip(1).zip(all.iter().rev());
    pairs.find_map(|((&(index, first), before), (&(later_index, second), after))| {
        let change = change(before, after).filter(|_| index == later_index)?;
        let name = attempt_name(&job.spec, job.id, no, index, second);
        Some(format!(
            "{name} has other paths than attempt {first}, so absolute paths that the program has stored are \
             wrong: {change}"
        ))
    })
}

/// How the paths of the first rank that has other ones differ. One entry stands for all ranks.
fn change(before: &[String], after: &[String]) -> Option<String> {
    (0..before.len().max(after.len())).find_map(|rank| {
        let old = before.get(rank).or(before.first().filter(|_| before.len() == 1))?;
        let new = after.get(rank).or(after.first().filter(|_| after.len() == 1))?;
        if old.is_empty() || new.is_empty() {
            return Some(
                "a worker gives each attempt its own; upgrade and drain it, or read the warning at its start"
                    .to_owned(),
            );
        }
        (old != new).then(|| {
            format!(
                "its directories are in {new}, not in {old}; give the workers the same `worker.data_dir` and \
                 isolation, or use a sandbox or a container"
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_paths_are_compared_for_each_rank() {
        for (before, after, expected) in [
            (vec!["/a"], vec!["/a"], None),
            (vec![], vec!["/a"], None),
            (vec!["/a", "/b"], vec!["/a", "/b", "/c"], None),
            (vec!["/a"], vec!["/a", "/b"], Some("its directories are in /b, not in /a")),
            (vec!["/a", "/b"], vec!["/b", "/a"], Some("its directories are in /b, not in /a")),
            (vec![""], vec![""], Some("a worker gives each attempt its own")),
        ] {
            let texts = |all: &[&str]| all.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
            let found = change(&texts(&before), &texts(&after));
            assert_eq!(
                found.as_deref().and_then(|it| it.split(';').next()),
                expected,
                "{before:?} {after:?}"
            );
        }
    }
}
