//! `/metrics`: counters that the state does not have. `muster_metrics` writes the text at each scrape.
//!
//! `counters` counts on the leader, so a sum over all members counts each event once. A new leader
//! continues with its own counts, which `rate()` supports. `attempts` counts how attempts ended, and
//! `requests` the calls of the API on each member. `queue_waits` remembers on each member since when
//! tasks are ready. `api::scrape` reads the state, signals and measurements.
//!
//! Architecture invariant: the number of series is limited by the configuration and the number of
//! machines, never by jobs, users or tasks (`api::scrape` has the limits).

mod attempts;
pub(crate) mod counters;
mod peer_crashes;
mod queue_waits;
pub mod requests;

pub use counters::Counters;
pub use requests::Requests;
