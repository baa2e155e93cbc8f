//! The orders that wait for the provider of a pool. Heartbeats of lifecycle hooks come first and
//! are sent together: an instance whose hook expires is terminated with its tasks.

use crate::leader::provider_orders::Ordered;
use muster_scheduler::autoscale::Order;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum age of an order. An older order is dropped; the leader repeats it while it is still
/// needed. Heartbeats have no limit, because a late one is better than none.
const GOOD_FOR: Duration = Duration::from_secs(8);
/// The time of a heartbeat is remembered for this long. It only decides the order of the next ones.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// What to send to the provider next.
#[derive(Debug)]
pub(super) enum Next {
    /// Heartbeats of these instances, in this order.
    Hold(Vec<String>),
    Order(Ordered),
}

#[derive(Debug, Default)]
pub(super) struct WaitingOrders {
    holds: BTreeSet<String>,
    others: VecDeque<Ordered>,
    /// When the hook of each instance was last extended.
    extended: BTreeMap<String, Instant>,
}

impl WaitingOrders {
    pub fn add(&mut self, ordered: Ordered) {
        if let Order::Hold(instance) = ordered.order {
            self.holds.insert(instance);
        } else {
            self.others.push_back(ordered);
        }
    }

    /// Removes and returns what is due next. The instances whose hooks were extended longest ago
    /// come first, so that each gets its turn, even if the provider rejects some of the calls.
    pub fn take(&mut self, now: Instant) -> Option<Next> {
        if !self.holds.is_empty() {
            let mut holds: Vec<String> = std::mem::take(&mut self.holds).into_iter().collect();
            holds.sort_by_key(|instance| self.extended.get(instance).copied());
            self.extended.retain(|_, at| now.duration_since(*at) < REMEMBERED_FOR);
            return Some(Next::Hold(holds));
        }
        while let Some(ordered) = self.others.pop_front() {
            if now.duration_since(ordered.at) <= GOOD_FOR {
                return Some(Next::Order(ordered));
            }
        }
        None
    }

    /// The provider extended the hook of this instance.
    pub fn on_held(&mut self, instance: String, now: Instant) {
        self.extended.insert(instance, now);
    }

    /// Drops all orders but heartbeats, because the provider would reject them too.
    pub fn drop_orders(&mut self) {
        self.others.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(order: Order, at: Instant) -> Ordered {
        Ordered { order, generation: 1, at }
    }

    fn hold(id: &str, at: Instant) -> Ordered {
        order(Order::Hold(id.to_owned()), at)
    }

    #[test]
    fn heartbeats_precede_other_orders_and_the_oldest_comes_first() {
        let now = Instant::now();
        let mut waiting = WaitingOrders::default();
        waiting.add(order(Order::SetDesired(3), now));
        for id in ["a", "b", "c", "a"] {
            waiting.add(hold(id, now));
        }
        assert!(matches!(waiting.take(now), Some(Next::Hold(ids)) if ids == ["a", "b", "c"]));
        // The provider rejected the heartbeat of b.
        waiting.on_held("a".to_owned(), now + Duration::from_secs(2));
        waiting.on_held("c".to_owned(), now + Duration::from_secs(1));
        let later = now + Duration::from_secs(12);
        for id in ["a", "b", "c"] {
            waiting.add(hold(id, now));
        }
        assert!(matches!(waiting.take(later), Some(Next::Hold(ids)) if ids == ["b", "c", "a"]));
        // The other order has become too old meanwhile.
        assert!(waiting.take(later).is_none());
        waiting.add(order(Order::SetDesired(4), later));
        assert!(matches!(waiting.take(later), Some(Next::Order(next)) if next.order == Order::SetDesired(4)));
    }
}
