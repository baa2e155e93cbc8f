//! The worker's view of its leases: when each heartbeat was sent, the newest term, and from when on
//! the leases of all attempts count.
//!
//! A lease counts from the *sending* of a heartbeat, so a slow acknowledgement shortens it and
//! never extends it. Each attempt has a lease of its own length, which its start order names.

use muster_model::workers::lease::{KILL_BEFORE_MS, WORKER_LEASE_MS, worker_lease_ms};
use std::collections::BTreeMap;

/// Heartbeats, the highest term, and the newest renewal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lease {
    seq: u64,
    /// Sending times (ms) of the heartbeats from which a lease can still count. Older ones are
    /// refused even for long leases, because an order that was under way for so long is outdated.
    sent: BTreeMap<u64, u64>,
    /// When the newest acknowledged heartbeat was sent.
    renewed: Option<u64>,
    term: u64,
}

/// The deadline of an attempt with this lease that counts from `sent`, ms.
#[must_use]
pub fn deadline(sent: u64, lease_ms: u64) -> u64 {
    sent.saturating_add(worker_lease_ms(lease_ms))
}

impl Lease {
    pub(crate) fn new(term: u64) -> Self {
        Self { term, ..Self::default() }
    }

    /// The highest term seen.
    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// Assigns a number to a heartbeat that is sent now.
    pub(crate) fn send(&mut self, now: u64) -> u64 {
        self.seq += 1;
        self.sent.insert(self.seq, now);
        self.sent.retain(|_, at| *at + WORKER_LEASE_MS > now);
        self.seq
    }

    /// Records a leader's term. Returns `None` if it belongs to an old leader, else whether the
    /// term is new.
    pub(crate) fn see_term(&mut self, term: u64) -> Option<bool> {
        let newer = term > self.term;
        let current = term >= self.term;
        self.term = self.term.max(term);
        current.then_some(newer)
    }

    /// When heartbeat `seq` was sent. `None` if this process did not send it, or too long ago.
    pub(crate) fn sent(&self, seq: u64) -> Option<u64> {
        self.sent.get(&seq).copied()
    }

    /// Whether there is enough time to start an attempt that must be dead by `deadline`.
    pub(crate) fn is_open(now: u64, deadline: u64) -> bool {
        now + KILL_BEFORE_MS < deadline
    }

    /// Handles the acknowledgement of heartbeat `seq`. Returns the time from which the leases count
    /// now, if it is later than before.
    pub(crate) fn renewed(&mut self, seq: u64) -> Option<u64> {
        let sent = self.sent(seq).filter(|sent| self.renewed.is_none_or(|before| *sent > before))?;
        self.renewed = Some(sent);
        Some(sent)
    }
}
