//! The line between the sessions of a follower and the leader: one gRPC stream, on which waiting
//! messages are batched.

use crate::error::ApiError;
use crate::forward::Forward;
use crate::leader::thread::{LeaderHandle, ToSession, Up};
use crate::peers::{Lane, Leadership};
use muster_proto::convert::{pack, unpack};
use muster_proto::member::{RelayDown, RelayUp, SessionDown, SessionUp};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

/// Maximum size of a batch in bytes. It is enough for thousands of heartbeats and far below the
/// maximum message size.
const PART_BYTES: usize = 1 << 20;
/// Maximum number of messages to a follower that are taken from the queue together.
const BATCH: usize = 4096;
/// How long a member that was called as the leader may take until it is ready to lead.
const READY_WITHIN: Duration = Duration::from_secs(5);
/// How long the follower waits for the line. Longer than [`READY_WITHIN`], so that the called
/// member can reply first.
const TAKEN_WITHIN: Duration = Duration::from_secs(6);

/// The follower's end.
pub struct Relay {
    ups: mpsc::UnboundedSender<RelayUp>,
    downs: Streaming<RelayDown>,
}

impl Relay {
    /// Calls the member at `address` and waits until it has accepted the line.
    ///
    /// # Errors
    /// The member does not respond or does not lead.
    pub async fn open(forward: &Forward, address: &str) -> Result<Self, Status> {
        let mut peer = forward
            .peers()
            .on(Lane::Sessions, address)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let (ups, outgoing) = mpsc::unbounded_channel();
        let taken = async {
            let mut downs = peer.relay(UnboundedReceiverStream::new(outgoing)).await?.into_inner();
            match downs.message().await? {
                Some(_) => Ok(downs),
                None => Err(Status::unavailable("the called member does not lead")),
            }
        };
        match tokio::time::timeout(TAKEN_WITHIN, taken).await {
            Ok(downs) => Ok(Self { ups, downs: downs? }),
            Err(_) => Err(Status::deadline_exceeded("the leader does not answer")),
        }
    }

    /// Sends messages of sessions. They are lost if the line has just ended.
    pub fn up(&self, ups: Vec<(u64, Up)>) {
        let messages = ups.into_iter().map(|(session, up)| SessionUp { session, message: pack(&up) });
        for sessions in parts(messages, |up| up.message.len()) {
            let _ = self.ups.send(RelayUp { sessions });
        }
    }

    /// Receives messages to sessions. False if the line ended.
    pub async fn down(&mut self, into: &mut Vec<ToSession>) -> bool {
        match self.downs.message().await {
            Ok(Some(message)) => {
                into.extend(message.sessions.into_iter().map(|down| ToSession {
                    session: down.session,
                    down: (!down.close).then_some(down.instructions),
                }));
                true
            }
            Ok(None) => false,
            Err(status) => {
                tracing::debug!(
                    reason = status.message(),
                    "the connection for worker sessions to the leader ended"
                );
                false
            }
        }
    }
}

/// The leader's end. Serves one follower until either side ends the line.
///
/// # Errors
/// This member does not lead or no longer leads, or a message is unreadable.
pub async fn serve(
    leader: &LeaderHandle,
    mut leadership: watch::Receiver<Leadership>,
    mut ups: Streaming<RelayUp>,
    send: &mpsc::UnboundedSender<Result<RelayDown, Status>>,
) -> Result<(), Status> {
    let ready = tokio::time::timeout(READY_WITHIN, leadership.wait_for(|known| known.is_ready));
    let is_ready = matches!(ready.await, Ok(Ok(_)));
    if !is_ready {
        return Err(Status::unavailable("this member does not lead"));
    }
    let Some((line, mut downs)) = leader.line().await else {
        return Err(Status::unavailable("this member does not lead"));
    };
    // An empty first message tells the follower that the line is accepted.
    let _ = send.send(Ok(RelayDown::default()));
    let mut waiting = Vec::new();
    loop {
        tokio::select! {
            message = ups.message() => match message? {
                Some(message) => {
                    let read = |up: SessionUp| Ok((up.session, unpack::<Up>(&up.message)?));
                    let ups: Result<Vec<_>, _> = message.sessions.into_iter().map(read).collect();
                    line.up(ups.map_err(ApiError::Bytes)?);
                }
                None => return Ok(()),
            },
            count = downs.recv_many(&mut waiting, BATCH) => {
                if count == 0 {
                    return Err(Status::unavailable("this member is no longer the leader"));
                }
                let messages = waiting.drain(..).map(|to: ToSession| SessionDown {
                    session: to.session,
                    close: to.down.is_none(),
                    instructions: to.down.unwrap_or_default(),
                });
                for sessions in parts(messages, |down| down.instructions.len()) {
                    if send.send(Ok(RelayDown { sessions })).is_err() {
                        return Ok(());
                    }
                }
            }
            () = send.closed() => return Ok(()),
        }
    }
}

/// Splits items into messages of at most [`PART_BYTES`], in order. A larger item is sent alone.
fn parts<T>(items: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut parts, mut part, mut bytes) = (Vec::new(), Vec::new(), 0);
    for item in items {
        // Each item also contains a number and two lengths.
        let more = size(&item) + 16;
        if bytes + more > PART_BYTES && !part.is_empty() {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
        bytes += more;
        part.push(item);
    }
    if !part.is_empty() {
        parts.push(part);
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_splits_messages_in_order() {
        let half = PART_BYTES / 2;
        let cut = |sizes: &[usize]| parts(sizes.iter().copied(), |size| *size);
        assert_eq!(cut(&[]), Vec::<Vec<usize>>::new());
        assert_eq!(cut(&[1, 2, 3]), [vec![1, 2, 3]]);
        assert_eq!(cut(&[half, half, 1]), [vec![half], vec![half, 1]]);
        assert_eq!(cut(&[1, 3 * PART_BYTES, 2]), [vec![1], vec![3 * PART_BYTES], vec![2]]);
    }
}
