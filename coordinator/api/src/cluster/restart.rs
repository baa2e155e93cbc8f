//! Restarts of members, one at a time, for `muster cluster restart`. The member that gets the call
//! forwards it to the one that restarts.

use crate::service::Service;
use muster_node::error::ApiError;
use muster_node::membership::standing::started_ms;
use muster_node::restart::Restarts;
use muster_proto::member::RestartOrder;
use muster_raft::MembershipError;
use std::time::Duration;
use tonic::Code;

/// Time limit for the answer. The member checks the installed program first, which may be on a slow
/// disk.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

impl Service {
    /// Restarts a member with the program that is installed on its machine now. Does nothing if it
    /// has restarted since `started_ms`, so that the call can be repeated.
    ///
    /// # Errors
    /// The member does not exist, does not answer, or would not start again.
    pub async fn restart_member(
        &self,
        member: u64,
        started_ms: Option<u64>,
        user: String,
    ) -> Result<(), ApiError> {
        muster_security::access::call::changes(format!("member {member}"));
        let members = self.forward.node().status().borrow().members.clone();
        let Some(known) = members.into_iter().find(|known| known.id == member) else {
            return Err(MembershipError::NotAMember { member }.into());
        };
        let order = RestartOrder { member, started_ms, user };
        if member == self.forward.member() {
            return execute(&self.restarts, self.forward.member(), order).await;
        }
        let failed = |reason: String| ApiError::NotRestarted { member, reason };
        let mut peer = self.forward.peers().at(&known.address).map_err(|error| failed(error.to_string()))?;
        match tokio::time::timeout(ANSWER_WITHIN, peer.restart(order)).await {
            Ok(Ok(_)) => Ok(()),
            // An answer of the member itself.
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                Err(ApiError::Peer(Box::new(status)))
            }
            Ok(Err(status)) => Err(failed(status.message().to_owned())),
            Err(_) => Err(failed(format!("it has not answered for {} s", ANSWER_WITHIN.as_secs()))),
        }
    }
}

/// Restarts the process of this member, whose ID is `own`.
///
/// # Errors
/// The order is for another member, or the process would not start again.
pub async fn execute(restarts: &Restarts, own: u64, order: RestartOrder) -> Result<(), ApiError> {
    let RestartOrder { member, started_ms: since, user } = order;
    if member != own {
        let reason = format!("member {own} answers at its address");
        return Err(ApiError::NotRestarted { member, reason });
    }
    if since.is_some_and(|since| since != started_ms()) {
        return Ok(());
    }
    restarts.ask().await.map_err(|reason| ApiError::NotRestarted { member, reason })?;
    tracing::info!(member, user, "an operator restarts this member");
    Ok(())
}
