//! Whether this member can serve requests, for the probes over REST (`/readyz`) and gRPC.

use crate::service::Service;
use muster_node::error::ApiError;
use std::time::Duration;

/// Timeout of the check. Probes arrive every few seconds and must not accumulate.
const READY_WITHIN: Duration = Duration::from_secs(1);

impl Service {
    /// Checks that a majority has just confirmed the leader, and that this member has applied
    /// everything that was acknowledged before.
    ///
    /// # Errors
    /// There is no leader, no majority answers within a second, or this member's state is in doubt.
    pub async fn ready(&self) -> Result<(), ApiError> {
        if self.forward.leadership().borrow().leader.is_none() {
            return Err(ApiError::NoLeader("this member knows no leader".to_owned()));
        }
        match tokio::time::timeout(READY_WITHIN, self.forward.catch_up()).await {
            Ok(caught_up) => caught_up,
            Err(_) => Err(ApiError::NoLeader("no majority has answered within 1 s".to_owned())),
        }
    }
}
