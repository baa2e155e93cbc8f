//! Passes bytes both ways: after an upgrade, and for TCP services.

use parking_lot::Mutex;
use std::io;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Any connection.
pub(crate) type Stream = Box<dyn Duplex>;

/// Ends when both sides have closed, one has broken, or nothing has moved for `timeout`. Returns whether the
/// replica has ended the connection before the client, without a byte.
pub(crate) async fn join(client: Stream, replica: Stream, timeout: Duration) -> bool {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_replica, to_replica) = tokio::io::split(replica);
    let moved = Mutex::new(Instant::now());
    let is_unanswered = OnceLock::new();
    let both = futures::future::try_join(
        pump(from_client, to_replica, &moved, false, &is_unanswered),
        pump(from_replica, to_client, &moved, true, &is_unanswered),
    );
    let mut both = std::pin::pin!(both);
    loop {
        let quiet = moved.lock().elapsed();
        if quiet >= timeout || tokio::time::timeout(timeout - quiet, &mut both).await.is_ok() {
            return is_unanswered.get() == Some(&true);
        }
    }
}

/// The first answer, or the first end of a side, decides `is_unanswered`.
async fn pump(
    mut from: ReadHalf<Stream>,
    mut to: WriteHalf<Stream>,
    moved: &Mutex<Instant>,
    is_from_replica: bool,
    is_unanswered: &OnceLock<bool>,
) -> io::Result<()> {
    let mut buffer = vec![0; 8 << 10];
    loop {
        let read = from.read(&mut buffer).await;
        let has_ended = !matches!(read, Ok(1..));
        if is_from_replica || has_ended {
            let _ = is_unanswered.set(is_from_replica && has_ended);
        }
        let length = read?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        *moved.lock() = Instant::now();
    }
}
