//! Tests of the log store, of three members under faults on the deterministic runtime, and of real
//! members over loopback.

mod committed;
mod compared;
mod crash;
mod crash_child;
mod damage;
mod large;
mod ledger;
mod loopback;
pub mod memory;
mod power;
mod purge;
mod refusals;
mod sim;
mod sim_behind;
mod sim_members;
mod sim_plants;
mod sim_slow;
mod sim_world;
mod speed;
mod suite;

/// Prints openraft's log lines if `MUSTER_RAFT_TRACE` is set, for example to `debug`.
fn trace() {
    let Ok(filter) = std::env::var("MUSTER_RAFT_TRACE") else { return };
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}
