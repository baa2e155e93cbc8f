//! Finds out that a provider accepts a desired capacity, but does not apply it. Requests that fail are
//! troubles, see `scaling.rs`.

use muster_scheduler::autoscale::GroupSeen;

/// Number of equal orders before a warning. Each follows a new report, and the first reports may lag.
const WARNED_FROM: u32 = 4;

/// The last order for another capacity of a group.
#[derive(Debug, Default)]
pub(super) struct Resize {
    ordered: u32,
    /// The capacity that the provider reported at that time.
    reported: u32,
    /// How often the order was given without an effect or a reason.
    orders: u32,
}

impl Resize {
    pub fn on_order(&mut self, ordered: u32, group: &GroupSeen) {
        let is_refused = group.refused.as_ref().is_some_and(|refusal| refusal.at == group.at);
        if is_refused || self.ordered != ordered || self.reported != group.desired {
            *self = Self { ordered, reported: group.desired, orders: 0 };
        }
        self.orders = self.orders.saturating_add(1);
    }

    pub fn warning(&self) -> Option<String> {
        let Self { ordered, reported, orders } = self;
        (*orders >= WARNED_FROM).then(|| {
            format!(
                "the provider accepts the desired capacity {ordered}, but still reports {reported}; check \
                 the driver, and that no other autoscaler changes the group"
            )
        })
    }
}
