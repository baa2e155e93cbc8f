//! `$MUSTER_SOCKET`: the worker's socket through which its tasks commit checkpoints, and `srun`
//! reaches other ranks. A task
//! identifies itself by its fencing token.
//!
//! The socket is `DIR/tasks.sock`. If this path is too long for a socket address, the socket is in
//! a private directory for temporary files. Only the user of an attempt can commit its checkpoints. A
//! restarted agent listens at the same path.

use crate::CommitError;
use crate::peers::{Peer, Peers};
use crate::protocol::{Answer, LINE_MAX, parse};
use crate::savers::Savers;
use muster_host::own_job;
use muster_isolation::guest::protocol::Enter;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

/// Maximum length of the path in a socket address, without the final zero byte.
const ADDRESS_MAX: usize = 107;
/// Maximum number of parallel connections. Further ones wait.
const CONNECTIONS_MAX: usize = 1_024;
/// How long a connection may be idle before and between requests.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The socket path of the worker in `dir`.
///
/// # Errors
/// The directory for temporary files cannot be used, or the private directory belongs to another
/// user.
pub fn place(dir: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(dir)?.join("tasks.sock");
    if path.as_os_str().len() <= ADDRESS_MAX {
        return Ok(path);
    }
    let own = rustix::process::geteuid().as_raw();
    let name = blake3::hash(path.as_os_str().as_encoded_bytes()).to_hex();
    let name = format!("muster-{own}-{}", &name[..16]);
    let mut private = std::env::temp_dir().join(&name);
    // Batch systems give each job a `TMPDIR`, which can be too long as well.
    if private.join("tasks.sock").as_os_str().len() > ADDRESS_MAX {
        private = Path::new("/tmp").join(name);
    }
    match std::fs::DirBuilder::new().mode(0o700).create(&private) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let found = std::fs::symlink_metadata(&private)?;
    if !found.is_dir() || found.uid() != own || found.mode() & 0o077 != 0 {
        let what = format!("{} is not a private directory of this user", private.display());
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, what));
    }
    Ok(private.join("tasks.sock"))
}

/// Listens at `path` and replaces the socket of an earlier agent. The caller must hold the lock of
/// the worker's directory.
///
/// # Errors
/// Errors of `bind` and `chmod`.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Takes over a connection that asks for a guest in another rank.
pub type OnEnter = Arc<dyn Fn(Enter, UnixStream) + Send + Sync>;

/// Serves tasks until the future is dropped.
pub async fn serve(listener: UnixListener, savers: Arc<Savers>, on_enter: OnEnter) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let peers = Peers::default();
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let Some(peer) = peers.admit(&stream) else {
                    tracing::warn!("ignored a connection to the checkpoint socket: its user has too many");
                    continue;
                };
                let (savers, on_enter) = (savers.clone(), on_enter.clone());
                muster_proto::tasks::spawn(async move {
                    let _permit = permit;
                    converse(stream, &savers, &peer, &on_enter).await;
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections of tasks on the checkpoint socket");
                // The process is probably out of descriptors. Some are freed after a while.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Handles requests until the client closes the connection, is idle for too long, or sends an
/// incomplete or too long line.
async fn converse(stream: UnixStream, savers: &Savers, peer: &Peer, on_enter: &OnEnter) {
    let (read, mut write) = stream.into_split();
    let mut read = BufReader::new(read);
    while let Ok(Some(line)) = tokio::time::timeout(SILENCE_MAX, line(&mut read)).await {
        if let Some(request) = line.as_ref().ok().and_then(|line| serde_json::from_slice(line).ok()) {
            send(&mut write, &about_job(request, savers, peer).await).await;
            return;
        }
        if let Some(request) = line.as_ref().ok().and_then(|line| serde_json::from_slice::<Enter>(line).ok())
        {
            // The task sends nothing more before the answer.
            if let Ok(stream) = read.into_inner().reunite(write) {
                on_enter(request, stream);
            }
            return;
        }
        let (answer, is_last) = match line {
            Err(error) => (Answer::from(error), true),
            Ok(line) => match parse(&line) {
                Ok(request) if !peer.may_commit(savers, request.token) => {
                    (Answer::from(CommitError::NoAttempt(request.token)), false)
                }
                Ok(request) => (savers.serve(request).await, false),
                Err(error) => (Answer::from(error), false),
            },
        };
        if !send(&mut write, &answer).await || is_last {
            return;
        }
    }
}

/// Answers a request of an attempt about its own job.
async fn about_job(request: own_job::Request, savers: &Savers, peer: &Peer) -> own_job::Answer {
    match savers.member.get().filter(|_| peer.may_commit(savers, request.token)) {
        Some(member) => member.ask(request).await,
        None => Err(CommitError::NoAttempt(request.token).to_string()),
    }
}

/// The next line without its newline. `None` at the end of the stream.
async fn line(read: &mut BufReader<OwnedReadHalf>) -> Option<Result<Vec<u8>, CommitError>> {
    let mut line = Vec::new();
    let count = read.take(LINE_MAX as u64 + 1).read_until(b'\n', &mut line).await.ok()?;
    if line.pop_if(|last| *last == b'\n').is_some() {
        return Some(Ok(line));
    }
    match count {
        0 => None,
        _ if count > LINE_MAX => {
            Some(Err(CommitError::Request(format!("a line is at most {LINE_MAX} bytes long"))))
        }
        _ => Some(Err(CommitError::Request("the line does not end with a newline".into()))),
    }
}

async fn send(write: &mut OwnedWriteHalf, answer: &(impl serde::Serialize + Sync)) -> bool {
    let mut line = serde_json::to_vec(answer).unwrap_or_default();
    line.push(b'\n');
    write.write_all(&line).await.is_ok()
}
