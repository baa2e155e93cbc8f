//! Target tracking, as AWS documents it for Auto Scaling groups: the group is scaled so that the
//! utilisation of its GPUs is at the target. Above the target, the group grows at once in
//! proportion. It shrinks in proportion after 15 consecutive minutes below nine tenths of the
//! target. Booting machines count for the size, but not for the metric.
//!
//! There are two layouts. `Small` has a group of machines with one GPU, and one of machines with
//! eight for tasks that do not fit the first. The second group gets one machine if such a task
//! waits while the group is empty, because a utilisation target alone cannot grow an empty group;
//! this favours target tracking. `Large` has one group with eight GPUs. With spot machines, the
//! first group requests them first. If there are none for a minute, it uses on-demand machines and
//! tries spot again after five minutes.
//!
//! Busy machines are protected from scale-in, which also favours target tracking. Of the idle ones,
//! the oldest is removed.

use super::kubernetes::Node;
use super::world::{Rule, Wish, World};
use muster_model::ids::WorkerId;

/// Period of the metric, s.
const PERIOD_S: u64 = 60;
/// Number of consecutive low periods before the group shrinks.
const LOW_PERIODS: u32 = 15;
/// Fraction of the target below which a period counts as low.
const LOW: f64 = 0.9;
/// Time without a spot machine until on-demand machines replace it, s.
const REFUSED_S: u64 = 60;
/// Time until spot machines are requested again, s.
const AGAIN_S: u64 = 300;

/// Available groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Small,
    Large,
}

/// An Auto Scaling group.
#[derive(Debug, Clone, Default)]
struct Group {
    /// Pool of its spot machines.
    spot: Option<usize>,
    /// Pool of its on-demand machines.
    pool: usize,
    low: u32,
    no_spot_until_s: u64,
}

/// The rule of target tracking.
#[derive(Debug)]
pub struct Target {
    /// Target utilisation, 0 to 1. A common value is 0.7.
    target: f64,
    layout: Layout,
    groups: Vec<Group>,
}

impl Target {
    #[must_use]
    pub fn new(target: f64, layout: Layout) -> Self {
        Self { target, layout, groups: Vec::new() }
    }

    fn groups(&self, world: &World<'_>) -> Vec<Group> {
        let pools = &world.market.pools;
        let named = |name: &str| pools.iter().position(|pool| pool.name == name).unwrap_or_default();
        let spot = pools.iter().position(|pool| pool.spot);
        let large = Group { pool: named("x8"), ..Group::default() };
        match self.layout {
            Layout::Small => vec![Group { spot, pool: named("x1"), ..Group::default() }, large],
            Layout::Large => vec![large],
        }
    }
}

/// Desired capacity of a group for this utilisation of its ready machines.
fn tracked(ready: u32, size: u32, used: f64, target: f64, low: &mut u32) -> u32 {
    let wanted = (f64::from(ready) * used / target - 1e-9).ceil().max(0.0) as u32;
    *low = if used < LOW * target { *low + 1 } else { 0 };
    if used > target {
        size.max(wanted)
    } else if *low >= LOW_PERIODS {
        size.min(wanted)
    } else {
        size
    }
}

impl Group {
    fn pools(&self) -> impl Iterator<Item = usize> {
        self.spot.into_iter().chain([self.pool])
    }

    /// Sets the desired capacity of the group's pools and adds the machines to remove.
    fn look(&mut self, world: &World<'_>, target: f64, starts: bool, wish: &mut Wish) {
        let staying = self.pools().flat_map(|pool| world.staying(pool));
        let ready: Vec<_> = staying.filter(|(_, m)| m.is_ready()).collect();
        let size = self.pools().map(|pool| world.wanted(pool)).sum();
        let gpus: u64 = ready.iter().map(|(_, m)| world.market.pools[m.pool].gpus()).sum();
        let milli: u64 =
            ready.iter().flat_map(|(_, m)| m.used.devices.values()).map(|used| u64::from(used.milli)).sum();
        let count = ready.len() as u32;
        let mut wanted = if count == 0 {
            size
        } else {
            tracked(count, size, milli as f64 / 1e3 / gpus as f64, target, &mut self.low)
        };
        if starts && size == 0 {
            wanted = 1;
        }
        let mut idle: Vec<(u64, WorkerId, usize)> = ready
            .iter()
            .filter(|(_, m)| m.jobs.is_empty())
            .map(|(id, m)| (m.launched_s, *id, m.pool))
            .collect();
        idle.sort_unstable();
        let mut gone = [0; 2];
        for (_, id, pool) in idle.into_iter().take(size.saturating_sub(wanted) as usize) {
            wish.remove.push(id);
            gone[usize::from(pool == self.pool)] += 1;
        }
        // Machines that cannot be removed stay in the capacity.
        let wanted = wanted.max(size - gone[0] - gone[1]);
        let on_demand = world.wanted(self.pool) - gone[1];
        let Some(spot) = self.spot else {
            wish.desired[self.pool] = wanted;
            return;
        };
        let launched = (world.staying(spot).count() as u32).saturating_sub(gone[0]);
        if world.open[spot].front().is_some_and(|asked| world.now_s - asked >= REFUSED_S) {
            self.no_spot_until_s = world.now_s + AGAIN_S;
        }
        if world.now_s < self.no_spot_until_s {
            wish.desired[spot] = launched;
            wish.desired[self.pool] = wanted.saturating_sub(launched);
        } else {
            wish.desired[spot] = wanted.saturating_sub(on_demand);
            wish.desired[self.pool] = on_demand;
        }
    }
}

impl Rule for Target {
    fn every_s(&self) -> u64 {
        PERIOD_S
    }

    fn look(&mut self, world: &World<'_>) -> Wish {
        if self.groups.is_empty() {
            self.groups = self.groups(world);
        }
        let mut wish = Wish { desired: vec![0; world.market.pools.len()], ..Wish::default() };
        // A task belongs to the first group on which it fits.
        let mut starts = vec![false; self.groups.len()];
        for job in &world.waiting {
            let ask = &world.stream.asks[world.stream.jobs[*job].ask].resources;
            let takes = |group: &Group| Node::new(&world.market.pools[group.pool].spec).take(ask);
            if let Some(group) = self.groups.iter().position(takes) {
                starts[group] = true;
            }
        }
        for (group, starts) in self.groups.iter_mut().zip(starts) {
            group.look(world, self.target, starts, &mut wish);
        }
        wish
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_tracking_grows_at_once_and_shrinks_after_15_periods() {
        let mut low = 0;
        // 4 of 4 machines are busy with target 0.7, so 5.7 machines are needed.
        assert_eq!(tracked(4, 4, 1.0, 0.7, &mut low), 6);
        // Two machines are already booting, so no more are requested.
        assert_eq!(tracked(4, 6, 1.0, 0.7, &mut low), 6);
        // Between nine tenths of the target and the target, the size stays.
        assert_eq!(tracked(6, 6, 0.65, 0.7, &mut low), 6);
        for _ in 1..LOW_PERIODS {
            assert_eq!(tracked(6, 6, 0.3, 0.7, &mut low), 6);
        }
        assert_eq!(tracked(6, 6, 0.3, 0.7, &mut low), 3, "6 x 0.3 / 0.7 = 2.6");
        assert_eq!(tracked(3, 3, 0.65, 0.7, &mut low), 3);
        assert_eq!(low, 0);
    }
}
