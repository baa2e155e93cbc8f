//! Lengths of leases, with the calculations that make them safe for every length.
//!
//! A worker has a lease of [`LEASE_MS`]: after it, a silent worker counts as lost and gets no work.
//! Each attempt has a lease of its own, which can be longer. Its worker stops it at the end of the
//! lease, and only after that the leader grants its index again.

/// Lease of a worker, and the shortest lease of an attempt, ms.
pub const LEASE_MS: u64 = 10_000;
/// Longest lease of an attempt, ms: a day.
pub const LEASE_MAX_MS: u64 = 24 * 3_600 * 1_000;
/// Lease of an attempt if neither its task nor its pool sets one, ms. It outlasts a restart of all
/// members and most failures of a switch.
pub const LEASE_DEFAULT_MS: u64 = 60_000;
/// Time between two heartbeats of a worker, ms.
pub const RENEW_MS: u64 = 2_000;
/// Maximum difference between the clock rates of two machines, percent.
pub const RHO_PERCENT: u64 = 1;
/// Time before the worker's deadline at which the shim sends SIGTERM, ms.
pub const TERM_BEFORE_MS: u64 = 1_000;
/// Time before the worker's deadline at which the shim kills the cgroup, ms.
pub const KILL_BEFORE_MS: u64 = 500;
/// Time that the leader waits in addition, ms.
pub const GRANT_AFTER_MS: u64 = 500;

/// The lease T as the worker counts it, ms: T(1 − ρ). It begins with the *sending* of an
/// acknowledged heartbeat.
#[must_use]
pub const fn worker_lease_ms(lease_ms: u64) -> u64 {
    lease_ms * (100 - RHO_PERCENT) / 100
}

/// The lease T as the leader counts it, ms: T(1 + ρ) + 0.5 s. It begins with the *receipt* of the
/// last acknowledged heartbeat. After it, the leader can grant the index again.
#[must_use]
pub const fn leader_lease_ms(lease_ms: u64) -> u64 {
    (lease_ms * (100 + RHO_PERCENT)).div_ceil(100) + GRANT_AFTER_MS
}

/// The shortest lease on the worker, ms.
pub const WORKER_LEASE_MS: u64 = worker_lease_ms(LEASE_MS);
/// The shortest lease on the leader, ms. A worker that is silent for longer is lost.
pub const LEADER_LEASE_MS: u64 = leader_lease_ms(LEASE_MS);

/// The nearest length that an attempt can have, ms.
#[must_use]
pub fn within_limits(lease_ms: u64) -> u64 {
    lease_ms.clamp(LEASE_MS, LEASE_MAX_MS)
}

/// 99th percentile of a failover and of a worker's reconnect, ms. A lease has to outlast both.
pub const FAILOVER_P99_MS: u64 = 4_000;
pub const RECONNECT_P99_MS: u64 = 2_000;

// A worker's attempt is killed before the leader grants its index again, with any clock drift
// within the bound. The test below covers the other lengths.
const _: () = assert!(WORKER_LEASE_MS - KILL_BEFORE_MS < LEADER_LEASE_MS * (100 - RHO_PERCENT) / 100 - 500);
// A failover does not expire leases.
const _: () = assert!(RENEW_MS + FAILOVER_P99_MS + RECONNECT_P99_MS < WORKER_LEASE_MS - TERM_BEFORE_MS);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Parts per million of a correct clock.
    const RIGHT: u64 = 1_000_000;
    /// Largest deviation of a clock rate within the bound, parts per million.
    const OFF: u64 = RHO_PERCENT * RIGHT / 100;
    /// The least time between the end of an attempt and the next grant of its index, ms. The second
    /// thread of the shim kills up to 100 ms late.
    const APART_MS: u64 = 500;

    /// True time until a clock with this rate has advanced by `ms`, rounded down.
    fn true_ms(ms: u64, rate: u64) -> u64 {
        ms * RIGHT / rate
    }

    #[test]
    fn lease_of_ten_seconds_has_the_released_lengths() {
        assert_eq!((WORKER_LEASE_MS, LEADER_LEASE_MS), (9_900, 10_600));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 20_000,
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn lease_of_any_length_ends_on_the_worker_before_the_leader_grants_again(
            lease_ms in LEASE_MS..=LEASE_MAX_MS,
            worker_rate in RIGHT - OFF..=RIGHT + OFF,
            leader_rate in RIGHT - OFF..=RIGHT + OFF,
            sent in 0_u64..1 << 40,
            travels_ms in 0_u64..60_000,
        ) {
            let killed = sent + true_ms(worker_lease_ms(lease_ms) - KILL_BEFORE_MS, worker_rate) + 1;
            let granted = sent + travels_ms + true_ms(leader_lease_ms(lease_ms), leader_rate);
            prop_assert!(killed + APART_MS <= granted, "killed at {killed}, granted at {granted}");
        }
    }
}
