//! The namespaces of queues.

use super::checked;
use crate::service::Service;
use muster_model::access::grants::AccessChange;
use muster_model::command::Request;
use muster_node::error::ApiError;

impl Service {
    /// `muster queue set`: moves a queue and its jobs to a namespace. Returns 0 if it was there already.
    ///
    /// # Errors
    /// A name is invalid, or there is no leader.
    pub async fn set_namespace(
        &self,
        request: Request,
        queue: &str,
        namespace: &str,
    ) -> Result<u64, ApiError> {
        let queue = checked("queue", queue)?;
        let namespace = checked("namespace", namespace)?;
        self.change_access(request, AccessChange::SetNamespace { queue, namespace }).await
    }
}
