//! The routes for users, tokens, secrets and the audit log.

pub(super) mod behind_proxy;
pub(super) mod browsers;
pub(super) mod certificate;
pub(super) mod cookies;
pub(super) mod login;
pub(super) mod session;
