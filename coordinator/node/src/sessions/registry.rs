//! The workers that are connected to this member: their message channels, and readers of logs on
//! these workers. This module makes no decisions.

use super::delivered::Delivered;
use super::tunnels::Asked;
use bytes::Bytes;
use muster_model::ids::WorkerId;
use muster_proto::worker::{LogData, LogRequest, MemberMessage, member_message};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The sending side of a worker's session.
pub type ToWorker = mpsc::UnboundedSender<Result<MemberMessage, Status>>;

/// Maximum number of log chunks that wait for a slow reader. Above this number, the reader is
/// dropped and continues from its last position.
const LOG_CHUNKS: usize = 64;

struct Held {
    number: u64,
    send: ToWorker,
    replaced: CancellationToken,
}

struct Reader {
    worker: WorkerId,
    chunks: mpsc::Sender<LogPart>,
}

/// A part of an attempt's output, as a worker sends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogPart {
    Bytes {
        offset: u64,
        bytes: Bytes,
        /// When the bytes were written, in records of `muster_model::jobs::log_times`.
        times: Bytes,
    },
    /// Everything was sent: all output of an ended attempt or, without `follow`, the output so far.
    End,
    /// The worker cannot read the log, for example because it does not know the attempt.
    Failed(String),
}

/// The sessions of one member. Cloning it is cheap.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Inner>);

#[derive(Default)]
struct Inner {
    held: Mutex<HashMap<WorkerId, Held>>,
    readers: Mutex<HashMap<u64, Reader>>,
    next: AtomicU64,
    tunnels: Asked,
    delivered: Delivered,
}

/// The registration of a worker's session. It is removed when this value is dropped.
pub struct Seat {
    sessions: Sessions,
    worker: WorkerId,
    number: u64,
    /// Cancelled when the same worker opened another session on this member.
    pub replaced: CancellationToken,
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut held = self.sessions.0.held.lock();
        if held.get(&self.worker).is_some_and(|held| held.number == self.number) {
            held.remove(&self.worker);
            drop(held);
            self.sessions.end_readers(self.worker);
            self.sessions.0.tunnels.forget(self.worker);
        }
    }
}

impl Sessions {
    /// Registers the session of a worker and replaces an older one.
    #[must_use]
    pub fn sit(&self, worker: WorkerId, send: ToWorker) -> Seat {
        let number = self.0.next.fetch_add(1, Ordering::Relaxed);
        let replaced = CancellationToken::new();
        let old = self.0.held.lock().insert(worker, Held { number, send, replaced: replaced.clone() });
        if let Some(old) = old {
            old.replaced.cancel();
            self.end_readers(worker);
        }
        Seat { sessions: self.clone(), worker, number, replaced }
    }

    /// A worker answers no request of a former session. The dropped senders make the readers ask again.
    fn end_readers(&self, worker: WorkerId) {
        self.0.readers.lock().retain(|_, reader| reader.worker != worker);
    }

    /// Whether the worker is connected to this member.
    #[must_use]
    pub fn holds(&self, worker: WorkerId) -> bool {
        self.0.held.lock().contains_key(&worker)
    }

    /// Sends a message to a worker. Returns false if it is not connected to this member.
    #[must_use]
    pub fn tell(&self, worker: WorkerId, message: member_message::Kind) -> bool {
        let message = MemberMessage { kind: Some(message) };
        self.0.held.lock().get(&worker).is_some_and(|held| held.send.send(Ok(message)).is_ok())
    }

    /// The signals that workers have confirmed.
    #[must_use]
    pub fn delivered(&self) -> &Delivered {
        &self.0.delivered
    }

    /// The tunnels that workers were asked for.
    #[must_use]
    pub fn tunnels(&self) -> &Asked {
        &self.0.tunnels
    }

    /// Requests an attempt's output from a worker. `None` if the worker is not connected to this
    /// member.
    #[must_use]
    pub fn read_log(
        &self,
        worker: WorkerId,
        token: u64,
        stderr: bool,
        offset: u64,
        follow: bool,
    ) -> Option<LogReader> {
        let id = self.0.next.fetch_add(1, Ordering::Relaxed) + 1;
        let held = self.0.held.lock();
        let send = held.get(&worker)?.send.clone();
        let (chunks, receiver) = mpsc::channel(LOG_CHUNKS);
        self.0.readers.lock().insert(id, Reader { worker, chunks });
        drop(held);
        let request = LogRequest { id, token, stderr, offset, follow, cancel: false };
        let _ = send.send(Ok(MemberMessage { kind: Some(member_message::Kind::Log(request)) }));
        Some(LogReader { sessions: self.clone(), id, send, receiver, is_complete: false })
    }

    /// Passes a part of a log from a worker to its reader.
    pub fn on_log(&self, data: LogData) {
        let mut readers = self.0.readers.lock();
        let Some(reader) = readers.get(&data.id) else { return };
        let mut fits = true;
        if !data.error.is_empty() {
            fits = reader.chunks.try_send(LogPart::Failed(data.error)).is_ok();
        } else {
            if !data.bytes.is_empty() {
                let part = LogPart::Bytes { offset: data.offset, bytes: data.bytes, times: data.times };
                fits = reader.chunks.try_send(part).is_ok();
            }
            if fits && data.end {
                fits = reader.chunks.try_send(LogPart::End).is_ok();
            }
        }
        // The channel of a reader that is too slow closes without [`LogPart::End`]. The reader then
        // continues from its last position.
        if !fits || data.end {
            readers.remove(&data.id);
        }
    }
}

/// Reads one output stream of one attempt from its worker. Dropping the reader cancels the request.
pub struct LogReader {
    sessions: Sessions,
    id: u64,
    send: ToWorker,
    receiver: mpsc::Receiver<LogPart>,
    /// Whether the worker has sent everything, so that there is nothing to cancel.
    is_complete: bool,
}

impl LogReader {
    /// The next part. `None` if the worker disconnected or this reader was too slow.
    pub async fn next(&mut self) -> Option<LogPart> {
        let part = self.receiver.recv().await;
        self.is_complete |= matches!(part, Some(LogPart::End));
        part
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.sessions.0.readers.lock().remove(&self.id);
        if self.is_complete {
            return;
        }
        let request = LogRequest { id: self.id, cancel: true, ..LogRequest::default() };
        let _ = self.send.send(Ok(MemberMessage { kind: Some(member_message::Kind::Log(request)) }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn log_reader_receives_parts_until_the_worker_disconnects() {
        let sessions = Sessions::default();
        let (send, mut sent) = mpsc::unbounded_channel();
        let seat = sessions.sit(WorkerId(1), send);
        assert!(sessions.read_log(WorkerId(2), 5, false, 0, true).is_none());
        let mut reader = sessions.read_log(WorkerId(1), 5, false, 0, true).expect("connected");
        let Some(Ok(MemberMessage { kind: Some(member_message::Kind::Log(request)) })) = sent.recv().await
        else {
            panic!("no request")
        };
        let bytes = Bytes::from_static(b"hi");
        sessions.on_log(LogData { id: request.id, offset: 0, bytes: bytes.clone(), ..LogData::default() });
        assert_eq!(reader.next().await, Some(LogPart::Bytes { offset: 0, bytes, times: Bytes::new() }));
        drop(seat);
        assert_eq!(reader.next().await, None);
        assert!(!sessions.holds(WorkerId(1)));
    }

    #[tokio::test]
    async fn log_that_was_read_to_its_end_is_not_cancelled() {
        let sessions = Sessions::default();
        let (send, mut sent) = mpsc::unbounded_channel();
        let _seat = sessions.sit(WorkerId(1), send);
        let mut reader = sessions.read_log(WorkerId(1), 5, false, 0, true).expect("connected");
        assert!(sent.try_recv().is_ok());
        sessions.on_log(LogData { id: reader.id, end: true, ..LogData::default() });
        assert_eq!(reader.next().await, Some(LogPart::End));
        drop(reader);
        assert!(sent.try_recv().is_err());
    }

    #[tokio::test]
    async fn newer_session_of_a_worker_replaces_the_older_one() {
        let sessions = Sessions::default();
        let first = sessions.sit(WorkerId(1), mpsc::unbounded_channel().0);
        let reader = sessions.read_log(WorkerId(1), 5, false, 0, false).expect("connected");
        let second = sessions.sit(WorkerId(1), mpsc::unbounded_channel().0);
        assert!(reader.receiver.is_closed(), "the reader would wait forever");
        assert!(first.replaced.is_cancelled() && !second.replaced.is_cancelled());
        drop(first);
        assert!(sessions.holds(WorkerId(1)));
    }
}
