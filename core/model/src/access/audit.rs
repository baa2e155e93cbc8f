//! The audit log: which user made which call. Its entries form a chain of hashes, so a changed or
//! missing entry is found.

use crate::time::Wall;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// A call of a user, as the member knows it that received the call.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct AuditedCall {
    /// Empty if the caller had no valid token.
    pub user: String,
    /// IP address of the caller.
    pub from: String,
    /// The call as in the table of rules, for example `Cancel` or `POST /v1/jobs/{id}/cancel`.
    pub call: String,
    /// What the call changes, for example `42.train` or `w1`. The state adds the ID of a new job.
    pub object: String,
}

/// An entry of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct AuditEntry {
    pub at: Wall,
    pub call: AuditedCall,
    /// Stable code of the error if the call changed nothing.
    pub error: String,
    /// Number of changes that were made, or of equal calls that were denied.
    pub count: u32,
}

impl AuditEntry {
    /// The hash of this entry and all entries before it.
    #[must_use]
    pub fn hash(&self, number: u64, previous: &[u8; 32]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(previous).update(&number.to_be_bytes());
        hasher.update(&muster_format::stored::hashed(self));
        *hasher.finalize().as_bytes()
    }
}

/// A stored entry. Its number is in the key of the row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct AuditRow {
    pub entry: AuditEntry,
    pub hash: [u8; 32],
}

/// The two ends of the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct AuditHead {
    /// Number of the newest entry, and its hash.
    pub last: u64,
    pub hash: [u8; 32],
    /// Number of the newest entry that was removed because of its age, and its hash.
    pub removed: u64,
    pub removed_hash: [u8; 32],
}

/// A change of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum AuditCommand {
    /// The next `commands` commands of this log entry carry out the call.
    Call { call: AuditedCall, commands: u32 },
    /// Calls that were denied (`error`), or that have no other effect in the log.
    Record { call: AuditedCall, error: String, count: u32 },
    /// Removes the entries up to this one. `hash` is its hash.
    Remove { last: u64, hash: [u8; 32] },
}

/// Why the stored entries are not those that were written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuditFault {
    #[error("entry {0} is missing")]
    Missing(u64),
    #[error("entry {0} was changed")]
    Changed(u64),
}

/// Checks a chain of entries, one after another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuditChain {
    head: AuditHead,
    number: u64,
    hash: [u8; 32],
}

impl AuditChain {
    #[must_use]
    pub fn new(head: AuditHead) -> Self {
        Self { head, number: head.removed, hash: head.removed_hash }
    }

    /// Checks the next entry. Entries after the head are ignored, because they are newer.
    ///
    /// # Errors
    /// An entry before this one is missing, or this one was changed.
    pub fn next(&mut self, number: u64, row: &AuditRow) -> Result<(), AuditFault> {
        if number > self.head.last || number <= self.number {
            return Ok(());
        }
        if number != self.number + 1 {
            return Err(AuditFault::Missing(self.number + 1));
        }
        let hash = row.entry.hash(number, &self.hash);
        if hash != row.hash {
            return Err(AuditFault::Changed(number));
        }
        (self.number, self.hash) = (number, hash);
        Ok(())
    }

    /// Checks that the last entry is the one that the state knows.
    ///
    /// # Errors
    /// Entries at the end are missing, or the last one was replaced.
    pub fn finish(self) -> Result<(), AuditFault> {
        if self.number != self.head.last {
            return Err(AuditFault::Missing(self.number + 1));
        }
        if self.hash == self.head.hash { Ok(()) } else { Err(AuditFault::Changed(self.number)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(count: u32) -> (AuditHead, Vec<(u64, AuditRow)>) {
        let (mut head, mut rows) = (AuditHead::default(), Vec::new());
        for count in 1..=count {
            let call = AuditedCall { user: "ann".to_owned(), ..AuditedCall::default() };
            let entry = AuditEntry { at: Wall(7), call, error: String::new(), count };
            head.last += 1;
            head.hash = entry.hash(head.last, &head.hash);
            rows.push((head.last, AuditRow { entry, hash: head.hash }));
        }
        (head, rows)
    }

    fn verify(head: AuditHead, rows: &[(u64, AuditRow)]) -> Result<(), AuditFault> {
        let mut chain = AuditChain::new(head);
        rows.iter().try_for_each(|(number, row)| chain.next(*number, row))?;
        chain.finish()
    }

    #[test]
    fn audit_chain_finds_changed_and_missing_entries() {
        let (head, rows) = chain(4);
        assert_eq!(verify(head, &rows), Ok(()));
        assert_eq!(verify(AuditHead::default(), &[]), Ok(()));

        let mut changed = rows.clone();
        changed[1].1.entry.call.user = "bob".to_owned();
        assert_eq!(verify(head, &changed), Err(AuditFault::Changed(2)));
        // With a new hash, the next entry does not fit.
        changed[1].1.hash = changed[1].1.entry.hash(2, &rows[0].1.hash);
        assert_eq!(verify(head, &changed), Err(AuditFault::Changed(3)));
        let mut last = rows.clone();
        last[3].1.entry.count = 9;
        last[3].1.hash = last[3].1.entry.hash(4, &rows[2].1.hash);
        assert_eq!(verify(head, &last), Err(AuditFault::Changed(4)));

        let without = |number: u64| rows.iter().filter(|row| row.0 != number).cloned().collect::<Vec<_>>();
        assert_eq!(verify(head, &without(1)), Err(AuditFault::Missing(1)));
        assert_eq!(verify(head, &without(3)), Err(AuditFault::Missing(3)));
        assert_eq!(verify(head, &without(4)), Err(AuditFault::Missing(4)));
    }

    #[test]
    fn audit_chain_begins_after_removed_entries_and_ignores_newer_ones() {
        let (head, rows) = chain(4);
        let head = AuditHead { removed: 2, removed_hash: rows[1].1.hash, ..head };
        assert_eq!(verify(head, &rows[2..]), Ok(()));
        let older = AuditHead { last: 3, hash: rows[2].1.hash, ..head };
        assert_eq!(verify(older, &rows[2..]), Ok(()));
    }
}
