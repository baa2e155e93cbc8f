//! Warns if the members are too far apart: a majority answers, but later than a heartbeat may take.
//! Its answers then do not extend the leader's lease. The others hear the leader and elect no other
//! one, so the cluster has a leader that accepts no changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, Raft};
use tokio::sync::watch;
use tokio::time::Instant;

use super::confirm::is_majority;
use super::{C, Role, Sm, Status};
use crate::machine::Machine;
use crate::network::Caller;

/// Interval between checks of the lease.
const LOOK: Duration = Duration::from_secs(5);
/// Minimum time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The voters, which are two sets during a membership change, and the addresses of all members.
type Members = (Vec<BTreeSet<u64>>, BTreeMap<u64, String>);

/// Watches the leader's lease until the member stops.
pub(super) async fn run<M: Machine>(
    raft: Raft<C<M>, Sm<M>>,
    caller: Arc<Caller>,
    config: Arc<openraft::Config>,
    status: watch::Receiver<Status>,
) {
    tokio::select! {
        () = stopped(status) => {}
        () = watch_lease(&raft, &caller, &config) => {}
    }
}

async fn stopped(mut status: watch::Receiver<Status>) {
    let _ = status.wait_for(|status| status.role == Role::Stopped).await;
}

async fn watch_lease<M: Machine>(raft: &Raft<C<M>, Sm<M>>, caller: &Caller, config: &openraft::Config) {
    let lease = Duration::from_millis(config.election_timeout_max);
    let limit = Duration::from_millis(config.heartbeat_interval);
    let mut warned: Option<Instant> = None;
    loop {
        tokio::time::sleep(LOOK).await;
        if warned.is_some_and(|at| at.elapsed() < WARN_EVERY) {
            continue;
        }
        let Some(members) = without_lease(raft, lease) else { continue };
        // The first calls may have to connect, which takes several round trips.
        if answer_time(caller, &members).await.is_none() {
            continue;
        }
        let Some(took) = answer_time(caller, &members).await.filter(|took| *took > limit) else { continue };
        if without_lease(raft, lease).is_some() {
            warned = Some(Instant::now());
            let limit_ms = config.heartbeat_interval;
            tracing::warn!(
                limit_ms,
                "the members are too far apart or overloaded: a majority answers after {} ms, so this leader \
                 accepts no changes; check the network between the members, and their free CPU",
                took.as_millis()
            );
        }
    }
}

/// The members, if this one leads and has no valid lease.
fn without_lease<M: Machine>(raft: &Raft<C<M>, Sm<M>>, lease: Duration) -> Option<Members> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let is_valid = metrics.last_quorum_acked.as_ref().is_some_and(|at| at.elapsed() <= lease);
    if is_valid || !metrics.state.is_leader() {
        return None;
    }
    let membership = metrics.membership_config.membership();
    let addresses = membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
    Some((membership.get_joint_config().clone(), addresses))
}

async fn answer_time(caller: &Caller, (voters, addresses): &Members) -> Option<Duration> {
    let others = addresses.iter().filter(|(id, _)| **id != caller.member);
    let answers =
        others.map(|(id, address)| async move { caller.term_of(*id, address).await.ok().map(|_| *id) });
    majority_after(caller.member, voters, answers.collect()).await
}

/// The time until `member` and those that answer are a majority. `None` if they do not become one.
async fn majority_after<F: Future<Output = Option<u64>>>(
    member: u64,
    voters: &[BTreeSet<u64>],
    mut answers: FuturesUnordered<F>,
) -> Option<Duration> {
    let began = Instant::now();
    let mut with = BTreeSet::from([member]);
    while !is_majority(voters, &with) {
        with.extend(answers.next().await?);
    }
    Some(began.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn distance_of_the_members_is_the_time_until_a_majority_answers() {
        let voters = [BTreeSet::from([1, 2, 3, 4, 5])];
        // A member that does not answer fails after two seconds.
        for (answers, expected) in [
            ([(2, Some(400)), (3, None), (4, Some(20)), (5, Some(900))], Some(400)),
            ([(2, None), (3, None), (4, None), (5, Some(20))], None),
        ] {
            let answer = |(id, ms): (u64, Option<u64>)| async move {
                tokio::time::sleep(Duration::from_millis(ms.unwrap_or(2_000))).await;
                ms.map(|_| id)
            };
            let took = majority_after(1, &voters, answers.into_iter().map(answer).collect()).await;
            // A timer may be late by a millisecond.
            assert_eq!(took.map(|took| took.as_millis() / 10 * 10), expected);
        }
        assert_eq!(
            majority_after(1, &[BTreeSet::from([1])], FuturesUnordered::<std::future::Ready<_>>::new()).await,
            Some(Duration::ZERO)
        );
    }
}
