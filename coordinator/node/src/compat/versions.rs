//! Raises the cluster version once every member and worker supports a newer one, and names those
//! that do not.

use super::new_cluster::{Start, allow_preemption};
use crate::core_machine::CoreMachine;
use crate::error::ApiError;
use crate::forward::Forward;
use crate::peers::Peers;
use muster_format::Format;
use muster_model::command::Command;
use muster_model::compat::version::OLDEST;
use muster_model::compat::version::{CURRENT, Rules, understood_by};
use muster_model::workers::worker::WorkerState;
use muster_proto::member::StandingRequest;
use muster_proto::supervise;
use muster_raft::Node;
use muster_raft::{Member, Role};
use muster_storage::MemberFile;
use muster_storage::util::clock::wall_ms;
use std::path::PathBuf;
use std::time::Duration;

/// Interval of the check during a rolling upgrade.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Time until the next try if the leader cannot propose yet.
const AGAIN_AFTER: Duration = Duration::from_millis(50);
/// Time limit for the answer of a member.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// A member or worker that keeps the cluster at an older version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outdated {
    /// For example `member 2 (10.0.0.2:7070)` or `worker w7`.
    pub name: String,
    /// Version of its program. `None` if it does not respond.
    pub program: Option<String>,
}

impl std::fmt::Display for Outdated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.program.as_deref() {
            None => write!(f, "{} does not answer", self.name),
            // 0.1.0 does not report its version to other members.
            Some("") => write!(f, "{} runs version 0.1.0", self.name),
            Some(program) => write!(f, "{} runs version {program}", self.name),
        }
    }
}

/// Raises the cluster version while this member leads, until it is the newest one that this program
/// knows, and migrates the rows. `is_upgraded`: 0.1.0 has created the cluster.
pub async fn run(forward: Forward, is_upgraded: bool) {
    // The first check follows the election at once, so that a new cluster has the newest version
    // before its first job.
    let start = Start { at_ms: wall_ms(), is_upgraded };
    let mut status = forward.node().status();
    let mut pause = Duration::ZERO;
    if status.wait_for(|status| matches!(status.role, Role::Leader | Role::Stopped)).await.is_err() {
        return;
    }
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, CHECK_EVERY)).await;
        let role = forward.node().status().borrow().role;
        let known = forward.read(|state| state.version());
        if role == Role::Leader && known >= CURRENT {
            // The member that raised the version may have stopped before it could do this.
            allow_preemption(&forward, start).await;
            match super::rewrite::all(&forward).await {
                Ok(rows) => return tracing::info!(rows, "all rows have the newest format"),
                Err(error) => tracing::debug!(%error, "the migration of the rows pauses"),
            }
            continue;
        }
        if role == Role::Stopped {
            return;
        }
        // A joining member has not reported its version yet.
        let joins = forward.read(|state| !state.admissions().is_empty());
        if role != Role::Leader || joins || !outdated(&forward).await.is_empty() {
            continue;
        }
        match forward.propose_here(vec![Command::SetVersion { version: CURRENT }]).await {
            Ok(_) => {
                tracing::info!(from = known.0, to = CURRENT.0, "cluster version raised");
                pause = Duration::ZERO;
            }
            Err(error) => {
                tracing::debug!(%error, "cannot raise the cluster version yet");
                pause = AGAIN_AFTER;
            }
        }
    }
}

/// Records in the data directory that the version has risen, on each member.
pub async fn mark_directory(forward: Forward, dir: PathBuf) {
    let mut applied = forward.node().applied();
    let mut marked = None;
    loop {
        let dir = dir.clone();
        let version = forward.read(|state| state.version());
        if version.rules().is_tagged() && marked < Some(version) {
            match muster_proto::tasks::blocking(move || MemberFile::mark(&dir, version.0)).await {
                Ok(Err(error)) => tracing::debug!(%error, "cannot record the format of the directory yet"),
                Ok(Ok(())) if version >= CURRENT => return,
                Ok(Ok(())) => marked = Some(version),
                Err(error) => return supervise::resume_panic(error),
            }
        }
        tokio::time::sleep(AGAIN_AFTER).await;
        let _ = tokio::time::timeout(CHECK_EVERY, applied.changed()).await;
    }
}

/// The members and workers that do not support the newest version. Lost workers do not count.
pub async fn outdated(forward: &Forward) -> Vec<Outdated> {
    // Workers can return after the version has risen.
    let is_raised = forward.read(|state| state.version()) >= CURRENT;
    let members = if is_raised { Vec::new() } else { other_members(forward.node(), forward.peers()).await };
    let workers: Vec<Outdated> = forward.read(|state| {
        let there = state.workers().filter(|worker| worker.state != WorkerState::Lost);
        let old = there.filter(|worker| understood_by(&worker.spec.version) < CURRENT);
        let named = old.map(|worker| Outdated {
            name: format!("worker {}", worker.spec.name),
            program: Some(worker.spec.version.clone()),
        });
        named.collect()
    });
    let is_old =
        |one: &Outdated| one.program.as_deref().is_none_or(|program| understood_by(program) < CURRENT);
    members.into_iter().filter(is_old).chain(workers).collect()
}

async fn other_members(node: &Node<CoreMachine>, peers: &Peers) -> Vec<Outdated> {
    let status = node.status().borrow().clone();
    let asked =
        status.members.iter().filter(|member| member.id != status.member).map(async |member| Outdated {
            name: format!("member {} ({})", member.id, member.address),
            program: program_of(peers, member).await,
        });
    futures::future::join_all(asked).await
}

/// A member beside which this one must not run, because it could not read this one's first entry.
pub async fn unsupported(node: &Node<CoreMachine>, peers: &Peers) -> Option<Outdated> {
    if node.machine().read().state().version() >= OLDEST {
        return None;
    }
    let mut members = other_members(node, peers).await.into_iter();
    members.find(|one| one.program.as_deref().is_some_and(|program| understood_by(program) < OLDEST))
}

/// Waits until such a member answers.
pub async fn until_unsupported(node: &Node<CoreMachine>, peers: &Peers) -> Outdated {
    while node.machine().read().state().version() < OLDEST {
        if let Some(member) = unsupported(node, peers).await {
            return member;
        }
        tokio::time::sleep(4 * AGAIN_AFTER).await;
    }
    std::future::pending().await
}

/// Refuses a worker, or a member that joins, whose program is too old for a rolling upgrade.
pub fn check_program(program: &str) -> Result<(), ApiError> {
    let named = if program.is_empty() { "0.1.0" } else { program };
    if understood_by(program) < OLDEST { Err(ApiError::ProgramTooOld(named.to_owned())) } else { Ok(()) }
}

/// The program version of a member. `None` if it does not respond, or if another member responds at
/// its address.
async fn program_of(peers: &Peers, member: &Member) -> Option<String> {
    let mut peer = peers.at(&member.address).ok()?;
    let asked = peer.standing(StandingRequest::default());
    let reply = tokio::time::timeout(ANSWER_WITHIN, asked).await.ok()?.ok()?.into_inner();
    (reply.member == member.id).then_some(reply.version)
}

/// Rejects commands that a member or worker of the cluster does not support yet.
///
/// # Errors
/// [`ApiError::ClusterTooOld`] with the name of an outdated member or worker.
pub async fn check(forward: &Forward, commands: &[Command]) -> Result<(), ApiError> {
    if forward.format() == Format::Tagged || muster_format::compat::fits(&commands) {
        return Ok(());
    }
    // Boxed, or every proposal would have the size of this rare case.
    Err(Box::pin(too_old(forward)).await)
}

/// Rejects something that members of 0.3.0 could not read, until the last of them is replaced.
///
/// # Errors
/// [`ApiError::ClusterTooOld`] with the name of an outdated member or worker.
pub async fn check_version_4(forward: &Forward) -> Result<(), ApiError> {
    check_rule(forward, Rules::has_additions_of_0_4).await
}

/// As [`check_version_4`], for members of 0.4.0.
///
/// # Errors
/// [`ApiError::ClusterTooOld`] with the name of an outdated member or worker.
pub async fn check_version_5(forward: &Forward) -> Result<(), ApiError> {
    check_rule(forward, Rules::has_additions_of_0_5).await
}

/// As [`check_version_4`], for members of 0.5.0.
///
/// # Errors
/// [`ApiError::ClusterTooOld`] with the name of an outdated member or worker.
pub async fn check_version_6(forward: &Forward) -> Result<(), ApiError> {
    check_rule(forward, Rules::has_additions_of_0_6).await
}

async fn check_rule(forward: &Forward, holds: fn(Rules) -> bool) -> Result<(), ApiError> {
    let is_raised = || forward.read(|state| holds(state.rules()));
    if !is_raised() {
        // This member may not have applied the entry that raised the version.
        forward.catch_up().await?;
    }
    if is_raised() { Ok(()) } else { Err(too_old(forward).await) }
}

/// The refusal of something that only the newest version has.
pub async fn too_old(forward: &Forward) -> ApiError {
    let oldest = outdated(forward).await.into_iter().next();
    let reason = oldest.map_or_else(|| "the upgrade is not finished".to_owned(), |one| one.to_string());
    ApiError::ClusterTooOld { needed: CURRENT, version: forward.read(|state| state.version()), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outdated_program_is_named_with_its_version() {
        let text = |program: Option<&str>| {
            Outdated { name: "worker w7".to_owned(), program: program.map(str::to_owned) }.to_string()
        };
        assert_eq!(text(Some("0.1.0")), "worker w7 runs version 0.1.0");
        assert_eq!(text(Some("")), "worker w7 runs version 0.1.0");
        assert_eq!(text(None), "worker w7 does not answer");
    }
}
