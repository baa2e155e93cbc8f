//! Start and stop.

use crate::config::{Cluster, Config};
use std::sync::Arc;

/// Why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot listen")]
    Listen(#[source] std::io::Error),
}

/// Serves until `shutdown` ends and the open requests have finished.
pub async fn run(
    _config: Config,
    _cluster: Arc<dyn Cluster>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), StartError> {
    shutdown.await;
    Ok(())
}
