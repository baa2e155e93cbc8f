//! The extension of a grace period for a save, and what to tell the user of a task whose time has ended before its
//! save.

use muster_model::jobs::attempt::{PEER_GRACE_MS, QUICK_GRACE_MS};
use muster_model::training::last_save::{GraceLimit, SAVE_GRACE_MAX_MS};
use muster_model::values::duration::Millis;

/// A wait that ends this close to its limit was ended by that, ms.
const AT_LIMIT_MS: u64 = 100;

/// A grace period that goes on while the task writes a save. Times are of the boot-time clock, ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SaveTime {
    /// When the signal was sent.
    pub begun: u64,
    /// The end for a task that writes no save.
    pub certain: u64,
    /// The end in any case.
    pub latest: u64,
    /// What has set `latest`. `None` if the task had stopped writing before.
    pub limit: Option<GraceLimit>,
}

impl SaveTime {
    #[must_use]
    pub fn new(begun: u64, grace_ms: u64) -> Self {
        let latest = begun.saturating_add(grace_ms.max(SAVE_GRACE_MAX_MS));
        Self { begun, certain: begun.saturating_add(grace_ms), latest, limit: Some(GraceLimit::Longest) }
    }

    /// Ends the extension at this time at the latest. The grace period itself stays whole.
    pub fn limit_to(&mut self, at: u64, limit: GraceLimit) {
        let at = at.max(self.certain);
        if at < self.latest {
            (self.latest, self.limit) = (at, Some(limit));
        }
    }

    /// Applies an order to stop, which can only make the end earlier. `save_until`: how far its deadline lets a save
    /// go. `None` if it allows no extension.
    pub fn on_order(&mut self, now: u64, grace_ms: u64, save_until: Option<u64>, has_deadline: bool) {
        self.certain = self.certain.min(now.saturating_add(grace_ms));
        let limit = if has_deadline { GraceLimit::Deadline } else { GraceLimit::Useless };
        self.limit_to(save_until.unwrap_or(now), limit);
    }

    /// A notice or a drain is withdrawn.
    pub fn lift_deadline(&mut self) {
        if self.limit == Some(GraceLimit::Deadline) {
            *self = Self::new(self.begun, self.certain.saturating_sub(self.begun));
        }
    }

    /// The wait for the save is over.
    pub fn end(&mut self, now: u64) {
        if now.saturating_add(AT_LIMIT_MS) < self.latest {
            self.limit = None;
        }
        self.latest = self.latest.min(now);
    }

    /// How long the task had, ms.
    #[must_use]
    pub fn lasted_ms(self) -> u64 {
        let certain_ms = self.certain.saturating_sub(self.begun);
        let whole_ms = (self.latest.saturating_sub(self.begun) + AT_LIMIT_MS) / 1_000 * 1_000;
        whole_ms.max(certain_ms)
    }

    /// The part of `left_ms` before a deadline that the wait before the signal leaves for a save on the signal. Either
    /// save may be the long one, so they share the time.
    #[must_use]
    pub fn reserved_ms(left_ms: u64, grace_ms: u64) -> u64 {
        (left_ms / 2).min(SAVE_GRACE_MAX_MS).max(grace_ms)
    }
}

/// A grace period that ended before the task did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GraceOver {
    pub grace_ms: u64,
    /// `checkpoint.grace`. A drain, a notice or the end of another rank can leave less time. All other stops
    /// give the whole of it, or none.
    pub wanted_ms: u64,
    /// A drain or a notice has set a time by which the task must be gone.
    pub has_deadline: bool,
    /// What has ended the extension for a save. `None` without one.
    pub limit: Option<GraceLimit>,
}

impl GraceOver {
    /// The line for a task that committed nothing after the request to stop, and saves on its own.
    #[must_use]
    pub fn without_a_save(self) -> String {
        let then = "committed no checkpoint after the request to stop";
        match self.cut() {
            Some(cut) => format!("the task {then}: {cut}"),
            None => format!(
                "the task {then}, and still ran when its grace period of {} ended; if a save takes longer, set \
                 a longer `checkpoint.grace`",
                Millis(self.grace_ms)
            ),
        }
    }

    /// The end of a sentence about a save that was not finished.
    #[must_use]
    pub fn hint(self) -> String {
        self.cut().unwrap_or_else(|| {
            let grace = Millis(self.grace_ms);
            format!("its grace period of {grace} was too short: set a longer `checkpoint.grace`")
        })
    }

    /// How much time the stop has left and why, unless the grace period itself was too short.
    fn cut(self) -> Option<String> {
        let left = Millis(if self.grace_ms < 1_000 { self.grace_ms } else { self.grace_ms / 1_000 * 1_000 });
        // A rank can also fail long before the deadline of a notice.
        let is_for_peer = !self.has_deadline || [PEER_GRACE_MS, QUICK_GRACE_MS].contains(&self.grace_ms);
        let is_short = self.grace_ms < self.wanted_ms;
        Some(match self.limit {
            _ if is_short && is_for_peer => {
                format!("another rank of the gang failed or was lost, so this one was stopped within {left}")
            }
            // A program without a handler has had its time before the signal.
            Some(GraceLimit::Deadline) if self.grace_ms == 0 => {
                "the deadline of the drain or the notice came before the end of its save".to_owned()
            }
            Some(GraceLimit::Deadline) => {
                format!("the deadline of the drain or the notice left it only {left} to save")
            }
            _ if is_short => format!(
                "the drain or the notice left it only {left} to save, and `checkpoint.grace` is {}",
                Millis(self.wanted_ms)
            ),
            Some(GraceLimit::Longest) => {
                format!("a save gets at most {left} by default: set a longer `checkpoint.grace`")
            }
            Some(GraceLimit::MaxGrace) => {
                format!("the `--max-grace` of its queue left it only {left} to save after its time limit")
            }
            Some(GraceLimit::Reservation) => {
                format!(
                    "a reservation of its worker left it only {left} to save: set a longer `checkpoint.grace`"
                )
            }
            Some(GraceLimit::Spare) => {
                format!("it ran on the spare of a gang, which left it only {left} to save")
            }
            Some(GraceLimit::Useless) => {
                format!("it was stopped after {left}, because its save was of no use")
            }
            None => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_grace_period_names_its_cause() {
        for (grace_ms, has_deadline, cause) in [
            (PEER_GRACE_MS, false, "another rank of the gang failed or was lost"),
            (PEER_GRACE_MS, true, "another rank of the gang failed or was lost"),
            (QUICK_GRACE_MS, false, "another rank of the gang failed or was lost"),
            (20_400, true, "the drain or the notice left it only 20s"),
            // A preemption, the end of a time slice, or a cancel.
            (60_000, false, "set a longer `checkpoint.grace`"),
            (60_000, true, "set a longer `checkpoint.grace`"),
        ] {
            let over = GraceOver { grace_ms, wanted_ms: 60_000, has_deadline, limit: None };
            for line in [over.hint(), over.without_a_save()] {
                assert!(line.contains(cause), "{line}");
            }
        }
    }

    #[test]
    fn extended_grace_period_names_the_limit_that_has_cut_the_save() {
        for (save_until, limit, ended, cause) in [
            (u64::MAX, None, 301_000, "at most 5m by default"),
            (41_000, None, 41_000, "the deadline of the drain or the notice left it only 40s"),
            (
                u64::MAX,
                Some((21_000, GraceLimit::MaxGrace)),
                21_000,
                "`--max-grace` of its queue left it only 20s",
            ),
            // No limit shortens the grace period itself.
            (
                u64::MAX,
                Some((2_000, GraceLimit::Reservation)),
                11_000,
                "reservation of its worker left it only 10s",
            ),
            // The task has not been writing.
            (41_000, None, 10_999, "grace period of 10s"),
        ] {
            let mut time = SaveTime::new(1_000, 10_000);
            let has_deadline = save_until < u64::MAX;
            time.on_order(1_000, 10_000, Some(save_until), has_deadline);
            if let Some((at, limit)) = limit {
                time.limit_to(at, limit);
            }
            time.end(ended);
            let over =
                GraceOver { grace_ms: time.lasted_ms(), wanted_ms: 10_000, has_deadline, limit: time.limit };
            assert!(over.hint().contains(cause), "{}", over.hint());
        }
    }

    #[test]
    fn order_without_an_extension_ends_it_and_a_repeated_one_does_not() {
        let mut time = SaveTime::new(0, 10_000);
        time.on_order(15_000, 10_000, Some(u64::MAX), false);
        assert_eq!(time, SaveTime::new(0, 10_000));
        time.on_order(20_000, 0, None, false);
        assert_eq!(time.latest, 20_000);
    }

    #[test]
    fn withdrawn_deadline_gives_a_save_its_longest_time() {
        let mut time = SaveTime::new(0, 10_000);
        time.on_order(0, 10_000, Some(17_000), true);
        time.lift_deadline();
        assert_eq!(time, SaveTime::new(0, 10_000));
    }

    #[test]
    fn wait_before_the_signal_leaves_half_of_the_time() {
        let reserved = [15_000, 120_000, 3_600_000].map(|left_ms| SaveTime::reserved_ms(left_ms, 10_000));
        assert_eq!(reserved, [10_000, 60_000, 300_000]);
    }
}
