//! Sends a snapshot to another member and waits until the member has installed it.
//!
//! After the last part, the member still syncs all files, reads them again to check them, and
//! installs them. This takes longer the larger the state is, so the limit grows with the snapshot.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::network::Client;
use crate::snapshot::{self, Part};
use bytes::Bytes;
use muster_proto::raft::snapshot_part::Part as WirePart;
use muster_proto::raft::{RaftMessage, SnapshotPart};
use muster_storage::Checkpoint;
use openraft::errors::ReplicationClosed;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Interval between checks of the progress.
const LOOK: Duration = Duration::from_secs(1);
/// More than the parts that wait in this process while a member is unreachable, in bytes.
const WAITING_BYTES: u64 = 8 << 20;

/// How long a member may show no progress after it was sent this number of bytes. One second for
/// each MiB is far slower than any disk that can hold a log. The keep-alive of the connection finds
/// a member that died earlier.
fn patience(bytes: u64) -> Duration {
    Duration::from_secs(30 + (bytes >> 20))
}

/// A snapshot for one member.
pub(crate) struct Outgoing {
    /// The cluster's ID.
    pub cluster: String,
    /// The receiving member.
    pub to: u64,
    /// The vote of this leader and the metadata of the snapshot, encoded.
    pub head: Bytes,
    pub files: Checkpoint,
}

/// Why a snapshot was not installed.
pub(crate) enum NotSent {
    /// This member no longer leads, or the receiver was removed.
    Closed(ReplicationClosed),
    /// The member made no progress for this time.
    Stalled(Duration),
    /// The member refused the snapshot or is unreachable.
    Failed(Status),
}

impl Outgoing {
    /// Sends the snapshot until it is installed, refused, or `cancel` ends. Returns the member's
    /// answer.
    pub async fn send(
        self,
        client: Client,
        cancel: impl Future<Output = ReplicationClosed>,
    ) -> Result<RaftMessage, NotSent> {
        let (to, began) = (self.to, Instant::now());
        let bytes = Arc::new(AtomicU64::new(0));
        let sent = self.transfer(client, cancel, &bytes).await;
        let (bytes, seconds) = (bytes.load(Ordering::Relaxed), began.elapsed().as_secs());
        let failure = match &sent {
            Ok(_) => {
                tracing::info!(member = to, bytes, seconds, "a member installed a snapshot of this member");
                return sent;
            }
            Err(NotSent::Closed(_)) => return sent,
            Err(NotSent::Stalled(silence)) => format!("no progress for {} s", silence.as_secs()),
            Err(NotSent::Failed(status)) => status.message().to_owned(),
        };
        // An unreachable member is tried several times a second. Its absence is reported elsewhere.
        if bytes > WAITING_BYTES {
            tracing::warn!(
                member = to,
                bytes,
                seconds,
                reason = failure,
                "a member did not install a snapshot; it is sent again from the beginning"
            );
        } else {
            tracing::debug!(member = to, reason = failure, "cannot send a snapshot to a member");
        }
        sent
    }

    async fn transfer(
        self,
        mut client: Client,
        cancel: impl Future<Output = ReplicationClosed>,
        bytes: &Arc<AtomicU64>,
    ) -> Result<RaftMessage, NotSent> {
        let (sender, receiver) = mpsc::channel(4);
        let counted = bytes.clone();
        tokio::task::spawn_blocking(move || self.read(&sender, &counted));
        let mut cancel = std::pin::pin!(cancel);
        let mut call = std::pin::pin!(client.snapshot(ReceiverStream::new(receiver)));
        let (mut seen, mut since) = (0, Instant::now());
        loop {
            tokio::select! {
                closed = &mut cancel => return Err(NotSent::Closed(closed)),
                reply = &mut call => {
                    return reply.map(tonic::Response::into_inner).map_err(NotSent::Failed);
                }
                () = tokio::time::sleep(LOOK) => {}
            }
            let now = bytes.load(Ordering::Relaxed);
            if now != seen {
                (seen, since) = (now, Instant::now());
            } else if since.elapsed() > patience(now) {
                return Err(NotSent::Stalled(since.elapsed()));
            }
        }
    }

    /// The parts, as the answer to a member that has asked for them.
    pub fn into_parts(self) -> ReceiverStream<SnapshotPart> {
        let (sender, receiver) = mpsc::channel(4);
        tokio::task::spawn_blocking(move || self.read(&sender, &AtomicU64::new(0)));
        ReceiverStream::new(receiver)
    }

    /// Reads the files and queues their parts, until the receiver of `sender` is dropped.
    fn read(self, sender: &mpsc::Sender<SnapshotPart>, counted: &AtomicU64) {
        let Self { cluster, to, head, files } = self;
        let send = |part| {
            sender.blocking_send(SnapshotPart { cluster_id: cluster.clone(), part: Some(part), to }).is_ok()
        };
        if !send(WirePart::Head(head)) {
            return;
        }
        let read = snapshot::read(&files, |part| {
            send(match part {
                Part::File(file) => {
                    counted.fetch_add(file.data.len() as u64, Ordering::Relaxed);
                    WirePart::File(file)
                }
                Part::End(end) => WirePart::End(end),
            })
        });
        if let Err(error) = read {
            tracing::error!(%error, "cannot read a snapshot to send it to a member; retrying");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_limit_grows_with_its_size() {
        assert_eq!(patience(0), Duration::from_secs(30));
        // 5 GiB: a disk with 10 MB/s syncs and reads them in 18 minutes.
        assert!(patience(5 << 30) > Duration::from_secs(2 * 18 * 60));
    }
}
