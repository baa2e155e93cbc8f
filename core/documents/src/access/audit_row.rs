//! Converts stored entries of the audit log to their documents and back, so that an export can be verified
//! without the cluster.

use super::users::{AuditEntryDoc, AuditHeadDoc};
use muster_model::access::audit::{AuditEntry, AuditRow, AuditedCall};
use muster_model::time::Wall;
use muster_model::values::rfc3339::{parse_rfc3339, rfc3339};

/// The result of a call that changed something.
const DONE: &str = "done";

impl AuditEntryDoc {
    /// The document of a stored entry.
    #[must_use]
    pub fn of(number: u64, row: AuditRow) -> Self {
        let AuditRow { entry, hash } = row;
        Self {
            number,
            time: rfc3339(entry.at.0),
            user: entry.call.user,
            from: entry.call.from,
            call: entry.call.call,
            object: entry.call.object,
            result: if entry.error.is_empty() { DONE.to_owned() } else { entry.error },
            count: entry.count,
            hash: blake3::Hash::from_bytes(hash).to_hex().to_string(),
        }
    }

    /// The stored entry. `None` if no entry has this document.
    #[must_use]
    pub fn row(&self) -> Option<AuditRow> {
        let call = AuditedCall {
            user: self.user.clone(),
            from: self.from.clone(),
            call: self.call.clone(),
            object: self.object.clone(),
        };
        let error = if self.result == DONE { String::new() } else { self.result.clone() };
        let at = Wall(parse_rfc3339(&self.time).ok()?);
        let row =
            AuditRow { entry: AuditEntry { at, call, error, count: self.count }, hash: bytes(&self.hash)? };
        (Self::of(self.number, row.clone()) == *self).then_some(row)
    }
}

impl AuditHeadDoc {
    /// The hash of the signed entry. `None` if it has another form.
    #[must_use]
    pub fn entry_hash(&self) -> Option<[u8; 32]> {
        bytes(&self.hash)
    }
}

fn bytes(hash: &str) -> Option<[u8; 32]> {
    blake3::Hash::from_hex(hash).ok().map(|hash| *hash.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_document_has_all_that_its_hash_covers() {
        for error in ["", "FORBIDDEN"] {
            let call =
                AuditedCall { user: "ann".to_owned(), object: "42".to_owned(), ..AuditedCall::default() };
            let entry = AuditEntry { at: Wall(1_234_567), call, error: error.to_owned(), count: 3 };
            let row = AuditRow { hash: entry.hash(7, &[1; 32]), entry };
            let doc = AuditEntryDoc::of(7, row.clone());
            assert_eq!(doc.row(), Some(row));
            // The same time and result in another form.
            let time = doc.time.replace('Z', "+00:00");
            assert_eq!(AuditEntryDoc { time, ..doc.clone() }.row(), None);
            assert_eq!(AuditEntryDoc { result: String::new(), ..doc }.row(), None);
        }
    }
}
