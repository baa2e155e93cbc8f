//! Three real members compare their states. A difference is planted in the memory of a machine, as a rule
//! that one program lacks would cause it.

use std::time::Duration;

use super::ledger::{Ledger, Writes};
use super::loopback::{Cluster, propose_many};
use crate::comparison::Verdict;
use crate::node::{Node, ReadError};
use crate::state_machine::DIGEST;
use muster_storage::{Disk, Kind, RocksDisk, Table};

const PATIENCE: Duration = Duration::from_secs(60);

fn plant(node: &Node<Ledger>, difference: u8) {
    node.machine().write().digest = [difference; 32];
}

/// Proposes a comparison, and returns when each running member has applied it.
async fn compare(cluster: &Cluster, members: &[u64]) {
    let leader = cluster.node(cluster.leader(0).await);
    leader.propose(&Writes::comparison()).await.expect("acknowledged");
    let index = *leader.applied().borrow();
    for member in members {
        cluster.node(*member).wait_applied(index).await.expect("runs");
    }
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let waited = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waited).await.expect(what);
}

async fn until_repaired(node: &Node<Ledger>) {
    until("repaired", || node.replaced_state().is_some() && node.verdict() == Verdict::Agrees).await;
}

async fn digests(cluster: &Cluster) -> [[u8; 32]; 3] {
    compare(cluster, &[1, 2, 3]).await;
    [1, 2, 3].map(|member| cluster.node(member).machine().read().digest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_that_differs_is_repaired_under_load_and_keeps_its_old_state() {
    super::trace();
    let dir = tempfile::tempdir().expect("dir");
    let mut cluster = Cluster::start(dir.path(), |_| {}).await;
    let leader = cluster.leader(0).await;
    let follower = leader % 3 + 1;
    compare(&cluster, &[1, 2, 3]).await;
    plant(cluster.node(follower), 1);

    tokio::join!(propose_many(cluster.node(leader), 1, 1_000), compare(&cluster, &[1, 2, 3]));
    until_repaired(cluster.node(follower)).await;

    let [first, second, third] = digests(&cluster).await;
    assert_eq!((first, second), (third, third));
    assert_eq!(cluster.node(follower).machine().read().writes.len(), 1_001);
    let replaced = [1, 2, 3].map(|member| cluster.node(member).replaced_state().is_some());
    assert_eq!(replaced, [1, 2, 3].map(|member| member == follower));
    let kept = RocksDisk::open(&cluster.node(follower).replaced_state().expect("kept"), Kind::State);
    assert!(kept.expect("opens").get(Table::Meta, DIGEST).expect("read").is_some());

    cluster.end(follower).await;
    cluster.restart(follower, |_| {}).await;
    let [first, second, third] = digests(&cluster).await;
    assert_eq!((first, second), (third, third), "the repair is on disk");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_differs_hands_over_and_takes_the_state_of_its_followers() {
    let dir = tempfile::tempdir().expect("dir");
    let cluster = Cluster::start(dir.path(), |_| {}).await;
    let leader = cluster.leader(0).await;
    compare(&cluster, &[1, 2, 3]).await;
    plant(cluster.node(leader), 1);

    compare(&cluster, &[1, 2, 3]).await;
    until_repaired(cluster.node(leader)).await;

    let next = cluster.leader(leader).await;
    until("all follow", || {
        (1..=3).all(|it| cluster.node(it).status().borrow().leader.as_ref().map(|l| l.0) == Some(next))
    })
    .await;
    let [first, second, third] = digests(&cluster).await;
    assert_eq!((first, second), (third, third));
    assert_eq!(cluster.node(next).replaced_state(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn states_without_a_majority_are_not_repaired() {
    let dir = tempfile::tempdir().expect("dir");
    let cluster = Cluster::start(dir.path(), |_| {}).await;
    compare(&cluster, &[1, 2, 3]).await;
    plant(cluster.node(1), 1);
    plant(cluster.node(2), 2);

    let [first, second, third] = digests(&cluster).await;
    until("all report it", || (1..=3).all(|it| cluster.node(it).verdict() == Verdict::NoMajority)).await;

    assert!(first != second && second != third && first != third);
    assert!((1..=3).all(|member| cluster.node(member).replaced_state().is_none()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_differs_answers_no_reads_also_after_a_restart() {
    let dir = tempfile::tempdir().expect("dir");
    let mut cluster = Cluster::start(dir.path(), |_| {}).await;
    let follower = cluster.leader(0).await % 3 + 1;
    compare(&cluster, &[1, 2, 3]).await;
    // Files in the place of both folders: the old state cannot be kept, so it is not replaced.
    let blockers =
        ["state.differed", "state.differed-again"].map(|it| dir.path().join(format!("{follower}/{it}")));
    blockers.iter().for_each(|path| std::fs::write(path, "").expect("write"));
    plant(cluster.node(follower), 1);

    compare(&cluster, &[1, 2, 3]).await;
    until("it differs", || cluster.node(follower).verdict() == Verdict::Differs).await;
    cluster.end(follower).await;
    cluster.restart(follower, |_| {}).await;

    let node = cluster.node(follower);
    node.status().wait_for(|status| status.leader.is_some()).await.expect("runs");
    let read = node.linearizable_read_index().await;
    assert!(matches!(read, Err(ReadError::InDoubt(Verdict::Differs))), "{read:?}");
    blockers.iter().for_each(|path| std::fs::remove_file(path).expect("remove"));
    compare(&cluster, &[follower]).await;
    until_repaired(node).await;
    node.linearizable_read_index().await.expect("it answers again");
}
