//! Reads and verifies the entries of the audit log that a member has on its disk.

use crate::history::HistoryReader;
use muster_documents::{AuditEntryDoc, AuditHeadDoc, AuditVerifiedDoc};
use muster_model::access::audit::{AuditChain, AuditHead, AuditRow};
use muster_model::time::Wall;
use muster_state::AUDIT_REMOVED_MAX;
use std::collections::BTreeMap;
use std::io;

/// Maximum number of entries that one call reads, so that a filter without matches ends.
const READ_MAX: u64 = 50_000;
/// Number of entries before a time that are read too.
const CLOCKS: u64 = 1_000;
/// Time for which a clock can be ahead without an effect on the removal of entries, ms.
const WRONG_CLOCK_MS: i64 = 7 * 86_400_000;
/// The results of denied calls. Others are rejected because of the object, such as an unknown job.
const DENIED: [&str; 4] = ["CSRF", "FORBIDDEN", "LOGIN_REFUSED", "UNAUTHENTICATED"];

/// Which entries are listed. Empty texts match everything.
#[derive(Debug, Clone, Default)]
pub struct AuditFilter {
    /// Only entries with higher numbers, from the oldest one on. `None` for the newest entries.
    pub after: Option<u64>,
    pub limit: usize,
    pub user: String,
    pub object: String,
    pub call: String,
    pub denied: bool,
    /// Times in ms since 1970.
    pub since_ms: Option<i64>,
    pub until_ms: Option<i64>,
}

impl AuditFilter {
    fn matches(&self, row: &AuditRow) -> bool {
        let entry = &row.entry;
        self.matches_call(&entry.call.user, &entry.call.call, &entry.call.object)
            && (!self.denied || DENIED.contains(&entry.error.as_str()))
            && self.since_ms.is_none_or(|since| entry.at.0 >= since)
            && self.until_ms.is_none_or(|until| entry.at.0 < until)
    }

    /// Whether a call of this user fits.
    pub(super) fn matches_call(&self, user: &str, call: &str, object: &str) -> bool {
        let is_user = self.user.is_empty() || user.split('/').any(|part| part == self.user);
        // A job stands for its tasks and indices too.
        let names = |one: &str| {
            let rest = one.strip_prefix(self.object.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        let is_object =
            self.object.is_empty() || object == self.object || object.split([',', ' ']).any(names);
        is_user && is_object && (self.call.is_empty() || call.contains(&self.call))
    }
}

fn hex(hash: [u8; 32]) -> String {
    blake3::Hash::from_bytes(hash).to_hex().to_string()
}

/// The entries that match, oldest first, and the number of the last one that was read. Without `after`,
/// these are the newest ones. Blocks during disk reads.
///
/// # Errors
/// Disk errors, or an unreadable entry.
pub fn list(
    history: &HistoryReader,
    head: AuditHead,
    filter: &AuditFilter,
) -> io::Result<(Vec<AuditEntryDoc>, u64)> {
    let oldest = head.last.saturating_sub(READ_MAX).max(head.removed);
    let mut read = filter.after.unwrap_or(oldest).max(head.removed);
    let until = read.saturating_add(READ_MAX).min(head.last);
    let mut found = Vec::new();
    history.visit_audit(read.saturating_add(1), &mut |number, row| {
        if number > until {
            return false;
        }
        read = number;
        if filter.matches(&row) {
            found.push((number, row));
        }
        filter.after.is_none() || found.len() < filter.limit
    })?;
    // The newest entries are the last ones that were found.
    let first = found.len().saturating_sub(filter.limit);
    Ok((found.into_iter().skip(first).map(|(number, row)| AuditEntryDoc::of(number, row)).collect(), read))
}

/// The number of an entry before all those since a time, in ms since 1970. Searches a few entries of the whole log.
/// Blocks during disk reads.
///
/// # Errors
/// Disk errors, or an unreadable entry.
pub fn before(history: &HistoryReader, head: AuditHead, since_ms: i64) -> io::Result<u64> {
    let number = last_before(history, head, since_ms)?.map_or(0, |(number, _)| number);
    // The clocks of members differ a little, so times can go back with a new leader.
    Ok(number.saturating_sub(CLOCKS).max(head.removed))
}

/// The number and the time of the last entry before a time. If times go back in the log, it may be an earlier
/// entry.
fn last_before(history: &HistoryReader, head: AuditHead, time_ms: i64) -> io::Result<Option<(u64, Wall)>> {
    let (mut low, mut high, mut found) = (head.removed, head.last, None);
    while low < high {
        let middle = low + (high - low) / 2;
        let mut is_earlier = false;
        history.visit_audit(middle + 1, &mut |_, row| {
            is_earlier = row.entry.at.0 < time_ms;
            if is_earlier {
                found = Some((middle + 1, row.entry.at));
            }
            false
        })?;
        if is_earlier { low = middle + 1 } else { high = middle }
    }
    Ok(found)
}

/// Entries that were signed earlier, by their numbers.
#[derive(Debug, Default)]
struct Signed(BTreeMap<u64, Vec<AuditHeadDoc>>);

impl Signed {
    fn new(heads: Vec<AuditHeadDoc>) -> Self {
        let mut signed = Self::default();
        for head in heads {
            signed.0.entry(head.number).or_default().push(head);
        }
        signed
    }

    /// Compares an entry with its signatures.
    fn compare(&self, number: u64, hash: [u8; 32], compared: &mut u64) -> Result<(), String> {
        let Some(heads) = self.0.get(&number) else { return Ok(()) };
        *compared += heads.len() as u64;
        let hash = hex(hash);
        match heads.iter().find(|head| head.hash != hash) {
            Some(head) => Err(format!("entry {number} is not the one that was signed at {}", head.time)),
            None => Ok(()),
        }
    }
}

/// Verifies the chain of all entries up to `head`, and that they are those that were signed earlier. A
/// damaged entry is a fault, not an error. Blocks during disk reads.
#[must_use]
pub fn verify(
    history: &HistoryReader,
    member: u64,
    head: AuditHead,
    signed: Vec<AuditHeadDoc>,
) -> AuditVerifiedDoc {
    let (mut chain, signed, mut compared) = (AuditChain::new(head), Signed::new(signed), 0);
    let mut fault = signed.compare(head.removed, head.removed_hash, &mut compared).err();
    let read = history.visit_audit(head.removed + 1, &mut |number, row| {
        if number > head.last || fault.is_some() {
            return false;
        }
        let checked = chain.next(number, &row).map_err(|fault| fault.to_string());
        fault = checked.and_then(|()| signed.compare(number, row.hash, &mut compared)).err();
        fault.is_none()
    });
    let later = signed.0.range(head.last + 1..).next().and_then(|(_, heads)| heads.first());
    let fault = match (read, fault) {
        (Err(error), _) => Some(error.to_string()),
        (Ok(()), Some(fault)) => Some(fault),
        (Ok(()), None) => chain.finish().err().map(|fault| fault.to_string()).or_else(|| {
            let AuditHeadDoc { number, time, .. } = later?;
            Some(format!("the log ends with entry {}, but entry {number} was signed at {time}", head.last))
        }),
    };
    let first = if head.last > head.removed { head.removed + 1 } else { 0 };
    AuditVerifiedDoc { member, first, last: head.last, hash: hex(head.hash), fault, head: None, compared }
}

/// Entries before this time show that their time has really passed. Later ones may have their time from a
/// clock that is ahead, as `now_ms` itself.
pub(super) fn trusted_before(now_ms: i64, keep_ms: i64) -> i64 {
    now_ms.saturating_sub(keep_ms.min(WRONG_CLOCK_MS))
}

/// The last entry that can be removed because all up to it are older than `keep_ms`, and its hash. Their age
/// ends with the last entry before [`trusted_before`], so that a clock that is ahead removes no entries too
/// early. Blocks during disk reads.
///
/// # Errors
/// Disk errors, or an unreadable entry.
pub fn last_old(
    history: &HistoryReader,
    head: AuditHead,
    now: Wall,
    keep_ms: i64,
) -> io::Result<Option<(u64, [u8; 32])>> {
    let Some((_, passed)) = last_before(history, head, trusted_before(now.0, keep_ms))? else {
        return Ok(None);
    };
    let before = Wall(passed.0.saturating_sub(keep_ms));
    // The newest entry stays.
    let until = head.removed.saturating_add(AUDIT_REMOVED_MAX).min(head.last.saturating_sub(1));
    let mut last = None;
    history.visit_audit(head.removed + 1, &mut |number, row| {
        let is_old = number <= until && row.entry.at < before;
        if is_old {
            last = Some((number, row.hash));
        }
        is_old
    })?;
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core_machine::CoreMachine;
    use crate::leader::thread::LeaderHandle;
    use crate::memory_rows::MemoryRows;
    use crate::watch::Hub;
    use muster_model::access::audit::{AuditCommand, AuditedCall};
    use muster_model::command::{Batch, Command};
    use muster_model::time::Stamp;
    use muster_raft::Machine;
    use muster_storage::keys;
    use std::sync::Arc;

    /// The stored rows after these calls, and the head of the log.
    fn stored(calls: &[(&str, &str, &str)]) -> (MemoryRows, AuditHead) {
        stored_at(calls, |index| index as i64)
    }

    /// The same with the time of each entry, by its number.
    fn stored_at(calls: &[(&str, &str, &str)], time_ms: impl Fn(u64) -> i64) -> (MemoryRows, AuditHead) {
        let mut machine = CoreMachine::new(Arc::new(Hub::default()), LeaderHandle::channel().0);
        let mut rows = MemoryRows::default();
        for (index, (user, object, error)) in (1..).zip(calls) {
            let call = AuditedCall {
                user: (*user).to_owned(),
                call: "Api/Cancel".to_owned(),
                object: (*object).to_owned(),
                ..AuditedCall::default()
            };
            let command = AuditCommand::Record { call, error: (*error).to_owned(), count: 1 };
            let stamp = Stamp { wall: Wall(time_ms(index)), ..Stamp::default() };
            let batch = Batch { stamp, commands: vec![Command::Audit(Box::new(command))] };
            let changed = machine.apply(index, &batch, &rows).rows;
            rows.write(changed);
        }
        (rows, machine.state().audit_head())
    }

    fn reader(rows: &MemoryRows) -> HistoryReader {
        HistoryReader::new(Arc::new(rows.clone()))
    }

    #[test]
    fn audit_verify_finds_each_flipped_byte() {
        let (rows, head) = stored(&[("ann", "1", ""), ("bob", "2", "FORBIDDEN"), ("ann", "3", "")]);
        let verify = |rows: &MemoryRows| verify(&reader(rows), 1, head, Vec::new());
        assert_eq!(verify(&rows).fault, None);
        let key = keys::audit(2);
        for byte in 0..rows.0[&key].len() {
            let mut damaged = rows.clone();
            damaged.0.get_mut(&key).expect("a row")[byte] ^= 1;
            let verified = verify(&damaged);
            assert!(verified.fault.is_some(), "byte {byte}");
        }
        let mut shorter = rows.clone();
        shorter.0.remove(&keys::audit(3));
        assert_eq!(verify(&shorter).fault.as_deref(), Some("entry 3 is missing"));
    }

    #[test]
    fn audit_verify_finds_a_log_that_was_cut_or_written_again() {
        let (rows, head) = stored(&[("ann", "1", ""), ("bob", "2", ""), ("ann", "3", "")]);
        let signed = |number, hash: [u8; 32]| AuditHeadDoc {
            number,
            hash: hex(hash),
            time: "2026-12-21T14:03:07.000Z".to_owned(),
            ..AuditHeadDoc::default()
        };
        let verified = |(rows, head): &(MemoryRows, AuditHead), number, hash| {
            let verified = verify(&reader(rows), 1, *head, vec![signed(number, hash)]);
            (verified.compared, verified.fault)
        };
        assert_eq!(verified(&(rows, head), 3, head.hash), (1, None));
        // Both logs have intact chains.
        let changed = stored(&[("ann", "1", ""), ("eva", "2", ""), ("ann", "3", "")]);
        let other = "entry 3 is not the one that was signed at 2026-12-21T14:03:07.000Z";
        assert_eq!(verified(&changed, 3, head.hash), (1, Some(other.to_owned())));
        let cut = stored(&[("ann", "1", ""), ("bob", "2", "")]);
        let missing = "the log ends with entry 2, but entry 3 was signed at 2026-12-21T14:03:07.000Z";
        assert_eq!(verified(&cut, 3, head.hash), (0, Some(missing.to_owned())));
    }

    #[test]
    fn audit_entry_takes_less_than_a_hundred_bytes() {
        let (rows, _) = stored(&[("ann", "123456", "")]);
        let (key, row) = (keys::audit(1), &rows.0[&keys::audit(1)]);
        assert!(key.len() + row.len() < 100, "{} bytes", key.len() + row.len());
    }

    /// The last entry that is removed on the day `today` from a log with entries on these days.
    fn last_removed(days: &[i64], today: i64, keep_days: i64) -> Option<u64> {
        const DAY: i64 = 86_400_000;
        let calls = vec![("ann", "1", ""); days.len()];
        let (rows, head) = stored_at(&calls, |number| days[number as usize - 1] * DAY);
        let found = last_old(&reader(&rows), head, Wall(today * DAY), keep_days * DAY).expect("read");
        found.map(|(number, _)| number)
    }

    #[test]
    fn audit_entries_can_be_removed_when_they_are_old() {
        let days = [0, 100, 200, 370, 470];
        assert_eq!([377, 378, 478].map(|today| last_removed(&days, today, 365)), [None, Some(1), Some(2)]);
        assert_eq!(last_removed(&days, 472, 1), Some(4), "the newest entry stays");
        assert_eq!(last_removed(&[], 472, 1), None);
    }

    #[test]
    fn audit_entries_stay_while_the_clock_of_the_leader_is_wrong() {
        assert_eq!(last_removed(&[0, 100, 200], 2_000, 365), None, "a clock that is ahead");
        assert_eq!(last_removed(&[0, 100, 200, 2_000, 2_003], 2_006, 365), None, "with entries of its own");
        assert_eq!(last_removed(&[0, 100, 200, 2_000], 210, 365), None, "after it was corrected");
        assert_eq!(last_removed(&[0, 100, 370], -2_000, 365), None, "a clock that is behind");
    }

    #[test]
    fn audit_list_has_all_kinds_of_denied_calls() {
        let codes = ["LOGIN_REFUSED", "CSRF", "NO_JOB", "FORBIDDEN", "", "UNAUTHENTICATED"];
        let (rows, head) = stored(&codes.map(|code| ("ann", "", code)));
        let filter = AuditFilter { limit: 100, denied: true, ..AuditFilter::default() };
        let (found, _) = list(&reader(&rows), head, &filter).expect("read");
        assert_eq!(found.iter().map(|entry| entry.number).collect::<Vec<_>>(), [1, 2, 4, 6]);
    }

    #[test]
    fn audit_entries_since_a_time_are_found_in_a_long_log() {
        let calls = vec![("ann", "1", ""); 2_500];
        let (rows, head) = stored(&calls);
        for since in [0, 1, 1_700, 2_500, 9_000] {
            let before = before(&reader(&rows), head, since).expect("read");
            let first = u64::try_from(since).unwrap_or_default().min(2_501);
            assert!(before < first.max(1) && before + CLOCKS + 1 >= first, "{since}: {before}");
        }
    }

    #[test]
    fn audit_list_is_filtered_and_paged() {
        let calls = [
            ("admin/ann", "1", ""),
            ("bob", "2.fit[3], 12", "FORBIDDEN"),
            ("ann", "2", ""),
            ("ann", "12", ""),
        ];
        let (rows, head) = stored(&calls);
        let numbers = |filter: AuditFilter| {
            let (found, read) = list(&reader(&rows), head, &filter).expect("read");
            (found.into_iter().map(|entry| entry.number).collect::<Vec<_>>(), read)
        };
        let all = || AuditFilter { limit: 100, ..AuditFilter::default() };
        assert_eq!(numbers(all()), (vec![1, 2, 3, 4], 4));
        assert_eq!(numbers(AuditFilter { limit: 2, ..all() }), (vec![3, 4], 4));
        assert_eq!(numbers(AuditFilter { limit: 2, after: Some(0), ..all() }), (vec![1, 2], 2));
        for after in [4, u64::MAX] {
            assert_eq!(numbers(AuditFilter { after: Some(after), ..all() }), (vec![], after));
        }
        assert_eq!(numbers(AuditFilter { user: "ann".to_owned(), ..all() }).0, [1, 3, 4]);
        assert_eq!(numbers(AuditFilter { object: "2".to_owned(), ..all() }).0, [2, 3]);
        assert_eq!(numbers(AuditFilter { denied: true, ..all() }).0, [2]);
        assert_eq!(numbers(AuditFilter { since_ms: Some(2), until_ms: Some(4), ..all() }).0, [2, 3]);
        assert_eq!(numbers(AuditFilter { call: "Submit".to_owned(), ..all() }).0, [] as [u64; 0]);
    }
}
