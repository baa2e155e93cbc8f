//! Detects cycles in the DAG at submission. `dag` decides when tasks become ready.

/// A cycle as positions of its tasks, with the first one repeated at the end. `None` if there is no
/// cycle. `needs[i]` contains the tasks that task i waits for. The search is iterative, so a chain
/// of 100,000 tasks does not overflow the stack.
pub(crate) fn cycle(needs: &[Vec<u32>]) -> Option<Vec<u32>> {
    #[derive(Clone, Copy, PartialEq)]
    enum Mark {
        New,
        Open,
        Done,
    }
    let mut marks = vec![Mark::New; needs.len()];
    for start in 0..needs.len() {
        if marks[start] != Mark::New {
            continue;
        }
        // The current path: each task with the number of its needs that were already followed.
        let mut path: Vec<(usize, usize)> = vec![(start, 0)];
        marks[start] = Mark::Open;
        while let Some(&mut (at, ref mut followed)) = path.last_mut() {
            let Some(&next) = needs[at].get(*followed) else {
                marks[at] = Mark::Done;
                path.pop();
                continue;
            };
            *followed += 1;
            let next = next as usize;
            match marks[next] {
                Mark::Done => {}
                Mark::New => {
                    marks[next] = Mark::Open;
                    path.push((next, 0));
                }
                Mark::Open => {
                    let from = path.iter().position(|&(task, _)| task == next).unwrap_or(0);
                    let position = |task: usize| u32::try_from(task).unwrap_or(u32::MAX);
                    let mut cycle: Vec<u32> = path[from..].iter().map(|&(task, _)| position(task)).collect();
                    cycle.push(position(next));
                    return Some(cycle);
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cycle_is_found_with_its_tasks() {
        assert_eq!(cycle(&[vec![], vec![0], vec![0, 1]]), None);
        assert_eq!(cycle(&[vec![1], vec![2], vec![0]]), Some(vec![0, 1, 2, 0]));
        assert_eq!(cycle(&[vec![], vec![0, 3], vec![1], vec![2]]), Some(vec![1, 3, 2, 1]));
    }

    #[test]
    fn cycle_search_handles_a_chain_of_100_000_tasks() {
        let mut needs: Vec<Vec<u32>> =
            (0..100_000).map(|i| if i == 0 { vec![] } else { vec![i - 1] }).collect();
        assert_eq!(cycle(&needs), None);
        needs[0] = vec![99_999];
        assert_eq!(cycle(&needs).map(|c| c.len()), Some(100_001));
    }
}
