//! What exists only for the programs of the last release, which run beside this one during an upgrade.
//! Readers of old data are in [`crate::stored`].

mod images;
pub mod new_settings;
mod order;
pub mod version;
