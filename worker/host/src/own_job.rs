//! Lets a job for Slurm read and change itself without a token of its user, as `scontrol requeue` does. The
//! task sends a line to `$MUSTER_SOCKET`, and the worker asks the member of its session.

use muster_model::jobs::slurm::PROGRAMS;
use muster_proto::caller::is_transient;
use muster_proto::channel::{Bearer, MESSAGE_BYTES_MAX};
use muster_proto::worker::OwnJobRequest;
use muster_proto::worker::own_job_client::OwnJobClient;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::Channel;

/// How long a request is repeated while no member answers, and the pause in between.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

/// A request on the socket. The fields are those of `OwnJobRequest`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    pub token: u64,
    pub request_id: String,
    pub verb: String,
    pub index: Option<u32>,
    pub value: String,
}

/// The document, or why the request has failed.
pub type Answer = Result<String, String>;

/// Gives a job the programs of Slurm that `dir` does not have yet, as links to `muster`. The link `muster` is for
/// steps, which get the `PATH` of their caller also on a worker that has this program elsewhere.
///
/// # Errors
/// Errors of the file system.
pub fn link_programs(dir: &Path, muster: &Path) -> io::Result<()> {
    for name in PROGRAMS.into_iter().chain([crate::own_program::NAME]) {
        match std::os::unix::fs::symlink(muster, dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// The member that has the worker's session.
#[derive(Clone)]
pub struct Member {
    /// `None` while there is no session.
    connection: watch::Receiver<Option<Channel>>,
    bearer: Bearer,
}

impl Member {
    #[must_use]
    pub fn new(connection: watch::Receiver<Option<Channel>>, bearer: Bearer) -> Self {
        Self { connection, bearer }
    }

    /// Passes a request on.
    ///
    /// # Errors
    /// The member rejects it, or none answers.
    pub async fn ask(&self, Request { token, request_id, verb, index, value }: Request) -> Answer {
        let request = OwnJobRequest { token, request_id, verb, index, value };
        let asking = async {
            loop {
                let open = self.connection.borrow().clone();
                if let Some(channel) = open {
                    let mut member = OwnJobClient::with_interceptor(channel, self.bearer.clone())
                        .max_decoding_message_size(MESSAGE_BYTES_MAX);
                    match member.ask(request.clone()).await {
                        Ok(reply) => return Ok(reply.into_inner().json),
                        Err(status) if is_transient(&status) => {}
                        Err(status) => return Err(status.message().to_owned()),
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        let late = |_| Err("no member of the cluster answers; a change may still be made".to_owned());
        tokio::time::timeout(PATIENCE, asking).await.unwrap_or_else(late)
    }
}
