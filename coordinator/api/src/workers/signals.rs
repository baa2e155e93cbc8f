//! Returns the scaling signals on any member, which requests them from the leader. The core
//! computes them.
//!
//! Architecture invariant: returned signals were computed in the term in which a majority confirmed
//! the leader, at or after the call. Signals of a deposed leader are never returned. Without valid
//! signals the call fails, and autoscalers keep the current size.

use crate::service::Service;
use muster_documents::SignalsDoc;
use muster_node::error::{ApiError, NO_SIGNALS};
use muster_node::forward::{Forward, PATIENCE, PAUSE, replaced};
use muster_node::leader::signals::Signals;
use muster_proto::member::SignalsRequest;
use muster_raft::Role;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Code;

/// Maximum wait of one call. Proxies and load balancers between the caller and the member close
/// connections that are silent for longer.
pub const WAIT_MAX: Duration = Duration::from_secs(60);
/// If a wait fails after at least this time, there was a leader until then. The full timeout for
/// finding the next leader starts at the failure.
const WAS_THERE: Duration = Duration::from_secs(1);

impl Service {
    /// Returns the signals as soon as they differ from `after` (term, version), or the current ones
    /// after `wait` (at most [`WAIT_MAX`]). Returns at once if `after` is `None`. If the leader
    /// changes during the wait, the next leader is called. The field `at` is the time at which the
    /// signals were computed.
    ///
    /// # Errors
    /// There is no leader for 5 s, or pools are configured but the leader has not computed signals
    /// yet.
    pub async fn signals(
        &self,
        after: Option<(u64, u64)>,
        wait: Duration,
    ) -> Result<Arc<SignalsDoc>, ApiError> {
        let until = Instant::now() + wait.min(WAIT_MAX);
        let mut leadership = self.forward.leadership();
        let mut give_up = Instant::now() + PATIENCE;
        let mut last = String::from("no leader is known");
        loop {
            let known = leadership.borrow_and_update().clone();
            let asked_at = Instant::now();
            let answer = match &known.leader {
                Some((id, _)) if *id == self.forward.member() => {
                    own(&self.forward, &self.signals, after, until).await
                }
                Some((_, address)) => {
                    // If the leader hangs, its successor is called as soon as it is known.
                    tokio::select! {
                        answer = self.ask_signals(address, after, until) => answer,
                        () = replaced(&mut leadership, &known) => continue,
                    }
                }
                None => Err(ApiError::NoLeader(last.clone())),
            };
            match answer {
                Ok(signals) => return Ok(signals),
                Err(ApiError::NoLeader(why)) => last = why,
                Err(error) => return Err(error),
            }
            let now = Instant::now();
            if asked_at < until && now - asked_at >= WAS_THERE {
                give_up = now + PATIENCE;
            }
            let _ = timeout(PAUSE, leadership.changed()).await;
            if Instant::now() >= give_up {
                return Err(ApiError::NoLeader(last));
            }
        }
    }

    async fn ask_signals(
        &self,
        address: &str,
        after: Option<(u64, u64)>,
        until: Instant,
    ) -> Result<Arc<SignalsDoc>, ApiError> {
        let mut peer =
            self.forward.peers().at(address).map_err(|error| ApiError::NoLeader(error.to_string()))?;
        let left = until.saturating_duration_since(Instant::now());
        let request = SignalsRequest {
            term: after.map(|(term, _)| term),
            version: after.map(|(_, version)| version),
            wait_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
        };
        let silent = || ApiError::NoLeader(format!("{address} does not answer"));
        let status = match timeout_at(until.max(Instant::now()) + PATIENCE, peer.signals(request))
            .await
            .map_err(|_| silent())?
        {
            Ok(reply) => {
                let json = reply.into_inner().json;
                let doc = serde_json::from_str(&json)
                    .map_err(|error| ApiError::Stopped(format!("invalid reply from {address}: {error}")))?;
                return Ok(Arc::new(doc));
            }
            Err(status) => status,
        };
        let code = status.metadata().get("muster-code").and_then(|code| code.to_str().ok());
        match (code, status.code()) {
            (Some(NO_SIGNALS), _) => Err(ApiError::NoSignals),
            // Another leader would return the same error: the call is invalid.
            (_, Code::InvalidArgument | Code::Unauthenticated) => Err(ApiError::Peer(Box::new(status))),
            _ => Err(ApiError::NoLeader(format!("{address}: {}", status.message()))),
        }
    }
}

/// Returns the signals of this member, if it leads. Waits until they differ from `after`, or until
/// `until`.
///
/// # Errors
/// [`ApiError::NoLeader`] if this member does not lead or stops leading, and
/// [`ApiError::NoSignals`].
pub(crate) async fn own(
    forward: &Forward,
    signals: &Signals,
    after: Option<(u64, u64)>,
    until: Instant,
) -> Result<Arc<SignalsDoc>, ApiError> {
    let deposed = || ApiError::NoLeader("the called member does not lead".to_owned());
    let mut watch = signals.watch();
    // 1. Wait for signals of the current term. Signals of an earlier term do not count as a change.
    let mut status = forward.node().status();
    let term = {
        let status = status.borrow();
        if status.role != Role::Leader {
            return Err(deposed());
        }
        status.term
    };
    if let Some(after) = after {
        tokio::select! {
            _ = watch.wait_for(|doc| doc.term == term && (term, doc.version) != after) => {}
            _ = status.wait_for(|now| now.role != Role::Leader || now.term != term) => return Err(deposed()),
            () = sleep(until.saturating_duration_since(Instant::now())) => {}
        }
    }
    // 2. Confirm the leadership with a majority, because a partitioned leader may be outdated.
    match timeout(PATIENCE, forward.node().confirm_term()).await {
        Ok(Ok(confirmed)) if confirmed == term => {}
        Ok(Ok(_)) => return Err(deposed()),
        Ok(Err(error)) => return Err(ApiError::NoLeader(error.to_string())),
        Err(_) => return Err(ApiError::NoLeader("no majority answered".to_owned())),
    }
    // 3. Return the signals only if there are any in this term.
    let doc = watch.borrow().clone();
    of_term(doc, term, forward.read(|state| !state.fleet().pools.is_empty()))
}

/// Returns the signals if they belong to this term. Without pools there is nothing to compute, and
/// the result is empty.
fn of_term(signals: Arc<SignalsDoc>, term: u64, has_pools: bool) -> Result<Arc<SignalsDoc>, ApiError> {
    match (signals.term == term, has_pools) {
        (true, _) => Ok(signals),
        (false, true) => Err(ApiError::NoSignals),
        (false, false) => Ok(Arc::new(SignalsDoc { term, ..SignalsDoc::default() })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Status;

    #[test]
    fn signals_of_another_term_are_not_returned() {
        let of = |term| {
            let at = Some("2026-11-27T00:00:00.000Z".to_owned());
            Arc::new(SignalsDoc { term, version: 7, at, ..SignalsDoc::default() })
        };
        assert_eq!(of_term(of(3), 3, true).expect("its own"), of(3));
        for other in [2, 4] {
            let empty = SignalsDoc { term: 3, ..SignalsDoc::default() };
            assert_eq!(*of_term(of(other), 3, false).expect("no pools"), empty);
            let error = Status::from(of_term(of(other), 3, true).expect_err("no data"));
            assert_eq!(error.code(), Code::Unavailable);
            // This code shows the member that forwarded the call that the leader itself has
            // replied.
            assert_eq!(error.metadata().get("muster-code").expect("code"), NO_SIGNALS);
        }
    }
}
