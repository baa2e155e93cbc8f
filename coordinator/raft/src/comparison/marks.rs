//! The origin and the verdict of a state. They are stored beside its rows, so a restart keeps them, and a
//! snapshot passes them on.

use super::{Migration, Verdict};
use muster_storage::{Change, Disk, Table};
use std::io;

/// Its value is the index and the member, 8 bytes each, big-endian.
const MIGRATION: &[u8] = b"migration";
/// Its value is the word of a verdict that is in doubt.
const DOUBT: &[u8] = b"doubt";

pub(crate) struct Marks {
    pub migration: Option<Migration>,
    pub verdict: Verdict,
}

impl Marks {
    pub fn read(disk: &impl Disk) -> io::Result<Self> {
        let migration = match disk.get(Table::Meta, MIGRATION)?.as_deref().map(<[u8]>::as_chunks) {
            None => None,
            Some((&[index, member], [])) => {
                Some(Migration { index: u64::from_be_bytes(index), member: u64::from_be_bytes(member) })
            }
            Some(_) => return Err(unreadable("migration")),
        };
        let verdict = match disk.get(Table::Meta, DOUBT)? {
            None => Verdict::Agrees,
            Some(word) => [Verdict::Migrated, Verdict::Differs]
                .into_iter()
                .find(|verdict| verdict.as_str().as_bytes() == word)
                .ok_or_else(|| unreadable("verdict"))?,
        };
        Ok(Self { migration, verdict })
    }
}

pub(crate) fn migration(Migration { index, member }: Migration) -> Change {
    Change::Put(Table::Meta, MIGRATION.to_vec(), [index.to_be_bytes(), member.to_be_bytes()].concat())
}

pub(crate) fn verdict(verdict: Verdict) -> Change {
    if verdict.is_in_doubt() {
        Change::Put(Table::Meta, DOUBT.to_vec(), verdict.as_str().into())
    } else {
        Change::Delete(Table::Meta, DOUBT.to_vec())
    }
}

fn unreadable(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the {what} of the state is unreadable"))
}
