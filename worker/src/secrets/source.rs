//! Asks a member for the values of secrets, over the connection of the worker's session.

use super::Values;
use muster_model::access::secret::SecretValue;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::values::backoff::Backoff;
use muster_proto::caller::is_transient;
use muster_proto::channel::{Bearer, MESSAGE_BYTES_MAX};
use muster_proto::worker::SecretsRequest;
use muster_proto::worker::worker_api_client::WorkerApiClient;
use std::fmt;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::Channel;

/// First and maximum delay before a member is asked again. The delay doubles.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_LAST: Duration = Duration::from_secs(5);
const STOPPING: &str = "the worker is stopping";

/// The member that has the worker's session.
#[derive(Clone)]
pub struct Source {
    /// `None` while there is no session.
    connection: watch::Receiver<Option<Channel>>,
    bearer: Bearer,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").finish_non_exhaustive()
    }
}

impl Source {
    /// `bearer`: with the token of the worker.
    #[must_use]
    pub fn new(connection: watch::Receiver<Option<Channel>>, bearer: impl Into<Bearer>) -> Self {
        Self { connection, bearer: bearer.into() }
    }

    /// The secrets of the attempt with this fencing token. Waits for a member that answers: without one,
    /// the lease of the attempt ends, and the cluster starts it elsewhere.
    ///
    /// # Errors
    /// Why the attempt gets no secrets.
    pub async fn of_attempt(&self, token: u64) -> Result<Values, Unstarted> {
        let mut connection = self.connection.clone();
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LAST);
        loop {
            let open = connection.wait_for(Option::is_some).await.map(|open| open.clone());
            let Ok(Some(channel)) = open else { return Err(CauseKind::Launch.because(STOPPING)) };
            let mut member = WorkerApiClient::with_interceptor(channel, self.bearer.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX);
            let reply = tokio::select! {
                reply = member.secrets(SecretsRequest { token }) => reply,
                changed = connection.changed() => match changed {
                    // The session is lost, so this member may never answer.
                    Ok(()) => continue,
                    Err(_) => return Err(CauseKind::Launch.because(STOPPING)),
                },
            };
            let status = match reply {
                Ok(reply) => {
                    let secrets = reply.into_inner().secrets.into_iter();
                    return Ok(secrets.map(|one| (one.name, SecretValue::new(one.value.into()))).collect());
                }
                Err(status) if is_transient(&status) => status,
                Err(status) => return Err(CauseKind::Launch.because(status.message())),
            };
            if backoff.pause() == PAUSE_FIRST {
                tracing::warn!(
                    token,
                    reason = status.message(),
                    "cannot get the secrets of a task; retrying"
                );
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_proto::channel::dial;
    use muster_proto::worker::worker_api_server::{WorkerApi, WorkerApiServer};
    use muster_proto::worker::{
        CopiesReply, CopiesRequest, JoinReply, JoinRequest, MemberMessage, RenewReply, RenewRequest,
        SecretsReply, WorkerMessage,
    };
    use std::sync::atomic::{AtomicBool, Ordering};
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;
    use tonic::{Request, Response, Status, Streaming};

    /// A member that has no leader at the first call.
    #[derive(Default)]
    struct Member {
        has_leader: AtomicBool,
    }

    impl WorkerApi for Member {
        async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
            Err(Status::unimplemented("join"))
        }

        type SessionStream = futures::stream::Empty<Result<MemberMessage, Status>>;

        async fn session(
            &self,
            _: Request<Streaming<WorkerMessage>>,
        ) -> Result<Response<Self::SessionStream>, Status> {
            Err(Status::unimplemented("session"))
        }

        async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
            Err(Status::unimplemented("renew"))
        }

        async fn copies(&self, _: Request<CopiesRequest>) -> Result<Response<CopiesReply>, Status> {
            Err(Status::unimplemented("copies"))
        }

        async fn secrets(&self, call: Request<SecretsRequest>) -> Result<Response<SecretsReply>, Status> {
            if !self.has_leader.swap(true, Ordering::Relaxed) {
                return Err(Status::unavailable("no leader is known"));
            }
            if call.into_inner().token != 7 {
                return Err(Status::failed_precondition("the attempt has ended"));
            }
            let one = muster_proto::worker::SecretValue {
                name: "HF_TOKEN".to_owned(),
                value: b"canary".to_vec().into(),
            };
            Ok(Response::new(SecretsReply { secrets: vec![one] }))
        }
    }

    #[tokio::test]
    async fn secrets_are_asked_for_until_a_member_with_a_leader_answers() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = Server::builder().add_service(WorkerApiServer::new(Member::default()));
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        let (session, connection) = watch::channel(None);
        let source = Source::new(connection, "token");
        let asked = source.clone();
        let asked = tokio::spawn(async move { asked.of_attempt(7).await });
        session.send_replace(Some(dial(&address, None).await.unwrap()));
        let value = SecretValue::new(b"canary".to_vec());
        assert_eq!(asked.await.unwrap(), Ok(vec![("HF_TOKEN".to_owned(), value)]));
        assert_eq!(source.of_attempt(8).await, Err(CauseKind::Launch.because("the attempt has ended")));
        drop(session);
        assert_eq!(source.of_attempt(7).await, Err(CauseKind::Launch.because(STOPPING)));
    }
}
