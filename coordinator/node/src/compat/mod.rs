//! Rolling upgrades: the cluster version, and the migration to its format.

pub(crate) mod entries;
mod new_cluster;
mod rewrite;
pub mod versions;
