//! When the steps of an attempt began and ended, and how long its saves held them up. Its worker measures
//! this. Out of scope: what it means for the effective time, which is in [`super::timesheet`].

use muster_format::Stored;

/// A known pace is replaced when the attempt has run longer by this time, and by a quarter, ms.
const REFRESH_MS: u64 = 5_000;

/// The steps of an attempt. Times count from the start of its program.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct Pace {
    /// When this was measured.
    pub ran_ms: u64,
    /// When the work on the first new step began.
    pub begun_ms: u64,
    /// The step before that one.
    pub from_step: u64,
    /// The newest step, and its time.
    pub last_step: u64,
    pub last_ms: u64,
    /// The usual time for one step.
    pub step_us: u64,
    /// Its steps have gone back, so their numbers tell no position.
    pub is_cyclic: bool,
    /// `None` unless the steps show what a save takes.
    pub pause: Option<SavePause>,
    /// The program has ended, so no step follows.
    pub is_final: bool,
}

/// How long the steps stand still for saves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct SavePause {
    pub each_ms: u64,
    /// Their share of the time since the first step.
    pub permille: u64,
}

impl Pace {
    /// Whether the log should get this instead of `known`. A day of training takes about 40 entries.
    #[must_use]
    pub fn replaces(&self, known: Option<&Self>) -> bool {
        known.is_none_or(|known| {
            let due_ms = known.ran_ms.saturating_add(known.ran_ms / 4).saturating_add(REFRESH_MS);
            let has_first_pause = self.pause.is_some() && known.pause.is_none();
            !known.is_final && self.last_ms > known.last_ms && (has_first_pause || self.ran_ms >= due_ms)
        })
    }

    /// The same with times that count from a start which was `ms` later.
    #[must_use]
    pub fn shifted(self, ms: u64) -> Self {
        Self {
            ran_ms: self.ran_ms.saturating_sub(ms),
            begun_ms: self.begun_ms.saturating_sub(ms),
            last_ms: self.last_ms.saturating_sub(ms),
            ..self
        }
    }

    /// When this attempt was at the step from which `next` continued. `None` if their steps do not tell.
    #[must_use]
    pub fn reached_ms(&self, next: &Self) -> Option<u64> {
        if self.is_cyclic || next.from_step <= self.from_step {
            return None;
        }
        let apart_ms = self.last_step.abs_diff(next.from_step).saturating_mul(self.step_us) / 1_000;
        Some(if next.from_step < self.last_step {
            self.last_ms.saturating_sub(apart_ms)
        } else {
            self.last_ms.saturating_add(apart_ms)
        })
    }
}

/// A save whose name or commit has a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct SavedStep {
    pub step: u64,
    /// The run time of the attempt at the commit, without the wait for the beginning of the upload.
    pub ms: u64,
}

/// The steps of the saves of an attempt. They show the pace of a program without metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct SavedSteps {
    /// The step from which the attempt started.
    pub from: u64,
    pub first: SavedStep,
    pub last: SavedStep,
}

impl SavedSteps {
    /// The time for one step. It takes two saves.
    #[must_use]
    pub fn step_us(&self) -> Option<u64> {
        let us = self.last.ms.saturating_sub(self.first.ms).saturating_mul(1_000);
        us.checked_div(self.last.step.saturating_sub(self.first.step))
    }

    /// When the first new step must have begun at this speed.
    #[must_use]
    pub fn begun_ms(&self, step_us: u64) -> Option<u64> {
        let steps = self.first.step.checked_sub(self.from)?;
        Some(self.first.ms.saturating_sub(steps.saturating_mul(step_us) / 1_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pace_enters_the_log_ever_less_often() {
        let at = |ms: u64| Pace { ran_ms: ms, last_ms: ms, ..Pace::default() };
        assert!(at(1).replaces(None));
        assert!(!at(120_000).replaces(Some(&at(100_000))));
        assert!(at(130_000).replaces(Some(&at(100_000))));
        assert!(!Pace { ran_ms: 900_000, ..at(100_000) }.replaces(Some(&at(100_000))), "no new step");
    }
}
