//! muster-lease-model: an executable specification of the lease protocol, checked exhaustively with
//! stateright.
//!
//! The simulator runs the real code with random seeds and therefore covers few of the possible
//! orders of events. This crate does the opposite: it models only the protocol and shares nothing
//! with the product but its constants. It searches **every** order of sending, loss, delay,
//! repetition, pause, restart, failover and clock drift within the bounds of [`Bounds`].
//!
//! ```text
//!  worker 1                      leaders of terms 1 and 2                    the log
//!  agent ─ heartbeat ──────────► received ─ a quorum confirms ─► renewed     token 1 → worker 1
//!   ▲  ◄─ renewed, start ──────────────────────────┘                         lost, or accepted
//!  shim: kills at its own deadline    silent for T(1+ρ)+0.5 s: proposes ───► token 2 → worker 2
//!   ▲
//!  task ── result ─────────────► proposed with its token ──────────────────► accepted once
//! ```
//!
//! **Lengths.** The attempt has a lease T of 10 s or more ([`Bounds::lease`]). A worker that is
//! silent for 10.6 s is lost in any case, and its heartbeats count again only after it has
//! registered. With a longer lease its attempt stays until T(1+ρ)+0.5 s have passed, and continues
//! if the worker returns earlier.
//!
//! **Time** is real time in milliseconds, with the constants of `muster_model::workers::lease`. A
//! clock runs at 99 or 101 % of real time: durations are monotone in the rate, so the ends of the
//! bound are the worst cases. Time advances to the next relevant instant: a point of the grid on
//! which heartbeats are sent, or the exact end of a lease on either side. Any message may be
//! received at any of these instants, or never.
//!
//! **Out of scope**, because the simulator covers it: the content of a plan, devices, gangs, and
//! the rules of the log itself (a quorum belongs to one term; the next leader inherits the
//! proposals of the old one, or they are lost). The second worker is as fast as possible: its
//! attempt lives from the moment of the grant.
//!
//! **The one exception** to the guarantee is in the model as it is in reality: after a pause of the
//! whole machine, an attempt whose lease has expired can run for another [`SHIM_TICK_MS`]. Its
//! results are fenced like any other.
//!
//! Code map: `state` the state of the model · `protocol` the actions of each party · `search`
//! bounds, actions and properties for stateright · `plants` deliberate mistakes.

mod plants;
mod protocol;
pub mod search;
mod state;

pub use plants::Plant;
pub use search::{Bounds, Found, LeaseModel, search};
pub use state::World;

use muster_model::workers::lease::{
    GRANT_AFTER_MS, KILL_BEFORE_MS, LEADER_LEASE_MS, LEASE_MS, RENEW_MS, RHO_PERCENT, WORKER_LEASE_MS,
    leader_lease_ms, worker_lease_ms,
};

/// Maximum delay of the shim after a pause of the whole machine: its second thread acts this long
/// after the first should have.
pub const SHIM_TICK_MS: u64 = 100;

// Relations between the constants that the model assumes. If one of them changes, the protocol
// changes.
const _: () = assert!(WORKER_LEASE_MS == LEASE_MS * (100 - RHO_PERCENT) / 100);
const _: () = assert!(LEADER_LEASE_MS == LEASE_MS * (100 + RHO_PERCENT) / 100 + GRANT_AFTER_MS);
const _: () = assert!(LEASE_MS == 5 * RENEW_MS);
const _: () = assert!(KILL_BEFORE_MS >= 2 * SHIM_TICK_MS);

/// Real time that a duration takes on a clock of `rate` percent, rounded up.
#[must_use]
pub const fn real(duration: u64, rate: u64) -> u64 {
    (duration * 100).div_ceil(rate)
}

/// Maximum time from sending a heartbeat until the end of an attempt with this lease that it
/// renewed. The kill begins [`KILL_BEFORE_MS`] earlier, and the model assumes that the process
/// takes all of that time to die.
#[must_use]
pub const fn worker_lease(lease: u64, rate: u64) -> u64 {
    real(worker_lease_ms(lease), rate)
}

/// Time that the leader waits after receiving the last acknowledged heartbeat, before it ends an
/// attempt with this lease.
#[must_use]
pub const fn leader_lease(lease: u64, rate: u64) -> u64 {
    real(leader_lease_ms(lease), rate)
}
