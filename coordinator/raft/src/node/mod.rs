//! [`Node`]: one member of the Raft group, as the rest of the coordinator uses it. No signature
//! contains openraft types.
//!
//! - `config`: configuration
//! - `propose`: proposals and reads
//! - `confirm`: confirmation of the leadership
//! - `distance`: warning about members that are too far apart
//! - `membership`: membership changes
//! - `transfer`: leadership transfer
//! - `status`: status of all members
//! - `snapshot`: copies of the state
//! - `compare`, `replace`: comparisons of the members' states, and the repair of this one
//! - `unstarted`: the phase before Raft runs
//! - `error`: errors

mod compare;
mod config;
mod confirm;
mod distance;
mod error;
mod membership;
mod propose;
mod replace;
mod snapshot;
mod status;
mod transfer;
mod unstarted;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use openraft::errors::{InitializeError, RaftError};
use openraft::{BasicNode, Raft};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::comparison::Comparisons;
use crate::log_store::LogStore;
use crate::long_work::MachineLock;
use crate::machine::{Machine, Rows};
use crate::network::{Caller, Network};
use crate::open::Opened;
use crate::service::{Heard, Server, Service};
use crate::state_machine::{DiskRows, StateMachine, WeakStateMachine};
use crate::types::{Tokio, Types};
use crate::{elections, heartbeats, purge};
use confirm::Confirmer;
use muster_proto::supervise;
use muster_storage::{NEWEST, RocksDisk};

pub use config::Config;
pub use error::{Leader, MembershipError, ProposeError, ReadError, StartError};
pub use propose::ENTRY_BYTES_MAX;
pub use snapshot::Copy;
pub use status::{Member, Peer, Role, Status};
pub use transfer::Transfer;
pub use unstarted::Unstarted;

type C<M> = Types<<M as Machine>::Replies, Tokio>;
type Sm<M> = StateMachine<M, Tokio, RocksDisk>;

struct Inner<M: Machine> {
    raft: Raft<C<M>, Sm<M>>,
    machine: Arc<RwLock<M>>,
    caller: Arc<Caller>,
    config: Config,
    state: Arc<RocksDisk>,
    log: LogStore<M::Replies, Tokio, RocksDisk>,
    state_machine: WeakStateMachine<M, RocksDisk>,
    applied: watch::Receiver<u64>,
    comparisons: watch::Receiver<Comparisons>,
    status: watch::Receiver<Status>,
    sync_thread: Mutex<Option<JoinHandle<()>>>,
    /// Allows one membership change at a time. A change is two entries, and no other change may be
    /// between them.
    changing: tokio::sync::Mutex<()>,
    heard: Arc<Heard>,
    confirmer: Confirmer,
    /// The tasks that call Raft by themselves. They end before it does.
    callers: tokio::sync::Mutex<JoinSet<()>>,
    /// Cancelled when the member begins to stop.
    stopping: CancellationToken,
}

/// A running member. Clones refer to the same member.
pub struct Node<M: Machine>(Arc<Inner<M>>);

impl<M: Machine> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M: Machine> Node<M> {
    /// Opens the data directory, rebuilds `machine` from it and starts Raft. A member with a new
    /// directory waits until it is bootstrapped or added to a cluster.
    ///
    /// # Errors
    /// The directory must not be used, see `StorageError`, or Raft does not start.
    pub async fn start(config: Config, machine: Arc<RwLock<M>>) -> Result<Self, StartError> {
        Self::run(Unstarted::open(config, machine).await?).await
    }

    /// Starts Raft on an open data directory.
    ///
    /// # Errors
    /// Raft does not start.
    pub async fn run(unstarted: Unstarted<M>) -> Result<Self, StartError> {
        let Unstarted { config, machine, opened } = unstarted;
        let Opened { state, log, state_machine, applied, format } = opened;
        let raft_config = Arc::new(config.raft().validate()?);
        let comparisons = state_machine.applier().comparisons.subscribe();
        let weak_state_machine = state_machine.downgrade();
        let thread = crate::sync::spawn(log.syncer()).map_err(StartError::Thread)?;
        let caller = Arc::new(Caller::new(
            config.cluster.clone(),
            config.member,
            config.secret.bearer(),
            config.tls.clone(),
            comparisons.clone(),
        ));
        caller.is_newest.store(format >= NEWEST, Ordering::Relaxed);
        let raft = Raft::new(
            config.member,
            raft_config.clone(),
            Network(caller.clone()),
            log.clone(),
            state_machine,
        )
        .await
        .map_err(|error| StartError::Raft { reason: error.to_string() })?;
        let timing = config.timing();
        let mut callers = JoinSet::new();
        let elections = elections::run(raft.clone(), timing, |limit| rand::random_range(0..limit));
        callers.spawn(supervise::vital("raft_elections", elections));
        let heartbeats = heartbeats::run(raft.clone(), config.heartbeat);
        callers.spawn(supervise::vital("raft_heartbeats", heartbeats));
        let purge = purge::run(raft.clone(), config.keep_entries, caller.catching_up.clone(), log.written());
        callers.spawn(supervise::vital("raft_purge", purge));
        let status = status::watch_status(&raft);
        supervise::spawn_vital(
            "raft_distance",
            distance::run::<M>(raft.clone(), caller.clone(), raft_config, status.clone()),
        );
        let confirmer =
            Confirmer::spawn(&mut callers, raft.clone(), caller.clone(), config.member, config.election.1);
        let sync_thread = Mutex::new(Some(thread));
        let changing = tokio::sync::Mutex::default();
        let node = Self(Arc::new(Inner {
            raft,
            machine,
            caller,
            config,
            state,
            log,
            state_machine: weak_state_machine,
            applied,
            comparisons,
            status,
            sync_thread,
            changing,
            heard: Arc::default(),
            confirmer,
            callers: callers.into(),
            stopping: CancellationToken::new(),
        }));
        node.0
            .callers
            .lock()
            .await
            .spawn(supervise::vital("raft_comparisons", node.clone().compare_states()));
        Ok(node)
    }

    /// From now on, this member neither follows, elects nor leads one of an earlier release.
    pub fn refuse_older_members(&self) {
        self.0.caller.is_newest.store(true, Ordering::Relaxed);
    }

    /// Whether a member whose program knows this format may call.
    pub(crate) fn admits_format(&self, format: u32) -> bool {
        format >= NEWEST || !self.0.caller.is_newest.load(Ordering::Relaxed)
    }

    /// The gRPC service for other members, to be added to the member's server.
    #[must_use]
    pub fn service(&self) -> Server<M> {
        let inner = &self.0;
        Service::server(
            self.clone(),
            inner.raft.clone(),
            inner.state.clone(),
            inner.config.cluster.clone(),
            inner.config.secret.clone(),
            inner.config.member,
            inner.heard.clone(),
        )
    }

    /// Creates a cluster of these members, usually one. Call it once, on one of them.
    ///
    /// # Errors
    /// This member is already part of a cluster.
    pub async fn bootstrap(
        &self,
        members: impl IntoIterator<Item = (u64, String)>,
    ) -> Result<(), MembershipError> {
        let members: BTreeMap<u64, BasicNode> =
            members.into_iter().map(|(id, address)| (id, BasicNode::new(address))).collect();
        self.0.raft.initialize(members).await.map_err(|error| match error {
            RaftError::APIError(InitializeError::NotAllowed(_)) => MembershipError::Bootstrapped,
            RaftError::APIError(error) => MembershipError::Refused { reason: error.to_string() },
            RaftError::Fatal(error) => MembershipError::Fatal { reason: error.to_string() },
        })
    }

    /// Watches the index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.0.applied.clone()
    }

    /// Watches the role, leader, term and members.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.0.status.clone()
    }

    /// The greatest term in which this member has voted or followed a leader.
    pub(crate) fn promised_term(&self) -> u64 {
        self.0.log.term()
    }

    /// The replicated state.
    #[must_use]
    pub fn machine(&self) -> MachineLock<'_, M> {
        MachineLock(&*self.0.machine)
    }

    /// Time since the last message of a leader.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.0.heard.elapsed()
    }

    /// The rows of the state on disk, including those that the state machine does not keep in
    /// memory.
    #[must_use]
    pub fn rows(&self) -> Arc<dyn Rows> {
        Arc::new(DiskRows(self.0.state.clone()))
    }

    /// The databases of the state and the log, to watch for failures and to verify them.
    #[must_use]
    pub fn disks(&self) -> [Arc<RocksDisk>; 2] {
        [self.0.state.clone(), self.0.log.disk()]
    }

    /// Cancelled when the member begins to stop. Raft logs an error for each later call.
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.0.stopping
    }

    /// Stops the member. It acknowledges nothing afterwards, and all acknowledged entries are on
    /// disk. The databases are closed with the last clone.
    pub async fn shutdown(&self) {
        self.0.stopping.cancel();
        self.0.callers.lock().await.shutdown().await;
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
        self.0.log.syncer().stop();
        let thread = self.0.sync_thread.lock().take();
        let state = self.0.state.clone();
        let ended = tokio::task::spawn_blocking(move || {
            if let Some(thread) = thread {
                // The process ends if this thread panics.
                let _ = thread.join();
            }
            use muster_storage::Disk;
            state.sync()
        });
        if let Ok(Err(error)) = ended.await {
            tracing::warn!(
                %error,
                "cannot sync the state; the last log entries are applied again at the next start"
            );
        }
    }
}
