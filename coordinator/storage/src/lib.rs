//! The files of a member: two RocksDB databases (`log/`, `state/`), the promised mark,
//! `member.toml` and the ballast.
//!
//! This crate does not interpret the stored bytes. `muster_raft` encodes Raft's log and votes;
//! the machine that uses the state encodes its rows. Architecture invariant: no other crate uses
//! `rocksdb`.

pub mod checkpoint;
pub mod constructors;
pub mod database;
pub mod digest;
pub mod disk;
pub mod disk_space;
pub mod error;
pub mod install;
pub mod keys;
pub mod lock;
pub mod manifest;
pub mod member;
mod open_databases;
pub mod promised_mark;
pub mod records;
pub mod rocks;
pub mod rows;
pub mod scrub;
pub mod util;
pub mod wal;

pub use checkpoint::Checkpoint;
pub use database::Kind;
pub use digest::Digest;
pub use disk::{Change, Disk, Table};
pub use error::StorageError;
pub use lock::{DirLock, Holder};
pub use member::{FORMAT, MemberFile, NEWEST};
pub use promised_mark::{Ballot, FileMark, Mark, Promise, Promised};
pub use rocks::{RocksDisk, WriteStall};
pub use wal::Cut;
