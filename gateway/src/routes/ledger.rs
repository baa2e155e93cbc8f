//! The use that this gateway has not reported yet, its batches for the ledger, and the budgets of keys.

use crate::refusal::Refusal;
use hyper::StatusCode;
use muster_documents::services::route::ClientKeyEntry;
use muster_model::cost::month::Month;
use muster_model::services::route::{BATCH_ROWS_MAX, PICO, Tally, UsageCounts, UsageOf, UsageRow};
use muster_model::time::Wall;
use std::collections::BTreeMap;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Each batch is an entry of the log, and one with the use of a budget is a new table for all gateways.
const BATCH_EVERY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Ledger {
    open: BTreeMap<UsageOf, Tally>,
    /// The batch whose report has not succeeded yet.
    sent: Option<UsageCounts>,
    sequence: u64,
    last_batch: Option<Instant>,
    /// For keys with a budget, by namespace and name.
    spent: BTreeMap<(String, String), Spent>,
}

/// A batch moves from `open` to `known` when it is made. A table that has it then has the same sum, so
/// nothing counts twice and nothing is missing, whether the table or the answer to the report comes first.
#[derive(Default, Clone, Copy)]
struct Spent {
    month: Month,
    known: u64,
    open: u64,
}

impl Spent {
    fn known_in(&mut self, month: Month) -> &mut u64 {
        if self.month != month {
            (self.month, self.known) = (month, 0);
        }
        &mut self.known
    }
}

pub(super) fn this_month() -> Month {
    Month::of(Wall(UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)))
}

impl Ledger {
    /// Takes over what the keys of a new table have spent.
    pub fn update(&mut self, keys: &[ClientKeyEntry], month: Month) {
        let before = std::mem::take(&mut self.spent);
        for key in keys.iter().filter(|key| key.limits.budget.is_some()) {
            let id = (key.namespace.clone(), key.name.clone());
            let mut spent = before.get(&id).copied().unwrap_or_default();
            let known = spent.known_in(month);
            if key.month == month.0 {
                *known = key.spent.max(*known);
            }
            self.spent.insert(id, spent);
        }
    }

    pub fn check_budget(&mut self, key: &ClientKeyEntry, month: Month) -> Result<(), Refusal> {
        let Some(budget) = key.limits.budget else { return Ok(()) };
        let Some(spent) = self.spent.get_mut(&(key.namespace.clone(), key.name.clone())) else {
            return Ok(());
        };
        let known = *spent.known_in(month);
        if known.saturating_add(spent.open) < budget {
            return Ok(());
        }
        let (name, usd) = (&key.name, budget as f64 / PICO);
        let message = format!("key {name} has spent its budget of {usd} USD for {month}");
        let hint = format!("wait for the next month, or raise it: muster key update {name} --budget USD");
        Err(Refusal::new(StatusCode::PAYMENT_REQUIRED, "key_budget", message, hint))
    }

    pub fn book(&mut self, of: UsageOf, tally: &Tally) {
        if tally.cost > 0
            && let Some(spent) = self.spent.get_mut(&(of.namespace.clone(), of.key.clone()))
        {
            spent.open = spent.open.saturating_add(tally.cost);
        }
        self.open.entry(of).or_default().include(tally);
    }

    /// The batch for the next report. It stays the same until [`Self::reported`].
    pub fn batch(&mut self, now: Instant, month: Month, is_stopping: bool) -> Option<UsageCounts> {
        let is_due = is_stopping
            || self.open.len() >= BATCH_ROWS_MAX
            || self.last_batch.is_none_or(|last| now.duration_since(last) >= BATCH_EVERY);
        if self.sent.is_none() && is_due && !self.open.is_empty() {
            let mut rows = Vec::new();
            while rows.len() < BATCH_ROWS_MAX
                && let Some((of, tally)) = self.open.pop_first()
            {
                if let Some(spent) = self.spent.get_mut(&(of.namespace.clone(), of.key.clone())) {
                    spent.open = spent.open.saturating_sub(tally.cost);
                    let known = spent.known_in(month);
                    *known = known.saturating_add(tally.cost);
                }
                rows.push(UsageRow { of, tally });
            }
            self.sequence += 1;
            self.sent = Some(UsageCounts { sequence: self.sequence, rows });
            // The rest of a full batch follows at once.
            self.last_batch = self.open.is_empty().then_some(now);
        }
        self.sent.clone()
    }

    pub fn reported(&mut self, sequence: u64) {
        self.sent.take_if(|sent| sent.sequence == sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::services::route::KeyLimits;

    const MONTH: Month = Month(202_611);

    fn spend(ledger: &mut Ledger, cost: u64) {
        ledger.book(UsageOf { key: "app".into(), ..UsageOf::default() }, &Tally { cost, ..Tally::default() });
    }

    #[test]
    fn usage_batch_is_repeated_unchanged_until_it_is_reported() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        assert_eq!(ledger.batch(now, MONTH, true), None);
        spend(&mut ledger, 1);
        let first = ledger.batch(now, MONTH, false);
        spend(&mut ledger, 2);
        assert_eq!(ledger.batch(now + BATCH_EVERY, MONTH, true), first);
        ledger.reported(1);
        assert_eq!(ledger.batch(now, MONTH, false), None);
        let second = ledger.batch(now, MONTH, true).expect("the last batch");
        assert_eq!((second.sequence, second.rows[0].tally.cost), (2, 2));
    }

    #[test]
    fn budget_counts_own_use_once_and_begins_again_each_month() {
        let limits = KeyLimits { budget: Some(100), ..KeyLimits::default() };
        let key =
            ClientKeyEntry { name: "app".into(), limits, month: MONTH.0, spent: 30, ..Default::default() };
        let mut ledger = Ledger::default();
        ledger.update(std::slice::from_ref(&key), MONTH);
        spend(&mut ledger, 60);
        ledger.batch(Instant::now(), MONTH, true);
        ledger.update(&[ClientKeyEntry { spent: 90, ..key.clone() }], MONTH);
        assert_eq!(ledger.check_budget(&key, MONTH), Ok(()));
        spend(&mut ledger, 10);
        assert_eq!(ledger.check_budget(&key, MONTH).map_err(|it| it.code), Err("key_budget"));
        assert_eq!(ledger.check_budget(&key, Month(202_612)), Ok(()));
    }
}
