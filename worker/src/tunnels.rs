//! The agent's part of a tunnel: asks the shim for a guest, and passes its bytes to a member, over a new
//! connection. The agent reads them only for kept files. `muster_isolation::guest` has the whole path.

use crate::shim::client::{Dirs, ShimClient};
use crate::shim::protocol::{Admission, FRAME_MAX, Request, write_frame};
use bytes::Bytes;
use futures::TryStreamExt;
use muster_isolation::guest::protocol::{Enter, Entered};
use muster_isolation::guest::{Link, kept, socket};
use muster_model::ids::Token;
use muster_proto::caller::{is_transient, retry_after};
use muster_proto::channel::{Bearer, Tls, dial};
use muster_proto::tunnel::{NOT_READY, outgoing, pump};
use muster_proto::worker::tunnels_client::TunnelsClient;
use muster_proto::worker::{TunnelHead, TunnelPiece, TunnelRequest};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc::Sender;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// Maximum number of open tunnels into one attempt.
const TUNNELS_MAX: usize = 256;
/// Time in which the shim has to answer.
const SHIM_WITHIN: Duration = Duration::from_secs(5);

/// The tunnels of a worker.
pub struct Tunnels {
    shim: ShimClient,
    dirs: Arc<Dirs>,
    bearer: Bearer,
    /// The member of the last session.
    member: Mutex<Option<(String, Option<Tls>)>>,
    /// A shim keeps only the newest connection that has not sent its request.
    turn: tokio::sync::Mutex<()>,
    /// For each attempt, a value of which each of its tunnels has a clone.
    open: Mutex<HashMap<u64, Weak<()>>>,
    /// See [`Tunnels::take_entered`].
    entered: Mutex<BTreeSet<Token>>,
}

/// The answer if there is no guest.
fn refusal(reason: impl ToString, hint: &str) -> TunnelHead {
    TunnelHead { refusal: reason.to_string(), hint: hint.to_owned(), ..TunnelHead::default() }
}

fn early() -> TunnelHead {
    let refusal = refusal(
        "the task is still starting, or has just ended",
        "`muster ps` shows whether it still builds packages or fetches inputs",
    );
    TunnelHead { is_early: true, ..refusal }
}

fn first(head: TunnelHead) -> TunnelPiece {
    TunnelPiece { head: Some(head), data: Bytes::new() }
}

fn piece(data: Bytes) -> TunnelPiece {
    TunnelPiece { head: None, data }
}

impl Tunnels {
    /// `bearer`: with the token of the worker.
    pub fn new(shim: ShimClient, dirs: Arc<Dirs>, bearer: Bearer) -> Arc<Self> {
        let (member, open, entered) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self { shim, dirs, bearer, member, turn: tokio::sync::Mutex::default(), open, entered })
    }

    /// The attempts that got input through a tunnel since the last call.
    pub fn take_entered(&self) -> Vec<Token> {
        std::mem::take(&mut *self.entered.lock()).into_iter().collect()
    }

    /// Notes the member that has the session.
    pub fn connected(&self, member: String, tls: Option<Tls>) {
        *self.member.lock() = Some((member, tls));
    }

    /// Serves the request of a member in the background.
    pub fn requested(self: &Arc<Self>, request: TunnelRequest) {
        let (this, token) = (self.clone(), request.token);
        muster_proto::tasks::spawn(async move {
            if let Err(status) = this.answer(request).await {
                tracing::debug!(token, reason = status.message(), "a tunnel has ended");
            }
        });
    }

    /// Serves the request of a task for a guest in another rank, in the background.
    pub fn asked_by_task(self: &Arc<Self>, request: Enter, mut task: UnixStream) {
        let this = self.clone();
        muster_proto::tasks::spawn(async move {
            let pid = task.peer_cred().ok().and_then(|peer| peer.pid());
            let opened = this.open_for(request, pid).await;
            let answer = opened.as_ref().err().cloned().unwrap_or(Entered::Open);
            let line = serde_json::to_string(&answer).unwrap_or_default() + "\n";
            if let (Ok(()), Ok((incoming, sender))) = (task.write_all(line.as_bytes()).await, opened) {
                let _ = pump(task, incoming.map_ok(|piece| piece.data), sender).await;
            }
        });
    }

    /// `pid`: the process that asks. Fencing tokens are no secret, so it has to be one of the attempt.
    async fn open_for(
        &self,
        Enter { token, enter }: Enter,
        pid: Option<i32>,
    ) -> Result<(Streaming<TunnelPiece>, Sender<Bytes>), Entered> {
        match self.ask(token, &Request::Members { token }).await {
            Ok((Admission::Members(members), _)) if pid.is_some_and(|pid| members.contains(&pid)) => {}
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                return Err(Entered::Later(of_shim(&error).refusal));
            }
            Err(error) if !of_shim(&error).is_early => return Err(Entered::Refused(of_shim(&error).refusal)),
            _ => return Err(Entered::Refused("this process is not part of that attempt".to_owned())),
        }
        let (sender, messages) =
            outgoing(first(TunnelHead { token, rank: enter, ..TunnelHead::default() }), piece);
        let mut member = self.member().await.map_err(|status| of_member(&status))?;
        let incoming = member.open(messages).await.map_err(|status| of_member(&status))?;
        Ok((incoming.into_inner(), sender))
    }

    async fn member(&self) -> Result<TunnelsClient<InterceptedService<Channel, Bearer>>, Status> {
        let member = self.member.lock().clone();
        let (address, tls) = member.ok_or_else(|| Status::unavailable("the worker has no session"))?;
        let channel =
            dial(&address, tls.as_ref()).await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(TunnelsClient::with_interceptor(channel, self.bearer.clone()))
    }

    async fn answer(&self, TunnelRequest { id, token, kept }: TunnelRequest) -> Result<(), Status> {
        let (member, entered) = tokio::join!(self.member(), self.enter(token, kept.as_deref()));
        let head = entered.as_ref().err().cloned().unwrap_or_default();
        let (sender, messages) = outgoing(first(TunnelHead { id, ..head }), piece);
        let incoming = member?.answer(messages).await?.into_inner();
        let Ok((guest, _counted)) = entered else { return Ok(()) };
        let input = incoming.map_ok(|piece| {
            self.entered.lock().insert(Token(token));
            piece.data
        });
        pump(guest, input, sender).await
    }

    /// The socket of a new guest, and the value that counts its tunnel.
    async fn enter(&self, token: u64, kept: Option<&str>) -> Result<(UnixStream, Arc<()>), TunnelHead> {
        let full = format!("the task has {TUNNELS_MAX} open connections, which is the maximum");
        let counted = self.count(token).ok_or_else(|| refusal(full, "close one of them"))?;
        if let Some(path) = kept {
            // The files are moved before the directories of the attempt are removed.
            if self.dirs.root(token).exists() {
                return Err(early());
            }
            let hint = "the worker deletes them after a day, or when it needs the space";
            let gone = |error: io::Error| refusal(format!("cannot open the kept files: {error}"), hint);
            return Ok((self.serve_kept(token, path).map_err(gone)?, counted));
        }
        let guest = match self.ask(token, &Request::Enter { token }).await {
            Ok((Admission::Entered, guest)) => guest,
            Ok((Admission::Members(members), _)) => {
                let root = self.dirs.of(token).root;
                socket::connect(&root, &members).await.map_err(|error| match error.kind() {
                    io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => early(),
                    _ => refusal(format!("cannot enter the container of the task: {error}"), ""),
                })?
            }
            Ok((Admission::Absent, _)) => return Err(early()),
            Ok((Admission::Failed(reason), _)) => {
                return Err(refusal(format!("cannot start a process in the task: {reason}"), ""));
            }
            Err(error) => return Err(of_shim(&error)),
        };
        Ok((guest, counted))
    }

    /// The socket of a new thread that sends kept files.
    fn serve_kept(&self, token: u64, path: &str) -> io::Result<UnixStream> {
        let top = self.dirs.open_kept(token, Path::new(path))?;
        let (own, other) = UnixStream::pair()?;
        let link = Link::new(other.into_std()?);
        // Unsupervised: it serves one connection.
        std::thread::Builder::new().spawn(move || kept::serve(&link, &top))?;
        Ok(own)
    }

    pub(crate) fn count(&self, token: u64) -> Option<Arc<()>> {
        let mut open = self.open.lock();
        open.retain(|_, counted| counted.strong_count() > 0);
        let counted = open.get(&token).and_then(Weak::upgrade).unwrap_or_default();
        open.insert(token, Arc::downgrade(&counted));
        (Arc::strong_count(&counted) <= TUNNELS_MAX).then_some(counted)
    }

    /// Sends a request to the shim of an attempt, on a new connection.
    pub(crate) async fn ask(&self, token: u64, request: &Request) -> io::Result<(Admission, UnixStream)> {
        let asked = async {
            let _turn = self.turn.lock().await;
            let dir = self.shim.dir_of(token);
            // The call blocks if a shim that hangs has a full backlog.
            let shim = muster_proto::tasks::blocking(move || crate::shim::socket::connect(&dir)).await??;
            shim.set_nonblocking(true)?;
            exchange(UnixStream::from_std(shim)?, request).await
        };
        tokio::time::timeout(SHIM_WITHIN, asked).await?
    }
}

/// Reads nothing beyond the answer, because the bytes of the guest follow.
async fn exchange(mut shim: UnixStream, request: &Request) -> io::Result<(Admission, UnixStream)> {
    let mut frame = Vec::new();
    write_frame(&mut frame, request).map_err(io::Error::other)?;
    shim.write_all(&frame).await?;
    frame.resize((shim.read_u32_le().await? as usize).min(FRAME_MAX), 0);
    shim.read_exact(&mut frame).await?;
    Ok((postcard::from_bytes(&frame).map_err(io::Error::other)?, shim))
}

/// The answer to a task if the member opens no tunnel.
fn of_member(status: &Status) -> Entered {
    let is_early = status.metadata().get("muster-code").is_some_and(|code| code == NOT_READY);
    let may_pass = is_early || is_transient(status) || retry_after(status).is_some();
    let reason = status.message().to_owned();
    if may_pass { Entered::Later(reason) } else { Entered::Refused(reason) }
}

/// The answer if the shim gives none.
fn of_shim(error: &io::Error) -> TunnelHead {
    match error.kind() {
        // Without cgroups, the shim starts with its attempt.
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => early(),
        _ => refusal(format!("the shim of the task does not answer: {error}"), "see `muster workers`"),
    }
}
