//! Changes of the membership, which any member passes on to the leader.

use crate::error::ApiError;
use crate::forward::Forward;
use crate::membership::{record, removal};
use muster_model::command::Command;
use muster_model::ids::MemberId;
use muster_model::reply::Reply;
use muster_proto::member::change_members_request::Change;
use muster_proto::member::{ChangeMembersReply, ChangeMembersRequest, RemoveChange, TransferChange};
use muster_raft::{Member, MembershipError, ProposeError, Role};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum number of voters. Every entry is sent to all of them, and seven voters tolerate the loss
/// of three.
pub const VOTERS_MAX: usize = 7;
/// How long a change is attempted. It is enough for a leadership transfer, an election and two
/// entries.
const PATIENCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(50);

/// Checks whether a member may join from `address`.
///
/// # Errors
/// The first reason against it.
pub fn may_join(members: &[Member], address: &str, replace: Option<u64>) -> Result<(), ApiError> {
    if let Some(member) = replace
        && !members.iter().any(|known| known.id == member)
    {
        return Err(MembershipError::NotAMember { member }.into());
    }
    if let Some(known) = members.iter().find(|known| known.address == address)
        && replace != Some(known.id)
    {
        return Err(ApiError::AddressTaken { address: address.to_owned(), member: known.id });
    }
    let stay = || members.iter().filter(|known| Some(known.id) != replace);
    if stay().count() >= VOTERS_MAX {
        return Err(ApiError::GroupFull { members: members.len(), limit: VOTERS_MAX });
    }
    if is_local(address) && stay().any(|known| !is_local(&known.address)) {
        return Err(ApiError::LocalAddress(address.to_owned()));
    }
    Ok(())
}

/// Whether only processes on the same machine can reach this address.
fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

impl Forward {
    /// Makes a change on the current leader for this user. The call is repeated after a change of
    /// the leader; completed steps are not repeated.
    ///
    /// # Errors
    /// The leader rejects the change, or there is no leader within 15 s.
    pub async fn change_members(&self, change: Change, user: String) -> Result<ChangeMembersReply, ApiError> {
        let deadline = self.deadline(PATIENCE);
        let mut leadership = self.leadership();
        let mut last = String::from("no leader is known");
        // Whether a leader may have begun the change.
        let mut may_be_made = false;
        loop {
            let known = leadership.borrow_and_update().clone();
            may_be_made |= known.leader.is_some();
            let tried = match known.leader {
                Some((id, _)) if id == self.member() => {
                    self.change_here(&change, &user).await.map_err(ApiError::from)
                }
                Some((_, address)) => {
                    let request = ChangeMembersRequest { change: Some(change), user: user.clone() };
                    match self.peers().at(&address) {
                        Ok(mut peer) => match timeout_at(deadline, peer.change_members(request)).await {
                            Ok(Ok(reply)) => Ok(reply.into_inner()),
                            Ok(Err(status)) => Err(ApiError::Peer(Box::new(status))),
                            Err(_) => Err(ApiError::NoLeader(format!("{address} does not answer"))),
                        },
                        Err(error) => Err(ApiError::NoLeader(error.to_string())),
                    }
                }
                None => Err(ApiError::NoLeader(last.clone())),
            };
            match tried {
                Err(error) if error.passes() => last = error.to_string(),
                done => return done,
            }
            let pause = (Instant::now() + PAUSE).min(deadline);
            let _ = timeout_at(pause, leadership.changed()).await;
            if Instant::now() >= deadline {
                let error = self.no_leader(last);
                return Err(if may_be_made { error.unconfirmed() } else { error });
            }
        }
    }

    /// Makes a change on this member, which must be the leader, for this user.
    ///
    /// # Errors
    /// Those of [`MembershipError`]. [`MembershipError::NotLeader`] if another member must continue
    /// the change.
    pub async fn change_here(
        &self,
        change: &Change,
        user: &str,
    ) -> Result<ChangeMembersReply, MembershipError> {
        match change {
            Change::Remove(RemoveChange { member, force }) => self.remove_here(*member, *force, user).await,
            Change::Transfer(TransferChange { to }) => {
                let done = self.node().transfer_leader(*to).await?;
                Ok(ChangeMembersReply {
                    from: done.from,
                    to: done.to,
                    changed: done.from != done.to,
                    took_ms: u64::try_from(done.took.as_millis()).unwrap_or(u64::MAX),
                    ..ChangeMembersReply::default()
                })
            }
        }
    }

    async fn remove_here(
        &self,
        id: u64,
        force: bool,
        user: &str,
    ) -> Result<ChangeMembersReply, MembershipError> {
        let node = self.node();
        if node.member(id).is_none() {
            // The member was admitted but never joined. Its place becomes free again.
            if self.read(|state| state.admissions().contains_key(&MemberId(id))) {
                let spent = Command::CloseAdmission { member: MemberId(id), floor: MemberId(id) };
                self.propose_here(vec![spent]).await.map_err(not_proposed)?;
                return Ok(ChangeMembersReply { from: id, changed: true, ..ChangeMembersReply::default() });
            }
            // The member is already removed, probably by an earlier attempt of the same call.
            let was_one = node.status().borrow().role == Role::Leader && self.is_removed(id).await;
            return if was_one {
                Ok(ChangeMembersReply { from: id, ..ChangeMembersReply::default() })
            } else {
                Err(MembershipError::NotAMember { member: id })
            };
        }
        // The state records that the ID is used before the member is removed.
        let members = node.status().borrow().members.clone();
        let greatest = members.iter().map(|member| member.id).max().unwrap_or(id);
        let rest = members.iter().filter(|member| member.voter && member.id != id).count();
        let spent = Command::CloseAdmission { member: MemberId(id), floor: MemberId(greatest) };
        match node.may_remove(id, force).await {
            Ok(()) => {
                self.propose_here(vec![spent]).await.map_err(not_proposed)?;
            }
            // This member is the leader to be removed. The next leader continues.
            Err(MembershipError::Leads { .. }) => {
                node.transfer_leader(None).await?;
                return Err(node.not_leader());
            }
            Err(error) => return Err(error),
        }
        let member = node.remove(id, force).await?;
        tracing::info!(member = id, address = member.address, "member removed from the cluster");
        let event = record::removed(id, user, member.address.clone());
        // Only the list of events would miss it.
        let _ = self.propose_here(vec![event]).await;
        let peers = self.peers().clone();
        let address = member.address.clone();
        muster_proto::tasks::spawn(async move { removal::dismiss(&peers, &member).await });
        let warning = match rest {
            2 => "2 members vote now, and none of them may fail: add a member, or remove one more".to_owned(),
            n if n % 2 == 0 => {
                format!("{n} members vote now; {} tolerate as many failures and are faster", n - 1)
            }
            _ => String::new(),
        };
        Ok(ChangeMembersReply { from: id, changed: true, warning, address, ..ChangeMembersReply::default() })
    }

    /// Whether this ID belonged to a member that was removed. Always false on a member that does
    /// not lead.
    pub async fn is_removed(&self, id: u64) -> bool {
        let spent = self.read(|state| {
            state.last_member() >= MemberId(id) && !state.admissions().contains_key(&MemberId(id))
        });
        // The membership is read after the state, so it is at least as new.
        spent && self.node().is_absent(id).await.unwrap_or(false)
    }

    /// Admits a member and returns its ID. The same request always receives the same ID. Only on
    /// the leader.
    ///
    /// # Errors
    /// Those of [`ApiError`].
    pub async fn admit(
        &self,
        request: String,
        address: String,
        replace: Option<u64>,
    ) -> Result<u64, ApiError> {
        let node = self.node();
        let members = node.status().borrow().members.clone();
        let again = self
            .read(|state| state.admissions().iter().find(|(_, a)| a.request == request).map(|(id, _)| id.0));
        if again.is_none() {
            may_join(&members, &address, replace)?;
        }
        let floor = MemberId(members.iter().map(|member| member.id).max().unwrap_or(0));
        let command =
            Command::AdmitMember { request, address: address.clone(), replace: replace.map(MemberId), floor };
        let id = match self.propose_here(vec![command]).await?.into_iter().next() {
            Some(Reply::Admitted { member }) => member.0,
            Some(Reply::Rejected(rejection)) => return Err(rejection.into()),
            _ => {
                return Err(ApiError::Stopped("unexpected reply to the admission of a member".to_owned()));
            }
        };
        if node.member(id).is_none() {
            node.add_learner(id, address.clone()).await?;
        }
        tracing::info!(
            member = id, %address, replaces = replace,
            "new member admitted; it catches up before it votes"
        );
        Ok(id)
    }
}

fn not_proposed(error: ProposeError) -> MembershipError {
    match error {
        ProposeError::NotLeader { leader } | ProposeError::Unknown { leader } => {
            MembershipError::NotLeader { leader }
        }
        error @ (ProposeError::TooLarge { .. } | ProposeError::Fatal { .. }) => {
            MembershipError::Fatal { reason: error.to_string() }
        }
    }
}
