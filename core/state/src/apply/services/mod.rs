//! The commands that change services and their routes.

mod addresses;
mod deploy;
pub(super) mod replica;
mod routing;
mod service;
