//! The program of one rank of a gang, as its worker sees it: with counted versions, a clock that is off, and for rank 0
//! of a shared folder with the cached writes of the other machines.

use super::run::{GangRun, Storage};
use crate::rng::Rng;
use crate::saves::driver::Process;
use crate::saves::timeline::{File, FileEvent, Folder, Playback};
use muster_grading::SaveFacts;
use muster_grading::names::role_of;
use muster_grading::pairing::{SaveId, WrittenFile};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone)]
pub struct RankProcess<'a> {
    playback: Playback<'a>,
    counter: Option<VersionCounter<'a>>,
    shared: Option<SharedView<'a>>,
    /// How much its clock is ahead.
    skew_ms: i64,
}

/// Counts the versions of each role, as inotify does.
#[derive(Clone)]
struct VersionCounter<'a> {
    events: &'a [FileEvent],
    open: BTreeSet<&'a str>,
    counts: BTreeMap<String, u32>,
}

/// The shared folder as the machine of rank 0 shows it. Only the files of rank 0 are open there.
#[derive(Clone)]
struct SharedView<'a> {
    cache_ms: i64,
    /// The files of each other rank as they are, and as the cache has them.
    others: Vec<(Playback<'a>, Playback<'a>)>,
    refreshed: BTreeSet<String>,
    folder: Folder,
}

impl<'a> RankProcess<'a> {
    pub fn new(run: &'a GangRun, rank: usize, rng: &mut Rng) -> Self {
        let timeline = &run.timelines[rank];
        let counter =
            VersionCounter { events: &timeline.events, open: BTreeSet::new(), counts: BTreeMap::new() };
        let shared = match run.setup.storage {
            Storage::Shared { cache_ms } if rank == 0 => Some(SharedView {
                cache_ms,
                others: run.timelines[1..].iter().map(|it| (Playback::new(it), Playback::new(it))).collect(),
                refreshed: BTreeSet::new(),
                folder: Folder::new(),
            }),
            _ => None,
        };
        Self {
            playback: Playback::new(timeline),
            counter: run.setup.has_counts.then_some(counter),
            shared,
            skew_ms: rng.pick(&[0, 0, 20]),
        }
    }
}

impl Process for RankProcess<'_> {
    fn advance(&mut self, now_ms: i64) {
        self.playback.advance(now_ms);
        if let Some(counter) = &mut self.counter {
            counter.advance(now_ms);
        }
        if let Some(shared) = &mut self.shared {
            shared.advance(&self.playback.folder, now_ms);
        }
    }

    fn folder(&self) -> &Folder {
        self.shared.as_ref().map_or(&self.playback.folder, |shared| &shared.folder)
    }

    fn identify(&mut self, save: &SaveFacts) -> SaveId {
        let mut id = SaveId::of(save, self.counter.as_ref().map(|counter| counter.counts.clone()));
        id.ended_ms += self.skew_ms;
        id.began_ms = id.began_ms.map(|at_ms| at_ms + self.skew_ms);
        id
    }

    fn refresh(&mut self, files: &[WrittenFile]) {
        if let Some(shared) = &mut self.shared {
            shared.refreshed.extend(files.iter().map(|file| file.path.clone()));
        }
    }
}

impl VersionCounter<'_> {
    fn advance(&mut self, now_ms: i64) {
        while let Some((event, later)) = self.events.split_first().filter(|(event, _)| event.at_ms <= now_ms)
        {
            self.events = later;
            let was_open = self.open.remove(event.path.as_str());
            let Some(file) = event.file else { continue };
            if file.is_open {
                self.open.insert(&event.path);
            }
            if !was_open {
                *self.counts.entry(role_of(&event.path)).or_default() += 1;
            }
        }
    }
}

impl SharedView<'_> {
    fn advance(&mut self, own: &Folder, now_ms: i64) {
        self.folder.clone_from(own);
        for (present, cached) in &mut self.others {
            present.advance(now_ms);
            cached.advance(now_ms - self.cache_ms);
            let cached = cached.folder.iter().filter(|(path, _)| !self.refreshed.contains(*path));
            let present = present.folder.iter().filter(|(path, _)| self.refreshed.contains(*path));
            let closed = |(path, file): (&String, &File)| (path.clone(), File { is_open: false, ..*file });
            self.folder.extend(cached.chain(present).map(closed));
        }
    }
}
