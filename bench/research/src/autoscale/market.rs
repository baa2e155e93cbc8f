//! The machines that can be bought: 1, 2, 4 and 8 GPUs on demand, and optionally 1 GPU as a spot
//! machine. The number of spot machines follows a published trace.
//!
//! Prices are those of a V100 in the traces for 2023: 3.06 USD an hour on demand (from the
//! evaluator) and 0.918 as spot (constant during the week in every zone with known prices). A
//! machine with n GPUs costs n times as much. Out of scope: changing prices, quotas.

use super::stream::Part;
use crate::chance::Chance;
use crate::spot::{Counts, counts};
use anyhow::Result;
use muster_model::workers::worker::{Device, WorkerSpec};
use muster_scheduler::{Ask, fits_empty};
use std::path::Path;

/// Price of one GPU, millionths of a USD per hour.
const ON_DEMAND: u64 = 3_060_000;
const SPOT: u64 = 918_000;
/// CPUs and memory of a machine for each GPU. The nodes of the openb trace have 17 CPUs for each
/// GPU.
const CPUS_A_GPU: u64 = 16;
const GIB_A_GPU: u64 = 96;
/// Maximum number of machines of one type. No contestant ever requests that many.
const MAX: u32 = 96;
/// Time from the launch to the first heartbeat, s: image, driver, agent.
pub const BOOT_S: u64 = 180;

const SET: &str = "avail_16-node_aws-08-27-2023";
const TUNING_ZONES: [&str; 1] = ["us-east-2b_v100_1"];
const REPORTED_ZONES: [&str; 2] = ["us-west-2a_v100_1", "us-west-2c_v100_1"];

/// Machines of one type.
#[derive(Debug, Clone)]
pub struct Pool {
    pub name: &'static str,
    pub spot: bool,
    pub micro_usd_per_hour: u64,
    pub max: u32,
    pub spec: WorkerSpec,
}

impl Pool {
    fn new(name: &'static str, gpus: u64, spot: bool) -> Self {
        let device = |n: u64| Device {
            uuid: format!("{name}-{n}"),
            model: "V100".to_owned(),
            memory: 16 << 30,
            compute_capability: 70,
            simulated: true,
            ..Device::default()
        };
        let spec = WorkerSpec {
            name: name.to_owned(),
            pool: name.to_owned(),
            spot,
            cpu_milli: gpus * CPUS_A_GPU * 1_000,
            memory: (gpus * GIB_A_GPU) << 30,
            disk: gpus << 40,
            devices: (0..gpus).map(device).collect(),
            ..WorkerSpec::default()
        };
        let price = if spot { SPOT } else { ON_DEMAND };
        Self { name, spot, micro_usd_per_hour: gpus * price, max: MAX, spec }
    }

    #[must_use]
    pub fn gpus(&self) -> u64 {
        self.spec.devices.len() as u64
    }
}

/// Maximum number of spot machines in each tick.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpotSupply {
    pub tick_s: u64,
    pub counts: Vec<u32>,
}

impl SpotSupply {
    /// The number in this tick. The trace repeats after its end.
    #[must_use]
    pub fn at(&self, tick: u64) -> u32 {
        let at = tick % self.counts.len().max(1) as u64;
        self.counts.get(at as usize).copied().unwrap_or_default()
    }

    /// Reads the zones of this part of the trace.
    ///
    /// # Errors
    /// A file is missing or invalid.
    pub fn read(dir: &Path, part: Part) -> Result<Vec<Counts>> {
        let zones: &[&str] = if part == Part::Tuning { &TUNING_ZONES } else { &REPORTED_ZONES };
        zones.iter().map(|zone| counts(&dir.join("spot-aws"), SET, zone)).collect()
    }

    /// Availability for a seed: a zone, starting at a random time.
    #[must_use]
    pub fn draw(zones: &[Counts], seed: u64) -> Self {
        let zone = &zones[seed as usize % zones.len()];
        let from = Chance(!seed).below(zone.data.len());
        let counts = zone.data[from..].iter().chain(&zone.data[..from]).copied().collect();
        Self { tick_s: zone.gap_seconds as u64, counts }
    }
}

/// All machines that can be bought.
#[derive(Debug, Clone)]
pub struct Market {
    /// All pools. The spot pool is first, if there is one.
    pub pools: Vec<Pool>,
    pub supply: SpotSupply,
}

impl Market {
    #[must_use]
    pub fn new(supply: SpotSupply, uses_spot: bool) -> Self {
        let spot = uses_spot.then(|| Pool::new("spot-x1", 1, true));
        let sizes = [("x1", 1), ("x2", 2), ("x4", 4), ("x8", 8)];
        let pools = spot.into_iter().chain(sizes.map(|(name, gpus)| Pool::new(name, gpus, false))).collect();
        Self { pools, supply }
    }

    /// Whether the request fits on any type of machine.
    #[must_use]
    pub fn fits(&self, ask: &Ask) -> bool {
        self.pools.iter().any(|pool| fits_empty(&ask.resources, &pool.spec))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn market_has_spot_first_and_prices_by_gpu() {
        let supply = SpotSupply { tick_s: 300, counts: vec![3, 0] };
        let market = Market::new(supply.clone(), true);
        let all: Vec<_> = market.pools.iter().map(|p| (p.name, p.gpus(), p.micro_usd_per_hour)).collect();
        let expected = [
            ("spot-x1", 1, 918_000),
            ("x1", 1, 3_060_000),
            ("x2", 2, 6_120_000),
            ("x4", 4, 12_240_000),
            ("x8", 8, 24_480_000),
        ];
        assert_eq!(all, expected);
        assert_eq!(Market::new(supply.clone(), false).pools[0].name, "x1");
        assert_eq!((supply.at(0), supply.at(1), supply.at(2)), (3, 0, 3));
    }

    #[test]
    fn spot_supply_of_a_seed_is_a_rotated_zone() {
        let zones = [Counts { gap_seconds: 300.0, data: vec![1, 2, 3, 4] }];
        let mut seen = SpotSupply::draw(&zones, 5).counts;
        assert_eq!(seen, SpotSupply::draw(&zones, 5).counts);
        seen.sort_unstable();
        assert_eq!(seen, [1, 2, 3, 4]);
    }
}
