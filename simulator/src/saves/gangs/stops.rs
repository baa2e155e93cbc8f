//! Gives a gang a notice that leaves enough time, and moves the reports of its ranks as the workers do. In a shared
//! folder, it also checks the checkpoints of rank 0, which depend on the same reports.

use super::GangPlant;
use super::ranks::settings;
use super::run::{GangRun, Storage};
use crate::rng::Rng;
use crate::saves::programs::{SETTLE_MS, between};
use crate::saves::scanner::Scanner;
use crate::saves::timeline::{File, Folder, Playback};
use muster_grading::pairing::{
    Activity, FileVersion, GangReports, OwnSaves, OwnWrites, PeerWrites, RankReport, StopTimes,
};
use muster_grading::{CandidateKind, Form};
use std::collections::BTreeSet;

/// In this time, each worker scans, writes its report and reads those of the others.
const TICK_MS: i64 = 100;
/// The time that the news of a save needs from one rank through rank 0 to a third one.
const REACTION_MS: i64 = 5 * TICK_MS;
/// A stop may wait this long after the last write: `settle`, and the reports.
const RELEASE_MS: i64 = 3 * SETTLE_MS;
/// Longer than any wait.
const NOTICE_MS: i64 = 120_000;
const NOTICES: usize = 3;

#[derive(Clone)]
struct Reporter<'a> {
    playback: Playback<'a>,
    /// What the other machines see of its writes.
    cached: Playback<'a>,
    scanner: Scanner,
    own_writes: OwnWrites,
    is_in_save: bool,
    reports: GangReports,
    /// Its report in the store.
    written: Option<RankReport>,
    /// When its worker hears of the stop.
    stop_ms: Option<i64>,
}

#[derive(Clone)]
struct Gang<'a> {
    run: &'a GangRun,
    plant: Option<GangPlant>,
    now_ms: i64,
    ranks: Vec<Reporter<'a>>,
    /// Only in a shared folder: what rank 0 knows, and the files that it has opened to get their present versions.
    peers: Option<PeerWrites>,
    refreshed: BTreeSet<String>,
}

pub fn check(run: &GangRun, plant: Option<GangPlant>, rng: &mut Rng) -> Result<(), String> {
    let reporter = |(rank, timeline)| Reporter {
        playback: Playback::new(timeline),
        cached: Playback::new(timeline),
        scanner: Scanner::new(settings(run, rank)),
        own_writes: OwnWrites::new(SETTLE_MS),
        is_in_save: false,
        reports: GangReports::default(),
        written: None,
        stop_ms: None,
    };
    let is_shared = matches!(run.setup.storage, Storage::Shared { .. });
    let mut gang = Gang {
        run,
        plant,
        now_ms: 0,
        ranks: run.timelines.iter().enumerate().map(reporter).collect(),
        peers: is_shared.then(|| PeerWrites::new(SETTLE_MS)),
        refreshed: BTreeSet::new(),
    };
    let mut notices_ms: Vec<i64> = (0..NOTICES).map(|_| between(rng, 0, run.end_ms())).collect();
    notices_ms.extend(run.setup.stall.map(|stall| stall.from_ms + between(rng, 0, stall.for_ms)));
    notices_ms.sort_unstable();
    for notice_ms in notices_ms {
        while gang.now_ms < notice_ms {
            gang.tick()?;
        }
        gang.clone().stop(rng)?;
    }
    Ok(())
}

fn version_of(file: &File) -> FileVersion {
    FileVersion { size: file.size, written_ms: file.written_ms }
}

impl Gang<'_> {
    /// One worker gets a notice, and the others hear of it through the leader. The first signal ends the program.
    fn stop(mut self, rng: &mut Rng) -> Result<(), String> {
        let notice_ms = self.now_ms;
        let first = rng.index(self.ranks.len());
        for (rank, reporter) in self.ranks.iter_mut().enumerate() {
            reporter.stop_ms = Some(notice_ms + if rank == first { 0 } else { between(rng, 0, 1_500) });
        }
        let context = format!("after a notice for rank {first} at {notice_ms} ms");
        while !(0..self.ranks.len()).any(|rank| self.may_signal(rank)) {
            self.tick()?;
            if self.now_ms > self.run.end_ms().max(notice_ms) + RELEASE_MS && self.ends_regularly() {
                return Err(format!("a stop still waits at {} ms, {context}", self.now_ms));
            }
            if self.now_ms > notice_ms + NOTICE_MS {
                return Err(format!("a stop waits for all of its time, {context}"));
            }
        }
        match self.run.save_in_progress(self.now_ms, REACTION_MS) {
            Some(save) => Err(format!("a stop cuts {save} at {} ms, {context}", self.now_ms)),
            None => Ok(()),
        }
    }

    /// Whether no worker has a reason to expect more of the last save.
    fn ends_regularly(&self) -> bool {
        let has_optional_part = self.run.program.parts.iter().any(|part| part.is_optional());
        let is_cached = matches!(self.run.setup.storage, Storage::Shared { cache_ms: 1.. });
        self.run.is_regular(0, i64::MAX) && !has_optional_part && !is_cached
    }

    /// The stop of a rank whose worker has scanned and has read the reports since it heard of it.
    fn stop_times(&self, rank: usize) -> Option<StopTimes> {
        let since_ms = self.ranks[rank].stop_ms.filter(|since_ms| *since_ms < self.now_ms)?;
        Some(StopTimes { since_ms, now_ms: self.now_ms })
    }

    fn own_saves(&self, rank: usize) -> OwnSaves {
        let is_in_save = self.ranks[rank].is_in_save;
        OwnSaves { is_in_save, is_committing: false, has_committed: false, is_shared: self.peers.is_some() }
    }

    fn may_signal(&self, rank: usize) -> bool {
        let Some(stop) = self.stop_times(rank) else { return false };
        let reporter = &self.ranks[rank];
        !self.own_saves(rank).holds_stop()
            && !reporter.reports.holds_stop(stop)
            && !reporter.own_writes.holds_stop(&reporter.reports, self.now_ms)
    }

    /// Rank 0 comes first, so that each report takes a whole tick.
    fn tick(&mut self) -> Result<(), String> {
        self.now_ms += TICK_MS;
        for reporter in &mut self.ranks {
            reporter.playback.advance(self.now_ms);
        }
        if self.plant != Some(GangPlant::IgnoresReports) {
            self.read_reports();
        }
        for rank in 0..self.ranks.len() {
            match (self.run.setup.storage, rank) {
                (Storage::Shared { cache_ms }, 0) => self.scan_shared_folder(cache_ms)?,
                (Storage::Shared { .. }, _) => self.find_own_writes(rank),
                _ => self.scan_own_folder(rank),
            }
            self.write_report(rank);
        }
        Ok(())
    }

    fn read_reports(&mut self) {
        let (first, others) = self.ranks.split_first_mut().expect("a gang has a rank");
        for (rank, other) in (1..).zip(others) {
            if let Some(report) = &other.written {
                first.reports.on_read(rank, report.clone(), self.now_ms);
            }
            if let Some(report) = &first.written {
                other.reports.on_read(0, report.clone(), self.now_ms);
            }
        }
    }

    fn write_report(&mut self, rank: usize) {
        let stop = self.stop_times(rank);
        let reporter = &self.ranks[rank];
        let holds_for_others = rank == 0 && stop.is_some_and(|stop| reporter.reports.holds_stop(stop));
        let is_saving = self.own_saves(rank).is_saving() || holds_for_others;
        let report = RankReport {
            activity: if is_saving { Activity::Saving } else { Activity::Computing },
            is_stopping: stop.is_some(),
            at_ms: self.now_ms,
            files: reporter.own_writes.report(self.now_ms),
            lasting_roles: match &self.peers {
                Some(peers) if rank == 0 => peers.lasting_roles(&reporter.scanner.grader),
                _ => BTreeSet::new(),
            },
        };
        if reporter.written.as_ref().is_none_or(|last| report.is_due(last)) {
            self.ranks[rank].written = Some(report);
        }
    }

    fn scan_own_folder(&mut self, rank: usize) {
        let Reporter { playback, scanner, is_in_save, .. } = &mut self.ranks[rank];
        let scan = scanner.compare(&playback.folder, self.now_ms, None);
        for candidate in scanner.grader.on_scan(&scan, &|_| Form::Unknown) {
            scanner.grader.taken(&candidate, self.now_ms);
        }
        *is_in_save = scanner.grader.is_saving(self.now_ms, self.now_ms + NOTICE_MS);
    }

    fn find_own_writes(&mut self, rank: usize) {
        let Reporter { playback, scanner, own_writes, .. } = &mut self.ranks[rank];
        let open =
            playback.folder.iter().filter(|(path, file)| file.is_open && !scanner.grader.is_busy(path));
        let open = open.map(|(path, _)| path.clone()).collect();
        own_writes.observe(&open, &|path| playback.folder.get(path).map(version_of), self.now_ms);
    }

    /// The shared folder as the machine of rank 0 shows it. Only the files of rank 0 are open there.
    fn shared_view(&mut self, cache_ms: i64) -> Folder {
        let mut view = self.ranks[0].playback.folder.clone();
        for reporter in &mut self.ranks[1..] {
            reporter.cached.advance(self.now_ms - cache_ms);
            let cached = reporter.cached.folder.iter().filter(|(path, _)| !self.refreshed.contains(*path));
            let present = reporter.playback.folder.iter().filter(|(path, _)| self.refreshed.contains(*path));
            view.extend(
                cached.chain(present).map(|(path, file)| (path.clone(), File { is_open: false, ..*file })),
            );
        }
        view
    }

    fn scan_shared_folder(&mut self, cache_ms: i64) -> Result<(), String> {
        let now_ms = self.now_ms;
        let peers = self.peers.as_mut().expect("the folder is shared");
        peers.on_reports(&self.ranks[0].reports, now_ms);
        self.refreshed.extend(peers.files().iter().map(|file| file.path.clone()));
        let view = self.shared_view(cache_ms);
        let peers = self.peers.as_mut().expect("the folder is shared");
        let Reporter { scanner, is_in_save, .. } = &mut self.ranks[0];
        let mut scan = scanner.compare(&view, now_ms, None);
        peers.complete(&mut scan, &scanner.grader);
        let candidates = scanner.grader.on_scan(&scan, &|_| Form::Unknown);
        let has_other_save =
            peers.has_save_in_progress(&scanner.grader, &|path| view.get(path).map(version_of));
        for candidate in candidates {
            let is_checkpoint = candidate.kind == CandidateKind::Save && candidate.doubt.is_none();
            if is_checkpoint && has_other_save {
                continue;
            }
            // A save that the next one has followed under other names stays whole.
            let is_present = is_checkpoint && candidate.left_out.is_empty();
            if is_present && let Some(save) = self.run.save_in_progress(now_ms, REACTION_MS) {
                return Err(format!("at {now_ms} ms, a checkpoint is complete in the middle of {save}"));
            }
            scanner.grader.taken(&candidate, now_ms);
        }
        *is_in_save = has_other_save || scanner.grader.is_saving(now_ms, now_ms + NOTICE_MS);
        Ok(())
    }
}
