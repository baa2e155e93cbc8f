//! Proposes a value for `checkpoint.done`: the file that is written last before the longest rests. Between two
//! saves a program computes, so those rests are the ends of its saves.
//!
//! A file from the middle of a save would make each checkpoint a mixed one, so in doubt there is no proposal.

use super::series::{Series, Version, WriteHistory};
use crate::boundaries::is_like_rest;
use crate::names::{FileClass, Pattern, is_called_best, is_temporary, name_of, parent_of, role_of};
use std::cmp::Reverse;

/// The number of recent versions that a glob must fit.
const CYCLES_MAX: usize = 5;
/// The longest rests may be odd ones, as for an evaluation, so this many are tried as the measure of a rest.
const RESTS_TRIED: usize = 3;
/// How often the burst that goes on may have its last file: once in a save, and once alone beside it.
const UNENDED_MAX: usize = 2;
/// A save may write a text twice, but a text that comes this much more often than the data is a status.
const STATUS_FACTOR: i64 = 3;

pub(super) struct DoneProposal<'a> {
    pub glob: String,
    /// The last file that it has matched.
    pub newest_path: &'a str,
}

/// A version of the series at this position.
#[derive(Clone, Copy)]
struct SeriesWrite<'a> {
    position: usize,
    version: &'a Version,
}

/// The writes between two rests.
type Burst<'a> = Vec<SeriesWrite<'a>>;

/// `None` if no file ends each save, or if no glob selects only that file.
pub(super) fn propose(history: &WriteHistory) -> Option<DoneProposal<'_>> {
    // 1. A file that never rests has a cycle of its own.
    let repeated = history.unsaved_series().filter(|series| series.versions.len() > 1);
    let named = repeated.filter(|series| !is_temporary(&series.newest().last_path));
    let (restless, of_saves): (Vec<&Series>, Vec<&Series>) = named.partition(|series| series.is_restless());
    let saved_bytes = of_saves.iter().map(|series| series.bytes()).max()?;
    if restless.iter().any(|series| may_be_the_work(series, saved_bytes, history)) {
        return None;
    }
    // 2. Divide the writes at their rests, and find the file that ends each part.
    let of_saves: Vec<&Series> =
        of_saves.iter().copied().filter(|it| !is_slow_status(it, &of_saves)).collect();
    let writes = recent_writes(&of_saves);
    let mut gaps_ms = gaps_ms(&writes);
    gaps_ms.sort_unstable();
    let mut rests_ms = gaps_ms.into_iter().rev().take(RESTS_TRIED);
    let position = rests_ms.find_map(|rest_ms| last_before_rests(&of_saves, &writes, rest_ms))?;
    // 3. Name it.
    let last = of_saves[position];
    let glob = globs_for(last).into_iter().find(|glob| selects_only_ends(glob, last, history))?;
    Some(DoneProposal { glob, newest_path: &last.newest().last_path })
}

/// Whether a series that never rests is more than a status or a buffer. It is then the real work, or a part of
/// quick saves.
fn may_be_the_work(series: &Series, saved_bytes: u64, history: &WriteHistory) -> bool {
    let is_beside_saves = series.is_status() || history.is_in_use(series);
    !is_beside_saves || newest_bytes(series) > saved_bytes
}

/// Whether a status is written several times for each save of data.
fn is_slow_status(series: &Series, all: &[&Series]) -> bool {
    let data = all.iter().filter(|other| other.class == FileClass::Data);
    let shortest_ms = data.map(|other| other.period_ms()).min();
    series.is_status() && shortest_ms >= Some(series.period_ms() * STATUS_FACTOR)
}

fn newest_bytes(series: &Series) -> u64 {
    series.newest().sizes.values().sum()
}

/// The writes of the time for which no series has forgotten a version, in the order of their beginnings.
fn recent_writes<'a>(all: &[&'a Series]) -> Vec<SeriesWrite<'a>> {
    let since_ms = all.iter().filter_map(|series| series.remembered_since_ms()).max();
    let mut writes = Vec::new();
    for (position, series) in all.iter().enumerate() {
        let recent = series.versions.iter().filter(|version| Some(version.began_ms) >= since_ms);
        writes.extend(recent.map(|version| SeriesWrite { position, version }));
    }
    writes.sort_by_key(|write| write.version.began_ms);
    writes
}

/// The time without writes before each one. 0 for the first.
fn gaps_ms(writes: &[SeriesWrite<'_>]) -> Vec<i64> {
    let mut busy_until_ms = writes.first().map_or(0, |first| first.version.began_ms);
    let gaps = writes.iter().map(|write| {
        let gap_ms = write.version.began_ms - busy_until_ms;
        busy_until_ms = busy_until_ms.max(write.version.ended_ms);
        gap_ms
    });
    gaps.collect()
}

/// The position of the series that ends each save, if this is the measure of a rest.
fn last_before_rests(all: &[&Series], writes: &[SeriesWrite<'_>], rest_ms: i64) -> Option<usize> {
    let ended = bursts(writes, rest_ms);
    let last = last_of_bursts(all, &ended)?;
    // After an odd long rest at the start, all later saves would be one burst that never ends.
    let unended = &writes[ended.iter().map(Vec::len).sum::<usize>()..];
    (unended.iter().filter(|write| write.position == last).count() <= UNENDED_MAX).then_some(last)
}

/// The bursts after which the program has rested. The last one may still go on.
fn bursts<'a>(writes: &[SeriesWrite<'a>], rest_ms: i64) -> Vec<Burst<'a>> {
    let mut ended = Vec::new();
    let mut current = Burst::new();
    for (write, gap_ms) in writes.iter().zip(gaps_ms(writes)) {
        if gap_ms > 0 && is_like_rest(gap_ms, rest_ms) {
            ended.push(std::mem::take(&mut current));
        }
        current.push(*write);
    }
    ended
}

/// The position of the series that most bursts have exactly once, and after all others that most have.
fn last_of_bursts(all: &[&Series], bursts: &[Burst<'_>]) -> Option<usize> {
    let count = |position: usize| bursts.iter().filter(|burst| ended_ms(burst, position).is_some()).count();
    let mut usual: Vec<usize> =
        (0..all.len()).filter(|position| 2 * count(*position) > bursts.len()).collect();
    let is_data = |position: usize| all[position].class == FileClass::Data;
    if (0..all.len()).any(is_data) && !usual.iter().copied().any(is_data) {
        return None;
    }
    let has_other_data =
        usual.iter().any(|position| count(*position) == bursts.len() && is_other_data(all[*position]));
    if has_other_data {
        usual.retain(|position| !(is_best(all[*position]) && has_been_skipped(bursts, *position)));
    }
    let whole: Vec<&Burst<'_>> = bursts
        .iter()
        .filter(|burst| usual.iter().all(|position| ended_ms(burst, *position).is_some()))
        .collect();
    // File times are coarse. Of two files with the same time, the smaller one is rather the marker.
    let mut lasts = whole.iter().filter_map(|burst| {
        usual.iter().copied().max_by_key(|it| (ended_ms(burst, *it), Reverse(newest_bytes(all[*it]))))
    });
    let last = lasts.next()?;
    // Early in a training, each save may have a best model. But so far, it may also be a part of the save.
    if has_other_data && is_best(all[last]) {
        return None;
    }
    // A lone write can be so close to a save that it is in its burst.
    let once =
        whole.iter().filter(|burst| burst.iter().filter(|it| it.position == last).count() == 1).count();
    (once >= 2 && 3 * once >= 2 * whole.len() && lasts.all(|other| other == last)).then_some(last)
}

/// Whether a burst has lacked the series after one that had it. Earlier ones may be from before the first save.
fn has_been_skipped(bursts: &[Burst<'_>], position: usize) -> bool {
    let presences = bursts.iter().map(|burst| ended_ms(burst, position).is_some());
    presences.skip_while(|is_present| !is_present).any(|is_present| !is_present)
}

fn is_other_data(series: &Series) -> bool {
    series.class == FileClass::Data && !is_best(series)
}

fn is_best(series: &Series) -> bool {
    is_called_best(&series.newest().last_path)
}

fn ended_ms(burst: &Burst<'_>, position: usize) -> Option<i64> {
    burst.iter().filter(|write| write.position == position).map(|write| write.version.ended_ms).max()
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
