//! The ports of replicas that only gateways may reach. Their filters expire, and a firewall that reloads may
//! remove them, so they are renewed. Out of scope: the filter itself (`ClosedPort` in `isolation`).

use muster_format::Stored;
use muster_isolation::ClosedPort;
use muster_model::services::access::PASS_BYTES;
use muster_proto::supervise;
use parking_lot::Mutex;
use rand::distr::{Alphanumeric, SampleString};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

const RENEW_EVERY: Duration = Duration::from_secs(5);

/// What the next agent needs to keep the port of a replica closed.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct PortLock {
    pub pass: String,
    /// The user of the replica.
    pub uid: u32,
    /// 0 if none was free.
    pub port: u16,
}

impl PortLock {
    /// With a new pass.
    #[must_use]
    pub fn new(uid: u32, port: u16) -> Self {
        Self { pass: Alphanumeric.sample_string(&mut rand::rng(), PASS_BYTES), uid, port }
    }
}

/// The filters by the tokens of their attempts, each with its lifetime. The lock is held while the kernel is
/// called, so that no renewal follows the removal.
type Filters = Arc<Mutex<BTreeMap<u64, (ClosedPort, Duration)>>>;

/// The closed ports of a worker. They stay closed when this is dropped, because replicas outlive the agent.
#[derive(Default)]
pub struct ClosedPorts {
    filters: Filters,
    renewing: Option<AbortOnDropHandle<()>>,
}

impl ClosedPorts {
    /// Closes the port of an attempt until [`Self::open`], or until `life` after the end of the agent.
    ///
    /// # Errors
    /// Why the replica must not start.
    pub fn close(&mut self, token: u64, filter: ClosedPort, life: Duration) -> Result<(), String> {
        let mut filters = self.filters.lock();
        if filters.contains_key(&token) {
            return Ok(());
        }
        filter.close(life).map_err(|error| {
            format!(
                "cannot close port {} to all but gateways: {error}; the worker needs nf_tables and CAP_NET_ADMIN, \
                 or `isolation.replica_clients = [\"0.0.0.0/0\"]` to leave it open",
                filter.port
            )
        })?;
        // An earlier replica with the same fixed port may not be forgotten yet.
        filters.retain(|_, (other, _)| other.port != filter.port);
        filters.insert(token, (filter, life));
        self.renewing.get_or_insert_with(|| {
            AbortOnDropHandle::new(supervise::spawn_restarting(
                "closed_ports",
                self.filters.clone(),
                keep_renewing,
            ))
        });
        Ok(())
    }

    /// The processes of the attempt have ended.
    pub fn open(&self, token: u64, port: u16) {
        let mut filters = self.filters.lock();
        filters.remove(&token);
        // The next replica may have the same fixed port.
        if filters.values().all(|(other, _)| other.port != port)
            && let Err(error) = ClosedPort::open(port)
        {
            tracing::warn!(port, %error, "cannot remove the filter of an ended replica; it expires by itself");
        }
    }
}

async fn keep_renewing(filters: Filters) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        let tokens: Vec<u64> = filters.lock().keys().copied().collect();
        for token in tokens {
            let filters = filters.clone();
            // After a panic, the next round tries again.
            let _ = tokio::task::spawn_blocking(move || renew(&filters, token)).await;
        }
    }
}

fn renew(filters: &Filters, token: u64) {
    if let Some((filter, life)) = filters.lock().get(&token)
        && let Err(error) = filter.close(*life)
    {
        tracing::error!(port = filter.port, %error, "cannot renew the filter of a replica; its port may be open");
    }
}
