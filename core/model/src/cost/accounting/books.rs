//! The ledger: booked amounts by owner, and the capacity to compare them with.

use super::account::{ACCOUNTS_MAX, Account, AccountKey, MONTHS_MAX, OTHER, bounded};
use super::amount::{Amount, Amounts, PER_WORKER_MS};
use super::class::Class;
use super::meter::{Meter, Tab};
use super::month::split;
use super::price::rate;
use super::saved::SavedWork;
use crate::change_tracking::{Single, Table};
use crate::cost::budget::{BudgetRow, Scope};
use crate::cost::month::Month;
use crate::cost::record::{MonthBooks, WaitingRecord};
use crate::ids::{JobId, Token, WorkerId};
use crate::time::{Stamp, Tick};
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Totals of the ledger. Capacity is counted when workers join, leave or change, and classes when
/// time is booked. Neither is derived from the other, so they can be checked against each other.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Totals {
    /// Time up to which `capacity` is counted.
    pub at: Tick,
    /// Current capacity in thousandths of GPUs.
    pub units: u64,
    /// Cost of all workers per millisecond in attoUSD.
    pub rate: u128,
    /// Capacity until `at`.
    pub capacity: Amount,
    /// All booked amounts.
    pub booked: Amounts,
    /// The part of `booked` that was removed with old months.
    pub dropped: Amounts,
    /// The last assigned account number.
    pub last_account: u64,
    /// [`Amount::unpriced`] of all workers per millisecond.
    #[serde(skip)]
    pub unpriced: u128,
    /// The cost of the capacity when the budgets were last updated, in attoUSD. 0 if unknown.
    #[serde(skip)]
    pub checked: u128,
    /// The most useful time that was booked before work was rebooked as lost.
    #[serde(skip)]
    pub useful_peak: Amount,
}

impl Totals {
    /// `booked` for counters, which must never fall. Useful time waits at its peak until the books are there again.
    #[must_use]
    pub fn counted(&self) -> Amounts {
        let mut ahead = self.useful_peak;
        ahead -= self.booked.of(Class::Useful);
        let mut counted = self.booked;
        counted.add(Class::Useful, ahead);
        counted
    }

    /// The capacity until `now`.
    #[must_use]
    pub fn capacity_at(&self, now: Tick) -> Amount {
        let ms = u128::from(now.since(self.at));
        let mut capacity = self.capacity;
        capacity +=
            Amount { time: ms * u128::from(self.units), money: ms * self.rate, unpriced: ms * self.unpriced };
        capacity
    }

    /// Replaces the meter `old` of a worker by `new` in the current capacity.
    pub fn change(&mut self, old: Option<&Meter>, new: Option<&Meter>, now: Tick) {
        (self.capacity, self.at) = (self.capacity_at(now), now.max(self.at));
        let units = |meter: Option<&Meter>| meter.filter(|m| m.gpus).map_or(0, |m| m.units);
        let rate = |meter: Option<&Meter>| meter.map_or(0, |m| u128::from(m.units) * m.rate);
        self.units = (self.units + units(new)).saturating_sub(units(old));
        self.rate = (self.rate + rate(new)).saturating_sub(rate(old));
        let unpriced = |meter: Option<&Meter>| meter.map_or(0, |m| u128::from(m.units) * m.unpriced);
        self.unpriced = (self.unpriced + unpriced(new)).saturating_sub(unpriced(old));
    }
}

/// The owner of booked time.
#[derive(Debug, Clone, Copy)]
pub struct Owner<'a> {
    pub job: Option<JobId>,
    pub pool: &'a str,
    pub queue: &'a str,
    pub user: &'a str,
    /// Labels of the job. `None` without a job.
    pub labels: Option<&'a BTreeMap<String, String>>,
}

impl<'a> Owner<'a> {
    /// The owner of idle and unhealthy time in a pool: no job.
    #[must_use]
    pub fn unassigned(pool: &'a str) -> Self {
        Self { job: None, pool, queue: "", user: "", labels: None }
    }

    /// The owner of an account.
    #[must_use]
    pub fn of(key: &'a AccountKey) -> Self {
        Self { job: None, pool: &key.pool, queue: &key.queue, user: &key.user, labels: Some(&key.labels) }
    }

    /// The key of the owner's account in a month.
    #[must_use]
    pub fn key(&self, month: Month) -> AccountKey {
        AccountKey {
            month,
            pool: self.pool.to_owned(),
            queue: self.queue.to_owned(),
            user: self.user.to_owned(),
            labels: self.labels.map(bounded).unwrap_or_default(),
        }
    }
}

/// Amounts booked for a job, and its forecast cost at submission in millionths of a USD.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct JobBooks {
    pub amounts: Amounts,
    pub forecast: Option<u64>,
    /// See [`Account::cpus`].
    #[serde(skip)]
    pub cpus: Option<Amount>,
    /// The same amounts by month, oldest first. Empty before cluster version 4.
    #[serde(skip)]
    pub months: Vec<MonthBooks>,
    /// See [`Account::move_gpu_ms`].
    #[serde(skip)]
    pub move_gpu_ms: u64,
}

/// The ledger. It is part of the replicated state, and only apply changes it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ledger {
    pub totals: Single<Totals>,
    pub accounts: Table<u64, Account>,
    pub meters: Table<WorkerId, Meter>,
    pub tabs: Table<Token, Tab>,
    /// Only for jobs in memory.
    pub jobs: Table<JobId, JobBooks>,
    pub budgets: Table<Scope, BudgetRow>,
    pub waiting_records: Table<JobId, WaitingRecord>,
    // Derived, never stored.
    numbers: BTreeMap<AccountKey, u64>,
    /// Number of accounts of each month.
    counts: BTreeMap<Month, usize>,
}

impl Ledger {
    #[must_use]
    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// All accounts in the order of their creation.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.accounts.values()
    }

    /// Budgets and their current state.
    #[must_use]
    pub fn budgets(&self) -> &BTreeMap<Scope, BudgetRow> {
        &self.budgets
    }

    /// The budgets of queues and namespaces.
    pub fn monthly_budgets(&self) -> impl Iterator<Item = &BudgetRow> {
        let namespaces = self.budgets.range(Scope::Namespace(String::new())..);
        self.budgets.range(..Scope::Job(JobId(0))).chain(namespaces).map(|(_, row)| row)
    }

    /// The budgets of queues, by name.
    pub fn queue_budgets(&self) -> impl Iterator<Item = (&str, &BudgetRow)> {
        // Queues are before jobs in the order of scopes.
        let queues = self.budgets.range(..Scope::Job(JobId(0)));
        queues.filter_map(|(scope, row)| match scope {
            Scope::Queue(name) => Some((name.as_str(), row)),
            Scope::Job(_) | Scope::Namespace(_) => None,
        })
    }

    /// When a live attempt was last reported as idle for too long.
    #[must_use]
    pub fn idle(&self, token: Token) -> Option<Stamp> {
        self.tabs.get(&token)?.idle
    }

    /// Amounts booked for a job in memory.
    #[must_use]
    pub fn job(&self, id: JobId) -> Amounts {
        self.jobs.get(&id).map(|books| books.amounts).unwrap_or_default()
    }

    /// Books an amount that accumulated over the last `ms`.
    pub fn book(&mut self, owner: &Owner<'_>, class: Class, (ms, amount): (u64, Amount), now: Stamp) {
        if !amount.is_none() {
            split(ms, amount, now.wall, |month, part| self.post(owner, class, month, part));
        }
    }

    /// Books the cost of a machine without a worker, which is `Starting` if it has joined afterwards. It has
    /// no GPU time, because no worker offered its GPUs. `price` is in millionths of a USD per hour.
    pub fn charge(&mut self, pool: &str, price: Option<u64>, (class, ms): (Class, u64), now: Stamp) {
        let (money, unpriced) = price.map_or((0, PER_WORKER_MS), |price| (rate(price, 1), 0));
        let amount = Amount { time: 0, money: money * u128::from(ms), unpriced: unpriced * u128::from(ms) };
        let owner = Owner::unassigned(pool);
        if !amount.is_none() {
            self.totals.edit().capacity += amount;
            self.book(&owner, class, (ms, amount), now);
        }
        if class == Class::Starting
            && let Some(account) = self.account(&owner, Month::of(now.wall))
        {
            account.boot_ms = account.boot_ms.saturating_add(ms);
        }
    }

    /// Records that a move has cost this much of the booked GPU time.
    pub fn book_move(&mut self, owner: &Owner<'_>, gpu_ms: u64, now: Stamp) {
        let Some(job) = owner.job.filter(|_| gpu_ms > 0) else { return };
        self.jobs.entry(job).or_default().move_gpu_ms += gpu_ms;
        if let Some(account) = self.account(owner, Month::of(now.wall)) {
            account.move_gpu_ms += gpu_ms;
        }
    }

    /// Books the energy that GPUs have used in a month.
    pub fn post_energy(&mut self, owner: &Owner<'_>, month: Month, joules: u64) {
        if joules == 0 {
            return;
        }
        if let Some(job) = owner.job {
            let books = MonthBooks::entry(&mut self.jobs.entry(job).or_default().months, month, owner.pool);
            books.gpu_joules = books.gpu_joules.saturating_add(joules);
        }
        if let Some(account) = self.account(owner, month) {
            account.gpu_joules = account.gpu_joules.saturating_add(joules);
        }
    }

    /// The energy that is booked for a job in memory.
    #[must_use]
    pub fn gpu_joules_of_job(&self, id: JobId) -> u64 {
        self.jobs.get(&id).map_or(0, |books| MonthBooks::gpu_joules_of(&books.months))
    }

    /// The energy that is booked for a live attempt.
    #[must_use]
    pub fn gpu_joules_of_attempt(&self, token: Token) -> u64 {
        self.tabs.get(&token).map_or(0, |tab| tab.gpu_joules)
    }

    /// Books what a task without GPUs has used over the last `ms`.
    pub fn book_cpus(&mut self, owner: &Owner<'_>, (ms, amount): (u64, Amount), now: Stamp) {
        split(ms, amount, now.wall, |month, part| self.post_cpus(owner, month, part));
    }

    /// Books what a task without GPUs has used in a month.
    pub fn post_cpus(&mut self, owner: &Owner<'_>, month: Month, amount: Amount) {
        if let Some(job) = owner.job {
            let books = self.jobs.entry(job).or_default();
            *books.cpus.get_or_insert_default() += amount;
            MonthBooks::entry(&mut books.months, month, owner.pool).cpus += amount;
        }
        if let Some(account) = self.account(owner, month) {
            *account.cpus.get_or_insert_default() += amount;
        }
    }

    fn account(&mut self, owner: &Owner<'_>, month: Month) -> Option<&mut Account> {
        let number = self.number(owner.key(month));
        self.accounts.get_mut(&number)
    }

    /// Books an amount in a month.
    pub fn post(&mut self, owner: &Owner<'_>, class: Class, month: Month, amount: Amount) {
        if amount.is_none() {
            return;
        }
        self.totals.edit().booked.add(class, amount);
        if let Some(job) = owner.job {
            let books = self.jobs.entry(job).or_default();
            books.amounts.add(class, amount);
            MonthBooks::entry(&mut books.months, month, owner.pool).amounts.add(class, amount);
        }
        if let Some(account) = self.account(owner, month) {
            account.amounts.add(class, amount);
        }
    }

    /// Books an amount that a checkpoint has made useful, and adds it to `saved`.
    pub fn post_saved(
        &mut self,
        owner: &Owner<'_>,
        month: Month,
        amount: Amount,
        saved: &mut Vec<SavedWork>,
    ) {
        if !amount.is_none() {
            self.post(owner, Class::Useful, month, amount);
            let account = self.number(owner.key(month));
            SavedWork { account, amount }.add_to(saved);
        }
    }

    /// Rebooks saved work of a job as lost, in the account that has it. No sum of all classes changes.
    pub fn lose(&mut self, job: JobId, work: SavedWork) {
        let totals = self.totals.edit();
        totals.useful_peak = totals.counted().of(Class::Useful);
        let amounts = self.accounts.get_mut(&work.account).map_or(&mut totals.dropped, |it| &mut it.amounts);
        let moved = amounts.lose(work.amount);
        totals.booked.lose(moved);
        if let Some(books) = self.jobs.get_mut(&job) {
            let mut rest = books.amounts.lose(moved);
            // An account that was dropped had one of the oldest months.
            let month = self.accounts.get(&work.account).map(|account| account.key.month);
            for part in books.months.iter_mut().filter(|part| month.is_none_or(|it| it == part.month)) {
                let lost = part.amounts.lose(rest);
                rest -= lost;
            }
        }
    }

    /// The number of the account with this key. Creates the account, or uses the one for [`OTHER`]
    /// if there are too many.
    fn number(&mut self, key: AccountKey) -> u64 {
        if let Some(number) = self.numbers.get(&key) {
            return *number;
        }
        let of_month = self.counts.get(&key.month).copied().unwrap_or(0);
        let other = || AccountKey {
            month: key.month,
            pool: OTHER.to_owned(),
            queue: OTHER.to_owned(),
            user: OTHER.to_owned(),
            labels: BTreeMap::new(),
        };
        // Users write what they like into labels. Budgets of queues depend on the owner.
        if of_month >= ACCOUNTS_MAX && !key.labels.is_empty() {
            return self.number(AccountKey { labels: BTreeMap::new(), ..key });
        }
        if of_month >= 2 * ACCOUNTS_MAX && key != other() {
            return self.number(other());
        }
        let totals = self.totals.edit();
        totals.last_account += 1;
        let number = totals.last_account;
        self.restore_account(
            number,
            Account {
                key,
                amounts: Amounts::default(),
                cpus: None,
                boot_ms: 0,
                move_gpu_ms: 0,
                gpu_joules: 0,
                kept_by: None,
            },
        );
        number
    }

    pub fn restore_account(&mut self, number: u64, account: Account) {
        if account.kept_by.is_some() || self.numbers.insert(account.key.clone(), number).is_none() {
            *self.counts.entry(account.key.month).or_default() += 1;
        }
        self.accounts.insert(number, account);
    }

    /// Leaves the cost that a queue has had so far with the namespace that it moves from.
    pub fn close_accounts(&mut self, queue: &str, namespace: &str) {
        let open = self.numbers.iter().filter(|(key, _)| key.queue == queue);
        for (_, number) in open {
            if let Some(account) = self.accounts.get_mut(number) {
                account.kept_by = Some(namespace.to_owned());
            }
        }
        self.numbers.retain(|key, _| key.queue != queue);
    }

    /// The meter of a worker that is not lost.
    #[must_use]
    pub fn meter(&self, id: WorkerId) -> Option<&Meter> {
        self.meters.get(&id)
    }

    /// Books the unused time of a worker up to now. The time that a gang keeps must be booked before.
    pub fn settle(&mut self, id: WorkerId, now: Stamp) {
        let Some(meter) = self.meters.get(&id) else { return };
        let ms = now.tick.since(meter.at);
        if ms == 0 {
            return;
        }
        let rest: Vec<(Class, Amount)> =
            meter.rest().into_iter().map(|(class, units)| (class, meter.amount(units, now.tick))).collect();
        let pool = meter.pool.clone();
        for (class, amount) in rest {
            self.book(&Owner::unassigned(&pool), class, (ms, amount), now);
        }
        if let Some(meter) = self.meters.get_mut(&id) {
            (meter.spent, meter.at) = (meter.spent_at(now.tick), now.tick);
        }
    }

    /// Removes the oldest months above [`MONTHS_MAX`]. It compares months with each other and not
    /// with the wall clock, because one wrong time would delete two years.
    pub fn drop_old(&mut self) {
        let months: BTreeSet<Month> = self.accounts.values().map(|account| account.key.month).collect();
        let Some(first) = months.iter().rev().nth(MONTHS_MAX - 1).copied() else { return };
        let old: Vec<u64> =
            self.accounts.iter().filter(|(_, a)| a.key.month < first).map(|(number, _)| *number).collect();
        for number in old {
            let Some(account) = self.accounts.remove(&number) else { continue };
            self.numbers.remove(&account.key);
            self.counts.remove(&account.key.month);
            self.totals.edit().dropped.add_all(&account.amounts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Wall;

    fn amount(time: u128) -> Amount {
        Amount { time, money: 1, unpriced: 0 }
    }

    #[test]
    fn ledger_books_surplus_accounts_as_other() {
        let mut ledger = Ledger::default();
        let month = Month(202_611);
        for n in 0..2 * ACCOUNTS_MAX + 3 {
            let user = format!("u{n}");
            let owner = Owner { user: &user, ..Owner::unassigned("p") };
            ledger.post(&owner, Class::Useful, month, amount(2));
        }
        assert_eq!(ledger.accounts.len(), 2 * ACCOUNTS_MAX + 1);
        let other = ledger.accounts().find(|a| a.key.user == OTHER).expect("there");
        assert_eq!(other.amounts.of(Class::Useful), Amount { time: 6, money: 3, unpriced: 0 });
        ledger.post(&Owner::unassigned("p"), Class::Idle, Month(202_612), amount(1));
        assert_eq!(ledger.accounts().filter(|a| a.key.month == Month(202_612)).count(), 1);
    }

    #[test]
    fn accounts_beyond_the_limit_lose_labels_before_their_owner() {
        let mut ledger = Ledger::default();
        let month = Month(202_611);
        let mut post = |user: &str, run: &str| {
            let labels = BTreeMap::from([("run".to_owned(), run.to_owned())]);
            let owner = Owner { user, labels: Some(&labels), ..Owner::unassigned("p") };
            ledger.post(&owner, Class::Useful, month, amount(2));
        };
        (0..ACCOUNTS_MAX + 3).for_each(|run| post("ann", &run.to_string()));
        (0..ACCOUNTS_MAX + 2).for_each(|n| post(&format!("u{n}"), "x"));
        // One of Ann's without labels, and one of all others.
        assert_eq!(ledger.accounts.len(), 2 * ACCOUNTS_MAX + 1);
        let of = |user: &str, bare: bool| {
            let mine = ledger.accounts().filter(|a| a.key.user == user && a.key.labels.is_empty() == bare);
            mine.map(|a| a.amounts.of(Class::Useful).time).sum::<u128>()
        };
        assert_eq!((of("ann", true), of("ann", false)), (6, 2 * ACCOUNTS_MAX as u128));
        assert_eq!(of(OTHER, true), 6);
    }

    #[test]
    fn ledger_keeps_two_years_and_the_total_sum() {
        let mut ledger = Ledger::default();
        let mut month = Month(202_612);
        for _ in 0..MONTHS_MAX + 2 {
            ledger.post(&Owner::unassigned("p"), Class::Idle, month, amount(1));
            month = month.before();
        }
        ledger.accounts.take_changed().for_each(drop);
        ledger.drop_old();
        assert_eq!(ledger.accounts.len(), MONTHS_MAX);
        assert_eq!(ledger.accounts().map(|a| a.key.month).min(), Some(Month(202_501)));
        assert_eq!(ledger.totals.dropped.of(Class::Idle).time, 2);
        assert_eq!(ledger.totals.booked.of(Class::Idle).time, MONTHS_MAX as u128 + 2);
        assert_eq!(ledger.accounts.take_changed().count(), 2);
        ledger.drop_old();
        assert_eq!(ledger.accounts.take_changed().count(), 0, "nothing more to drop");
    }

    #[test]
    fn ledger_books_unused_time_of_a_worker() {
        let mut ledger = Ledger::default();
        let meter = Meter {
            at: Tick(0),
            pool: "p".to_owned(),
            gpus: true,
            units: 3_000,
            held: 1_000,
            sick: 500,
            ill: Vec::new(),
            rate: 2,
            spent: 0,
            unpriced: 0,
            cpus: None,
            spare: None,
        };
        ledger.meters.insert(WorkerId(1), meter);
        let now = Stamp { wall: Wall(0), tick: Tick(10) };
        ledger.settle(WorkerId(1), now);
        ledger.meters.take_changed().for_each(drop);
        ledger.settle(WorkerId(1), now);
        assert_eq!(ledger.meters.take_changed().count(), 0, "no time has passed");
        let booked = &ledger.totals.booked;
        assert_eq!(booked.of(Class::Idle), Amount { time: 15_000, money: 30_000, unpriced: 0 });
        assert_eq!(booked.of(Class::Unhealthy), Amount { time: 5_000, money: 10_000, unpriced: 0 });
        assert_eq!((ledger.meters[&WorkerId(1)].spent, ledger.meters[&WorkerId(1)].at), (20, Tick(10)));
    }

    #[test]
    fn ledger_loses_saved_work_in_the_month_of_its_booking() {
        let mut ledger = Ledger::default();
        let owner = Owner { job: Some(JobId(1)), ..Owner::unassigned("p") };
        let mut saved = Vec::new();
        for (month, time) in [(202_612, 5), (202_701, 3), (202_701, 4)] {
            ledger.post_saved(&owner, Month(month), Amount { time, ..Amount::default() }, &mut saved);
        }
        for work in saved {
            ledger.lose(JobId(1), work);
        }
        let times = |amounts: Amounts| [Class::Useful, Class::Lost].map(|class| amounts.of(class).time);
        let months: Vec<_> = ledger.accounts().map(|it| (it.key.month.0, times(it.amounts))).collect();
        assert_eq!(months, [(202_612, [0, 5]), (202_701, [0, 7])]);
        assert_eq!([ledger.totals.booked, ledger.job(JobId(1))].map(times), [[0, 12]; 2]);
        assert_eq!(times(ledger.totals.counted()), [12, 12], "a counter does not fall");
        ledger.post(&owner, Class::Useful, Month(202_701), Amount { time: 13, ..Amount::default() });
        assert_eq!(ledger.totals.counted(), ledger.totals.booked);
    }
}
