//! The configurable limits for clients. Each member has its own.

use muster_model::values::duration::Millis;
use muster_proto::connections::ConnectionLimits;
use rustix::process::{Resource, getrlimit};
use serde::Deserialize;
use std::time::Duration;

/// The smallest number of connections. `muster` and a browser need a few each.
const CONNECTIONS_MIN: u32 = 16;
/// The shortest time after which idle connections are closed. Clients send requests some seconds apart.
const IDLE_MIN: Millis = Millis::from_secs(10);
/// A limit that is this many times higher than its default stops no client.
const TOO_HIGH: u32 = 16;
/// Number of connections of members and workers that may begin at the same time while clients use all of
/// theirs. Each needs some milliseconds.
const MACHINES_MAX: u64 = 4_096;

/// The table `[limits]`. A caller is a user or, without a valid token, an IP address.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Calls of each caller in a second, on average over some seconds.
    pub rate: u32,
    /// Open calls of each caller. Followed output and waiting for a job are open calls.
    pub calls: u32,
    /// Open connections of all clients.
    pub connections: u32,
    /// Time after which connections without calls are closed, and answers end that are not read.
    pub idle: Millis,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self { rate: 2_000, calls: 4_096, connections: 16_384, idle: Millis::from_secs(600) }
    }
}

/// A limit with which the member could not work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitsError {
    #[error("limits.{key} is {value}; it must be at least {min}")]
    LowLimit { key: &'static str, value: u32, min: u32 },
    #[error("limits.idle is {0}; it must be at least 10 s")]
    ShortIdle(Millis),
}

impl LimitsConfig {
    /// All errors.
    pub fn faults(&self) -> impl Iterator<Item = LimitsError> {
        let low = |key, value: u32, min| (value < min).then_some(LimitsError::LowLimit { key, value, min });
        let idle = (self.idle < IDLE_MIN).then_some(LimitsError::ShortIdle(self.idle));
        let numbers = [
            low("rate", self.rate, 1),
            low("calls", self.calls, 1),
            low("connections", self.connections, CONNECTIONS_MIN),
        ];
        numbers.into_iter().flatten().chain(idle)
    }

    /// The limits that are too high to protect the member, as in `rate = 1000000`.
    #[must_use]
    pub fn too_high(&self) -> Vec<String> {
        let default = Self::default();
        let limits = [
            ("rate", self.rate, default.rate),
            ("calls", self.calls, default.calls),
            ("connections", self.connections, default.connections),
        ];
        let is_high = |(_, value, default): &(&str, u32, u32)| *value >= default.saturating_mul(TOO_HIGH);
        limits.into_iter().filter(is_high).map(|(name, value, _)| format!("{name} = {value}")).collect()
    }

    /// See [`LimitsConfig::idle`].
    #[must_use]
    pub fn idle(&self) -> Duration {
        Duration::from_millis(self.idle.0)
    }

    /// The limits for connections. Clients get at most half of the files that this process may open: the
    /// databases, members and workers need the others.
    #[must_use]
    pub fn of_connections(&self) -> ConnectionLimits {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let number = |files: u64| usize::try_from(files).unwrap_or(usize::MAX);
        ConnectionLimits {
            clients: number((files / 2).min(self.connections.into())),
            machines: number((files / 8).min(MACHINES_MAX)),
            idle: self.idle(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_that_stop_no_client_are_named() {
        let config = LimitsConfig { rate: 1_000_000, calls: 5_000, ..LimitsConfig::default() };
        assert_eq!(config.too_high(), ["rate = 1000000"]);
        assert!(LimitsConfig::default().too_high().is_empty());
    }
}
