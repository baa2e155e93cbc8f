//! Proposes the registrations of workers. When a cluster or its members start, thousands of workers
//! register at once. Waiting registrations share one proposal. Registrations whose callers have
//! given up are dropped, so that they do not delay the others.

use crate::error::ApiError;
use crate::forward::Forward;
use muster_model::command::Command;
use muster_model::reply::Reply;
use muster_proto::supervise;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// Maximum number of registrations in one proposal. At about 1 KiB each, they stay far below the
/// size limit of an entry.
const BATCH: usize = 512;
/// Maximum number of workers between their turn and their first renewal. It leaves room in each proposal for
/// the workers that need no turn.
const TURNS: usize = 384;

type Waiting = (Command, oneshot::Sender<Reply>);

/// The queue for registrations. Cloning it is cheap.
#[derive(Clone)]
pub struct Registrar {
    queue: mpsc::UnboundedSender<Waiting>,
    turns: Arc<Semaphore>,
}

impl Registrar {
    /// Starts the task that proposes registrations. It ends with the last clone.
    #[must_use]
    pub fn start(forward: Forward) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        supervise::spawn_vital("registration", serve(forward, waiting));
        Self { queue, turns: Arc::new(Semaphore::new(TURNS)) }
    }

    /// Waits for the turn of a worker that has no lease to lose. It lasts until the first renewal, so workers
    /// are admitted as fast as the log and the leader serve them.
    pub async fn turn(&self) -> OwnedSemaphorePermit {
        self.turns.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Proposes a registration on the leader. A rejection is an error.
    ///
    /// # Errors
    /// There is no leader within 5 s, or the state rejects the registration.
    pub async fn register(&self, command: Command) -> Result<Reply, ApiError> {
        let (answer, answered) = oneshot::channel();
        let _ = self.queue.send((command, answer));
        match answered.await {
            Ok(Reply::Rejected(rejection)) => Err(rejection.into()),
            Ok(reply) => Ok(reply),
            Err(_) => Err(ApiError::NoLeader("the registration was not committed".to_owned())),
        }
    }
}

async fn serve(forward: Forward, mut waiting: mpsc::UnboundedReceiver<Waiting>) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, BATCH).await > 0 {
        batch.retain(|(_, answer)| !answer.is_closed());
        let (commands, answers): (Vec<Command>, Vec<_>) = batch.drain(..).unzip();
        if commands.is_empty() {
            continue;
        }
        match forward.propose(commands).await {
            Ok(replies) => {
                for (answer, reply) in answers.into_iter().zip(replies) {
                    let _ = answer.send(reply);
                }
            }
            // The dropped senders notify the waiting callers.
            Err(error) => {
                tracing::debug!(%error, "worker registrations were not committed; the workers register again")
            }
        }
    }
}
