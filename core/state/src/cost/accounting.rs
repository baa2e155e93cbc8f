//! The parts of the state that the ledger counts: the units of each worker, their owner and their
//! class. This file only reads the state; `apply/ledger.rs` changes it.

use crate::store::State;
use muster_model::cost::accounting::amount::PER_WORKER_MS;
use muster_model::cost::accounting::meter::{class_of, weight};
use muster_model::cost::accounting::month::split;
use muster_model::cost::accounting::price::{price_of, rate};
use muster_model::cost::accounting::{Amount, Amounts, Class, CpuMeter, Ledger, Meter, Owner};
use muster_model::cost::budget::Scope;
use muster_model::cost::month::Month;
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::placement::{Seat, WHOLE};
use muster_model::time::{Stamp, Tick};
use muster_model::workers::worker::{Worker, WorkerState};
use std::collections::BTreeMap;

impl State {
    /// The ledger of time and cost.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The meter of a worker that registers now, with nothing in use. `None` if the worker is not
    /// counted.
    pub(crate) fn new_meter(&self, worker: &Worker) -> Option<Meter> {
        if worker.state == WorkerState::Lost {
            return None;
        }
        let known = price_of(&worker.spec, &self.fleet);
        let price = known.unwrap_or(0);
        let devices = &worker.spec.devices;
        let gpus = !devices.is_empty();
        let units = if gpus { devices.len() as u64 * u64::from(WHOLE) } else { worker.spec.cpu_milli };
        if units == 0 {
            return None;
        }
        Some(Meter {
            at: self.meta.tick,
            pool: worker.spec.pool.clone(),
            gpus,
            units,
            held: 0,
            sick: 0,
            ill: self.out_of_service(worker),
            rate: rate(price, units),
            spent: 0,
            unpriced: if known.is_none() { PER_WORKER_MS / u128::from(units) } else { 0 },
            cpus: Some(CpuMeter { milli: worker.spec.cpu_milli, since: self.meta.tick }),
            spare: None,
        })
    }

    /// Numbers of the worker's devices on which nothing is placed, because they are absent or
    /// quarantined.
    pub(crate) fn out_of_service(&self, worker: &Worker) -> Vec<u16> {
        let devices = (0..).zip(&worker.spec.devices);
        devices.filter(|(_, d)| d.absent || self.is_quarantined(&d.uuid)).map(|(number, _)| number).collect()
    }

    /// Thousandths of CPUs in use by attempts of the worker's current incarnation. Needed for
    /// workers without devices.
    pub(crate) fn own_cpu_milli(&self, worker: &Worker) -> u64 {
        let Some(load) = self.loads.get(&worker.id) else { return 0 };
        if load.tokens.first().is_some_and(|first| *first <= worker.former) {
            return self.used_after(worker.id, worker.former).cpu_milli;
        }
        load.used.cpu_milli
    }

    /// Class and number of units of a rank of a live attempt.
    pub(crate) fn seat_now(&self, attempt: &Attempt, rank: u32) -> (Class, u64) {
        // Not part of `class_of`, because the rule for idle GPUs also applies during a stall.
        let class = match class_of(attempt, rank) {
            Class::Useful if attempt.verdicts.stall.is_some() => Class::Lost,
            class => class,
        };
        let units = attempt.seats.get(rank as usize).and_then(|seat| {
            let meter = self.ledger.meters.get(&seat.worker)?;
            let worker = self.workers.get(&seat.worker)?;
            let cpu_milli = self.jobs.get(&attempt.at.job)?.common(attempt.at.task).resources.cpu_milli;
            Some(weight(meter, worker, attempt, seat, cpu_milli))
        });
        (class, units.unwrap_or(0))
    }

    /// Number of the worker's units in each class. For a worker with devices, units are thousandths
    /// of devices. The sum is all units of the worker.
    #[must_use]
    pub fn classes_of(&self, id: WorkerId) -> [u64; 8] {
        let mut classes = [0; 8];
        let Some(meter) = self.ledger.meters.get(&id) else { return classes };
        for token in self.tokens_of(id) {
            let attempt = &self.live[&token];
            if let Some((rank, _)) = attempt.seat_on(id) {
                let (class, units) = self.seat_now(attempt, rank);
                classes[class as usize] += units;
            }
        }
        classes[Class::HeldEmpty as usize] += meter.spare_units();
        for (class, units) in meter.rest() {
            classes[class as usize] += units;
        }
        classes
    }

    /// The owner of the time of a job on this worker.
    fn owner_of(&self, job: JobId, worker: WorkerId) -> Owner<'_> {
        owner(&self.jobs, &self.workers, job, worker)
    }

    /// Visits the amounts until `now` that are not booked yet. Unsaved useful time counts as useful.
    pub fn visit_open(&self, now: Stamp, visit: &mut dyn FnMut(&Owner<'_>, Month, Class, Amount)) {
        for (token, tab) in &self.ledger.tabs {
            let Some(attempt) = self.live.get(token) else { continue };
            for (seat, spell) in attempt.seats.iter().zip(&tab.spells) {
                let owner = self.owner_of(attempt.at.job, seat.worker);
                for (month, amount) in &spell.open {
                    visit(&owner, *month, Class::Useful, *amount);
                }
                let (ms, amount) = spell.amount(self.ledger.meters.get(&seat.worker), now.tick);
                if !amount.is_none() {
                    split(ms, amount, now.wall, |month, part| visit(&owner, month, spell.class, part));
                }
            }
        }
        for (id, meter) in &self.ledger.meters {
            let ms = now.tick.since(meter.at);
            let spared = meter.amount(meter.spare_units(), now.tick);
            if let Some(kept) = meter.spare.filter(|_| !spared.is_none()) {
                let owner = self.owner_of(kept.job, *id);
                split(ms, spared, now.wall, |month, part| visit(&owner, month, Class::HeldEmpty, part));
            }
            for (class, units) in meter.rest() {
                let amount = meter.amount(units, now.tick);
                if !amount.is_none() {
                    let owner = Owner::unassigned(&meter.pool);
                    split(ms, amount, now.wall, |month, part| visit(&owner, month, class, part));
                }
            }
        }
    }

    /// What a seat without GPUs has used and is not booked yet, see [`Meter::cpu_use`].
    pub(crate) fn cpu_use(&self, attempt: &Attempt, seat: &Seat, now: Tick) -> Option<(u64, Amount)> {
        if !seat.devices.is_empty() || attempt.is_storing() {
            return None;
        }
        let cpu_milli = self.jobs.get(&attempt.at.job)?.common(attempt.at.task).resources.cpu_milli;
        self.ledger.meters.get(&seat.worker)?.cpu_use(cpu_milli, attempt.placed.tick, now)
    }

    /// Visits the use of live attempts without GPUs that is not booked yet.
    pub(crate) fn visit_open_cpus(&self, now: Stamp, visit: &mut dyn FnMut(&Owner<'_>, Month, Amount)) {
        for attempt in self.live() {
            for seat in &attempt.seats {
                let Some((ms, amount)) = self.cpu_use(attempt, seat, now.tick) else { continue };
                let owner = self.owner_of(attempt.at.job, seat.worker);
                split(ms, amount, now.wall, |month, part| visit(&owner, month, part));
            }
        }
    }

    /// All time until `now` by class. The sum is the capacity
    /// ([`muster_model::cost::accounting::Totals::capacity_at`]).
    #[must_use]
    pub fn classes_at(&self, now: Stamp) -> Amounts {
        let mut sum = self.ledger.totals.booked;
        self.visit_open(now, &mut |_, _, class, amount| sum.add(class, amount));
        sum
    }

    /// Checks that the ledger matches the state, and that its sums match the capacity.
    pub(crate) fn check_books(&self) -> Result<(), String> {
        let ledger = &self.ledger;
        let (mut units, mut cost) = (0, 0);
        for (id, worker) in &self.workers {
            let meter = ledger.meters.get(id);
            let expected = self.new_meter(worker).map(|mut new| {
                new.read(worker, &self.used(*id), self.own_cpu_milli(worker));
                let (at, spent) = meter.map_or((new.at, new.spent), |meter| (meter.at, meter.spent));
                let kept = meter.and_then(|meter| meter.cpus);
                let cpus = new.cpus.map(|new| CpuMeter { milli: new.milli, ..kept.unwrap_or(new) });
                // Only a live attempt keeps a spare.
                let spare =
                    meter.and_then(|meter| meter.spare).filter(|it| self.live.contains_key(&it.token));
                Meter { at, spent, cpus, spare, ..new }
            });
            if meter != expected.as_ref() {
                return Err(format!("meter of worker {id}: kept {meter:?}, is {expected:?}"));
            }
            let Some(meter) = meter else { continue };
            let classed: u64 = self.classes_of(*id).iter().sum();
            if classed != meter.units {
                return Err(format!("worker {id}: {classed} parts of {} are classed", meter.units));
            }
            units += if meter.gpus { meter.units } else { 0 };
            cost += u128::from(meter.units) * meter.rate;
        }
        if let Some(id) = ledger.meters.keys().find(|id| !self.workers.contains_key(*id)) {
            return Err(format!("worker {id} has a meter and is not there"));
        }
        if (units, cost) != (ledger.totals.units, ledger.totals.rate) {
            return Err(format!("the books count {:?}, there are {units} at {cost}", ledger.totals));
        }
        for (token, attempt) in &self.live {
            let is: Vec<(Class, u64)> =
                (0..).zip(&attempt.seats).map(|(rank, _)| self.seat_now(attempt, rank)).collect();
            let kept = ledger.tabs.get(token).map(|tab| tab.spells.iter().map(|s| (s.class, s.units)));
            if kept
                .map_or_else(|| is.iter().any(|(_, units)| *units > 0), |kept| !kept.eq(is.iter().copied()))
            {
                return Err(format!("token {token} is booked as {:?} and is {is:?}", ledger.tabs.get(token)));
            }
        }
        if let Some(token) = ledger.tabs.keys().find(|token| !self.live.contains_key(*token)) {
            return Err(format!("token {token} is on the books and does not live"));
        }
        if let Some(id) = ledger.jobs.keys().find(|id| !self.jobs.contains_key(*id)) {
            return Err(format!("job {id} is on the books and not in memory"));
        }
        self.check_records()?;
        let stray = |scope: &&Scope| matches!(scope, Scope::Job(id) if !self.jobs.contains_key(id));
        if let Some(scope) = ledger.budgets.keys().find(stray) {
            return Err(format!("{scope} has a budget and is not in memory"));
        }
        let mut booked = ledger.totals.dropped;
        ledger.accounts().for_each(|account| booked.add_all(&account.amounts));
        if booked != ledger.totals.booked {
            return Err(format!("the accounts say {booked:?}, the books {:?}", ledger.totals.booked));
        }
        let now = Stamp { tick: self.meta.tick, ..Stamp::default() };
        let (counted, capacity) = (self.classes_at(now).total(), ledger.totals.capacity_at(now.tick));
        if counted != capacity {
            return Err(format!("the classes sum to {counted:?}, there was {capacity:?}"));
        }
        Ok(())
    }
}

/// The owner of the time of a job on a worker.
pub(crate) fn owner<'a>(
    jobs: &'a BTreeMap<JobId, crate::jobs::job::Job>,
    workers: &'a BTreeMap<WorkerId, Worker>,
    job: JobId,
    worker: WorkerId,
) -> Owner<'a> {
    let pool = workers.get(&worker).map_or("", |worker| worker.spec.pool.as_str());
    jobs.get(&job).map_or(Owner::unassigned(pool), |row| Owner {
        job: Some(job),
        pool,
        queue: &row.spec.queue,
        user: &row.user,
        labels: Some(&row.spec.labels),
    })
}
