//! Sends the leader's heartbeats. openraft's own timer is off, because it uses one number as the
//! interval of heartbeats and as the limit for an answer: with a round trip above 150 ms, a leader
//! was followed, but had no proof of it and took no writes.
//!
//! Here the interval stays short, and an answer may take as long as `Config::raft` allows. A member
//! gets its next heartbeat when it has answered the last one, or when that limit has passed.

use std::time::Duration;

use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, Raft};

use crate::machine::Answer;
use crate::types::Types;

/// Sends heartbeats while `raft` leads, until it stops.
pub async fn run<A: Answer, R: AsyncRuntime, S>(raft: Raft<Types<A, R>, S>, interval: Duration)
where
    S: openraft::storage::RaftStateMachine<Types<A, R>>,
{
    // On a follower, this does nothing.
    while raft.trigger().heartbeat().await.is_ok() {
        Types::<A, R>::sleep(interval).await;
    }
}
