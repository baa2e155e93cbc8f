//! Selects the workers of a gang: all ranks at once or none, as close together as its topology
//! requests.
//!
//! Every candidate can take one rank, so a gang fits if enough candidates share its required label.
//! Among the sets that fit, the selection prefers:
//!
//! 1. as many ranks as allowed, for an elastic gang;
//! 2. the fewest domains of the preferred labels, widest label first, which also keeps narrower
//!    domains together;
//! 3. the smallest sufficient domain, so that large domains stay free for large gangs.
//!
//! Within a domain, candidates keep the order of the scheduler. Ranks follow the topology, so that
//! consecutive ranks are close together.
//!
//! With a tree of the fabric or with segments, `levels` finds the exact minimum. Labels alone have the greedy
//! rule of this file, so that an upgrade changes no plan.

use super::candidate::{Candidate, has_fabric};
use super::levels::closest_seats;
use muster_model::ids::WorkerId;
use muster_model::jobs::gang::Gang;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The labels that affect a gang, widest first: the required one, then the preferred ones.
pub(crate) fn labels(gang: &Gang) -> Vec<&str> {
    gang.require.iter().map(String::as_str).chain(gang.prefer.iter().rev().map(String::as_str)).collect()
}

/// The workers by rank. `None` if the gang does not fit. `candidates` are sorted, best first.
pub(crate) fn seats(gang: &Gang, candidates: &[Candidate<'_>]) -> Option<Vec<WorkerId>> {
    if gang.segment > 0 || has_fabric(candidates) {
        return closest_seats(gang, candidates);
    }
    let all: Vec<usize> = (0..candidates.len()).collect();
    let level = usize::from(gang.require.is_some());
    // 1. Find the domains that may contain the whole gang.
    let domains: Vec<Vec<usize>> = if gang.require.is_some() {
        // A worker without the label belongs to no domain.
        grouped(&all, 0, candidates)
            .into_iter()
            .filter(|(name, _)| !name.is_empty())
            .map(|(_, d)| d)
            .collect()
    } else {
        vec![all]
    };
    // 2. The number of ranks is the maximum that fits in one domain.
    let size = gang.largest_size(domains.iter().map(Vec::len).max()?)?;
    // 3. Choose the set with the minimum spread in each domain with enough workers. The best of
    //    these wins; if equal, the one from the smallest domain.
    let fitting = domains.iter().filter(|d| d.len() >= size);
    let picked = fitting
        .map(|domain| {
            let picked = nearest(domain, size, level, candidates);
            ((spread(&picked, level, candidates), domain.len()), picked)
        })
        .min_by(|(a, _), (b, _)| a.cmp(b))?
        .1;
    Some(ordered(picked, candidates))
}

/// As [`seats`], for exactly `size` workers.
pub(crate) fn some_seats(gang: &Gang, candidates: &[Candidate<'_>], size: usize) -> Option<Vec<WorkerId>> {
    let size = u32::try_from(size).ok()?;
    seats(&Gang { min: size, max: size, sizes: Vec::new(), ..gang.clone() }, candidates)
}

/// Groups a set by the value of one label.
fn grouped(set: &[usize], level: usize, candidates: &[Candidate<'_>]) -> BTreeMap<String, Vec<usize>> {
    let mut groups: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for i in set {
        let name = candidates[*i].place.get(level).cloned().unwrap_or_default();
        groups.entry(name).or_default().push(*i);
    }
    groups
}

/// `size` members of the set in as few domains of this label as possible, and recursively for the
/// next labels.
fn nearest(set: &[usize], size: usize, level: usize, candidates: &[Candidate<'_>]) -> Vec<usize> {
    if size == 0 {
        return Vec::new();
    }
    let deepest = candidates.first().map_or(0, |c| c.place.len());
    if level >= deepest {
        return set[..size.min(set.len())].to_vec();
    }
    let mut groups: Vec<Vec<usize>> =
        grouped(set, level, candidates).into_iter().flat_map(|(name, group)| split(&name, group)).collect();
    // Take whole domains, largest first, until one domain can contain the rest. No other choice
    // needs fewer domains. The sort is stable, so equal domains are in the order of their names.
    groups.sort_by_key(|g| Reverse(g.len()));
    let mut picked = Vec::with_capacity(size);
    let mut groups = groups.as_slice();
    while let Some(largest) = groups.first().filter(|g| g.len() < size - picked.len()) {
        picked.extend(largest);
        groups = &groups[1..];
    }
    // Among the domains that can contain the rest: minimum spread of the narrower labels, then the
    // smallest domain.
    let left = size - picked.len();
    let tried = groups.iter().take_while(|g| left > 0 && g.len() >= left).map(|group| {
        let part = nearest(group, left, level + 1, candidates);
        ((spread(&part, level + 1, candidates), group.len()), part)
    });
    picked.extend(tried.min_by(|(a, _), (b, _)| a.cmp(b)).map(|(_, part)| part).unwrap_or_default());
    picked
}

/// Makes each worker without the label a domain of its own, because its location is unknown.
fn split(name: &str, group: Vec<usize>) -> Vec<Vec<usize>> {
    if name.is_empty() { group.into_iter().map(|i| vec![i]).collect() } else { vec![group] }
}

/// Number of domains that the members use for each label from this level on. Fewer domains of a
/// wider label are more important.
pub(crate) fn spread(set: &[usize], level: usize, candidates: &[Candidate<'_>]) -> Vec<usize> {
    let deepest = candidates.first().map_or(0, |c| c.place.len());
    (level..deepest)
        .map(|deep| {
            let place = |i: &usize| candidates[*i].place.get(level..=deep).unwrap_or_default().to_vec();
            let named = set.iter().filter(|i| candidates[**i].place.get(deep).is_some_and(|p| !p.is_empty()));
            let domains: BTreeSet<Vec<String>> = named.clone().map(place).collect();
            domains.len() + (set.len() - named.count())
        })
        .collect()
}

/// Workers in the order of the topology, then by ID.
fn ordered(mut picked: Vec<usize>, candidates: &[Candidate<'_>]) -> Vec<WorkerId> {
    picked.sort_by_key(|i| (&candidates[*i].place, candidates[*i].worker));
    picked.into_iter().map(|i| candidates[i].worker).collect()
}
