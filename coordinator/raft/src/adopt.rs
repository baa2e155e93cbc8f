//! Converts the state of one cluster into that of a new one. The rows stay; the cluster ID and the
//! membership change.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::BasicNode;

use crate::comparison::{Verdict, marks};
use crate::state_machine::{APPLIED, CLUSTER, MEMBERSHIP, put, read};
use crate::types::{LogId, Membership};
use muster_storage::{Change, Disk, Table};

/// Changes the state in `disk`, a copy that has no other user, to that of `cluster` with `member`
/// as its only member. The last applied log ID stays.
///
/// # Errors
/// Disk errors, or the state contains no applied entry.
pub fn adopt(disk: &impl Disk, cluster: &str, member: u64, address: &str) -> io::Result<()> {
    let applied: LogId = read(disk.get(Table::Meta, APPLIED)?)?
        .ok_or_else(|| io::Error::other("the state contains no log entry"))?;
    let nodes = BTreeMap::from([(member, BasicNode::new(address))]);
    let alone = openraft::Membership::new(vec![BTreeSet::from([member])], nodes).map_err(io::Error::other)?;
    disk.write(vec![
        Change::Put(Table::Meta, CLUSTER.to_vec(), cluster.as_bytes().to_vec()),
        put(MEMBERSHIP, &Membership::new(Some(applied), alone))?,
        marks::verdict(Verdict::Agrees),
    ])?;
    disk.sync()
}
