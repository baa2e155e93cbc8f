//! Golden bytes of the data that a member stores or sends, except the types of the core; see
//! `muster_golden`. `raft::golden` contains those of Raft.

mod backup;
mod key;
mod member_file;
mod message;
mod promised;
mod row;
mod token;

use muster_golden::Golden;

/// Opens the golden bytes of a family.
fn open(family: &str) -> Golden {
    Golden::open(family)
}
