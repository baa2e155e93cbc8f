//! The agent's connection to the shim: buffers input and output, and writes once per turn of the
//! loop.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use super::protocol::{Frames, write_frame};

/// Maximum number of unsent bytes. A connection that exceeds it is closed, because the agent does
/// not read. The agent gets the whole state again when it reconnects.
const OUT_MAX: usize = 16 << 20;
/// Maximum number of bytes read at once: enough for thousands of small requests, few enough not to
/// delay timers.
const IN_MAX: usize = 256 << 10;

/// A connected agent.
#[derive(Debug)]
pub(super) struct Connection {
    stream: UnixStream,
    pub frames: Frames,
    out: Vec<u8>,
    /// The `Hello` of the agent was answered.
    pub greeted: bool,
    /// The socket's send buffer is full.
    pub blocked: bool,
}

impl Connection {
    pub fn new(stream: UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self { stream, frames: Frames::default(), out: Vec::new(), greeted: false, blocked: false })
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }

    /// Reads the available bytes. Returns false at the end of the stream.
    pub fn read(&mut self, buffer: &mut [u8]) -> bool {
        let mut taken = 0;
        while taken < IN_MAX {
            match self.stream.read(buffer) {
                Ok(0) => return false,
                Ok(n) => {
                    self.frames.push(&buffer[..n]);
                    taken += n;
                    if n < buffer.len() {
                        break;
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return e.kind() == io::ErrorKind::WouldBlock,
            }
        }
        true
    }

    /// Adds an event to the next write.
    pub fn send(&mut self, event: &impl serde::Serialize) {
        // Only a list of hundreds of thousands of records can exceed the frame size. The agent then
        // asks again.
        let _ = write_frame(&mut self.out, event);
    }

    /// Writes the buffered output. Returns false if the agent has disconnected or reads too slowly.
    pub fn flush(&mut self) -> bool {
        let mut sent = 0;
        let alive = loop {
            if sent == self.out.len() {
                self.blocked = false;
                break true;
            }
            match self.stream.write(&self.out[sent..]) {
                Ok(n) => sent += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    self.blocked = true;
                    break true;
                }
                Err(_) => break false,
            }
        };
        self.out.drain(..sent);
        alive && self.out.len() <= OUT_MAX
    }
}
