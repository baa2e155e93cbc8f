//! Budgets: which jobs are admitted, and what happens when a budget is spent. All decisions are
//! made here in the order of the log, so that two simultaneous submissions never exceed a budget
//! together.

use crate::State;
use crate::apply::{Answer, Apply};
use muster_model::command::{Command, Target};
use muster_model::cost::accounting::{Amount, Owner};
use muster_model::cost::budget::{Budget, BudgetRow, OnExceed, Scope};
use muster_model::cost::month::Month;
use muster_model::event::Event;
use muster_model::ids::{JobId, Token};
use muster_model::jobs::attempt::StopReason;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::{Stamp, Tick};
use std::collections::BTreeMap;

/// Maximum number of queues with a budget, because all budgets are checked once a minute.
pub const QUEUE_BUDGETS_MAX: usize = 1_000;

/// The cost of a scope.
#[derive(Clone, Copy, Default)]
struct Spent {
    held: Amount,
    /// The share of tasks without GPUs in GPU workers.
    cpus: Amount,
}

impl Spent {
    fn include(&mut self, other: Self) {
        self.held += other.held;
        self.cpus += other.cpus;
    }
}

/// What counts for a budget, in millionths of a USD.
fn charged(all: &BTreeMap<Scope, Spent>, scope: &Scope, has_cpu_tasks: bool) -> u64 {
    let Spent { mut held, cpus } = all.get(scope).copied().unwrap_or_default();
    if has_cpu_tasks {
        held += cpus;
    }
    held.micro_usd()
}

impl State {
    /// The budgets with the amounts that a check at `now` would find. Their alerts are those that were sent.
    #[must_use]
    pub fn budgets_at(&self, now: Stamp) -> Vec<(Scope, BudgetRow)> {
        if self.ledger.budgets.is_empty() {
            return Vec::new();
        }
        // The leader's clock may be in the next month already.
        let own = Month::of(now.wall);
        let months = self.ledger.monthly_budgets().filter_map(|row| row.month);
        let month = months.filter(|month| month.before() == own).max().unwrap_or(own);
        let all = self.spent_by_scope(month, now);
        let reserved = self.reserved_by_scope(&all, now.tick);
        let current = |(scope, row): (&Scope, &BudgetRow)| {
            let is_old = row.month.is_some_and(|of_row| of_row != month);
            let mut row = if is_old { BudgetRow::new(row.budget, Some(month)) } else { row.clone() };
            row.spent = charged(&all, scope, row.budget.counts_cpu_tasks(self.rules()));
            row.reserved = reserved.get(scope).copied().unwrap_or(0);
            (scope.clone(), row)
        };
        self.ledger.budgets().iter().map(current).collect()
    }

    /// Cost of each job in memory, and of each monthly scope in this month, including running attempts
    /// until now.
    fn spent_by_scope(&self, month: Month, now: Stamp) -> BTreeMap<Scope, Spent> {
        let ledger = &self.ledger;
        let of = |held: Amount, cpus: Option<Amount>| Spent { held, cpus: cpus.unwrap_or_default() };
        let mut all: BTreeMap<Scope, Spent> =
            ledger.jobs.iter().map(|(id, it)| (Scope::Job(*id), of(it.amounts.total(), it.cpus))).collect();
        let mut queues: BTreeMap<(String, String), Spent> = BTreeMap::new();
        let mut add = |owner: &Owner<'_>, namespace: &str, within: Month, spent: Spent| {
            if let Some(job) = owner.job {
                all.entry(Scope::Job(job)).or_default().include(spent);
            }
            // The cost of unused machines has no queue.
            if within == month && !owner.queue.is_empty() {
                queues.entry((owner.queue.to_owned(), namespace.to_owned())).or_default().include(spent);
            }
        };
        for account in ledger.accounts().filter(|account| account.key.month == month) {
            let spent = of(account.amounts.total(), account.cpus);
            add(&Owner::of(&account.key), self.namespace_of_account(account), month, spent);
        }
        self.visit_open(now, &mut |owner, within, _, held| {
            add(owner, self.namespace_of_owner(owner), within, of(held, None));
        });
        self.visit_open_cpus(now, &mut |owner, within, cpus| {
            add(owner, self.namespace_of_owner(owner), within, Spent { cpus, ..Spent::default() });
        });
        for ((queue, namespace), spent) in queues {
            for scope in self.budget_scopes_in(&queue, &namespace) {
                all.entry(scope).or_default().include(spent);
            }
        }
        all
    }

    /// Forecast cost of admitted jobs that is not spent yet.
    fn reserved_by_scope(&self, all: &BTreeMap<Scope, Spent>, now: Tick) -> BTreeMap<Scope, u64> {
        let mut reserved: BTreeMap<Scope, u64> = BTreeMap::new();
        for job in self.jobs.values().filter(|job| job.ended.is_none()) {
            let forecast = self.ledger.jobs.get(&job.id).and_then(|books| books.forecast);
            let elastic = self.elastic_cost(job, now);
            if forecast.is_none() && elastic.further == 0 {
                continue;
            }
            // The further workers have also spent from the forecast, which is that of the least size.
            let spent = charged(all, &Scope::Job(job.id), self.rules().budgets_count_all_work());
            let rest = forecast.unwrap_or(0).saturating_sub(spent);
            let rest = rest.max(elastic.least).saturating_add(elastic.further);
            for scope in self.budget_scopes(&job.spec.queue).into_iter().chain([Scope::Job(job.id)]) {
                let sum = reserved.entry(scope).or_default();
                *sum = sum.saturating_add(rest);
            }
        }
        reserved
    }
}

impl Apply<'_> {
    /// A queue that moves counts for other budgets, so the last check no longer holds.
    pub(crate) fn follow_queues(&mut self, command: &Command, reply: &Reply) {
        let may_move = matches!(command, Command::ChangeQueue { .. } | Command::ChangeAccess { .. });
        if may_move && !matches!(reply, Reply::Rejected(_)) && self.state.ledger.totals.checked > 0 {
            self.state.ledger.totals.edit().checked = 0;
        }
    }

    /// Whether the budgets allow a job with this forecast cost.
    pub(crate) fn admit(&self, spec: &JobSpec, forecast: Option<u64>) -> Result<(), Rejection> {
        let forecast = forecast.unwrap_or(0);
        let refuse = |scope: String, row: &BudgetRow| {
            let (micro_usd, spent, reserved) = (row.budget.micro_usd, row.spent, row.reserved);
            Err(Rejection::BudgetExceeded { scope, micro_usd, spent, reserved, forecast })
        };
        if let Some(own) = spec.budget.map(|budget| BudgetRow::new(budget, None))
            && !own.admits(forecast)
        {
            return refuse("the job".to_owned(), &own);
        }
        for scope in self.state.budget_scopes(&spec.queue) {
            let Some(mut row) = self.state.ledger.budgets.get(&scope).cloned() else { continue };
            self.roll(&mut row);
            if !row.admits(forecast) {
                return refuse(scope.to_string(), &row);
            }
        }
        Ok(())
    }

    /// Reserves the forecast cost of an admitted job.
    pub(crate) fn reserve(&mut self, id: JobId, spec: &JobSpec, forecast: Option<u64>) {
        if let Some(forecast) = forecast {
            self.state.ledger.jobs.entry(id).or_default().forecast = Some(forecast);
        }
        let forecast = forecast.unwrap_or(0);
        if let Some(budget) = spec.budget {
            let row = BudgetRow { reserved: forecast, ..BudgetRow::new(budget, None) };
            self.put_budget(Scope::Job(id), row);
        }
        for scope in self.state.budget_scopes(&spec.queue) {
            let Some(mut row) = self.state.ledger.budgets.get(&scope).cloned() else { continue };
            self.roll(&mut row);
            row.reserved = row.reserved.saturating_add(forecast);
            self.put_budget(scope, row);
        }
    }

    /// The month of the budgets of queues.
    fn this_month(&self) -> Month {
        let now = Month::of(self.stamp.wall);
        let months = self.state.ledger.monthly_budgets().filter_map(|row| row.month);
        months.filter(|month| month.before() == now).max().unwrap_or(now)
    }

    /// Starts a new month with nothing spent.
    fn roll(&self, row: &mut BudgetRow) {
        let month = row.month.map(|_| self.this_month());
        if row.month != month {
            *row = BudgetRow { month, reserved: row.reserved, ..BudgetRow::new(row.budget, month) };
        }
    }

    fn put_budget(&mut self, scope: Scope, row: BudgetRow) {
        if self.state.ledger.budgets.get(&scope) != Some(&row) {
            if !row.holds() {
                self.release_replicas(&scope);
            }
            self.state.ledger.budgets.insert(scope, row);
        }
    }

    /// Releases the replicas that only this budget holds, before it ends. No user looks after their jobs.
    fn release_replicas(&mut self, scope: &Scope) {
        if !self.state.ledger.budgets.get(scope).is_some_and(BudgetRow::holds) {
            return;
        }
        let replicas = self.state.held_under(scope).filter(|job| job.spec.replica.is_some());
        let free =
            replicas.filter(|job| self.state.budgets_of(job).all(|(own, row)| own == scope || !row.holds()));
        let jobs: Vec<JobId> = free.map(|job| job.id).collect();
        for job in jobs {
            let _ = self.release(&Target { job, task: None, index: None });
        }
    }

    pub(crate) fn set_budget(&mut self, scope: &Scope, budget: Option<Budget>) -> Answer {
        let month = match scope {
            Scope::Job(id) if !self.state.jobs.contains_key(id) => return Err(Rejection::NoJob(*id)),
            Scope::Job(_) => None,
            Scope::Queue(_) | Scope::Namespace(_) => Some(self.this_month()),
        };
        let Some(budget) = budget else {
            self.release_replicas(scope);
            self.state.ledger.budgets.remove(scope);
            return Ok(Reply::Done);
        };
        let queues = self.state.ledger.monthly_budgets().count();
        if month.is_some() && queues >= QUEUE_BUDGETS_MAX && !self.state.ledger.budgets.contains_key(scope) {
            return Err(Rejection::TooManyBudgets { limit: QUEUE_BUDGETS_MAX });
        }
        // A new amount is a new budget, so its alerts are sent again.
        self.put_budget(scope.clone(), BudgetRow::new(budget, month));
        self.look_at_budgets()
    }

    /// Updates the state of each budget, and acts on those that are exceeded.
    pub(crate) fn look_at_budgets(&mut self) -> Answer {
        if self.state.ledger.budgets.is_empty() {
            return Ok(Reply::Done);
        }
        // 1. Spent amounts: of jobs in memory, and of queues and namespaces in this month.
        let all = self.state.spent_by_scope(self.this_month(), self.stamp);
        let totals = self.state.ledger.totals.edit();
        totals.checked = totals.capacity_at(self.stamp.tick).money;
        // 2. Forecast cost of admitted jobs that is not spent yet.
        let reserved = self.state.reserved_by_scope(&all, self.stamp.tick);
        // 3. Each budget.
        for (scope, mut row) in (*self.state.ledger.budgets).clone() {
            self.roll(&mut row);
            row.spent = charged(&all, &scope, row.budget.counts_cpu_tasks(self.state.rules()));
            row.reserved = reserved.get(&scope).copied().unwrap_or(0);
            for percent in row.due() {
                row.alerts.push((percent, self.stamp));
                let scope = scope.clone();
                self.events.push(Event::BudgetPassed {
                    scope,
                    percent,
                    spent: row.spent,
                    budget: row.budget,
                });
            }
            let acts = row.spent >= row.budget.micro_usd && !row.acted;
            row.acted |= acts;
            let on_exceed = row.budget.on_exceed;
            self.put_budget(scope.clone(), row);
            if acts {
                self.exceeded(&scope, on_exceed);
            }
        }
        Ok(Reply::Done)
    }

    /// Carries out the action of a spent budget.
    fn exceeded(&mut self, scope: &Scope, on_exceed: OnExceed) {
        let is_of = |job: &&crate::Job| match scope {
            Scope::Job(id) => job.id == *id,
            _ => self.state.budget_scopes(&job.spec.queue).contains(scope),
        };
        let jobs = self.state.jobs.values().filter(|job| job.ended.is_none()).filter(is_of);
        let jobs: Vec<JobId> = jobs.map(|job| job.id).collect();
        for job in jobs {
            let target = Target { job, task: None, index: None };
            // A job that has ended in the meantime rejects the command, and costs nothing more.
            let _ = match on_exceed {
                OnExceed::Warn => return,
                OnExceed::Cancel => self.cancel(&target),
                OnExceed::Hold => self.hold(&target),
            };
            if on_exceed == OnExceed::Hold {
                let tokens: Vec<Token> = self.state.live_of_job(job).map(|attempt| attempt.token).collect();
                tokens.into_iter().for_each(|token| {
                    self.stop_attempt(token, StopReason::Budget);
                });
            }
        }
    }
}
