//! A member whose data directory is open while Raft does not run yet. Data of an earlier release is migrated
//! in this phase.

use std::io;
use std::sync::Arc;

use muster_storage::{MemberFile, NEWEST, StorageError};
use openraft::EntryPayload;
use openraft::storage::RaftLogStorage;
use parking_lot::RwLock;

use super::config::Config;
use super::error::StartError;
use super::status::Member;
use crate::machine::{ChangedRows, Machine};
use crate::open::{Opened, open};
use crate::types::Tokio;

/// An open data directory, and the machine that was rebuilt from it. [`super::Node::run`] starts it.
pub struct Unstarted<M: Machine> {
    pub(super) config: Config,
    pub(super) machine: Arc<RwLock<M>>,
    pub(super) opened: Opened<M, Tokio>,
}

impl<M: Machine> Unstarted<M> {
    /// Opens the data directory, and rebuilds `machine` from it.
    ///
    /// # Errors
    /// The directory must not be used, see `StorageError`.
    pub async fn open(config: Config, machine: Arc<RwLock<M>>) -> Result<Self, StartError> {
        let opening = tokio::task::spawn_blocking(move || {
            let opened = open(&config.dir, &config.cluster, config.member, machine.clone())?;
            Ok(Self { config, machine, opened })
        });
        opening.await.map_err(|error| StartError::Raft { reason: error.to_string() })?
    }

    #[must_use]
    pub fn machine(&self) -> &RwLock<M> {
        &self.machine
    }

    /// Whether an earlier release has written entries to the log.
    #[must_use]
    pub fn has_older_log(&self) -> bool {
        self.opened.format < NEWEST && self.opened.log.last().is_some()
    }

    /// The other members, by the newest membership in the log or the state.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn other_members(&self) -> Result<Vec<Member>, StartError> {
        let applier = self.opened.state_machine.applier();
        let next = applier.applied.map_or(0, |applied| applied.index + 1);
        let unapplied =
            self.opened.log.read(next, u64::MAX, usize::MAX).map_err(|error| self.failed(error))?;
        let logged = unapplied.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        });
        let membership = logged.unwrap_or_else(|| applier.membership.membership());
        let others = membership.nodes().filter(|(id, _)| **id != self.config.member);
        let votes = |id: u64| membership.voter_ids().any(|voter| voter == id);
        Ok(others
            .map(|(id, node)| Member { id: *id, address: node.addr.clone(), voter: votes(*id) })
            .collect())
    }

    /// Changes the machine and its rows in one durable write. `change` gets the index of the last applied
    /// entry. The state is in doubt until a majority has it.
    ///
    /// # Errors
    /// Disk errors.
    pub fn migrate(&self, change: impl FnOnce(&mut M, u64) -> ChangedRows) -> Result<(), StartError> {
        let mut applier = self.opened.state_machine.applier();
        applier.migrate(Some(self.config.member), change).map_err(|error| self.failed(error))
    }

    /// Removes the applied entries from the log. The state is then never rebuilt from them, and a member that
    /// lacks them gets a snapshot.
    ///
    /// # Errors
    /// Disk errors.
    pub async fn purge_applied(&mut self) -> Result<(), StartError> {
        let Some(applied) = self.opened.state_machine.applied() else { return Ok(()) };
        if self.opened.log.begins() > applied.index {
            return Ok(());
        }
        self.opened.log.purge(applied).await.map_err(|error| self.failed(error))
    }

    /// Records that the data has today's format. Earlier releases then refuse the directory, and this member
    /// refuses their calls.
    ///
    /// # Errors
    /// Disk errors.
    pub fn mark_newest(&mut self) -> Result<(), StartError> {
        MemberFile::mark(&self.config.dir, NEWEST)?;
        self.opened.format = NEWEST;
        Ok(())
    }

    fn failed(&self, error: io::Error) -> StartError {
        StorageError::Io { path: self.config.dir.clone(), error }.into()
    }
}
