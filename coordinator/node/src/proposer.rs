//! Proposals on this member. Commands that wait while other proposals are in flight share the next
//! log entry.

use crate::core_machine::CoreMachine;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use muster_failpoint::{Point, pass};
use muster_format::Writer;
use muster_model::command::{Batch, Command};
use muster_model::compat::version::CURRENT;
use muster_model::reply::Replies;
use muster_model::time::Stamp;
use muster_proto::supervise;
use muster_raft::{Node, ProposeError};
use muster_storage::util::clock::TermClock;
use muster_telemetry::metrics::Counters;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Maximum size of the commands in one entry, in bytes. It is below the 4 MiB limit of an entry.
pub const BATCH_BYTES_MAX: usize = 3_584 << 10;
/// Maximum number of entries in flight. More of them would only make the entries smaller, and each costs
/// every member two syncs.
const IN_FLIGHT: usize = 2;
/// The same after an entry that had no room for all waiting commands.
const IN_FLIGHT_FULL: usize = 4;

/// Proposals without a term enter the queue while those before them have fewer bytes than this. The others wait
/// with their callers, so they end with them, and the leader's decisions pass them.
const ADMITTED_BYTES: usize = 1 << 20;
/// A proposal counts with at least this size, and at most with that one, so that large ones fill all entries.
const COUNTED_BYTES_MIN: usize = 256;
const COUNTED_BYTES_MAX: usize = ADMITTED_BYTES / IN_FLIGHT_FULL;

/// Receives the result of a proposal.
type Done = Box<dyn FnOnce(Result<Replies, ProposeError>) + Send>;

struct Waiting {
    commands: Vec<Command>,
    bytes: usize,
    /// The term in which a leader made this decision. `None` if the commands are not bound to a
    /// term.
    term: Option<u64>,
    done: Done,
}

/// Proposes commands on this member. Cloning it is cheap.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::UnboundedSender<Waiting>,
    /// What is left of [`ADMITTED_BYTES`].
    room: Arc<Semaphore>,
}

/// The size of the commands in an entry, in bytes.
fn weight(commands: &[Command]) -> usize {
    Writer::append(Vec::with_capacity(512), &commands).len()
}

impl Proposer {
    /// Starts the queue of `node`. It ends with the last clone of the handle.
    #[must_use]
    pub fn start(node: Node<CoreMachine>, clock: Arc<TermClock>, counters: Counters) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        supervise::spawn_vital("proposals", serve(node, clock, counters, waiting));
        Self { queue, room: Arc::new(Semaphore::new(ADMITTED_BYTES)) }
    }

    /// Queues commands without blocking and in order. `done` receives the result.
    ///
    /// With `term`, the commands are a leader's decision of that term and are rejected in any other
    /// one. While they wait here, this member may lose and regain the leadership, and the reason
    /// for the decision (a worker is silent, its devices are free) may no longer be true.
    pub fn enqueue(
        &self,
        term: Option<u64>,
        commands: Vec<Command>,
        done: impl FnOnce(Result<Replies, ProposeError>) + Send + 'static,
    ) {
        let bytes = weight(&commands);
        self.send(Waiting { commands, bytes, term, done: Box::new(done) });
    }

    fn send(&self, waiting: Waiting) {
        if let Err(mpsc::error::SendError(lost)) = self.queue.send(waiting) {
            (lost.done)(Err(stopped()));
        }
    }

    /// Proposes commands and waits for the replies, in the order of the commands.
    ///
    /// # Errors
    /// Those of [`ProposeError`].
    pub async fn propose(&self, commands: Vec<Command>) -> Result<Replies, ProposeError> {
        self.propose_in(None, commands).await
    }

    /// Like [`Proposer::propose`], in this term only.
    ///
    /// # Errors
    /// Those of [`ProposeError`].
    pub async fn propose_in(
        &self,
        term: Option<u64>,
        commands: Vec<Command>,
    ) -> Result<Replies, ProposeError> {
        let (sender, receiver) = oneshot::channel();
        let bytes = weight(&commands);
        let mut admitted = None;
        if term.is_none() {
            let counted = bytes.clamp(COUNTED_BYTES_MIN, COUNTED_BYTES_MAX) as u32;
            admitted = Some(self.room.clone().acquire_many_owned(counted).await.map_err(|_| stopped())?);
        }
        let done: Done = Box::new(move |outcome| {
            drop(admitted);
            let _ = sender.send(outcome);
        });
        self.send(Waiting { commands, bytes, term, done });
        receiver.await.unwrap_or_else(|_| Err(stopped()))
    }
}

fn stopped() -> ProposeError {
    ProposeError::Fatal { reason: "shutting down".to_owned() }
}

async fn serve(
    node: Node<CoreMachine>,
    clock: Arc<TermClock>,
    counters: Counters,
    mut waiting: mpsc::UnboundedReceiver<Waiting>,
) {
    let mut in_flight = FuturesUnordered::new();
    // Commands that did not fit into the last entry.
    let mut left: Option<Waiting> = None;
    // Once this is false, proposals no longer wait for the lock of the state.
    let mut is_blank = true;
    loop {
        let room = in_flight.len() < if left.is_some() { IN_FLIGHT_FULL } else { IN_FLIGHT };
        let first = match left.take() {
            Some(first) if room => first,
            kept => {
                left = kept;
                tokio::select! {
                    biased;
                    Some(()) = in_flight.next() => continue,
                    next = waiting.recv(), if room && left.is_none() => match next {
                        Some(first) => first,
                        None => break,
                    },
                }
            }
        };
        let mut bytes = first.bytes;
        let mut term = first.term;
        let mut group = vec![first];
        while let Ok(next) = waiting.try_recv() {
            let other_term = term.is_some() && next.term.is_some() && term != next.term;
            if other_term || bytes + next.bytes > BATCH_BYTES_MAX {
                left = Some(next);
                break;
            }
            bytes += next.bytes;
            term = term.or(next.term);
            group.push(next);
        }
        let stamp = clock.stamp();
        if node.verdict().is_in_doubt() {
            group = only_comparisons(group);
        }
        is_blank = is_blank && node.machine().read().state().is_blank();
        if !group.is_empty() {
            in_flight.push(propose(node.clone(), counters.clone(), stamp, is_blank, group));
        }
    }
    while in_flight.next().await.is_some() {}
}

/// Refuses all other proposals, because their replies would come from a state that may be replaced.
fn only_comparisons(group: Vec<Waiting>) -> Vec<Waiting> {
    let (kept, refused): (Vec<_>, Vec<_>) =
        group.into_iter().partition(|waiting| waiting.commands == [Command::CompareStates]);
    for waiting in refused {
        (waiting.done)(Err(ProposeError::NotLeader { leader: None }));
    }
    kept
}

/// Proposes the group as one entry, and everything that `settle` returns as further entries.
async fn propose(
    node: Node<CoreMachine>,
    counters: Counters,
    stamp: Stamp,
    is_blank: bool,
    group: Vec<Waiting>,
) {
    let mut groups = VecDeque::from([group]);
    while let Some(mut group) = groups.pop_front() {
        let term = group.iter().find_map(|waiting| waiting.term);
        let counts: Vec<usize> = group.iter().map(|waiting| waiting.commands.len()).collect();
        let mut commands = Vec::with_capacity(counts.iter().sum());
        commands.extend(is_blank.then_some(Command::Bootstrap { version: CURRENT }));
        let own = commands.len();
        for waiting in &mut group {
            commands.append(&mut waiting.commands);
        }
        if commands.iter().any(changes_credentials) {
            node.announce_commits();
        }
        pass(Point::ProposeBefore);
        let from = Instant::now();
        let batch = Batch { stamp, commands };
        let mut outcome = node.propose_in(term, &batch).await;
        if let Ok(replies) = &mut outcome {
            replies.drain(..own);
            counters.committed(from.elapsed());
            pass(Point::ProposeCommitted);
        }
        // The commands may have to be proposed again.
        let mut commands = batch.commands.into_iter().skip(own);
        for (waiting, count) in group.iter_mut().zip(counts) {
            waiting.commands.extend(commands.by_ref().take(count));
        }
        groups.extend(settle(term, group, outcome));
    }
}

/// Members check credentials without asking the leader, so they have to learn of such a change at once.
fn changes_credentials(command: &Command) -> bool {
    matches!(command, Command::ChangeAccess { .. } | Command::ChangeIdentity { .. })
}

/// Sends the result of a proposal to its callers. Returns groups to propose again: commands that
/// were rejected only because of another command's term, and, one by one, commands that were too
/// large only together.
fn settle(
    term: Option<u64>,
    group: Vec<Waiting>,
    outcome: Result<Replies, ProposeError>,
) -> Vec<Vec<Waiting>> {
    match outcome {
        Ok(replies) => {
            let mut replies = replies.into_iter();
            for waiting in group {
                (waiting.done)(Ok(replies.by_ref().take(waiting.commands.len()).collect()));
            }
            Vec::new()
        }
        Err(ProposeError::TooLarge { .. }) if group.len() > 1 => {
            group.into_iter().map(|waiting| vec![waiting]).collect()
        }
        Err(error) => {
            let over = term.is_some() && matches!(error, ProposeError::NotLeader { .. });
            let (free, bound): (Vec<_>, Vec<_>) =
                group.into_iter().partition(|waiting| over && waiting.term.is_none());
            bound.into_iter().for_each(|waiting| (waiting.done)(Err(again(&error))));
            if free.is_empty() { Vec::new() } else { vec![free] }
        }
    }
}

/// Copies an error, for several callers.
fn again(error: &ProposeError) -> ProposeError {
    match error {
        ProposeError::NotLeader { leader } => ProposeError::NotLeader { leader: leader.clone() },
        ProposeError::Unknown { leader } => ProposeError::Unknown { leader: leader.clone() },
        ProposeError::TooLarge { bytes, limit } => ProposeError::TooLarge { bytes: *bytes, limit: *limit },

        ProposeError::Fatal { reason } => ProposeError::Fatal { reason: reason.clone() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use muster_model::reply::Reply;

    fn waiting(term: Option<u64>, commands: usize) -> (Waiting, oneshot::Receiver<Option<Replies>>) {
        let (sender, receiver) = oneshot::channel();
        let done = move |outcome: Result<Replies, ProposeError>| drop(sender.send(outcome.ok()));
        let commands = vec![Command::Restored; commands];
        (Waiting { commands, bytes: 0, term, done: Box::new(done) }, receiver)
    }

    #[test]
    fn abandoned_proposals_leave_a_bounded_backlog_that_admits_decisions() {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let proposer = Proposer { queue, room: Arc::new(Semaphore::new(2 * COUNTED_BYTES_MIN)) };
        let abandon = |term| drop(proposer.propose_in(term, vec![Command::Restored]).now_or_never());
        for term in [None, None, None, None, Some(4)] {
            abandon(term);
        }
        let terms: Vec<_> = std::iter::from_fn(|| Some(queued.try_recv().ok()?.term)).collect();
        assert_eq!(terms, [None, None, Some(4)]);
        abandon(None);
        assert_eq!(queued.len(), 1, "the room is free again");
    }

    /// A submission is not rejected because it shared an entry with a decision of an earlier term.
    #[test]
    fn outdated_term_rejects_only_decisions_of_that_term() {
        let (bound, mut refused) = waiting(Some(4), 1);
        let (free, mut open) = waiting(None, 1);
        let mut left = settle(Some(4), vec![bound, free], Err(ProposeError::NotLeader { leader: None }));
        assert_eq!(refused.try_recv(), Ok(None));
        let left = left.pop().expect("a group");
        assert_eq!((left.len(), left[0].term), (1, None));
        assert!(open.try_recv().is_err(), "no result was sent");

        // Without a term, the error applies to these commands, too.
        let left = settle(None, left, Err(ProposeError::NotLeader { leader: None }));
        assert_eq!((left.len(), open.try_recv()), (0, Ok(None)));
    }

    /// Commands are not rejected because of the size of other commands.
    #[test]
    fn proposals_too_large_together_are_proposed_one_by_one() {
        let ((one, mut first), (two, _second)) = (waiting(Some(4), 1), waiting(None, 1));
        let too_large = || Err(ProposeError::TooLarge { bytes: 2, limit: 1 });
        let mut left = settle(Some(4), vec![one, two], too_large());
        assert_eq!(left.iter().map(Vec::len).collect::<Vec<_>>(), [1, 1]);
        assert!(first.try_recv().is_err(), "no result was sent");
        assert_eq!(settle(Some(4), left.remove(0), too_large()).len(), 0);
        assert_eq!(first.try_recv(), Ok(None));
    }

    #[test]
    fn proposal_replies_are_returned_to_their_own_callers() {
        let ((one, mut first), (two, mut second)) = (waiting(Some(4), 1), waiting(None, 2));
        let replies = vec![Reply::Done, Reply::Changed { indices: 1 }, Reply::Changed { indices: 2 }];
        assert_eq!(settle(Some(4), vec![one, two], Ok(replies.clone())).len(), 0);
        assert_eq!(first.try_recv(), Ok(Some(replies[..1].to_vec())));
        assert_eq!(second.try_recv(), Ok(Some(replies[1..].to_vec())));
    }
}
