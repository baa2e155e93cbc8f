//! Requests to restart the process of this member. The owner of the process, the command line,
//! decides: it knows the installed program and its configuration.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// A request that waits for its answer.
#[derive(Debug)]
pub struct RestartRequest(oneshot::Sender<Result<(), String>>);

impl RestartRequest {
    /// Confirms that the process restarts now, or rejects the request with the reason.
    pub fn answer(self, answer: Result<(), String>) {
        // The caller may have given up.
        let _ = self.0.send(answer);
    }
}

/// The connection between the API and the owner of the process. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct Restarts(Arc<Mutex<Option<mpsc::Sender<RestartRequest>>>>);

impl Restarts {
    /// The requests, for the owner of the process. Without an owner, all are rejected.
    #[must_use]
    pub fn requests(&self) -> mpsc::Receiver<RestartRequest> {
        let (send, receive) = mpsc::channel(1);
        *self.0.lock() = Some(send);
        receive
    }

    /// Requests a restart.
    ///
    /// # Errors
    /// The reason why the process does not restart.
    pub async fn ask(&self) -> Result<(), String> {
        let owner = self.0.lock().clone();
        let Some(owner) = owner else {
            return Err("its process also runs other daemons, as that of `muster dev`".to_owned());
        };
        let stops = || "it stops at the moment".to_owned();
        let (answer, answered) = oneshot::channel();
        owner.send(RestartRequest(answer)).await.map_err(|_| stops())?;
        answered.await.unwrap_or_else(|_| Err(stops()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn restart_is_decided_by_the_owner_of_the_process() {
        let restarts = Restarts::default();
        assert!(restarts.ask().await.is_err_and(|reason| reason.contains("`muster dev`")));
        let mut requests = restarts.requests();
        for answer in [Err("invalid".to_owned()), Ok(())] {
            let (asked, ()) = tokio::join!(restarts.ask(), async {
                requests.recv().await.expect("a request").answer(answer.clone());
            });
            assert_eq!(asked, answer);
        }
        drop(requests);
        assert_eq!(restarts.ask().await, Err("it stops at the moment".to_owned()));
    }
}
