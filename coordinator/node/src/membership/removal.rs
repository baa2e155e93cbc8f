//! Detects that this member was removed from the cluster. A removed member receives no log entries,
//! so the log cannot inform it. The leader notifies it at the removal. If it was down at that time,
//! it asks the other members after a while without messages from a leader.
//!
//! The removal is recorded in `DIR/removed`, so that the directory is never used again under its
//! ID.

use crate::core_machine::CoreMachine;
use crate::peers::Peers;
use muster_proto::member::{RemovedNotice, StandingRequest};
use muster_raft::{Member, Node, Role};
use muster_security::{SecretError, write_private};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

/// Time without messages from a leader after which a member asks whether it was removed. It is
/// longer than an election.
const SILENCE: Duration = Duration::from_secs(3);
/// Interval between rounds of requests.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Timeout of a request.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Number of attempts to notify a removed member.
const DISMISS_TRIES: u32 = 5;

/// The path of the file that records the removal.
fn file(dir: &Path) -> PathBuf {
    dir.join("removed")
}

/// Whether the member of this directory was removed.
#[must_use]
pub fn was_removed(dir: &Path) -> bool {
    file(dir).exists()
}

/// Detects and records that this member was removed.
#[derive(Clone)]
pub struct Standing {
    dir: PathBuf,
    member: u64,
    cluster: String,
    removed: watch::Sender<bool>,
}

impl Standing {
    #[must_use]
    pub fn new(dir: &Path, member: u64, cluster: &str) -> Self {
        let removed = watch::Sender::new(false);
        Self { dir: dir.to_owned(), member, cluster: cluster.to_owned(), removed }
    }

    /// Watches whether this member was removed.
    #[must_use]
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Records the removal and stops this member.
    ///
    /// # Errors
    /// The file cannot be written. The member stops anyway, and asks again at its next start.
    pub fn leave(&self) -> Result<(), SecretError> {
        let text = format!("member {} was removed from cluster {}", self.member, self.cluster);
        let written = write_private(&file(&self.dir), &text);
        self.removed.send_replace(true);
        written
    }

    /// Asks the other members whenever no leader has sent a message for a while, until this member
    /// stops.
    pub async fn watch(self, node: Node<CoreMachine>, peers: Peers, known: Vec<String>) {
        let mut known: BTreeSet<String> = known.into_iter().collect();
        loop {
            let (role, members) = {
                let status = node.status();
                let status = status.borrow();
                (status.role, status.members.clone())
            };
            if role == Role::Stopped || *self.removed.borrow() {
                return;
            }
            known.extend(
                members.into_iter().filter(|member| member.id != self.member).map(|member| member.address),
            );
            let silent = node.silence();
            if role == Role::Leader || silent < SILENCE {
                tokio::time::sleep(SILENCE.saturating_sub(silent).max(ASK_EVERY)).await;
                continue;
            }
            for address in known.clone() {
                let Some(answer) = self.ask(&peers, &address).await else { continue };
                if answer.leads && answer.removed {
                    if let Err(error) = self.leave() {
                        tracing::error!(
                            %error,
                            "cannot record that this member was removed; it stops anyway and asks again at \
                            its next start"
                        );
                    }
                    return;
                }
                // All members that this one knew may have been replaced since.
                known.extend(answer.members);
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn ask(&self, peers: &Peers, address: &str) -> Option<muster_proto::member::StandingReply> {
        let mut peer = peers.at(address).ok()?;
        let asked = peer.standing(StandingRequest { member: self.member });
        let answer = tokio::time::timeout(ANSWER_WITHIN, asked).await.ok()?.ok()?.into_inner();
        // The address of this member may be among the addresses of the others.
        (answer.member != self.member).then_some(answer)
    }
}

/// Notifies a removed member, if it is reachable.
pub async fn dismiss(peers: &Peers, member: &Member) {
    for _ in 0..DISMISS_TRIES {
        let told = async {
            let mut peer = peers.at(&member.address).map_err(|error| error.to_string())?;
            let notice = peer.removed(RemovedNotice { member: member.id });
            match tokio::time::timeout(ANSWER_WITHIN, notice).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(status)) => Err(status.message().to_owned()),
                Err(_) => Err("no answer".to_owned()),
            }
        };
        match told.await {
            Ok(()) => return,
            Err(reason) => tracing::debug!(member = member.id, reason, "cannot notify a removed member"),
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}
