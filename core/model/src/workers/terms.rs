//! The lease and the timeout of an attempt in its start order. Released orders have no fields for
//! them, so they are environment variables, which jobs cannot set themselves.
//!
//! They are only there if the lease is longer than the shortest one. A released worker ignores them
//! and stops the attempt after the shortest lease, which is always early enough.

use super::instruction::StartOrder;
use crate::jobs::job_spec::LEASE_VARIABLE;
use crate::services::service::Listening;
use crate::workers::lease::{LEASE_MAX_MS, LEASE_MS};
use std::collections::BTreeMap;

/// The granted lease, ms.
const GRANTED_VARIABLE: &str = "MUSTER_LEASE_MS";
/// The timeout of the attempt, ms.
const TIMEOUT_VARIABLE: &str = "MUSTER_TIMEOUT_MS";
/// The [`Listening`] of a replica as JSON. The task does not get it. A cluster has services only after
/// its last released worker has left.
pub const LISTENING_VARIABLE: &str = "MUSTER_LISTENING";

/// How the replica of a start order listens. `None` for other attempts.
#[must_use]
pub fn listening(order: &StartOrder) -> Option<Listening> {
    let (_, json) = order.launch.env.iter().find(|(name, _)| name == LISTENING_VARIABLE)?;
    serde_json::from_str(json).ok()
}

/// The variable from which [`listening`] reads.
#[must_use]
pub fn listening_variable(listening: &Listening) -> (String, String) {
    (LISTENING_VARIABLE.to_owned(), serde_json::to_string(listening).unwrap_or_default())
}

/// What a worker enforces by itself while it has no leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    pub lease_ms: u64,
    pub timeout_ms: Option<u64>,
}

/// The environment of a start order.
pub fn with_terms(
    mut env: BTreeMap<String, String>,
    lease_ms: u64,
    timeout_ms: Option<u64>,
) -> Vec<(String, String)> {
    env.remove(LEASE_VARIABLE);
    if lease_ms > LEASE_MS {
        env.insert(GRANTED_VARIABLE.to_owned(), lease_ms.to_string());
        env.extend(timeout_ms.map(|ms| (TIMEOUT_VARIABLE.to_owned(), ms.to_string())));
    }
    env.into_iter().collect()
}

impl Terms {
    /// The terms of a start order. An order of a released leader has the shortest lease.
    #[must_use]
    pub fn of(order: &StartOrder) -> Self {
        let number = |name: &str| {
            let (_, value) = order.launch.env.iter().find(|(of, _)| of == name)?;
            value.parse::<u64>().ok()
        };
        let lease_ms = number(GRANTED_VARIABLE).filter(|ms| (LEASE_MS..=LEASE_MAX_MS).contains(ms));
        Self { lease_ms: lease_ms.unwrap_or(LEASE_MS), timeout_ms: number(TIMEOUT_VARIABLE) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{IndexRef, JobId, TaskNo, Token};
    use crate::workers::instruction::LaunchOrder;

    fn order(env: Vec<(String, String)>) -> StartOrder {
        StartOrder {
            at: IndexRef::new(JobId(1), TaskNo(0), 0),
            number: 1,
            token: Token(1),
            term: 1,
            heartbeat: 1,
            rank: 0,
            devices: Vec::new(),
            launch: LaunchOrder { env, ..LaunchOrder::default() },
        }
    }

    #[test]
    fn lease_and_timeout_reach_the_worker_in_the_environment() {
        let wish = || BTreeMap::from([(LEASE_VARIABLE.to_owned(), "86400000".to_owned())]);
        for (lease_ms, timeout_ms, variables) in [(600_000, Some(5), 2), (60_000, None, 1)] {
            let env = with_terms(wish(), lease_ms, timeout_ms);
            assert_eq!(env.len(), variables, "{env:?}");
            assert_eq!(Terms::of(&order(env)), Terms { lease_ms, timeout_ms });
        }
        // A short lease needs no variables, and the wish of the task is never the granted lease.
        let shortest = Terms { lease_ms: LEASE_MS, timeout_ms: None };
        assert!(with_terms(wish(), LEASE_MS, Some(5)).is_empty());
        assert_eq!(Terms::of(&order(wish().into_iter().collect())), shortest);
    }
}
