//! Opens tunnels into running attempts. The member that has the session of a worker asks it for a tunnel, and
//! the worker calls back on a new connection. Other members relay. Out of scope: who may open one.

use super::registry::Sessions;
use crate::forward::Forward;
use bytes::Bytes;
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{Stream, StreamExt};
use muster_model::ids::{Token, WorkerId};
use muster_proto::channel::dial_lazy;
use muster_proto::tunnel::NOT_READY;
use muster_proto::worker::tunnels_client::TunnelsClient;
use muster_proto::worker::{TunnelHead, TunnelPiece, TunnelRequest, member_message};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::future::ready;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status, Streaming};

/// Time in which a worker has to call back. It waits for its shim for less.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The same for another member, which waits for the worker.
const RELAY_WITHIN: Duration = Duration::from_secs(12);

/// The bytes of one direction.
pub type Data = BoxStream<'static, Result<Bytes, Status>>;

/// The end of a tunnel that leads to the attempt.
pub struct Tunnel {
    from_attempt: Data,
    to_attempt: oneshot::Sender<Data>,
}

impl Tunnel {
    /// Sends `input` to the attempt, and returns its output. The input ends when the output is dropped.
    pub fn join(self, input: Data) -> Data {
        let dropped = CancellationToken::new();
        let guard = dropped.clone().drop_guard();
        let _ = self.to_attempt.send(input.take_until(dropped.cancelled_owned()).boxed());
        let output = self.from_attempt.map(move |item| {
            let _held = &guard;
            item
        });
        output.boxed()
    }
}

/// The messages for the attempt: those of the input that arrives through the sender, until it fails.
fn later() -> (oneshot::Sender<Data>, impl Stream<Item = TunnelPiece> + Send + 'static) {
    let (sender, receiver) = oneshot::channel::<Data>();
    let input = stream::once(receiver).filter_map(|input| ready(input.ok())).flatten();
    let data = input.take_while(|item| ready(item.is_ok())).filter_map(|item| ready(item.ok()));
    (sender, data.map(piece))
}

/// The message with these bytes.
#[must_use]
pub fn piece(data: Bytes) -> TunnelPiece {
    TunnelPiece { head: None, data }
}

/// The bytes of a call.
pub fn data_of(pieces: Streaming<TunnelPiece>) -> Data {
    pieces.map(|piece| piece.map(|piece| piece.data)).boxed()
}

/// The error of a tunnel that cannot be opened. An empty hint is left out.
#[must_use]
pub fn refusal(code: &'static str, message: String, hint: &str) -> Status {
    let kind = if code == "FORBIDDEN" { Code::PermissionDenied } else { Code::FailedPrecondition };
    let mut status = Status::new(kind, message);
    status.metadata_mut().insert("muster-code", MetadataValue::from_static(code));
    if let Some(hint) = hint.parse().ok().filter(|_| !hint.is_empty()) {
        status.metadata_mut().insert("muster-hint", hint);
    }
    status
}

/// A tunnel that a worker was asked for.
struct Request {
    worker: WorkerId,
    answer: oneshot::Sender<Result<Tunnel, Status>>,
}

/// The requests that workers have not answered yet.
#[derive(Default)]
pub struct Asked(Mutex<HashMap<u64, Request>>);

impl Asked {
    /// The session of the worker has ended. After a move, it calls back at another member.
    pub(super) fn forget(&self, worker: WorkerId) {
        self.0.lock().retain(|_, request| request.worker != worker);
    }

    /// Takes the call with which `worker` answers. Returns the messages for it. `None` if it was not asked.
    pub fn answer(
        &self,
        worker: WorkerId,
        head: &TunnelHead,
        pieces: Streaming<TunnelPiece>,
    ) -> Option<BoxStream<'static, TunnelPiece>> {
        let mut asked = self.0.lock();
        asked.get(&head.id).filter(|request| request.worker == worker)?;
        let request = asked.remove(&head.id)?;
        let (to_attempt, messages) = later();
        let code = if head.is_early { NOT_READY } else { "CANNOT_ENTER" };
        let _ = request.answer.send(if head.refusal.is_empty() {
            Ok(Tunnel { from_attempt: data_of(pieces), to_attempt })
        } else {
            Err(refusal(code, head.refusal.clone(), &head.hint))
        });
        Some(messages.boxed())
    }
}

/// Opens a tunnel through the session of the worker. `None` if this member does not have it, or loses it.
pub async fn open_here(
    sessions: &Sessions,
    worker: WorkerId,
    token: Token,
    kept: Option<String>,
) -> Option<Result<Tunnel, Status>> {
    let id = rand::random();
    let (answer, answered) = oneshot::channel();
    {
        let mut asked = sessions.tunnels().0.lock();
        asked.retain(|_, request| !request.answer.is_closed());
        asked.insert(id, Request { worker, answer });
    }
    if !sessions.tell(worker, member_message::Kind::Tunnel(TunnelRequest { id, token: token.0, kept })) {
        return None;
    }
    let silent = || {
        let message = "the worker of the task has not answered in 10 s".to_owned();
        Err(refusal(NOT_READY, message, "`muster workers` shows its state and version"))
    };
    timeout(ANSWER_WITHIN, answered).await.map_or_else(|_| Some(silent()), Result::ok)
}

/// Opens a tunnel into the attempt with this token on `worker`, through the member that has its session.
/// With `kept`, it leads to that directory of an ended attempt.
///
/// # Errors
/// No member has the session, or the worker refuses.
pub async fn open(
    forward: &Forward,
    sessions: &Sessions,
    worker: WorkerId,
    token: Token,
    kept: Option<String>,
) -> Result<Tunnel, Status> {
    if let Some(opened) = open_here(sessions, worker, token, kept.clone()).await {
        return opened;
    }
    let status = forward.node().status().borrow().clone();
    let head = TunnelHead { worker: worker.0, token: token.0, kept, ..TunnelHead::default() };
    // All at once, because a member that is down takes seconds to fail.
    let mut asked = FuturesUnordered::new();
    for member in &status.members {
        if member.id != status.member {
            asked.push(timeout(RELAY_WITHIN, relay(forward, member.address.clone(), head.clone())));
        }
    }
    while let Some(answer) = asked.next().await {
        if let Ok(Some(opened)) = answer {
            return opened;
        }
    }
    let message = "the worker of the task is not connected to a member".to_owned();
    Err(refusal(NOT_READY, message, "try again; `muster workers` shows its state"))
}

/// Asks another member. `None` if it does not answer, or does not have the session.
async fn relay(forward: &Forward, address: String, head: TunnelHead) -> Option<Result<Tunnel, Status>> {
    let (bearer, tls) = forward.peers().credentials();
    // A tunnel whose reader pauses would stop others on a shared connection.
    let mut member = TunnelsClient::with_interceptor(dial_lazy(&address, tls.as_ref()).ok()?, bearer);
    let (to_attempt, data) = later();
    let first = TunnelPiece { head: Some(head), data: Bytes::new() };
    let messages: BoxStream<'static, TunnelPiece> = stream::once(ready(first)).chain(data).boxed();
    match member.relay(Messages(messages)).await {
        Ok(answer) => Some(Ok(Tunnel { from_attempt: data_of(answer.into_inner()), to_attempt })),
        Err(status) if status.code() == Code::FailedPrecondition => Some(Err(status)),
        Err(_) => None,
    }
}

/// The messages of a call. The compiler cannot prove that a future is `Send` if it passes a boxed stream
/// directly.
struct Messages(BoxStream<'static, TunnelPiece>);

impl Stream for Messages {
    type Item = TunnelPiece;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<TunnelPiece>> {
        self.0.poll_next_unpin(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tunnel_is_left_to_other_members_when_the_session_moves() {
        let sessions = Sessions::default();
        let (send, mut sent) = tokio::sync::mpsc::unbounded_channel();
        let seat = sessions.sit(WorkerId(1), send);
        let moves = async move {
            assert!(sent.recv().await.is_some());
            drop(seat);
        };
        let (opened, ()) = tokio::join!(open_here(&sessions, WorkerId(1), Token(1), None), moves);
        assert!(opened.is_none());
    }
}
