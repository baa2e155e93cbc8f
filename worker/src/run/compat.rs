//! The barriers of 0.4.0: the ranks of a gang leave marks in the store, and a group has a flag of its own. They
//! serve gangs with an older worker, and clusters below version 5. They end with the release that no longer runs
//! beside 0.4.0.

use super::prepare::Preparer;
use bytes::Bytes;
use muster_agent::StartOrder;
use muster_model::jobs::attempt::Outcome;
use muster_model::workers::instruction::LaunchOrder;
use std::time::Duration;

/// The first and the longest pause of a rank that waits for a mark.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Whether the ranks of the gang wait for each other's marks, as a worker of 0.4.0 decides it.
pub(super) fn uses_marks(launch: &LaunchOrder) -> bool {
    let is_slow = launch.process.packages.is_some() || launch.objects.iter().any(|it| it.outside().is_some());
    !launch.has_barrier && is_slow && launch.gang.as_ref().is_some_and(|gang| gang.hosts.len() > 1)
}

/// Whether the rank waits for the leader because of its group.
pub(super) fn has_group_barrier(launch: &LaunchOrder) -> bool {
    launch.group.as_ref().is_some_and(|group| group.has_barrier)
}

impl Preparer {
    /// Waits until all ranks have left their marks, or until the leader's barrier `is_open`. An upgrade can end
    /// between the orders of two ranks, and the later one then leaves no mark.
    pub(super) async fn exchange_marks(
        &self,
        order: &StartOrder,
        is_open: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), Outcome> {
        let ranks = order.launch.gang.as_ref().map_or(1, |gang| gang.hosts.len());
        let name = |rank: usize| format!("prepared {} {rank}", order.token.0);
        // Rank 0 answers for all, so each of the others reads one object.
        if order.rank == 0 {
            for rank in 1..ranks {
                self.await_mark(order, &name(rank), is_open).await?;
            }
        }
        // Also behind an open barrier, because an older worker only reads marks.
        self.pin(order, &name(order.rank as usize), Bytes::from_static(b"1")).await?;
        self.await_mark(order, &name(0), is_open).await
    }

    async fn await_mark(
        &self,
        order: &StartOrder,
        name: &str,
        is_open: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), Outcome> {
        let mut pause = FIRST_PAUSE;
        while !is_open() && self.pinned(order, name).await?.is_none() {
            tokio::time::sleep(pause).await;
            pause = (pause + pause / 4).min(PAUSE_MAX);
        }
        Ok(())
    }
}
