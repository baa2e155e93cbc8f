//! The grace period after the signal of a stop. A save in progress extends it, because a kill would lose that save.
//! Results and logs do not.

use crate::Action;
use crate::gang::notes::{Poll, Topic};
use crate::machine::Phase;
use crate::rank::Rank;
use crate::turn::Turn;

/// Time between two looks at a checkpoint directory that is not watched, and between two reads of reports, ms.
const LOOK_EVERY_MS: u64 = 250;
/// The looks begin this long before the usual end, ms.
const LOOK_AHEAD_MS: u64 = 1_000;
/// A program that commits by itself writes its next file, or asks for the commit, within this time, ms.
const PAUSE_MS: i64 = 3_000;
/// After its save, a program gets this long to exit, ms.
const EXIT_MS: u64 = 1_000;

#[derive(Debug, Clone)]
pub(crate) struct Grace {
    until_ms: u64,
    latest_ms: u64,
    /// When the save that has extended the period was last seen in progress.
    saving_ms: Option<u64>,
    reports: Poll,
    look: Look,
    /// The wall time of the last write that a look has found.
    written_ms: Option<i64>,
}

#[derive(Debug, Clone, Copy)]
enum Look {
    DueAt(u64),
    Running,
}

impl Rank {
    pub fn on_grace(&mut self, until_ms: u64, latest_ms: u64, turn: &mut Turn) {
        let Phase::Signalled { grace, .. } = &mut self.phase else {
            return turn.act(Action::EndGrace);
        };
        let first_ms = until_ms.saturating_sub(LOOK_AHEAD_MS);
        *grace = Some(Grace {
            until_ms,
            latest_ms,
            saving_ms: None,
            reports: Poll::from(Topic::Reports, LOOK_EVERY_MS, first_ms),
            look: match grace.as_ref().map(|before| before.look) {
                Some(Look::Running) => Look::Running,
                _ => Look::DueAt(first_ms),
            },
            written_ms: grace.as_ref().and_then(|before| before.written_ms),
        });
    }

    pub fn on_looked(&mut self, written_ms: Option<i64>, turn: &Turn) {
        if let Phase::Signalled { grace: Some(grace), .. } = &mut self.phase {
            grace.look = Look::DueAt(turn.after(LOOK_EVERY_MS));
            grace.written_ms = written_ms;
        }
    }

    pub fn advance_grace(&mut self, turn: &mut Turn) -> Option<()> {
        let Phase::Signalled { wall_ms, stop, grace: Some(mut grace) } = self.phase.clone() else {
            return None;
        };
        // 1. Learn what this rank and the others are writing.
        let has_read = self.poll_reports(&mut grace.reports, turn).is_some();
        if self.records.folder.is_none()
            && let Look::DueAt(at_ms) = grace.look
            && turn.is_due(at_ms)
        {
            grace.look = Look::Running;
            turn.act(Action::Look);
        }
        // 2. Decide.
        let is_saving = self.is_writing_save(turn) || self.reports.has_writing_rank(turn.now);
        let is_extended = turn.is_due(grace.until_ms) && is_saving;
        grace.saving_ms = if is_extended { Some(turn.now.ms) } else { grace.saving_ms };
        let end_ms = grace.saving_ms.map_or(grace.until_ms, |saving_ms| saving_ms + EXIT_MS);
        let is_over = self.is_abandoned || turn.is_due(end_ms.min(grace.latest_ms));
        if is_over {
            turn.act(Action::EndGrace);
        }
        self.phase = Phase::Signalled { wall_ms, stop, grace: (!is_over).then_some(grace) };
        (is_over || has_read).then_some(())
    }

    /// Whether the signalled program of this rank writes a save, or waits for its commit. One that saves again and
    /// again gets only the save that it was making when its usual time was over.
    pub fn is_writing_save(&self, turn: &Turn) -> bool {
        let Phase::Signalled { grace: Some(grace), .. } = &self.phase else { return false };
        let is_recent = |written_ms: i64| turn.now.wall_ms - written_ms < PAUSE_MS;
        let is_writing = self.scans.view.is_writing_save || grace.written_ms.is_some_and(is_recent);
        let finished_ms = self.scans.saved_ms.max(self.requests.answered_ms);
        (is_writing || self.has_requests()) && finished_ms < Some(grace.until_ms)
    }
}
