//! Proposals, and linearizable reads.

use std::time::Duration;

use openraft::errors::{ClientWriteError, Fatal, ForwardReason, RaftError};
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResponse;

use super::error::{ProposeError, ReadError, leader};
use super::{C, Node};
use crate::machine::Machine;
use crate::types::Blob;

/// Maximum size of an entry in bytes. Larger data is put into the object store first.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;

type WriteResult<M> = Result<ClientWriteResponse<C<M>>, RaftError<C<M>, ClientWriteError<C<M>>>>;

/// Interval between attempts while the leader has no confirmed majority.
const LEASE_RETRY: Duration = Duration::from_millis(5);

impl<M: Machine> Node<M> {
    /// Proposes one entry and waits until a majority has it on disk and this member has applied it.
    /// Many proposals may be in flight; they share writes and syncs.
    ///
    /// # Errors
    /// Those of [`ProposeError`].
    pub async fn propose(&self, batch: &M::Batch) -> Result<M::Replies, ProposeError> {
        self.propose_in(None, batch).await
    }

    /// Like [`Node::propose`], but only while this member leads `term`: a leader's decision from
    /// one term may be wrong in a later term of the same leader. Raft compares the terms when it
    /// appends, so the check and the write are atomic.
    ///
    /// # Errors
    /// Those of [`ProposeError`]. [`ProposeError::NotLeader`] also if this member leads again in
    /// another term.
    pub async fn propose_in(&self, term: Option<u64>, batch: &M::Batch) -> Result<M::Replies, ProposeError> {
        let bytes = bytes::Bytes::from(muster_format::encode(batch));
        if bytes.len() > ENTRY_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: bytes.len(), limit: ENTRY_BYTES_MAX });
        }
        // A leader accepts no entries if its majority has not responded within an election timeout,
        // or has not responded yet. Within a heartbeat, the majority responds or the leadership
        // ends. Nothing was proposed, so a retry is safe.
        let deadline = tokio::time::Instant::now() + self.0.config.election.1;
        let written = loop {
            match self.write(term, Blob(bytes.clone())).await {
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
                    if to.reason == ForwardReason::LeaseExpired && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(LEASE_RETRY).await;
                }
                written => break written,
            }
        };
        match written {
            Ok(done) => done
                .data
                .ok_or_else(|| ProposeError::Fatal { reason: "an entry was applied without a reply".into() }),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Err(ProposeError::NotLeader { leader: leader(to) })
            }
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(to))) => {
                Err(ProposeError::Unknown { leader: leader(to) })
            }
            Err(error) => Err(ProposeError::Fatal { reason: error.to_string() }),
        }
    }

    async fn write(&self, term: Option<u64>, blob: Blob) -> WriteResult<M> {
        if self.0.stopping.is_cancelled() {
            return Err(RaftError::Fatal(Fatal::Stopped));
        }
        let Some(term) = term else { return self.0.raft.client_write(blob).await };
        let (responder, answer) = OneshotResponder::new_pair();
        self.0.raft.write(blob).with_leader(term).responder(responder).await.map_err(RaftError::Fatal)?;
        // Raft drops the responder only when it stops.
        answer.await.map_err(|_| RaftError::Fatal(Fatal::Stopped))?.map_err(RaftError::APIError)
    }

    /// For a while, followers learn of each commit at once, and not with the next entries.
    pub fn announce_commits(&self) {
        self.0.caller.urgency.raise();
    }

    /// Confirms with a majority that this member leads now. Returns the index up to which a read
    /// that starts now must see the log.
    ///
    /// # Errors
    /// [`ReadError::NotLeader`], [`ReadError::NoQuorum`], [`ReadError::Fatal`].
    pub async fn confirm_leadership(&self) -> Result<u64, ReadError> {
        self.0.confirmer.confirm().await.map(|(index, _)| index)
    }

    /// Confirms with a majority that this member leads now. Returns its term.
    ///
    /// # Errors
    /// Those of [`Node::confirm_leadership`].
    pub async fn confirm_term(&self) -> Result<u64, ReadError> {
        self.0.confirmer.confirm().await.map(|(_, term)| term)
    }

    /// Waits until a read of the local state sees everything that was acknowledged before the call.
    /// Works on the leader and on followers. Returns the index.
    ///
    /// # Errors
    /// Those of [`ReadError`].
    pub async fn linearizable_read_index(&self) -> Result<u64, ReadError> {
        let index = self.leader_read_index().await?;
        self.wait_applied(index).await?;
        match self.verdict() {
            verdict if verdict.is_in_doubt() => Err(ReadError::InDoubt(verdict)),
            _ => Ok(index),
        }
    }

    /// The index of [`Node::confirm_leadership`] on the leader. It proves that this member reaches a leader
    /// with a majority.
    ///
    /// # Errors
    /// Those of [`ReadError`].
    pub async fn leader_read_index(&self) -> Result<u64, ReadError> {
        let leader = self.0.status.borrow().leader.clone();
        match leader {
            None => Err(ReadError::NoLeader),
            Some((id, _)) if id == self.0.config.member => self.confirm_leadership().await,
            Some((_, address)) => Box::pin(self.0.caller.read_index(&address))
                .await
                .map_err(|status| ReadError::LeaderUnreachable { reason: status.message().to_owned() }),
        }
    }

    /// Waits until this member has applied the entry at `index`.
    ///
    /// # Errors
    /// [`ReadError::Fatal`] if the member stops.
    pub async fn wait_applied(&self, index: u64) -> Result<(), ReadError> {
        let mut applied = self.0.applied.clone();
        let wait = applied.wait_for(|applied| *applied >= index).await;
        wait.map(|_| ()).map_err(|_| ReadError::Fatal { reason: "the state machine has stopped".into() })
    }
}
