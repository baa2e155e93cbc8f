//! What a connection is for, as its first bytes show. A member has to choose a thread for it before the
//! handshake and the first call, because neither can move later.
//!
//! The marks are valid for any server: a further protocol name in the greeting of TLS (ALPN), or else the size
//! of the first window of HTTP/2. They prove nothing and grant nothing.

use rustix::net::{RecvFlags, recv};
use std::io;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// First byte of a TLS handshake. HTTP begins with the name of a method.
pub(crate) const HANDSHAKE_RECORD: u8 = 0x16;
/// A client of HTTP/2 begins with this text and its settings, without waiting for the server. A frame has a
/// head that starts with its length, and a setting is an ID and a value. Source: RFC 9113, 3.4, 4.1 and 6.5.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD: usize = 9;
const SETTING: usize = 6;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
/// Number of bytes that are searched for a mark.
const SEARCHED: usize = 1024;

/// What a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Calls of clients and members.
    Calls,
    /// The session of a worker.
    Session,
    /// The sessions of many workers in one process.
    SharedSessions,
}

impl Purpose {
    /// The mark with TLS.
    pub(crate) fn protocol(self) -> Option<&'static [u8]> {
        match self {
            Self::Calls => None,
            Self::Session => Some(b"muster-session"),
            Self::SharedSessions => Some(b"muster-shared-sessions"),
        }
    }

    /// The window of a stream, bytes. It is the mark without TLS.
    pub(crate) const fn window(self) -> u32 {
        match self {
            Self::Calls => 4 << 20,
            Self::Session => (4 << 20) + 1,
            Self::SharedSessions => (4 << 20) + 2,
        }
    }

    /// Waits for the first bytes of a connection, and leaves them unread.
    pub(crate) async fn of(stream: &TcpStream) -> io::Result<Self> {
        let peek = || -> io::Result<Self> {
            let mut first = [0_u8; SEARCHED];
            let (length, _) = recv(stream, &mut first[..], RecvFlags::PEEK)?;
            Self::shown_by(&first[..length]).ok_or_else(|| io::ErrorKind::WouldBlock.into())
        };
        // A closed stream is always ready, and gets no more bytes.
        while !stream.ready(Interest::READABLE).await?.is_read_closed() {
            match stream.try_io(Interest::READABLE, peek) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                peeked => return peeked,
            }
        }
        Ok(Self::Calls)
    }

    /// `None` if more bytes are needed.
    fn shown_by(first: &[u8]) -> Option<Self> {
        let mut marked = [Self::Session, Self::SharedSessions].into_iter();
        if first.first() == Some(&HANDSHAKE_RECORD) {
            // The greeting of a worker fits into one packet.
            let is_named = |name: &[u8]| first.windows(name.len()).any(|part| part == name);
            return Some(marked.find(|it| it.protocol().is_some_and(is_named)).unwrap_or(Self::Calls));
        }
        if PREFACE.starts_with(first) {
            return None;
        }
        let Some(frame) = first.strip_prefix(PREFACE) else { return Some(Self::Calls) };
        let (head, rest) = frame.split_at_checked(FRAME_HEAD)?;
        // The settings of a worker are so short that the last byte of the length is enough.
        let settings = rest.get(..usize::from(head[2]))?;
        let window = settings.chunks(SETTING).find_map(|it| it.strip_prefix(&INITIAL_WINDOW_SIZE[..]));
        Some(marked.find(|it| window == Some(&it.window().to_be_bytes()[..])).unwrap_or(Self::Calls))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::dial_for;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn purpose_of_a_connection_is_known_before_its_first_call() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for purpose in [Purpose::Calls, Purpose::Session, Purpose::SharedSessions] {
            let _channel = dial_for(purpose, &address, None).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            assert_eq!(Purpose::of(&stream).await.unwrap(), purpose);
        }
        TcpStream::connect(&address).await.unwrap().write_all(PREFACE).await.unwrap();
        let (closed, _) = listener.accept().await.unwrap();
        assert_eq!(Purpose::of(&closed).await.unwrap(), Purpose::Calls);
    }

    #[test]
    fn purpose_waits_only_for_the_settings_of_http_2() {
        assert_eq!(Purpose::shown_by(b"PRI"), None);
        assert_eq!(Purpose::shown_by(b"POST /"), Some(Purpose::Calls));
        assert_eq!(Purpose::shown_by(b"\x16\x03\x01\x02h2"), Some(Purpose::Calls));
        assert_eq!(Purpose::shown_by(b"\x16\x03\x01\x02h2\x0emuster-session"), Some(Purpose::Session));
    }
}
