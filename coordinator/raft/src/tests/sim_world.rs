//! Members on the deterministic runtime: the real log store and state machine on memory disks, and
//! an in-process network with delays and isolation. Crashes drop unsynced writes, and disks die or
//! lose the end of their log. Members are added and removed; their IDs are not reused.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::{BasicNode, OptionalSend, Raft, RaftNetworkFactory, RaftNetworkV2};
use openraft_rt_sim::SimRuntime;
use parking_lot::{Mutex, RwLock};

use super::ledger::{History, Ledger};
use super::sim_plants::{Plant, SimDisk, Store};
use crate::log_store::{LogStore, Open};
use crate::node::Config;
use crate::open::check_promise;
use crate::purge::{self, CatchingUp};
use crate::state_machine::StateMachine;
use crate::tests::memory::MemoryMark;
use crate::types::{Types, Vote, promise};
use crate::{elections, heartbeats};
use muster_storage::{Disk, Mark};

pub type C = Types<Vec<u64>, SimRuntime>;
type Sm = StateMachine<Ledger, SimRuntime, SimDisk>;
pub type SimRaft = Raft<C, Sm>;
type Sent = <SimDisk as Disk>::Snapshot;

thread_local! {
    /// A separate random generator: the runtime's own one belongs to a crate version that is not in
    /// the workspace.
    static DICE: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Seeds the generator of [`draw`]. The runtime is single-threaded, so the results depend only on
/// the seed.
pub fn seed_dice(seed: u64) {
    DICE.set(seed);
}

/// A number below `limit`, drawn from the seed (SplitMix64).
pub fn draw(limit: u64) -> u64 {
    let state = DICE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    DICE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed ^ (mixed >> 31)) % limit
}

/// A member between a start and a crash.
pub struct Life {
    pub raft: SimRaft,
    pub machine: Arc<RwLock<Ledger>>,
    pub alive: Arc<AtomicBool>,
    log: Arc<SimDisk>,
    state: Arc<SimDisk>,
    mark: Arc<MemoryMark>,
}

/// The data of a member after a crash: log, state, mark.
pub struct Left(SimDisk, SimDisk, MemoryMark);

impl Left {
    /// Removes the last entries of the log, synced or not.
    pub fn lose_tail(&mut self, count: u64, plant: Option<Plant>) {
        self.0.lose_tail(count);
        if plant == Some(Plant::ForgetsMark) {
            self.2 = MemoryMark::default();
        }
    }
}

/// A member that does not start, because its log ends before its promise.
#[derive(Debug)]
pub struct Refused(pub String);

#[derive(Default)]
pub struct World {
    pub members: Mutex<BTreeMap<u64, Arc<Life>>>,
    pub isolated: Mutex<BTreeSet<u64>>,
    pub history: History,
    pub plant: Option<Plant>,
    /// Minimum and maximum duration of a sync in µs. `None` for a healthy disk.
    pub sync_us: Option<(u64, u64)>,
    /// Minimum and maximum duration of a message in µs. None of these messages is lost. `None` for
    /// members that are close to each other, on a network that loses some messages.
    pub far_us: Option<(u64, u64)>,
    /// The time that a member needs to receive and install a snapshot.
    pub install: Duration,
    /// The greatest ID that was assigned.
    ids: AtomicU64,
}

impl World {
    pub fn planted(plant: Option<Plant>) -> Arc<Self> {
        Arc::new(Self { plant, ..Self::default() })
    }

    /// A world whose disks have this sync duration.
    pub fn with_syncs(sync_us: Option<(u64, u64)>) -> Arc<Self> {
        Arc::new(Self { sync_us, ..Self::default() })
    }

    pub fn tuned(tune: impl FnOnce(&mut Self)) -> Arc<Self> {
        let mut world = Self::default();
        tune(&mut world);
        Arc::new(world)
    }

    pub fn member(&self, id: u64) -> Option<Arc<Life>> {
        self.members.lock().get(&id).cloned()
    }

    /// The IDs of the running members.
    pub fn running(&self) -> Vec<u64> {
        self.members.lock().keys().copied().collect()
    }

    /// A random running member.
    pub fn any(&self) -> Option<u64> {
        let running = self.running();
        let at = draw(running.len().max(1) as u64);
        running.get(usize::try_from(at).expect("small")).copied()
    }

    /// Starts an empty member under a new ID.
    pub async fn start_new(self: &Arc<Self>) -> u64 {
        let id = self.ids.fetch_add(1, Ordering::Relaxed) + 1;
        self.start_empty(id).await;
        id
    }

    /// Starts a member on empty disks.
    pub async fn start_empty(self: &Arc<Self>, id: u64) {
        let (log, state) = (SimDisk::empty(Store::Log, self.plant), SimDisk::empty(Store::State, self.plant));
        self.start(id, log, state, MemoryMark::default()).await.expect("an empty member starts");
    }

    /// Starts a member on the given disks.
    async fn start(
        self: &Arc<Self>,
        id: u64,
        log: SimDisk,
        state: SimDisk,
        mark: MemoryMark,
    ) -> Result<(), Refused> {
        let (log, state, mark) = (Arc::new(log), Arc::new(state), Arc::new(mark));
        let machine = Arc::new(RwLock::new(Ledger { history: self.history.clone(), ..Ledger::default() }));
        let state_machine: Sm = StateMachine::open(state.clone(), machine.clone(), "sim", Path::new("state"))
            .expect("the state opens");
        let alive = Arc::new(AtomicBool::new(true));
        let synced = state.clone();
        // A separate task runs each sync round after a delay. The queue exists only after the log
        // store is created.
        #[allow(clippy::type_complexity)]
        let rounds: Arc<Mutex<Option<Arc<dyn Fn() + Send + Sync>>>> = Arc::default();
        let wake = rounds.clone();
        let (least, most) = self.sync_us.unwrap_or((100, 8_100));
        let store: LogStore<Vec<u64>, SimRuntime, SimDisk> = LogStore::open(
            Open {
                disk: log.clone(),
                mark: mark.clone(),
                sync_state: Box::new(move || synced.sync()),
                wake: Some(Box::new(move || {
                    let Some(round) = wake.lock().clone() else { return };
                    let delay = Duration::from_micros(least + draw(most - least));
                    C::spawn(async move {
                        C::sleep(delay).await;
                        round();
                    });
                })),
            },
            Path::new("log"),
        )
        .expect("the log opens");
        let syncer = store.syncer();
        *rounds.lock() = Some(Arc::new(move || {
            syncer.round();
        }));
        let last = store.last().max(state_machine.applied().as_ref().map(promise)).unwrap_or_default();
        let promised = mark.get();
        if let Some(promised) = promised.vote {
            assert!(
                store.vote().is_some_and(|vote| vote.covers(promised)),
                "member {id} forgot its vote: {promised}"
            );
        }
        if let Some(promised) = promised.entry {
            check_promise(last, promised)
                .map_err(|()| Refused(format!("member {id} lost what it promised: {last}, {promised}")))?;
        }
        let config = Config { snapshot_entries: 40, keep_entries: 5, ..Config::new("unused", "sim", id, "") };
        let (timing, heartbeat, keep) = (config.timing(), config.heartbeat, config.keep_entries);
        let config = Arc::new(config.raft().validate().expect("valid"));
        let (catching_up, written): (Arc<CatchingUp>, _) = (Arc::default(), store.written());
        let network =
            Router { world: self.clone(), from: id, alive: alive.clone(), catching_up: catching_up.clone() };
        let raft = Raft::new(id, config, network, store, state_machine).await.expect("raft starts");
        C::spawn(elections::run(raft.clone(), timing, draw));
        C::spawn(heartbeats::run(raft.clone(), heartbeat));
        C::spawn(purge::run(raft.clone(), keep, catching_up, written));
        let life = Arc::new(Life { raft, machine, alive, log, state, mark });
        self.members.lock().insert(id, life);
        Ok(())
    }

    /// Starts and bootstraps three empty members.
    pub async fn three(self: &Arc<Self>) {
        for _ in 0..3 {
            self.start_new().await;
        }
        let members: BTreeMap<u64, BasicNode> =
            (1..=3).map(|id| (id, BasicNode::new(id.to_string()))).collect();
        self.member(1).expect("runs").raft.initialize(members).await.expect("bootstraps");
    }

    /// Crashes a member. On each of its disks, a different number of the unsynced writes survives,
    /// oldest first.
    pub async fn crash(self: &Arc<Self>, id: u64) -> Option<Left> {
        let life = self.members.lock().remove(&id)?;
        life.alive.store(false, Ordering::Relaxed);
        let kept = |disk: &SimDisk| usize::try_from(draw(disk.unsynced() as u64 + 1)).expect("small");
        let left = Left(
            life.log.after_crash(kept(&life.log)),
            life.state.after_crash(kept(&life.state)),
            life.mark.after_crash(),
        );
        let _ = life.raft.shutdown().await;
        Some(left)
    }

    /// Restarts a member from the data that remained.
    pub async fn restart(self: &Arc<Self>, id: u64, left: Left) -> Result<(), Refused> {
        self.start(id, left.0, left.1, left.2).await
    }

    fn message(&self) -> Duration {
        let (least, most) = self.far_us.unwrap_or((200, 5_200));
        Duration::from_micros(least + draw(most - least))
    }

    fn loses_message(&self) -> bool {
        self.far_us.is_none() && draw(100) == 0
    }

    fn reachable(&self, from: u64, to: u64) -> bool {
        let isolated = self.isolated.lock();
        !isolated.contains(&from) && !isolated.contains(&to)
    }
}

/// The network of a member between a start and a crash.
pub struct Router {
    world: Arc<World>,
    from: u64,
    alive: Arc<AtomicBool>,
    catching_up: Arc<CatchingUp>,
}

impl RaftNetworkFactory<C> for Router {
    type Network = Wire;
    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> Wire {
        Wire {
            world: self.world.clone(),
            from: self.from,
            to: target,
            alive: self.alive.clone(),
            catching_up: self.catching_up.clone(),
        }
    }
}

/// The connection from one member to another.
pub struct Wire {
    world: Arc<World>,
    from: u64,
    to: u64,
    alive: Arc<AtomicBool>,
    catching_up: Arc<CatchingUp>,
}

fn lost() -> Unreachable<C> {
    Unreachable::new(&io::Error::from(io::ErrorKind::ConnectionReset))
}

impl Wire {
    /// Sends a request and waits for the reply. Each of them is delayed and may be lost. The reply
    /// is lost if the receiver crashed in between.
    async fn call<T, F: Future<Output = Option<T>>>(
        &self,
        act: impl FnOnce(SimRaft) -> F,
    ) -> Result<T, Unreachable<C>> {
        C::sleep(self.world.message()).await;
        let open = || self.alive.load(Ordering::Relaxed) && self.world.reachable(self.from, self.to);
        if !open() || self.world.loses_message() {
            return Err(lost());
        }
        let life = self.world.member(self.to).ok_or_else(lost)?;
        let reply = act(life.raft.clone()).await;
        C::sleep(self.world.message()).await;
        if !open() || !life.alive.load(Ordering::Relaxed) || self.world.loses_message() {
            return Err(lost());
        }
        reply.ok_or_else(lost)
    }
}

impl RaftNetworkV2<C> for Wire {
    type SnapshotData = Sent;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        Ok(self.call(async |raft: SimRaft| raft.append_entries(request).await.ok()).await?)
    }

    async fn vote(&mut self, request: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(self.call(async |raft: SimRaft| raft.vote(request).await.ok()).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        _: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(self.call(async |raft: SimRaft| raft.pre_vote(request).await.ok()).await?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        Ok(self.call(async |raft: SimRaft| raft.handle_transfer_leader(request).await.ok()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<C, Sent>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let end = snapshot.meta.last_log_id.map_or(0, |last| last.index);
        self.catching_up.begin(self.to, end);
        let install = self.world.install;
        let reply = self.call(async |raft: SimRaft| {
            C::sleep(install).await;
            raft.install_full_snapshot(vote, snapshot).await.ok()
        });
        let reply = reply.await;
        if reply.is_err() {
            self.catching_up.give_up(self.to);
        }
        reply.map_err(StreamingError::Unreachable)
    }
}
