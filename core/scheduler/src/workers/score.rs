//! The cost of a placement: by how much it reduces the number of typical requests that the cluster
//! could still take. This is the only scoring formula of the scheduler, in integers.
//! docs/src/contributing/scheduling-score.md explains it.
//!
//! worth(worker) = Σ over typical shapes: share × value × number of copies of the shape that fit on
//! the worker, limited by its GPUs, CPUs or memory. cost = worth before − worth after, + `PACK` for
//! a task without GPUs, + `SCARCE` × scarcity of the model. Costs are in thousandths of a GPU ×
//! `SHARES`.
//!
//! A device with foreign processes and a worker with recent failures cost more. Out of scope: links,
//! prices, and the location of artifacts. See `feasible` for what fits at all.

use super::demand_profile::{SHARES, Shape};
use muster_model::jobs::placement::{Share, WHOLE};
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;

/// Unit of the number of copies: 1 / `COPY`.
const COPY: u64 = 1 << COPY_BITS;
const COPY_BITS: u32 = 10;
/// Maximum number of copies; more make no difference.
const COPIES_MAX: u64 = 4_096 * COPY;
/// Weight of a partial copy in tenths. CPUs that are not sufficient for another copy are worth a
/// little less than those that are.
const BEGUN: u64 = 9;
/// Maximum number of distinct device fractions. Fractions that only occur in less frequent shapes
/// count as 0.
const PARTS_MAX: usize = 64;
/// Cost of a task without GPUs in thousandths of a GPU, for each GPU's share of CPUs that stays
/// free on the worker. Such tasks then fill one worker after the other, instead of using a little
/// of each.
const PACK: u64 = 86;
/// Cost of a task with GPUs in thousandths of a GPU, for each GPU that stays free on the worker. It
/// only decides between almost equal placements.
const FILL: u64 = 1;
/// Additional cost in GPUs for a whole GPU whose model has a demand of twice its free capacity.
pub(crate) const SCARCE: u64 = 6;

/// Additional cost in GPUs for a whole GPU with foreign processes.
const FOREIGN: u64 = 4;

/// Additional cost in GPUs on a worker where attempts recently failed. Higher than all other costs of a
/// machine with 16 GPUs.
const SUSPECT: u64 = 256;

/// Additional cost in GPUs on a worker that has missed heartbeats. It may be gone, so a suspect worker is
/// better.
const LATE: u64 = 2 * SUSPECT;

/// Free resources of a worker that the formula uses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Free {
    pub cpu_milli: u64,
    /// Memory in bytes.
    pub memory: u64,
    /// Free thousandths by device number. 0 for MIG instances and unusable devices.
    pub devices: Vec<u16>,
}

impl Free {
    /// The resources that stay free after a placement. If it does not fit, they are 0.
    #[must_use]
    pub fn without(&self, resources: &Resources, shares: &[Share]) -> Self {
        let mut free = self.clone();
        free.cpu_milli = free.cpu_milli.saturating_sub(resources.cpu_milli);
        free.memory = free.memory.saturating_sub(resources.memory);
        for share in shares {
            if let Some(device) = free.devices.get_mut(usize::from(share.device)) {
                *device = device.saturating_sub(share.milli);
            }
        }
        free
    }

    /// Free thousandths of all devices together.
    #[must_use]
    pub fn gpu_milli(&self) -> u64 {
        self.devices.iter().map(|milli| u64::from(*milli)).sum()
    }
}

/// A divisor that is used many times, stored as its inverse, because a multiplication is faster.
#[derive(Debug, Clone, Copy)]
struct Divisor(u64);

/// Fractional bits of an inverse. With amounts below 2^44 nothing overflows, and the error is at
/// most 1 / `COPY`.
const INVERSE_BITS: u32 = 56;

impl Divisor {
    /// An amount of 0 is never exhausted. Its inverse is stored as 0.
    fn new(amount: u64) -> Self {
        Self((1_u64 << INVERSE_BITS).checked_div(amount).map_or(0, |inverse| inverse + 1))
    }

    /// Number of copies that fit in `of`, in units of 1 / `COPY`.
    fn copies(self, of: u64) -> u64 {
        if self.0 == 0 {
            return COPIES_MAX;
        }
        let of = of.min(1 << 44) << COPY_BITS;
        let copies = (u128::from(of) * u128::from(self.0)) >> INVERSE_BITS;
        u64::try_from(copies).map_or(COPIES_MAX, |copies| copies.min(COPIES_MAX))
    }
}

/// A typical shape with GPUs.
#[derive(Debug, Clone)]
struct Typical {
    /// Position of the device fraction in `Lens::parts`, for a shape with a fraction.
    part: usize,
    /// Number of whole devices. 0 for a shape with a fraction.
    devices: u64,
    cpu: Divisor,
    memory: Divisor,
    /// Share × value.
    weight: u64,
}

/// The demand profile for devices of one model.
#[derive(Debug, Clone, Default)]
pub struct Lens {
    /// Distinct requested device fractions, and how many of each fit on a whole device.
    parts: Vec<(u16, u64)>,
    typical: Vec<Typical>,
}

impl Lens {
    /// Selects the typical shapes that `accepts` allows on the model. Their shares are in units of
    /// 1 / `SHARES`.
    pub fn new(typical: &[(Shape, u64)], accepts: impl Fn(&Shape) -> bool) -> Self {
        let mut lens = Self::default();
        for (shape, share) in typical.iter().filter(|(shape, _)| shape.devices > 0 && accepts(shape)) {
            let whole = shape.milli >= WHOLE;
            let part = if whole { 0 } else { lens.part(shape.milli) };
            lens.typical.push(Typical {
                part,
                devices: if whole { u64::from(shape.devices) } else { 0 },
                cpu: Divisor::new(shape.cpu_milli),
                memory: Divisor::new(shape.memory),
                weight: share * shape.value(),
            });
        }
        lens
    }

    fn part(&mut self, milli: u16) -> usize {
        self.parts.iter().position(|(m, _)| *m == milli).unwrap_or_else(|| {
            self.parts.push((milli, u64::from(WHOLE / milli.max(1))));
            self.parts.len() - 1
        })
    }

    /// The worth of a worker's free resources in thousandths of a GPU × `SHARES`.
    #[must_use]
    pub fn worth(&self, free: &Free) -> i64 {
        // How many of each fraction fit on the devices that are partly in use.
        let mut on_begun = [0_u32; PARTS_MAX];
        let mut whole = 0;
        for milli in free.devices.iter().filter(|milli| **milli > 0) {
            if *milli >= WHOLE {
                whole += 1;
                continue;
            }
            for (count, (part, _)) in
                on_begun.iter_mut().zip(&self.parts).filter(|(_, (part, _))| milli >= part)
            {
                *count += u32::from(milli / part);
            }
        }
        let slots = |part: usize| Some(whole * self.parts.get(part)?.1 + u64::from(*on_begun.get(part)?));
        let mut worth = 0;
        for shape in &self.typical {
            let by_devices = match shape.devices {
                0 => slots(shape.part).unwrap_or(0) * COPY,
                // As the next arm, without its slow division.
                1 => whole * COPY,
                // Devices beyond a complete set count as a partial copy.
                n if whole >= n => whole * COPY / n,
                _ => 0,
            };
            if by_devices == 0 {
                continue;
            }
            let rest = shape.cpu.copies(free.cpu_milli).min(shape.memory.copies(free.memory));
            if rest < COPY {
                continue;
            }
            let (full, begun) = (rest / COPY * COPY, rest % COPY);
            worth += by_devices.min(full + begun * BEGUN / 10) * shape.weight;
        }
        i64::try_from(worth / COPY).unwrap_or(i64::MAX)
    }
}

/// The score of a placement; the lowest is the best. If the costs are equal, the worker with the
/// fewest free devices and CPUs wins, then the lowest ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    /// Whether a task without GPUs uses a worker with GPUs.
    pub wasted: bool,
    /// Cost in thousandths of a GPU × `SHARES`.
    pub cost: i64,
    pub gpu_milli_left: u64,
    pub cpu_milli_left: u64,
}

/// The score including the cost of foreign processes on the devices.
#[must_use]
pub fn with_foreign(score: Score, shares: &[Share], used: &Used) -> Score {
    let foreign = shares.iter().filter(|share| used.foreign.contains(&share.device));
    let milli: u64 = foreign.map(|share| u64::from(share.milli)).sum();
    let extra = i64::try_from(FOREIGN * SHARES * milli).unwrap_or(i64::MAX);
    Score { cost: score.cost.saturating_add(extra), ..score }
}

/// The score on a worker where attempts recently failed, or that has missed heartbeats: any other worker with
/// room is better.
#[must_use]
pub fn with_suspicion(score: Score, used: &Used) -> Score {
    let doubt = u64::from(used.suspect) * SUSPECT + u64::from(used.late) * LATE;
    if doubt == 0 {
        return score;
    }
    let extra = i64::try_from(doubt * SHARES * u64::from(WHOLE)).unwrap_or(i64::MAX);
    Score { wasted: true, cost: score.cost.saturating_add(extra), ..score }
}

/// The score of `shares` on a worker whose worth is `before`. `cpu_per_gpu` is the number of CPUs
/// per GPU in the cluster, in thousandths.
#[must_use]
pub fn score(
    lens: &Lens,
    before: i64,
    free: &Free,
    resources: &Resources,
    shares: &[Share],
    cpu_per_gpu: u64,
) -> Score {
    let after = free.without(resources, shares);
    let gpu_milli_left = after.gpu_milli();
    let mut cost = before - lens.worth(&after);
    // Without a demand profile, the fullest worker is chosen.
    let extra = match (shares.is_empty(), lens.typical.is_empty()) {
        (_, true) => 0,
        (true, false) => PACK * SHARES * after.cpu_milli.min(1 << 32) / cpu_per_gpu.max(1),
        (false, false) => FILL * SHARES * gpu_milli_left / u64::from(WHOLE),
    };
    cost = cost.saturating_add(i64::try_from(extra).unwrap_or(i64::MAX));
    Score {
        wasted: shares.is_empty() && !free.devices.is_empty(),
        cost,
        gpu_milli_left,
        cpu_milli_left: after.cpu_milli,
    }
}
