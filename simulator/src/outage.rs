//! Outages of the store. The results of an ended attempt wait until the store can be reached again,
//! and the attempt is reported as storing meanwhile.

use crate::event::Notice;
use crate::mutations::Plant;
use crate::world::World;
use muster_model::ids::Token;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;

/// Time after which an attempt that still stores its results is reported, ms.
pub(crate) const REPORT_AFTER_MS: u64 = 1_000;
/// Longest outage, ms.
const OUTAGE_MS: u64 = 90_000;

impl World {
    /// The store cannot be reached for a while, at most until the end of all faults.
    pub(crate) fn lose_store(&mut self) {
        let lasts = self.faults.rng.range(1_000, OUTAGE_MS);
        self.store_returns = self.store_returns.max((self.now + lasts).min(self.options.safety_ms));
    }

    /// Stores the results of an ended attempt, which takes `delay` ms if the store can be reached.
    pub(crate) fn store_results(&mut self, w: usize, token: Token, delay: u64) {
        let away = self.store_returns.saturating_sub(self.now);
        if away > REPORT_AFTER_MS && self.planted.is(Plant::DiscardsResults) {
            let lost = Outcome::Launch(CauseKind::Launch.because("cannot store output out"));
            self.machines[w].exits.insert(token, (lost, 0));
            self.notice(w, token, Notice::Ended, delay);
            return;
        }
        if away > REPORT_AFTER_MS {
            self.notice(w, token, Notice::Storing, REPORT_AFTER_MS);
        }
        self.notice(w, token, Notice::Ended, away + delay);
    }
}
