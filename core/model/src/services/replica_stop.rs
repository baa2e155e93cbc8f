//! The times of a replica's stop, which the leader and the worker have to agree on.
//!
//! ```text
//! notice ── serves on ──▶ stop ── drain ──▶ signal ── grace ──▶ SIGTERM, SIGKILL, report ──▶ deadline
//! ```

use crate::jobs::attempt::{STOP_SLACK_MS, TERM_TO_KILL_MS};

/// The drain of a service that states none, ms.
pub const DRAIN_DEFAULT_MS: u64 = 30_000;
/// Shortest drain, ms. In this time the gateways learn that the replica gets no more requests.
pub const DRAIN_MIN_MS: u64 = 1_000;
/// How long a replica serves on after a preemption notice without a deadline, ms.
const WITHOUT_DEADLINE_MS: u64 = 30_000;
/// Time from the end of the grace period until the end of the attempt is reported, ms.
const LAST_MS: u64 = TERM_TO_KILL_MS + STOP_SLACK_MS;

/// How long a replica serves on after a notice that comes `notice_ms` before its deadline. If the
/// notice is too short for everything, its first half is for the start of a replacement.
#[must_use]
pub fn serves_on_ms(drain_ms: u64, grace_ms: u64, notice_ms: Option<u64>) -> u64 {
    let Some(notice_ms) = notice_ms else { return WITHOUT_DEADLINE_MS };
    let whole = drain_ms.saturating_add(grace_ms).saturating_add(LAST_MS);
    notice_ms.saturating_sub(whole.min((notice_ms / 2).max(LAST_MS + 2 * DRAIN_MIN_MS)))
}

/// The longest drain of a replica that must have ended in `left_ms`. Requests are worth more than an
/// orderly exit, so a drain that does not fit leaves only a quarter of the time to the grace period.
#[must_use]
pub fn drain_within(drain_ms: u64, grace_ms: u64, left_ms: Option<u64>) -> u64 {
    let Some(room) = left_ms.map(|ms| ms.saturating_sub(LAST_MS)) else { return drain_ms };
    drain_ms.min(room - grace_ms.min(room / 4))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_notice_is_shared_by_the_replacement_and_the_drain() {
        for (notice_ms, serves_ms, drain_ms) in [
            (3_600_000, 3_537_000, 30_000),
            (120_000, 60_000, 30_000),
            (30_000, 15_000, 9_000),
            (6_000, 1_000, 1_500),
            (2_000, 0, 0),
        ] {
            assert_eq!(serves_on_ms(30_000, 30_000, Some(notice_ms)), serves_ms, "{notice_ms}");
            assert_eq!(drain_within(30_000, 30_000, Some(notice_ms - serves_ms)), drain_ms, "{notice_ms}");
        }
    }
}
