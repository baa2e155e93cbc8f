//! The ends of a tunnel into a running attempt: a socket on one side, the two streams of a call on the other.
//! The bytes mean nothing here. Nothing is buffered beyond one piece, so a slow reader slows the writer down.

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::Status;

/// Maximum number of bytes in one message.
const PIECE_BYTES: usize = 64 << 10;

/// Code of the error if the attempt does not run yet, or its worker is reconnecting. A later call may succeed.
pub const NOT_READY: &str = "TASK_NOT_READY";

/// The messages of a call: `head`, then `piece` of all bytes that the sender gets. They end with the sender.
pub fn outgoing<T: Send + 'static>(
    head: T,
    piece: fn(Bytes) -> T,
) -> (Sender<Bytes>, impl Stream<Item = T> + Send + 'static) {
    let (sender, receiver) = channel(1);
    (sender, tokio_stream::once(head).chain(ReceiverStream::new(receiver).map(piece)))
}

/// Copies in both directions until `incoming` ends, and then closes the socket. The end of the socket ends
/// `outgoing`, whereupon the other side ends `incoming`.
///
/// # Errors
/// The error that has ended `incoming`.
pub async fn pump(
    mut socket: UnixStream,
    incoming: impl Stream<Item = Result<Bytes, Status>>,
    outgoing: Sender<Bytes>,
) -> Result<(), Status> {
    let (mut read, mut write) = socket.split();
    let up = async move {
        let mut block = vec![0; PIECE_BYTES];
        while let Ok(count @ 1..) = read.read(&mut block).await {
            if outgoing.send(Bytes::copy_from_slice(&block[..count])).await.is_err() {
                break;
            }
        }
        drop(outgoing);
        std::future::pending::<Result<(), Status>>().await
    };
    let down = async move {
        let mut incoming = std::pin::pin!(incoming);
        while let Some(piece) = incoming.next().await {
            // If the process has ended, its last bytes may still be on their way in the other direction.
            let _ = write.write_all(&piece?).await;
        }
        Ok::<(), Status>(())
    };
    tokio::select! {
        ended = down => ended,
        never = up => never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tunnel_delivers_the_last_bytes_of_a_process_that_has_ended() {
        let (mut process, socket) = UnixStream::pair().expect("sockets");
        let (sender, messages) = outgoing(Bytes::from_static(b"head "), |bytes| bytes);
        let (answers, incoming) = channel(1);
        let pumping = tokio::spawn(pump(socket, ReceiverStream::new(incoming), sender));
        answers.send(Ok(Bytes::from_static(b"in"))).await.expect("sent");
        let mut received = [0; 2];
        process.read_exact(&mut received).await.expect("read");
        process.write_all(b"last").await.expect("written");
        drop(process);
        let sent: Vec<Bytes> = messages.collect().await;
        assert_eq!((&received, sent.concat()), (b"in", b"head last".to_vec()));
        answers.send(Err(Status::aborted("revoked"))).await.expect("sent");
        assert_eq!(pumping.await.expect("no panic").expect_err("the reason").message(), "revoked");
    }
}
