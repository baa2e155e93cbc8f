//! Tests of the committed log ID, up to which a member applies its log again when it starts.

use std::sync::Arc;

use openraft::storage::RaftLogStorage;

use super::purge::{append, id, open};

#[tokio::test]
async fn committed_log_id_survives_a_restart() {
    let (disk, mark) = (Arc::default(), Arc::default());
    let mut log = open(&disk, &mark);
    append(&mut log, &[id(7, 0), id(7, 1)]).await;
    log.save_committed(Some(id(7, 1))).await.expect("save");
    // It is written with the next append.
    append(&mut log, &[id(7, 2)]).await;

    let mut log = open(&disk, &mark);
    assert_eq!(log.read_committed().await.expect("read"), Some(id(7, 1)));
}
