//! Which budgets apply to a queue, and when they need their next check. `apply` makes the check.

use crate::{Job, State};
use muster_model::cost::accounting::amount::PER_MICRO_USD;
use muster_model::cost::accounting::price::price_of;
use muster_model::cost::budget::{BudgetRow, Scope};
use muster_model::time::Tick;
use muster_model::workers::worker::{WorkerSpec, WorkerState};

/// With more budgets, a check is always due: to read them all after each entry would cost more.
const READ_MAX: usize = 256;
/// The regular check comes before this time, ms.
const FAR_MS: u128 = 3_600_000;

impl State {
    /// The monthly budgets that a job of this queue counts for.
    #[must_use]
    pub fn budget_scopes(&self, queue: &str) -> Vec<Scope> {
        self.budget_scopes_in(queue, self.access.namespace_of(queue))
    }

    /// The same for cost that the queue has had in this namespace.
    pub(crate) fn budget_scopes_in(&self, queue: &str, namespace: &str) -> Vec<Scope> {
        let has_children = |scope: &Scope| {
            self.ledger.budgets.get(scope).is_some_and(|row| row.budget.counts_children(self.rules()))
        };
        self.queues.specs().budget_scopes(queue, namespace, has_children)
    }

    /// All budgets that a job counts for.
    pub fn budgets_of(&self, job: &Job) -> impl Iterator<Item = (&Scope, &BudgetRow)> {
        let scopes = self.budget_scopes(&job.spec.queue).into_iter().chain([Scope::Job(job.id)]);
        scopes.filter_map(|scope| self.ledger.budgets().get_key_value(&scope))
    }

    /// The jobs on hold that count for this budget.
    pub fn held_under(&self, scope: &Scope) -> impl Iterator<Item = &Job> {
        let held = self.jobs().filter(|job| job.held && job.ended.is_none());
        held.filter(move |job| self.budgets_of(job).any(|(own, _)| own == scope))
    }

    /// Whether a budget applies to any work that can still run.
    #[must_use]
    pub fn has_budgets(&self) -> bool {
        self.ledger.budgets().keys().any(|scope| match scope {
            Scope::Job(id) => self.job(*id).is_some_and(|job| job.ended.is_none()),
            Scope::Queue(_) | Scope::Namespace(_) => true,
        })
    }

    /// The workers whose work no budget counts.
    pub fn unpriced_workers(&self) -> impl Iterator<Item = &WorkerSpec> {
        let present = self.workers().filter(|worker| worker.state != WorkerState::Lost);
        present.map(|worker| &worker.spec).filter(|spec| price_of(spec, self.fleet()).is_none())
    }

    /// Whether the cluster has workers or pools, and none of them costs anything. A lost worker can return, and a
    /// pool can start another worker like its last one.
    #[must_use]
    pub fn is_free_of_charge(&self) -> bool {
        let fleet = self.fleet();
        let of_workers = self.workers().map(|worker| price_of(&worker.spec, fleet));
        let of_pools = fleet.pools.values().map(|pool| {
            pool.template.as_deref().and_then(|spec| price_of(spec, fleet)).max(pool.micro_usd_per_hour)
        });
        let mut prices = of_workers.chain(of_pools).peekable();
        prices.peek().is_some() && prices.all(|price| price.unwrap_or(0) == 0)
    }

    /// The earliest time at which a budget can reach its next threshold. No budget spends faster than the
    /// whole cluster, so this holds whatever has run since the last check.
    pub(crate) fn budgets_due(&self) -> Option<Tick> {
        let (budgets, totals, now) = (self.ledger.budgets(), self.ledger.totals(), self.tick());
        if budgets.is_empty() || self.live.is_empty() {
            return None;
        }
        let since = totals.capacity_at(now).money.saturating_sub(totals.checked);
        if budgets.len() > READ_MAX {
            return (since > 0 || totals.rate > 0).then_some(now);
        }
        let rests = budgets.iter().filter_map(|(scope, row)| {
            if matches!(scope, Scope::Job(id) if self.job(*id).is_none_or(|job| job.live == 0)) {
                return None;
            }
            // A budget can pay for the GPUs of a worker and for its CPUs.
            let times = if row.budget.counts_cpu_tasks(self.rules()) { 2 } else { 1 };
            Some(u128::from(row.until_alert()?) * PER_MICRO_USD / times)
        });
        let ms = match rests.min()?.saturating_sub(since) {
            0 => 0,
            left => left.checked_div(totals.rate)? + 1,
        };
        Some(now.plus(ms.min(FAR_MS) as u64))
    }
}
