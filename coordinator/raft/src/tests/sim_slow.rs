//! Tests of elections with slow disks on the deterministic runtime. A member replies to a vote
//! request after the vote is on disk.

use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft_rt_sim::SimRuntime;

use super::sim_world::{C, World, draw, seed_dice};

/// Duration of a vote in µs: two syncs, of the log and of the mark, of 100 to 300 ms each.
const SYNC_US: (u64, u64) = (200_000, 600_000);
const SEEDS: u64 = 30;

/// Time without a leader after the leader of three members died, in ms of virtual time. `None` if
/// no leader is elected within two minutes.
fn failover(seed: u64, sync_us: Option<(u64, u64)>) -> Option<u64> {
    super::trace();
    seed_dice(seed);
    let mut runtime = SimRuntime::with_seed(seed);
    let world = World::with_syncs(sync_us);
    runtime.block_on(async move {
        world.three().await;
        let first = leader(&world, 0).await?;
        // The followers know the leader for a while before it dies.
        C::sleep(Duration::from_millis(2_000 + draw(1_000))).await;
        let died = C::now();
        world.crash(first).await;
        leader(&world, first).await?;
        let took = u64::try_from((C::now() - died).as_millis()).ok();
        for id in world.running() {
            if let Some(life) = world.member(id) {
                let _ = life.raft.shutdown().await;
            }
        }
        took
    })
}

/// Waits for a leader other than `not`.
async fn leader(world: &World, not: u64) -> Option<u64> {
    let deadline = C::now() + Duration::from_secs(120);
    while C::now() < deadline {
        let leads = |id: &u64| {
            world.member(*id).is_some_and(|life| life.raft.metrics().borrow_watched().state.is_leader())
        };
        if let Some(id) = world.running().into_iter().find(|id| *id != not && leads(id)) {
            return Some(id);
        }
        C::sleep(Duration::from_millis(5)).await;
    }
    None
}

fn sorted(sync_us: Option<(u64, u64)>) -> Vec<u64> {
    let took = |seed| failover(seed, sync_us).unwrap_or_else(|| panic!("seed {seed}: no leader is elected"));
    let mut all: Vec<u64> = (0..SEEDS).map(took).collect();
    all.sort_unstable();
    all
}

#[test]
fn disks_that_sync_in_300_ms_elect_a_leader() {
    let took = sorted(Some(SYNC_US));
    assert!(took[took.len() - 1] < 12_000, "{took:?}");
}

#[test]
fn election_is_fast_on_healthy_disks() {
    let took = sorted(None);
    assert!(took[took.len() / 2] < 1_500 && took[took.len() - 1] < 3_000, "{took:?}");
}
