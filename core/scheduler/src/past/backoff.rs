//! The backoff before a retry at a past time. Its end is not recorded, so the retry policy and the earlier
//! attempts give its bounds. Out of scope: the delays after failures of the platform.

use super::{End, Span};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::jobs::retry::Backoff;
use muster_model::time::Wall;
use muster_model::values::rfc3339::rfc3339;

/// The backoff of one index.
#[derive(Debug, Clone, Copy)]
pub(super) struct PastBackoff {
    failed: Wall,
    earliest_end: Wall,
    latest_end: Wall,
}

impl PastBackoff {
    /// The backoff that ended first, if all `waiting` indices may have been in one. Otherwise an index was
    /// free to start. `spans`: the attempts of one task or index, by index and number. `stopped`: the last
    /// time at which all attempts of its group had ended.
    pub fn at(
        time: Wall,
        common: &TaskCommon,
        spans: &[&Span],
        waiting: u32,
        stopped: Option<Wall>,
    ) -> Option<Self> {
        let indices = spans.chunk_by(|a, b| a.at.index == b.at.index);
        let all: Vec<Self> = indices.filter_map(|own| Self::of_index(time, common, own, stopped)).collect();
        if all.len() < waiting as usize {
            return None;
        }
        all.into_iter().min_by_key(|backoff| backoff.earliest_end)
    }

    fn of_index(time: Wall, common: &TaskCommon, spans: &[&Span], stopped: Option<Wall>) -> Option<Self> {
        let position = spans.iter().rposition(|span| span.placed <= time)?;
        let last = spans[position];
        let failed = last.end.as_ref().filter(|end| end.at <= time && is_retried_failure(last))?.at;
        // A group that has stopped takes back the failures that a peer caused, and their backoff.
        let may_be_excused = |end: Wall| stopped.is_some_and(|stopped| end <= stopped);
        // The delay grows with the count of failures. A checkpoint, a stall or a rerun can reset that count
        // without a record, so only the failures since then are certain to count.
        let placed = &spans[..=position];
        let is_counted = |span: &Span| {
            let stays = |end: &End| end.cause != Cause::Stalled && !may_be_excused(end.at);
            is_retried_failure(span) && !span.has_saved && span.end.as_ref().is_some_and(stays)
        };
        let fewest = placed.iter().rev().take_while(|span| is_counted(span)).count().max(1) as u32;
        let most = placed.iter().filter(|span| is_retried_failure(span)).count() as u32;
        // A span lacks the token that seeds the jitter, so the bounds cover the whole jitter.
        let steady = Backoff { jitter_permille: 0, ..common.retry.backoff };
        let jitter = u64::from(common.retry.backoff.jitter_permille.min(1_000));
        let shortest_ms = if may_be_excused(failed) || common.skips_backoff(fewest, last.has_saved) {
            0
        } else {
            steady.delay_ms(fewest, 0).saturating_mul(1_000 - jitter) / 1_000
        };
        let longest_ms = if common.skips_backoff(most, false) {
            0
        } else {
            steady.delay_ms(most, 0).saturating_mul(1_000 + jitter) / 1_000
        };
        let after = |ms: u64| Wall(failed.0.saturating_add_unsigned(ms));
        let backoff = Self { failed, earliest_end: after(shortest_ms), latest_end: after(longest_ms) };
        (time < backoff.latest_end).then_some(backoff)
    }

    /// Whether even the shortest possible backoff had not ended at this time.
    pub fn is_certain(&self, time: Wall) -> bool {
        time < self.earliest_end
    }

    pub fn reason(&self, time: Wall) -> String {
        let failed = rfc3339(self.failed.0);
        let (verb, bound, end) = if self.is_certain(time) {
            ("lasted", "at least", self.earliest_end)
        } else {
            ("may have lasted", "at most", self.latest_end)
        };
        let end = rfc3339(end.0);
        format!("an attempt failed at {failed}, and the backoff before its retry {verb} until {bound} {end}")
    }
}

fn is_retried_failure(span: &Span) -> bool {
    span.end.as_ref().is_some_and(|end| end.retried && end.cause.is_charged())
}
