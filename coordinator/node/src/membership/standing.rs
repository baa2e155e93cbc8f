//! The standing of a member: how much of the log it has applied, its version, its disk, and when it
//! heard the others. Members ask each other for it.

use crate::forward::Forward;
use crate::peers::Peers;
use crate::store::Store;
use crate::store::outage::Outage;
use muster_proto::member::{Silence, StandingReply, StandingRequest, StateVerdict};
use muster_proto::tls::{Fault, ends_first, is_ending};
use muster_raft::{Member, Role, Verdict};
use muster_storage::util::clock::wall_ms;
use std::sync::LazyLock;
use std::time::Duration;

/// Differs between two processes of the same member.
static STARTED: LazyLock<u64> = LazyLock::new(|| u64::try_from(wall_ms()).unwrap_or_default());

/// The kernel's boot ID. Empty if it cannot be read; no reboot of a repair then relies on this member.
static BOOT: LazyLock<String> = LazyLock::new(|| {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
});

/// When the member of this process has started, ms since 1970. This is the time of the first call.
pub fn started_ms() -> u64 {
    *STARTED
}

/// The standing of this member. `removed` and `has_recovery_key` are always false.
#[must_use]
pub fn own(forward: &Forward, store: &Store) -> StandingReply {
    let node = forward.node();
    let status = node.status().borrow().clone();
    let applied = *node.applied().borrow();
    let space = forward.room().space();
    let leads = status.role == Role::Leader;
    let silences = node.silences().unwrap_or_default();
    // A voter that has not answered since the election has been silent at least since the last message of
    // the previous leader, which often is that voter.
    let since_election = |member: &Member| member.voter.then(|| node.silence());
    let heard = silences.into_iter().filter_map(|(member, silent)| {
        let silent = silent.or_else(|| since_election(&member))?;
        Some((member.id, silent))
    });
    let outage = store.outages().current();
    StandingReply {
        member: forward.member(),
        applied,
        leads,
        removed: false,
        members: status.members.into_iter().map(|member| member.address).collect(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        disk_total: Some(space.total),
        disk_available: Some(space.available),
        disk_full: forward.room().is_full(),
        silences: heard.map(|(member, silent)| Silence { member, ms: millis(silent) }).collect(),
        leader_silent_ms: (!leads).then(|| millis(node.silence())),
        store_fault_s: outage.as_ref().map(Outage::seconds),
        store_is_foreign: outage.as_ref().map(|outage| outage.is_foreign),
        store_fault: outage.map(|outage| outage.reason).unwrap_or_default(),
        store_room: store.room().document().map(|doc| serde_json::json!(doc).to_string()).unwrap_or_default(),
        certificate_ends: ends_first(),
        certificate_ending: is_ending(),
        started_ms: Some(started_ms()),
        // Only the service of the member knows its data directory.
        has_recovery_key: false,
        settings: std::collections::HashMap::new(),
        boot: BOOT.clone(),
        served_sessions: None,
        missing_backup: store.daily_backup().missing(),
        state_verdict: state_verdict(node.verdict()).into(),
        replaced_state: node.replaced_state().map(|path| path.display().to_string()).unwrap_or_default(),
    }
}

fn state_verdict(verdict: Verdict) -> StateVerdict {
    match verdict {
        Verdict::Agrees => StateVerdict::Agrees,
        Verdict::Migrated => StateVerdict::Migrated,
        Verdict::Differs => StateVerdict::Differs,
        Verdict::NoMajority => StateVerdict::NoMajority,
    }
}

/// The standing of another member. `None` if it does not answer within this time, or if another
/// member answers at its address.
pub async fn ask(peers: &Peers, member: &Member, within: Duration) -> Option<StandingReply> {
    ask_why(peers, member, within).await.ok()
}

/// As [`ask`]. The error is the fault of TLS that prevents the connection, if there is one.
///
/// # Errors
/// The member does not answer.
pub async fn ask_why(
    peers: &Peers,
    member: &Member,
    within: Duration,
) -> Result<StandingReply, Option<Fault>> {
    let mut peer = peers.at(&member.address).map_err(|_| None::<Fault>)?;
    let asked = peer.standing(StandingRequest::default());
    let answer = tokio::time::timeout(within, asked).await.map_err(|_| None::<Fault>)?;
    let reply = answer.map_err(|status| Fault::behind(&status))?.into_inner();
    if reply.member == member.id { Ok(reply) } else { Err(None) }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
