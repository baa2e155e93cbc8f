//! Follows the elections. Starts and stops the term of the leader's thread and publishes the
//! current leader. On the leader, it also completes membership changes.

use crate::core_machine::CoreMachine;
use crate::membership::{record, removal};
use crate::peers::{Leadership, Peers};
use crate::proposer::Proposer;
use muster_model::command::Command;
use muster_model::ids::MemberId;
use muster_proto::supervise;
use muster_raft::{Member, MembershipError, Node, Role};
use muster_storage::util::clock::TermClock;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between attempts to promote a learner while another change is in progress.
const PROMOTE_RETRY: Duration = Duration::from_millis(200);

/// Starts to follow the elections. The receiver watches all changes of the leadership.
#[must_use]
pub fn follow(
    node: Node<CoreMachine>,
    clock: Arc<TermClock>,
    proposer: Proposer,
    peers: Peers,
) -> watch::Receiver<Leadership> {
    let (sender, receiver) = watch::channel(Leadership::default());
    let steward =
        Steward { node: node.clone(), proposer: proposer.clone(), peers, promoting: Arc::default() };
    supervise::spawn_vital("leadership", run(node, clock, proposer, steward, sender));
    receiver
}

async fn run(
    node: Node<CoreMachine>,
    clock: Arc<TermClock>,
    proposer: Proposer,
    steward: Steward,
    sender: watch::Sender<Leadership>,
) {
    let mut status = node.status();
    let mut comparisons = node.comparisons();
    let mut led_term = None;
    // The last leader, if it was another member.
    let mut previous: Option<u64> = None;
    loop {
        let now = status.borrow_and_update().clone();
        if let Some((id, _)) = now.leader.as_ref().filter(|(id, _)| *id != now.member) {
            previous = Some(*id);
        }
        // No decision rests on a state that may be replaced.
        let is_in_doubt = comparisons.borrow_and_update().verdict.is_in_doubt();
        let leads = now.role == Role::Leader && !is_in_doubt;
        // 1. End a term that is over before anything else.
        if led_term.is_some_and(|term| !leads || term != now.term) {
            led_term = None;
            node.machine().write().stop_leading();
        }
        let known = Leadership { term: now.term, leader: now.leader.clone(), is_ready: led_term.is_some() };
        sender.send_if_modified(|last| {
            let changed = *last != known;
            *last = known;
            changed
        });
        // 2. Start a new term with an entry of its own. All entries of earlier terms are applied
        //    before it.
        if leads && led_term.is_none() {
            clock.begin(node.machine().read().state().tick());
            let silent = previous.map(|id| (id, node.silence()));
            let event = record::elected(now.member, now.term, silent);
            let outage = node.machine().read().state().has_promised_times().then_some(Command::CountOutage);
            let first = [event].into_iter().chain(outage).collect();
            if proposer.propose_in(Some(now.term), first).await.is_ok() && still_leads(&node, now.term) {
                clock.begin(node.machine().read().state().tick());
                // The workers of the former leader register during this copy of the whole state.
                node.machine().read_then_write(
                    |machine| machine.state().full_delta(),
                    |machine, whole| machine.start_leading(now.term, whole),
                );
                led_term = Some(now.term);
                previous = None;
                sender.send_modify(|known| known.is_ready = true);
                tracing::info!(term = now.term, "leading");
            } else if still_leads(&node, now.term) {
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
        }
        // 3. Promote new members once they have caught up, and complete a change that an earlier
        //    leader did not finish.
        if led_term.is_some() {
            steward.look(&now.members, now.joint);
        }
        let changed = tokio::select! {
            changed = status.changed() => changed,
            Ok(_) = comparisons.wait_for(|known| known.verdict.is_in_doubt() != is_in_doubt) => Ok(()),
        };
        if changed.is_err() || now.role == Role::Stopped {
            node.machine().write().stop_leading();
            return;
        }
    }
}

fn still_leads(node: &Node<CoreMachine>, term: u64) -> bool {
    let status = node.status();
    let status = status.borrow();
    status.role == Role::Leader && status.term == term
}

/// Membership tasks that a leader does without a request.
#[derive(Clone)]
struct Steward {
    node: Node<CoreMachine>,
    proposer: Proposer,
    peers: Peers,
    promoting: Arc<Mutex<BTreeSet<u64>>>,
}

impl Steward {
    fn look(&self, members: &[Member], joint: bool) {
        if joint {
            let node = self.node.clone();
            supervise::spawn_vital("voter_change", async move {
                while let Err(error) = node.settle().await {
                    tracing::debug!(%error, "the change of the voters is not complete yet; retrying");
                    if node.status().borrow().role != Role::Leader {
                        return;
                    }
                    tokio::time::sleep(PROMOTE_RETRY).await;
                }
            });
        }
        for member in members {
            if !member.voter && self.promoting.lock().insert(member.id) {
                let (steward, member) = (self.clone(), member.clone());
                supervise::spawn_vital("promotion", async move {
                    steward.promote(&member).await;
                    steward.promoting.lock().remove(&member.id);
                });
            }
        }
        // An earlier leader may have died after the promotion, before it closed the admission.
        let open: Vec<u64> = self.node.machine().read().state().admissions().keys().map(|id| id.0).collect();
        for member in members.iter().filter(|member| member.voter && open.contains(&member.id)) {
            let (steward, id) = (self.clone(), member.id);
            tokio::spawn(async move { steward.close(id).await });
        }
    }

    async fn promote(&self, member: &Member) {
        let Member { id, address, .. } = member;
        let is_learner = || self.node.member(*id).is_some_and(|member| !member.voter);
        while is_learner() {
            let replaced = self
                .node
                .machine()
                .read()
                .state()
                .admissions()
                .get(&MemberId(*id))
                .and_then(|admission| admission.replace)
                .and_then(|old| self.node.member(old.0));
            let attempt = async {
                self.node.wait_caught_up(*id).await?;
                // The member may have been removed in the meantime.
                if is_learner() {
                    self.node.promote(*id, replaced.as_ref().map(|old| old.id)).await?;
                }
                Ok(())
            };
            match attempt.await {
                Ok(()) => {
                    let replaces = replaced.as_ref().map(|old| old.id);
                    tracing::info!(member = id, %address, replaces, "new member has joined as a voter");
                    self.close(*id).await;
                    if let Some(old) = replaced {
                        let detail = format!("replaced by member {id}");
                        let event = record::removed(old.id, "", detail);

                        // Only the list of events would miss it.
                        let _ = self.proposer.propose(vec![event]).await;
                        removal::dismiss(&self.peers, &old).await;
                    }
                    return;
                }
                // This member is the one to be replaced. It transfers the leadership, and the next
                // leader completes the replacement.
                Err(MembershipError::Leads { .. }) => match self.node.transfer_leader(None).await {
                    Ok(_) => return,
                    Err(error) => {
                        tracing::debug!(
                            member = id, %error,
                            "no other member can take over the leadership yet"
                        );
                        tokio::time::sleep(PROMOTE_RETRY).await;
                    }
                },
                Err(MembershipError::Refused { reason }) => {
                    tracing::debug!(member = id, reason, "the new member is not a voter yet");
                    tokio::time::sleep(PROMOTE_RETRY).await;
                }
                // The majority did not respond for a moment, but this member still leads.
                Err(MembershipError::NotLeader { .. }) if self.leads() => {
                    tokio::time::sleep(PROMOTE_RETRY).await;
                }
                Err(error) => {
                    tracing::debug!(
                        member = id, %error,
                        "another leader completes the change of the membership"
                    );
                    return;
                }
            }
        }
    }

    fn leads(&self) -> bool {
        self.node.status().borrow().role == Role::Leader
    }

    async fn close(&self, id: u64) {
        let member = MemberId(id);
        let address = self.node.member(id).map(|member| member.address).unwrap_or_default();
        let mut commands = vec![Command::CloseAdmission { member, floor: member }];
        commands.push(record::added(id, &address));
        while let Err(error) = self.proposer.propose(commands.clone()).await {
            tracing::debug!(member = id, %error, "cannot close the admission of the member yet");
            if !self.leads() {
                return;
            }
            tokio::time::sleep(PROMOTE_RETRY).await;
        }
    }
}
