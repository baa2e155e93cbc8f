//! Membership operations of the API: a token for a new member, the removal of a member, and a
//! leadership transfer. Operations that need the leader are forwarded to it.

use crate::service::Service;
use muster_model::cluster_event::ClusterEventKind;
use muster_node::error::ApiError;
use muster_node::membership::changes::may_join;
use muster_node::membership::record;
use muster_proto::api::PrepareMemberReply;
use muster_proto::member::change_members_request::Change;
use muster_proto::member::{ChangeMembersReply, RemoveChange, TransferChange};
use muster_proto::tls::AuthorityHash;
use muster_security::{JOIN_SECONDS, JoinClaims};
use muster_storage::util::clock::wall_ms;

impl Service {
    /// Checks that a member could join from `address`, and creates a join token for it.
    ///
    /// # Errors
    /// Another member has the address, there are too many members, or the member to replace does
    /// not exist.
    pub async fn prepare_member(
        &self,
        address: &str,
        replace: Option<u64>,
    ) -> Result<PrepareMemberReply, ApiError> {
        muster_security::access::call::changes(address);
        self.forward.catch_up().await?;
        let members = self.forward.node().status().borrow().members.clone();
        // Without an address, the token is for a worker.
        if !address.is_empty() || replace.is_some() {
            may_join(&members, address, replace)?;
        }
        let now = u64::try_from(wall_ms() / 1_000).unwrap_or_default();
        let claims = JoinClaims {
            replaces: replace,
            authority: self.authority_hash().await,
            only_workers: address.is_empty() && replace.is_none(),
            id: None,
            listed: Some(JoinClaims::new_id()),
        };
        let by =
            muster_security::access::call::current().map(|call| call.caller.user.clone()).unwrap_or_default();
        crate::access::identities::list(&self.forward, &claims, JOIN_SECONDS, by).await?;
        Ok(PrepareMemberReply {
            join_token: self.gate.secret().join_token_with(&self.cluster_id, &claims, now + JOIN_SECONDS),
            good_seconds: JOIN_SECONDS,
            members: members.into_iter().filter(|m| Some(m.id) != replace).map(|m| m.address).collect(),
            cluster_id: self.cluster_id.to_string(),
        })
    }

    /// The hash of the CA for join tokens. `None` if the cluster has none.
    pub(crate) async fn authority_hash(&self) -> Option<AuthorityHash> {
        // The first member of a new or restored cluster has its CA before the state has it.
        if self.secrets.authority.get().is_some() {
            self.await_authority().await;
        }
        self.forward
            .read(|state| state.authority().map(|authority| AuthorityHash::of(&authority.certificate)))
    }

    /// Removes a member. If it is the leader, another member becomes the leader first.
    ///
    /// # Errors
    /// Those of `MembershipError`, or there is no leader.
    pub async fn remove_member(
        &self,
        member: u64,
        force: bool,
        user: String,
    ) -> Result<ChangeMembersReply, ApiError> {
        muster_security::access::call::changes(format!("member {member}"));
        self.forward.change_members(Change::Remove(RemoveChange { member, force }), user).await
    }

    /// Transfers the leadership to `to`. `None` selects any other member.
    ///
    /// # Errors
    /// Those of `MembershipError`, or there is no leader.
    pub async fn transfer_leader(
        &self,
        to: Option<u64>,
        user: String,
    ) -> Result<ChangeMembersReply, ApiError> {
        let done = self.forward.change_members(Change::Transfer(TransferChange { to }), user.clone()).await?;
        if done.changed {
            // The new leader records it. Only the list of events would miss it.
            let id = format!("transferred-{:032x}", rand::random::<u128>());
            let what = (ClusterEventKind::LeaderTransferred, done.to);
            let event = record::member_event(id, &user, what, String::new());
            let _ = self.forward.propose(vec![event]).await;
        }
        Ok(done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_raft::{Member, MembershipError};

    #[test]
    fn member_may_join_from_a_free_address_up_to_the_limit() {
        let member = |id: u64| Member { id, address: format!("m{id}:1"), voter: true };
        let three: Vec<Member> = (1..=3).map(member).collect();
        assert!(may_join(&three, "m4:1", None).is_ok());
        assert!(may_join(&three, "m2:1", Some(2)).is_ok(), "the same machine with a new disk");
        assert!(may_join(&three, "m4:1", Some(2)).is_ok());
        assert!(matches!(may_join(&three, "m2:1", None), Err(ApiError::AddressTaken { member: 2, .. })));
        assert!(matches!(may_join(&three, "m2:1", Some(3)), Err(ApiError::AddressTaken { member: 2, .. })));
        assert!(matches!(
            may_join(&three, "m4:1", Some(9)),
            Err(ApiError::Member(MembershipError::NotAMember { member: 9 }))
        ));
        let seven: Vec<Member> = (1..=7).map(member).collect();
        assert!(matches!(may_join(&seven, "m8:1", None), Err(ApiError::GroupFull { members: 7, limit: 7 })));
        assert!(may_join(&seven, "m8:1", Some(1)).is_ok());
    }

    #[test]
    fn member_on_loopback_joins_only_members_on_its_machine() {
        let one = |address: &str| [Member { id: 1, address: address.to_owned(), voter: true }];
        for local in ["127.0.0.1:7071", "localhost:7071", "[::1]:7071"] {
            assert!(may_join(&one("127.0.0.1:7070"), local, None).is_ok(), "{local}");
            let refused = may_join(&one("10.0.0.1:7070"), local, None);
            assert!(matches!(refused, Err(ApiError::LocalAddress(_))), "{local}");
            assert!(may_join(&one("10.0.0.1:7070"), local, Some(1)).is_ok(), "no other member stays");
        }
        assert!(may_join(&one("127.0.0.1:7070"), "10.0.0.1:7071", None).is_ok());
    }
}
