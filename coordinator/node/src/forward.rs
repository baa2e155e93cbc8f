//! Forwards proposals to the current leader, and delays reads until they are linearizable, unless
//! the caller accepts stale answers ([`crate::stale`]). Calls are repeated after a change of
//! the leader. This is safe, because every command sent this way is idempotent: it has a request ID
//! or, like a registration, the same effect when repeated.

use crate::core_machine::CoreMachine;
use crate::credentials::{InForce, Recorder, withdraws};
use crate::error::ApiError;
use crate::holds::{MeasuredHold, Slice};
use crate::membership::majority::Majority;
use crate::peers::{Leadership, Peers};
use crate::proposer::Proposer;
use crate::{audit, disk_handover, stale};
use futures::future::BoxFuture;
use muster_model::command::Command;
use muster_model::reply::{Replies, Reply};
use muster_model::time::Tick;
use muster_proto::caller::is_without_effect;
use muster_proto::convert::{pack, unpack};
use muster_proto::member::Commands;
use muster_raft::{Node, ProposeError, ReadError};
use muster_security::access;
use muster_state::State;
use muster_storage::disk_space::{DiskFull, Room};
use muster_storage::util::clock::wall_ms;
use std::any::type_name_of_val;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a call tries to reach a leader.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// How long a call waits for a leader if it is known that no majority answers.
const WITHOUT_MAJORITY: Duration = Duration::from_secs(1);
/// Interval between attempts while the leader has not changed.
pub const PAUSE: Duration = Duration::from_millis(50);

/// A leader that has heard from a majority within this time expects that it still leads. That is two
/// heartbeats and their answers.
const HEARD_WITHIN: Duration = Duration::from_millis(400);

/// How long the answer to a revocation waits for the store.
const RECORDED_WITHIN: Duration = Duration::from_secs(3);
/// The warning in that answer if the store has failed.
const UNRECORDED: &str = "the change is in force, but not yet recorded in the store; until the store works again, a \
                          restore of an earlier backup would undo it";

/// The result of a proposal that is bound to a term.
pub enum InTerm {
    Replied(Reply),
    /// This member does not lead the term any more. If the command `may_be_logged`, another leader may
    /// still commit it.
    Over {
        may_be_logged: bool,
    },
}

/// Sends calls to the leader. Cloning it is cheap.
#[derive(Clone)]
pub struct Forward(Arc<Shared>);

struct Shared {
    node: Node<CoreMachine>,
    proposer: Proposer,
    peers: Peers,
    leadership: watch::Receiver<Leadership>,
    member: u64,
    room: Room,
    majority: Majority,
    recorder: Recorder,
}

impl Forward {
    #[must_use]
    pub fn new(
        node: Node<CoreMachine>,
        proposer: Proposer,
        peers: Peers,
        leadership: watch::Receiver<Leadership>,
        member: u64,
        room: Room,
        recorder: Recorder,
    ) -> Self {
        let majority = Majority::watch(node.clone(), peers.clone());
        Self(Arc::new(Shared { node, proposer, peers, leadership, member, room, majority, recorder }))
    }

    /// This member of the Raft group.
    #[must_use]
    pub fn node(&self) -> &Node<CoreMachine> {
        &self.0.node
    }

    /// Watches the current leader.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Connections to the other members.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }

    /// This member's ID.
    #[must_use]
    pub fn member(&self) -> u64 {
        self.0.member
    }

    /// Reads the state after the last applied entry. Log entries wait meanwhile, so an answer that grows with
    /// a job or the cluster needs [`Forward::read_slices`].
    pub fn read<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        let _hold = MeasuredHold::begin(type_name_of_val(&look));
        look(self.0.node.machine().read().state())
    }

    /// Like [`Forward::read`], with what this member keeps beside the state.
    pub fn read_machine<T>(&self, look: impl FnOnce(&CoreMachine) -> T) -> T {
        let _hold = MeasuredHold::begin(type_name_of_val(&look));
        look(&self.0.node.machine().read())
    }

    /// Repeats `look` until its slice has admitted all steps, and returns its last result. Log entries and
    /// other calls are handled in between, so `look` has to keep its position by a key.
    pub async fn read_slices<T>(&self, mut look: impl FnMut(&State, Tick, &mut Slice) -> T) -> T {
        loop {
            {
                let _hold = MeasuredHold::begin(type_name_of_val(&look));
                let mut slice = Slice::default();
                let machine = self.0.node.machine().read();
                let seen = look(machine.state(), machine.tick_now(), &mut slice);
                if !slice.is_cut() {
                    return seen;
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Like [`Forward::read`], and waits until the rows of everything that was read are stored.
    ///
    /// # Errors
    /// This member stops.
    pub async fn read_stored<T>(&self, look: impl FnOnce(&State) -> T) -> Result<T, ReadError> {
        let (seen, applied) = {
            let _hold = MeasuredHold::begin(type_name_of_val(&look));
            let machine = self.0.node.machine().read();
            (look(machine.state()), machine.applied())
        };
        self.0.node.wait_applied(applied).await?;
        Ok(seen)
    }

    /// Like [`Forward::read`], with the tick that a new log entry would have now.
    pub fn read_now<T>(&self, look: impl FnOnce(&State, Tick) -> T) -> T {
        let _hold = MeasuredHold::begin(type_name_of_val(&look));
        let machine = self.0.node.machine().read();
        look(machine.state(), machine.tick_now())
    }

    /// When a call must give up that may usually take `patience`. Soon if no majority answers.
    pub(crate) fn deadline(&self, patience: Duration) -> Instant {
        let is_missing = self.0.majority.missing().is_some();
        Instant::now() + if is_missing { patience.min(WITHOUT_MAJORITY) } else { patience }
    }

    /// Whether it is known that no majority answers.
    #[must_use]
    pub fn lacks_majority(&self) -> bool {
        self.0.majority.missing().is_some()
    }

    /// The error of a call that found no leader in time.
    pub(crate) fn no_leader(&self, reason: String) -> ApiError {
        self.0.majority.missing().map_or(ApiError::NoLeader(reason), ApiError::NoMajority)
    }

    /// The disk space of this member, and reports about the others'.
    #[must_use]
    pub fn room(&self) -> &Room {
        &self.0.room
    }

    /// Checks that there is disk space for these commands. Without it, new jobs are rejected, but
    /// all other commands are accepted.
    ///
    /// # Errors
    /// [`ApiError::DiskFull`]. [`ApiError::NoLeader`] if a member with space is about to take over or has
    /// just done so, and the caller has to try again.
    pub fn check_room(&self, commands: &[Command]) -> Result<(), ApiError> {
        let grows = |command: &Command| {
            matches!(
                command,
                Command::Submit { .. } | Command::SubmitHeld { .. } | Command::SubmitPart { .. }
            ) || matches!(command, Command::Fire(step) if step.submits())
        };
        if !commands.iter().any(grows) {
            return Ok(());
        }
        self.accepts_jobs().map_err(|full| match disk_handover::successor(&self.0.node, &self.0.room) {
            Some(to) => ApiError::NoLeader(format!("{full}; member {to} takes over the leadership")),
            // Only the disks of the next leader matter.
            None if self.0.node.peers().is_none() => ApiError::NoLeader("this member no longer leads".into()),
            None => ApiError::DiskFull(full.to_string()),
        })
    }

    /// Whether there is disk space for new jobs. Only meaningful on the leader.
    ///
    /// # Errors
    /// The disks that are full.
    pub fn accepts_jobs(&self) -> Result<(), DiskFull> {
        let status = self.0.node.status();
        let voters: Vec<u64> =
            status.borrow().members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        self.0.room.admit(&voters)
    }

    /// Proposes commands on this member only.
    ///
    /// # Errors
    /// Those of [`ProposeError`], among them that this member does not lead.
    pub async fn propose_here(&self, commands: Vec<Command>) -> Result<Replies, ProposeError> {
        self.0.proposer.propose(commands).await
    }

    /// Proposes commands on the current leader. If they carry out the call of a user, the audit log gets its
    /// entry with them.
    ///
    /// # Errors
    /// There is no leader within 5 s, the batch is too large, or another error of [`ApiError`].
    /// [`ApiError::Unconfirmed`] if the commands may be in the log and take effect later.
    pub fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Replies, ApiError>> {
        Box::pin(async move {
            let revokes = commands.iter().any(withdraws);
            let replies = self.propose_audited(commands).await?;
            let is_unrecorded = revokes && !self.record_credentials().await;
            if is_unrecorded && !replies.iter().all(|reply| matches!(reply, Reply::Rejected(_))) {
                access::call::warn(UNRECORDED.to_owned());
            }
            Ok(replies)
        })
    }

    async fn propose_audited(&self, mut commands: Vec<Command>) -> Result<Replies, ApiError> {
        let Some(call) = self.read(|state| audit::announced(state, &commands)) else {
            return self.propose_on_leader(commands).await;
        };
        commands.insert(0, call);
        let mut replies = self.propose_on_leader(commands).await?;
        access::call::record();
        // The first reply is that to the entry.
        if !replies.is_empty() {
            replies.remove(0);
        }
        Ok(replies)
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.0.recorder
    }

    /// Records in the store which credentials are in force. A failure is repeated later, because an outage of the
    /// store must prevent neither a revocation nor a backup. Returns whether the store has the record.
    pub async fn record_credentials(&self) -> bool {
        let reason = match tokio::time::timeout(RECORDED_WITHIN, self.write_credentials()).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer in time".to_owned(),
        };
        tracing::warn!(
            reason,
            "the store lacks the latest revocations; the write is repeated; until then, restore with --revoke-tokens"
        );
        false
    }

    pub(crate) fn write_credentials(&self) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let number = self.0.recorder.begin();
            self.catch_up().await?;
            // The machine does not count the entries without commands.
            let applied = *self.0.node.applied().borrow();
            let current = self.read_machine(|machine| {
                let state = machine.state();
                let is_recorded = state.rules().revocations_are_recorded();
                is_recorded.then(|| (applied.max(machine.applied()), InForce::of(state)))
            });
            let Some((index, in_force)) = current else {
                self.0.recorder.end(number);
                return Ok(());
            };
            Ok(self.0.recorder.write(number, index, in_force).await?)
        })
    }

    async fn propose_on_leader(&self, commands: Vec<Command>) -> Result<Replies, ApiError> {
        let deadline = self.deadline(PATIENCE);
        let mut leadership = self.0.leadership.clone();
        let mut last = String::from("no leader is known");
        // Whether a leader may have written the commands to its log.
        let mut may_be_logged = false;
        loop {
            let known = leadership.borrow_and_update().clone();
            match known.leader {
                Some((id, _)) if id == self.0.member => match self.check_room(&commands) {
                    Ok(()) => match timeout_at(deadline, self.0.proposer.propose(commands.clone())).await {
                        Ok(Ok(replies)) => return Ok(replies),
                        Ok(Err(error @ (ProposeError::NotLeader { .. } | ProposeError::Unknown { .. }))) => {
                            may_be_logged |= matches!(error, ProposeError::Unknown { .. });
                            last = error.to_string();
                        }
                        Ok(Err(error @ ProposeError::Fatal { .. })) => {
                            return Err(ApiError::from(error).unconfirmed());
                        }
                        Ok(Err(error)) => return Err(error.into()),
                        Err(_) => {
                            return Err(self.no_leader("no majority answered".to_owned()).unconfirmed());
                        }
                    },
                    Err(ApiError::NoLeader(reason)) => last = reason,
                    Err(error) => return Err(error),
                },
                Some((_, ref address)) => {
                    let asked = timeout_at(deadline, Box::pin(self.ask(address, &commands)));
                    // If the leader hangs, its successor is called as soon as it is known.
                    let answer = tokio::select! {
                        answer = asked => answer,
                        () = replaced(&mut leadership, &known) => {
                            may_be_logged = true;
                            continue;
                        }
                    };
                    may_be_logged |= match &answer {
                        Ok(Ok(_)) => false,
                        Ok(Err(status)) => !is_without_effect(status),
                        Err(_) => true,
                    };
                    match answer {
                        Ok(Ok(replies)) => return Ok(replies),
                        Ok(Err(status))
                            if matches!(
                                status.code(),
                                tonic::Code::InvalidArgument | tonic::Code::Unauthenticated
                            ) =>
                        {
                            return Err(ApiError::BadRequest(status.message().to_owned()));
                        }
                        Ok(Err(status)) if status.code() == tonic::Code::ResourceExhausted => {
                            return Err(ApiError::DiskFull(status.message().to_owned()));
                        }
                        Ok(Err(status)) => last = format!("{address}: {}", status.message()),
                        Err(_) => last = format!("{address} does not answer"),
                    }
                }
                None => {}
            }
            let pause = (Instant::now() + PAUSE).min(deadline);
            let _ = timeout_at(pause, leadership.changed()).await;
            if Instant::now() >= deadline {
                let error = self.no_leader(last);
                return Err(if may_be_logged { error.unconfirmed() } else { error });
            }
        }
    }

    async fn ask(&self, address: &str, commands: &Vec<Command>) -> Result<Replies, tonic::Status> {
        let mut peer = self.0.peers.at(address).map_err(|error| ApiError::NoLeader(error.to_string()))?;
        let answer = peer.propose(Commands { commands: pack(commands) }).await?.into_inner();
        unpack(&answer.replies).map_err(|error| tonic::Status::internal(error.to_string()))
    }

    /// Proposes one command. A rejection is an error.
    ///
    /// # Errors
    /// Those of [`Forward::propose`], and rejections by the state.
    pub async fn one(&self, command: Command) -> Result<Reply, ApiError> {
        match self.propose(vec![command]).await?.into_iter().next() {
            Some(Reply::Rejected(rejection)) => Err(rejection.into()),
            Some(reply) => Ok(reply),
            None => Err(ApiError::Stopped("the leader returned an empty reply".to_owned())),
        }
    }

    /// The term that this member seems to lead. If it does, its state has everything that was acknowledged.
    /// Only [`Forward::one_in`] proves it.
    #[must_use]
    pub fn led_term(&self) -> Option<u64> {
        let is_heard = self.0.node.majority_silence().is_some_and(|silence| silence < HEARD_WITHIN);
        let known = self.0.leadership.borrow();
        (known.is_ready && is_heard).then_some(known.term)
    }

    /// Proposes a command that follows from what was read after [`Forward::led_term`]. Its commit in that
    /// term proves that the read was current, which saves the round trip of [`Forward::catch_up`].
    ///
    /// # Errors
    /// Those of [`Forward::propose`].
    pub async fn one_in(&self, term: u64, command: Command) -> Result<InTerm, ApiError> {
        let call = self.read(|state| audit::announced(state, std::slice::from_ref(&command)));
        let is_audited = call.is_some();
        let commands: Vec<Command> = call.into_iter().chain([command]).collect();
        self.check_room(&commands)?;
        let proposed = self.0.proposer.propose_in(Some(term), commands);
        let mut replies = match timeout_at(self.deadline(PATIENCE), proposed).await {
            Ok(Ok(replies)) => replies,
            Ok(Err(ProposeError::NotLeader { .. })) => return Ok(InTerm::Over { may_be_logged: false }),
            Ok(Err(ProposeError::Unknown { .. })) => return Ok(InTerm::Over { may_be_logged: true }),
            Ok(Err(error @ ProposeError::Fatal { .. })) => return Err(ApiError::from(error).unconfirmed()),
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => return Err(self.no_leader("no majority answered".to_owned()).unconfirmed()),
        };
        if is_audited {
            access::call::record();
        }
        let reply = replies.pop().map(InTerm::Replied);
        reply.ok_or_else(|| ApiError::Stopped("the leader returned an empty reply".to_owned()))
    }

    /// Waits until a read on this member sees everything that was acknowledged before the call.
    /// Without a leader, a caller that accepts stale answers may read the state as it is.
    ///
    /// # Errors
    /// There is no leader within 5 s, or within 1 s if no majority answers.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let verdict = self.0.node.verdict();
            if verdict.is_in_doubt() {
                // A repair or the first comparison may end while the call waits.
                return self.catch_up_with_leader().await.map_err(|_| ApiError::StateInDoubt(verdict));
            }
            // The caller has been told that there is no leader, and asks again for whatever is known.
            if self.0.majority.missing().is_some() && stale::accept(|| self.known_until()) {
                return Ok(());
            }
            match self.catch_up_with_leader().await {
                Err(ApiError::NoLeader(_) | ApiError::NoMajority(_))
                    if stale::accept(|| self.known_until()) =>
                {
                    Ok(())
                }
                outcome => outcome,
            }
        })
    }

    /// When this member applied its last log entry, ms since 1970. `None` if that was before its
    /// start.
    fn known_until(&self) -> Option<i64> {
        let ago = self.0.node.machine().read().applied_ago()?;
        Some(wall_ms().saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX)))
    }

    async fn catch_up_with_leader(&self) -> Result<(), ApiError> {
        let deadline = self.deadline(PATIENCE);
        let mut leadership = self.0.leadership.clone();
        loop {
            let known = leadership.borrow_and_update().clone();
            let asked = timeout_at(deadline, self.0.node.linearizable_read_index());
            let answer = tokio::select! {
                answer = asked => answer,
                () = replaced(&mut leadership, &known) => continue,
            };
            let last = match answer {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => ApiError::from(error),
                Err(_) => return Err(self.no_leader("no majority answered".to_owned())),
            };
            let pause = (Instant::now() + PAUSE).min(deadline);
            let _ = timeout_at(pause, leadership.changed()).await;
            if Instant::now() >= deadline {
                return Err(match last {
                    ApiError::NoLeader(reason) => self.no_leader(reason),
                    last => last,
                });
            }
        }
    }
}

/// Waits until a leader other than the one in `known` is known.
pub async fn replaced(leadership: &mut watch::Receiver<Leadership>, known: &Leadership) {
    let another = |now: &Leadership| now.leader.is_some() && now.leader != known.leader;
    let gone = leadership.wait_for(another).await.is_err();
    if gone {
        // This member is stopping, and the call ends with it.
        std::future::pending::<()>().await;
    }
}
