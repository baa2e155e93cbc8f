//! The resource limits of one attempt. The backend decides how to enforce them.

use super::devices::Node;
use serde::{Deserialize, Serialize};

/// Limits of one attempt. Zero always means "no limit".
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limits {
    /// Share of CPU time, in thousandths of a core. It is a relative share, and a hard limit only
    /// with `cpu_quota`.
    pub cpu_millis: u32,
    /// Makes `cpu_millis` a hard limit.
    pub cpu_quota: bool,
    /// Memory in bytes. Above it, the kernel kills processes of the cgroup, and the attempt ends
    /// with cause `oom`.
    pub memory_bytes: u64,
    /// Maximum number of processes and threads.
    pub pids: u32,
    /// Device nodes that the attempt cannot open.
    pub denied: Vec<Node>,
    /// The initial CPU affinity. Empty for all CPUs. The attempt can change it.
    pub cpus: Vec<u32>,
}

impl Limits {
    /// v1 `cpu.shares`: 1024 for each core, from 2 to 262,144.
    #[must_use]
    pub fn shares(&self) -> u64 {
        (u64::from(self.cpu_millis) * 1024 / 1000).clamp(2, 262_144)
    }

    /// v2 `cpu.weight`: 100 for each core, from 1 to 10,000.
    #[must_use]
    pub fn weight(&self) -> u64 {
        u64::from(self.cpu_millis / 10).clamp(1, 10_000)
    }

    /// CPU time in microseconds for each period of 100 ms. `None` without a hard limit. The kernel
    /// rejects values below 1 ms.
    #[must_use]
    pub fn quota_us(&self) -> Option<u64> {
        (self.cpu_quota && self.cpu_millis > 0).then(|| (u64::from(self.cpu_millis) * 100).max(1_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_limit_of_one_core_is_1024_shares_and_weight_100() {
        let one = Limits { cpu_millis: 1000, cpu_quota: true, ..Limits::default() };
        assert_eq!((one.shares(), one.weight(), one.quota_us()), (1024, 100, Some(100_000)));
    }

    #[test]
    fn cpu_limits_stay_in_the_kernels_range() {
        let tiny = Limits { cpu_millis: 1, cpu_quota: true, ..Limits::default() };
        assert_eq!((tiny.shares(), tiny.weight(), tiny.quota_us()), (2, 1, Some(1_000)));
        let huge = Limits { cpu_millis: 1_000_000, ..Limits::default() };
        assert_eq!((huge.shares(), huge.weight(), huge.quota_us()), (262_144, 10_000, None));
    }
}
