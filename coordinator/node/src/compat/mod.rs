//! The rolling upgrade from the last release.

pub mod versions;
