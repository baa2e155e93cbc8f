//! Tests of members that are far away or behind, on the deterministic runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, BasicNode};
use openraft_rt_sim::SimRuntime;

use super::ledger::Writes;
use super::sim::{Acknowledged, client};
use super::sim_members::{leader, members};
use super::sim_world::{C, Life, World, seed_dice};
use crate::types::Blob;

/// Runs one seed in `world`.
fn run<F: Future<Output = ()>>(seed: u64, world: &Arc<World>, test: impl FnOnce(Arc<World>) -> F) {
    super::trace();
    seed_dice(seed);
    SimRuntime::with_seed(seed).block_on(async {
        world.three().await;
        test(world.clone()).await;
        for id in world.running() {
            if let Some(life) = world.member(id) {
                let _ = life.raft.shutdown().await;
            }
        }
    });
    world.members.lock().clear();
}

async fn a_leader(world: &World) -> Arc<Life> {
    let deadline = C::now() + Duration::from_secs(60);
    loop {
        if let Some(life) = leader(world) {
            return life;
        }
        assert!(C::now() < deadline, "no leader is elected");
        C::sleep(Duration::from_millis(20)).await;
    }
}

fn applied(life: &Life) -> u64 {
    life.raft.metrics().borrow_watched().last_applied.map_or(0, |last| last.index)
}

/// Between the writes, only the answers to heartbeats prove to the leader that it leads.
#[test]
fn leader_takes_writes_with_a_round_trip_of_250_ms() {
    for seed in 0..10 {
        let far = World::tuned(|world| world.far_us = Some((115_000, 125_000)));
        run(seed, &far, async move |world: Arc<World>| {
            a_leader(&world).await;
            for number in 0..20 {
                C::sleep(Duration::from_secs(2)).await;
                let bytes = Blob(muster_format::encode(&Writes(vec![(1, number)])).into());
                let written = a_leader(&world).await.raft.client_write(bytes).await;
                assert!(written.is_ok(), "seed {seed}, write {number}: {:?}", written.err());
            }
        });
    }
}

/// The members make a snapshot every 40 entries and keep 5. The new member needs three seconds for
/// a snapshot, in which the others write hundreds of entries.
#[test]
fn new_member_catches_up_with_a_slow_disk_under_load() {
    for seed in 0..5 {
        let slow = World::tuned(|world| world.install = Duration::from_secs(3));
        run(seed, &slow, async move |world: Arc<World>| {
            let (acknowledged, stop) = (Acknowledged::default(), Arc::new(AtomicBool::new(false)));
            let clients: Vec<_> = (1..=4)
                .map(|id| C::spawn(client(world.clone(), id, acknowledged.clone(), stop.clone())))
                .collect();
            while a_leader(&world).await.raft.metrics().borrow_watched().purged.is_none() {
                C::sleep(Duration::from_millis(20)).await;
            }
            let id = world.start_new().await;
            let deadline = C::now() + Duration::from_secs(60);
            loop {
                let (leader, new) = (a_leader(&world).await, world.member(id).expect("it runs"));
                if !members(&world).is_some_and(|(_, learners)| learners.contains(&id)) {
                    let _ = leader.raft.add_learner(id, BasicNode::new(id.to_string()), false).await;
                }
                let (ahead, behind) = (applied(&leader), applied(&new));
                if behind > 0 && behind + 20 >= ahead {
                    break;
                }
                assert!(C::now() < deadline, "seed {seed}: the new member has {behind} of {ahead} entries");
                C::sleep(Duration::from_millis(50)).await;
            }
            stop.store(true, Ordering::Relaxed);
            for client in clients {
                client.await.expect("no client panics");
            }
        });
    }
}
