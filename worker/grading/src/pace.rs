//! When a state becomes a snapshot: a complete save at once, what follows it and the progress in busy files at a
//! pace, and all else as doubtful after some patience or at the end. Also for how long a stop waits.

use super::busy::Business;
use super::evidence::{QUIET_MS, SIGNAL_MS};
use super::files::{Closing, FileState};
use super::rounds::Round;
use super::{Candidate, CandidateKind, Grader, Scope, Weight};
use crate::names::{FileClass, is_usual_save};
use muster_model::training::grade::DoubtKind;

/// The time between two snapshots for rows and other additions, ms.
const PACE_MS: i64 = 30_000;
/// Snapshots that no save causes copy and upload at most this many bytes in a ms, on average: 10 MiB/s.
const BYTES_PER_MS: u64 = 10 << 10;
/// Rows are stored after this many times `settle`, if that is sooner than [`PACE_MS`].
const ROWS_SETTLES: i64 = 6;
/// A stop does not wait for an open file that has not changed for this long, ms.
const IDLE_MS: i64 = 60_000;
/// An unfinished save that has not changed for this long does not extend a grace period, ms.
const STALLED_MS: i64 = 30_000;

impl Grader {
    pub(crate) fn is_due(&self, present: &Candidate, now_ms: i64) -> bool {
        let round = self.round.as_ref().filter(|round| !round.is_taken);
        let is_new = round.is_some_and(|round| !round.is_stored || present.doubt.is_none());
        let weight = self.additions.weight.max(is_new.then_some(Weight::Report));
        let Some(weight) = weight else { return false };
        let kind = present.doubt.as_ref().map(|doubt| doubt.kind);
        // Without a byte of its own, a doubtful round has no work to keep.
        let has_bytes = self.untaken.iter().filter_map(|path| self.files.get(path)).any(|file| file.size > 0);
        let is_empty = round.is_some() && !has_bytes && self.additions.weight < Some(Weight::Rows);
        if kind.is_some() && is_empty {
            return false;
        }
        if let Some(end) = self.end {
            // A program that is done may clean up, and does not come back for its logs.
            return !(end.is_done()
                && present.kind != CandidateKind::Save
                && kind.is_some()
                && weight < Weight::Rows);
        }
        let since_ms = round.map_or(self.additions.since_ms, |round| round.last_ms);
        let bytes = self.bytes() + self.additions.sizes.values().sum::<u64>();
        let cost_ms = i64::try_from(bytes / BYTES_PER_MS).unwrap_or(i64::MAX);
        let has_waited = |pace_ms: i64| now_ms - self.taken_ms >= pace_ms.max(cost_ms);
        let settle_ms = self.settings.settle_ms;
        match (present.kind, kind) {
            (CandidateKind::Save, None) => true,
            (_, Some(DoubtKind::NoSave)) => has_waited(PACE_MS),
            (_, Some(_)) if weight == Weight::Log => false,
            (CandidateKind::Save, Some(_)) if self.is_large_save_growing(now_ms) => false,
            (CandidateKind::Save, Some(kind)) => {
                let is_stuck = is_new
                    && now_ms - since_ms >= self.patience_ms()
                    && (kind != DoubtKind::Open || has_waited(0));
                is_stuck || (now_ms - self.unsaved_ms >= self.patience_ms() && has_waited(PACE_MS))
            }
            (_, Some(_)) => now_ms - since_ms >= self.patience_ms() && has_waited(PACE_MS),
            (CandidateKind::Progress, None) if weight == Weight::State => has_waited(settle_ms),
            (CandidateKind::Progress, None) => has_waited(self.pace_of_rows_ms()),
            (CandidateKind::Amendment, None) if weight == Weight::Log => {
                self.has_save_to_amend() && now_ms - since_ms >= settle_ms && has_waited(PACE_MS)
            }
            (CandidateKind::Amendment, None) => {
                now_ms - since_ms >= settle_ms && has_waited(if self.last.is_amended { PACE_MS } else { 0 })
            }
        }
    }

    /// Results are stored at the pace of rows.
    pub(crate) fn is_series_due(&self, now_ms: i64) -> bool {
        let waited_ms = now_ms - self.taken_ms.max(self.unsaved_ms);
        waited_ms >= self.pace_of_rows_ms() && self.has_series()
    }

    fn pace_of_rows_ms(&self) -> i64 {
        PACE_MS.min(self.settings.settle_ms.saturating_mul(ROWS_SETTLES))
    }

    /// Whether the folder has the files of the last checkpoint. With `watch` alone, a resumed one is elsewhere.
    fn has_save_to_amend(&self) -> bool {
        self.settings.scope == Scope::Folder || self.last_save().is_some()
    }

    /// Whether the program is making a save that can be complete by `until_ms`, so that a stop should wait.
    #[must_use]
    pub fn is_saving(&self, now_ms: i64, until_ms: i64) -> bool {
        if self.last_change_of_results_ms().is_some_and(|changed_ms| now_ms - changed_ms < IDLE_MS) {
            return true;
        }
        let is_save = |path: &str, file: &FileState| {
            is_usual_save(path) && !file.is_changed_in_place && !self.habits.is_busy(&file.role)
        };
        if self.slow_first_saves(now_ms).any(|(path, file)| is_save(path, file)) {
            return true;
        }
        let Some(round) = self.round.as_ref().filter(|round| !round.is_taken) else { return false };
        let quiet_ms = now_ms - round.last_ms;
        let settle_ms = self.settings.settle_ms;
        match self.doubt(round, now_ms).map(|doubt| doubt.kind) {
            // The end stores such additions too.
            None => !self.is_minor_round(round),
            Some(DoubtKind::Open) if self.files_of(round).any(|(_, it)| it.closing == Closing::Open) => {
                quiet_ms < IDLE_MS
            }
            Some(DoubtKind::Unsettled)
                if self.is_stream(round) && round.last_ms - round.began_ms >= settle_ms =>
            {
                false
            }
            Some(DoubtKind::Unsettled) => quiet_ms < QUIET_MS || round.last_ms + settle_ms < until_ms,
            Some(DoubtKind::Lacks | DoubtKind::Undeclared) => quiet_ms < self.patience_ms(),
            Some(_) => quiet_ms < settle_ms.max(QUIET_MS),
        }
    }

    /// Whether a program that has got the signal of a stop at `signalled_ms` is still writing a save. Logs, tables and
    /// results do not count.
    #[must_use]
    pub fn is_writing_save(&self, now_ms: i64, signalled_ms: i64) -> bool {
        // A save that begins at the signal may grow so slowly that it seems to be a database.
        let is_for_signal = |path: &str, file: &FileState| {
            let is_late = file.begun_ms >= signalled_ms - SIGNAL_MS;
            (is_late && is_usual_save(path))
                || ((is_late || is_usual_save(path)) && !self.habits.is_busy(&file.role))
        };
        if self.slow_first_saves(now_ms).any(|(path, file)| is_for_signal(path, file)) {
            return true;
        }
        let is_save =
            |round: &&Round| !round.is_taken && !self.is_stream(round) && !self.is_minor_round(round);
        let Some(round) = self.round.as_ref().filter(is_save) else { return false };
        let pause_ms = match self.doubt(round, now_ms).map(|doubt| doubt.kind) {
            Some(DoubtKind::Open | DoubtKind::Lacks | DoubtKind::Undeclared | DoubtKind::Temporary) => {
                STALLED_MS
            }
            Some(_) => self.settings.settle_ms.max(QUIET_MS),
            None => QUIET_MS,
        };
        now_ms - round.last_ms < pause_ms
    }

    /// The files that may be a first save. One that takes long looks like a file that stays open.
    fn slow_first_saves(&self, now_ms: i64) -> impl Iterator<Item = (&String, &FileState)> {
        self.files.iter().filter(move |(path, file)| {
            file.business == Some(Business::StaysOpen)
                && file.closing == Closing::Open
                && file.class == FileClass::Data
                && now_ms - file.changed_ms < STALLED_MS
                && !self.has_finished_sibling(path, file)
        })
    }

    /// Whether a round has begun that no complete snapshot has.
    #[must_use]
    pub fn has_round(&self) -> bool {
        self.round.as_ref().is_some_and(|round| !round.is_taken)
    }

    /// Whether that round has gone on after a complete snapshot of it.
    #[must_use]
    pub fn is_save_continued(&self) -> bool {
        self.round.as_ref().is_some_and(|round| !round.is_taken && round.serial == self.last.round)
    }

    /// Whether busy files have work that no snapshot has.
    #[must_use]
    pub fn has_new_work(&self) -> bool {
        self.additions.weight >= Some(Weight::Rows)
    }
}
