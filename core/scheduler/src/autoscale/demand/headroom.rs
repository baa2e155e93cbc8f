//! Headroom: empty machines for the tasks that will arrive before another machine could boot. A
//! cooldown keeps every machine that becomes idle; this keeps a few, and more if many tasks arrive.
//!
//! Pools with the same GPU model share their headroom, and those with the cheapest GPUs provide it.

use super::{Packer, Source};
use crate::autoscale::pools::{Left, Pool};
use crate::autoscale::savings::{Savings, model};
use std::collections::BTreeMap;

impl<'a> Packer<'a> {
    pub(super) fn headroom(&mut self, savings: &Savings<'_>, pools: &mut [Pool<'a>], left: &mut Left<'a>) {
        // By GPU model: the pools, and the largest headroom of one in millionths of a GPU.
        let mut groups: BTreeMap<&str, (Vec<usize>, u64)> = BTreeMap::new();
        for (n, pool) in pools.iter().enumerate().filter(|(_, pool)| pool.spec.driven) {
            let factor = savings.pools.get(pool.name).map_or(0, |of| of.headroom_milli);
            let Some(model) = pool.like.and_then(model).filter(|_| factor > 0) else { continue };
            let (members, micro) = groups.entry(model).or_default();
            members.push(n);
            *micro = (*micro).max(savings.starts.deviation(model, pool.boot_ms()).saturating_mul(factor));
        }
        for (mut members, micro) in groups.into_values() {
            members.sort_by_key(|n| (pools[*n].price() / u64::from(pools[*n].units()), pools[*n].units()));
            // Twice as many GPUs stay as are ordered, so that machines do not come and go all the time.
            let gpus = |micro: u64| u32::try_from(micro / 1_000_000).unwrap_or(u32::MAX);
            let (least, most) = (gpus(micro), gpus(micro.saturating_mul(2).saturating_add(500_000)));
            let mut there = 0;
            for n in members.iter().copied() {
                let units = pools[n].units();
                for source in [Source::Idle, Source::Booting, Source::New] {
                    let machines = self.hold(n, source, (most - there) / units, pools);
                    pools[n].headroom_kept += machines;
                    there += units * machines;
                }
            }
            for n in members {
                let units = pools[n].units();
                let machines = (least.saturating_sub(there) / units).min(pools[n].orderable(left));
                pools[n].order_ahead(machines, "headroom", left);
                pools[n].headroom_bought = machines;
                there += units * machines;
            }
        }
    }
}
