//! The reservations of waiting tasks, which only the leader has. Every member asks for them before it says
//! why a task waits or when it starts.

use crate::service::Service;
use muster_model::jobs::job::IndexState;
use muster_node::stale;
use muster_proto::convert::unpack;
use muster_proto::member::TaskReservationsRequest;
use muster_scheduler::KeptReservation;
use muster_state::{Job, Phase, State};
use std::time::Duration;

/// Timeout for the answer of the leader.
const WITHIN: Duration = Duration::from_secs(1);

/// Whether the job has a task that could start.
pub(crate) fn is_ready(job: &Job) -> bool {
    let mut tasks = job.tasks().iter();
    job.open > 0 && tasks.any(|run| run.phase == Phase::Open && run.indices.count(IndexState::Pending) > 0)
}

impl Service {
    /// The reservations in the last plan of the leader. Empty if the leader does not answer: the current order
    /// of the queues then decides, as it does for a new leader.
    pub(crate) async fn kept_reservations(&self) -> Vec<KeptReservation> {
        let may_exist = |state: &State| state.jobs().rev().any(is_ready);
        if stale::current().is_some() || !self.forward.read(may_exist) {
            return Vec::new();
        }
        tokio::time::timeout(WITHIN, self.ask_for_reservations()).await.ok().flatten().unwrap_or_default()
    }

    async fn ask_for_reservations(&self) -> Option<Vec<KeptReservation>> {
        let leader = self.forward.leadership().borrow().leader.clone();
        let (id, address) = leader?;
        if id == self.forward.member() {
            return Some(self.leader.task_reservations().await);
        }
        let mut peer = self.forward.peers().at(&address).ok()?;
        let reply = peer.task_reservations(TaskReservationsRequest::default()).await.ok()?;
        unpack(&reply.into_inner().reservations).ok()
    }
}
