//! The demand profile: resource requests, counted as tasks arrive. It predicts the requests of the
//! next tasks, and so how much a placement fragments the free capacity.
//!
//! Out of scope: arrival times. The profile contains neither an order nor run times.

use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::jobs::placement::WHOLE;
use muster_model::workers::resources::Resources;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Number of observed indices after which all counts are halved, so that old requests have little
/// weight.
const HALVED_AT: u64 = 1 << 20;
/// Maximum number of distinct shapes.
const SHAPES_MAX: usize = 4_096;
/// Maximum number of shapes that a score uses. Fewer are used if they cover `TYPICAL_PERCENT` of
/// the requests.
const TYPICAL_MAX: usize = 256;
const TYPICAL_PERCENT: u64 = 98;
/// Unit of the shares of typical shapes: 1 / `SHARES`.
pub(crate) const SHARES: u64 = 1 << 16;
/// The profile is applied again once 1 / `RENEWED_PART` of it is new: with every job at first, and
/// later so rarely that scores stay valid for many placements.
const RENEWED_PART: u64 = 8;

/// The shape of a request: the part that affects where other tasks fit. Device memory, compute
/// capability, links and labels are ignored; a worker that they exclude counts as if the request
/// fitted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape {
    /// Number of devices. 0 for none.
    pub devices: u32,
    /// Thousandths of each device.
    pub milli: u16,
    pub cpu_milli: u64,
    /// Memory in bytes.
    pub memory: u64,
    /// Accepted models. Empty for any model.
    pub models: Vec<String>,
}

impl Shape {
    /// The shape of one rank. `None` for MIG instances, which no other task can use.
    #[must_use]
    pub fn of(resources: &Resources) -> Option<Self> {
        let gpus = resources.gpus.as_ref();
        if gpus.is_some_and(|g| g.amount.profile().is_some()) {
            return None;
        }
        Some(Self {
            devices: resources.gpu_count(),
            milli: gpus.map_or(0, |g| g.amount.milli()),
            cpu_milli: resources.cpu_milli,
            memory: resources.memory,
            models: gpus.map(|g| g.model.clone()).unwrap_or_default(),
        })
    }

    /// Thousandths of all devices together.
    #[must_use]
    pub fn gpu_milli(&self) -> u64 {
        u64::from(self.devices) * u64::from(self.milli)
    }

    /// Value of one more task of this shape, in thousandths of a GPU. The task itself counts most
    /// and its amount little, because a task that needs half a GPU is as urgent as one that needs a
    /// whole GPU. Several GPUs at once count more, because they are the hardest to find.
    pub(crate) fn value(&self) -> u64 {
        let each = 850 + 150 * u64::from(self.milli) / u64::from(WHOLE);
        let several = if self.devices > 1 { 12 } else { 10 };
        u64::from(self.devices) * each * several / 10
    }
}

/// The demand profile: number of requests by shape.
#[derive(Debug, Clone, Default)]
pub struct Mix {
    counts: BTreeMap<Shape, u64>,
    total: u64,
    /// Number of observations since the last call of `typical`.
    fresh: u64,
}

impl Mix {
    /// Adds requests of a shape.
    pub fn observe(&mut self, shape: Shape, count: u64) {
        let count = count.min(HALVED_AT);
        *self.counts.entry(shape).or_default() += count;
        self.total += count;
        self.fresh += count;
        if self.total > HALVED_AT || self.counts.len() > SHAPES_MAX {
            self.counts.retain(|_, n| {
                *n /= 2;
                *n > 0
            });
            self.total = self.counts.values().sum();
        }
    }

    /// Adds all indices of a job. A gang counts once for each rank.
    pub fn observe_job(&mut self, spec: &JobSpec) {
        for task in &spec.tasks {
            let common: &TaskCommon = spec.common(task);
            let ranks = common.gang.as_ref().map_or(1, |gang| u64::from(gang.min));
            if let Some(shape) = Shape::of(&common.resources) {
                self.observe(shape, u64::from(task.count()) * ranks);
            }
        }
    }

    /// Whether there are enough new observations to change the result of `typical`.
    #[must_use]
    pub fn is_renewed(&self) -> bool {
        self.fresh > 0 && self.fresh * RENEWED_PART >= self.total
    }

    /// The most frequent shapes with their shares in units of 1 / `SHARES`, most frequent first.
    pub fn typical(&mut self) -> Vec<(Shape, u64)> {
        self.fresh = 0;
        let mut ranked: Vec<(&Shape, u64)> = self.counts.iter().map(|(shape, n)| (shape, *n)).collect();
        ranked.sort_by_key(|(shape, n)| (Reverse(*n), *shape));
        let mut covered = 0;
        let enough = ranked.iter().position(|(_, n)| {
            covered += n;
            covered * 100 >= self.total * TYPICAL_PERCENT
        });
        ranked.truncate(enough.map_or(0, |at| at + 1).min(TYPICAL_MAX));
        let total: u64 = ranked.iter().map(|(_, n)| n).sum();
        ranked.into_iter().map(|(shape, n)| (shape.clone(), n * SHARES / total.max(1))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(cpu_milli: u64) -> Shape {
        Shape { devices: 1, milli: 500, cpu_milli, memory: 0, models: Vec::new() }
    }

    #[test]
    fn demand_profile_ignores_rare_shapes() {
        let mut mix = Mix::default();
        mix.observe(shape(1), 66);
        mix.observe(shape(2), 33);
        mix.observe(shape(3), 1);
        assert!(mix.is_renewed());
        assert_eq!(mix.typical(), [(shape(1), SHARES * 2 / 3), (shape(2), SHARES / 3)]);
        assert!(!mix.is_renewed());
    }

    #[test]
    fn demand_profile_reduces_the_weight_of_old_requests() {
        let mut mix = Mix::default();
        mix.observe(shape(1), HALVED_AT);
        (0..20).for_each(|_| mix.observe(shape(2), HALVED_AT / 2));
        let typical = mix.typical();
        assert_eq!(typical.iter().map(|(s, _)| s.cpu_milli).collect::<Vec<_>>(), [2]);
        assert!(mix.total <= HALVED_AT);
    }

    #[test]
    fn shape_value_is_higher_for_several_devices() {
        let eight = Shape { devices: 8, milli: WHOLE, ..shape(0) };
        let one = Shape { devices: 1, milli: WHOLE, ..shape(0) };
        assert_eq!((one.value(), eight.value(), shape(0).value()), (1_000, 9_600, 925));
    }
}
