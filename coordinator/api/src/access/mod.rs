//! The use cases for users, tokens, secrets and the audit log.

pub mod audit;
mod cluster_secret;
pub mod identities;
mod open_settings;
mod revoked;
pub mod secrets;
pub mod secure;
pub mod users;
pub(crate) mod visible;
