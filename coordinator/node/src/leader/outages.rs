//! Proposes `Command::CountOutage` when the ticks of a leader have fallen behind the wall clock, because it
//! was suspended or had no majority. The first entry of a term does the same for the time before it.

use crate::forward::Forward;
use muster_model::command::Command;
use muster_raft::Role;
use muster_state::State;
use muster_storage::util::clock::TermClock;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two looks.
const LOOK: Duration = Duration::from_millis(250);
/// The ticks have stood still if they fall behind by this much, ms.
const BEHIND_MS: i64 = 2_000;

/// Compares the clocks until the member stops.
pub async fn run(forward: Forward, clock: Arc<TermClock>) {
    // The difference of the clocks up to which outages are counted.
    let mut counted = i64::MAX;
    loop {
        tokio::time::sleep(LOOK).await;
        let role = forward.node().status().borrow().role;
        if role == Role::Stopped {
            return;
        }
        let now = clock.stamp();
        let behind = now.wall.0.saturating_sub_unsigned(now.tick.0);
        if behind.saturating_sub(counted) < BEHIND_MS {
            counted = counted.min(behind);
            continue;
        }
        let is_needed = role == Role::Leader && forward.read(State::has_promised_times);
        if !is_needed || forward.propose_here(vec![Command::CountOutage]).await.is_ok() {
            counted = behind;
        }
    }
}
