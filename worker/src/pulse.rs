//! Shows that the loop of the agent runs. The process with the agent reports this to its supervisor, which
//! restarts a hanging agent. The tasks continue meanwhile.
//!
//! There is one pulse for a process, because a process that is supervised runs one agent.

use muster_host::clock::boot_ms;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Boot time of the last turn of the loop, ms. 0 before the first turn.
static LAST: AtomicU64 = AtomicU64::new(0);
static STARTED: Notify = Notify::const_new();

/// Records a turn of the loop.
pub(crate) fn beat() {
    if LAST.swap(boot_ms().max(1), Ordering::Relaxed) == 0 {
        STARTED.notify_one();
    }
}

/// Waits for the first turn. The agent then holds the tasks of the previous one. One caller can wait.
pub async fn started() {
    STARTED.notified().await;
}

/// Time since the last turn. The loop has at least one turn each second. `None` before the first one.
#[must_use]
pub fn silence() -> Option<Duration> {
    let last = LAST.load(Ordering::Relaxed);
    (last > 0).then(|| Duration::from_millis(boot_ms().saturating_sub(last)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pulse_begins_with_the_first_turn() {
        assert_eq!(silence(), None);
        beat();
        beat();
        started().await;
        assert!(silence().is_some_and(|silence| silence < Duration::from_secs(60)));
    }
}
