//! Replicas of services: their last health, and the drain that precedes each stop.
//!
//! The health is reported when it changes, and repeated with each heartbeat, so it needs no
//! acknowledgement. The leader proposes only changes.

use crate::input::Action;
use muster_model::ids::Token;
use muster_model::services::replica_stop::drain_within;
use muster_model::services::service::Health;
use std::collections::BTreeMap;

/// An order to stop that waits for the end of a drain. Times are of the boot-time clock, ms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Draining {
    until: u64,
    /// The signal and the grace period.
    pub order: (i32, u64),
    pub deadline: Option<u64>,
}

#[derive(Debug, Clone, Default)]
struct Replica {
    drain_ms: u64,
    health: Option<Health>,
    /// It was ready and has not drained yet, so it may have requests.
    has_clients: bool,
    draining: Option<Draining>,
}

/// The replicas that listen on this worker.
#[derive(Debug, Clone, Default)]
pub(crate) struct Replicas(BTreeMap<Token, Replica>);

impl Replicas {
    pub fn add(&mut self, token: Token, drain_ms: u64, was_ready: bool) {
        self.0.insert(token, Replica { drain_ms, has_clients: was_ready, ..Replica::default() });
    }

    /// Allows a longer drain. One that has begun keeps its end.
    pub fn extend_drain(&mut self, token: Token, drain_ms: u64) {
        if let Some(replica) = self.0.get_mut(&token) {
            replica.drain_ms = replica.drain_ms.max(drain_ms);
        }
    }

    pub fn forget(&mut self, token: Token) {
        self.0.remove(&token);
    }

    pub fn health(&self, token: Token) -> Option<&Health> {
        self.0.get(&token)?.health.as_ref()
    }

    pub fn tokens(&self) -> impl Iterator<Item = Token> {
        self.0.keys().copied()
    }

    /// Records a health. Returns whether it has changed. Nothing follows a drain or a failure.
    pub fn set_health(&mut self, token: Token, health: Health) -> bool {
        let replica = self.0.entry(token).or_default();
        let is_kept =
            |old: &Health| *old == health || matches!(old, Health::Draining | Health::Failed { .. });
        if replica.health.as_ref().is_some_and(is_kept) {
            return false;
        }
        replica.has_clients |= matches!(health, Health::Ready { .. });
        replica.health = Some(health);
        true
    }

    /// Handles an order to stop. Returns whether it has to wait for a drain, which a later order can only
    /// shorten.
    pub fn holds_back(
        &mut self,
        now: u64,
        token: Token,
        (order, deadline): ((i32, u64), Option<u64>),
        out: &mut Vec<Action>,
    ) -> bool {
        let Some(replica) = self.0.get_mut(&token) else { return false };
        replica.health = Some(Health::Draining);
        if !replica.has_clients {
            return false;
        }
        let left_ms = deadline.map(|deadline| deadline.saturating_sub(now));
        let until = now.saturating_add(drain_within(replica.drain_ms, order.1, left_ms));
        if let Some(draining) = &mut replica.draining {
            draining.until = draining.until.min(until);
            draining.deadline = draining.deadline.into_iter().chain(deadline).min();
        } else {
            replica.draining = Some(Draining { until, order, deadline });
            out.push(Action::Drain { token });
        }
        true
    }

    /// Ends the drain of a replica, and returns the order that has waited for this.
    pub fn end_drain(&mut self, token: Token) -> Option<Draining> {
        let replica = self.0.get_mut(&token)?;
        let draining = replica.draining.take()?;
        replica.has_clients = false;
        Some(draining)
    }

    /// The replicas that drain, each with the end of its time.
    pub fn drains(&self) -> impl Iterator<Item = (Token, u64)> {
        self.0.iter().filter_map(|(token, replica)| Some((*token, replica.draining?.until)))
    }
}
