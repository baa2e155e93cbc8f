//! Opens the data of earlier releases. Data from before the baseline is migrated once, while no member of
//! such a release runs. The steps are in `muster_state::stored`.
//!
//! Members stop at different entries, and today's rules judge what each has not applied yet. So a migrated
//! state is in doubt until the members have compared theirs, and have all taken the same one.

use crate::compat::versions::{Outdated, other_members, programs_of, workers_in};
use crate::core_machine::CoreMachine;
use crate::forward::Forward;
use crate::peers::Peers;
use muster_model::compat::version::{BASELINE, ClusterVersion, LAST_RELEASE, is_too_old};
use muster_raft::state_machine::StateMachine;
use muster_raft::types::Tokio;
use muster_raft::{StartError, Unstarted, Verdict};
use muster_state::stored::FIRST_VERSION;
use muster_storage::{RocksDisk, StorageError};
use parking_lot::RwLock;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Interval in which a member with migrated data looks for members of earlier releases.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Why a member does not run on old data.
#[derive(Debug, thiserror::Error)]
pub enum OldDataError {
    /// `earlier`: the old workers, which have kept the version down, and the members that still run.
    #[error(
        "the data of this member has cluster version {version}, but an upgrade of one member at a time needs \
         cluster version {BASELINE}: {}",
        list(earlier)
    )]
    NotMigrated { version: ClusterVersion, earlier: Vec<Outdated> },
    #[error("the migrated data of this member needs a majority of upgraded members: {}", list(.0))]
    Migrated(Vec<Outdated>),
    #[error(transparent)]
    Start(#[from] StartError),
}

fn list(programs: &[Outdated]) -> String {
    programs.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl OldDataError {
    /// The next step for the operator.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        const _: () = assert!(matches!(LAST_RELEASE.as_bytes(), b"0.6.0"), "the hint names it");
        match self {
            Self::NotMigrated { .. } => {
                "the data is unchanged, so start the previous program again; then either upgrade all members \
                 and workers to 0.6.0 first, or make a backup, drain and stop the workers, stop all members, and \
                 start everything with this program"
            }
            Self::Migrated(_) => "stop these members, then start all members with this program",
            Self::Start(StartError::Storage(error)) => error.hint(),
            Self::Start(_) => "see the previous log lines",
        }
    }
}

/// Prepares a data directory that an earlier release has written last.
///
/// # Errors
/// A member of an earlier release runs although the data needs a migration, or the disk fails.
pub async fn take_over(member: &mut Unstarted<CoreMachine>, peers: &Peers) -> Result<(), OldDataError> {
    if !member.has_older_log() {
        return Ok(member.mark_newest()?);
    }
    let (version, mut workers) = {
        let machine = member.machine().read();
        let state = machine.state();
        // The whole log is applied to a state without rows.
        (if state.is_blank() { FIRST_VERSION } else { state.version() }, workers_in(state))
    };
    workers.retain(|worker| worker.program.as_deref().is_some_and(is_too_old));
    if version < BASELINE {
        let mut others = programs_of(peers, &member.other_members()?).await;
        others.retain(Outdated::is_earlier);
        if !others.is_empty() {
            return Err(OldDataError::NotMigrated { version, earlier: [workers, others].concat() });
        }
        member.migrate(CoreMachine::migrate)?;
        tracing::info!(from = version.0, index = member.machine().read().applied(), "data migrated");
    }
    for worker in workers {
        tracing::warn!("{worker}, and is refused until it is upgraded");
    }
    // Even a log of the last release begins with the rules of the first one.
    member.purge_applied().await?;
    if version != BASELINE {
        member.mark_newest()?;
    }
    Ok(())
}

/// Migrates the unpacked state of a backup, if it is from before the baseline. `path` is its folder.
pub(crate) fn migrate_backup(disk: RocksDisk, cluster: &str, path: &Path) -> Result<(), StorageError> {
    let machine = Arc::new(RwLock::new(CoreMachine::unwatched()));
    let copy = StateMachine::<_, Tokio, _>::open(Arc::new(disk), machine.clone(), cluster, path)?;
    if machine.read().state().version() >= BASELINE {
        return Ok(());
    }
    copy.migrate_copy(CoreMachine::migrate).map_err(|error| StorageError::Io { path: path.to_owned(), error })
}

/// Completes if members of earlier releases keep a majority from ever having the migrated state.
pub async fn until_earlier_member(forward: &Forward) -> OldDataError {
    while forward.node().verdict() == Verdict::Migrated {
        let others = other_members(forward).await;
        let voters = others.len() + 1;
        let earlier: Vec<Outdated> = others.into_iter().filter(Outdated::is_earlier).collect();
        if voters - earlier.len() <= voters / 2 {
            return OldDataError::Migrated(earlier);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    std::future::pending().await
}
