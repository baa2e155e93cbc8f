//! The worker of one rank that has its own folder: its scans, and the snapshots that wait for a commit.

use super::run::{GangRun, Storage};
use crate::rng::Rng;
use crate::saves::pattern;
use crate::saves::programs::SETTLE_MS;
use crate::saves::scanner::{Scanner, scan_pause_ms};
use crate::saves::timeline::{FileEvent, Folder, Playback};
use muster_grading::names::role_of;
use muster_grading::pairing::{FolderState, HeldSave, Phase, RankFacts, RankHistory, SaveId, StepFacts};
use muster_grading::{Candidate, CandidateKind, End, Manner, Scope, Settings, Weight};
use muster_model::training::grade::DoubtKind;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The folder of a rank at one instant.
#[derive(Debug)]
pub struct RankSnapshot {
    pub candidate: Candidate,
    pub id: SaveId,
    pub folder: Folder,
    pub made_ms: i64,
}

impl RankSnapshot {
    pub fn is_save(&self) -> bool {
        self.candidate.kind == CandidateKind::Save
    }

    /// The logs of a rank without saves go with any save.
    pub fn is_doubtful(&self) -> bool {
        self.candidate.doubt.as_ref().is_some_and(|doubt| doubt.kind != DoubtKind::NoSave)
    }
}

pub fn settings(run: &GangRun, rank: usize) -> Settings {
    let is_watched = run.setup.storage == Storage::Watched;
    Settings {
        settle_ms: SETTLE_MS,
        scope: if is_watched { Scope::MatchesOfGang } else { Scope::Folder },
        watch: is_watched.then(|| pattern(".")),
        done: if rank == 0 { run.program.done().map(pattern) } else { None },
        rank: u32::try_from(rank).expect("a gang is small"),
    }
}

/// Counts the versions of each role, as inotify does.
#[derive(Clone)]
struct VersionCounter<'a> {
    events: &'a [FileEvent],
    open: BTreeSet<&'a str>,
    counts: BTreeMap<String, u32>,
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

#[derive(Clone)]
pub struct RankWorker<'a> {
    run: &'a GangRun,
    rank: usize,
    playback: Playback<'a>,
    scanner: Scanner,
    counter: VersionCounter<'a>,
    /// How much its clock is ahead.
    skew_ms: i64,
    scanned_ms: i64,
    next_scan_ms: i64,
    pub end: Option<End>,
    pub queue: Vec<Rc<RankSnapshot>>,
    newest_save: Option<SaveId>,
    pub steps: StepFacts,
    pub history: RankHistory,
}

impl<'a> RankWorker<'a> {
    pub fn new(run: &'a GangRun, rank: usize, rng: &mut Rng) -> Self {
        let timeline = &run.timelines[rank];
        Self {
            run,
            rank,
            playback: Playback::new(timeline),
            scanner: Scanner::new(settings(run, rank)),
            counter: VersionCounter {
                events: &timeline.events,
                open: BTreeSet::new(),
                counts: BTreeMap::new(),
            },
            skew_ms: rng.pick(&[0, 0, 20]),
            scanned_ms: 0,
            next_scan_ms: 0,
            end: None,
            queue: Vec::new(),
            newest_save: None,
            steps: StepFacts::default(),
            history: RankHistory::default(),
        }
    }

    pub fn scan_if_due(&mut self, now_ms: i64, rng: &mut Rng) {
        while self.end.is_none() && self.next_scan_ms <= now_ms {
            self.scan(self.next_scan_ms.max(self.scanned_ms));
            let late_permille =
                if self.run.are_scans_timely(now_ms) { 0 } else { self.run.setup.late_permille };
            self.next_scan_ms += scan_pause_ms(rng, late_permille);
        }
    }

    pub fn on_end(&mut self, end: End, now_ms: i64) {
        self.end = Some(end);
        self.scan(now_ms);
    }

    fn scan(&mut self, now_ms: i64) {
        for candidate in self.grade(now_ms) {
            if self.is_wanted(&candidate) {
                let snapshot = self.take(candidate, now_ms);
                self.hold(snapshot);
            }
        }
    }

    fn grade(&mut self, now_ms: i64) -> Vec<Candidate> {
        self.playback.advance(now_ms);
        self.scanned_ms = now_ms;
        let scan = self.scanner.compare(&self.playback.folder, now_ms, self.end);
        self.scanner.grader.on_scan(&scan, &|_| muster_grading::Form::Unknown)
    }

    /// Only rank 0 of a gang with `dir` stores anything but saves, and doubtful ones before its end.
    fn is_wanted(&self, candidate: &Candidate) -> bool {
        if self.rank == 0 && self.run.setup.storage == Storage::Folders {
            candidate.weight > Weight::Log
        } else {
            candidate.kind == CandidateKind::Save && (candidate.doubt.is_none() || self.end.is_some())
        }
    }

    /// A snapshot of the folder as it is now.
    pub fn present(&mut self, now_ms: i64) -> Rc<RankSnapshot> {
        if self.end.is_none() {
            self.grade(now_ms);
        }
        self.take(self.scanner.grader.present(self.scanned_ms), now_ms)
    }

    fn take(&mut self, candidate: Candidate, now_ms: i64) -> Rc<RankSnapshot> {
        self.scanner.grader.taken(&candidate, self.scanned_ms);
        self.counter.advance(self.scanned_ms);
        let mut id =
            SaveId::of(&candidate.save, self.run.setup.has_counts.then(|| self.counter.counts.clone()));
        id.ended_ms += self.skew_ms;
        id.began_ms = id.began_ms.map(|at_ms| at_ms + self.skew_ms);
        if candidate.doubt.is_none() && candidate.kind == CandidateKind::Save {
            self.newest_save = Some(id.clone());
        }
        // An amendment has the identity of its save.
        let of_save =
            self.newest_save.as_ref().filter(|save| save.serial == id.serial && candidate.doubt.is_none());
        let id = of_save.cloned().unwrap_or(id);
        let mut folder = self.playback.folder.clone();
        folder.retain(|path, _| !candidate.left_out.contains(path));
        Rc::new(RankSnapshot { candidate, id, folder, made_ms: now_ms })
    }

    /// Adds a snapshot in place of those that it makes useless.
    pub fn hold(&mut self, snapshot: Rc<RankSnapshot>) {
        let is_complete = snapshot.candidate.doubt.is_none();
        self.queue.retain(|older| {
            match (older.id.serial == snapshot.id.serial, older.candidate.doubt.is_none()) {
                (true, is_older_complete) => is_older_complete && !is_complete,
                (false, is_older_complete) => is_older_complete || !is_complete,
            }
        });
        self.queue.push(snapshot);
    }

    /// When a later save had overwritten that of a snapshot.
    pub fn replaced_ms(&self, snapshot: &RankSnapshot) -> Option<i64> {
        let own = &snapshot.candidate.save;
        let mut later = self.queue.iter().filter(|it| it.is_save() && it.id.serial > own.serial);
        later.find(|it| it.candidate.save.name == own.name).map(|it| it.id.ended_ms)
    }

    pub fn has_saved(&self) -> bool {
        self.scanner.grader.habits().has_save()
    }

    pub fn held(&self, snapshot: &RankSnapshot, now_ms: i64) -> HeldSave {
        HeldSave {
            id: snapshot.id.clone(),
            is_doubtful: snapshot.candidate.doubt.is_some(),
            age_ms: now_ms.abs_diff(snapshot.made_ms),
            replaced_ms: self.replaced_ms(snapshot),
        }
    }

    pub fn facts(&self, now_ms: i64) -> RankFacts {
        let grader = &self.scanner.grader;
        RankFacts {
            settle_ms: SETTLE_MS.unsigned_abs(),
            phase: self.end.map_or(Phase::Running, Phase::Ended),
            has_failed: self.end.is_some_and(|end| end.manner != Manner::Finished),
            folder: if grader.has_round() { FolderState::InSave } else { FolderState::AtRest },
            held: self.queue.iter().map(|snapshot| self.held(snapshot, now_ms)).collect(),
            newest_save: self.newest_save.clone(),
            is_save_continued: grader.is_save_continued(),
            has_recurring_data: grader.habits().has_recurring_data(),
            has_new_work: grader.has_new_work(),
            steps: self.steps,
            history: self.history.clone(),
            ..RankFacts::default()
        }
    }
}
