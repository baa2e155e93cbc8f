//! Plays programs that save in the layouts of real trainings, and stops them at any time. The next attempt
//! must get one whole save, which is at most one save or one `settle` older than the last one.
//!
//! Only the decisions are real. The files of the program, its clock and the store are a model.

use super::found::{Found, FoundFile};
use super::group::is_best;
use super::names::number_of;
use super::pace::Pace;
use super::seen::{End, Seen};
use crate::listing::{Entry, Kind, Stamp};
use muster_model::artifacts::tree::times::Modified;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const SETTLE: Duration = Duration::from_secs(5);
/// How long most programs take to write a file, ms.
const WRITING: i64 = 60;

/// How a program saves. Times are in ms.
#[derive(Debug, Clone, Copy)]
struct Layout {
    /// The files of each save, in the order in which they are written. `#` stands for the number of the save.
    /// Only each third save has those with `best`.
    files: &'static [&'static str],
    /// Each file is written under another name first.
    is_renamed: bool,
    /// How long it takes to write a file.
    writing: i64,
    /// The pause between two files of a save.
    within: i64,
    /// The time from one save to the next one.
    every: i64,
    /// The program removes all but this number of numbered saves.
    keep: i64,
}

/// A file as it is at some moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct File {
    /// The number of the save that has written it.
    save: i64,
    is_whole: bool,
    ino: u64,
    created: i64,
    modified: i64,
}

type Files = BTreeMap<String, File>;

/// How a program ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stop {
    /// A signal ends it wherever it is.
    Killed,
    /// It fails, and closes its files.
    Failed,
    /// Its worker is lost.
    Lost,
}

/// The time of a file, which has the precision of the kernel's ticks.
fn time(ms: i64) -> Modified {
    let ms = ms - ms % 4;
    (ms / 1_000, u32::try_from(ms % 1_000).unwrap() * 1_000_000)
}

impl Layout {
    /// The files of a save: their names, and when each of them begins and ends to be written.
    fn save(&self, save: i64) -> Vec<(String, i64, i64)> {
        let is_written = |file: &&&str| !is_best(file) || save % 3 == 0;
        let name = |file: &&str| file.replace('#', &save.to_string());
        let names = self.files.iter().filter(is_written).map(name);
        let begun = |at: i64| save * self.every + at * (self.writing + self.within);
        (0..).zip(names).map(|(at, name)| (name, begun(at), begun(at) + self.writing)).collect()
    }

    /// What exists `now`, and what is open for writing.
    fn look(&self, now: i64) -> (Files, Vec<String>) {
        let (mut files, mut open) = (Files::new(), Vec::new());
        for save in 1..=now / self.every {
            let all = self.save(save);
            for (ino, (name, begun, ended)) in (save * 10..).zip(&all) {
                if *begun > now || (self.is_renamed && *ended > now) {
                    continue;
                }
                let is_whole = *ended <= now;
                let mut ino = u64::try_from(ino).unwrap();
                let mut created = *begun;
                if let Some(old) = files.get(name).filter(|_| !self.is_renamed) {
                    (ino, created) = (old.ino, old.created);
                }
                if !is_whole {
                    open.push(name.clone());
                }
                let modified = if is_whole { *ended } else { now };
                files.insert(name.clone(), File { save, is_whole, ino, created, modified });
            }
            // Old saves are removed after the last file.
            if all.last().is_some_and(|(_, _, ended)| *ended <= now) {
                files.retain(|name, file| number_in(name).is_none() || file.save > save - self.keep);
            }
        }
        (files, open)
    }

    /// The last save that has ended by `now`, and when.
    fn last(&self, now: i64) -> Option<(i64, i64)> {
        let ended = |save: i64| self.save(save).last().map(|(_, _, ended)| (save, *ended));
        (1..=now / self.every).rev().filter_map(ended).find(|(_, ended)| *ended <= now)
    }

    /// The save that a program resumes from these files. `None` if it is not whole.
    fn resume(&self, files: &Files) -> Option<i64> {
        let usual = || files.iter().filter(|(name, _)| !is_best(name));
        let newest = usual().map(|(_, file)| file.save).max()?;
        let expected: BTreeSet<String> =
            self.save(newest).into_iter().map(|(name, ..)| name).filter(|name| !is_best(name)).collect();
        let is_from =
            |name: &String| files.get(name).is_some_and(|file| file.save == newest && file.is_whole);
        expected.iter().all(is_from).then_some(newest)
    }
}

/// The number of a save in a name, also in that of a directory.
fn number_in(name: &str) -> Option<u64> {
    name.split('/').find_map(number_of)
}

/// What the watch finds: files, or the directories that contain them.
fn found(files: &Files) -> Vec<Found> {
    let mut tops: BTreeMap<&str, Vec<(&str, File)>> = BTreeMap::new();
    for (name, file) in files {
        let (top, inside) = name.split_once('/').unwrap_or((name, name));
        tops.entry(top).or_default().push((inside, *file));
    }
    let entry = |(path, file): &(&str, File)| {
        let size = if file.is_whole { 200_000 } else { 1_000 };
        let stamp = Stamp { dev: 1, ino: file.ino, size, modified: time(file.modified) };
        Entry { path: (*path).to_owned(), kind: Kind::File { mode: 0o644, stamp } }
    };
    let found = |(top, inside): (&str, Vec<(&str, File)>)| {
        let modified = inside.iter().map(|(_, file)| file.modified).max().unwrap();
        let is_file = files.contains_key(top);
        let file = is_file.then(|| FoundFile { created: Some(time(inside[0].1.created)), is_minor: false });
        let entries = inside.iter().map(entry).collect();
        Found { path: top.to_owned(), number: number_of(top), entries, modified: time(modified), file }
    };
    tops.into_iter().map(found).collect()
}

/// The files of a checkpoint as they are `now`.
fn copy(files: &Files, paths: &[String]) -> Files {
    let is_part = |name: &String| {
        let top = name.split_once('/').map_or(name.as_str(), |(top, _)| top);
        paths.iter().any(|path| path == top)
    };
    files.iter().filter(|(name, _)| is_part(name)).map(|(name, file)| (name.clone(), *file)).collect()
}

/// Lets a program run with a look each `pause` ms, and stops it in all ways at each of these times.
/// Returns the files of the newest checkpoint after each stop. `is_resumed`: it continues an earlier attempt.
fn play(layout: Layout, pause: i64, is_resumed: bool, ends: &[i64]) -> Vec<(i64, Stop, Files)> {
    let start = Instant::now();
    let at = |ms: i64| start + Duration::from_millis(u64::try_from(ms).unwrap());
    let (mut seen, mut pace, mut committed) = (Seen::new(SETTLE), Pace::default(), Files::new());
    if is_resumed {
        let inside = |name: &str| name.rsplit('/').next().unwrap_or_default().to_owned();
        let save: Vec<_> =
            layout.save(0).into_iter().map(|(name, _, ended)| (inside(&name), ended)).collect();
        let files: Vec<_> = save.iter().map(|(name, _)| (name.clone(), 200_000)).collect();
        seen.expect(&files, &save.into_iter().map(|(name, ended)| (name, time(ended))).collect());
    }
    let (mut now, mut stopped) = (0, Vec::new());
    for end in ends {
        while now < *end {
            let (files, open) = layout.look(now);
            seen.look(at(now), Some(time(now)), found(&files));
            if seen.newest().is_some() {
                seen.set_open(open, time(now), at(now));
            }
            if let Some(due) = pace.ready(&seen, at(now), SETTLE).into_iter().next() {
                pace.tried(at(now));
                committed = copy(&files, &due.paths);
                seen.committed(&due);
                pace.committed();
            }
            now += pause;
        }
        stopped.push((*end, Stop::Lost, committed.clone()));
        let (files, _) = layout.look(*end);
        // The formats tell nothing, and only whole files have the usual size.
        let whole: BTreeSet<String> =
            files.iter().filter(|(_, file)| file.is_whole).map(|(name, _)| name.clone()).collect();
        for stop in [Stop::Killed, Stop::Failed] {
            let mut seen = seen.clone();
            seen.look(at(*end), Some(time(*end)), found(&files));
            let end_of = End { was_killed: stop == Stop::Killed, whole: whole.clone(), ..End::default() };
            let last = seen.ended(at(*end), false, false, &end_of).into_iter().next();
            stopped.push((
                *end,
                stop,
                last.map_or_else(|| committed.clone(), |due| copy(&files, &due.paths)),
            ));
        }
    }
    stopped
}

/// Names of single files with a number.
const NUMBERED: [&[&str]; 10] = [
    &["ckpt_#.pkl"],
    &["ckpt-#.pkl"],
    &["checkpoint_#.pkl"],
    &["model_#.pkl"],
    &["model_epoch_#.pkl"],
    &["weights.#.pkl"],
    &["ep#.pkl"],
    &["iter_#.pkl"],
    &["#.pkl"],
    &["net_epoch#.pkl"],
];
const OTHERS: [&[&str]; 14] = [
    &["step-#.pt"],
    &["G_#.pth", "D_#.pth"],
    &["step-#.ckpt", "last.ckpt"],
    &["model_#.pt", "optimizer.pt"],
    &["last.npz"],
    &["last.npz", "best.npz"],
    &["model.pkl", "optimizer.pkl"],
    &["optimizer.pkl", "model.pkl"],
    &["model.pkl", "ema.pkl", "optimizer.pkl"],
    &["epoch_#/weights.npz", "epoch_#/optimizer.pkl"],
    &["net_#/weights.npz", "net_#/optimizer.pkl"],
    &["last/weights.npz", "last/optimizer.pkl"],
    &["agent_0.bin", "agent_1.bin", "agent_2.bin"],
    &["policy_0.bin", "policy_1.bin", "policy_2.bin"],
];
const PAIRS: [&[&str]; 2] = [&["model.pkl", "optimizer.pkl"], &["optimizer.pkl", "model.pkl"]];
/// The pauses within a save, and the times from one save to the next one.
const PACES: [(i64, i64); 6] =
    [(100, 2_000), (100, 4_000), (0, 1_000), (500, 2_500), (1_500, 4_900), (300, 12_000)];

/// The layouts, each with the time between two looks, and whether the program resumes.
fn layouts() -> Vec<(Layout, i64, bool)> {
    let mut all = Vec::new();
    let files = NUMBERED.into_iter().map(|files| (files, 2)).chain(OTHERS.map(|files| (files, PACES.len())));
    for (files, paces) in files {
        for (within, every) in PACES.into_iter().take(paces) {
            // Without a word for parts, numbered files belong together only if they follow each other quickly.
            if files[0].starts_with("policy") && within > 400 {
                continue;
            }
            for is_renamed in [true, false] {
                let turn = all.len() / 2 + all.len() / 12;
                let (keep, pause) = ([2, 1, 1_000][turn % 3], [250, 410, 730][turn / 3 % 3]);
                for is_resumed in [false, true] {
                    let writing = WRITING;
                    all.push((Layout { files, is_renamed, writing, within, every, keep }, pause, is_resumed));
                }
            }
        }
    }
    all
}

#[test]
fn checkpoint_after_any_stop_is_whole_and_at_most_one_save_old() {
    let (mut problems, mut count) = (BTreeMap::new(), 0);
    let ends: Vec<i64> = (3_130..32_000).step_by(970).collect();
    for (layout, pause, is_resumed) in layouts() {
        for (end, stop, files) in play(layout, pause, is_resumed, &ends) {
            count += 1;
            let (last, ended) = layout.last(end).unwrap_or_default();
            let is_saving = layout.save(end / layout.every).iter().any(|(.., ended)| *ended > end);
            let is_recent = |save: i64| {
                let age = ended - layout.save(save).last().map_or(0, |(.., ended)| *ended);
                // After three saves, it is known which files belong together.
                let is_lost = stop == Stop::Lost || is_saving || last <= 3;
                save >= last || (is_lost && (save + 1 >= last || age <= 5_000 + 2 * pause))
            };
            let problem = match layout.resume(&files) {
                None if !files.is_empty() => "mixed",
                // Either the first save has settled, or the third one has shown which files belong together.
                None if end > 10_000.max(layout.every * 3) => "nothing",
                Some(save) if !is_recent(save) => "old",
                _ => continue,
            };
            let example = || {
                (
                    0,
                    format!(
                        "{layout:?}, a look each {pause} ms, {is_resumed}, end {end}, {ended}: {files:?}"
                    ),
                )
            };
            problems.entry((problem, layout.files, stop)).or_insert_with(example).0 += 1;
        }
    }
    let lines = problems.iter().map(|((problem, files, stop), (times, example))| {
        format!("{times} times {problem}, {files:?} {stop:?}, for example {example}\n")
    });
    assert!(problems.is_empty(), "of {count} stops:\n{}", lines.collect::<String>());
}

#[test]
fn files_that_are_written_without_a_clear_pause_are_committed_between_two_saves() {
    let ends: Vec<i64> = (0..60_000).step_by(970).collect();
    let mut problems = Vec::new();
    for files in PAIRS {
        // The pause after a save is as long as the one within it, or the program writes nearly all the time, or
        // it writes small files so quickly that they have the same times.
        for (writing, within, every) in [(60, 400, 920), (700, 0, 1_600), (700, 100, 1_700), (1, 0, 401)] {
            let layout = Layout { files, is_renamed: false, writing, within, every, keep: 1 };
            // The first look finds both files.
            for (pause, is_resumed) in [(510, false), (730, false), (510, true)] {
                for (end, stop, files) in play(layout, pause, is_resumed, &ends) {
                    let example = format!("{layout:?}, a look each {pause} ms, {is_resumed}, {end} {stop:?}");
                    let saved = layout.resume(&files);
                    // Files of two saves, or nothing for long.
                    if saved.is_none() && (!files.is_empty() || end >= 30_000) {
                        problems.push(format!("{example}: {files:?}"));
                    }
                }
            }
        }
    }
    assert!(problems.is_empty(), "{} stops, for example {}", problems.len(), problems[0]);
}
