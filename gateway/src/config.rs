//! What the caller of [`crate::run`] provides.

use crate::claims::Claims;
use crate::tls::Tls;
use futures::future::BoxFuture;
use muster_documents::services::gateway::{GatewayReportDoc, GatewayTableDoc};
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

/// Why a call of the members has failed.
pub type ClusterError = Box<dyn std::error::Error + Send + Sync>;

/// The [`ClusterError`] of members that do not accept the token of the gateway.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Rejected(pub String);

/// The captured requests for one version.
#[derive(Debug, Clone, Default)]
pub struct Captured {
    pub namespace: String,
    pub service: String,
    pub collection: String,
    /// One JSON object for each request.
    pub lines: String,
}

/// The members. The gateway repeats calls that fail, and gives up those that hang.
pub trait Cluster: Send + Sync + 'static {
    /// The table, as soon as its version is above `after`. After at most 30 s it is the current one,
    /// whatever its version.
    fn table(&self, after: u64) -> BoxFuture<'_, Result<GatewayTableDoc, ClusterError>>;

    /// Succeeds when the leader has the report.
    fn report(&self, report: GatewayReportDoc) -> BoxFuture<'_, Result<(), ClusterError>>;

    /// Succeeds when the requests are a version of their collection.
    fn capture(&self, captured: Captured) -> BoxFuture<'_, Result<(), ClusterError>>;
}

/// The settings of a gateway. The caller binds the ports, so that it knows their addresses.
#[derive(Debug)]
pub struct Config {
    /// For clients. The ports of services are opened at the same IP address.
    pub listener: TcpListener,
    pub metrics_listener: Option<TcpListener>,
    /// The address that reports name. By default that of `listener`.
    pub url: Option<String>,
    pub tls: Option<Tls>,
    pub claims: Claims,
    /// Keeps the last table for a start without members, the use that is not reported yet, and the counts
    /// of captured requests.
    pub data_dir: Option<PathBuf>,
    /// Keys are refused when the members have not confirmed the table for this long.
    pub key_max_age: Duration,
    /// Most connections of clients. It is lowered to fit the limit of open files.
    pub max_connections: usize,
    /// Number of threads for requests. 0 is one for each core, up to 16.
    pub threads: usize,
    /// Longest time from the first byte of a request to the end of its head.
    pub head_timeout: Duration,
    /// A connection is closed after this time without a request, or in which the client read nothing.
    pub idle_timeout: Duration,
    /// How long new requests are still taken after `/-/ready` has begun to fail.
    pub stop_delay: Duration,
    /// Longest wait for open requests after that.
    pub stop_timeout: Duration,
}

impl Config {
    /// The default of `max_connections`.
    pub const MAX_CONNECTIONS: usize = 20_000;
    /// The default of `key_max_age`. It leaves a day to repair or restore the cluster.
    pub const KEY_MAX_AGE: Duration = Duration::from_hours(24);

    /// The defaults.
    #[must_use]
    pub fn new(listener: TcpListener) -> Self {
        Self {
            listener,
            metrics_listener: None,
            url: None,
            tls: None,
            claims: Claims::default(),
            data_dir: None,
            key_max_age: Self::KEY_MAX_AGE,
            max_connections: Self::MAX_CONNECTIONS,
            threads: 0,
            head_timeout: Duration::from_secs(10),
            // Above the 60 s after which the load balancers of clouds close their side.
            idle_timeout: Duration::from_secs(75),
            stop_delay: Duration::from_secs(1),
            stop_timeout: Duration::from_secs(30),
        }
    }
}
