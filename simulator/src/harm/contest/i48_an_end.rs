//! I48: without new events from outside, evictions and moves come to an end.

use crate::world::World;
use muster_model::ids::IndexRef;

/// How often the scheduler may stop one index between two events. A gang can grow by one machine three times, and
/// give way to each of the other two teams in between.
const STOPS_MAX: u32 = 7;

pub(super) fn on_stopped(world: &mut World, at: IndexRef) {
    let harm = &mut world.oracle.harm;
    let records = &mut harm.contest;
    if records.counted_since != harm.calm.since {
        records.counted_since = harm.calm.since;
        records.stops.clear();
    }
    let stops = records.stops.entry(at).or_default();
    *stops += 1;
    if *stops > STOPS_MAX {
        world.violate(format!(
            "I48: the scheduler has stopped {at:?} more than {STOPS_MAX} times, without a new event"
        ));
    }
}
