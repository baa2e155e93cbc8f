//! How long the last commits of an ended attempt may take, and when an upload is tried again.

use crate::Action;
use crate::rank::Rank;
use crate::turn::{Now, Turn};

/// The first and the longest pause before a retry, if the store does not answer, ms. The pause doubles.
const PAUSE_FIRST_MS: u64 = 200;
const PAUSE_LAST_MS: u64 = 10_000;
/// Within this time before an end, the pause is at most [`PAUSE_NEAR_MS`], so that a store that returns just in time
/// is used, ms.
const NEAR_MS: u64 = 30_000;
const PAUSE_NEAR_MS: u64 = 1_000;
/// The last try begins this long before the end, ms.
const LAST_TRY_MS: u64 = 500;
/// Coordinators that have not answered a report for this long are away, ms. The agent repeats it every two seconds.
const AWAY_MS: u64 = 10_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct Limits {
    /// When the machine may be gone.
    pub gone_ms: Option<u64>,
    /// See [`Event::Cancelled`](crate::Event::Cancelled).
    pub is_cancelled: bool,
    /// An ended rank waits for the store to take a note.
    pub is_probing: bool,
    /// `None` while the program runs.
    patience: Option<Patience>,
}

#[derive(Debug, Clone, Copy)]
struct Patience {
    length_ms: u64,
    /// `None` while the time does not count. All of it begins again afterwards.
    until_ms: Option<u64>,
}

/// The pauses between the tries of one upload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retry {
    pub failed_ms: u64,
    pause_ms: u64,
}

impl Retry {
    /// The pause after a failure that follows those `before`.
    pub fn after(before: Option<Self>, now: Now) -> Self {
        let pause_ms = before.map_or(PAUSE_FIRST_MS, |before| (before.pause_ms * 2).min(PAUSE_LAST_MS));
        Self { failed_ms: now.ms, pause_ms }
    }

    /// When the next try begins, if none is of use after `end_ms`.
    pub fn due_ms(self, end_ms: u64) -> u64 {
        let left_ms = end_ms.saturating_sub(self.failed_ms);
        let pause_ms = self.pause_ms.min(left_ms.saturating_sub(NEAR_MS).max(PAUSE_NEAR_MS));
        let until_last_ms = left_ms.saturating_sub(LAST_TRY_MS);
        self.failed_ms + if until_last_ms == 0 { pause_ms } else { pause_ms.min(until_last_ms) }
    }
}

impl Limits {
    pub fn on_exit(&mut self, length_ms: u64, now: Now) {
        self.patience = Some(Patience { length_ms, until_ms: Some(now.ms.saturating_add(length_ms)) });
    }

    /// The time before which an upload should succeed.
    pub fn end_ms(&self) -> u64 {
        self.gone_ms.unwrap_or(u64::MAX)
    }
}

impl Rank {
    pub fn on_cancelled(&mut self, turn: &mut Turn) {
        let may_save = self.records.folder.is_some() || self.has_commits();
        if !std::mem::replace(&mut self.limits.is_cancelled, true) && may_save {
            turn.act(Action::RecordCancel);
        }
    }

    /// Whether the ended attempt gives up what is not committed.
    pub fn is_out_of_time(&mut self, turn: &mut Turn) -> bool {
        if !self.setup.outlasts_deadline && self.limits.gone_ms.is_some_and(|at_ms| turn.is_due(at_ms)) {
            return true;
        }
        let is_suspended = self.is_patience_suspended(turn);
        let Some(patience) = &mut self.limits.patience else { return false };
        patience.until_ms =
            patience.until_ms.or(Some(turn.after(patience.length_ms))).filter(|_| !is_suspended);
        patience.until_ms.is_some_and(|at_ms| turn.is_due(at_ms))
    }

    /// An outage of the store has no limit, as for outputs. Neither has one of the coordinators, because only they can
    /// start the next attempt. No attempt follows a cancelled one.
    fn is_patience_suspended(&self, turn: &mut Turn) -> bool {
        let lacks_store =
            self.commits.is_retrying() || self.do_results_lack_store() || self.limits.is_probing;
        let asked_ms = self.commits.asked_ms().into_iter().chain(self.results.asked_ms()).min();
        let is_uploading = self.commits.is_uploading() || self.results.is_uploading();
        lacks_store
            || (self.limits.is_cancelled && is_uploading)
            || asked_ms.is_some_and(|asked_ms| turn.is_due(asked_ms + AWAY_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_is_tried_each_second_before_the_deadline_and_once_more_at_its_end() {
        for end_ms in (1_000..120_000).step_by(997) {
            let mut ms = 0;
            let mut retry = None;
            while ms + LAST_TRY_MS < end_ms {
                let next = *retry.insert(Retry::after(retry, Now { ms, wall_ms: 0 }));
                let pause_ms = next.due_ms(end_ms) - ms;
                let most_ms = if end_ms - ms <= NEAR_MS { PAUSE_NEAR_MS } else { PAUSE_LAST_MS };
                assert!((1..=most_ms).contains(&pause_ms), "{ms} {pause_ms} {end_ms}");
                ms += pause_ms;
            }
            assert_eq!(ms + LAST_TRY_MS, end_ms, "the last try");
        }
    }

    #[test]
    fn pause_between_uploads_doubles_up_to_its_limit() {
        let now = Now { ms: 0, wall_ms: 0 };
        let retries =
            std::iter::successors(Some(Retry::after(None, now)), |it| Some(Retry::after(Some(*it), now)));
        let pauses: Vec<u64> = retries.take(8).map(|retry| retry.due_ms(u64::MAX)).collect();
        assert_eq!(pauses, [200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
    }
}
