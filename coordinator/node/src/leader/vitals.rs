//! The last vitals of each rank, in the leader's memory, for the views. Those of an ended attempt stay until
//! others need the space.

use muster_format::Stored;
use muster_model::ids::{Token, WorkerId};
use muster_model::training::vitals::Vitals;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A generation ends when it has this many ranks, and each running rank has had the time to enter it.
const GENERATION_RANKS: usize = 10_000;
const GENERATION_MS: u64 = 10_000;

/// The vitals of a rank, without their probe.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct Heard {
    /// When they arrived, ms since 1970.
    pub at: i64,
    pub vitals: Vitals,
}

#[derive(Debug, Default)]
struct Generations {
    old: BTreeMap<(Token, WorkerId), Heard>,
    new: BTreeMap<(Token, WorkerId), Heard>,
    since: i64,
}

/// Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct LastVitals(Arc<Mutex<Generations>>);

impl LastVitals {
    pub fn record(&self, worker: WorkerId, vitals: &[Vitals], now: i64) {
        let mut all = self.0.lock();
        if all.new.len() >= GENERATION_RANKS && all.since.abs_diff(now) >= GENERATION_MS {
            all.old = std::mem::take(&mut all.new);
            all.since = now;
        }
        for one in vitals.iter().filter(|one| one.start.is_none()) {
            all.new.insert(
                (one.token, worker),
                Heard { at: now, vitals: Vitals { probe: None, curve: None, start: None, ..*one } },
            );
        }
    }

    /// The vitals of the ranks of one attempt.
    #[must_use]
    pub fn of(&self, token: Token) -> BTreeMap<WorkerId, Heard> {
        let (all, ranks) = (self.0.lock(), (token, WorkerId(0))..=(token, WorkerId(u64::MAX)));
        let found = all.old.range(ranks.clone()).chain(all.new.range(ranks));
        found.map(|((_, worker), heard)| (*worker, heard.clone())).collect()
    }
}
