//! Two loops over the sessions of this member. One keeps the workers whose renewal is overdue, as long as the
//! leader lives. The other moves sessions to a member that has fewer, as after its restart: otherwise the next
//! failure could take most sessions at once.

use super::table::{Moves, Table};
use crate::forward::Forward;
use crate::membership::standing;
use futures::future::join_all;
use parking_lot::Mutex;
use std::sync::Weak;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Time between two searches for overdue renewals.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Time between two comparisons with the other members. Each session has a renewal in between, so the last
/// moves are done.
const COMPARE_EVERY: Duration = Duration::from_secs(3);
/// A member that needs longer to answer gets no sessions.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// A difference of up to this many sessions, or of a tenth, is worth no move.
const DIFFERENCE_MIN: usize = 16;
/// Maximum number of moves after one comparison. They cost less than the heartbeats of a thousand workers.
const MOVES_MAX: usize = 300;

/// What the loops need. They end with the table.
#[derive(Clone)]
pub(super) struct Upkeep {
    pub forward: Forward,
    pub table: Weak<Mutex<Table>>,
}

impl Upkeep {
    fn with<T>(&self, work: impl FnOnce(&mut Table) -> T) -> Option<T> {
        self.table.upgrade().map(|table| work(&mut table.lock()))
    }

    pub async fn keep_sessions(self) {
        while let Some(overdue) = self.with(|table| table.look(Instant::now())) {
            // Heartbeats of Raft would not do: they also come from a leader that lacks its majority, or that
            // cannot hear this member. The workers must then leave in time for their leases.
            if overdue > 0 && self.forward.node().leader_read_index().await.is_ok() {
                self.with(|table| table.on_leader_lives(Instant::now()));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    pub async fn spread_sessions(self) {
        while let Some(own) = self.with(|table| table.served_sessions()) {
            let moves = match own {
                Some(own) if own > DIFFERENCE_MIN => self.moves_from(own).await,
                _ => None,
            };
            self.with(|table| table.moves = moves);
            sleep(COMPARE_EVERY).await;
        }
    }

    /// The moves to the voter with the fewest sessions. `None` if no other one serves its sessions in time.
    async fn moves_from(&self, own: usize) -> Option<Moves> {
        let mut others = self.forward.node().status().borrow().members.clone();
        others.retain(|member| member.voter && member.id != self.forward.member());
        let mut asked = Vec::new();
        for member in &others {
            asked.push(standing::ask(self.forward.peers(), member, ANSWER_WITHIN));
        }
        let replies = join_all(asked).await;
        let counts = others.iter().zip(replies);
        let (fewest, to) =
            counts.filter_map(|(it, reply)| Some((reply?.served_sessions?, &it.address))).min()?;
        Some(Moves { to: to.clone(), left: surplus(own, usize::try_from(fewest).ok()?, others.len() + 1) })
    }
}

/// How many sessions move to the member with the `fewest`. All other members may send theirs at the same time.
fn surplus(own: usize, fewest: usize, members: usize) -> usize {
    let difference = own.saturating_sub(fewest);
    if difference > DIFFERENCE_MIN.max(own / 10) { (difference / members).min(MOVES_MAX) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_spread_slowly_and_come_to_rest() {
        for (own, fewest, moved) in
            [(10_000, 0, MOVES_MAX), (90, 0, 30), (7_000, 6_300, 0), (16, 0, 0), (20, 900, 0)]
        {
            assert_eq!(surplus(own, fewest, 3), moved, "{own} and {fewest}");
        }
    }
}
