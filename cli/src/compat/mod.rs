//! What exists only for an older release.

pub mod installed;
pub mod log_targets;
