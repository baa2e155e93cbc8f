//! Proposes a value for `checkpoint.done`: the file that is written last before the longest rests. Between two
//! saves a program computes, so those rests are the ends of its saves.

use super::series::{Series, Version, WriteHistory};
use crate::names::{Pattern, is_occasional, is_temporary, name_of, parent_of, role_of};
use std::collections::BTreeMap;
use std::ops::Range;

/// The number of recent cycles that decide. A lone write is outvoted.
const CYCLES_MAX: usize = 5;

pub(super) struct DoneProposal<'a> {
    pub glob: String,
    /// The last file that it has matched.
    pub newest_path: &'a str,
}

/// `None` if no file ends each save, or if no glob selects only that file.
pub(super) fn propose(history: &WriteHistory) -> Option<DoneProposal<'_>> {
    // 1. The largest files, such as the model, give the cycle. A status file has a cycle of its own.
    let repeated: Vec<&Series> = history
        .unsaved_series()
        .filter(|series| series.versions.len() > 1 && !series.is_restless())
        .collect();
    let main = repeated.iter().copied().max_by_key(|series| (!is_side_file(series), series.bytes()))?;
    // A small status file must not stand for the work in a database beside it.
    if history.unsaved_series().any(|other| other.is_restless() && newest_bytes(other) > main.bytes()) {
        return None;
    }
    let cycles = cycles_of(main);
    // 2. In each cycle, one of the files of the save comes before the longest rest.
    let of_save: Vec<&Series> = repeated
        .into_iter()
        .filter(|series| std::ptr::eq(*series, main) || (!is_side_file(series) && follows(series, &cycles)))
        .collect();
    let mut votes: BTreeMap<usize, usize> = BTreeMap::new();
    for position in cycles.iter().filter_map(|cycle| before_longest_rest(&of_save, cycle)) {
        *votes.entry(position).or_default() += 1;
    }
    let (position, _) = votes.into_iter().max_by_key(|(_, count)| *count)?;
    // 3. Name it.
    let last = of_save[position];
    let glob = globs_for(last).into_iter().find(|glob| selects_only_ends(glob, last, history))?;
    Some(DoneProposal { glob, newest_path: &last.newest().last_path })
}

fn newest_bytes(series: &Series) -> u64 {
    series.newest().sizes.values().sum()
}

/// Whether its name suggests that a later save may lack it, although the recent ones had it.
fn is_side_file(series: &Series) -> bool {
    let path = &series.newest().last_path;
    is_occasional(path) || is_temporary(path)
}

/// The recent times from the beginning of one version to that of the next.
fn cycles_of(main: &Series) -> Vec<Range<i64>> {
    let pairs = main.versions.iter().zip(main.versions.iter().skip(1));
    pairs.rev().take(CYCLES_MAX).map(|(old, new)| old.began_ms..new.began_ms).collect()
}

fn versions_in<'a>(series: &'a Series, cycle: &'a Range<i64>) -> impl Iterator<Item = &'a Version> {
    series.versions.iter().filter(|version| cycle.contains(&version.began_ms))
}

/// Whether a series is written in each cycle, and in most of them only once.
fn follows(series: &Series, cycles: &[Range<i64>]) -> bool {
    let counts: Vec<usize> = cycles.iter().map(|cycle| versions_in(series, cycle).count()).collect();
    let single = counts.iter().filter(|count| **count == 1).count();
    !counts.contains(&0) && 2 * single >= counts.len()
}

/// The position of the series whose write is followed by the longest rest of a cycle.
fn before_longest_rest(all: &[&Series], cycle: &Range<i64>) -> Option<usize> {
    let mut writes: Vec<(&Version, usize)> = Vec::new();
    for (position, series) in all.iter().enumerate() {
        writes.extend(versions_in(series, cycle).map(|version| (version, position)));
    }
    let rest_after = |ended_ms: i64| {
        let later = writes.iter().filter(|(version, _)| version.ended_ms > ended_ms);
        later.map(|(version, _)| version.began_ms).min().unwrap_or(cycle.end) - ended_ms
    };
    // File times are coarse. Of two files with the same time, the smaller one is rather the marker.
    let last = writes.iter().max_by_key(|(version, position)| {
        (rest_after(version.ended_ms), std::cmp::Reverse(newest_bytes(all[*position])))
    });
    last.map(|(_, position)| *position)
}

/// The versions that are known to be finished. The newest one may still get shards.
fn finished(series: &Series) -> impl Iterator<Item = &Version> {
    series.versions.iter().rev().skip(1).take(CYCLES_MAX)
}

/// Globs for the last file of each version, the simplest first.
fn globs_for(series: &Series) -> Vec<String> {
    let Some(version) = finished(series).next() else { return Vec::new() };
    let path = &version.last_path;
    let name = name_of(path);
    let in_dirs = |name: String| match parent_of(path) {
        "" => name,
        dirs => format!("{}/{name}", glob_of(dirs)),
    };
    let literal = in_dirs(globset::escape(name));
    let open = glob_of(path);
    let mut globs = vec![literal, open.clone(), open.replace('*', "*[0-9]")];
    // The last shard keeps its number, as in `step5_rank3.pt`.
    if let Some(at) =
        name.trim_end_matches(|c: char| !c.is_ascii_digit()).rfind(|c: char| !c.is_ascii_digit())
    {
        let (head, tail) = name.split_at(at);
        globs.push(in_dirs(glob_of(head) + &globset::escape(tail)));
    }
    globs
}

/// A glob for the paths that differ from this one only in numbers.
#[must_use]
pub fn glob_of(path: &str) -> String {
    globset::escape(&role_of(path)).replace('#', "*")
}

/// Whether a glob matches the last file of each version of `last`, and no other file that was seen.
fn selects_only_ends(glob: &str, last: &Series, history: &WriteHistory) -> bool {
    let Ok(pattern) = Pattern::new(glob, None) else { return false };
    let is_exact = |version: &Version| {
        version.sizes.keys().all(|path| pattern.is_match(path) == (*path == version.last_path))
    };
    let newest = last.newest();
    // The newest version also shows whether a number in the name changes.
    let has_all_files = finished(last).all(|version| version.sizes.len() <= newest.sizes.len());
    let mut others = history.series().filter(|other| !std::ptr::eq(*other, last));
    finished(last).all(is_exact)
        && (!has_all_files || is_exact(newest))
        && others.all(|other| !pattern.is_match(&other.newest().last_path))
}
