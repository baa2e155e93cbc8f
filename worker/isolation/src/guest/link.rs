//! Frames on the socket between a caller and a guest: the lengths of a message and of its payload, the message
//! in postcard, and the payload. All calls block, which is the flow control.

use super::protocol::BLOCK;
use parking_lot::{Condvar, Mutex};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// Maximum size of a message in bytes: many times the largest environment.
const MESSAGE_MAX: usize = 8 << 20;
/// Maximum number of bytes of input that wait in a guest.
const WINDOW: usize = 16 * BLOCK;

/// A connected socket. All clones can send, and one at a time receives.
#[derive(Clone, Debug)]
pub struct Link(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    socket: File,
    sending: Mutex<()>,
}

impl Link {
    /// Takes a socket, and makes it blocking.
    pub fn new(socket: impl Into<OwnedFd>) -> Self {
        let socket: OwnedFd = socket.into();
        let _ = rustix::io::ioctl_fionbio(&socket, false);
        Self(Arc::new(Inner { socket: socket.into(), sending: Mutex::new(()) }))
    }

    /// Sends a message with a payload of at most [`BLOCK`] bytes.
    ///
    /// # Errors
    /// The other side has gone.
    pub fn send<T: Serialize>(&self, message: &T, payload: &[u8]) -> io::Result<()> {
        let message = postcard::to_vec(message).map_err(io::Error::other)?;
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes();
        let frame = [&length(&message)[..], &length(payload)[..], &message[..], payload].concat();
        let _turn = self.0.sending.lock();
        self.socket().write_all(&frame)
    }

    /// Waits for the next message and its payload. Reads nothing beyond them.
    ///
    /// # Errors
    /// The other side has gone, or `InvalidData` if it has sent something else.
    pub fn receive<T: DeserializeOwned>(&self) -> io::Result<(T, Vec<u8>)> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "the other side sent an unknown message");
        let mut head = [0u8; 8];
        self.socket().read_exact(&mut head)?;
        let [a, b, c, d, e, f, g, h] = head;
        let (length, of_payload) =
            (u32::from_le_bytes([a, b, c, d]) as usize, u32::from_le_bytes([e, f, g, h]) as usize);
        if length > MESSAGE_MAX || of_payload > BLOCK {
            return Err(invalid());
        }
        let mut frame = vec![0; length + of_payload];
        self.socket().read_exact(&mut frame)?;
        let payload = frame.split_off(length);
        Ok((postcard::from_bytes(&frame).map_err(|_| invalid())?, payload))
    }

    /// Ends the connection for all clones, also while they wait.
    pub fn close(&self) {
        let _ = rustix::net::shutdown(self.socket(), rustix::net::Shutdown::Both);
    }

    pub(super) fn socket(&self) -> &File {
        &self.0.socket
    }
}

/// The input that a caller has sent and no process has read. With a limit on it, a guest can always read its
/// socket, so a signal never waits behind input.
#[derive(Debug, Default)]
pub struct Credit {
    unread: Mutex<usize>,
    changed: Condvar,
}

impl Credit {
    /// Waits until `bytes` may be sent.
    pub fn spend(&self, bytes: usize) {
        let mut unread = self.unread.lock();
        while *unread >= WINDOW {
            self.changed.wait(&mut unread);
        }
        *unread += bytes;
    }

    /// Notes that the guest has passed `bytes` on.
    pub fn refund(&self, bytes: u32) {
        let mut unread = self.unread.lock();
        *unread = unread.saturating_sub(bytes as usize);
        self.changed.notify_all();
    }
}

#[cfg(test)]
pub(super) fn pair() -> (Link, Link) {
    let (one, other) = std::os::unix::net::UnixStream::pair().expect("sockets");
    (Link::new(one), Link::new(other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guest::protocol::Order;

    #[test]
    fn link_keeps_messages_and_payloads_apart_and_rejects_other_bytes() {
        let (one, other) = pair();
        one.send(&Order::Input(3), b"text").expect("sent");
        one.send(&Order::Signal(2), &[]).expect("sent");
        one.socket().write_all(b"error while loading shared libraries").expect("sent");
        assert_eq!(other.receive::<Order>().expect("a frame"), (Order::Input(3), b"text".to_vec()));
        assert_eq!(other.receive::<Order>().expect("a frame"), (Order::Signal(2), Vec::new()));
        assert_eq!(other.receive::<Order>().expect_err("no frame").kind(), io::ErrorKind::InvalidData);
    }
}
