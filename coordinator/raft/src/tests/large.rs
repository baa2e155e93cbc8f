//! Snapshots of a large state that reach a member with a slow disk. With `MUSTER_SCALE=full`, the
//! state has 5 GiB, and the disk needs four minutes for it.

use std::path::Path;

use super::crash::{hits, one_behind};
use muster_failpoint::Point;
use muster_storage::{Change, Disk, Kind, RocksDisk, Table};

/// Key of a row that the state machine does not read, as those of a cluster's history.
fn key(number: u64) -> Vec<u8> {
    [[0xff].as_slice(), &number.to_be_bytes()].concat()
}

/// Adds `mib` rows of 1 MiB, which do not compress, to the state of a stopped member.
fn fill(member: &Path, mib: u64) {
    let state = RocksDisk::open(&member.join("state"), Kind::State).expect("open");
    for number in 0..mib {
        let mut row = vec![0; 1 << 20];
        blake3::Hasher::new().update(&number.to_be_bytes()).finalize_xof().fill(&mut row);
        state.write(vec![Change::Put(Table::Data, key(number), row)]).expect("write");
    }
    state.sync().expect("sync");
}

#[test]
fn snapshot_of_a_large_state_reaches_a_member_with_a_slow_disk() {
    // The size, the time for each part, and the time for the sync after the last part in ms.
    let (mib, part, sync) = if hits() > 1 { (5 << 10, 20, 120_000) } else { (32, 2, 500) };
    let dir = tempfile::tempdir().expect("dir");
    let mut trio = one_behind(dir.path());
    trio.stop(0);
    trio.stop(1);
    std::thread::scope(|scope| {
        for orders in &trio.orders[..2] {
            scope.spawn(move || fill(&orders.dir, mib));
        }
    });
    for at in [0, 1] {
        trio.start(at, 200, "");
    }
    let (receive, synced) = (Point::SnapshotReceivePart.name(), Point::SnapshotReceiveSynced.name());
    trio.start(2, 0, &format!("{receive}=sleep({part});{synced}=sleep({sync})"));
    trio.agree("a large snapshot");
    trio.stop(2);
    let state = RocksDisk::open(&trio.orders[2].dir.join("state"), Kind::State).expect("open");
    assert!(state.get(Table::Data, &key(mib - 1)).expect("read").is_some(), "the whole state arrived");
}
