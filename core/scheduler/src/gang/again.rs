//! Selects the workers of a gang that has run before. Its workers stay at their ranks, because they have
//! the files of these ranks. Spares replace the others, then workers nearby, and culprits last.

use super::topology::{Candidate, seats};
use muster_model::ids::WorkerId;
use muster_model::jobs::gang::Gang;
use muster_model::training::seating::Seating;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The workers of the last attempt without its culprit.
fn staying(seating: &Seating) -> BTreeSet<WorkerId> {
    seating.workers.iter().copied().filter(|worker| Some(*worker) != seating.suspect()).collect()
}

/// What speaks against these workers: the newest culprit among the new ones, repeated failures
/// without a culprit, and how few stay.
pub(crate) fn cost(seating: &Seating, workers: &[WorkerId]) -> (usize, usize, Reverse<usize>) {
    let staying = staying(seating);
    let new = || workers.iter().filter(|worker| !staying.contains(worker));
    let blame = new().map(|worker| seating.blame(*worker)).max().unwrap_or(0);
    (blame, workers.iter().copied().map(seating.doubt()).sum(), Reverse(workers.len() - new().count()))
}

/// As [`seats`]. The gang fits whenever it would without its past.
pub(crate) fn seats_again(gang: &Gang, candidates: &[Candidate], seating: &Seating) -> Option<Vec<WorkerId>> {
    let without = |is_left: &dyn Fn(WorkerId) -> bool| {
        let left: Vec<Candidate> = candidates.iter().filter(|it| !is_left(it.worker)).cloned().collect();
        seats(gang, &left)
    };
    let any = seats(gang, candidates)?;
    let unsuspected = without(&|worker| Some(worker) == seating.suspect());
    // An elastic gang gives up a rank only for a worker that fails repeatedly.
    let size = unsuspected.as_ref().filter(|_| seating.repeats > 1).map_or(any.len(), Vec::len);
    let blameless = without(&|worker| seating.blame(worker) > 0);
    // A gang that moves as a whole may need another domain.
    let moves = !seating.tried.is_empty() && (gang.require.is_some() || !gang.prefer.is_empty());
    let doubt = seating.doubt();
    let untried = if moves { without(&|worker| doubt(worker) + seating.blame(worker) > 0) } else { None };
    let all = [untried, refilled(gang, candidates, seating, size), blameless, unsuspected, Some(any)];
    let best = all.into_iter().flatten().filter(|it| it.len() == size).min_by_key(|it| cost(seating, it))?;
    Some(at_old_ranks(&best, &seating.workers))
}

/// The workers that stay, and the best replacements. `None` if the topology matters more than the few that stay.
fn refilled(gang: &Gang, candidates: &[Candidate], seating: &Seating, size: usize) -> Option<Vec<WorkerId>> {
    let staying = staying(seating);
    let kept: Vec<&Candidate> = candidates.iter().filter(|it| staying.contains(&it.worker)).collect();
    if !gang.prefer.is_empty() && kept.len() * 2 < size {
        return None;
    }
    let mut all: Vec<&Candidate> = candidates.iter().collect();
    if gang.require.is_some() {
        let domain = kept.first()?.place.first().filter(|name| !name.is_empty())?;
        all.retain(|it| it.place.first() == Some(domain));
    }
    let domains: BTreeSet<&[String]> = kept.iter().copied().flat_map(domains_of).collect();
    let doubt = seating.doubt();
    all.sort_by_cached_key(|it| {
        let shared = domains_of(it).filter(|domain| domains.contains(*domain)).count();
        let id = it.worker;
        let (is_new, blame) = (!staying.contains(&id), seating.blame(id));
        (is_new && blame > 0, doubt(id), is_new, blame, !seating.spares.contains(&id), Reverse(shared))
    });
    Some(all.iter().take(size).map(|it| it.worker).collect())
}

/// The domains that contain the worker, widest first.
fn domains_of(candidate: &Candidate) -> impl Iterator<Item = &[String]> {
    (1..=candidate.place.len()).map(move |depth| &candidate.place[..depth])
}

fn at_old_ranks(chosen: &[WorkerId], old: &[WorkerId]) -> Vec<WorkerId> {
    let mut left: BTreeSet<WorkerId> = chosen.iter().copied().collect();
    let ranks: Vec<Option<WorkerId>> = (0..chosen.len()).map(|rank| left.take(old.get(rank)?)).collect();
    let mut new = chosen.iter().copied().filter(|worker| left.contains(worker));
    ranks.into_iter().filter_map(|worker| worker.or_else(|| new.next())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gang_replaces_its_culprit_within_the_required_domain() {
        let gang = Gang { min: 2, max: 2, require: Some("rack".into()), ..Gang::default() };
        let mut seating = Seating { workers: vec![WorkerId(1), WorkerId(2)], ..Seating::default() };
        seating.on_failure(Some(WorkerId(1)));
        for (racks, expected) in [("aab", [1, 2]), ("aabb", [3, 4]), ("aabba", [5, 2])] {
            let candidate =
                |(id, rack): (u64, char)| Candidate { worker: WorkerId(id), place: vec![rack.into()] };
            let all: Vec<Candidate> = (1..).zip(racks.chars()).map(candidate).collect();
            assert_eq!(seats_again(&gang, &all, &seating), Some(expected.map(WorkerId).to_vec()), "{racks}");
        }
    }

    #[test]
    fn gang_moves_after_repeated_failures_without_a_culprit() {
        let gang = Gang { min: 2, max: 2, ..Gang::default() };
        for (workers, expected) in
            [(2, [[1, 2]; 4]), (3, [[1, 2], [1, 3], [2, 3], [2, 3]]), (6, [[1, 2], [3, 4], [5, 6], [5, 6]])]
        {
            let all: Vec<Candidate> =
                (1..=workers).map(|id| Candidate { worker: WorkerId(id), place: Vec::new() }).collect();
            let mut seating = Seating { workers: vec![WorkerId(1), WorkerId(2)], ..Seating::default() };
            for (has_saved, next) in [true, false, false, true].into_iter().zip(expected) {
                seating.rotate(true, has_saved);
                seating.workers = seats_again(&gang, &all, &seating).expect("fits");
                assert_eq!(seating.workers, next.map(WorkerId), "{workers} workers");
            }
        }
    }
}
