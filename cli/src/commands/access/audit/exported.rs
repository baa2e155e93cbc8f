//! The lines of an earlier `muster audit export`, and whether they are one chain of hashes up to a signature.
//! Out of scope: the log of the cluster, with which `verify` compares them.

use muster_documents::{AuditEntryDoc, AuditHeadDoc};
use muster_model::access::audit::AuditRow;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// An export. Several that follow each other may be in one file.
#[derive(Debug, Default)]
pub struct Export {
    /// By number.
    entries: BTreeMap<u64, (AuditEntryDoc, AuditRow)>,
    heads: BTreeMap<u64, AuditHeadDoc>,
    /// The lines with a signature, in the order of the file. Only the cluster can verify them.
    pub signed: Vec<String>,
}

/// What the export itself proves about an entry, if its signatures are valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    /// A signature covers the whole entry.
    Whole,
    /// A signature covers the hash of the entry. Its text does not follow from that, because the entry before
    /// it is not in the export.
    Hash,
    Nothing,
}

impl Export {
    /// Reads the lines of a file.
    ///
    /// # Errors
    /// A line is neither an entry nor a signature, or contradicts another one.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut export = Self::default();
        for (number, line) in (1_u64..).zip(text.lines()).filter(|(_, line)| !line.is_empty()) {
            export.add(line).map_err(|fault| format!("line {number} {fault}"))?;
        }
        Ok(export)
    }

    fn add(&mut self, line: &str) -> Result<(), String> {
        if let Some(head) = exactly::<AuditHeadDoc>(line) {
            self.signed.push(line.to_owned());
            let known = self.heads.entry(head.number).or_insert_with(|| head.clone());
            let is_same = known.hash == head.hash;
            return if is_same { Ok(()) } else { Err(format!("signs another entry {}", head.number)) };
        }
        let entry = exactly::<AuditEntryDoc>(line).and_then(|doc| Some((doc.row()?, doc)));
        // The first entry has the number 1.
        let Some((row, doc)) = entry.filter(|(_, doc)| doc.number > 0) else {
            return Err("is neither an entry nor a signature".to_owned());
        };
        let number = doc.number;
        match self.entries.insert(number, (doc, row.clone())) {
            Some((_, known)) if known != row => Err(format!("has another entry {number} than a line before")),
            _ => Ok(()),
        }
    }

    /// The numbers of the first and the last entry. `None` without entries.
    #[must_use]
    pub fn range(&self) -> Option<RangeInclusive<u64>> {
        Some(*self.entries.first_key_value()?.0..=*self.entries.last_key_value()?.0)
    }

    /// The entries, oldest first.
    pub fn entries(&self) -> impl Iterator<Item = &AuditEntryDoc> {
        self.entries.values().map(|(doc, _)| doc)
    }

    /// The hash of an entry, as the file states it.
    fn hash(&self, number: u64) -> Option<[u8; 32]> {
        let entry = self.entries.get(&number).map(|(_, row)| row.hash);
        entry.or_else(|| self.heads.get(&number)?.entry_hash()).or((number == 0).then_some([0; 32]))
    }

    /// Checks that the entries are a chain, and that the signatures belong to it. `is_filtered`: entries may be
    /// missing.
    ///
    /// # Errors
    /// The first fault.
    pub fn check(&self, is_filtered: bool) -> Result<(), String> {
        let mut last = None;
        for (number, (doc, row)) in &self.entries {
            if let Some(missing) = last.map(|last| last + 1).filter(|next| next != number && !is_filtered) {
                return Err(missing_entries(missing, number - 1));
            }
            let previous = number.checked_sub(1).and_then(|previous| self.hash(previous));
            if previous.is_some_and(|previous| row.entry.hash(*number, &previous) != row.hash) {
                return Err(format!("entry {number} was changed, or the one before it"));
            }
            if let Some(head) = self.heads.get(number).filter(|head| head.hash != doc.hash) {
                return Err(format!("entry {number} is not the one that was signed at {}", head.time));
            }
            last = Some(*number);
        }
        let signed = self.heads.last_key_value().map(|(number, _)| *number);
        match last.zip(signed).filter(|(last, signed)| last < signed && !is_filtered) {
            Some((last, signed)) => Err(missing_entries(last + 1, signed)),
            None => Ok(()),
        }
    }

    /// What the signatures prove about each entry of a checked export.
    #[must_use]
    pub fn proofs(&self) -> BTreeMap<u64, Proof> {
        let mut proofs = BTreeMap::new();
        // A proven entry proves the hash before it, so this begins with the newest one.
        let mut proven = None;
        for number in self.entries.keys().rev() {
            let is_proven = self.heads.contains_key(number) || proven == Some(number + 1);
            proven = is_proven.then_some(*number);
            let has_previous = number.checked_sub(1).is_some_and(|previous| self.hash(previous).is_some());
            let proof = match (is_proven, has_previous) {
                (true, true) => Proof::Whole,
                (true, false) => Proof::Hash,
                (false, _) => Proof::Nothing,
            };
            proofs.insert(*number, proof);
        }
        proofs
    }
}

fn missing_entries(first: u64, last: u64) -> String {
    if first == last {
        format!("entry {first} is missing")
    } else {
        format!("entries {first} to {last} are missing")
    }
}

/// The document on a line. `None` if the line has other fields too, because no hash covers them.
fn exactly<T: DeserializeOwned + Serialize>(line: &str) -> Option<T> {
    let document: T = serde_json::from_str(line).ok()?;
    let written = serde_json::to_value(&document).ok()?;
    let read: Value = serde_json::from_str(line).ok()?;
    let is_written = |(name, value): (&String, &Value)| written.get(name) == Some(value);
    read.as_object()?.iter().all(is_written).then_some(document)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::audit::{AuditEntry, AuditedCall};
    use muster_model::time::Wall;

    /// An export of `count` calls of this user.
    fn lines_of(user: &str, count: u64) -> Vec<String> {
        let mut hash = [0; 32];
        let mut entry = |number: u64| {
            let call =
                AuditedCall { user: user.into(), object: number.to_string(), ..AuditedCall::default() };
            let entry = AuditEntry { at: Wall(7), call, error: String::new(), count: 1 };
            hash = entry.hash(number, &hash);
            AuditEntryDoc::of(number, AuditRow { entry, hash })
        };
        let docs: Vec<AuditEntryDoc> = (1..=count).map(&mut entry).collect();
        let hash = docs.last().map(|doc| doc.hash.clone()).unwrap_or_default();
        let head = AuditHeadDoc { number: count, hash, time: "noon".into(), ..AuditHeadDoc::default() };
        let head = serde_json::to_string(&head).unwrap();
        docs.iter().map(|doc| serde_json::to_string(doc).unwrap()).chain([head]).collect()
    }

    fn lines(count: u64) -> Vec<String> {
        lines_of("ann", count)
    }

    fn check(lines: &[String]) -> Result<(), String> {
        Export::read(&lines.join("\n"))?.check(false)
    }

    #[test]
    fn forged_export_is_found_in_each_line() {
        let good = lines(5);
        assert_eq!(check(&good), Ok(()));
        for at in 0..5 {
            let mut forged = good.clone();
            forged[at] = forged[at].replace("\"ann\"", "\"bob\"");
            assert!(check(&forged).unwrap_err().contains("was changed"), "line {at}");
            let mut more = good.clone();
            more[at] = more[at].replacen('{', "{\"reason\":\"agreed\",", 1);
            let fault = format!("line {} is neither an entry nor a signature", at + 1);
            assert_eq!(check(&more), Err(fault));
        }
        // Any program can calculate a new chain, but not the signature of its end.
        let forged = [&lines_of("bob", 5)[..5], &good[5..]].concat();
        assert_eq!(check(&forged), Err("entry 5 is not the one that was signed at noon".to_owned()));
    }

    #[test]
    fn removed_lines_of_an_export_are_missing_unless_it_has_a_filter() {
        let good = lines(5);
        let without = |at: usize| {
            let kept = good.iter().enumerate().filter(|(line, _)| *line != at);
            kept.map(|(_, line)| line.clone()).collect::<Vec<_>>()
        };
        assert_eq!(check(&without(2)), Err("entry 3 is missing".to_owned()));
        assert_eq!(check(&without(4)), Err("entry 5 is missing".to_owned()));
        assert_eq!(check(&without(0)), Ok(()), "as with --after 1");
        let filtered = Export::read(&without(2).join("\n")).unwrap();
        assert_eq!(filtered.check(true), Ok(()));
        let proofs: Vec<Proof> = filtered.proofs().into_values().collect();
        assert_eq!(proofs, [Proof::Nothing, Proof::Nothing, Proof::Hash, Proof::Whole]);
    }

    #[test]
    fn appended_entries_need_a_signature_of_their_own() {
        let (first, all) = (lines(3), lines(5));
        let appended = [&first[..], &all[3..]].concat();
        assert_eq!(check(&appended), Ok(()), "two exports in one file");
        let unsigned = Export::read(&[&first[..], &all[3..5]].concat().join("\n")).unwrap();
        assert_eq!(unsigned.check(false), Ok(()));
        let proofs: Vec<Proof> = unsigned.proofs().into_values().collect();
        assert_eq!(proofs[2..], [Proof::Whole, Proof::Nothing, Proof::Nothing]);
    }
}
