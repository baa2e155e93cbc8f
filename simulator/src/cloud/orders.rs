//! The orders of leaders and their effects: done a moment later, much later, twice, not at all, or
//! done although the caller receives an error. An order that waits behind others is dropped when
//! its member no longer leads; an order in progress is not.

use super::Told;
use super::group::{Cloud, HOOK_MS};
use crate::event::{Errand, Event};
use crate::invariants::i13_scale_in;
use crate::world::World;
use muster_scheduler::autoscale::{InstancePhase, Order};

/// Delay after an order before its group is read, ms.
const LOOK_AFTER_MS: u64 = 2_000;
/// Of 1,000 orders: lost before the call.
const LOST: u64 = 30;
/// Of 1,000 orders: fail before they take effect.
const FAIL: u64 = 40;
/// Of 1,000 orders: time out, but take effect.
const TIME_OUT: u64 = 30;
/// Of 1,000 orders: take effect much later.
const LATE: u64 = 30;
/// Of 1,000 orders: take effect twice, the second time much later.
const TWICE: u64 = 40;
/// The longest delay of a late order, ms.
const MUCH_LATER_MS: u64 = 20_000;

impl World {
    /// A leader sends an order to the provider.
    pub(crate) fn drive(&mut self, m: usize, term: u64, pool: String, generation: u64, order: Order) {
        self.stats.orders += 1;
        i13_scale_in::on_given(self, m, term, &pool, &order);
        let given = self.now;
        let errand = Errand { member: m, term, pool, generation, order, given, under_way: false };
        let rng = &mut self.cloud.rng;
        let soon = rng.range(30, 800);
        let later = soon + rng.range(1_000, MUCH_LATER_MS);
        let luck = if self.healed { 1_000 } else { rng.below(1_000) };
        let (member, pool) = (m, errand.pool.clone());
        let trouble = Event::GroupTold { member, term, pool: pool.clone(), told: Told::Trouble };
        let under_way = Errand { under_way: true, ..errand.clone() };
        match luck {
            n if n < LOST => {}
            n if n < LOST + FAIL => self.at(soon, trouble),
            n if n < LOST + FAIL + TIME_OUT => {
                self.at(soon, Event::OrderDue(Box::new(under_way)));
                self.at(later, trouble);
            }
            n if n < LOST + FAIL + TIME_OUT + LATE => self.at(later, Event::OrderDue(Box::new(under_way))),
            n if n < LOST + FAIL + TIME_OUT + LATE + TWICE => {
                self.at(soon, Event::OrderDue(Box::new(errand)));
                self.at(later, Event::OrderDue(Box::new(under_way)));
            }
            _ => self.at(soon, Event::OrderDue(Box::new(errand))),
        }
        self.at(LOOK_AFTER_MS, Event::GroupAsked { member, term, pool, goes_on: false });
    }

    /// An order reaches the provider, unless its member no longer leads.
    pub(crate) fn order_due(&mut self, errand: &Errand) {
        if !errand.under_way && !self.leads(errand.member, errand.term) {
            return;
        }
        if !self.carry_out(errand) {
            let (member, term, pool) = (errand.member, errand.term, errand.pool.clone());
            self.at(20, Event::GroupTold { member, term, pool, told: Told::Trouble });
        }
    }

    /// Carries out an order. Returns false if it was refused or failed.
    fn carry_out(&mut self, errand: &Errand) -> bool {
        let now = self.now;
        let Some(group) = self.cloud.groups.get_mut(&errand.pool) else { return false };
        if now < group.silent_until.0 {
            return !group.silent_until.1;
        }
        let fails = now < group.fails_until;
        if fails && self.cloud.rng.chance(500) {
            return false;
        }
        let counts = matches!(errand.order, Order::SetDesired(_) | Order::Terminate(_));
        if counts && group.manners.refuses_older && errand.generation < group.generation {
            return false;
        }
        group.generation = group.generation.max(errand.generation);
        let done = match &errand.order {
            Order::SetDesired(desired) => self.set_desired(errand, *desired),
            Order::Terminate(id) => self.terminate(errand, id),
            Order::Hold(id) => self.holds(&errand.pool, id),
            Order::Release(id) => self.lets_go(errand, id),
            Order::Protect(ids) => self.protect(&errand.pool, ids),
        };
        done && !fails
    }

    /// Sets the desired number. Missing instances are created when the group acts next. If there
    /// are too many, those that are not up end, the newest first.
    fn set_desired(&mut self, errand: &Errand, desired: u32) -> bool {
        let Some(group) = self.cloud.groups.get_mut(&errand.pool) else { return false };
        let up = group.instances.values().filter(|i| i.phase == InstancePhase::InService).count();
        if desired > group.max || desired < group.min || up > desired as usize {
            return false;
        }
        group.desired = desired;
        let too_many = group.counted().saturating_sub(desired) as usize;
        let booting = group.instances.iter().filter(|(_, i)| i.phase == InstancePhase::Booting);
        let mut newest: Vec<(u64, String)> = booting.map(|(id, i)| (i.since, id.clone())).collect();
        newest.sort();
        for (_, id) in newest.into_iter().rev().take(too_many) {
            i13_scale_in::on_executed(self, errand, &id);
            self.instance_ends(&errand.pool, &id);
        }
        true
    }

    /// Ends this instance and reduces the desired number by one. An instance that is ending or gone
    /// is no error.
    fn terminate(&mut self, errand: &Errand, id: &str) -> bool {
        let now = self.now;
        let Cloud { groups, rng, .. } = &mut self.cloud;
        let Some(group) = groups.get_mut(&errand.pool) else { return false };
        if !group.instances.get(id).is_some_and(|instance| instance.is_counted()) {
            return true;
        }
        if group.desired <= group.min {
            return false;
        }
        group.desired -= 1;
        group.end(id, now, rng);
        i13_scale_in::on_executed(self, errand, id);
        true
    }

    fn holds(&mut self, pool: &str, id: &str) -> bool {
        let until = self.now + HOOK_MS;
        let group = self.cloud.groups.get_mut(pool);
        if let Some(instance) = group.and_then(|group| group.instances.get_mut(id)) {
            instance.waits_until = until;
        }
        true
    }

    fn lets_go(&mut self, errand: &Errand, id: &str) -> bool {
        let now = self.now;
        let group = self.cloud.groups.get_mut(&errand.pool);
        let held =
            group.and_then(|group| group.instances.get_mut(id)).filter(|i| i.phase == InstancePhase::Held);
        if let Some(instance) = held {
            (instance.phase, instance.ends_at) = (InstancePhase::Going, now);
            i13_scale_in::on_executed(self, errand, id);
        }
        true
    }

    fn protect(&mut self, pool: &str, ids: &[String]) -> bool {
        let Some(group) = self.cloud.groups.get_mut(pool) else { return false };
        for id in ids {
            let instance = group.instances.get_mut(id).filter(|i| i.phase == InstancePhase::InService);
            if let Some(instance) = instance {
                instance.protected = true;
            }
        }
        true
    }
}
