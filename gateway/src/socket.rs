//! Writes to the sockets of clients and replicas.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;

/// Up to this length, joining the parts costs less than `writev`, which takes the kernel's path for files.
const JOINED_BYTES_MAX: usize = 2 << 10;

/// As `poll_write_vectored`, with the cheaper `send` where possible.
pub(crate) fn poll_send(
    stream: &mut TcpStream,
    cx: &mut Context<'_>,
    parts: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    let stream = Pin::new(stream);
    if let [only] = parts {
        return stream.poll_write(cx, only);
    }
    if parts.iter().map(|part| part.len()).sum::<usize>() > JOINED_BYTES_MAX {
        return stream.poll_write_vectored(cx, parts);
    }
    let (mut joined, mut length) = ([0; JOINED_BYTES_MAX], 0);
    for part in parts {
        joined[length..length + part.len()].copy_from_slice(part);
        length += part.len();
    }
    stream.poll_write(cx, &joined[..length])
}
