//! Forwards the leader's orders to the providers of its pools.

use muster_scheduler::autoscale::Order;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The queues of orders, by pool. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct Drives(pub(crate) Arc<BTreeMap<String, mpsc::Sender<Ordered>>>);

impl Drives {
    /// Queues an order without blocking. An order for a pool without a driver, or with a full
    /// queue, is dropped; the leader repeats it.
    pub fn order(&self, pool: &str, order: Order, generation: u64) {
        if let Some(sender) = self.0.get(pool) {
            let _ = sender.try_send(Ordered { order, generation, at: Instant::now() });
        }
    }
}

/// An order with its generation and the time at which it was given.
#[derive(Debug)]
pub(crate) struct Ordered {
    pub(crate) order: Order,
    pub(crate) generation: u64,
    pub(crate) at: Instant,
}
