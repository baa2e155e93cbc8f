//! What exists only for an older release.

pub mod log_targets;
