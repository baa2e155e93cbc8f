//! One member of the cluster: its settings, and the start of its parts in a fixed order. The crates in the
//! folders beside this one handle network and disk, and those in `core/` make all decisions.

pub mod config;
mod server;

pub use config::{ConfigError, CoordinatorConfig, StoreConfig};
pub use server::{Running, StartError, run, start};
