//! Passes bytes both ways: after an upgrade, and for TCP services.

use parking_lot::Mutex;
use std::io;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Any connection.
pub(crate) type Stream = Box<dyn Duplex>;

/// Ends when both sides have closed, one has broken, or nothing has moved for `timeout`.
pub(crate) async fn join(client: Stream, replica: Stream, timeout: Duration) {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_replica, to_replica) = tokio::io::split(replica);
    let moved = Mutex::new(Instant::now());
    let both = futures::future::try_join(
        pump(from_client, to_replica, &moved),
        pump(from_replica, to_client, &moved),
    );
    let mut both = std::pin::pin!(both);
    loop {
        let quiet = moved.lock().elapsed();
        if quiet >= timeout || tokio::time::timeout(timeout - quiet, &mut both).await.is_ok() {
            return;
        }
    }
}

async fn pump(
    mut from: ReadHalf<Stream>,
    mut to: WriteHalf<Stream>,
    moved: &Mutex<Instant>,
) -> io::Result<()> {
    let mut buffer = vec![0; 8 << 10];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        *moved.lock() = Instant::now();
    }
}
