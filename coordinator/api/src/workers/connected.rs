//! Whether a worker is connected to any member. The state shows this only after its lease has expired.

use crate::service::Service;
use muster_model::ids::WorkerId;
use muster_proto::member::WorkerLogRequest;
use std::time::Duration;

/// Timeout for the answer of one member.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

impl Service {
    /// Whether the worker is connected to this or another reachable member.
    pub(crate) async fn is_connected(&self, worker: WorkerId) -> bool {
        if self.sessions.holds(worker) {
            return true;
        }
        let status = self.forward.node().status().borrow().clone();
        let others: Vec<String> = status
            .members
            .iter()
            .filter(|member| member.id != status.member)
            .map(|member| member.address.clone())
            .collect();
        let answers = others.iter().map(|address| self.is_connected_to(address, worker));
        futures::future::join_all(answers).await.contains(&true)
    }

    /// Asks the member for a log of the worker, which members of all versions reject if the worker is not
    /// connected to them. No attempt has the token 0, so nothing is read.
    async fn is_connected_to(&self, address: &str, worker: WorkerId) -> bool {
        let Ok(mut member) = self.forward.peers().at(address) else { return false };
        let request = WorkerLogRequest { worker: worker.0, ..WorkerLogRequest::default() };
        matches!(tokio::time::timeout(ANSWER_WITHIN, member.worker_log(request)).await, Ok(Ok(_)))
    }
}
