//! The data types of Muster by subject, and the input and output of the state: [`command`], [`reply`] and
//! [`event`]. [`compat`] has the cluster versions, and [`stored`] reads the data of earlier releases.
//!
//! Like all crates in `core/`, this one is synchronous and deterministic. Time, IDs and log positions are
//! inputs. Stored numbers are integers, and ties are broken by ID.

pub mod access;
pub mod artifacts;
pub mod automation;
pub mod change_tracking;
pub mod cluster_event;
pub mod command;
pub mod compat;
pub mod cost;
pub mod event;
pub mod fabric;
pub mod ids;
pub mod jobs;
pub mod queues;
pub mod reply;
pub mod row_key;
pub mod search;
pub mod services;
pub mod sort;
pub mod stored;
pub mod time;
pub mod training;
pub mod values;

pub mod workers;
