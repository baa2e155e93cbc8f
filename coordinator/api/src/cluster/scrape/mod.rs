//! Creates the metrics of one scrape from the state, signals, measurements and counters. Any member
//! can be scraped. Signals and measurements are requested from the leader. Without a leader they
//! are omitted, because a missing value is not zero.
//!
//! `cluster`, `pools`, `workers`, `counters` and `member` each write the families of one source.

mod cluster;
mod counters;
mod member;
mod notify;
mod pools;
mod services;
mod stuck;
mod workers;

use crate::Service;
use crate::workers::gpu_use::gpus_by_class;
use muster_metrics::{Exposition, Format, Kind, write_process};
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_node::membership::standing;
use muster_proto::supervise::write_panics;
use muster_raft::Role;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of queues with their own series, by name. Further queues are counted as
/// [`OTHER`], because every user who may submit jobs can name a new queue.
const QUEUES_MAX: usize = 200;
/// Maximum number of pools with their own series, by name. Further pools are counted as [`OTHER`],
/// because each worker names its own pool.
const POOLS_MAX: usize = 200;
/// Timeout for the signals of the leader. After that they are omitted, because a scrape has a
/// deadline, too.
const SIGNALS_WITHIN: Duration = Duration::from_secs(1);
/// The name for everything beyond a limit. It never equals a real queue or pool, because names
/// cannot contain brackets.
const OTHER: &str = "(other)";
/// The text of a scrape is large with more measured workers than this: 4 MB with eight GPUs each.
const LARGE_ABOVE: usize = 500;

/// The text of one scrape.
pub struct Scrape {
    /// Whether the text should not be in memory as a whole.
    pub is_large: bool,
    pub parts: Box<dyn Iterator<Item = String> + Send>,
}

/// The key under which `name` is counted, depending on the number of known names.
fn bounded<'a, V>(known: &BTreeMap<String, V>, name: &'a str, limit: usize) -> &'a str {
    if known.contains_key(name) || known.len() < limit { name } else { OTHER }
}

impl Service {
    /// The metrics of this member.
    ///
    /// # Errors
    /// The member stops.
    pub async fn metrics(&self, format: Format) -> Result<Scrape, ApiError> {
        let signals = tokio::time::timeout(SIGNALS_WITHIN, self.signals(None, Duration::ZERO));
        let (measured, heard, signals) = tokio::join!(self.telemetry(), self.last_heard.all(), signals);
        let is_large = measured.workers.len() > LARGE_ABOVE;
        // Log entries are applied between the passes over all workers.
        let gpus = self.forward.read(gpus_by_class);
        let (seen, waits, failed_scale_outs) = self.forward.read_now(|state, now| {
            let seen = cluster::seen(state);
            let failed: BTreeMap<String, u32> =
                state.scales().iter().map(|(pool, scale)| (pool.clone(), scale.failures)).collect();
            (seen, self.counters.queue_waits(state, now), failed)
        });
        let node = self.forward.node();
        let status = node.status().borrow().clone();
        let applied = *node.applied().borrow();
        // A leader that was killed, or lost its majority, is still the last known one.
        let leader = status.leader.as_ref().filter(|_| !self.forward.lacks_majority()).map(|(id, _)| *id);

        let mut all = Exposition::new(format);
        // 1. This member.
        all.family(Kind::Gauge, "muster_build_info", "Version of this program, as a label. Always 1.")
            .count(&[("version", env!("CARGO_PKG_VERSION"))], 1);
        member::write_raft(&mut all, &status, leader.unwrap_or(0), applied);
        member::write_comparison(&mut all, &standing::own(&self.forward, &self.store));
        member::write_certificate(&mut all);
        member::write_disk(&mut all, self.forward.room().space());
        member::write_databases(&mut all, node.disks().map(|disk| disk.write_stall()));
        all.family(Kind::Gauge, "muster_store_up", "1 while this member can use the store, else 0.")
            .count(&[], u64::from(self.store.outages().current().is_none()));
        member::write_store_room(&mut all, self.store.room(), status.role == Role::Leader);
        self.store.calls().write(&mut all);
        member::write_requests(&mut all, &self.requests);
        member::write_limits(&mut all, self.guard.limits());
        write_process(&mut all);
        write_panics(&mut all);
        // 2. The cluster, as this member knows it.
        if status.role == Role::Leader {
            all.family(
                Kind::Gauge,
                "muster_accepting_jobs",
                "1 while the cluster has disk space for new jobs, else 0. Only on the leader.",
            )
            .count(&[], u64::from(self.forward.accepts_jobs().is_ok()));
        }
        cluster::write_state(&mut all, &seen);
        cluster::write_gpu_use(&mut all, &gpus);
        self.forward.read_now(|state, _| crate::workers::spares::write(&mut all, state));
        cluster::write_waits(&mut all, &seen.queues, &waits);
        self.forward.read_now(|state, now| notify::write(&mut all, state, now));
        self.forward.read_now(|state, now| services::write(&mut all, state, now));
        self.forward.read_now(|state, now| stuck::write(&mut all, state, now));
        // 3. What the leader knows.
        if let Ok(Ok(signals)) = &signals {
            pools::write_pools(&mut all, &signals.pools, &failed_scale_outs);
        }
        self.forward.read_now(|state, now| self.counters.settle_crashes(state, now, &[]));
        let failures = self.counters.attempts().failures(seen.names.keys());
        let before_gpus = all.take();
        // A large cluster has millions of these samples, and the threads of the runtime also renew leases.
        let of_workers = on_thread(move || {
            let grid = workers::write_gpus(&mut all, format, &seen.names, &measured.workers);
            workers::write_hardware(&mut all, &seen.names, &measured.workers, &measured.warnings);
            workers::write_worker_disks(&mut all, &seen.names, &measured.workers);
            workers::write_heard(&mut all, &seen.names, &heard);
            workers::write_failures(&mut all, &seen.names, &failures);
            (grid, all)
        });
        let (grid, mut all) = of_workers.await.map_err(|error| ApiError::Stopped(error.to_string()))?;
        counters::write_counters(&mut all, &self.counters);
        let parts = std::iter::once(before_gpus).chain(grid.into_parts()).chain([all.finish()]);
        Ok(Scrape { is_large, parts: Box::new(parts) })
    }
}
