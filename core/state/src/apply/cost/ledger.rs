//! Bookings of the ledger. Each change to the use of a worker calls one function here, after the
//! change. The ledger itself stores the previous use, so no call is needed before the change.

use crate::apply::{Answer, Apply};
use crate::cost::accounting::owner;
use muster_model::command::EmptyClaim;
use muster_model::cost::accounting::meter::running_weight;
use muster_model::cost::accounting::month::split;
use muster_model::cost::accounting::{Amount, Class, CpuMeter, Meter, Spell, Tab};
use muster_model::cost::month::Month;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::placement::Seat;
use muster_model::reply::Reply;
use muster_model::workers::used_resources::Used;

impl Apply<'_> {
    /// An attempt was granted, or the class of all its ranks may have changed.
    pub(crate) fn count_attempt(&mut self, token: Token) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let (meters, tabs) = (&self.state.ledger.meters, &self.state.ledger.tabs);
        let known = tabs.contains_key(&token);
        if !known && attempt.seats.iter().all(|seat| meters.get(&seat.worker).is_none_or(Meter::is_undivided))
        {
            return;
        }
        let is: Vec<(Class, u64)> =
            (0..).zip(&attempt.seats).map(|(rank, _)| self.state.seat_now(attempt, rank)).collect();
        if let Some(tab) = self.state.ledger.tabs.remove(&token) {
            return self.turn(token, tab, 0, &is);
        }
        if is.iter().all(|(_, units)| *units == 0) {
            return;
        }
        let workers: Vec<WorkerId> = attempt.seats.iter().map(|seat| seat.worker).collect();
        // Unused time is booked before the new spells begin.
        workers.iter().for_each(|id| self.read_meter(*id));
        let meters = &self.state.ledger.meters;
        let begin = |(id, (class, units)): (&WorkerId, (Class, u64))| {
            Spell::new(class, units, meters.get(id), self.stamp.tick)
        };
        let spells = workers.iter().zip(is).map(begin).collect();
        self.state.ledger.tabs.insert(token, Tab { spells, ..Tab::default() });
    }

    /// The class or the units of only this rank have changed.
    pub(crate) fn count_rank(&mut self, token: Token, rank: u32) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let (class, units) = self.state.seat_now(attempt, rank);
        if let Some(tab) = self.state.ledger.tabs.remove(&token) {
            self.turn(token, tab, rank as usize, &[(class, units)]);
        } else if units > 0 {
            self.count_attempt(token);
        }
    }

    fn rank_on(&self, token: Token, worker: WorkerId) -> Option<u32> {
        Some(self.state.live.get(&token)?.seat_on(worker)?.0)
    }

    /// Ends the spells whose class or units have changed, and begins new ones. `is` begins at rank `first`.
    fn turn(&mut self, token: Token, mut tab: Tab, first: usize, is: &[(Class, u64)]) {
        let Self { state, stamp, .. } = self;
        let Some(attempt) = state.live.get(&token) else { return };
        let seats = attempt.seats.iter().skip(first).zip(is);
        for (spell, (seat, (class, units))) in tab.spells.iter_mut().skip(first).zip(seats) {
            if (spell.class, spell.units) == (*class, *units) {
                continue;
            }
            let (was, looked) = (spell.class, spell.looked);
            let (ms, amount) = spell.turn(*class, *units, state.ledger.meters.get(&seat.worker), stamp.tick);
            if was == Class::Useful {
                spell.keep_open(ms, amount, *stamp);
                // A stall is noticed later than it begins. Time before `looked` may be booked already.
                if let Some(stall) = &attempt.verdicts.stall
                    && let Some(meter) = state.ledger.meters.get(&seat.worker)
                {
                    let stalled = meter.amount_for(*units, stamp.tick.since(stall.since.tick.max(looked)));
                    let owner = owner(&state.jobs, &state.workers, attempt.at.job, seat.worker);
                    for (month, part) in spell.take_newest(stalled) {
                        state.ledger.post(&owner, Class::Lost, month, part);
                    }
                }
            } else {
                let owner = owner(&state.jobs, &state.workers, attempt.at.job, seat.worker);
                state.ledger.book(&owner, was, (ms, amount), *stamp);
            }
        }
        state.ledger.tabs.insert(token, tab);
    }

    /// A checkpoint was committed: the useful time until now stays useful, even if the attempt
    /// fails later. Only the last `lag_ms` of its work stay open, because they came after the save.
    pub(crate) fn count_saved(&mut self, token: Token, lag_ms: u64) {
        self.state.enter_save(token, self.stamp.tick, lag_ms);
        self.count_repeated(token);
        let unsaved = self.take_last_work(token, lag_ms);
        for token in self.state.saved_with(token).into_iter().chain([token]) {
            let Some(mut tab) = self.state.ledger.tabs.remove(&token) else { continue };
            self.decide(token, &mut tab, Class::Useful);
            tab.inherited.clear();
            self.state.ledger.tabs.insert(token, tab);
        }
        if !unsaved.is_empty()
            && let Some(tab) = self.state.ledger.tabs.get_mut(&token)
        {
            for (spell, open) in tab.spells.iter_mut().zip(unsaved) {
                spell.open = open;
            }
        }
    }

    /// Takes the last `ms` out of the attempt's open useful time. Returns them by rank, each like `Spell::open`.
    fn take_last_work(&mut self, token: Token, ms: u64) -> Vec<Vec<(Month, Amount)>> {
        let Self { state, stamp, .. } = self;
        let Some(attempt) = state.live.get(&token).filter(|_| ms > 0) else { return Vec::new() };
        let Some(job) = state.jobs.get(&attempt.at.job) else { return Vec::new() };
        let Some(tab) = state.ledger.tabs.get_mut(&token) else { return Vec::new() };
        let cpu_milli = job.common(attempt.at.task).resources.cpu_milli;
        let take = |(spell, seat): (&mut Spell, &Seat)| {
            let Some(meter) = state.ledger.meters.get(&seat.worker) else { return Vec::new() };
            let Some(worker) = state.workers.get(&seat.worker) else { return Vec::new() };
            if spell.class == Class::Useful {
                let (lasted_ms, amount) = spell.turn(spell.class, spell.units, Some(meter), stamp.tick);
                spell.keep_open(lasted_ms, amount, *stamp);
            }
            // A program that has ended during the upload no longer holds its units.
            let units = running_weight(meter, worker, attempt, seat, cpu_milli);
            let taken = spell.take_newest(meter.amount_for(units, ms));
            taken.into_iter().rev().filter(|(_, part)| !part.is_none()).collect()
        };
        tab.spells.iter_mut().zip(&attempt.seats).map(take).collect()
    }

    /// Passes the unsaved work of an interrupted attempt on to its heir. Without one, what it has inherited is lost.
    fn pass_on_work(&mut self, token: Token) {
        let Some(attempt) = self.state.live.get(&token).filter(|it| it.started.is_some()) else { return };
        let job = attempt.at.job;
        let Some(heir) = self.state.heir_of(attempt) else {
            let inherited = self.state.ledger.tabs.get(&token).map(|tab| tab.inherited.clone());
            inherited.into_iter().flatten().for_each(|work| self.state.ledger.lose(job, work));
            return;
        };
        if let Some(attempt) = self.state.live.get_mut(&token) {
            attempt.verdicts.heir = Some(heir);
        }
        let Some(mut tab) = self.state.ledger.tabs.remove(&token) else { return };
        // `decide` adds to `saved`, whose earlier entries stay with the index.
        let own = std::mem::replace(&mut tab.saved, std::mem::take(&mut tab.inherited));
        self.decide(token, &mut tab, Class::Useful);
        let unsaved = std::mem::replace(&mut tab.saved, own);
        self.state.ledger.tabs.insert(token, tab);
        if let Some(tab) = self.state.ledger.tabs.get_mut(&heir) {
            unsaved.into_iter().for_each(|work| work.add_to(&mut tab.inherited));
        }
    }

    /// Rebooks the saved work of the earlier attempts as lost, if this one has started over. It must have saved or
    /// succeeded: until then, the next attempt may still continue that work.
    pub(crate) fn count_repeated(&mut self, token: Token) {
        let attempt = self.state.live.get(&token).filter(|attempt| attempt.verdicts.has_started_over());
        let Some(at) = attempt.map(|attempt| attempt.at) else { return };
        let memory = self.state.job(at.job).and_then(|job| job.task(at.task).indices.memory(at.index));
        if memory.is_some_and(|memory| !memory.saved.is_empty()) {
            for work in std::mem::take(&mut self.job_mut(at.job).remember(at.task, at.index).saved) {
                self.state.ledger.lose(at.job, work);
            }
        }
    }

    /// Books the attempt's open useful time as `class`.
    fn decide(&mut self, token: Token, tab: &mut Tab, class: Class) {
        let Self { state, stamp, .. } = self;
        let Some(attempt) = state.live.get(&token) else { return };
        for (spell, seat) in tab.spells.iter_mut().zip(&attempt.seats) {
            let meter = state.ledger.meters.get(&seat.worker);
            let (ms, amount) = match spell.class {
                Class::Useful => spell.turn(spell.class, spell.units, meter, stamp.tick),
                _ => Default::default(),
            };
            let owner = owner(&state.jobs, &state.workers, attempt.at.job, seat.worker);
            let mut parts = std::mem::take(&mut spell.open);
            split(ms, amount, stamp.wall, |month, part| parts.push((month, part)));
            for (month, part) in parts {
                if class == Class::Useful {
                    state.ledger.post_saved(&owner, month, part, &mut tab.saved);
                } else {
                    state.ledger.post(&owner, class, month, part);
                }
            }
        }
    }

    /// Books parts of the useful time of these seats as held empty.
    pub(crate) fn held_empty(&mut self, claims: &[EmptyClaim]) -> Answer {
        let mut changed = 0;
        for claim in claims {
            changed += u64::from(self.seat_was_empty(claim));
        }
        Ok(Reply::Changed { indices: changed })
    }

    fn seat_was_empty(&mut self, claim: &EmptyClaim) -> bool {
        let Self { state, stamp, .. } = self;
        let Some(attempt) = state.live.get(&claim.token) else { return false };
        let Some((rank, _)) = attempt.seat_on(claim.worker) else { return false };
        let Some(mut tab) = state.ledger.tabs.remove(&claim.token) else { return false };
        let mut taken = Vec::new();
        if let Some(spell) = tab.spells.get_mut(rank as usize).filter(|s| s.class == Class::Useful) {
            let (meter, looked) = (state.ledger.meters.get(&claim.worker), spell.looked);
            let (ms, amount) = spell.turn(spell.class, spell.units, meter, stamp.tick);
            spell.looked = looked;
            spell.keep_open(ms, amount, *stamp);
            taken = spell.take_empty(&claim.parts, stamp.tick);
        }
        let owner = owner(&state.jobs, &state.workers, attempt.at.job, claim.worker);
        for (month, amount) in &taken {
            state.ledger.post(&owner, Class::HeldEmpty, *month, *amount);
        }
        state.ledger.tabs.insert(claim.token, tab);
        !taken.is_empty()
    }

    /// Books the time of an attempt that ends with this cause. The attempt is still live.
    pub(crate) fn count_end_of(&mut self, token: Token, cause: &Cause) {
        self.count_cpus(token, None);
        self.keep_energy(token);
        self.release_spares(token);
        // A pruned trial has given the search its answer.
        let is_pruned = self.state.live.get(&token).is_some_and(|attempt| {
            self.state
                .job(attempt.at.job)
                .is_some_and(|job| job.has_pruned(attempt.at, attempt.number, cause))
        });
        let is_done = self.state.live.get(&token).is_some_and(|attempt| self.state.is_group_done(attempt));
        let class = if matches!(cause, Cause::Exit(0) | Cause::GroupEnded) || is_pruned || is_done {
            Class::Useful
        } else {
            Class::Lost
        };
        if class == Class::Useful {
            self.count_repeated(token);
        } else {
            self.pass_on_work(token);
        }
        let Some(mut tab) = self.state.ledger.tabs.remove(&token) else { return };
        self.decide(token, &mut tab, class);
        let Self { state, stamp, .. } = self;
        let Some(attempt) = state.live.get(&token) else { return };
        for (spell, seat) in tab.spells.iter().zip(&attempt.seats) {
            let came_to = spell.amount(state.ledger.meters.get(&seat.worker), stamp.tick);
            let owner = owner(&state.jobs, &state.workers, attempt.at.job, seat.worker);
            state.ledger.book(&owner, spell.class, came_to, *stamp);
        }
        let at = attempt.at;
        if class == Class::Lost
            && let Some(job) = state.jobs.get_mut(at.job)
        {
            for work in tab.saved {
                work.add_to(&mut job.remember(at.task, at.index).saved);
            }
        }
    }

    /// Books the seats without GPUs of an attempt that is about to free them, or `only` that on one worker.
    pub(crate) fn count_cpus(&mut self, token: Token, only: Option<WorkerId>) {
        let Self { state, stamp, .. } = self;
        let Some(attempt) = state.live.get(&token) else { return };
        for seat in attempt.seats.iter().filter(|seat| only.is_none_or(|id| id == seat.worker)) {
            let Some(used) = state.cpu_use(attempt, seat, stamp.tick) else { continue };
            let owner = owner(&state.jobs, &state.workers, attempt.at.job, seat.worker);
            state.ledger.book_cpus(&owner, used, *stamp);
        }
    }

    /// An attempt has ended: its units are unused now.
    pub(crate) fn count_ended(&mut self, attempt: &Attempt) {
        attempt.seats.iter().for_each(|seat| self.read_meter(seat.worker));
    }

    /// Books the worker's unused time. A gang pays for the part that it keeps as a spare.
    pub(super) fn settle_meter(&mut self, id: WorkerId) {
        let Self { state, stamp, .. } = self;
        if let Some(meter) = state.ledger.meters.get(&id)
            && let Some(kept) = meter.spare
        {
            let came_to = (stamp.tick.since(meter.at), meter.amount(meter.spare_units(), stamp.tick));
            let owner = owner(&state.jobs, &state.workers, kept.job, id);
            state.ledger.book(&owner, Class::HeldEmpty, came_to, *stamp);
        }
        state.ledger.settle(id, *stamp);
    }

    /// Books the worker's unused time, and counts its unused units again.
    fn read_meter(&mut self, id: WorkerId) {
        if self.state.ledger.meters.get(&id).is_none_or(Meter::is_undivided) {
            return;
        }
        self.settle_meter(id);
        let Self { state, .. } = self;
        let Some(worker) = state.workers.get(&id) else { return };
        let own_cpu_milli = state.own_cpu_milli(worker);
        let nothing = Used::default();
        let used = state.loads.get(&id).map_or(&nothing, |load| &load.used);
        if let Some(meter) = state.ledger.meters.get_mut(&id) {
            meter.read(worker, used, own_cpu_milli);
        }
    }

    /// A device of the worker was quarantined or returned to service.
    pub(crate) fn count_devices(&mut self, id: WorkerId) {
        let Some(ill) = self.state.workers.get(&id).map(|worker| self.state.out_of_service(worker)) else {
            return;
        };
        // The first call books the time until now with the previous devices out of service.
        self.read_meter(id);
        if let Some(meter) = self.state.ledger.meters.get_mut(&id) {
            meter.ill = ill;
        }
        self.read_meter(id);
    }

    /// The worker joined, left, returned or changed.
    pub(crate) fn count_worker_as_it_is(&mut self, id: WorkerId) {
        let stamp = self.stamp;
        // 1. Book all time on the worker until now.
        let tokens = self.state.tokens_of(id);
        let tokens: Vec<Token> =
            tokens.into_iter().filter(|t| self.state.ledger.tabs.contains_key(t)).collect();
        self.read_meter_as_it_was(id);
        tokens.iter().for_each(|token| self.leave(*token, id));
        // 2. Replace the meter by one for the worker's current state.
        let Self { state, .. } = self;
        let new = state.workers.get(&id).and_then(|worker| {
            let mut meter = state.new_meter(worker)?;
            meter.read(worker, &state.used(id), state.own_cpu_milli(worker));
            Some(meter)
        });
        let old = state.ledger.meters.remove(&id);
        if old.is_none() && new.is_none() {
            return;
        }
        state.ledger.totals.edit().change(old.as_ref(), new.as_ref(), stamp.tick);
        if let Some(meter) = new {
            let spare = old.as_ref().and_then(|old| old.spare);
            state.ledger.meters.insert(id, Meter { spare, ..meter });
        }
        if old.is_none() {
            // A spare may return before its gang has given it up.
            self.count_all_spares(Some(id));
        }
        // 3. Begin new spells for the attempts on the worker.
        for token in self.state.tokens_of(id) {
            if let Some(rank) = self.rank_on(token, id) {
                self.count_rank(token, rank);
            }
        }
    }

    /// Books what depends on a meter that is about to be replaced.
    fn read_meter_as_it_was(&mut self, id: WorkerId) {
        self.state.tokens_of(id).into_iter().for_each(|token| self.count_cpus(token, Some(id)));
        self.settle_meter(id);
    }

    /// Ends the spell of an attempt on this worker. Nothing is counted there until the attempt is
    /// counted again.
    fn leave(&mut self, token: Token, id: WorkerId) {
        let Some(rank) = self.rank_on(token, id) else { return };
        let Some(tab) = self.state.ledger.tabs.remove(&token) else { return };
        let is = tab.spells.get(rank as usize).map(|spell| (spell.class, 0));
        self.turn(token, tab, rank as usize, is.as_slice());
    }

    /// Updates the prices of all workers after a change of the pools, or a migration.
    pub(crate) fn count_prices(&mut self) {
        let ids: Vec<WorkerId> = self.state.workers.keys().copied().collect();
        for id in ids {
            let new = self.state.workers.get(&id).and_then(|worker| self.state.new_meter(worker));
            let old = self.state.ledger.meters.get(&id);
            let price = |m: &Meter| (m.rate, (m.unpriced, m.is_undivided(), m.cpus.is_some()));
            match (old.map(price), new.as_ref().map(price)) {
                (old, new) if old == new => {}
                (Some((_, was)), Some((rate, is))) if was == is => self.change_rate(id, rate),
                _ => self.count_worker_as_it_is(id),
            }
        }
        self.count_all_spares(None);
    }

    /// Sets a new price for a worker that is otherwise unchanged.
    fn change_rate(&mut self, id: WorkerId, rate: u128) {
        self.read_meter_as_it_was(id);
        let Some(old) = self.state.ledger.meters.get(&id).cloned() else { return };
        let cpus = old.cpus.map(|cpus| CpuMeter { since: self.stamp.tick, ..cpus });
        let new = Meter { rate, cpus, ..old.clone() };
        self.state.ledger.totals.edit().change(Some(&old), Some(&new), self.stamp.tick);
        self.state.ledger.meters.insert(id, new);
    }
}
