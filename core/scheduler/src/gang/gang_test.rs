//! Tests of gang placement: comparison with an exhaustive search on small clusters.

use super::candidate::Candidate;
use super::topology::seats;
use muster_model::ids::WorkerId;
use muster_model::jobs::gang::Gang;
use muster_model::jobs::retry::mix;
use std::collections::BTreeSet;

/// A deterministic generator of pseudo-random numbers.
pub(super) struct Rolls(pub u64);

impl Rolls {
    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(1);
        mix(self.0) % limit
    }
}

/// Up to ten workers in racks and blocks; some have no label. The required label, if any, is the
/// block.
fn cluster(rolls: &mut Rolls) -> Vec<Candidate<'static>> {
    let count = rolls.below(10) + 1;
    let label = |prefix: &str, n: u64| if n == 0 { String::new() } else { format!("{prefix}{n}") };
    (1..=count)
        .map(|worker| {
            let block = rolls.below(4);
            let rack = if block == 0 { 0 } else { rolls.below(4) };
            Candidate {
                worker: WorkerId(worker),
                place: vec![label("b", block), label(&format!("b{block}r"), rack)],
                ..Candidate::default()
            }
        })
        .collect()
}

/// Number of domains that the members use for each label from this level on, the widest first. A worker without
/// the label is a domain of its own.
fn spread(set: &[usize], level: usize, candidates: &[Candidate<'_>]) -> Vec<usize> {
    let count = |depth: usize| {
        let places = set.iter().map(|at| &candidates[*at].place[level..=depth]);
        let (unknown, named): (Vec<_>, Vec<_>) = places.partition(|it| it[depth - level].is_empty());
        unknown.len() + named.into_iter().collect::<BTreeSet<_>>().len()
    };
    (level..candidates[0].place.len()).map(count).collect()
}

/// The maximum number of ranks that fit, and the minimum spread for that number, over all possible
/// sets.
fn exhaustive(gang: &Gang, candidates: &[Candidate<'_>]) -> Option<(usize, Vec<usize>)> {
    let level = usize::from(gang.require.is_some());
    let mut best: Option<(usize, Vec<usize>)> = None;
    for mask in 1_u32..1 << candidates.len() {
        let set: Vec<usize> = (0..candidates.len()).filter(|i| mask & (1 << i) != 0).collect();
        let blocks: BTreeSet<&String> = set.iter().map(|i| &candidates[*i].place[0]).collect();
        let holds = gang.require.is_none() || (blocks.len() == 1 && !blocks.iter().any(|b| b.is_empty()));
        if !gang.takes(set.len()) || !holds {
            continue;
        }
        let found = (set.len(), spread(&set, level, candidates));
        let better = best
            .as_ref()
            .is_none_or(|(size, least)| found.0 > *size || (found.0 == *size && found.1 < *least));
        if better {
            best = Some(found);
        }
    }
    best
}

#[test]
fn gang_placement_matches_the_exhaustive_search() {
    let mut rolls = Rolls(4);
    let (mut placed, mut refused) = (0, 0);
    for case in 0..800 {
        let candidates = cluster(&mut rolls);
        let min = rolls.below(6) as u32 + 1;
        let max = if rolls.below(2) == 0 { min } else { min + rolls.below(4) as u32 };
        let require = (rolls.below(2) == 0).then(|| "block".to_owned());
        let prefer = if require.is_some() { vec!["rack"] } else { vec!["rack", "block"] };
        let gang = Gang {
            min,
            max,
            require,
            prefer: prefer.into_iter().map(str::to_owned).collect(),
            ..Gang::default()
        };
        let found = seats(&gang, &candidates);
        let expected = exhaustive(&gang, &candidates);
        let level = usize::from(gang.require.is_some());
        let got = found.as_ref().map(|workers| {
            let set: Vec<usize> = workers.iter().map(|w| w.0 as usize - 1).collect();
            let distinct: BTreeSet<&usize> = set.iter().collect();
            assert_eq!(distinct.len(), set.len(), "case {case}: {workers:?}");
            (set.len(), spread(&set, level, &candidates))
        });
        let placed_now = got.is_some();
        assert_eq!(got, expected, "case {case}: {gang:?} {candidates:?} {found:?}");
        placed += u32::from(placed_now);
        refused += u32::from(!placed_now);
    }
    assert!(placed > 150 && refused > 150, "{placed} placed, {refused} refused");
}

#[test]
fn gang_ranks_follow_the_topology() {
    let at = |worker, place: [&str; 2]| Candidate {
        worker: WorkerId(worker),
        place: place.map(str::to_owned).to_vec(),
        ..Candidate::default()
    };
    let candidates = [
        at(1, ["b2", "r3"]),
        at(2, ["b1", "r1"]),
        at(3, ["b1", "r2"]),
        at(4, ["b1", "r1"]),
        at(5, ["b2", "r3"]),
        at(6, ["b1", "r2"]),
        at(7, ["b1", "r2"]),
    ];
    let gang =
        |size| Gang { min: size, max: size, prefer: vec!["rack".into(), "block".into()], ..Gang::default() };
    let ranks =
        |size| seats(&gang(size), &candidates).map(|all| all.into_iter().map(|w| w.0).collect::<Vec<_>>());
    assert_eq!(ranks(2), Some(vec![1, 5]), "of the two racks of two, the one in the smaller block");
    assert_eq!(ranks(3), Some(vec![3, 6, 7]));
    assert_eq!(ranks(4), Some(vec![2, 3, 6, 7]), "three in one rack, the fourth beside them in the block");
    assert_eq!(ranks(8), None);
}
