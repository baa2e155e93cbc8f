//! The documents about users, tokens, secrets and the audit log.

mod audit_row;
pub(crate) mod join_token;
pub(crate) mod secret;
pub(crate) mod security;
pub(crate) mod users;
