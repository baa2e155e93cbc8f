//! The two clocks of a log entry. The core never reads a clock: both times are inputs.

use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Milliseconds of the cluster's monotonic clock: the state's last tick, plus the time on the
/// leader's boot-time clock since its first commit. All timers of the core use ticks, so a wrong
/// wall clock does not affect them.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, Stored,
)]
#[serde(transparent)]
pub struct Tick(pub u64);

impl Tick {
    /// This tick plus `ms` milliseconds, saturating.
    #[must_use]
    pub fn plus(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds since `earlier`. 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Milliseconds since 1970-01-01 UTC. Used for display, cron and the age of versions, never for a timer.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, Stored,
)]
#[serde(transparent)]
pub struct Wall(pub i64);

/// The time of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Stamp {
    pub wall: Wall,
    pub tick: Tick,
}
