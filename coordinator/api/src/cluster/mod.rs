//! The status of the cluster's members: the leader, the majority, and the standing of each member.

mod availability;
pub mod backup;
pub mod drill;
pub mod event_stream;
pub mod events;
pub mod faults;
pub mod member;
pub mod membership;
mod restart;
pub(crate) mod scrape;
pub mod settings;
pub(crate) mod unreachable;

use crate::access::visible::id_of;
use crate::service::Service;
use muster_documents::{ClusterDoc, MemberDoc, MemberFaultKind, NoMajority, StateVerdict, StoreFaultKind};
use muster_model::values::rfc3339::rfc3339;
use muster_model::workers::worker::{OLD_SHIM_LABEL, WorkerState};
use muster_node::compat::versions::outdated;
use muster_node::core_machine::CoreMachine;
use muster_node::membership::standing;
use muster_proto::member::{self as wire, StandingReply};
use muster_proto::tls::Fault;
use muster_raft::{Member, Node, Status};
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Timeout after which a member counts as unreachable.
const STANDING_WITHIN: Duration = Duration::from_millis(700);
/// A leader that does not answer still leads if it sends a message within this time. Followers wait
/// about as long before they elect another one.
const HEARD_WITHIN: Duration = Duration::from_secs(1);
/// Interval between two looks for such a message.
const LOOK: Duration = Duration::from_millis(50);

/// A member and its standing. `None` if it does not answer.
type Asked = (Member, Option<StandingReply>);

/// Why other machines cannot connect to a member.
#[derive(Debug, PartialEq, Eq)]
struct MemberFault {
    kind: MemberFaultKind,
    text: String,
}

impl MemberFault {
    fn of(fault: &Fault) -> Self {
        let kind = match fault {
            Fault::Expired(_) => MemberFaultKind::CertificateExpired,
            _ => MemberFaultKind::Handshake,
        };
        Self { kind, text: fault.to_string() }
    }
}

impl Service {
    /// `muster cluster status`. Works without a leader. Asks the other members.
    pub async fn cluster(&self) -> ClusterDoc {
        let (node, began) = (self.forward.node(), Instant::now());
        let status = node.status().borrow().clone();
        let asked = status.members.iter().map(async |member| self.standing_of(&status, member).await);
        let (version, backup) = self.forward.read(|state| (state.version(), state.last_backup()));
        let outdated = outdated(&self.forward);
        // Both ask all members, and must not wait for each other if some hang.
        let (asked, outdated) = futures::join!(futures::future::join_all(asked), outdated);
        let (asked, faults): (Vec<Asked>, Vec<Option<MemberFault>>) = asked.into_iter().unzip();
        let is_silent = |id: u64| asked.iter().any(|(member, reply)| member.id == id && reply.is_none());
        let is_heard = match &status.leader {
            Some((id, _)) if is_silent(*id) => still_leads(node, *id, began).await,
            _ => false,
        };
        let mut doc = members_doc(&status, &asked, is_heard, wall_ms());
        set_new_leader(&mut doc, &node.status().borrow());
        for (member, fault) in doc.members.iter_mut().zip(faults) {
            (member.fault_kind, member.fault) = fault.map(|fault| (fault.kind, fault.text)).unzip();
        }
        doc.cluster_id = self.cluster_id.to_string();
        env!("CARGO_PKG_VERSION").clone_into(&mut doc.version);
        doc.cluster_version = version.0;
        doc.outdated = outdated.iter().map(ToString::to_string).collect();
        doc.staging = self.drills.staging;
        doc.different_settings = settings::differences(asked.iter().filter_map(|(_, reply)| reply.as_ref()));
        doc.old_shims = self.forward.read(|state| {
            let there = state.workers().filter(|worker| worker.state != WorkerState::Lost);
            let old = there.filter(|worker| worker.spec.labels.contains_key(OLD_SHIM_LABEL));
            old.map(|worker| worker.spec.name.clone()).collect()
        });
        doc.stalled_jobs = self.forward.read(|state| {
            let stalled = state.live().filter(|attempt| attempt.verdicts.is_stalled());
            let jobs: std::collections::BTreeSet<u64> =
                stalled.map(|attempt| id_of(state, attempt.at.job)).collect();
            jobs.into_iter().filter(|id| *id != 0).collect()
        });
        let of_leader = asked.iter().find(|(member, _)| doc.leader == Some(member.id));
        if let Some((_, Some(leader))) = of_leader {
            doc.store_room =
                self.forward.read(|state| crate::artifacts::store_room::for_caller(state, leader));
        }
        doc.mlflow = self.forward.read(crate::automation::mlflow::notes::server);
        doc.late_job_records = self.forward.read_now(crate::records::late_records);
        doc.last_backup = backup.map(|wall| rfc3339(wall.0));
        doc.missing_backup = asked.iter().find_map(|(_, reply)| reply.as_ref()?.missing_backup.clone());
        if self.store.daily_backup().is_on() {
            doc.recovery_key = self.forward.read(muster_node::backup::key_copy::state_of);
        }
        doc
    }

    /// The standing of the member, and the fault of its certificate.
    async fn standing_of(&self, status: &Status, member: &Member) -> (Asked, Option<MemberFault>) {
        let standing = if member.id == status.member {
            Ok(StandingReply {
                settings: self.settings.hashes(),
                ..standing::own(&self.forward, &self.store)
            })
        } else {
            standing::ask_why(self.forward.peers(), member, STANDING_WITHIN).await
        };
        let fault = match &standing {
            Ok(reply) => {
                self.certificate_ends.note(reply);
                expired(reply.certificate_ends, wall_ms())
            }
            Err(fault) => {
                let seen = fault.as_ref().and_then(|fault| seen_from(status.member, fault));
                // A member that has stopped does not show its certificate.
                seen.or_else(|| expired(self.certificate_ends.of(member.id), wall_ms()))
            }
        };
        ((member.clone(), standing.ok()), fault)
    }
}

/// Whether this member still follows the leader, and has heard it after `began`. The last message
/// before that may be from shortly before the death of the leader.
async fn still_leads(node: &Node<CoreMachine>, leader: u64, began: Instant) -> bool {
    let leads = || node.status().borrow().leader.as_ref().is_some_and(|(id, _)| *id == leader);
    while leads() {
        let is_heard = node.silence() < began.elapsed();
        if !is_heard && began.elapsed() >= HEARD_WITHIN {
            return false;
        }
        // The first message of a new leader can come just before the status names it.
        tokio::time::sleep(LOOK).await;
        if is_heard {
            return leads();
        }
    }
    false
}

/// Adds a leader that was elected while the members were asked. `now`: the current status.
fn set_new_leader(doc: &mut ClusterDoc, now: &Status) {
    let Some((id, _)) = now.leader.as_ref().filter(|_| doc.leader.is_none() && doc.no_majority().is_none())
    else {
        return;
    };
    if let Some(member) = doc.members.iter_mut().find(|m| m.id == *id && m.role == "follower") {
        "leader".clone_into(&mut member.role);
        (doc.leader, doc.term) = (Some(*id), now.term);
    }
}

/// The fault of a member whose certificate has expired. Its open connections still work, so it can
/// answer.
fn expired(certificate_ends: Option<u64>, now_ms: i64) -> Option<MemberFault> {
    let now = u64::try_from(now_ms / 1_000).unwrap_or_default();
    certificate_ends.filter(|ends| now > *ends).map(|ends| MemberFault::of(&Fault::Expired(ends)))
}

/// The fault that `member` found when it connected to another one, for people on any machine.
fn seen_from(member: u64, fault: &Fault) -> Option<MemberFault> {
    match fault {
        // The member reports its own certificate itself.
        Fault::Own(_) => None,
        Fault::Rejected(why) => {
            let text = format!("it rejected the certificate of member {member}: {why}");
            Some(MemberFault { kind: MemberFaultKind::Handshake, text })
        }
        fault => Some(MemberFault::of(fault)),
    }
}

/// The part of the document that follows from the answers of the members. `is_heard`: the leader
/// has just sent a message to this member.
fn members_doc(status: &Status, asked: &[Asked], is_heard: bool, now: i64) -> ClusterDoc {
    let small = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let voters = small(asked.iter().filter(|(member, _)| member.voter).count());
    let answering = small(asked.iter().filter(|(member, reply)| member.voter && reply.is_some()).count());
    let needed = NoMajority::needed(voters);
    let last_leader = status.leader.as_ref().map(|(id, _)| *id);
    let answers = |id: u64| asked.iter().any(|(member, reply)| member.id == id && reply.is_some());
    // A leader that was killed is still the last known one until another is elected.
    let leader = last_leader.filter(|id| answering >= needed && (is_heard || answers(*id)));
    let heard = last_heard(asked, last_leader, now);
    let doc = |(member, reply): &Asked| {
        let role = match (reply, member.voter, leader == Some(member.id)) {
            (None, ..) => "unreachable",
            (_, _, true) => "leader",
            (_, true, false) => "follower",
            (_, false, false) => "learner",
        };
        let reply = reply.as_ref();
        MemberDoc {
            id: member.id,
            address: member.address.clone(),
            role: role.to_owned(),
            last_applied: reply.map(|reply| reply.applied),
            version: reply.map(|reply| reply.version.clone()).unwrap_or_default(),
            disk_total: reply.and_then(|reply| reply.disk_total),
            disk_available: reply.and_then(|reply| reply.disk_available),
            disk_full: reply.is_some_and(|reply| reply.disk_full),
            store_fault: reply.map(|reply| reply.store_fault.clone()).filter(|fault| !fault.is_empty()),
            store_fault_seconds: reply.and_then(|reply| reply.store_fault_s),
            store_fault_kind: reply.and_then(store_fault_kind),
            last_heard: heard.get(&member.id).map(|at| rfc3339(*at)),
            fault: None,
            fault_kind: None,
            certificate_ends: reply.and_then(|reply| reply.certificate_ends).map(at_second),
            certificate_ends_soon: reply.is_some_and(|reply| reply.certificate_ending),
            started: reply.and_then(|reply| reply.started_ms?.try_into().ok()).map(rfc3339),
            state_verdict: reply.and_then(state_verdict),
            replaced_state: reply.map(|reply| reply.replaced_state.clone()).filter(|path| !path.is_empty()),
        }
    };
    ClusterDoc {
        members: asked.iter().map(doc).collect(),
        leader,
        term: status.term,
        voters,
        answering,
        needed,
        ..ClusterDoc::default()
    }
}

/// `None` without a fault.
fn store_fault_kind(reply: &StandingReply) -> Option<StoreFaultKind> {
    Some(if reply.store_is_foreign? { StoreFaultKind::Foreign } else { StoreFaultKind::Unusable })
}

/// `None` if no difference is known.
fn state_verdict(reply: &StandingReply) -> Option<StateVerdict> {
    match reply.state_verdict() {
        wire::StateVerdict::Agrees => None,
        wire::StateVerdict::Migrated => Some(StateVerdict::Migrated),
        wire::StateVerdict::Differs => Some(StateVerdict::Differs),
        wire::StateVerdict::NoMajority => Some(StateVerdict::NoMajority),
    }
}

/// A time in seconds since 1970 as RFC 3339.
pub(crate) fn at_second(seconds: u64) -> String {
    rfc3339(i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1_000))
}

/// When each member was last heard by one that answers, ms since 1970.
fn last_heard(asked: &[Asked], last_leader: Option<u64>, now: i64) -> BTreeMap<u64, i64> {
    let ago = |ms: u64| now.saturating_sub(i64::try_from(ms).unwrap_or(i64::MAX));
    let mut heard: BTreeMap<u64, i64> = BTreeMap::new();
    let mut record = |member: u64, at: i64| {
        let known = heard.entry(member).or_insert(at);
        *known = at.max(*known);
    };
    for reply in asked.iter().filter_map(|(_, reply)| reply.as_ref()) {
        record(reply.member, now);
        reply.silences.iter().for_each(|silence| record(silence.member, ago(silence.ms)));
        if let (Some(leader), Some(ms)) = (last_leader, reply.leader_silent_ms) {
            record(leader, ago(ms));
        }
    }
    heard
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_raft::Role;

    fn asked(id: u64, reply: Option<StandingReply>) -> Asked {
        (Member { id, address: format!("m{id}:1"), voter: true }, reply)
    }

    fn status(members: &[Asked], leader: u64) -> Status {
        Status {
            member: 1,
            role: Role::Follower,
            leader: Some((leader, format!("m{leader}:1"))),
            term: 10,
            members: members.iter().map(|(member, _)| member.clone()).collect(),
            joint: false,
        }
    }

    #[test]
    fn cluster_without_a_majority_has_no_leader() {
        let own = StandingReply {
            member: 1,
            leader_silent_ms: Some(4_000),
            certificate_ends: Some(60),
            certificate_ending: true,
            ..StandingReply::default()
        };
        let members = [asked(1, Some(own)), asked(3, None), asked(5, None)];
        let doc = members_doc(&status(&members, 3), &members, false, 10_000);
        assert_eq!((doc.leader, doc.voters, doc.answering, doc.needed), (None, 3, 1, 2));
        let roles: Vec<&str> = doc.members.iter().map(|member| member.role.as_str()).collect();
        assert_eq!(roles, ["follower", "unreachable", "unreachable"]);
        let heard: Vec<Option<&str>> = doc.members.iter().map(|m| m.last_heard.as_deref()).collect();
        let at = [Some("1970-01-01T00:00:10.000Z"), Some("1970-01-01T00:00:06.000Z"), None];
        assert_eq!(heard, at);
        let ends: Vec<_> =
            doc.members.iter().map(|m| (m.certificate_ends.as_deref(), m.certificate_ends_soon)).collect();
        assert_eq!(ends, [(Some("1970-01-01T00:01:00.000Z"), true), (None, false), (None, false)]);
    }

    #[test]
    fn cluster_status_after_the_death_of_the_leader_has_no_leader_until_the_election() {
        let reply = |member| Some(StandingReply { member, ..StandingReply::default() });
        let members = [asked(1, reply(1)), asked(3, None), asked(5, reply(5))];
        let before = status(&members, 3);
        let mut doc = members_doc(&before, &members, false, 10_000);
        set_new_leader(&mut doc, &before);
        assert_eq!((doc.leader, doc.no_majority()), (None, None));
        let elected = Status { term: 11, ..status(&members, 5) };
        set_new_leader(&mut doc, &elected);
        assert_eq!((doc.leader, doc.term, doc.members[2].role.as_str()), (Some(5), 11, "leader"));
    }

    #[test]
    fn cluster_names_a_state_that_differs_or_was_replaced() {
        let differs =
            StandingReply { state_verdict: wire::StateVerdict::Differs.into(), ..StandingReply::default() };
        let repaired = StandingReply { replaced_state: "/data/old".to_owned(), ..StandingReply::default() };
        let members = [asked(1, Some(differs)), asked(3, Some(repaired)), asked(5, None)];
        let doc = members_doc(&status(&members, 3), &members, true, 10_000);
        let states: Vec<_> =
            doc.members.iter().map(|it| (it.state_verdict.clone(), it.replaced_state.as_deref())).collect();
        assert_eq!(states, [(Some(StateVerdict::Differs), None), (None, Some("/data/old")), (None, None)]);
    }

    #[test]
    fn cluster_names_the_certificate_fault_of_a_member() {
        assert_eq!((expired(Some(10), 10_900), expired(None, 10_900)), (None, None));
        let text = "its certificate expired on 1970-01-01 00:00 UTC".to_owned();
        let expected = Some(MemberFault { kind: MemberFaultKind::CertificateExpired, text });
        assert_eq!(expired(Some(10), 11_000), expected);
        assert_eq!(seen_from(1, &Fault::Expired(10)), expected);
        let rejected = seen_from(1, &Fault::Rejected("it has expired"));
        let text = "it rejected the certificate of member 1: it has expired".to_owned();
        assert_eq!(rejected, Some(MemberFault { kind: MemberFaultKind::Handshake, text }));
    }

    #[test]
    fn cluster_leader_reports_when_it_last_heard_a_dead_member() {
        let silences = vec![muster_proto::member::Silence { member: 5, ms: 9_000 }];
        let leader = StandingReply { member: 3, leads: true, silences, ..StandingReply::default() };
        let own = StandingReply { member: 1, leader_silent_ms: Some(100), ..StandingReply::default() };
        let members = [asked(1, Some(own)), asked(3, Some(leader)), asked(5, None)];
        let doc = members_doc(&status(&members, 3), &members, true, 10_000);
        assert_eq!((doc.leader, doc.no_majority()), (Some(3), None));
        assert_eq!(doc.members[2].last_heard.as_deref(), Some("1970-01-01T00:00:01.000Z"));
    }
}
