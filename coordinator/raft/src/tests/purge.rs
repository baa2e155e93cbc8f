//! Tests of the promised mark when entries are purged from the log.

use std::path::Path;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use crate::log_store::{LogStore, Open};
use crate::tests::memory::{MemoryDisk, MemoryMark};
use crate::types::{Blob, Entry, LogId, Tokio, Types};
use muster_storage::{Mark, Promise};

type C = Types<Vec<u64>, Tokio>;
type Log = LogStore<Vec<u64>, Tokio, MemoryDisk>;

pub(super) fn id(term: u64, index: u64) -> LogId {
    let leader = openraft::impls::leader_id_std::LeaderId { term, voted_for: 2 };
    LogId::new(openraft::vote::RaftLeaderId::to_committed(&leader), index)
}

pub(super) fn open(disk: &Arc<MemoryDisk>, mark: &Arc<MemoryMark>) -> Log {
    let (disk, mark) = (disk.clone(), mark.clone());
    let open = Open { disk, mark, sync_state: Box::new(|| Ok(())), wake: None };
    Log::open(open, Path::new("log")).expect("the log opens")
}

/// Appends one entry at each position and waits until it is promised.
pub(super) async fn append(log: &mut Log, ids: &[LogId]) {
    let (sender, receiver) = C::oneshot();
    let entries: Vec<Entry> = ids.iter().map(|id| Entry::new_normal(*id, Blob::default())).collect();
    log.append(entries, IOFlushed::signal(sender)).await.expect("append");
    assert_eq!(log.syncer().round(), 1);
    receiver.await.expect("answered").expect("durable");
}

/// A member promised entries of a deposed leader that no other member has. A snapshot of the other
/// members then replaces its log. The snapshot ends in an earlier term, at a higher index. If the
/// mark were not lowered, it would be above the member's log, and the member would never start
/// again, although nothing was lost.
#[tokio::test]
async fn purge_beyond_the_log_lowers_the_promised_mark() {
    let (disk, mark) = (Arc::default(), Arc::default());
    let mut log = open(&disk, &mark);
    let ids: Vec<LogId> = (0..8).map(|index| id(3, index)).chain((8..10).map(|index| id(5, index))).collect();
    append(&mut log, &ids).await;
    assert_eq!(mark.get().entry, Some(Promise { term: 5, index: 9 }));

    log.purge(id(4, 20)).await.expect("purge");

    let end = Some(Promise { term: 4, index: 20 });
    assert_eq!((mark.get().entry, log.last()), (end, end));
    // The same is true after a restart, and the log continues from there.
    let mut log = open(&disk, &mark);
    assert_eq!((mark.get().entry, log.last()), (end, end));
    append(&mut log, &[id(6, 21)]).await;
    assert_eq!(mark.get().entry, Some(Promise { term: 6, index: 21 }));
}

/// A purge below the end of the log does not lower the mark.
#[tokio::test]
async fn purge_within_the_log_keeps_the_promised_mark() {
    let (disk, mark) = (Arc::default(), Arc::default());
    let mut log = open(&disk, &mark);
    append(&mut log, &(0..10).map(|index| id(3, index)).collect::<Vec<_>>()).await;
    log.purge(id(3, 6)).await.expect("purge");
    let end = Some(Promise { term: 3, index: 9 });
    assert_eq!((mark.get().entry, log.last()), (end, end));
}
