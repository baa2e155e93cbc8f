//! muster-bench: the load generator for `muster bench VERB`, and the code that it shares with the
//! program `muster-bench`.
//!
//! Each verb starts its own cluster as real processes of the same program in a temporary directory.
//! It waits for states, never for a fixed time, measures, and stops the cluster. The systems for
//! comparison (a bare loop of spawns, etcd) run in the same call on the same disk.
//!
//! Code map: `cli` the verbs · `cluster` temporary processes · `client` submit and watch ·
//! `simulated` a worker without programs · `procfs` CPU, memory and bytes written · `drive`
//! closed-loop callers · `bare` the bare loop · `etcd` the other store · `pace` open-loop writes ·
//! `program` the measured program · `sandboxed` the default isolation and bubblewrap ·
//! `tls` a test CA · `dispatch`, `latency`, `dag`, `submit`, `apply`, `gangs`, `raft`, `failover`,
//! `rolling`, `recover`, `readopt`, `evict`, `plan`, `queue`, `store`, `container`, `estimate`, `attach`,
//! `dashboard`, `explain` one file for each verb, `herd` a folder.
//!
//! Shared with `bench/research`: `options` · `measurement`, `report`, `ranges`, `machine` figures
//! and their expected ranges · `shapes` the requests of typical tasks · `research` descriptions of
//! its verbs.
//!
//! Out of scope: measurements across machines.

mod bare;
mod cli;
mod client;
mod cluster;
mod drive;
mod env;
mod etcd;
mod faults;
mod herd;
mod jobs;
mod machine;
mod measurement;
mod options;
mod pace;
mod procfs;
mod program;
mod ranges;
mod report;
pub mod research;
pub mod shapes;
mod simulated;
mod speed;
mod store;
mod tls;

pub use cli::{Verb, run};
pub use client::Target;
pub use measurement::{Finished, Measurement};
pub use options::{Options, Output};
pub use report::{Recorder, percentile, say};
