//! Decides when to warn that a folder goes on changing without a complete checkpoint. It shares no state with the
//! [`crate::Grader`], because it has to expose the grader's wrong guesses. Out of scope: the cause, which only the
//! caller knows, and the way of the warning to the user.
//!
//! ```text
//! scans ──► series (versions of each kind of file) ──► is it due? ──► done (which file ends a save?)
//! ```

mod done;
#[cfg(test)]
mod risk_test;
mod series;

use crate::names::FileClass;
use crate::{Change, FolderScan, Settings, Writing};
use muster_model::training::grade::{Doubt, DoubtKind};
use muster_model::training::risk::{RiskCause, RiskWarning, WARNING_AFTER_MS};
use series::WriteHistory;

pub use done::glob_of;

const AFTER_MS: i64 = WARNING_AFTER_MS.cast_signed();
/// The warning needs this many rewrites.
const REWRITES_MIN: usize = 3;
/// Changes that look like one save count as rewrites after this time, ms. They are then rather a trajectory.
const LONGEST_SAVE_MS: i64 = 15 * 60_000;
/// The ranks above 0 warn this much later, so that the event has the `done` that only rank 0 can propose. Workers
/// report every 5 s.
const OTHER_RANKS_MS: i64 = 10_000;
/// A `checkpoint.done` that none of the first saves has matched is most likely misspelled, and its author still looks.
const UNMATCHED_DONE_MS: i64 = 10_000;

/// Follows the changes of one rank's folder that no complete checkpoint has.
#[derive(Debug, Clone)]
pub struct RiskTracker {
    settings: Settings,
    history: WriteHistory,
    /// `None` if nothing but logs has changed since the last advance.
    unsaved: Option<UnsavedChanges>,
    has_advanced: bool,
    /// Since when the worker cannot store what it finds.
    failing_since_ms: Option<i64>,
}

/// The changes since the last advance.
#[derive(Debug, Clone)]
struct UnsavedChanges {
    first_ms: i64,
    last_ms: i64,
    longest_rest_ms: i64,
    count: usize,
    has_matched_done: bool,
    /// The warning was due, and so stays until the next advance.
    is_warned: bool,
}

impl UnsavedChanges {
    fn new(at_ms: i64) -> Self {
        Self {
            first_ms: at_ms,
            last_ms: at_ms,
            longest_rest_ms: 0,
            count: 0,
            has_matched_done: false,
            is_warned: false,
        }
    }

    fn add(&mut self, at_ms: i64) {
        self.longest_rest_ms = self.longest_rest_ms.max(at_ms - self.last_ms);
        self.last_ms = self.last_ms.max(at_ms);
        self.count += 1;
    }

    /// Whether they have gone on for `span_ms`. A program that rests much longer than before has stopped.
    fn have_lasted(&self, span_ms: i64, now_ms: i64) -> bool {
        let goes_on = now_ms - self.last_ms <= 2 * self.longest_rest_ms;
        let until_ms = if goes_on { now_ms } else { self.last_ms };
        until_ms - self.first_ms >= span_ms
    }
}

impl RiskTracker {
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            history: WriteHistory::default(),
            unsaved: None,
            has_advanced: false,
            failing_since_ms: None,
        }
    }

    /// Takes the changes, the removals and the open files of a scan.
    pub fn on_scan(&mut self, scan: &FolderScan) {
        for removal in &scan.removals {
            self.history.on_removal(&removal.path);
        }
        let mut changes: Vec<&Change> = scan.changes.iter().filter(|change| self.is_work(change)).collect();
        changes.sort_by_key(|change| change.at_ms);
        for change in changes {
            self.history.on_change(change, self.settings.class_of(&change.path));
            // The clock of a file server can differ from that of the worker.
            let unsaved = self.unsaved.get_or_insert_with(|| UnsavedChanges::new(scan.now_ms));
            unsaved.add(scan.now_ms);
            unsaved.has_matched_done |= self.settings.is_done(&change.path);
        }
        self.history.on_writers(&scan.open);
    }

    /// A complete checkpoint has got more than logs, or the attempt has resumed from one.
    pub fn on_advance(&mut self) {
        self.unsaved = None;
        self.has_advanced = true;
        self.history.on_advance();
    }

    /// The warning, if it is due. `cause`: what the caller knows about the lack of a checkpoint.
    ///
    /// It is due after a minute of changes with three rewrites. The minute begins with the first change after the
    /// last advance, because a program can compute for hours between two saves. It is also due after a minute in which
    /// the worker has failed to store a change.
    pub fn warning(&mut self, now_ms: i64, cause: RiskCause) -> Option<RiskWarning> {
        if !self.is_due(now_ms, &cause) {
            return None;
        }
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.is_warned = true;
        }
        let cause = self.clarify(cause);
        let done = if cause.is_about_end_of_save() { self.fitting_done() } else { None };
        let cause = match self.history.restless_file() {
            Some(file) if done.is_none() && is_vague(&cause) => RiskCause::NeverRests(file.to_owned()),
            _ => cause,
        };
        Some(RiskWarning { rank: self.settings.rank, cause, done })
    }

    /// Whether a change is more than a log.
    fn is_work(&self, change: &Change) -> bool {
        match self.settings.class_of(&change.path) {
            FileClass::Log => false,
            // Such a file may be the only save of a program, if that writes it again and again.
            FileClass::Report | FileClass::Description => {
                !self.has_advanced && matches!(change.writing, Writing::Updated | Writing::Replaced)
            }
            FileClass::Data | FileClass::Text | FileClass::Rows | FileClass::Database => true,
        }
    }

    fn is_due(&mut self, now_ms: i64, cause: &RiskCause) -> bool {
        let after_ms = if self.settings.rank == 0 { AFTER_MS } else { AFTER_MS + OTHER_RANKS_MS };
        self.failing_since_ms = cause.is_failure().then(|| self.failing_since_ms.unwrap_or(now_ms));
        let has_long_failed = self.failing_since_ms.is_some_and(|since_ms| now_ms - since_ms >= after_ms);
        // No scan shows whether such a folder changes.
        if has_long_failed && matches!(cause, RiskCause::Unreadable(_)) {
            return true;
        }
        let Some(unsaved) = &self.unsaved else { return false };
        // One save that cannot be stored is enough, because the next one may come an hour later.
        if unsaved.is_warned || has_long_failed {
            return true;
        }
        let lacks_done = self.settings.done.is_some() && !self.has_advanced && !unsaved.has_matched_done;
        let after_ms = if lacks_done && !cause.is_failure() { UNMATCHED_DONE_MS } else { after_ms };
        if !unsaved.have_lasted(after_ms, now_ms) {
            return false;
        }
        // After a failure, it does not matter whether the changes are those of one save.
        let counts_all = cause.is_failure() || unsaved.have_lasted(LONGEST_SAVE_MS, now_ms);
        let rewrites = if counts_all { unsaved.count } else { self.history.unsaved_rewrites() };
        rewrites >= REWRITES_MIN
    }

    /// The cause as the user should read it.
    fn clarify(&self, cause: RiskCause) -> RiskCause {
        let has_matched = self.unsaved.as_ref().is_some_and(|unsaved| unsaved.has_matched_done);
        match (cause, &self.settings.done) {
            (cause @ (RiskCause::OwnCommits | RiskCause::Unwatched(_)), _) => cause,
            // No save can be complete then, whatever holds up the doubtful ones just now.
            (cause, Some(done)) if !has_matched && !cause.is_failure() => {
                RiskCause::Doubt(Doubt { kind: DoubtKind::Undeclared, file: done.text().to_owned() })
            }
            (RiskCause::Doubt(Doubt { kind: DoubtKind::Lacks, file }), _) => {
                RiskCause::Doubt(Doubt { kind: DoubtKind::Lacks, file: file.replace('#', "*") })
            }
            (cause, _) => cause,
        }
    }

    /// A `checkpoint.done` for the saves so far, unless the job's own one matches the same file.
    fn fitting_done(&self) -> Option<String> {
        if self.settings.rank > 0 {
            return None;
        }
        let proposal = done::propose(&self.history)?;
        if self.settings.is_done(proposal.newest_path) { None } else { Some(proposal.glob) }
    }
}

/// Whether a file that never rests explains more than this cause.
fn is_vague(cause: &RiskCause) -> bool {
    match cause {
        RiskCause::Doubt(doubt) => matches!(doubt.kind, DoubtKind::Open | DoubtKind::Unsettled),
        other => *other == RiskCause::Unknown,
    }
}
