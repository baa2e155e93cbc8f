//! Proposes the entries at which the members compare their states. `muster_raft::comparison` does the rest.

use crate::forward::Forward;
use muster_model::command::Command;
use muster_raft::Role;
use std::time::Duration;
use tokio::time::Instant;

/// Interval of the leader's comparisons. Each costs one log entry, and one call between any two members.
const EVERY: Duration = Duration::from_secs(300);
/// Interval between checks whether a comparison is due, and between those of a state in doubt at first.
const LOOK: Duration = Duration::from_millis(200);
/// A state that stays in doubt is compared again after a tenth of that time, but at least this often.
const IN_DOUBT_EVERY_MAX: Duration = Duration::from_secs(30);

/// Runs on each member. It asks for a comparison when its rows have had none since they were read or replaced,
/// which also follows the rise of the cluster version, and while they are in doubt. The leader also asks after
/// its election, and periodically.
pub async fn run(forward: Forward) {
    let node = forward.node();
    let mut proposed = Instant::now();
    let mut trusted = Instant::now();
    let mut compared_term = None;
    loop {
        let status = node.status().borrow().clone();
        let led_term = (status.role == Role::Leader).then_some(status.term);
        let is_in_doubt = node.verdict().is_in_doubt();
        if !is_in_doubt {
            trusted = Instant::now();
        }
        let is_due = node.comparisons().borrow().newest().is_none()
            || (is_in_doubt && proposed.elapsed() >= (trusted.elapsed() / 10).min(IN_DOUBT_EVERY_MAX))
            || (led_term.is_some() && (led_term != compared_term || proposed.elapsed() >= EVERY));
        if is_due && is_possible(&forward).await {
            match forward.propose(vec![Command::CompareStates]).await {
                Ok(_) => (proposed, compared_term) = (Instant::now(), led_term),
                Err(error) => tracing::debug!(%error, "cannot propose a comparison of the states yet"),
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Whether all members know the command, and this one has reached the end of the log. The first entry of a
/// cluster is left to the leader.
async fn is_possible(forward: &Forward) -> bool {
    if !forward.read(|state| !state.is_blank() && state.rules().states_are_compared()) {
        return false;
    }
    match forward.node().leader_read_index().await {
        Ok(index) => forward.node().wait_applied(index).await.is_ok(),
        Err(_) => false,
    }
}
