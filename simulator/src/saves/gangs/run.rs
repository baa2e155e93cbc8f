//! The run of a gang, and the truth about it. Nothing here asks the product.

use crate::rng::Rng;
use crate::saves::oracle::Oracle;
use crate::saves::playing::play;
use crate::saves::programs::{Method, Naming, Program, SETTLE_MS, SideFile, Work, between};
use crate::saves::timeline::{Folder, Purpose, Timeline, TrueSave};

/// No text of the generator is larger, bytes.
const TEXT_MAX: u64 = 1_000;

/// Where the ranks save.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// Each rank has its own `checkpoint.dir`.
    Folders,
    /// Each rank has its own checkpoint directory, with `checkpoint.watch`.
    Watched,
    /// One `checkpoint.dir` for all. Rank 0 sees the writes of other machines after this time, unless it opens the file.
    Shared { cache_ms: i64 },
}

/// What a gang adds to its program.
#[derive(Debug, Clone, Copy)]
pub struct GangSetup {
    pub storage: Storage,
    /// The share of the scans that are late, ‰, from this time on.
    pub late_permille: u64,
    pub late_from_ms: i64,
    /// The workers count each version of a file.
    pub has_counts: bool,
    /// No name has the rank.
    pub has_equal_names: bool,
    /// The last rank does everything this much later, because nothing makes the ranks wait for each other.
    pub drift_ms: i64,
    pub stall: Option<Stall>,
}

/// One rank keeps a file of a save open for long, and the others wait for it before their next save.
#[derive(Debug, Clone, Copy)]
pub struct Stall {
    pub from_ms: i64,
    pub for_ms: i64,
}

pub struct GangRun {
    pub program: Program,
    pub setup: GangSetup,
    pub timelines: Vec<Timeline>,
}

impl GangRun {
    pub fn draw(seed: u64, rng: &mut Rng) -> Self {
        let ranks = rng.pick(&[1, 2, 2, 2, 3, 3, 4]);
        let mut program = Program { work: Work::Saves, ..Program::draw(seed, ranks) };
        let has_steps = program.naming != Naming::Fixed;
        let storage = match rng.below(8) {
            0 => Storage::Shared { cache_ms: 0 },
            1 => Storage::Shared { cache_ms: rng.pick(&[0, 3_000, 8_000]) },
            2 | 3 if has_steps && program.saving_ranks == ranks => Storage::Watched,
            _ => Storage::Folders,
        };
        let is_shared = matches!(storage, Storage::Shared { .. });
        // In a shared folder, the file of `done` vouches for all ranks, but the generator's does not wait for them.
        program.is_declared &= !is_shared;
        let may_drift = has_steps && !is_shared && program.saving_ranks > 1;
        let mut setup = GangSetup {
            storage,
            late_permille: rng.pick(&[0, 0, 0, 50, 400]),
            late_from_ms: rng.pick(&[0, 10_000, 15_000]),
            has_counts: rng.chance(500),
            has_equal_names: !is_shared && rng.chance(500),
            drift_ms: if may_drift && rng.chance(200) { between(rng, 500, 5_000) } else { 0 },
            stall: None,
        };
        let mut timelines = play(&program, seed);
        if rng.chance(400) {
            setup.stall = add_stall(&mut timelines, program.saving_ranks, rng);
        }
        delay(&mut timelines[ranks - 1], 0, setup.drift_ms);
        for (rank, timeline) in timelines.iter_mut().enumerate() {
            if setup.has_equal_names {
                rename(timeline, |path| path.replace(&format!("rank{rank}_"), ""));
            } else if is_shared && rank > 0 {
                rename(timeline, |path| {
                    if path.contains("rank") { path.to_owned() } else { format!("of{rank}_{path}") }
                });
            }
        }
        Self { program, setup, timelines }
    }

    pub fn end_ms(&self) -> i64 {
        self.timelines.iter().map(|timeline| timeline.end_ms).max().unwrap_or(0)
    }

    fn oracle(&self, rank: usize) -> Oracle<'_> {
        Oracle { program: &self.program, timeline: &self.timelines[rank] }
    }

    /// The save in the parts of a complete checkpoint, or what is wrong with them. `None` if a part is no whole save in
    /// itself, which is for the check of single ranks to judge, or if no worker could know better.
    pub fn load<'a>(
        &self,
        parts: impl Iterator<Item = &'a Folder>,
        now_ms: i64,
    ) -> Result<Option<u64>, String> {
        let parts = parts.enumerate().take(self.program.saving_ranks);
        let saves: Option<Vec<u64>> =
            parts.map(|(rank, folder)| self.oracle(rank).load(folder).ok()).collect();
        let Some(saves) = saves else { return Ok(None) };
        if saves.len() == self.program.saving_ranks && saves.iter().all(|save| *save == saves[0]) {
            Ok(Some(saves[0]))
        } else if self.forbids_mixing(saves.iter().copied().max().unwrap_or(0), now_ms) {
            Err(format!("the saves {saves:?}"))
        } else {
            Ok(None)
        }
    }

    /// Whether the workers have seen two regular saves before this one, and nothing else since. Before that, a rank
    /// that lags looks like one that never saves, and a lone write like the rank's part of the next save.
    fn forbids_mixing(&self, save: u64, now_ms: i64) -> bool {
        let is_seen = |number: &u64| {
            let next_ms = self.began_ms(number + 1) + self.setup.drift_ms;
            next_ms <= now_ms && self.are_scans_timely(next_ms)
        };
        let last_seen = (2..save).rfind(is_seen);
        last_seen.is_some_and(|number| self.is_regular(self.began_ms(number - 1), now_ms))
            && self.has_clear_saves()
    }

    /// Whether a worker can tell where the work is. A file that only grows may be a log, and a small text may be a note
    /// about the work in another file.
    fn has_clear_saves(&self) -> bool {
        let parts = &self.program.parts;
        let has_other_work = parts.iter().any(|part| part.is_optional())
            || !matches!(self.program.side_file, SideFile::None | SideFile::Log | SideFile::Table);
        let mut rewritten = parts.iter().filter(|part| part.method != Method::Append && !part.is_optional());
        rewritten.any(|part| part.size > TEXT_MAX || !has_other_work)
    }

    /// Whether all scans up to this time are in time.
    pub fn are_scans_timely(&self, until_ms: i64) -> bool {
        self.setup.late_permille == 0 || until_ms < self.setup.late_from_ms
    }

    /// The save that each rank had to find complete at this time, if the gang has been regular from the save before it
    /// until `until_ms`. Otherwise 0.
    pub fn due_save(&self, at_ms: i64, until_ms: i64) -> u64 {
        let due = self.oracle(0).due_save(at_ms);
        let is_due_for_all =
            (1..self.program.saving_ranks).all(|rank| self.oracle(rank).due_save(at_ms) == due);
        if due > 1
            && self.has_clear_saves()
            && is_due_for_all
            && self.is_regular(self.began_ms(due - 1), until_ms)
        {
            due
        } else {
            0
        }
    }

    /// When the first rank has begun this save.
    fn began_ms(&self, number: u64) -> i64 {
        self.saves().filter(|save| save.number == number).map(|save| save.began_ms).min().unwrap_or(0)
    }

    fn saves(&self) -> impl Iterator<Item = &TrueSave> {
        self.timelines.iter().flat_map(|timeline| &timeline.saves)
    }

    /// Whether no rank has stalled, has paused for long or has written one file alone in this time.
    pub fn is_regular(&self, from_ms: i64, to_ms: i64) -> bool {
        let is_odd = |save: &TrueSave| save.is_slow || save.ended_ms.is_none();
        let overlaps = |began_ms: i64, ended_ms: i64| began_ms <= to_ms && ended_ms >= from_ms;
        let mut lone_writes = self.timelines.iter().flat_map(|timeline| &timeline.lone_writes);
        !self.saves().any(|save| is_odd(save) && overlaps(save.began_ms, save.ended_ms.unwrap_or(i64::MAX)))
            && !lone_writes.any(|write| overlaps(write.began_ms, write.began_ms))
            && !self.setup.stall.is_some_and(|stall| overlaps(stall.from_ms, stall.from_ms + stall.for_ms))
    }

    /// A save of a rank that is in progress at this time, that has been so for `for_ms`, and that a worker can know to
    /// be unfinished: one of its files is open, or it is as regular as the two before it. The first saves do not count,
    /// because a file that stays open looks the same.
    pub fn save_in_progress(&self, now_ms: i64, for_ms: i64) -> Option<String> {
        let is_stalled = self
            .setup
            .stall
            .is_some_and(|stall| (stall.from_ms + for_ms..stall.from_ms + stall.for_ms).contains(&now_ms));
        let in_progress = self.saves().find(|save| {
            let is_running = save.began_ms + for_ms <= now_ms && Some(now_ms + 1) < save.ended_ms;
            let follows_regular =
                save.number > 2 && self.is_regular(self.began_ms(save.number - 2), save.began_ms - 1);
            let is_visible = is_stalled || (self.is_regular(save.began_ms, now_ms) && self.shows_pauses());
            is_running && follows_regular && is_visible
        });
        in_progress.map(|save| format!("save {} that began at {} ms", save.number, save.began_ms))
    }

    /// Whether a worker can tell a pause within a save from its end. It need not wait for an optional file, and cannot
    /// know of a short write on another machine that is still in the cache.
    fn shows_pauses(&self) -> bool {
        let is_cached = matches!(self.setup.storage, Storage::Shared { cache_ms: 1.. });
        !is_cached && !self.program.parts.iter().any(|part| part.is_optional())
    }
}

/// Makes a rank stall while a file of a save is open. `None` if the drawn save has no such instant.
fn add_stall(timelines: &mut [Timeline], saving_ranks: usize, rng: &mut Rng) -> Option<Stall> {
    let rank = rng.index(saving_ranks);
    let position = 1 + rng.index(timelines[rank].saves.len() - 2);
    let save = &timelines[rank].saves[position];
    let opening = timelines[rank].events.iter().find(|event| {
        let is_of_save = |purpose| matches!(purpose, Purpose::Part(_)) || event.path.ends_with(".tmp");
        let is_open = event.file.is_some_and(|file| file.is_open && is_of_save(file.purpose));
        is_open && save.began_ms <= event.at_ms && Some(event.at_ms) < save.ended_ms
    })?;
    let stall = Stall { from_ms: opening.at_ms, for_ms: between(rng, 2 * SETTLE_MS, 6 * SETTLE_MS) };
    for (other, timeline) in timelines.iter_mut().enumerate() {
        let next_ms = timeline.saves.get(position + 1).map_or(timeline.end_ms, |next| next.began_ms);
        delay(timeline, if other == rank { stall.from_ms + 1 } else { next_ms }, stall.for_ms);
    }
    Some(stall)
}

/// Moves all that happens from `from_ms` on.
fn delay(timeline: &mut Timeline, from_ms: i64, by_ms: i64) {
    let shift = |at_ms: &mut i64| *at_ms += if *at_ms >= from_ms { by_ms } else { 0 };
    for event in &mut timeline.events {
        shift(&mut event.at_ms);
        if let Some(file) = &mut event.file {
            shift(&mut file.born_ms);
            shift(&mut file.changed_ms);
            shift(&mut file.written_ms);
        }
    }
    for save in &mut timeline.saves {
        shift(&mut save.began_ms);
        save.ended_ms.iter_mut().for_each(shift);
    }
    timeline.lone_writes.iter_mut().for_each(|write| shift(&mut write.began_ms));
    shift(&mut timeline.end_ms);
}

fn rename(timeline: &mut Timeline, new_name: impl Fn(&str) -> String) {
    for event in &mut timeline.events {
        event.path = new_name(&event.path);
    }
    for save in &mut timeline.saves {
        save.files = save.files.iter().map(|(path, part)| (new_name(path), *part)).collect();
    }
}
